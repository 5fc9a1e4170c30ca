//! Tests how `--surge` and the remedies choose between raising a count, a restart and neither.

use super::surge::{Extremes, SURGED, app, edit, observe, plan, replicas, surges, surging};
use super::surge_ownership::{WEB, finish, merge, owners, scale_manually, surge_result};
use super::{cluster_as, drain, pods_on};
use pitstop::domain::forecast::surge::Surge;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, Kind, Remedy, Request, RunState};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, NODES, PODS, REPLICA_SETS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const SYNCED: &str = "port = 80\nmanaged_by = 'argocd-controller'";
const RESTARTED: Extremes = Extremes { fewest_ready: 1, highest_count: 1 };

fn template(env: &TestEnv) -> Value {
    env.sim.store().get(&DEPLOYMENTS, "shop", "web").unwrap()["spec"]["template"].clone()
}

fn is_restarted(env: &TestEnv) -> bool {
    template(env)["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"].is_string()
}

async fn until(condition: impl Fn() -> bool) {
    tokio::time::timeout(Duration::from_mins(5), async {
        while !condition() {
            sleep(Duration::from_millis(100)).await;
        }
    })
    .await
    .expect("the condition");
}

/// Makes Argo CD the owner of the count, as after a client-side apply of a manifest with this `spec`.
async fn sync_on_client(env: &TestEnv, spec: Value) {
    let applied =
        json!({"kubectl.kubernetes.io/last-applied-configuration": json!({"spec": spec}).to_string()});
    merge(env, WEB, "argocd-controller", json!({"metadata": {"annotations": applied}})).await;
}

/// Runs a drain that must be planned as an exclusion, and end as it would without the option.
async fn assert_excluded(env: &TestEnv, case: &str) {
    let prepared = plan(env, &surging(drain())).await;
    let planned = surges(&prepared);
    assert!(!planned.is_empty() && planned.iter().all(|it| matches!(it, Surge::Excluded { .. })), "{case}");
    assert_eq!(prepared.readiness(), plan(env, &drain()).await.readiness(), "{case}");

    let count = replicas(env, "web");
    let (view, seen) = observe(env, finish(env, &surging(drain()))).await;
    assert_eq!((view.state, pods_on(env, "shop", "worker-1")), (RunState::Done, 0), "{case}");
    assert_eq!((json!(seen["web"].highest_count), is_restarted(env)), (count, false), "{case}");
    assert!(surge_result(&view).starts_with("not surged"), "{case}");
}

#[tokio::test(start_paused = true)]
async fn workload_whose_count_cannot_be_raised_is_restarted() {
    let strict = format!("{SYNCED}\nbudget = {{ min_available = 1 }}");
    let trio = format!("{SYNCED}\nreplicas = 3\nbudget = {{ min_available = 3 }}");
    let (full, keda) = ("autoscale = { min = 1, max = 1 }", "autoscale = { min = 1, max = 3 }");
    for (extra, count) in [(SYNCED, 1), (&strict, 1), (&trio, 3), (full, 1), (keda, 1)] {
        let env = cluster_as(None, &app("web", &format!("ready = '20s'\n{extra}"))).await;
        if extra == keda {
            let owner = json!([{"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "name": "web", "uid": "k", "controller": true}]);
            let own = |hpa: &mut Value| hpa["metadata"]["ownerReferences"] = owner;
            env.sim.store().modify(&HORIZONTAL_POD_AUTOSCALERS, "shop", "web", own).unwrap();
        }

        let prepared = plan(&env, &surging(drain())).await;
        assert_eq!(prepared.readiness(), Readiness::Ready, "{extra}");
        assert_eq!(json!(surges(&prepared)[0])["details"][0], "restart", "{extra}");

        let (view, seen) = observe(&env, finish(&env, &surging(drain()))).await;
        assert_eq!((view.state, view.left.len()), (RunState::Done, 0), "{extra}");
        assert_eq!(seen["web"], Extremes { fewest_ready: count, highest_count: count as u64 }, "{extra}");
        assert_eq!((pods_on(&env, "shop", "worker-1"), is_restarted(&env)), (0, true), "{extra}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_declared_count_keeps_pitstop_from_raising_it() {
    for (spec, expected) in [(json!({}), SURGED), (json!({"replicas": 1}), RESTARTED)] {
        let env = cluster_as(None, &app("web", SYNCED)).await;
        sync_on_client(&env, spec).await;
        let (view, seen) = observe(&env, finish(&env, &surging(drain()))).await;
        assert_eq!((view.state, seen["web"]), (RunState::Done, expected));
    }
}

#[tokio::test(start_paused = true)]
async fn declared_count_is_recognized_after_an_edit_has_taken_the_field() {
    let env = cluster_as(None, &app("web", SYNCED)).await;
    sync_on_client(&env, json!({"replicas": 1})).await;
    for count in [2, 1] {
        merge(&env, &format!("{WEB}/scale"), "pitstop", json!({"spec": {"replicas": count}})).await;
    }
    sleep(Duration::from_mins(1)).await;
    assert_eq!(observe(&env, finish(&env, &surging(drain()))).await.1["web"], RESTARTED);
}

#[tokio::test(start_paused = true)]
async fn workload_that_cannot_be_restarted_either_is_drained_as_without_the_option() {
    type Setup = fn(&TestEnv);
    let cases: [(&str, &str, Setup); 4] = [
        ("paused", "", |env| edit(env, "web", |spec| spec["paused"] = json!(true))),
        ("unavailable", "max_unavailable = 1", |_| ()),
        ("forbidden", "", |env| {
            let resource = Some("deployments".into());
            env.sim.faults().forbid(RequestFilter {
                resource,
                verbs: vec!["patch".into()],
                ..Default::default()
            });
        }),
        ("opted out", "", |env| {
            let annotate =
                |it: &mut Value| it["metadata"]["annotations"]["pitstop.dev/no-surge"] = json!("true");
            env.sim.store().modify(&DEPLOYMENTS, "shop", "web", annotate).unwrap();
        }),
    ];
    for (case, extra, prepare) in cases {
        let env = cluster_as(None, &app("web", &format!("{SYNCED}\n{extra}"))).await;
        prepare(&env);
        sleep(Duration::from_secs(5)).await;
        assert_excluded(&env, case).await;
    }
}

#[tokio::test(start_paused = true)]
async fn restart_that_has_no_capacity_stops_the_drain() {
    let env = cluster_as(None, &app("web", &format!("{SYNCED}\ncpu = '1500m'"))).await;
    let shrink = |node: &mut Value| node["status"]["allocatable"]["cpu"] = json!("1");
    env.sim.store().modify(&NODES, "", "worker-2", shrink).unwrap();
    let planned = surges(&plan(&env, &surging(drain())).await);
    assert!(matches!(planned[..], [Surge::Fails { .. }]), "{planned:?}");

    assert_eq!(
        crate::interrupted::repeated::with_yes(&env.backends, surging(drain())).await,
        pitstop::domain::Exit::Findings
    );
    assert_eq!((pods_on(&env, "shop", "worker-1"), is_restarted(&env)), (1, false));
}

#[tokio::test(start_paused = true)]
async fn pods_on_other_nodes_are_never_restarted() {
    let pair =
        app("web", &format!("{SYNCED}\nreplicas = 2\nspread = true\nbudget = {{ min_available = 2 }}"));
    let env = TestEnv::new(&format!("[size]\ncontrol_planes = 1\nworkers = 3\n{pair}"));
    sleep(Duration::from_secs(1)).await;
    let node = env.sim.store().list(&PODS, Some("shop"))[0]["spec"]["nodeName"].as_str().unwrap().into();
    let planned = surges(&plan(&env, &surging(Request::new(Kind::Drain, vec![node]))).await);
    assert!(matches!(planned[..], [Surge::Excluded { is_foreseen: false, .. }]), "{planned:?}");
}

#[tokio::test(start_paused = true)]
async fn pinned_pod_and_inline_network_volume_are_excluded() {
    let pinned = app("web", "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }");
    assert_excluded(&cluster_as(None, &pinned).await, "pinned").await;

    for (volume, is_excluded) in [
        (json!({"nfs": {"server": "files", "path": "/"}}), true),
        (json!({"iscsi": {"targetPortal": "san:3260", "iqn": "iqn.2001-04.example:a", "lun": 0}}), true),
        (json!({"csi": {"driver": "secrets-store.csi.k8s.io", "readOnly": true}}), false),
        (json!({"downwardAPI": {}}), false),
    ] {
        let env = cluster_as(None, &app("web", "")).await;
        let mut volume = volume;
        volume["name"] = json!("data");
        // The ReplicaSet gets the volume too, so that no rollout starts.
        let mount = |it: &mut Value| it["spec"]["template"]["spec"]["volumes"] = json!([volume]);
        let set = env.sim.store().list(&REPLICA_SETS, Some("shop")).remove(0);
        env.sim
            .store()
            .modify(&REPLICA_SETS, "shop", set["metadata"]["name"].as_str().unwrap(), mount)
            .unwrap();
        env.sim.store().modify(&DEPLOYMENTS, "shop", "web", mount).unwrap();
        sleep(Duration::from_secs(1)).await;

        let planned = surges(&plan(&env, &surging(drain())).await);
        assert_eq!(matches!(planned[..], [Surge::Excluded { .. }]), is_excluded, "{volume}: {planned:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_restart_is_undone_and_the_old_pod_keeps_serving() {
    let env = cluster_as(None, &app("web", &format!("{SYNCED}\nstart = '3h'"))).await;
    let before = (template(&env), owners(&env, &DEPLOYMENTS));
    let (view, seen) = observe(&env, finish(&env, &surging(drain()))).await;
    assert_eq!(
        (view.state, seen["web"], pods_on(&env, "shop", "worker-1")),
        (RunState::Failed, RESTARTED, 1)
    );
    assert_eq!((template(&env), owners(&env, &DEPLOYMENTS)), before);
    assert!(view.temporary_changes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn undo_of_a_restart_leaves_a_release_alone() {
    let env = cluster_as(None, &app("web", &format!("{SYNCED}\nstart = '3h'"))).await;
    let release = async {
        until(|| is_restarted(&env)).await;
        edit(&env, "web", |spec| spec["template"]["spec"]["containers"][0]["image"] = json!("web:2"));
        template(&env)
    };

    let request = surging(drain());
    let ((view, seen), released) = tokio::join!(observe(&env, finish(&env, &request)), release);
    assert_eq!((view.state, seen["web"], template(&env)), (RunState::Failed, RESTARTED, released));
}

#[tokio::test(start_paused = true)]
async fn pod_stays_if_a_tool_reverts_the_edit() {
    for declares_count in [true, false] {
        let env = cluster_as(None, &app("web", &format!("{SYNCED}\nready = '1m'"))).await;
        sync_on_client(&env, if declares_count { json!({"replicas": 1}) } else { json!({}) }).await;
        let original = template(&env);
        let heal = async {
            until(|| is_restarted(&env) || replicas(&env, "web") == 2).await;
            sleep(Duration::from_secs(5)).await;
            edit(&env, "web", |spec| spec["template"] = original);
            scale_manually(&env, 1).await;
        };

        let request = surging(drain());
        let (view, ()) = tokio::join!(finish(&env, &request), heal);
        assert_eq!(
            (view.state, pods_on(&env, "shop", "worker-1")),
            (RunState::Failed, 1),
            "{declares_count}"
        );
        assert_eq!((is_restarted(&env), replicas(&env, "web")), (false, json!(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn remedy_that_starts_a_second_copy_is_recommended_only_if_surge_would() {
    for (extra, is_opted_out, expected) in [
        ("", false, Remedy::Surge),
        ("max_surge = 0\nmax_unavailable = 1", false, Remedy::Relax),
        ("", true, Remedy::Relax),
        ("tolerates = ['*']", false, Remedy::Relax),
    ] {
        let env = cluster_as(None, &app("web", &format!("budget = {{ min_available = 1 }}\n{extra}"))).await;
        let annotations = json!({"pitstop.dev/no-surge": is_opted_out.to_string()});
        merge(&env, WEB, "kubectl", json!({"metadata": {"annotations": annotations}})).await;
        finish(&env, &Request::new(Kind::Cordon, vec!["worker-1".into()])).await;

        let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
        let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();
        assert_eq!(analysis.recommendation().unwrap().remedy, expected, "{extra}");
        assert!(analysis.offer(Remedy::Surge).unwrap().is_runnable(), "a user can still name it");
    }
}

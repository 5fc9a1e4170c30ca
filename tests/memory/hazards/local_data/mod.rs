//! Tests that no pod leaves its data without consent, by any route, and what gives that consent.

mod conflicts;
mod scope;

use super::*;
use crate::interrupted::repeated::yes;
use pitstop::commands::run;
use pitstop::domain::cluster::kept_answers::ACCEPT;
use pitstop::domain::health::acceptance::Source;
use pitstop::domain::health::drain_obstacles::ObstacleKind;
use pitstop::domain::remedy::Targets;
use pitstop::domain::run::roll::RollOptions;
use pitstop::domain::{BudgetKey, Remedy, RunView};
use pitstop::engine::check::node_survey::survey;
use pitstop::engine::journal::History;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES};
use std::collections::BTreeSet;

const IDLE: &str = "[[workload]]\nkind = 'Pod'\nnamespace = 'shop'\nname = 'other'\n\
                    node_selector = { 'kubernetes.io/hostname' = 'worker-2' }";

fn host(path: &str) -> Value {
    json!({"hostPath": {"path": path}})
}

fn empty_dir() -> Value {
    json!({"emptyDir": {}})
}

/// Returns the spec of a pod that mounts `source` at `path`.
fn mounting(mut source: Value, path: &str) -> Value {
    source["name"] = "files".into();
    let mount = json!({"name": "files", "mountPath": path});
    json!({"containers": [{"name": "main", "image": "i", "volumeMounts": [mount]}], "volumes": [source]})
}

fn set_cordon(env: &TestEnv, node: &str, is_on: bool) {
    env.sim.store().modify(&NODES, "", node, |it| it["spec"]["unschedulable"] = is_on.into()).unwrap();
}

/// Starts the workload `shop/db` on `worker-1`.
async fn add_db(env: &TestEnv, kind: &str, replicas: usize, pod: Value) {
    add_labeled_db(env, kind, replicas, pod, json!({})).await;
}

async fn add_labeled_db(env: &TestEnv, kind: &str, replicas: usize, pod: Value, mut labels: Value) {
    labels["app"] = "db".into();
    let spec = json!({
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    });
    let resource = if kind == "Deployment" { &DEPLOYMENTS } else { &STATEFUL_SETS };

    set_cordon(env, "worker-2", true);
    env.sim
        .store()
        .create(resource, json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec}))
        .unwrap();
    tokio::time::sleep(Duration::from_secs(40)).await;
    set_cordon(env, "worker-2", false);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(pods_on(env, "shop", "worker-1"), replicas);
}

async fn with_db(kind: &str, replicas: usize, pod: Value) -> TestEnv {
    let env = cluster_as(None, IDLE).await;
    add_db(&env, kind, replicas, pod).await;
    env
}

fn annotate_namespace(env: &TestEnv, value: &str) {
    let set = |it: &mut Value| it["metadata"]["annotations"][ACCEPT] = value.into();
    env.sim.store().modify(&NAMESPACES, "", "shop", set).unwrap();
}

fn annotate_db(env: &TestEnv, value: &str) {
    let set = |it: &mut Value| it["metadata"]["annotations"][ACCEPT] = value.into();
    env.sim.store().modify(&DEPLOYMENTS, "shop", "db", set).unwrap();
}

/// Runs `request`, which must stop without removing a pod.
async fn assert_stops(env: &TestEnv, request: Request) {
    let before = pods_on(env, "shop", "worker-1");
    assert_eq!(with_yes(&env.backends, request).await, Exit::Findings);
    assert_eq!(pods_on(env, "shop", "worker-1"), before);
}

/// Runs `request`, which must empty the node, and returns what has accepted each loss according to the journal.
async fn assert_drains(env: &TestEnv, request: Request) -> Vec<Source> {
    let kind = request.kind;
    assert_eq!(with_yes(&env.backends, request).await, Exit::Done);
    assert_eq!(pods_on(env, "shop", "worker-1"), 0);
    accepted_losses(env, kind)
}

fn accepted_losses(env: &TestEnv, kind: Kind) -> Vec<Source> {
    let records = History::open(&env.backends.settings.state_dir).read_all();
    let views = records.into_iter().filter_map(|record| record.unwrap().view);
    let done: Vec<RunView> = views.filter(|view| view.kind == kind && view.state == RunState::Done).collect();
    done[0].lost_data.iter().map(|loss| loss.accepted_by.clone().unwrap()).collect()
}

fn flag(name: &str) -> Source {
    Source::Flag(name.into())
}

#[tokio::test(start_paused = true)]
async fn scratch_space_plumbing_and_pods_that_stay_need_no_consent() {
    let mut pinned = mounting(host("/srv/db"), "/data");
    pinned["nodeSelector"] = json!({"kubernetes.io/hostname": "worker-1"});
    let cases = [
        (1, mounting(empty_dir(), "/tmp")),
        (1, mounting(json!({"emptyDir": {"medium": "Memory"}}), "/etc/out")),
        (1, mounting(host("/var/lib/store/exporter"), "/run/store")),
        (1, pinned),
    ];
    for (replicas, pod) in cases {
        let env = with_db("Deployment", replicas, pod.clone()).await;
        assert_eq!(assert_drains(&env, drain()).await, [], "{pod}");
    }
}

#[tokio::test(start_paused = true)]
async fn data_needs_consent_that_names_its_workload() {
    for (source, check) in [(empty_dir(), "emptydir"), (host("/srv/db"), "host-data")] {
        let env = with_db("Deployment", 1, mounting(source, "/data")).await;
        annotate_namespace(&env, "emptydir,host-data");
        for name in [format!("{check}:shop/*"), format!("{check}:shop/other")] {
            assert_stops(&env, accepting(&name)).await;
        }
        let name = format!("{check}:shop/db");
        assert_eq!(assert_drains(&env, accepting(&name)).await, [flag(&name)]);
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_volume_is_accepted_for_its_namespace() {
    for (source, check) in [(empty_dir(), "emptydir"), (host("/srv/app"), "host-data")] {
        let env = with_db("Deployment", 1, mounting(source.clone(), "/app")).await;
        assert_stops(&env, drain()).await;
        let name = format!("{check}:shop/*");
        assert_eq!(assert_drains(&env, accepting(&name)).await, [flag(&name)]);

        let env = with_db("Deployment", 1, mounting(source, "/app")).await;
        annotate_namespace(&env, &format!("{check},drain-blocked"));
        assert_stops(&env, drain()).await;
        let warnings = plan(&env, &Caller::Plan).await.forecast.unwrap().warnings;
        assert!(warnings.iter().any(|text| text.contains("accepts nothing")), "{warnings:?}");

        annotate_namespace(&env, check);
        assert_eq!(assert_drains(&env, drain()).await, [Source::Namespace("shop".into())]);
    }
}

#[tokio::test(start_paused = true)]
async fn node_table_follows_the_annotation() {
    for (value, is_refused) in [("host-data", true), ("emptydir", false)] {
        let env = with_db("Deployment", 1, mounting(empty_dir(), "/data")).await;
        annotate_db(&env, value);
        let survey = survey(&env.backends.cluster, None, &drain().drain).await.unwrap();
        let (_, found) = survey.nodes.iter().find(|(row, _)| row.name.as_str() == "worker-1").unwrap();
        assert_eq!(found.has(ObstacleKind::Refused), is_refused, "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn annotation_that_cannot_be_read_accepts_nothing() {
    let env = with_db("Deployment", 1, mounting(empty_dir(), "/data")).await;
    annotate_db(&env, "emptydir");
    let matching = RequestFilter { resource: Some("deployments".into()), ..Default::default() };
    env.sim.faults().add(Rule::always(matching, Effect::Forbid));

    let prepared = plan(&env, &Caller::Plan).await;
    assert!(prepared.pod_refusal.is_some());
    let warnings = prepared.forecast.unwrap().warnings;
    assert!(warnings.iter().any(|text| text.contains("could not be read")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn roll_follows_the_annotation_on_the_workload_and_reports_the_loss() {
    let env = with_db("Deployment", 1, mounting(empty_dir(), "/data")).await;
    let roll = Some(Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    let request = Request { roll, ..Request::new(Kind::Roll, vec!["worker-1".into()]) };
    assert_stops(&env, request.clone()).await;

    annotate_db(&env, "emptydir");
    assert!(matches!(assert_drains(&env, request).await[..], [Source::Workload(_)]));
}

#[tokio::test(start_paused = true)]
async fn annotation_that_is_withdrawn_after_the_forecast_stops_the_drain() {
    for source in [empty_dir(), host("/srv/db")] {
        let env = with_db("Deployment", 1, mounting(source, "/data")).await;
        annotate_db(&env, "emptydir, host-data");
        assert!(run_with(&env, &drain(), || annotate_db(&env, "")).await.is_err());
        assert_eq!(pods_on(&env, "shop", "worker-1"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn each_member_of_a_stateful_set_has_its_own_host_data() {
    let env = with_db("StatefulSet", 2, mounting(host("/srv/db"), "/srv")).await;
    assert_stops(&env, drain()).await;
    assert!(!assert_drains(&env, accepting("host-data:shop/db")).await.is_empty());
}

/// Creates a claim of the host's directory `path`, and returns its volume source.
fn add_host_claim(env: &TestEnv, path: &str) -> Value {
    let (size, modes) = (json!({"storage": "1Gi"}), json!(["ReadWriteMany"]));
    let volume = json!({
        "capacity": size, "accessModes": modes, "storageClassName": "manual", "hostPath": {"path": path},
        "claimRef": {"namespace": "shop", "name": "db"},
    });
    let claim = json!({"accessModes": modes, "storageClassName": "manual", "volumeName": "db", "resources": {"requests": size}});
    let store = env.sim.store();
    store.create(&PERSISTENT_VOLUMES, json!({"metadata": {"name": "db"}, "spec": volume})).unwrap();
    store
        .create(
            &PERSISTENT_VOLUME_CLAIMS,
            json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": claim}),
        )
        .unwrap();
    json!({"persistentVolumeClaim": {"claimName": "db"}})
}

#[tokio::test(start_paused = true)]
async fn host_path_volume_without_an_affinity_is_host_data() {
    let env = cluster_as(None, IDLE).await;
    add_db(&env, "Deployment", 1, mounting(add_host_claim(&env, "/mnt/data"), "/srv")).await;

    assert_stops(&env, drain()).await;
    assert_eq!(assert_drains(&env, accepting("host-data:shop/db")).await, [flag("host-data:shop/db")]);
}

#[tokio::test(start_paused = true)]
async fn host_path_claim_is_not_attached() {
    let env = cluster_as(None, IDLE).await;
    add_db(&env, "Deployment", 2, mounting(add_host_claim(&env, "/mnt/data"), "/srv")).await;
    let once = |it: &mut Value| it["spec"]["accessModes"] = json!(["ReadWriteOnce"]);
    env.sim.store().modify(&PERSISTENT_VOLUME_CLAIMS, "shop", "db", once).unwrap();
    env.sim.store().modify(&PERSISTENT_VOLUMES, "", "db", once).unwrap();

    // The second replica leaves only once the first one's replacement runs on another node.
    assert_drains(&env, accepting("host-data:shop/db")).await;
}

#[tokio::test(start_paused = true)]
async fn surge_and_every_remedy_need_the_consent_of_a_drain() {
    use Remedy::{DeleteHealthy, DisableEviction, Relax, Restart, Surge};
    let cases =
        [Surge, Restart, Relax, DeleteHealthy, DisableEviction].map(|it| (it, host("/srv/db"), "host-data"));
    for (remedy, source, check) in cases.into_iter().chain([(Relax, empty_dir(), "emptydir")]) {
        let env = with_db("Deployment", 1, mounting(source, "/data")).await;
        let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "db"}}});
        let budget = json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec});
        env.sim.store().create(&pitstop::sim::store::resources::POD_DISRUPTION_BUDGETS, budget).unwrap();
        set_cordon(&env, "worker-1", true);
        tokio::time::sleep(Duration::from_secs(5)).await;
        if remedy == Surge {
            let mut surging = drain();
            surging.drain.surge = true;
            assert_stops(&env, surging).await;
        }

        let key = BudgetKey { namespace: "shop".into(), name: "db".into() };
        let diagnosis =
            pitstop::engine::resolve::diagnose_budget(&env.backends.cluster, &key, &Targets::Inferred);
        let analysis = diagnosis.await.unwrap();
        if check == "host-data" {
            assert_ne!(analysis.recommendation().map(|it| it.remedy), Some(remedy));
        }
        let request = Request::from_resolution(analysis.choose(remedy));
        assert_stops(&env, request.clone()).await;

        annotate_db(&env, check);
        assert!(matches!(assert_drains(&env, request).await[..], [Source::Workload(_)]), "{remedy}");
    }
}

/// Starts `shop/db` with the `labels`, while the only other worker is full.
async fn without_room(labels: &str) -> TestEnv {
    let db = format!(
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'db'\nlabels = {{ {labels} }}"
    );
    let env = cluster_as(None, &db).await;
    env.sim
        .store()
        .modify(&NODES, "", "worker-2", |it| it["status"]["allocatable"]["pods"] = "0".into())
        .unwrap();
    env
}

#[tokio::test(start_paused = true)]
async fn annotation_and_wildcard_accept_an_outage_for_a_lack_of_room() {
    let env = without_room("").await;
    annotate_db(&env, "emptydir");
    assert_stops(&env, accepting("last-replica:other/*")).await;
    annotate_namespace(&env, "last-replica");
    assert_drains(&env, drain()).await;

    assert_drains(&without_room("").await, accepting("last-replica:shop/*")).await;
}

#[tokio::test(start_paused = true)]
async fn annotation_releases_neither_cluster_dns_nor_an_untested_revision() {
    let env = without_room("'app.kubernetes.io/name' = 'coredns'").await;
    annotate_db(&env, "last-replica");
    assert_stops(&env, drain()).await;

    let env = ledger_as(None).await;
    edit_set(&env, |set| set["template"]["spec"]["containers"][0]["image"] = "untested".into());
    let accept = |set: &mut Value| set["metadata"]["annotations"][ACCEPT] = "last-replica".into();
    env.sim.store().modify(&STATEFUL_SETS, "data", "ledger", accept).unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(with_yes(&env.backends, drain()).await, Exit::Findings);
    assert_eq!(pods_on(&env, "data", "worker-1"), 1);
}

#[tokio::test(start_paused = true)]
async fn annotation_accepts_no_outage_while_the_webhooks_cannot_be_read() {
    let env = without_room("").await;
    annotate_db(&env, "last-replica");
    let matching =
        RequestFilter { resource: Some("validatingwebhookconfigurations".into()), ..Default::default() };
    env.sim.faults().add(Rule::always(matching, Effect::Fail(403)));
    assert_stops(&env, drain()).await;
}

#[tokio::test(start_paused = true)]
async fn consent_to_erase_covers_no_host_path_that_arrives_after_the_check() {
    for (source, stays) in [(host("/srv/db"), true), (empty_dir(), false)] {
        let env = cluster_as(None, &surge::app("slow", "stop = '25s'")).await;
        let mut request = drain();
        (request.drain.delete_emptydir_data, request.drain.force) = (true, true);
        let mut run = User::new(&env.backends).automatic(true).begin(&request).await;
        run.wait_for_step(StepKind::Drain).await;
        run.follow_for(Duration::from_secs(5)).await;

        let mut spec = mounting(source, "/data");
        spec["nodeName"] = "worker-1".into();
        env.sim
            .store()
            .create(&PODS, json!({"metadata": {"name": "late", "namespace": "shop"}, "spec": spec}))
            .unwrap();
        run.abandon();
        run.wait_for_end().await;
        let pod = env.sim.store().get(&PODS, "shop", "late");
        assert_eq!(pod.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_null()), stays);
    }
}

//! The forecast counts on an autoscaler's headroom, and the drain tests that assumption.

use super::*;
use pitstop::domain::{DrainVerdict, GateId, Replacement};
use pitstop::sim::store::resources::{CONFIG_MAPS, NODES, PERSISTENT_VOLUMES};
use serde_json::json;

async fn verdict(env: &TestEnv) -> DrainVerdict {
    plan(env, &drain()).await.forecast.expect("a forecast").verdict()
}

fn needs_new_node(verdict: &DrainVerdict) -> bool {
    matches!(verdict, DrainVerdict::Waits { new_node: true, .. })
}

#[tokio::test(start_paused = true)]
async fn only_visible_headroom_turns_a_block_into_a_wait() {
    let cases = [
        (Some(KINDS[0]), true),
        (Some(KINDS[1]), true),
        (Some("status = 'text'"), true),
        (Some("status = 'none'"), false),
        (Some("max = 2"), false),
        (Some("kind = 'karpenter'\nmax = 2"), false),
        (None, false),
    ];
    for (autoscaler, grows) in cases {
        let verdict = verdict(&cluster(autoscaler, &app("web", GUARDED)).await).await;
        assert_eq!((needs_new_node(&verdict), verdict.is_blocked()), (grows, !grows), "{autoscaler:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn roles_can_read_the_headroom() {
    for kind in KINDS {
        let env = cluster_as(Some("viewer"), Some(kind), &app("web", GUARDED)).await;
        assert!(needs_new_node(&verdict(&env).await), "{kind}");

        use_older_role(&env);
        let forecast = plan(&env, &drain()).await.forecast.expect("a forecast");
        assert!(forecast.verdict().is_blocked(), "{kind}");
        let unread = if kind == KINDS[0] { "Cluster Autoscaler" } else { "Karpenter" };
        assert!(forecast.notes().iter().any(|note| note.contains(unread)), "{:?}", forecast.notes());
    }
}

#[tokio::test(start_paused = true)]
async fn new_node_helps_only_pods_that_lack_room() {
    let pinned = "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }";
    let local =
        app("web", &format!("{GUARDED}\nclaim = true\nlocal = true")).replace("Deployment", "StatefulSet");
    for workload in [app("web", &format!("{GUARDED}\n{pinned}")), local] {
        assert!(verdict(&cluster(Some(KINDS[0]), &workload).await).await.is_blocked(), "{workload}");
    }

    let one_per_node = app("web", "replicas = 2\nspread = true").replace("7Gi", "1Gi");
    assert!(needs_new_node(&verdict(&cluster(Some(KINDS[0]), &one_per_node).await).await));
    let small = app("web", GUARDED).replace("7Gi", "1Gi");
    assert!(!needs_new_node(&verdict(&cluster(Some(KINDS[0]), &small).await).await));
}

#[tokio::test(start_paused = true)]
async fn drain_that_relies_on_a_new_node_finishes() {
    for kind in KINDS {
        let env = cluster(Some(kind), &(app("web", GUARDED) + &app("solo", ""))).await;
        let watch_solo = async {
            sleep(Duration::from_mins(3)).await;
            count_ready(&env)["solo"]
        };
        let (seen, solo_ready) = tokio::join!(observe(&env, drain()), watch_solo);
        assert_eq!((seen.exit, seen.fewest_ready["web"], solo_ready), (Exit::Done, 2, 1), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn last_replicas_stay_if_the_assumption_is_wrong() {
    for kind in KINDS {
        for flaw in ["taints = ['gpu=true:NoSchedule']", FAILURE] {
            let workloads = app("web", "replicas = 2\nbudget = { max_unavailable = 1 }") + &app("solo", "");
            let env = cluster(Some(&format!("{kind}\n{flaw}")), &workloads).await;
            let seen = observe(&env, drain()).await;
            let expected = [("solo".to_owned(), 1), ("web".to_owned(), 1)].into();
            assert_eq!((seen.exit, &seen.fewest_ready), (Exit::Findings, &expected), "{kind} {flaw}");
            assert!(seen.took > Duration::from_secs(5), "the drain has started");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn single_replica_alone_is_evicted_to_request_its_node() {
    let env = cluster(Some(KINDS[0]), &app("solo", "")).await;
    assert!(needs_new_node(&verdict(&env).await));
    assert_eq!(observe(&env, drain()).await.exit, Exit::Done);
}

#[tokio::test(start_paused = true)]
async fn surge_waits_for_its_node() {
    for kind in KINDS {
        let env = cluster(Some(kind), &app("solo", "")).await;
        let mut request = drain();
        request.drain.surge = true;
        let seen = observe(&env, request).await;
        assert_eq!((seen.exit, seen.fewest_ready["solo"]), (Exit::Done, 1), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn autopilot_grows_without_publishing_its_headroom() {
    for (label, grows) in
        [("cloud.google.com/autopilot-managed-node", true), ("cloud.google.com/gke-spot", false)]
    {
        let env = cluster(Some("status = 'none'"), &app("web", GUARDED)).await;
        for node in ["worker-1", "worker-2"] {
            env.sim
                .store()
                .modify(&NODES, "", node, |it| it["metadata"]["labels"][label] = "true".into())
                .unwrap();
        }

        assert_eq!(needs_new_node(&verdict(&env).await), grows, "{label}");
        if grows {
            let seen = observe(&env, drain()).await;
            assert_eq!((seen.exit, seen.fewest_ready["web"]), (Exit::Done, 2));
        }
    }
}

async fn replacement(env: &TestEnv) -> Replacement {
    let forecast = plan(env, &drain()).await.forecast.expect("a forecast");
    forecast.pods().find(|pod| pod.pod.namespace == "shop").expect("a pod").replacement.clone()
}

#[tokio::test(start_paused = true)]
async fn new_node_is_in_doubt_if_the_pod_needs_its_own_kind_and_a_group_is_full() {
    let zonal = "node_selector = { 'kubernetes.io/os' = 'linux' }";
    for (is_only_one, first_maximum, is_assumed) in [(true, 1, false), (true, 4, true), (false, 1, true)] {
        let env = cluster(None, &app("solo", zonal)).await;
        let store = env.sim.store();
        if is_only_one {
            let relabel = |node: &mut Value| node["metadata"]["labels"]["kubernetes.io/os"] = "other".into();
            store.modify(&NODES, "", "worker-2", relabel).unwrap();
        }

        let group = |name: &str, maximum: u32| {
            format!(
                "- name: {name}\n  health: {{status: Healthy, cloudProviderTarget: 1, minSize: 1, maxSize: {maximum}}}\n"
            )
        };
        let status =
            format!("autoscalerStatus: Running\nnodeGroups:\n{}{}", group("a", first_maximum), group("b", 4));
        let updated = store.now().replace('T', " ").replace('Z', " +0000 UTC");
        let metadata = json!({
            "name": "cluster-autoscaler-status", "namespace": "kube-system",
            "annotations": {"cluster-autoscaler.kubernetes.io/last-updated": updated},
        });
        store.create(&CONFIG_MAPS, json!({"metadata": metadata, "data": {"status": status}})).unwrap();

        let found = replacement(&env).await;
        let is_unclear = matches!(found, Replacement::Unclear { .. });
        assert_eq!((found == Replacement::NewNode, is_unclear), (is_assumed, !is_assumed), "{found:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn limit_that_leaves_less_than_the_pod_requests_is_no_headroom() {
    for (free, is_assumed) in [(6, false), (7, true)] {
        let env = cluster(Some(KINDS[1]), &app("solo", "")).await;
        let store = env.sim.store();
        let kind = store.kinds().find_kind("karpenter.sh/v1", "NodePool").unwrap();
        let name = store.list(kind, None)[0]["metadata"]["name"].as_str().unwrap().to_owned();
        let limit = |pool: &mut Value| {
            pool["status"]["resources"]["memory"] = json!("20Gi");
            pool["spec"]["limits"] = json!({"memory": format!("{}Gi", 20 + free)});
        };
        store.modify(kind, "", &name, limit).unwrap();
        assert_eq!(replacement(&env).await == Replacement::NewNode, is_assumed, "{free}");
    }
}

#[tokio::test(start_paused = true)]
async fn plan_after_a_failed_scale_up_states_that_the_last_replica_stays() {
    let env = cluster(Some(&format!("{}\n{FAILURE}", KINDS[0])), &app("web", "replicas = 2")).await;
    assert!(!verdict(&env).await.is_blocked());
    assert_eq!(observe(&env, drain()).await.exit, Exit::Findings);

    let prepared = plan(&env, &drain()).await;
    let failing = prepared.checks.iter().filter(|gate| !gate.verdict.allows_progress());
    let failing: Vec<_> =
        failing.filter(|gate| gate.name != GateId::WaitsForNode).map(|gate| &gate.name).collect();
    assert_eq!(failing, [&GateId::LastReplica.scoped_to("shop", "web")]);
    assert!(verdict(&env).await.is_blocked());

    let accept = [(GateId::LastReplica.as_str().to_owned(), "test".to_owned())].into();
    assert_eq!(observe(&env, Request { accept, ..drain() }).await.fewest_ready["web"], 0);
}

#[tokio::test(start_paused = true)]
async fn assumed_node_is_said_to_need_the_zone_of_a_volume() {
    const ZONE: &str = "topology.kubernetes.io/zone";
    for (zones, is_named) in [(json!(["north"]), true), (json!(["north", "south"]), false)] {
        let env = cluster(
            Some(KINDS[0]),
            &app("solo", "claim = true\nlocal = true").replace("Deployment", "StatefulSet"),
        )
        .await;
        let store = env.sim.store();
        store
            .modify(&NODES, "", "worker-1", |node| node["metadata"]["labels"][ZONE] = "north".into())
            .unwrap();
        let terms = json!([{"matchExpressions": [{"key": ZONE, "operator": "In", "values": zones}]}]);
        let confine = |volume: &mut Value| {
            volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": terms}});
        };
        let volumes = store.list(&PERSISTENT_VOLUMES, None);
        store
            .modify(&PERSISTENT_VOLUMES, "", volumes[0]["metadata"]["name"].as_str().unwrap(), confine)
            .unwrap();

        let summary = format!("{:?}", plan(&env, &drain()).await.summary);
        assert_eq!(summary.contains("must be in north"), is_named, "{summary}");
    }
}

//! A PDB that waits for a replacement blocks a drain for as long as that takes to start.

use super::{Detail, WatchArgs, Watched, after};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS};
use std::time::Duration;

/// Begins another tool's drain of `worker-1`, and returns whether the watch raises an alarm within `minutes`.
fn has_alarm_within(minutes: u64, startup: &str) -> bool {
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 2 }}\nnode = [{{ name = 'cp-1', version = 'v1.34.3' }}]\n\
         workload = [{{ kind = 'Deployment', namespace = 'shop', name = 'search', replicas = 4, \
         ready = '{startup}', budget = {{ max_unavailable = 1 }} }}]"
    );
    let timeout = Duration::from_mins(minutes);
    let watched = Watched::run(&scenario, WatchArgs::default(), Detail::Json, timeout, async |env| {
        after(5).await;
        let store = env.sim.store();
        store.modify(&NODES, "", "worker-1", |node| node["spec"]["unschedulable"] = true.into()).unwrap();
        let mut has_evicted_replica = false;
        for pod in store.list(&PODS, None).iter().filter(|pod| pod["spec"]["nodeName"] == "worker-1") {
            let (namespace, name) = (&pod["metadata"]["namespace"], &pod["metadata"]["name"]);
            let is_blocked = namespace == "shop" && std::mem::replace(&mut has_evicted_replica, true);
            if !is_blocked && pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet" {
                let (namespace, name) = (namespace.as_str().unwrap(), name.as_str().unwrap());
                store.delete(&PODS, namespace, name, &DeleteOptions::default()).unwrap();
            }
        }
    });
    watched
        .events("status")
        .iter()
        .any(|status| status["verdict"] == "stuck" || status["verdict"] == "failing")
}

#[test]
fn block_is_not_stuck_while_its_replacement_starts_on_time() {
    assert!(!has_alarm_within(8, "9m"));
}

#[test]
fn block_is_an_alarm_once_a_drain_would_give_up_on_its_replacement() {
    assert!(has_alarm_within(12, "1h"));
}

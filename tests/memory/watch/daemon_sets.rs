//! A watched update can take down a DaemonSet that serves clients.

use super::{Detail, WatchArgs, Watched, after};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, SERVICES};
use std::time::Duration;

/// Removes both edge nodes before a third has its pod, and returns the verdicts in which the DaemonSet is affected.
fn verdicts_with_outage(service_type: &'static str) -> Vec<String> {
    let scenario = "size = { control_planes = 1, workers = 3 }\n\
        node = [{ name = 'cp-1', version = 'v1.34.3' }, { name = 'worker-1', labels = { edge = 'yes' } }, \
                { name = 'worker-2', labels = { edge = 'yes' } }]\n\
        workload = [{ kind = 'DaemonSet', namespace = 'shop', name = 'ingress', port = 8080, node_selector = { edge = 'yes' } }]";
    let watched =
        Watched::run(scenario, WatchArgs::default(), Detail::Json, Duration::from_mins(4), async |env| {
            let store = env.sim.store();
            store
                .modify(&SERVICES, "shop", "ingress", |it| it["spec"]["type"] = service_type.into())
                .unwrap();
            for node in ["worker-1", "worker-2"] {
                after(10).await;
                store.modify(&NODES, "", node, |it| it["spec"]["unschedulable"] = true.into()).unwrap();
                after(10).await;
                store.delete(&NODES, "", node, &DeleteOptions::default()).unwrap();
            }
            after(30).await;
            store
                .modify(&NODES, "", "worker-3", |it| it["metadata"]["labels"]["edge"] = "yes".into())
                .unwrap();
        });

    let statuses = watched.events("status");
    let has_outage = |status: &serde_json::Value| status["affected"].to_string().contains("ingress");
    assert!(!has_outage(statuses.last().unwrap()), "{statuses:?}");
    statuses.iter().filter(|it| has_outage(it)).map(|it| it["verdict"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn update_that_takes_all_pods_of_an_exposed_daemon_set_is_failing() {
    assert!(verdicts_with_outage("LoadBalancer").contains(&"failing".to_owned()));
    assert_eq!(verdicts_with_outage("ClusterIP"), Vec::<String>::new());
}

//! Tests that the verdict and its line state at once what is down.

use super::{HOUR, Watched, after, in_place};
use pitstop::commands::watch::Detail;
use pitstop::domain::Exit;
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS};
use serde_json::{Value, json};
use std::time::Duration;

/// Returns three workers that are upgraded from 20s on. `workloads` are the fields of Deployments in `shop`.
fn upgraded(workloads: &[&str]) -> String {
    let deployment = |fields: &&str| format!("{{ kind = 'Deployment', namespace = 'shop', {fields} }},");
    format!(
        "size = {{ control_planes = 1, workers = 3 }}\nworkload = [{}]\n\
         actor = [{{ kind = 'hand', at = '20s', pause = '3s', interval = '15s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2', 'worker-3'] }}]\n",
        workloads.iter().map(deployment).collect::<String>()
    )
}

impl Watched {
    fn text(scenario: &str, timeout: Duration) -> Self {
        Self::run(scenario, WatchArgs::default(), Detail::Status, timeout, async |_| {})
    }

    /// Returns what follows the count in each line with that verdict.
    fn lines_with(&self, verdict: &str) -> Vec<&str> {
        let lines = self.lines.iter().filter(|line| line.split(' ').nth(1) == Some(verdict));
        lines.filter_map(|line| line.rsplit("  ").next()).collect()
    }
}

#[test]
fn replicated_application_without_a_ready_pod_is_failing_at_once_and_leads_the_line() {
    let scenario = upgraded(&[
        "name = 'web', replicas = 2, ready = '100s', affinity = { 'kubernetes.io/hostname' = ['worker-1', 'worker-2'] }",
        "name = 'api', ready = '100s', node_selector = { 'kubernetes.io/hostname' = 'worker-1' }",
    ]);
    let watched = Watched::json(&scenario, async |_| {});
    let is_down = |outage: &Value| outage["app"]["name"] == "web" && outage["ready"] == 0;
    let mut statuses = watched.events("status");
    statuses.retain(|status| status["affected"].as_array().unwrap().iter().any(is_down));
    assert!(!statuses.is_empty());
    for status in statuses {
        assert!(status["verdict"] == "failing" && is_down(&status["affected"][0]), "{status}");
    }

    let text = Watched::text(&scenario, HOUR);
    let failing = text.lines_with("failing");
    assert!(failing.first().is_some_and(|line| line.starts_with("shop/web")), "{:#?}", text.lines);
    assert_eq!(text.exit, Some(Exit::Done));
}

#[test]
fn single_replica_that_moves_is_named_and_ok() {
    let watched = Watched::text(&upgraded(&["name = 'relay', ready = '15s'"]), HOUR);
    let ok = watched.lines_with("ok");
    assert!(ok.iter().any(|line| line.starts_with("shop/relay is down")), "{:#?}", watched.lines);
    assert!(ok.iter().any(|line| line.contains("shop/relay was down for")), "{:#?}", watched.lines);
    assert!(watched.lines_with("failing").is_empty() && watched.lines_with("slow").is_empty());
}

#[test]
fn outage_of_an_updated_node_is_failing_at_once_with_its_reason() {
    for (node, is_failing) in [("worker-1", true), ("worker-3", false)] {
        let outage = format!(
            "{{ at = '85s', action = {{ do = 'unsteady', node = '{node}', every = '20s', times = 1 }} }}"
        );
        let scenario = in_place("", &outage);
        let outages = Watched::json(&scenario, async |_| {}).result_event()["node_outages"].clone();
        let why = outages.as_array().unwrap().iter().rfind(|it| it["node"] == node).unwrap()["why"].clone();

        let watched = Watched::text(&scenario, HOUR);
        let has_cause = watched.lines_with("failing").iter().any(|line| line.contains(why.as_str().unwrap()));
        assert_eq!((has_cause, watched.exit), (is_failing, Some(Exit::Done)), "{:#?}", watched.lines);
    }
}

#[test]
fn updated_node_that_is_taken_away_with_notice_is_not_failing() {
    let spot = json!({"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"});
    for spec in [json!({"unschedulable": true}), json!({"taints": [spot]})] {
        let outage =
            "{ at = '95s', action = { do = 'unsteady', node = 'worker-1', every = '20s', times = 1 } }";
        let watched =
            Watched::run(&in_place("", outage), WatchArgs::default(), Detail::Status, HOUR, async |env| {
                after(90).await;
                env.sim.store().modify(&NODES, "", "worker-1", |node| node["spec"] = spec.clone()).unwrap();
                after(40).await;
                env.sim.store().modify(&NODES, "", "worker-1", |node| node["spec"] = json!({})).unwrap();
            });
        assert!(watched.lines_with("failing").is_empty(), "{:#?}", watched.lines);
    }
}

#[test]
fn moved_pod_without_a_node_is_slow_after_a_minute() {
    let scenario = "size = { control_planes = 1, workers = 3 }\n\
        workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 3, cpu = '5' }]\n\
        actor = [{ kind = 'hand', at = '20s', pause = '100s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2'] }]";
    for (seconds, is_named) in [(170, false), (200, true)] {
        let watched = Watched::text(scenario, Duration::from_secs(seconds));
        let slow = watched.lines_with("slow");
        assert_eq!(slow.iter().any(|line| line.starts_with("shop/web")), is_named, "{:#?}", watched.lines);
    }
}

#[test]
fn application_that_serves_is_ok_while_a_moved_pod_restarts() {
    for (lasts, is_failing) in [(25, false), (100, true)] {
        let scenario = "size = { control_planes = 1, workers = 3 }\n\
            workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 3, ready = '10s' }]\n\
            actor = [{ kind = 'hand', at = '20s', interval = '120s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2'] }]";
        let watched = Watched::run(scenario, WatchArgs::default(), Detail::Status, HOUR, async |env| {
            let store = env.sim.store();
            after(15).await;
            let name = loop {
                let pods = store.list(&PODS, Some("shop"));
                if let Some(moved) = pods.iter().find(|pod| pod["status"]["phase"] == "Pending") {
                    break moved["metadata"]["name"].as_str().unwrap().to_owned();
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            };
            let crash =
                |pod: &mut Value| pod["metadata"]["annotations"]["sim.pitstop.dev/crash"] = "true".into();
            store.modify(&PODS, "shop", &name, crash).unwrap();
            after(lasts).await;
            store.delete(&PODS, "shop", &name, &DeleteOptions::default()).unwrap();
        });
        assert_eq!(!watched.lines_with("failing").is_empty(), is_failing, "{:#?}", watched.lines);
    }
}

#[test]
fn verdict_stays_while_the_pods_of_removed_nodes_have_no_place() {
    let scenario = "size = { control_planes = 1, workers = 3 }\n\
        workload = [{ kind = 'Deployment', namespace = 'shop', name = 'api', replicas = 6, cpu = '3' }]";
    let watched = Watched::run(scenario, WatchArgs::default(), Detail::Status, HOUR / 6, async |env| {
        let store = env.sim.store();
        after(20).await;
        let taint = json!([{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]);
        store.modify(&NODES, "", "worker-1", |node| node["spec"]["taints"] = taint).expect("a node");
        after(2).await;
        for pod in store.list(&PODS, Some("shop")).iter().filter(|pod| pod["spec"]["nodeName"] == "worker-1")
        {
            let name = pod["metadata"]["name"].as_str().expect("a name");
            store.delete(&PODS, "shop", name, &DeleteOptions::default()).expect("a pod");
        }
        after(15).await;
        store.delete(&NODES, "", "worker-1", &DeleteOptions::default()).expect("a node");
    });
    let last = watched.lines.last().expect("a line");
    assert!(last.contains("failing") && last.contains("shop/api"), "{:#?}", watched.lines);
}

#[test]
fn block_that_has_passed_quickly_is_not_stuck_again() {
    let scenario = "size = { control_planes = 1, workers = 3 }\n\
        actor = [{ kind = 'hand', at = '20s', work = 'upgrade', version = 'v1.35.1', pause = '6s', interval = '12s' }]\n\
        workload = [{ kind = 'StatefulSet', namespace = 'data', name = 'log', replicas = 3, ready = '12s', \
            labels = { moved = 'yes' }, budget = { max_unavailable = 0 } }]\n\
        webhook = [{ name = 'mover.example', labels = { moved = 'yes' }, message = 'it will be moved', code = 500, \
            moves = 'restart', takes = '20s' }]";
    let watched = Watched::run(scenario, WatchArgs::default(), Detail::Status, HOUR, async |_| ());
    let stuck = watched.lines.iter().filter(|line| line.contains("Z stuck "));
    assert_eq!((watched.exit, stuck.count()), (Some(Exit::Done), 1), "{:#?}", watched.lines);
}

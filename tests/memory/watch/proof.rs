//! Tests that exit code 0 needs more than a good last moment.

use super::{Watched, after, in_place};
use pitstop::domain::Exit;
use pitstop::sim::store::resources::NODES;
use serde_json::Value;

fn event(at: u32, action: &str) -> String {
    format!("{{ at = '{at}s', action = {{ {action} }} }},")
}

#[test]
fn second_unplanned_outage_of_an_updated_node_fails_the_update() {
    let unsteady = "do = 'unsteady', every = '10s', times = 1";
    for (action, nodes, exit) in [
        (unsteady, ["worker-1", "worker-1"], Exit::Findings),
        ("do = 'reboot'", ["worker-1", "worker-1"], Exit::Findings),
        (unsteady, ["worker-1", "worker-2"], Exit::Done),
        (unsteady, ["worker-3", "worker-3"], Exit::Done),
    ] {
        let outage = |at, node: &str| event(at, &format!("{action}, node = '{node}'"));
        let watched =
            Watched::json(&in_place("", &(outage(55, nodes[0]) + &outage(100, nodes[1]))), async |_| {});
        assert_eq!(watched.exit, Some(exit), "{action} {nodes:?}: {}", watched.result_event());
    }
}

#[test]
fn result_counts_repeated_reboots() {
    let reboot = |at: u32, node: &str| {
        format!("{{ kind = 'kured', at = '{at}s', kernel = '6.8.0-101-generic', nodes = ['{node}'] }},")
    };
    let actors = [(20, "worker-1"), (75, "worker-1"), (130, "worker-1"), (185, "worker-2")];
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 2 }}\nactor = [{}]\n\
         workload = [{{ kind = 'DaemonSet', namespace = 'kube-system', name = 'kured' }}]",
        actors.map(|(at, node)| reboot(at, node)).concat()
    );
    let watched = Watched::json(&scenario, async |_| {});
    let account = watched.result_event();
    assert_eq!(
        (watched.exit, watched.faults()),
        (Some(Exit::Done), vec!["node quoted".to_owned()]),
        "{account}"
    );
    assert!(account["text"].as_str().unwrap().contains("worker-1 was rebooted 3 times"), "{account}");
}

#[test]
fn job_whose_replacement_cannot_start_fails_the_update() {
    let scenario = "size = { control_planes = 1, workers = 2 }\n\
        node = [{ name = 'worker-1', labels = { accelerator = 'yes' } }]\n\
        workload = [{ kind = 'Job', namespace = 'ml', name = 'train', node_selector = { accelerator = 'yes' } }]\n\
        actor = [{ kind = 'hand', at = '20s', pause = '70s', version = 'v1.34.3', nodes = ['worker-1', 'worker-2'] }]";
    for (label, exit) in [("no", Exit::Findings), ("yes", Exit::Done)] {
        let watched = Watched::json(scenario, async |env| {
            after(10).await;
            let relabel = |node: &mut Value| node["metadata"]["labels"]["accelerator"] = label.into();
            env.sim.store().modify(&NODES, "", "worker-1", relabel).unwrap();
        });
        let account = watched.result_event();
        assert_eq!(watched.exit, Some(exit), "{account}");
        assert_eq!(account["faults"][0]["app"]["name"] == "train", exit == Exit::Findings, "{account}");

        // It may only be waiting for its node.
        let live: Vec<Value> = watched.events("status").iter().map(|it| it["verdict"].clone()).collect();
        assert!(!live.contains(&"failing".into()), "{live:?}");
        assert!(exit == Exit::Done || live.contains(&"slow".into()), "{live:?}");
    }
}

/// Returns how long after the last node the watch has exited 0, in seconds.
fn closing_time(events: &str) -> i64 {
    let watched = Watched::json(&in_place("", events), async |_| {});
    let account = watched.result_event();
    assert_eq!(watched.exit, Some(Exit::Done), "{account}");
    (account["at"].as_i64().unwrap() - account["ended"].as_i64().unwrap()) / 1000
}

#[test]
fn closing_minute_is_observed_again_after_a_gap_or_a_failed_read() {
    assert!(closing_time("") < 65);
    assert!(closing_time(&event(130, "do = 'api-down', for = '15s'")) > 110);
    for resource in ["pods", "nodes"] {
        let fault = format!(
            "do = 'api-fault', effect = 'forbid', for = '60s', matching = {{ verbs = ['list'], resource = '{resource}' }}"
        );
        assert!(closing_time(&event(110, &fault)) > 110, "{resource}");
    }
}

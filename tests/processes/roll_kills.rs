//! Crash recovery test for a roll of the whole cluster, which is killed with SIGKILL and resumed repeatedly.
//! Every node must reboot exactly once, within the unavailability limits. Another process serves the cluster
//! and records its history.

use pitstop_testkit::served::ServedCluster;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt;

const NODES: [&str; 6] = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];

/// Runs pitstop until it exits or the `PITSTOP_DIE_AT` hook kills it. Returns whether it was killed.
fn run(served: &ServedCluster, args: &[&str], die_at: Option<&str>) -> bool {
    let mut command = served.command();
    command.args(args);
    if let Some(text) = die_at {
        command.env("PITSTOP_DIE_AT", text);
    }

    let output = command.output().expect("pitstop runs");
    let killed = output.status.signal() == Some(9);
    assert!(
        killed || output.status.success(),
        "{args:?} dying at {die_at:?}: {:?}\n{}\n{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    killed
}

/// Returns the roll's run ID, taken from the name of its journal.
pub(super) fn roll_id(served: &ServedCluster) -> String {
    let runs = served.home().join("state/pitstop/runs");
    let names = std::fs::read_dir(runs).expect("journals").map(|entry| entry.expect("one").file_name());
    let mut rolls: Vec<String> = names
        .filter_map(|name| name.to_string_lossy().strip_suffix(".jsonl").map(str::to_owned))
        .filter(|name| name.starts_with("roll-"))
        .collect();
    assert_eq!(rolls.len(), 1, "one roll, whatever became of its processes: {rolls:?}");
    rolls.remove(0)
}

/// Returns a client for the served API server.
pub(super) async fn kube_client(served: &ServedCluster) -> kube::Client {
    use kube::config::{KubeConfigOptions, Kubeconfig};
    let text = std::fs::read_to_string(served.sim_dir().join("kubeconfig")).expect("a kubeconfig");
    let config = Kubeconfig::from_yaml(&text).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await;
    kube::Client::try_from(config.expect("usable")).expect("a client")
}

/// Fetches `path` from the served API server.
pub(super) async fn get_json(served: &ServedCluster, path: &str) -> Value {
    let request = http::Request::get(path).body(Vec::new()).expect("a request");
    kube_client(served).await.request(request).await.expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_resumes_after_every_kill() {
    let served = ServedCluster::start("default");
    let config = served.sim_dir().join("config.toml");
    let text = std::fs::read_to_string(&config).expect("its configuration");
    // The simulated cluster is sped up, so a host goes down within 2 seconds of a reboot request.
    std::fs::write(&config, text.replace("settle = ", "gone = \"3s\"\nsettle = ")).expect("written");

    let kill_points = [
        // The roll's step for a node has started, but its node run has not.
        "\"run\":\"roll-&\"event\":\"step_started\",\"step\":5",
        "\"event\":\"turn_began\"",
        "\"line\":\"header\"&\"parent\":",
        "\"line\":\"intent\"&\"change\":\"reboot ",
        "\"line\":\"result\"&\"change\":\"reboot ",
        "\"line\":\"intent\"&\"change\":\"unmark ",
        "\"event\":\"finished\",\"state\":\"done\"",
        "\"line\":\"intent\"&\"change\":\"evict ",
        "\"line\":\"result\"&\"change\":\"uncordon ",
        "\"line\":\"intent\"&\"change\":\"cordon worker",
    ];

    let start_args = [
        "run",
        "roll",
        "--all",
        "--max-unavailable",
        "2",
        "--control-plane-interval",
        "0",
        "--node-interval",
        "0",
        "--canary-pause",
        "0",
        "--yes",
    ];

    for (count, kill_point) in
        kill_points.iter().map(|kill_point| Some(*kill_point)).chain([None]).enumerate()
    {
        let id = (count > 0).then(|| roll_id(&served));
        let resume_args = id.as_deref().map(|id| ["runs", "resume", id, "--yes"]);
        let args = resume_args.as_ref().map_or(&start_args[..], |resume_args| &resume_args[..]);
        let is_killed = run(&served, args, kill_point);
        assert_eq!(is_killed, kill_point.is_some(), "process {count} at {kill_point:?}");
    }

    assert_roll_complete(&served).await;
    assert_limits_held(&served).await;
}

/// Asserts that every node rebooted once and is restored, and that there are no leftovers.
async fn assert_roll_complete(served: &ServedCluster) {
    let events = get_json(served, "/api/v1/events").await;
    let mut reboots: BTreeMap<String, u64> = BTreeMap::new();
    for event in
        events["items"].as_array().expect("events").iter().filter(|event| event["reason"] == "Rebooted")
    {
        let node = event["involvedObject"]["name"].as_str().expect("a node").to_owned();
        *reboots.entry(node).or_default() += event["count"].as_u64().unwrap_or(1);
    }

    let expected: BTreeMap<String, u64> = NODES.iter().map(|node| ((*node).to_owned(), 1)).collect();
    assert_eq!(reboots, expected);

    let nodes = get_json(served, "/api/v1/nodes").await;
    for node in nodes["items"].as_array().expect("nodes") {
        assert!(node["spec"]["unschedulable"] != true, "{node}");
        let taints = node["spec"]["taints"].to_string();
        assert!(!taints.contains("pitstop.dev"), "{taints}");
        let annotations = node["metadata"]["annotations"].to_string();
        assert!(!annotations.contains("pitstop.dev/"), "{annotations}");
    }

    let lease = get_json(served, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/pitstop").await;
    assert!(lease["spec"]["holderIdentity"].is_null(), "{lease}");
    let output = served.command().args(["runs", "list"]).output().expect("a list");
    let list = String::from_utf8_lossy(&output.stdout);
    assert_eq!(list.lines().count(), 1, "the runs of the nodes are a part of the roll: {list}");

    let output = served.command().args(["runs", "report", "-o", "json"]).output().expect("a report");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["state"], "done");
    assert_eq!(report["turns"].as_array().expect("turns").len(), NODES.len());
}

/// Asserts from the server's history that the unavailability limits held and that no pod was evicted twice.
async fn assert_limits_held(served: &ServedCluster) {
    let history = get_json(served, "/sim/history").await;
    let (mut cordoned, mut evicted): (BTreeSet<String>, BTreeMap<String, usize>) = Default::default();
    for entry in history.as_array().expect("a history") {
        let path = entry["path"].as_str().unwrap_or_default();
        if path.ends_with("/eviction") && entry["code"] == 201 {
            let uid = entry["body"]["deleteOptions"]["preconditions"]["uid"].as_str().expect("pinned");
            *evicted.entry(uid.to_owned()).or_default() += 1;
        }
        let Some(node) = path.strip_prefix("/api/v1/nodes/").filter(|_| entry["code"] == 200) else {
            continue;
        };
        match &entry["body"]["spec"]["unschedulable"] {
            Value::Bool(true) => cordoned.insert(node.to_owned()),
            Value::Null if !entry["body"]["spec"].is_null() && entry["body"]["spec"]["taints"].is_null() => {
                cordoned.remove(node)
            }
            _ => continue,
        };
        let control_planes = cordoned.iter().filter(|node| node.starts_with("cp-")).count();
        let workers = cordoned.len() - control_planes;
        assert!(control_planes <= 1 && workers <= 2 && (control_planes == 0 || workers == 0), "{cordoned:?}");
    }

    assert!(cordoned.is_empty(), "{cordoned:?}");
    assert!(evicted.values().all(|times| *times == 1), "{evicted:?}");
}

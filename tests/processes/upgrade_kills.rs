//! Crash recovery test for an upgrade that is killed with SIGKILL in every phase and resumed each time.
//! kubeadm and each package installation must run only once.

use crate::roll_kills::{get_json, roll_id};
use pitstop_testkit::served::ServedCluster;
use serde_json::Value;
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;

const UPGRADE_ARGS: [&str; 14] = [
    "upgrade",
    "--to",
    "v1.35.1",
    "cp-1",
    "cp-2",
    "cp-3",
    "worker-1",
    "--control-plane-interval",
    "0",
    "--node-interval",
    "0",
    "--canary-pause",
    "0",
    "--yes",
];

/// Runs pitstop until it exits or the `PITSTOP_DIE_AT` hook kills it. Returns whether it was killed.
fn run(served: &ServedCluster, args: &[&str], die_at: Option<&str>) -> bool {
    let mut command = served.command();
    command.args(args);
    if let Some(text) = die_at {
        command.env("PITSTOP_DIE_AT", text);
    }
    let output = command.output().expect("pitstop runs");
    let is_killed = output.status.signal() == Some(9);
    let streams = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    assert!(is_killed || output.status.success(), "{args:?} dying at {die_at:?}: {}", streams.join("\n"));
    is_killed
}

/// Counts how often each host command completed, according to the journals of all runs.
fn count_host_commands(served: &ServedCluster) -> BTreeMap<String, usize> {
    let runs = std::fs::read_dir(served.home().join("state/pitstop/runs")).expect("journals");
    let mut counts = BTreeMap::new();
    for path in runs
        .map(|entry| entry.expect("one").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "jsonl"))
    {
        for line in std::fs::read_to_string(path).expect("a journal").lines() {
            let line: Value = serde_json::from_str(line).expect("a line");
            let change = line["change"].as_str().unwrap_or_default();
            if line["line"] == "result" && line["done"] == true && change.starts_with("run on the host of") {
                *counts.entry(change.to_owned()).or_default() += 1;
            }
        }
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_resumes_after_every_kill() {
    let served = ServedCluster::start("default");
    let kill_points = [
        "\"line\":\"intent\"&sed -E",
        "\"line\":\"result\"&install 'kubeadm",
        "\"line\":\"intent\"&kubeadm upgrade apply",
        // kubeadm keeps running while pitstop is dead.
        "\"event\":\"noted\"&Preparing for \\\"kube-apiserver",
        "\"line\":\"result\"&install 'kubelet",
        "\"line\":\"result\"&restart kubelet",
        "\"line\":\"result\"&kubeadm upgrade node",
    ];

    for (count, kill_point) in
        kill_points.iter().map(|kill_point| Some(*kill_point)).chain([None]).enumerate()
    {
        let id = (count > 0).then(|| roll_id(&served));
        let resume_args = id.as_deref().map(|id| ["runs", "resume", id, "--yes"]);
        let args = resume_args.as_ref().map_or(&UPGRADE_ARGS[..], |resume_args| &resume_args[..]);
        assert_eq!(run(&served, args, kill_point), kill_point.is_some(), "process {count} at {kill_point:?}");
    }

    // A command that started just before a kill may have no result line, because the resumed run finds it
    // already done.
    let counts = count_host_commands(&served);
    for command in ["kubeadm upgrade", "install 'kubeadm", "install 'kubelet", "restart kubelet"] {
        let repeated =
            counts.iter().find(|(change, executions)| change.contains(command) && **executions > 1);
        assert_eq!(repeated, None, "{counts:?}");
    }

    let nodes = get_json(&served, "/api/v1/nodes").await;
    for node in nodes["items"].as_array().expect("nodes") {
        let name = node["metadata"]["name"].as_str().expect("a name");
        let is_new = node["status"]["nodeInfo"]["kubeletVersion"] == "v1.35.1";
        assert_eq!(is_new, UPGRADE_ARGS.contains(&name), "{name}");
        assert!(node["spec"]["unschedulable"] != true, "{name} is cordoned");
    }

    let report = served.command().args(["runs", "report", "-o", "json"]).output().expect("a report");
    let report: Value = serde_json::from_slice(&report.stdout).expect("JSON");
    assert_eq!(report["state"], "done");
}

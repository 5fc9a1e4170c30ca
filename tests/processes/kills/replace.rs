//! Crash recovery test for node replacement. The process is killed immediately before and after each removal
//! or creation. Nothing may be removed twice, and the run must complete.

use super::{TestEnv, is_killed};
use pitstop_testkit::served::ServedCluster;
use serde_json::Value;
use std::time::Duration;

/// The irreversible changes, in order.
const CHANGES: [&str; 3] = ["remove the etcd member", "delete the Node object", "make a new machine"];

#[test]
fn resumed_replacement_removes_nothing_twice() {
    let env = TestEnv { served: ServedCluster::start("lost-master") };
    let lines =
        |change: &&str| ["intent", "result"].map(|line| format!("\"line\":\"{line}\"&\"change\":\"{change}"));
    let mut kill_points = CHANGES.iter().flat_map(lines);
    let mut args = vec!["run".to_owned(), "replace".to_owned(), "cp-2".to_owned()];
    let mut kill_point = kill_points.next();
    let mut failures = 0;
    loop {
        let mut command = env.served.command();
        command.args(&args).arg("--yes").env("PITSTOP_DIE_AT", kill_point.as_deref().unwrap_or_default());

        let output = command.output().expect("pitstop runs");
        let stdout = String::from_utf8_lossy(&output.stdout);
        if is_killed(output.status) {
            kill_point = kill_points.next();
        } else if output.status.success() {
            assert_eq!(kill_point, None, "it ended before it was killed: {stdout}");
            break;
        } else {
            // A command with an unknown result fails the run once.
            assert!(stdout.contains("its result is unknown"), "{stdout}");
            failures += 1;
        }

        let run = env.journal_path().file_stem().expect("a name").to_string_lossy().into_owned();
        args = vec!["runs".to_owned(), "resume".to_owned(), run];
        // A new machine takes a moment to join.
        std::thread::sleep(Duration::from_secs(2));
    }

    assert_eq!(
        failures, 1,
        "only the kill before the result is journaled fails; later resumes find the new node"
    );

    let output = env.served.command().args(["runs", "report", "-o", "json"]).output().expect("a report");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!((&report["state"], &report["left"]), (&Value::from("done"), &Value::Array(Vec::new())));
    for change in CHANGES {
        let is_match = |entry: &&Value| entry["change"].as_str().is_some_and(|text| text.starts_with(change));
        let matching = report["changes"].as_array().expect("changes").iter().filter(is_match);
        assert_eq!(
            matching.filter(|entry| entry["done"] == true).count(),
            1,
            "{change}: {}",
            report["changes"]
        );
    }
}

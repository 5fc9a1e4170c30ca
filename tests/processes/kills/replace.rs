//! Crash recovery test for node replacement. The process is killed immediately before and after each removal or
//! creation. Nothing may be removed twice, and the run must complete.

use super::{Stage, is_killed};
use crate::served::Served;
use serde_json::Value;
use std::time::Duration;

/// The irreversible changes, in order.
const CHANGES: [&str; 3] = ["remove the etcd member", "delete the Node object", "make a new machine"];

#[test]
fn a_replacement_that_is_killed_removes_nothing_twice() {
    let stage = Stage { served: Served::start("lost-master") };
    let lines =
        |change: &&str| ["intent", "result"].map(|line| format!("\"line\":\"{line}\"&\"change\":\"{change}"));
    let mut deaths = CHANGES.iter().flat_map(lines);
    let mut args = vec!["run".to_owned(), "replace".to_owned(), "cp-2".to_owned()];
    let (mut death, mut refused) = (deaths.next(), 0);
    loop {
        let mut command = stage.served.command();
        command.args(&args).arg("--yes").env("PITSTOP_DIE_AT", death.as_deref().unwrap_or_default());
        let output = command.output().expect("pitstop runs");
        let said = String::from_utf8_lossy(&output.stdout);
        if is_killed(output.status) {
            death = deaths.next();
        } else if output.status.success() {
            assert_eq!(death, None, "it ended before it was killed: {said}");
            break;
        } else {
            // A command with an unknown result fails the run once.
            assert!(said.contains("its result is unknown"), "{said}");
            refused += 1;
        }
        let run = stage.journal().file_stem().expect("a name").to_string_lossy().into_owned();
        args = vec!["runs".to_owned(), "resume".to_owned(), run];
        // A new machine takes a moment to join.
        std::thread::sleep(Duration::from_secs(2));
    }
    assert_eq!(
        refused, 1,
        "after the death before its answer; later the new node is there, and that is looked for first"
    );

    let output = stage.served.command().args(["runs", "report", "-o", "json"]).output().expect("a report");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!((&report["state"], &report["left"]), (&Value::from("done"), &Value::Array(Vec::new())));
    for change in CHANGES {
        let is_it = |one: &&Value| one["change"].as_str().is_some_and(|words| words.starts_with(change));
        let all = report["changes"].as_array().expect("changes").iter().filter(is_it);
        assert_eq!(all.filter(|one| one["done"] == true).count(), 1, "{change}: {}", report["changes"]);
    }
}

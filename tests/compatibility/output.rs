//! JSON output of the binary: every pinned key path must still be printed, with the same type.

use crate::samples::{RELEASES, assert_compatible, json, pinned, samples};
use crate::shape::describe;
use pitstop_testkit::served::{ServedCluster, pitstop};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;

/// Adds the shape of a command's output. Paths start with the name of the event, if any, or with `stderr`.
fn describe_output(output: &Output, shape: &mut BTreeSet<String>) {
    for value in String::from_utf8_lossy(&output.stdout).lines().map(json) {
        describe(value["event"].as_str().unwrap_or_default(), &value, shape);
    }
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        if let Ok(value) = serde_json::from_str::<Value>(line) {
            describe("stderr", &value, shape);
        }
    }
}

/// Runs the commands of `pinned/NAME.txt` in order on one simulated cluster. Exit codes are not checked.
fn assert_output(name: &str, scenario: &str) {
    let served = ServedCluster::start(scenario);
    let mut problems = Vec::new();
    for section in pinned(name) {
        let output = served.command().args(section.heading.split(' ')).output().expect("pitstop runs");
        let mut shape = BTreeSet::new();
        describe_output(&output, &mut shape);
        let missing = section.missing(|line| shape.contains(line));
        if !missing.is_empty() {
            problems.extend(missing);
            problems.push(format!(
                "  {}, stderr: {}",
                output.status,
                String::from_utf8_lossy(&output.stderr)
            ));
        }
    }
    assert_compatible(&problems);
}

#[test]
fn healthy_cluster() {
    assert_output("healthy", "tests/released/98f078c9/scenarios/default.toml");
}

#[test]
fn blocked_drains() {
    assert_output("blocked", "tests/released/98f078c9/scenarios/tight-budgets.toml");
}

#[test]
fn lost_control_plane_node() {
    assert_output("lost-node", "tests/released/98f078c9/scenarios/lost-master.toml");
}

#[test]
fn watched_rolling_update() {
    assert_output("watch", "tests/compatibility/short-roll.toml");
}

/// Lists, shows and reports every sample journal without a cluster, as text and as JSON.
#[test]
fn released_journals() {
    let journals = samples("runs");
    let mut shapes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for release in RELEASES {
        let home = tempfile::tempdir().expect("a directory");
        let runs = home.path().join("state/pitstop/runs");
        std::fs::create_dir_all(&runs).expect("a directory");

        let mut ids = Vec::new();
        for journal in journals.iter().filter(|journal| journal.release == release) {
            std::fs::write(runs.join(&journal.name), &journal.text).expect("a file");
            ids.push(journal.name.trim_end_matches(".jsonl"));
        }

        let mut run = |command: &str, id: Option<&str>| {
            let [text, as_json] = ["text", "json"].map(|format| {
                let output = pitstop(home.path()).args(["runs", command, "-o", format]).args(id).output();
                let output = output.expect("pitstop runs");
                assert!(output.status.success() && !output.stdout.is_empty(), "{command} {id:?}: {output:?}");
                output
            });
            describe_output(&as_json, shapes.entry(format!("runs {command} -o json")).or_default());
            [text, as_json].map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        };

        let lists = run("list", None);
        for id in ids {
            let journal = std::fs::read_to_string(runs.join(format!("{id}.jsonl"))).expect("a journal");
            // The runs of a roll's nodes are not listed separately.
            let has_parent = json(journal.lines().next().expect("a header")).get("parent").is_some();
            assert!(has_parent || lists.iter().all(|list| list.contains(id)), "{id} is not listed");
            for command in ["show", "report"] {
                assert!(run(command, Some(id)).iter().all(|text| text.contains(id)), "runs {command} {id}");
            }
        }
    }

    let mut problems = Vec::new();
    for section in pinned("journals") {
        problems.extend(section.missing(|line| shapes[&section.heading].contains(line)));
    }
    assert_compatible(&problems);
}

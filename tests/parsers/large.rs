//! The limits leave room for the largest supported cluster, and pitstop writes no copy that it would reject.

use crate::invariants::{check_status, measure, store};
use crate::{sample_copy, sample_status, to_text};
use pitstop_domain::{RunId, RunView};
use pitstop_engine::journal::{self, JournalCopy, JournalPacker};
use serde_json::{Value, json};

const NODES: usize = 5000;
/// The index of the first node's step in the sample.
const FIRST_STEP: usize = 6;

fn node(index: usize) -> String {
    format!("ip-10-{}-{}-{}.eu-central-1.compute.internal", index % 7, index / 250, index % 250)
}

/// Returns `template` once for each node.
fn for_each_node(template: &Value) -> Vec<Value> {
    let text = template.to_string();
    (0..NODES).map(|index| serde_json::from_str(&text.replace("worker-1", &node(index))).unwrap()).collect()
}

fn event(run: &Value, mut fields: Value) -> Value {
    fields["op"] = json!(1);
    fields["run"] = run.clone();
    fields["at"] = json!(1_798_308_086_816_u64);
    json!({"line": "event", "event": fields})
}

/// Returns the journal of a roll that has completed all its nodes, and was resumed ten times.
fn completed_roll() -> Vec<Value> {
    let sample = sample_copy();
    let mut header = sample[0].clone();
    let mut planned = sample[1].clone();
    let run = header["run"].clone();
    let nodes = json!(for_each_node(&json!("worker-1")));
    header["nodes"] = nodes.clone();

    let mut later = header.clone();
    later["spec"].take();
    header["spec"]["request"]["nodes"] = nodes.clone();

    let plan = &mut planned["event"]["plan"];
    let steps = for_each_node(&plan["steps"][FIRST_STEP]);
    plan["steps"].as_array_mut().unwrap().splice(FIRST_STEP..FIRST_STEP + 3, steps);

    let entries =
        plan["roll"].as_object_mut().unwrap().values_mut().find(|list| list[0]["node"] == "worker-1");
    let entries = entries.unwrap();
    *entries = json!(for_each_node(&entries[0]));
    plan["nodes"] = nodes;

    let mut checkpoint = sample.into_iter().find(|line| line["line"] == "memory").unwrap();
    let found = &mut checkpoint["memory"]["found"]["nodes"];
    *found = (0..NODES).map(|index| (node(index), found["worker-1"].clone())).collect();
    let mut lines = vec![header, planned, checkpoint];
    lines.extend(std::iter::repeat_n(later, 10));

    for (index, step) in (FIRST_STEP..FIRST_STEP + NODES).enumerate() {
        let child = format!("reboot-{}-20261226T180132-4cdf", node(index));
        let outcome = json!({"done": "rebooted in 5m11s"});
        lines.extend([
            event(&run, json!({"event": "step_started", "step": step, "attempt": 1})),
            event(&run, json!({"event": "turn_began", "step": step, "child_run": child})),
            event(&run, json!({"event": "step_ended", "step": step, "outcome": outcome, "took_ms": 311_000})),
        ]);
    }
    lines
}

/// Packs a journal as its run would, and reads the copy as another machine would.
fn round_trip(lines: &[Value]) -> (RunView, usize) {
    let dir = tempfile::tempdir().unwrap();
    let run = RunId::from(lines[0]["run"].as_str().unwrap());
    std::fs::create_dir(journal::directory(dir.path())).unwrap();
    std::fs::write(journal::directory(dir.path()).join(format!("{run}.jsonl")), to_text(lines)).unwrap();
    let bytes = JournalPacker::new(dir.path(), &run).pack(1_000_000).unwrap();
    let (record, _) = measure(|| JournalCopy::unpack(&bytes, "sim", "a test")?.record());
    let record = record.unwrap();
    (record.view.unwrap(), record.events.len())
}

#[test]
fn copy_and_status_of_5000_nodes_fit() {
    let (view, _) = round_trip(&completed_roll());
    assert_eq!(view.roll.as_ref().unwrap().progress(&view, None), (NODES, NODES));
    let mut status = sample_status();
    status["view"] = json!(view);
    assert_eq!(check_status(&store(status.to_string().as_bytes())).unwrap(), view);
}

#[test]
fn a_timeline_that_a_reader_would_reject_is_dropped() {
    let mut lines = sample_copy()[..2].to_vec();
    let pods = vec![json!({"pod": {"namespace": "a", "name": "b", "uid": "c"}, "words": ""}); 30_000];
    lines.push(event(&lines[0]["run"], json!({"event": "foretold", "step": 4, "pods": pods})));
    assert_eq!(round_trip(&lines).1, 1);
}

//! Tests that the in-cluster copy of a roll of 500 nodes stays small, and has everything that a successor needs.

use pitstop::domain::{RunId, RunState};
use pitstop::engine::journal::{self, JournalCopy, JournalPacker};
use pitstop_testkit::large_roll::{LargeRoll, completed};
use serde_json::{Value, json};
use std::io::Write as _;
use std::path::Path;

fn append(state_dir: &Path, run: &RunId, at: usize, mut event: Value) {
    (event["op"], event["run"], event["at"]) = (json!(1), json!(run), json!(1_790_000_000_000 + at));
    let path = journal::directory(state_dir).join(format!("{run}.jsonl"));
    let mut file = std::fs::OpenOptions::new().append(true).open(path).unwrap();
    writeln!(file, "{}", json!({"line": "event", "event": event})).unwrap();
}

fn contains(bytes: &[u8], run: &RunId) -> bool {
    JournalCopy::unpack(bytes, "sim", "a test").unwrap().runs().any(|id| id == run)
}

#[tokio::test(start_paused = true)]
async fn roll_of_500_nodes_resumes_from_a_small_copy() {
    let mut roll = LargeRoll::new(500, 1);
    let first = roll.run_pod(|done| done >= 1).await;
    assert_eq!((first.state, completed(&first)), (RunState::Interrupted, 1), "{:?}", first.held);
    let writes_before = roll.sizes().len();
    let second = roll.run_pod(|done| done >= 2).await;
    assert_eq!((second.state, completed(&second), roll.max_reboots()), (RunState::Interrupted, 2, 1));
    let (sizes, id, state_dir) = (roll.sizes(), roll.id.clone().unwrap(), roll.state_dir());
    println!("{writes_before} writes by the first pod; sizes: {sizes:?}");
    assert!(sizes.iter().all(|size| *size < 80_000) && sizes.len() < 70, "{sizes:?}");
    // The successor has the initial state, although the journal records it only once.
    let record = journal::find(&state_dir, Some(id.as_str())).unwrap();
    assert_eq!(record.checkpoint.found.map(|found| found.nodes.len()), Some(500));
    let text = std::fs::read_to_string(&record.path).unwrap();
    assert_eq!(text.matches("\"found\":{").count(), 1);

    // Complete the other nodes in the journal only, the last ones with a copy of a real node run.
    let node_runs = &second.roll.as_ref().unwrap().node_runs;
    let (done, pending) = node_runs.split_at(2);
    let template_id = done[1].run.clone().unwrap();
    let path_of = |run: &RunId| journal::directory(&state_dir).join(format!("{run}.jsonl"));
    let template = std::fs::read_to_string(path_of(&template_id)).unwrap();
    // A header marks the run as resumed.
    let header = text.lines().rfind(|line| line.contains("\"line\":\"header\"")).unwrap();
    std::fs::write(path_of(&id), format!("{text}{header}\n")).unwrap();
    let mut packer = JournalPacker::new(&state_dir, &id);
    for (index, node_run) in pending.iter().enumerate() {
        let (step, at) = (node_run.step, index * 613_457);
        let run = RunId(format!(
            "reboot-{}-20270101T{:06}-{:04x}",
            node_run.node,
            index * 431,
            index * 7919 % 65536
        ));
        // These alone would double the copy.
        if index + 20 >= pending.len() {
            std::fs::write(path_of(&run), template.replace(template_id.as_str(), run.as_str())).unwrap();
        }
        append(&state_dir, &id, at, json!({"event": "step_started", "step": step, "attempt": 1}));
        append(&state_dir, &id, at + 211, json!({"event": "turn_began", "step": step, "child_run": run}));
        if index + 1 == pending.len() {
            // Without this journal, a successor would reboot the node again.
            assert!(contains(&packer.pack(700_000).unwrap(), &run));
        }
        let outcome = json!({"done": format!("rebooted in {}m{}s", 5 + index % 7, index % 60)});
        let ended = json!({"event": "step_ended", "step": step, "outcome": outcome, "took_ms": 300_000 + index * 977});
        append(&state_dir, &id, at + 590_003, ended);
    }
    let bytes = packer.pack(700_000).unwrap();
    println!("the complete roll has {} bytes", bytes.len());
    assert!(bytes.len() < 100_000, "{} bytes", bytes.len());
    let copy = JournalCopy::unpack(&bytes, "sim", "a test").unwrap().record().unwrap();
    assert_eq!(copy.view.as_ref().map(completed), Some(500));
}

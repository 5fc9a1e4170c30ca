//! Tests that the in-cluster copy of a roll of 500 nodes stays small, and has everything that a successor
//! needs.
//!
//! Two nodes are really rebooted. The other 498 would take minutes, so they are completed in the journal
//! only.

use pitstop::domain::base::time::format_duration;
use pitstop::domain::{NodeRunView, OpId, Outcome, RunChange, RunEvent, RunId, RunState, Stamp};
use pitstop::engine::journal::{self, JournalCopy, JournalPacker};
use pitstop_testkit::large_roll::{LargeRoll, completed};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const NODES: usize = 500;
/// The approximate capacity of a ConfigMap. With this limit, the packer has no reason to omit anything.
const CONFIG_MAP_BYTES: usize = 1_000_000;
/// Each write stores the whole copy in etcd again, so both the size and the number of writes are limited.
const MAX_INITIAL_BYTES: usize = 80_000;
const MAX_FINAL_BYTES: usize = 100_000;
const MAX_WRITES_PER_NODE: usize = 35;
/// If the copy included the journals of this many completed nodes, it would exceed [`MAX_FINAL_BYTES`].
const NODES_WITH_JOURNAL: usize = 20;

/// Appends the events of further nodes to the journal of an interrupted roll.
///
/// IDs and durations are random, because regular values would compress better than real ones.
struct Continuation {
    directory: PathBuf,
    roll: RunId,
    now: Stamp,
    random: StdRng,
}

impl Continuation {
    fn resume(directory: PathBuf, roll: RunId, now: Stamp) -> Self {
        let resumed = Self { directory, roll, now, random: StdRng::seed_from_u64(1) };
        // Each process that drives a run begins with a header.
        let text = std::fs::read_to_string(resumed.path_of(&resumed.roll)).unwrap();
        resumed.append_line(text.lines().rfind(|line| line.contains(r#""line":"header""#)).unwrap());
        resumed
    }

    fn path_of(&self, run: &RunId) -> PathBuf {
        self.directory.join(format!("{run}.jsonl"))
    }

    fn append_line(&self, line: &str) {
        let mut file = std::fs::OpenOptions::new().append(true).open(self.path_of(&self.roll)).unwrap();
        writeln!(file, "{line}").unwrap();
    }

    fn append(&self, change: RunChange) {
        let event = RunEvent { op: OpId(1), run: self.roll.clone(), at: self.now, change };
        self.append_line(&json!({"line": "event", "event": event}).to_string());
    }

    /// Returns the ID of the node's run.
    fn start(&mut self, node: &NodeRunView) -> RunId {
        let time = jiff::Timestamp::from_millisecond(self.now.0).unwrap().strftime("%Y%m%dT%H%M%S");
        let run = RunId(format!("reboot-{}-{time}-{:04x}", node.node, self.random.random::<u16>()));
        self.append(RunChange::StepStarted { step: node.step, attempt: 1 });
        self.append(RunChange::NodeRunStarted { step: node.step, run: run.clone() });
        run
    }

    /// Completes the node after 5 to 10 minutes.
    fn complete(&mut self, node: &NodeRunView) {
        let took_ms = self.random.random_range(5 * 60_000..10 * 60_000);
        let took = Duration::from_millis(took_ms);
        self.now = self.now.plus(took);
        let outcome = Outcome::Done(format!("rebooted in {}", format_duration(took)));
        self.append(RunChange::StepEnded { step: node.step, outcome, took_ms, caveat: None });
    }

    fn copy_journal(&self, from: &RunId, to: &RunId) {
        let text = std::fs::read_to_string(self.path_of(from)).unwrap();
        std::fs::write(self.path_of(to), text.replace(from.as_str(), to.as_str())).unwrap();
    }
}

fn unpack(bytes: &[u8]) -> Arc<JournalCopy> {
    JournalCopy::unpack(bytes, "sim", "a test").unwrap()
}

#[tokio::test(start_paused = true)]
async fn roll_of_500_nodes_resumes_from_a_small_copy() {
    let mut roll = LargeRoll::new(NODES, 1);
    let first = roll.run_pod(|done| done >= 1).await;
    assert_eq!((first.state, completed(&first)), (RunState::Interrupted, 1), "{:?}", first.held);
    let second = roll.run_pod(|done| done >= 2).await;
    assert_eq!((second.state, completed(&second), roll.max_reboots()), (RunState::Interrupted, 2, 1));
    let sizes = roll.sizes();
    assert!(sizes.iter().all(|size| *size < MAX_INITIAL_BYTES), "{sizes:?}");
    assert!(sizes.len() < completed(&second) * MAX_WRITES_PER_NODE, "{sizes:?}");

    // The successor has the initial state, although the journal records it only once.
    let state_dir = roll.state_dir();
    let record = journal::find(&state_dir, Some(second.id.as_str())).unwrap();
    assert_eq!(record.checkpoint.found.map(|found| found.nodes.len()), Some(NODES));
    assert_eq!(std::fs::read_to_string(&record.path).unwrap().matches(r#""found":{"#).count(), 1);

    let [_, real, others @ .., last] = &second.roll.as_ref().unwrap().node_runs[..] else {
        panic!("too few nodes")
    };
    let real_run = real.run.as_ref().unwrap();
    let later = second.started.plus(Duration::from_hours(1));
    let mut continuation = Continuation::resume(journal::directory(&state_dir), second.id.clone(), later);
    for (index, node) in others.iter().enumerate() {
        let run = continuation.start(node);
        if index >= others.len() - NODES_WITH_JOURNAL {
            continuation.copy_journal(real_run, &run);
        }
        continuation.complete(node);
    }

    // Without the journal of the node in progress, a successor would reboot that node again.
    let mut packer = JournalPacker::new(&state_dir, &second.id);
    let in_progress = continuation.start(last);
    continuation.copy_journal(real_run, &in_progress);
    assert!(unpack(&packer.pack(CONFIG_MAP_BYTES).unwrap()).runs().any(|id| *id == in_progress));

    continuation.complete(last);
    let bytes = packer.pack(CONFIG_MAP_BYTES).unwrap();
    assert!(bytes.len() < MAX_FINAL_BYTES, "{} bytes", bytes.len());
    assert_eq!(unpack(&bytes).record().unwrap().view.as_ref().map(completed), Some(NODES));
}

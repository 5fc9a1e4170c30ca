//! Finds the nodes that other pitstop runs are draining, and whether those runs are alive.

use crate::context::RunContext;
use crate::store::journal::{self, Record};
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::run::pod_holds::OtherRun;
use pitstop_domain::{FailureKind, NodeName, NodeRow, PodRow, RunState, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// What one list of the cordoned nodes shows.
pub(super) struct CordonedNodes {
    sent: (Instant, Stamp),
    /// `None` if they were not listed.
    all: Option<BTreeSet<NodeName>>,
    of_other_runs: Vec<NodeRow>,
}

impl CordonedNodes {
    /// Returns `false` if the node of `pod` has been uncordoned, which the node's watch has yet to show.
    pub(super) fn may_drain(&self, pod: &PodRow) -> bool {
        self.all.as_ref().zip(pod.node.as_ref()).is_none_or(|(cordoned, node)| cordoned.contains(node))
    }
}

/// The other runs, as the reads so far show them.
pub(super) struct OtherRuns {
    pub(super) runs: BTreeMap<NodeName, OtherRun>,
    /// When the last read was sent.
    pub(super) read_at: Instant,
    began: Instant,
}

impl Default for OtherRuns {
    fn default() -> Self {
        Self { runs: BTreeMap::new(), read_at: Instant::now(), began: Instant::now() }
    }
}

impl OtherRuns {
    pub(super) fn update(&mut self, nodes: &CordonedNodes) {
        let (sent, stamp) = nodes.sent;
        let observe =
            |node: &NodeRow| OtherRun::observe(node, self.runs.get(&node.name), stamp, sent - self.began);
        self.runs = nodes.of_other_runs.iter().map(|node| (node.name.clone(), observe(node))).collect();
        self.read_at = sent;
    }
}

pub(super) async fn read(run: &RunContext) -> Result<CordonedNodes, Error> {
    run.presence.until_announced().await;
    let unlisted = CordonedNodes { sent: (Instant::now(), now()), all: None, of_other_runs: Vec::new() };

    // A remedy removes the pod that the user has chosen, while some drain waits for that.
    if run.plan.resolve.is_some() {
        return Ok(unlisted);
    }
    let mut nodes = match run.backends.cluster.list_cordoned_nodes().await {
        Ok(nodes) => nodes,
        // Such a role cannot have had a forecast either.
        Err(error) if error.kind == FailureKind::Forbidden => return Ok(unlisted),
        Err(error) => return Err(error),
    };
    let all = Some(nodes.iter().map(|node| node.name.clone()).collect());

    let siblings = run.siblings();
    let is_own = |node: &NodeRow| run.plan.nodes.contains(&node.name) || siblings.contains(&node.name);
    nodes.retain(|node| node.awaits_drain() && !is_own(node) && !has_stopped_here(run, node));
    Ok(CordonedNodes { all, of_other_runs: nodes, ..unlisted })
}

/// Returns whether the run on `node` is one of this machine whose journal shows that it has stopped.
fn has_stopped_here(run: &RunContext, node: &NodeRow) -> bool {
    let settings = &run.backends.settings;
    let Some(note) = node.latest_drain_note().filter(|note| note.holder == settings.holder) else {
        return false;
    };
    let record = journal::read_node_run(&journal::directory(&settings.state_dir), &note.run);
    record.ok().flatten().is_some_and(|record| !is_running(&record))
}

fn is_running(record: &Record) -> bool {
    record.is_alive && record.state() != RunState::Failed
}

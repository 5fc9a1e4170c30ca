//! Finds the nodes that other pitstop runs are draining.

use crate::context::RunContext;
use crate::store::journal::{History, Record};
use crate::store::remote_runs;
use pitstop_backend::Error;
use pitstop_domain::{FailureKind, NodeName, NodeRow, PodRow, RunState};
use std::collections::BTreeSet;

/// What one list of the cordoned nodes shows.
#[derive(Default)]
pub(super) struct CordonedNodes {
    /// `None` if they were not listed.
    all: Option<BTreeSet<NodeName>>,
    pub(super) other_runs: BTreeSet<NodeName>,
}

impl CordonedNodes {
    /// Returns `false` if the node of `pod` has been uncordoned, which the node's watch has yet to show.
    pub(super) fn may_drain(&self, pod: &PodRow) -> bool {
        self.all.as_ref().zip(pod.node.as_ref()).is_none_or(|(cordoned, node)| cordoned.contains(node))
    }
}

pub(super) async fn read(run: &RunContext) -> Result<CordonedNodes, Error> {
    // A remedy removes the pod that the user has chosen, while some drain waits for that.
    if run.plan.resolve.is_some() {
        return Ok(CordonedNodes::default());
    }
    let mut nodes = match run.backends.cluster.list_cordoned_nodes().await {
        Ok(nodes) => nodes,
        // Such a role cannot have had a forecast either.
        Err(error) if error.kind == FailureKind::Forbidden => return Ok(CordonedNodes::default()),
        Err(error) => return Err(error),
    };
    let all = Some(nodes.iter().map(|node| node.name.clone()).collect());

    let siblings = run.siblings();
    let is_own = |node: &NodeRow| run.plan.nodes.contains(&node.name) || siblings.contains(&node.name);
    nodes.retain(|node| node.awaits_drain() && !is_own(node));
    if nodes.is_empty() {
        return Ok(CordonedNodes { all, other_runs: BTreeSet::new() });
    }

    // A run on another machine leaves a record only if it takes the lock. Without one, it may still be draining.
    let runs: Vec<_> = nodes.iter().filter_map(cordoning_run).collect();
    let local = History::open(&run.backends.settings.state_dir).read_named(&runs);
    let remote = remote_runs::list_runs(&run.backends).await.unwrap_or_default();
    let records = remote_runs::merge_runs(local.into_iter().map(Ok).collect(), remote);
    let has_stopped = |node: &NodeRow| {
        let record = records.iter().flatten().find(|record| Some(&record.header.run) == cordoning_run(node));
        record.is_some_and(|record| !is_running(record))
    };
    let other_runs = nodes.iter().filter(|node| !has_stopped(node)).map(|node| node.name.clone()).collect();
    Ok(CordonedNodes { all, other_runs })
}

fn cordoning_run(node: &NodeRow) -> Option<&pitstop_domain::RunId> {
    node.cordon.as_ref()?.run.as_ref()
}

fn is_running(record: &Record) -> bool {
    record.is_alive && record.state() != RunState::Failed
}

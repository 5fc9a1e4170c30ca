//! Finds the nodes that other pitstop runs are draining.

use crate::context::RunContext;
use crate::store::journal::{History, Record};
use crate::store::remote_runs;
use pitstop_backend::Error;
use pitstop_domain::{FailureKind, NodeName, NodeRow, RunState};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) async fn find_nodes(run: Arc<RunContext>) -> Result<BTreeSet<NodeName>, Error> {
    // A remedy removes the pod that the user has chosen, while some drain waits for that.
    if run.plan.resolve.is_some() {
        return Ok(BTreeSet::new());
    }
    let mut nodes = match run.backends.cluster.list_cordoned_nodes().await {
        Ok(nodes) => nodes,
        // Such a role cannot have had a forecast either.
        Err(error) if error.kind == FailureKind::Forbidden => Vec::new(),
        Err(error) => return Err(error),
    };

    let siblings = run.siblings();
    let is_own = |node: &NodeRow| run.plan.nodes.contains(&node.name) || siblings.contains(&node.name);
    nodes.retain(|node| node.awaits_drain() && !is_own(node));
    if nodes.is_empty() {
        return Ok(BTreeSet::new());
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
    Ok(nodes.iter().filter(|node| !has_stopped(node)).map(|node| node.name.clone()).collect())
}

fn cordoning_run(node: &NodeRow) -> Option<&pitstop_domain::RunId> {
    node.cordon.as_ref()?.run.as_ref()
}

fn is_running(record: &Record) -> bool {
    record.is_alive && record.state() != RunState::Failed
}

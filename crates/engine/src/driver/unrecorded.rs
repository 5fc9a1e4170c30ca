//! Finds the cordons and taints that a run's result would omit, by reading the cluster.
//!
//! A resumed run may know only an outdated journal, so its record alone cannot show that nothing remains.

use super::Driver;
use pitstop_domain::change::SCHEDULED_TAINT;
use pitstop_domain::{Change, Leftover, NodeName, NodeRow, RunState, RunView, TemporaryChange, cmd};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Driver {
    /// Returns what the run has left on its nodes in addition to `known`.
    pub(super) async fn find_unrecorded(&self, known: &[Leftover], end: RunState) -> Vec<Leftover> {
        let plan = &self.shared.plan;
        let Some(view) = self.shared.events.view() else { return Vec::new() };
        // A roll drops the leftovers of a node run that was aborted, which can include the cordon of a node that is down.
        let is_stopped_roll = view.roll.is_some() && end != RunState::Done;
        if plan.parent.is_some() || !plan.kind.rules().drains || !(self.is_resumed() || is_stopped_roll) {
            return Vec::new();
        }
        let rows = match tokio::time::timeout(READ_TIMEOUT, self.shared.backends.cluster.list_node_objects())
            .await
        {
            Ok(Ok(rows)) => rows,
            _ if known.is_empty() && self.is_resumed() && end != RunState::Done => {
                let text =
                    format!("unknown, because the nodes could not be read; run {}", cmd!("pitstop check"));
                return vec![Leftover::from_description(text)];
            }
            _ => return Vec::new(),
        };
        let rows: Vec<&NodeRow> = rows.iter().filter(|row| view.nodes.contains(&row.name)).collect();
        let mut found = Vec::new();
        let keeps_cordons = plan.kind.rules().leaves_cordoned || self.shared.leaves_nodes_cordoned();
        if !(end == RunState::Done && keeps_cordons) {
            found.extend(rows.iter().filter_map(|row| self.unrecorded_cordon(&view, row, known)));
        }
        if view.roll.is_some() {
            found.extend(unrecorded_taints(&rows, known));
        }
        found
    }

    fn unrecorded_cordon(&self, view: &RunView, row: &NodeRow, known: &[Leftover]) -> Option<Leftover> {
        let (node, note) = (&row.name, row.cordon.as_ref()?);
        let (run, change) = (note.run.as_ref()?, Some(Change::Cordon(node.clone())));
        // The Node does not name the roll of a node run, so any cordon of pitstop's that is new since the start may be one.
        let initial = self.shared.checkpoint().found.and_then(|mut found| found.nodes.remove(node));
        let may_be_node_run =
            view.roll.is_some() && self.is_resumed() && initial.is_none_or(|initial| !initial.cordoned);
        if !(view.run_ids().contains(run) || may_be_node_run) || known.iter().any(|it| it.change == change) {
            return None;
        }
        let (holder, uncordon) = (&note.holder, cmd!("pitstop uncordon {}", node));
        let description =
            format!("{node} is cordoned by run {run} of {holder}; verify the node, then run {uncordon}");
        Some(Leftover { description, change })
    }
}

fn unrecorded_taints(rows: &[&NodeRow], known: &[Leftover]) -> Option<Leftover> {
    let is_known = |node: &NodeName| {
        known.iter().any(|leftover| {
            matches!(&leftover.change, Some(Change::Borrow(TemporaryChange::NodesMarked { nodes })) if nodes.contains(node))
        })
    };
    let tainted = rows.iter().filter(|row| row.taints.iter().any(|taint| taint.starts_with(SCHEDULED_TAINT)));
    let nodes: Vec<NodeName> = tainted.map(|row| row.name.clone()).filter(|node| !is_known(node)).collect();
    if nodes.is_empty() {
        return None;
    }
    let taints = TemporaryChange::NodesMarked { nodes };
    Some(Leftover { description: taints.describe_with_command(), change: Some(Change::Borrow(taints)) })
}

//! What a pod does before it refuses the run of its Job.

use super::Pod;
use crate::plan::prepare::{Caller, prepare};
use crate::session::{self, Launch, Proposal};
use crate::store::journal::{self, Record};
use pitstop_domain::{Failure, Kind, NodeName, NodeRow, Request, RunView, StepKind, StepView};

/// Returns whether the run has done nothing to its node that an uncordon would not undo.
fn is_undrained(view: &RunView) -> bool {
    use StepKind as S;
    let disrupts = |step: &StepView| {
        matches!(step.step.kind, S::Drain | S::Patch | S::Reboot | S::Command | S::Kubeadm | S::Kubelet)
            && step.attempts > 0
    };
    !view.steps.iter().any(disrupts)
}

impl Pod<'_> {
    /// Uncordons the healthy nodes that the run in `record` has cordoned and not begun to drain, as a runner
    /// leaves its own node. Returns those that are schedulable again.
    pub(super) async fn return_undrained_nodes(&self, record: &Record) -> Vec<NodeName> {
        let children = journal::read_node_runs(record);
        let views = std::iter::once(record).chain(&children).filter_map(|record| record.view.as_ref());
        let undrained: Vec<_> = views.filter(|view| is_undrained(view)).map(|view| view.id.clone()).collect();
        // The journal is not trusted here, so the Node must show that it is this run's, and that it is not
        // about to go down.
        let is_returnable = |row: &NodeRow| {
            let run = row.cordon.as_ref().and_then(|note| note.run.as_ref());
            run.is_some_and(|run| undrained.contains(run)) && row.is_ready() && !row.is_reboot_pending
        };

        let rows = self.backends.cluster.list_node_objects().await.unwrap_or_default();
        let mut returned = Vec::new();
        for row in rows.into_iter().filter(is_returnable) {
            match Box::pin(self.uncordon(&row.name)).await {
                Ok(()) => returned.push(row.name),
                Err(failure) => self.arguments.notify(&format!("could not uncordon {}: {failure}", row.name)),
            }
        }
        returned
    }

    async fn uncordon(&self, node: &NodeName) -> Result<(), Failure> {
        let request = Request::new(Kind::Uncordon, vec![node.clone()]);
        let prepared = Box::pin(prepare(self.backends, self.policy, &request, &Caller::Unattended)).await?;
        let admitted = Proposal::begin(&prepared)?.grant(self.policy, self.confirmation())?;
        let launch = Launch::default().automatic(true);
        let mut run = session::begin(self.backends.clone(), admitted, launch);
        // Without a sender of commands, the run ends if its step fails.
        drop(run.commands);
        while run.events.recv().await.is_some() {}
        if self.backends.cluster.fetch_node_object(node).await?.cordoned {
            bail!(Conflict, "it is still cordoned");
        }
        Ok(())
    }
}

//! Summarizes a drain once each of its nodes has ended.

use super::{Drain, NodeState};
use crate::context::StepResult;
use crate::step::drain::eviction::node_drain::NodeDrain;
use crate::step::drain::eviction::progress::replacement_lines;
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::run::undo::describe_deleted_pods;
use pitstop_domain::{Caveat, Failure, Kind, Outcome};

impl Drain<'_> {
    /// Returns the step's result once no node is active and no other will start.
    pub(super) fn result(&self) -> Option<StepResult> {
        let failed = self.states.iter().position(|state| matches!(state, NodeState::Failed(_)));
        let is_running = self.states.iter().any(|state| match state {
            NodeState::Active(_) => true,
            NodeState::Queued => failed.is_none(),
            NodeState::Drained | NodeState::Obstructed(_) | NodeState::Failed(_) => false,
        });
        if is_running {
            return None;
        }
        Some(match failed.map(|index| (index, &self.states[index])) {
            Some((index, NodeState::Failed(failure))) => Err(self.failure(index, failure)),
            _ => Ok(self.outcome()),
        })
    }

    fn failure(&self, index: usize, failure: &Failure) -> Failure {
        if self.nodes.len() == 1 {
            return failure.clone();
        }
        let message =
            format!("unable to drain node \"{}\" due to error: {}", self.nodes[index], failure.message);
        let others = self.states.iter().zip(&self.nodes).enumerate();
        let pending: Vec<&str> = others
            .filter(|(other, (state, _))| *other != index && !matches!(state, NodeState::Drained))
            .map(|(_, (_, node))| node.as_str())
            .collect();
        let cause = format!("there are pending nodes to be drained: {}", pending.join(", "));
        Failure { message, ..failure.clone() }.with_causes((!pending.is_empty()).then_some(cause))
    }

    fn outcome(&self) -> Outcome {
        let deleted = self.ctx.shared.events.with_step(self.ctx.index, |step| step.deleted.clone());
        let gone: usize = self.drains.iter().map(NodeDrain::removed_count).sum();
        let moved = gone.saturating_sub(deleted.len());
        let stay: usize = self.drains.iter().map(NodeDrain::staying_count).sum();
        let nodes = join(&self.nodes, ", node/");
        let mut message = format!("node/{nodes} drained: {} removed", pluralize(moved, "pod"));
        if !deleted.is_empty() {
            message.push_str(&format!(", {}", describe_deleted_pods(&deleted)));
        }

        match stay {
            0 => {}
            1 => message.push_str(", 1 pod remains on the node"),
            many => message.push_str(&format!(", {many} pods remain on the node")),
        }

        let mut pending = replacement_lines(&self.drains, &self.ledger, &self.replacements);
        pending.retain(|line| !line.is_settled);
        if let Some(first) = pending.first() {
            let caveat = Caveat::ReplacementsNotReady { count: pending.len(), first: first.text.clone() };
            // A drain of its own first waits for the volumes.
            if self.ctx.shared.plan.kind != Kind::Drain {
                message.push_str(&format!("; {caveat}"));
            }
            self.ctx.set_caveat(Some(caveat));
        }
        for arrival in self.drains.iter().flat_map(|drain| drain.describe_late_arrivals(true)) {
            message.push_str(&format!("; {arrival}"));
        }

        let mut warnings: Vec<String> =
            self.drains.iter().flat_map(|drain| drain.describe_late_arrivals(false)).collect();
        let skipped = join(self.drains.iter().flat_map(NodeDrain::skipped_pods), ", ");
        if !skipped.is_empty() {
            warnings.push(format!("skipped by user: {skipped}"));
        }
        if warnings.is_empty() {
            return Outcome::Done(message);
        }
        Outcome::Warned(format!("{message}; {}", warnings.join("; ")))
    }
}

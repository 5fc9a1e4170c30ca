//! Ends a drain that has evicted every pod except those that it may not evict.

use super::{Drain, NodeState};
use crate::context::StepResult;
use crate::step::eviction::is_last_drain;
use crate::step::eviction::pod_drain::Obstacle;
use pitstop_domain::base::text::{abbreviate, join};
use pitstop_domain::{Failure, FailureKind, GateId, NodeName, Outcome, PodKey};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED_PODS: usize = 12;

impl Drain<'_> {
    /// Returns `outcome` if every node is drained, or else a failure that lists the remaining pods.
    ///
    /// As in kubectl, a missing permission does not keep the run's other nodes from being drained. The last
    /// drain step retries such pods and reports them.
    pub(super) async fn conclude(&mut self, outcome: Outcome) -> StepResult {
        let mut nodes: Vec<NodeName> = Vec::new();
        let mut remaining: Vec<(PodKey, Obstacle)> = Vec::new();
        for (drain, state) in self.drains.iter().zip(&self.states) {
            if let NodeState::Obstructed(obstacles) = state {
                nodes.push(drain.node.clone());
                remaining.extend(obstacles.iter().cloned());
            }
        }

        let Some((_, first)) = remaining.first() else { return Ok(outcome) };
        let pods = abbreviate(remaining.iter().map(|(pod, _)| pod), MAX_LISTED_PODS);
        let is_forbidden =
            remaining.iter().all(|(_, obstacle)| obstacle.failure.kind == FailureKind::Forbidden);
        if is_forbidden && !is_last_drain(self.ctx) {
            let message = format!(
                "{} is not drained yet: no permission to evict {pods}; retrying after the other nodes",
                join(&nodes, ", ")
            );
            self.ctx.save(|checkpoint| checkpoint.undrained.extend(nodes))?;
            return Ok(Outcome::Done(message));
        }

        let mut findings: BTreeMap<GateId, String> = BTreeMap::new();
        let mut causes = Vec::new();
        for (pod, Obstacle { failure, finding }) in &remaining {
            let cause = format!("{pod}: {}", failure.message);
            if let Some(finding) = finding {
                findings.entry(finding.clone()).or_insert_with(|| cause.clone());
            }
            causes.push(cause);
        }

        for (finding, evidence) in &findings {
            self.ctx.is_finding_accepted(finding, evidence).await;
        }
        causes.truncate(MAX_LISTED_PODS);

        let hints: BTreeSet<&String> =
            remaining.iter().filter_map(|(_, one)| one.failure.hint.as_ref()).collect();
        let failure = Failure::new(first.failure.kind, format!("could not evict {pods}"));
        Err(failure.with_causes(causes).with_hint(join(hints, "; ")))
    }
}

//! Ends a drain that has evicted every pod except those that it may not evict.

use super::{Drain, NodeState};
use crate::context::StepResult;
use crate::step::drain::eviction::is_last_drain;
use crate::step::drain::eviction::node_drain::NodeDrain;
use pitstop_domain::base::text::{abbreviate, join};
use pitstop_domain::forecast::last_pod::Harm;
use pitstop_domain::run::pod_holds::Obstacle;
use pitstop_domain::{Failure, FailureKind, GateId, NodeName, Outcome, PodKey, cmd};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED_PODS: usize = 12;

impl Drain<'_> {
    /// Returns `outcome` if every node is drained, or else a failure that lists the remaining pods.
    ///
    /// As in kubectl, a missing permission does not keep the run's other nodes from being drained. The last
    /// drain step retries such pods and reports them.
    ///
    /// `homeless` are the applications whose last pod has left for a place that has not come.
    pub(super) async fn conclude(&mut self, outcome: Outcome, mut homeless: Vec<Harm>) -> StepResult {
        let evicted = self.drains.iter().flat_map(|drain| &drain.removed).map(|pod| &pod.row).collect();
        Box::pin(crate::step::drain::local_data::drop_accepted(self.ctx, &mut homeless, evicted)).await;
        let result = self.report_obstacles(outcome).await;
        let Some(first) = homeless.first() else { return result };
        for harm in &homeless {
            self.ctx.is_finding_accepted(&GateId::LastReplica.for_app(&harm.app), &harm.to_string()).await;
        }

        let uncordon = cmd!("pitstop uncordon {}", ..self.drains.iter().map(|drain| &drain.node));
        let failure = Failure::new(FailureKind::Denied, first.to_string())
            .with_causes(homeless.iter().skip(1).map(Harm::to_string))
            .with_hint(format!("an uncordon restores it ({uncordon}); or {}, then retry", first.advice));
        Err(match result {
            Ok(_) => failure,
            Err(other) => failure.with_causes(other.causes),
        })
    }

    async fn report_obstacles(&mut self, outcome: Outcome) -> StepResult {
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
            self.ctx.save(|checkpoint| checkpoint.drain.undrained.extend(nodes))?;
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

        let pinned =
            self.drains.iter().flat_map(NodeDrain::targets).filter(|(_, entry)| entry.is_kept_for_last());
        let pinned = abbreviate(pinned.map(|(pod, _)| pod), MAX_LISTED_PODS);
        causes.extend((!pinned.is_empty()).then(|| format!("{pinned}: cannot move, and stayed too")));

        let hint = combine_hints(remaining.iter().map(|(_, obstacle)| obstacle));
        let failure = Failure::new(first.failure.kind, format!("could not evict {pods}"));
        Err(failure.with_causes(causes).with_hint(hint))
    }
}

/// States each piece of advice once, with the findings that can be accepted instead.
fn combine_hints<'a>(obstacles: impl Iterator<Item = &'a Obstacle>) -> String {
    let mut by_advice: BTreeMap<&String, BTreeSet<&GateId>> = BTreeMap::new();
    for Obstacle { failure, finding } in obstacles {
        if let Some(advice) = &failure.hint {
            by_advice.entry(advice).or_default().extend(finding);
        }
    }

    let hints = by_advice.into_iter().map(|(advice, findings)| {
        if findings.is_empty() {
            return advice.clone();
        }
        let flags = findings.iter().map(|finding| format!("--accept {finding}=\"REASON\""));
        format!("{advice}, or add {} to evict anyway", join(flags, " "))
    });
    join(hints, "; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_advice_is_given_once() {
        let obstacle = |advice: &str, finding| Obstacle {
            failure: Failure::new(FailureKind::Denied, "no").with_hint(advice),
            finding,
        };
        let obstacles = [
            obstacle("raise the maximum", None),
            obstacle("raise the maximum", Some(GateId::LastReplica)),
            obstacle("save the data", None),
        ];
        assert_eq!(
            combine_hints(obstacles.iter()),
            "raise the maximum, or add --accept last-replica=\"REASON\" to evict anyway; save the data"
        );
    }
}

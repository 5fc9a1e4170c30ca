//! The `next-boot` check, for one host or for many, and the warnings that accompany it.

use super::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::cluster::next_boot::NextBoot;
use pitstop_domain::{Failure, Gate, GateId, NodeName, Offender, Stamp, Verdict};
use std::collections::BTreeMap;

const NO_DIFFERENCE: &str = "the running host and its next boot do not differ";

impl GateInput {
    /// Returns the comparison of the target's host, if it was made.
    pub(crate) fn next_boot(&self) -> Option<&NextBoot> {
        self.readiness.as_ref()?.as_ref().ok()?.next_boot.as_ref().ok()
    }
}

fn offenders(node: &NodeName, next_boot: &NextBoot) -> Vec<Offender> {
    let mut offenders = Vec::new();
    for difference in next_boot.fatal() {
        // A file has the same name on every node, and findings are merged by name.
        let subject = format!("{node}: {}", difference.subject);
        offenders.push(
            Offender::new("NextBoot", subject, &difference.text).hint(&difference.hint).on_node(Some(node)),
        );
    }
    offenders
}

pub(super) fn check(input: &GateInput) -> RuleResult {
    // `host-ready` reports a host that should have been read, and cannot be accepted.
    let (Some(node), Some(Ok(readiness))) = (&input.node, &input.readiness) else {
        return not_applicable("the host was not read");
    };
    let next_boot = readiness.next_boot.as_ref().map_err(Clone::clone)?;

    let warnings = next_boot.warnings();
    let evidence = if warnings.is_empty() { NO_DIFFERENCE.to_owned() } else { warnings.join("; ") };
    pass_if_empty(offenders(node, next_boot), evidence)
}

/// The comparisons of several hosts.
#[derive(Debug, Default)]
pub struct NextBoots(pub BTreeMap<NodeName, Result<NextBoot, Failure>>);

impl NextBoots {
    /// Returns the comparison of the target's host alone.
    pub(crate) fn of_target(input: &GateInput) -> Self {
        Self(input.node.clone().zip(input.next_boot().cloned().map(Ok)).into_iter().collect())
    }

    fn read(&self) -> impl Iterator<Item = (&NodeName, &NextBoot)> {
        self.0.iter().filter_map(|(node, result)| Some((node, result.as_ref().ok()?)))
    }

    /// Returns the result for all hosts, or `None` if there are none.
    pub fn gate(&self, at: Stamp) -> Option<Gate> {
        self.0.first_key_value()?;
        let offenders: Vec<Offender> =
            self.read().flat_map(|(node, next_boot)| offenders(node, next_boot)).collect();
        if offenders.is_empty()
            && let Some(failure) = self.0.values().find_map(|result| result.as_ref().err())
        {
            return Some(GateId::NextBoot.gate(Verdict::Unknown, failure.to_line(), at));
        }

        let warnings = self.warnings();
        let evidence = if warnings.is_empty() { NO_DIFFERENCE.to_owned() } else { warnings.join("; ") };
        Some(GateId::NextBoot.result(offenders, evidence, at))
    }

    /// Describes each difference that stops no run, once for all the hosts that have it.
    pub fn warnings(&self) -> Vec<String> {
        let mut nodes_by_text: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for (node, next_boot) in self.read() {
            for text in next_boot.warnings() {
                nodes_by_text.entry(text).or_default().push(node);
            }
        }
        nodes_by_text
            .iter()
            .map(|(text, nodes)| format!("next boot of {}: {text}", abbreviate(nodes, 3)))
            .collect()
    }
}

/// Returns the failure of a run at this check, which names every fault with its repair.
pub(crate) fn failure(gate: &Gate) -> Option<Failure> {
    let first = gate.offenders.first().filter(|_| gate.name == GateId::NextBoot)?;
    let mut nodes: Vec<&NodeName> =
        gate.offenders.iter().filter_map(|offender| offender.node.as_ref()).collect();
    nodes.dedup();

    let describe = |offender: &Offender| {
        format!("{} ({})", offender.describe(), offender.hint.as_deref().unwrap_or_default())
    };
    let repair =
        if gate.offenders.len() == 1 { first.hint.as_deref().unwrap_or_default() } else { "repair these" };
    let causes = if gate.offenders.len() == 1 {
        vec![first.describe()]
    } else {
        gate.offenders.iter().map(describe).collect()
    };
    Some(
        failure!(Denied, "{} would not come back from a reboot", abbreviate(nodes, 3))
            .with_causes(causes)
            .with_hint(format!("{repair}; to continue anyway, add --accept next-boot=\"REASON\"")),
    )
}

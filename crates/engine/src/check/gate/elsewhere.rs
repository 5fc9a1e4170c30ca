//! Tells the problems of other nodes apart from those of the node that has just returned.
//!
//! A problem elsewhere must stop the next node. It must not keep a healthy node out of service, least of all
//! when the cluster has just lost capacity. The verification therefore leaves such problems to the final
//! check.

use super::GateInput;
use pitstop_domain::{Gate, GateId, NodeName, Offender, OffenderKind, Verdict};

/// Returns whether `gate` fails only because of nodes other than the target.
pub fn fails_elsewhere(gate: &Gate, input: &GateInput) -> bool {
    let Some(target) = &input.node else { return false };
    let is_elsewhere = |offender: &Offender| {
        let named = (offender.kind == OffenderKind::Node).then(|| NodeName::from(offender.name.as_str()));
        let Some(node) = named.or_else(|| offender.node.clone()) else { return false };
        // The members of a control plane depend on each other, so the target may be the cause of their
        // problems.
        let may_be_caused = input.is_control_plane && input.cluster.hosts_control_plane_or_etcd(&node);
        node != *target && !may_be_caused
    };
    gate.verdict == Verdict::Failed && !gate.offenders.is_empty() && gate.offenders.iter().all(is_elsewhere)
}

/// Takes the checks that fail only elsewhere out of the verification of a node.
pub(super) fn leave_to_final_check(gates: &mut [Gate], input: &GateInput) {
    let has_failure_elsewhere = gates.iter().any(|gate| fails_elsewhere(gate, input));
    // If cluster DNS ran on the node that failed, it may have nowhere to go but this one.
    // The same holds if none of its pods has a node, and this one is cordoned.
    let awaits_uncordon =
        matches!(input.dns, Ok(Some((0, 0)))) && input.target().is_some_and(|row| row.cordoned);
    let needs_this_node = |gate: &Gate| {
        gate.name == GateId::Dns
            && gate.verdict == Verdict::Failed
            && gate.offenders.iter().all(|offender| offender.node.is_none())
    };

    for gate in gates {
        if fails_elsewhere(gate, input) || (has_failure_elsewhere || awaits_uncordon) && needs_this_node(gate)
        {
            let evidence = format!("left to the final check: {}", gate.evidence);
            *gate = Gate::new(gate.name.clone(), &gate.condition, Verdict::NotApplicable, evidence, gate.at);
        }
    }
}

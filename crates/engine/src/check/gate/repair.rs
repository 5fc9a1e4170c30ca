//! The one rule for a sick node: its own problems do not prevent its reboot, which may repair them.

use super::{CheckPurpose, GateInput};
use pitstop_domain::base::text::join;
use pitstop_domain::{GateId, Offender};

/// Removes the offenders of `check` that are on the node which is about to go down.
///
/// Returns a description of them for the check's evidence, or `None` if there were none.
pub(super) fn excuse_own(input: &GateInput, check: &GateId, offenders: &mut Vec<Offender>) -> Option<String> {
    let applies = match input.purpose {
        // `etcd-quorum` counts the node's member as down whatever the run does, but kubeadm and a custom
        // command need the node's other components.
        CheckPurpose::Before { .. } => input.reboots_target || *check == GateId::EtcdHealthy,
        CheckPurpose::Loss { .. } => true,
        CheckPurpose::Return { .. }
        | CheckPurpose::Settle { .. }
        | CheckPurpose::Check
        | CheckPurpose::Between { .. } => false,
    };
    if !applies {
        return None;
    }
    let node = input.node.as_ref()?;

    let own: Vec<Offender> =
        offenders.extract_if(.., |offender| offender.node.as_ref() == Some(node)).collect();
    (!own.is_empty()).then(|| {
        format!("ignored on the node under maintenance: {}", join(own.iter().map(Offender::describe), "; "))
    })
}

//! Reports a full etcd as one offender instead of one per member and symptom.

use crate::check::gate::GateInput;
use pitstop_domain::{EtcdView, MemberHealth, MemberRow, Offender, OffenderKind};

/// Returns the NOSPACE alarm of the main etcd cluster, which stores nodes and leases.
pub(crate) fn alarm(input: &GateInput) -> Option<Offender> {
    input.etcd_view()?.nospace_offender(OffenderKind::EtcdAlarm)
}

/// Returns the NOSPACE alarm of `cluster`. A full secondary cluster, such as one for events, explains no
/// stale leases.
pub(crate) fn offender(cluster: &EtcdView) -> Option<Offender> {
    let is_main = matches!(cluster.name.as_str(), "" | "main");
    cluster.nospace_offender(if is_main { OffenderKind::EtcdAlarm } else { OffenderKind::EtcdCluster })
}

/// Returns `member` without the problems that [`offender`] already covers.
pub(super) fn without_alarm(member: &MemberRow) -> MemberRow {
    let mut member = member.clone();
    if let (true, Some(status)) = (member.has_only_nospace(), &mut member.status) {
        status.errors.clear();
        status.db_size = 0;
        member.health = MemberHealth::Healthy;
    }
    member
}

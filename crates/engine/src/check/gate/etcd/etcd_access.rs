//! Makes an etcd check unknown, rather than failed, if its only problem is this machine's access.

use crate::check::gate::{CheckPurpose, GateInput};
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::sighting::Presence;
use pitstop_domain::{EtcdView, Failure, Offender};

/// Fails if every one of `offenders` is a member that could not be queried.
pub(super) fn require_observation(
    input: &GateInput,
    view: &EtcdView,
    offenders: &[Offender],
) -> Result<(), Failure> {
    // After a reboot, the offenders decide whether the node may return to service despite another's fault.
    if !matches!(input.purpose, CheckPurpose::Check | CheckPurpose::Before { .. }) {
        return Ok(());
    }

    let mut first = None;
    for offender in offenders {
        let Some(member) = view.all_members().find(|member| member.label() == offender.name) else {
            return Ok(());
        };
        let Some(failure) = member.access_failure() else { return Ok(()) };
        if member.sighting(&input.cluster).presence != Presence::Unobservable {
            return Ok(());
        }
        first.get_or_insert((member, failure));
    }

    let Some((member, failure)) = first else { return Ok(()) };
    let names = join(offenders.iter().map(|offender| &offender.name), " and ");
    Err(Failure {
        message: format!("cannot observe etcd on {names}: {}", failure.message),
        hint: member.remedy(),
        ..failure.clone()
    })
}

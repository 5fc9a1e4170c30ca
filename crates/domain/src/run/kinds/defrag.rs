//! The `defrag` run, which reclaims unused space in etcd's databases, one member at a time.

use super::{DEFAULT_RULES, KindRules, LockUse};
use crate::base::failure::{Failure, FailureKind};
use crate::cluster::etcd::EtcdView;
use crate::run::change::Change;

/// The rules for `defrag`.
pub(super) static RULES: KindRules = KindRules {
    name: "defrag",
    about: "Defragment etcd, one member at a time",
    prompt: "Defragment etcd",
    verb: "start",
    done: "defragmented",
    consequence: "each member, and any API server that uses only that member, pauses while its database is rewritten (about 1s per 100 MiB)",
    command: "pitstop defrag",
    result: |_| "defragmentation is complete".to_owned(),
    permits: |change| matches!(change, Change::Defragment(_) | Change::Around(_) | Change::File(_)),
    denies: |_, world, permit_for| {
        if !permit_for.is_before_request() {
            return Ok(());
        }
        world.etcd().into_iter().flat_map(EtcdView::clusters).try_for_each(deny_without_margin)
    },
    lock: LockUse::Takes,
    requires_typed_name: true,
    confirms_each_step: true,
    uses_hosts: true,
    ..DEFAULT_RULES
};

/// Denies the run if `cluster` would lose quorum while a member is blocked.
fn deny_without_margin(cluster: &EtcdView) -> Result<(), Failure> {
    let Some((why, missed)) = cluster.blocking_denial() else { return Ok(()) };
    let message = format!("defragmenting etcd is denied: {why}; all members must be serving");
    let mut hint = format!("recover {} first", missed.join(" and "));
    if let Some(steps) = cluster.members.iter().find_map(|member| cluster.lost_member_hint(member)) {
        hint = format!("{hint}; {steps}");
    }
    Err(Failure::new(FailureKind::Denied, message).with_hint(hint))
}

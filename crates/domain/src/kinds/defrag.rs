//! The `defrag` run, which reclaims unused space in etcd's databases, one member at a time.

use super::{DEFAULT_RULES, KindRules, LockUse};
use crate::{Change, EtcdView, Failure, FailureKind};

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
        let clusters =
            world.etcd().filter(|_| permit_for.is_before_request()).into_iter().flat_map(EtcdView::clusters);
        clusters.filter_map(EtcdView::blocking_denial).try_for_each(|(why, missed)| {
            let message = format!("defragmenting etcd is denied: {why}; all members must be serving");
            let hint = format!("recover {} first", missed.join(" and "));
            Err(Failure::new(FailureKind::Denied, message).with_hint(hint))
        })
    },
    lock: LockUse::Takes,
    requires_typed_name: true,
    confirms_each_step: true,
    uses_hosts: true,
    ..DEFAULT_RULES
};

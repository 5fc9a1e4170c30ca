//! The `defrag` run, which reclaims unused space in etcd's databases, one member at a time.

use super::{KindRules, LockUse, PLAIN};
use crate::change::Change;
use crate::etcd::EtcdView;
use crate::report::{FailureKind, Report};

/// The rules for `defrag`.
pub(super) static RULES: KindRules = KindRules {
    name: "defrag",
    about: "Defragment etcd's databases: one member at a time",
    asks: "Defragment etcd",
    does: "start",
    done: "the databases are smaller",
    consequence: "each member, and any API server that uses only that member, pauses while its database is rewritten (about 1s per 100 MiB)",
    command: "pitstop defrag",
    result: |_| "the defragmentation is complete".to_owned(),
    permits: |change| matches!(change, Change::Defragment(_) | Change::Around(_) | Change::File(_)),
    denies: |_, world, permit_for| {
        let clusters = world.etcd().filter(|_| permit_for.begins()).into_iter().flat_map(EtcdView::clusters);
        clusters.filter_map(EtcdView::spares_none).try_for_each(|(why, missed)| {
            let words = format!("defragmenting etcd is denied: {why}, and none may be busy until all serve");
            Err(Report::new(FailureKind::Denied, words)
                .hint(format!("bring {} back first", missed.join(" and "))))
        })
    },
    lock: LockUse::Takes,
    asks_name: true,
    goes_in_steps: true,
    uses_hosts: true,
    ..PLAIN
};

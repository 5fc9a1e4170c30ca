//! The `snapshot` run, which takes, verifies and stores an etcd snapshot. It does not change the cluster or need the
//! API server.

use super::{DEFAULT_RULES, KindRules};
use crate::change::Change;

/// The rules for `snapshot`.
pub(super) static RULES: KindRules = KindRules {
    name: "snapshot",
    prompt: "Take an etcd snapshot",
    verb: "take it",
    done: "the snapshot is taken",
    consequence: "Some load on that member; the cluster does not change",
    command: "pitstop snapshot",
    result: |_| "the snapshot is verified and stored".to_owned(),
    permits: |change| matches!(change, Change::File(_)),
    respects_windows: false,
    needs_api: false,
    uses_hosts: true,
    changes_cluster: false,
    ..DEFAULT_RULES
};

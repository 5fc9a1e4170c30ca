//! The `snapshot` run, which takes, verifies and stores an etcd snapshot. It does not change the cluster or
//! need the API server.

use super::{DEFAULT_RULES, KindRules};
use crate::run::change::Change;

/// The rules for `snapshot`.
pub(super) static RULES: KindRules = KindRules {
    name: "snapshot",
    prompt: "Take an etcd snapshot",
    verb: "snapshot",
    done: "snapshot saved",
    consequence: "Adds load on that member; does not change the cluster",
    command: "pitstop snapshot",
    result: |_| "snapshot verified and saved".to_owned(),
    permits: |change| matches!(change, Change::File(_)),
    respects_windows: false,
    needs_api: false,
    uses_hosts: true,
    changes_cluster: false,
    ..DEFAULT_RULES
};

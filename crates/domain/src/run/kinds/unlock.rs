//! The `unlock` run, which clears a leftover maintenance lock and changes nothing else.

use super::{DEFAULT_RULES, KindRules};

/// The rules for `unlock`.
pub(super) static RULES: KindRules = KindRules {
    name: "unlock",
    prompt: "Clear the maintenance lock",
    verb: "clear",
    done: "lock cleared",
    consequence: "Lets others start maintenance. Does not revert that run's changes or clear an active lock",
    command: "pitstop runs unlock",
    result: |_| "the maintenance lock is cleared".to_owned(),
    access_rules: &[&[
        ("get", "coordination.k8s.io", "leases"),
        ("update", "coordination.k8s.io", "leases"),
        ("patch", "coordination.k8s.io", "leases"),
    ]],
    respects_windows: false,
    ..DEFAULT_RULES
};

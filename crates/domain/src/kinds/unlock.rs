//! The `unlock` run, which clears a leftover maintenance lock and changes nothing else.

use super::{DEFAULT_RULES, KindRules};

/// The rules for `unlock`.
pub(super) static RULES: KindRules = KindRules {
    name: "unlock",
    prompt: "Clear the maintenance lock",
    verb: "clear it",
    done: "the lock is cleared",
    consequence: "Others may start maintenance now; what that run changed stays. A lock in use is not cleared",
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

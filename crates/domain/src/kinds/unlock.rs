//! The `unlock` run, which clears a leftover maintenance lock and changes nothing else.

use super::{KindRules, PLAIN};

/// The rules for `unlock`.
pub(super) static RULES: KindRules = KindRules {
    name: "unlock",
    asks: "Clear the maintenance lock",
    does: "clear it",
    done: "the lock is cleared",
    consequence: "Others may start maintenance now; what that run changed stays. A lock in use is not cleared",
    command: "pitstop runs unlock",
    result: |_| "the maintenance lock is cleared".to_owned(),
    rights: &[&[
        ("get", "coordination.k8s.io", "leases"),
        ("update", "coordination.k8s.io", "leases"),
        ("patch", "coordination.k8s.io", "leases"),
    ]],
    heeds_windows: false,
    ..PLAIN
};

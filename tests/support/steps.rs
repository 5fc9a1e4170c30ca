//! The steps of a control-plane reboot that wait for the user, by their display labels.

/// The label of each step that waits, in order, and whether it makes changes and therefore needs confirmation.
pub const REBOOT_STEPS: [(&str, bool); 14] = [
    ("preflight", false),
    ("acquire lock", true),
    ("backup", true),
    ("forecast drain", false),
    ("cordon", true),
    ("move etcd leader", true),
    ("drain", true),
    ("verify drained", false),
    ("repeat checks", false),
    ("reboot", true),
    ("verify health", false),
    ("uncordon", true),
    ("final check", false),
    ("release lock", true),
];

//! The steps of a control-plane reboot that wait for the user, by their display labels.

/// The label of each step that waits, in order, and whether it makes changes and therefore needs confirmation.
pub const REBOOT_STEPS: [(&str, bool); 14] = [
    ("preflight", false),
    ("lock", true),
    ("backup", true),
    ("predict evictions", false),
    ("cordon", true),
    ("move etcd leader", true),
    ("drain", true),
    ("check it is empty", false),
    ("check gates again", false),
    ("reboot", true),
    ("check twice", false),
    ("uncordon", true),
    ("last check", false),
    ("unlock", true),
];

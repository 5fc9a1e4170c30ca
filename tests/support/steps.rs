//! The confirmations of a control-plane reboot.

/// The button of each confirmation dialog, in order. Its first character is the confirming key.
pub const REBOOT_ACTIONS: [&str; 5] = ["y snapshot", "y cordon", "y drain ", "R reboot now", "y uncordon"];

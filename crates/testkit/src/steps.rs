//! The confirmations of a control-plane reboot.

/// The button of each armed confirmation dialog, in order. Its first character is the confirming key.
pub const REBOOT_ACTIONS: [&str; 5] =
    ["y snapshot   A", "y cordon   A", "y drain   A", "R reboot now", "y uncordon   A"];

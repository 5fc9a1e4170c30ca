//! What is read from a host. Nothing here changes one.

pub(super) mod boot_memory;
pub(super) mod disk;
pub(super) mod dpkg;
pub(super) mod facts;
pub(super) mod inhibitors;
pub(super) mod logs;
pub(super) mod next_boot;
pub(super) mod packages;
pub(super) mod privilege;
pub(super) mod reach;
pub(super) mod readiness;
pub(super) mod reboot_required;
pub(super) mod software;
pub(super) mod startup;
pub(super) mod static_pod;

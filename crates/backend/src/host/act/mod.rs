//! What is done on a host: reboots, patches, units and backups.

pub(super) mod archive;
pub(super) mod output;
pub(super) mod patch;
pub(super) mod reboot;
pub(super) mod storage;
pub(super) mod tar;
pub(super) mod unit;

//! The steps that disrupt a host, and those that await and verify its return.

pub(crate) mod command;
pub(crate) mod node_return;
pub(crate) mod patch;
pub(crate) mod power;
pub(crate) mod reboot;
pub(crate) mod upgrade;
pub(crate) mod verify;

//! `pitstop reboot`: drains, reboots, verifies and uncordons a node.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{
    ACCEPT, DETACH, DRAIN, EVICTION, Group, INTERVALS, LOCK, OUTAGE, PATCH, SELECTOR,
};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] =
    &[SELECTOR, LOCK, ACCEPT, OUTAGE, INTERVALS, EVICTION, DRAIN, PATCH, DETACH, &["no-drain"]];

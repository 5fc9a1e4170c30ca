//! `pitstop power-off`: powers off a machine through its BMC.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{ACCEPT, Group, LOCK, SELECTOR};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[SELECTOR, LOCK, ACCEPT, &["next-boot", "delete-emptydir-data"]];

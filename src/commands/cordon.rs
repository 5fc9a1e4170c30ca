//! `pitstop cordon`: marks nodes as unschedulable.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{Group, SELECTOR};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[SELECTOR, &["reason"]];

//! `pitstop replace`: replaces a lost node with a new machine.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{ACCEPT, Group, INTERVALS, LOCK, SELECTOR};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[SELECTOR, LOCK, ACCEPT, INTERVALS];

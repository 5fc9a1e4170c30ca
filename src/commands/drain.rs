//! `pitstop drain`: cordons nodes and evicts their pods.
//!
//! [`run`](super::run) executes it.

use crate::cli::flag_groups::{ACCEPT, DRAIN, EVICTION, Group, LOAD_BALANCERS, LOCK, SELECTOR};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] =
    &[SELECTOR, LOCK, ACCEPT, EVICTION, DRAIN, &["parallel", "wait", LOAD_BALANCERS]];

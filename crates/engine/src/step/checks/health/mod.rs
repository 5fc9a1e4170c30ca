//! User-defined health checks, blocking alerts, silences and per-node hooks.
//!
//! Checks run before a node is disrupted and after it is back, but not in between, because maintenance itself
//! degrades replicated data. They add steps to a plan only if they are configured.

mod evaluate;
mod hooks;
mod silence;
mod steps;
pub(crate) mod unplanned;
mod wait;

pub use evaluate::{check_alerts, check_cluster, sample_alerts};

pub(crate) use evaluate::preview;
pub(crate) use hooks::run_hook;
pub(crate) use silence::{end_silences, update as update_silences};
pub(crate) use steps::insert_steps;
pub(crate) use wait::{ensure_recent_pass, recheck_if_stale, run_checks};

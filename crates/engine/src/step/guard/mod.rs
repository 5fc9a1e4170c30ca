//! The checks before a run's first change, and the final check before a disruptive request.

pub(super) mod clearance;
pub(crate) mod consent;
pub(super) mod power_check;
pub(crate) mod preflight;
pub(crate) mod reboot_check;
pub(crate) mod recheck;
pub(crate) mod residual;

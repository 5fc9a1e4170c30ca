//! Why an update stands still.

pub(super) mod drain;
pub(super) mod drain_stall;
pub(super) mod pace;
pub(super) mod quotes;
mod returning;
pub(super) mod stall;
pub(super) mod stall_log;
pub(super) mod standstill;
pub(super) mod tool_pod;

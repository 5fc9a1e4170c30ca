//! Executes plans: the driver of one run, and the roll that starts a run for each node.

pub(crate) mod dispatch;
pub mod driver;
pub(crate) mod inbox;
pub(crate) mod roll;

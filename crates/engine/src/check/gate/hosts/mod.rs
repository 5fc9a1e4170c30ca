//! The checks of the hosts behind nodes.

pub(super) mod host;
pub(super) mod host_access;
pub(super) mod loss;
pub(crate) mod next_boot;
pub(crate) mod patch_access;
pub(crate) mod read_ahead;

//! The evidence that a node needs a reboot, has one pending, or is back from one.

pub(crate) mod boot_id;
pub(super) mod boot_trace;
pub(crate) mod earlier_reboot;
pub(crate) mod endpoint_outage;
pub mod needed;
pub(super) mod reboot_record;
pub(super) mod return_evidence;
pub(super) mod stranded_agents;
pub(super) mod volume_mounts;

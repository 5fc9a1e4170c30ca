//! Step implementations, with one module per step kind or group of related kinds.
//!
//! A step reads before it writes, journals each change before making it, verifies the effect and returns a
//! summary. It may be dropped at any await point, since the journal already records what it started.
//!
//! A step is planned in `plan::kinds`, and `run::dispatch` calls it.

mod api_backends;
mod autoscaler_guard;
pub(crate) mod backup;
pub(crate) mod boot_id;
mod boot_trace;
mod clearance;
pub(crate) mod cluster_check;
pub(crate) mod command;
pub(crate) mod cordon;
mod cordon_owner;
mod defrag_checks;
pub(crate) mod defragment;
pub(crate) mod drain;
pub(crate) mod earlier_reboot;
pub(crate) mod endpoint_outage;
pub mod eviction;
pub(crate) mod gates;
pub mod health;
pub(crate) mod hooks;
mod inherited_cordon;
pub(crate) mod leader;
pub(crate) mod load_balancer;
pub(crate) mod local_command;
pub(crate) mod lock;
mod lookup;
pub(crate) mod migration;
pub mod needed;
pub(crate) mod node_check;
pub(crate) mod node_return;
pub(crate) mod operator_wait;
pub(crate) mod own_node;
pub(crate) mod patch;
mod patience;
pub(crate) mod pod_network;
pub(crate) mod pod_wait;
pub(crate) mod power;
mod power_check;
pub(crate) mod predict;
pub(crate) mod preflight;
pub(crate) mod reboot;
pub(crate) mod reboot_check;
mod reboot_record;
pub(crate) mod recheck;
pub(crate) mod replace;
pub(crate) mod residual;
pub mod resolve;
pub(crate) mod restore;
mod return_evidence;
pub(crate) mod settle;
mod stable_peers;
pub(crate) mod stale_marks;
mod stranded_agents;
pub(crate) mod taint;
pub(crate) mod upgrade;
pub(crate) mod verify;
mod volume_mounts;
pub(crate) mod volumes;
pub(crate) mod workload_recovery;

pub(crate) use taint::untaint_node;

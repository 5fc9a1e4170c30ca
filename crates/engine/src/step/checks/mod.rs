//! The waits for the cluster, its applications and the user's own checks.

pub(super) mod api_backends;
pub(crate) mod cluster_check;
pub(super) mod defrag;
pub(crate) mod gates;
pub mod health;
pub(crate) mod hooks;
pub(crate) mod operator_wait;
pub(crate) mod pod_network;
pub(crate) mod settle;
pub(super) mod stable_peers;
pub(crate) mod workload_recovery;

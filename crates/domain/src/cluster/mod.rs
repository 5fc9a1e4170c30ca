//! The cluster as observed: nodes, pods, PDBs, etcd, hosts and the markers of other tools. `state` holds all
//! of it.

pub mod actor;
pub mod apps;
pub mod boot;
pub mod budget;
pub mod daemon_set;
pub mod detail;
pub mod etcd;
pub mod feed;
pub mod host;
pub mod identity;
pub mod inspection;
pub mod job;
pub mod lock;
pub mod mark;
pub mod next_boot;
pub mod node;
pub mod operators;
pub mod pod;
pub mod power;
pub mod scheduling;
pub mod sighting;
pub mod state;
pub mod temporary_change;
pub mod usage;
pub mod workload_rollout;

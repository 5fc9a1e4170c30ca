//! The cluster as observed: nodes, pods, PDBs, etcd, hosts and the markers of other tools. `state` holds all
//! of it.

pub mod actor;
pub mod autoscaler;
pub mod budget;
pub mod detail;
pub mod etcd;
pub mod feed;
pub mod host;
pub mod identity;
pub mod inspection;
pub mod local_volume;
pub mod lock;
pub mod mark;
pub mod node;
pub mod operators;
pub mod owner_status;
pub mod pod;
pub mod pod_network;
pub mod scheduling;
pub mod sighting;
pub mod state;
pub mod temporary_change;
pub mod update_tool;
pub mod usage;
pub mod webhook_cycle;
pub mod workload;

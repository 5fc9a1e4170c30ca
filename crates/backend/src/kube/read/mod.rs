//! One module for each kind of question that a check or a step asks.

pub(super) mod acceptances;
pub(super) mod access;
pub(super) mod admission;
pub(super) mod autoscalers;
pub(super) mod backups;
pub(super) mod balancer;
pub(super) mod control_plane;
pub(super) mod custom;
pub(super) mod daemonsets;
pub mod extract;
pub(super) mod hazards;
pub(super) mod host_paths;
pub(super) mod identity;
pub(super) mod kured;
pub(super) mod node_roles;
pub(super) mod other_tools;
pub(super) mod owners;
pub(super) mod pod_addresses;
pub(super) mod pod_mirror;
pub(super) mod pods;
pub(super) mod restarts;
pub(super) mod services;
pub(super) mod sizes;
pub(super) mod survey;
pub(super) mod versions;
pub(super) mod volume_sizes;

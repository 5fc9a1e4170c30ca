//! The simulated controllers of kube-controller-manager.

pub mod attachments;
pub(super) mod autoscaler;
pub mod daemonset;
pub(super) mod deployment;
pub(super) mod disruption;
pub(super) mod endpoints;
pub(super) mod job;
pub(super) mod lifecycle;
pub mod quotas;
pub(super) mod replicaset;
pub(super) mod rollout;
pub(super) mod scale;
pub mod statefulset;

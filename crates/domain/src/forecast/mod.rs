//! Predicts what Kubernetes will do: whether it allows an eviction, where it places a pod, and how a drain
//! ends.

pub mod drain;
pub mod eviction;
pub mod finishing_wait;
pub mod importance;
pub mod last_pod;
pub mod options;
pub mod placement;
pub mod pod_class;
pub mod pod_wait;
pub mod pod_webhook;
pub mod size;
pub mod surge;
pub mod topic;
pub mod wave;
pub mod webhook_needs;

//! The subresources of pods, nodes, Services and workloads.

pub(super) mod eviction;
pub(super) mod exec;
pub(super) mod forward;
pub(super) mod logs;
pub(super) mod proxy;
pub(super) mod scale;
pub(super) mod stats;
pub(super) mod upgrade;

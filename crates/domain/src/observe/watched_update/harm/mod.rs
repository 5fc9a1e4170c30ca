//! What an update does to the applications.

pub(super) mod announcements;
pub(super) mod applications;
pub(super) mod baseline;
pub(super) mod blame;
pub(super) mod components;
pub(super) mod load_balancers;
pub(super) mod pod_counts;
pub(super) mod restarts;
pub(super) mod workloads;

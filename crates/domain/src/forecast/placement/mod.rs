//! Models where a pod can be scheduled, from its requirements and the capacity of nodes.
//!
//! Only the filters of kube-scheduler (`pkg/scheduler/framework/plugins`) are modeled. Preferences are
//! omitted because they never keep a pod from running.

mod anti_affinity;
mod filters;
mod model;

pub use filters::Obstacle;
pub(crate) use filters::is_meant_for;
pub use model::{PlacedPod, Preference, SchedulingModel};

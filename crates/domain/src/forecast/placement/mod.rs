//! Models where a pod can be scheduled, from its requirements and the capacity of nodes.
//!
//! Only the filters of kube-scheduler (`pkg/scheduler/framework/plugins`) are modeled. Preferences are
//! omitted because they never keep a pod from running.

mod capacity;
mod census;
mod filters;
mod gauge;
mod model;
mod nodes;
mod pods;
mod sieve;
mod templates;
mod topology;

pub use filters::Obstacle;
pub(crate) use filters::is_meant_for;
pub use model::{Preference, SchedulingModel};
pub use pods::PlacedPod;

/// A set of nodes, by their indexes in the model.
type NodeSet = fixedbitset::FixedBitSet;

/// The number of nodes in one word of a [`NodeSet`].
const WORD: usize = usize::BITS as usize;

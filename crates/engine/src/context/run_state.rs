//! What steps pass on to later ones in the same process. None of it is journaled.

use parking_lot::Mutex;
use pitstop_domain::run::roll::Selection;
use pitstop_domain::{NodeName, Permit, Plan, Stamp};
use std::collections::BTreeMap;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Values that must not change between two readings, so that flapping pods and nodes do not pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StabilitySnapshot {
    pub restarts: BTreeMap<String, u32>,
    pub ready_since: BTreeMap<NodeName, Option<Stamp>>,
}

/// When all checks first passed, and the state that the second pass must match.
pub(crate) type FirstPass = (Instant, Box<StabilitySnapshot>);

/// An unbroken series of readings in which the owners of a node were no worse, and their members Ready.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SteadyOwners {
    pub since: Instant,
    pub last_read: Instant,
}

/// Holds the node that this process has silenced, with the task that renews the silences.
#[derive(Default)]
pub struct Silencer(pub(crate) Mutex<Option<(NodeName, AbortOnDropHandle<()>)>>);

/// What the first phase of a roll has found so far. It is not journaled, because a resume repeats the whole
/// phase.
#[derive(Default)]
pub(crate) struct SelectionState {
    pub(crate) selection: Selection,
    /// The roll of the selected nodes, or `None` if there is nothing to do.
    pub(crate) next: Option<(Plan, Permit)>,
}

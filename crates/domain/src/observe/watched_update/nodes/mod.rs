//! The state of each node in an update.

pub(super) mod change;
pub(super) mod configs;
pub(super) mod deleted_nodes;
pub(super) mod differences;
pub(super) mod earlier_cordons;
pub(super) mod identity;
pub(super) mod markers;
pub(super) mod node_health;
pub(super) mod phase;
pub(super) mod replacement;
pub(super) mod surge;
pub(super) mod totals;
pub(super) mod tracker;
pub(super) mod trackers;

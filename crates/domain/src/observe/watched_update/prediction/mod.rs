//! What will go wrong further on, and when the update will end.

pub(super) mod ahead;
pub(super) mod estimate;
pub(super) mod future_cluster;
pub(super) mod homeless;
pub(super) mod node_forecasts;
pub(super) mod timings;

//! What a run does to applications, and what it reports about them.

pub(super) mod apps;
pub(super) mod causes;
pub(super) mod endpoints;
pub(super) mod operator_status;
pub(super) mod outages;
pub(super) mod owner_timing;
pub(super) mod owners;
pub(super) mod probes;
pub(super) mod relapse;

//! Judges the cluster: checks, findings, the assessment, probes, and the rules for upgrading it and restoring
//! etcd.

pub mod acceptance;
pub mod api_backends;
pub mod api_dependents;
pub mod assessment;
pub mod baseline;
pub mod checklist;
pub mod closing;
pub mod crowding;
pub mod drain_findings;
pub mod drain_obstacles;
pub mod drift;
pub mod endpoints;
pub mod finding;
pub mod gate;
pub mod network_loss;
pub mod owners;
pub mod probe;
pub mod record;
pub mod relapse;
pub mod restore;
pub mod startup;
pub mod upgrade;

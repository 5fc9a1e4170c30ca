//! Reads the cluster and judges it, without changing a node. A new check belongs in `gate`.

pub(crate) mod agents;
pub(crate) mod api_dependents;
pub(crate) mod asides;
pub(crate) mod attachments;
pub(crate) mod autoscaling;
pub mod checklist;
pub mod forecast;
mod forecast_text;
pub mod gate;
pub(crate) mod goal;
pub(crate) mod lost_memory;
pub mod node_survey;
pub mod owners;
pub mod scaling;
pub(crate) mod step_checks;
pub mod survey;

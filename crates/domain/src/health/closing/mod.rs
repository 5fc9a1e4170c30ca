//! The closing check of a watched update: what is worse at its end than at its start.
//!
//! Only [`Origins`] names the update as the cause of a failing pod, by the rule of a roll. Otherwise, the watch
//! supplies the nodes that were updated, and a [`Link`] states only whether a fault concerns one of them.

mod fault;
mod nodes;
mod origins;
mod returns;
mod survey;
mod surveys;
#[cfg(test)]
mod tests;
mod workloads;

pub use fault::{Fault, FaultKind, Link};
pub use nodes::{NodeStanding, ProblemsBefore};
pub use origins::Origins;
pub use returns::NodeReturns;
pub use survey::{ServiceEndpoints, Survey, SurveyRequest, is_outdated};
pub use surveys::Surveys;
pub use workloads::{UpdatedNode, UpdatedNodes, Workload, WorkloadCheck, Worse};

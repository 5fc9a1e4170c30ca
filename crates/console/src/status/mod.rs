//! What the model means for the user: problems, blocks, the phases of nodes and the results of runs.
//!
//! Panes, dialogs and pages share these answers, so that they never disagree.

pub mod alarm;
pub mod blocks;
pub mod cause;
pub mod handover;
pub mod harm;
pub mod needs;
pub mod no_etcd;
pub mod obstacles;
pub mod outcome;
pub mod phase;
pub mod problem_list;
pub mod ranking;
pub mod run_checks;
mod run_problems;
pub mod service;
pub mod targets;
pub mod update_problems;

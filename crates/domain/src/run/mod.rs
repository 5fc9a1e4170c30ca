//! pitstop's own runs: their kinds, permits, plans, progress, policy and results, and how they are resumed
//! and undone.

pub mod access;
pub mod attention;
pub mod change;
pub mod chart;
pub mod config;
pub mod goal;
pub mod guard;
pub mod kinds;
pub mod leftover;
pub mod notice;
pub mod plan;
pub mod planned_harm;
pub mod pod_holds;
pub mod policy;
pub mod progress;
pub mod rehearsal;
pub mod remote;
pub mod repeat;
pub mod result;
pub mod resume;
pub mod review;
pub mod roll;
pub mod state_diff;
pub mod undo;
pub mod window;

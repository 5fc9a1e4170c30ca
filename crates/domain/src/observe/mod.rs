//! Follows the cluster over time: rolling updates by any tool, their charts and impact, and comparisons.

pub mod block_log;
pub mod chart;
pub mod comparison;
pub mod impact;
pub mod timing;
pub mod verdict;
pub mod watched_update;

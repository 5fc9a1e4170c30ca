//! The information that a user must see before resuming or aborting a run.

use serde::{Deserialize, Serialize};

/// Describes what resuming or aborting a run on this machine would do. All text is safe to print.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverReview {
    /// Progress, options and accepted checks from the in-cluster copy, and differences from the local
    /// configuration.
    pub details: Vec<String>,
    /// Commands and destinations from the in-cluster copy that need explicit approval.
    pub unapproved: Vec<String>,
    /// Whether `details` name a configured safeguard without which the run would disrupt a node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_safeguard: bool,
    /// Digest of the run ID and both lists. Passing it back approves exactly what was shown.
    pub digest: String,
}

/// The reviews of both ways to take over a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverReviews {
    pub resume: TakeoverReview,
    pub abort: TakeoverReview,
}

impl TakeoverReviews {
    /// Returns the review for an abort if `aborts` is set, and the review for a resume otherwise.
    pub fn get(&self, aborts: bool) -> &TakeoverReview {
        if aborts { &self.abort } else { &self.resume }
    }
}

//! The periods in which etcd had no quorum.

use super::whole_seconds;
use crate::base::text::join;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A period in which an etcd cluster had no quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumOutage {
    /// Such as `etcd` or `etcd events`.
    pub cluster: String,
    pub from: Stamp,
    /// The end of the outage or, unless it `is_over`, of its observation.
    pub until: Stamp,
    pub is_over: bool,
    /// The members that did not respond at some time in it.
    pub down: BTreeSet<String>,
}

impl QuorumOutage {
    pub fn statement(&self) -> String {
        let duration = whole_seconds(self.until.since(self.from));
        let bound = if self.is_over { "about" } else { "at least" };
        let cause = match self.down.len() {
            0 => "its members had no leader".to_owned(),
            1 => format!("{} was down", join(&self.down, ", ")),
            _ => format!("{} were down", join(&self.down, ", ")),
        };
        format!("{} had no quorum for {bound} {duration}; {cause}", self.cluster)
    }
}

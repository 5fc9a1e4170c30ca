//! Converts the `NodeMetrics` objects of the metrics API.

use crate::quantity::{Quantities, parse_milli};
use crate::{nullable, time};
use pitstop_domain::cluster::usage::NodeUsage;
use pitstop_domain::{NodeName, Stamp, Text};
use serde::Deserialize;
use std::time::Duration;

/// Older samples are discarded. By default, metrics-server scrapes each node at least once a minute.
const MAX_SAMPLE_AGE: Duration = Duration::from_mins(2);

/// The fields of a `NodeMetrics` object that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct UsageWire {
    metadata: Name,
    #[serde(deserialize_with = "time")]
    timestamp: Option<Stamp>,
    #[serde(deserialize_with = "nullable")]
    usage: Quantities,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Name {
    name: Text,
}

impl UsageWire {
    /// Returns the node's usage, or `None` if the sample is incomplete or too old at `server_time`.
    pub fn into_usage(self, server_time: Stamp) -> Option<NodeUsage> {
        self.timestamp.filter(|at| server_time.since(*at) <= MAX_SAMPLE_AGE)?;
        Some(NodeUsage {
            cpu_milli: parse_milli(self.usage.get("cpu")?)?,
            memory: parse_milli(self.usage.get("memory")?)? / 1000,
            node: NodeName(self.metadata.name),
        })
    }
}

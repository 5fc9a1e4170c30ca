//! The description of a requested run, before it is confirmed.

use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::host::power::NextBoot;
use crate::cluster::lock::LockChoice;
use crate::forecast::options::DrainOptions;
use crate::remedy::{Remedy, Resolution};
use crate::run::kinds::Kind;
use crate::run::roll::RollOptions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request to start a run, with all of its options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub kind: Kind,
    /// The target nodes. Empty for a snapshot.
    pub nodes: Vec<NodeName>,
    pub drain: DrainOptions,
    /// Whether a PDB or a refused pod is known to block the drain, which raises the confirmation level.
    pub blocked: bool,
    #[serde(default)]
    pub lock: LockChoice,
    /// Whether the user accepts a control-plane outage while the node reboots.
    #[serde(default)]
    pub outage: bool,
    /// The checks that the user accepted, by name, each with a reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accept: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolve: Option<Resolution>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roll: Option<Box<RollOptions>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The next boot device, for a power cycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_boot: Option<NextBoot>,
    /// The time until which the old cluster is kept, for a migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until: Option<Stamp>,
}

impl Request {
    /// Creates a request with default options that takes the maintenance lock.
    pub fn new(kind: Kind, nodes: Vec<NodeName>) -> Self {
        Self {
            kind,
            nodes,
            drain: DrainOptions::default(),
            blocked: false,
            lock: LockChoice::Take,
            outage: false,
            accept: BTreeMap::new(),
            resolve: None,
            roll: None,
            to: None,
            next_boot: None,
            keep_until: None,
        }
    }

    /// Creates a request to apply a remedy on the nodes of its target pods.
    pub fn from_resolution(resolution: Resolution) -> Self {
        let mut nodes: Vec<NodeName> = resolution.targets.iter().map(|target| target.node.clone()).collect();
        nodes.sort();
        nodes.dedup();
        let disable_eviction = resolution.remedy == Remedy::DisableEviction;
        let drain = DrainOptions { disable_eviction, ..DrainOptions::default() };
        Self { drain, resolve: Some(resolution), ..Self::new(Kind::Resolve, nodes) }
    }

    /// Adopts the options of a running drain or the command line for a remedy. Only `disable-eviction` drains
    /// the whole node, so the others take just the options that allow an eviction.
    #[must_use]
    pub fn with_drain(mut self, drain: &DrainOptions) -> Self {
        if self.drain.disable_eviction {
            self.drain = DrainOptions {
                disable_eviction: true,
                parallel: 1,
                wait: None,
                surge: false,
                ..drain.clone()
            };
        } else {
            self.drain.force = drain.force;
            self.drain.grace_period = drain.grace_period;
            self.drain.delete_emptydir_data = drain.delete_emptydir_data;
        }
        self
    }
}

//! Applies a diagnosis to a PDB that will block nodes which a rolling update has not reached.
//!
//! Moving a pod now does not help, because its replacement may start on another pending node. A surge does,
//! if it is kept until the update has passed all of the PDB's pods.

use super::{Analysis, Condition, Met, Remedy};
use crate::base::ids::NodeName;
use crate::base::text::short_boot_id;
use crate::cluster::node::NodeRow;
use crate::remedy::promise::NoDowntime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The nodes that a rolling update has yet to finish, each with its kubelet version and boot ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PendingNodes(BTreeMap<NodeName, String>);

fn fingerprint(version: &str, boot_id: &str) -> String {
    format!("{version} {}", short_boot_id(boot_id))
}

impl PendingNodes {
    /// Creates the list from each node's name, kubelet version and boot ID.
    pub fn new<'a>(nodes: impl Iterator<Item = (&'a NodeName, &'a str, &'a str)>) -> Self {
        Self(nodes.map(|(name, version, boot_id)| (name.clone(), fingerprint(version, boot_id))).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, node: &NodeName) -> bool {
        self.0.contains_key(node)
    }

    /// Returns whether `row` is one of the nodes, and has been neither upgraded, rebooted nor replaced.
    pub fn is_unchanged(&self, row: &NodeRow) -> bool {
        self.0.get(&row.name) == Some(&fingerprint(&row.version, &row.boot_id))
    }
}

impl Analysis {
    /// Makes a surge last until the update has passed the PDB's pods. Unless a drain `is_waiting` for the
    /// targets, the other remedies that pitstop applies are not available yet.
    pub fn adapt_to_pending_nodes(&mut self, pending: PendingNodes, is_waiting: bool) {
        let node =
            self.targets.first().map_or_else(|| "the node".to_owned(), |target| target.node.to_string());
        for offer in &mut self.offers {
            if offer.remedy == Remedy::Surge {
                offer.title = "scale up until the update has passed its pods".to_owned();
                offer.effect =
                    NoDowntime::SuccessorFirst.describe("Adds pods until the update has passed this PDB");
                offer.restores =
                    "the workload is scaled back down when none of its pods is on a pending node".to_owned();
                offer.traps.push("pitstop must keep running until then".to_owned());
            } else if offer.remedy.is_automated() && !is_waiting {
                let what = "a drain is waiting".to_owned();
                let why = format!("the update has not reached {node} yet");
                offer.conditions.insert(0, Condition { what, met: Met::No, why });
            }
        }
        self.pending = pending;
    }
}

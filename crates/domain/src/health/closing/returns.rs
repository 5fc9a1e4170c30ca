//! What happens to the nodes after their update.

use super::fault::{Fault, Link};
use crate::base::ids::{NodeName, Text};
use crate::base::table::Table;
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// One outage may be bad luck, or a step of the tool that it does not announce.
const MAX_OUTAGES: u32 = 1;
/// A new boot ID and the readiness that follows within this time belong to one outage.
const BOOT_LAG: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    #[default]
    Ready,
    DownAsPlanned,
    Failed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Returned {
    uid: Text,
    boot_id: Text,
    /// The reboots since the update began.
    reboots: u32,
    state: State,
    /// The number of unplanned outages, and when the latest began.
    outages: u32,
    failed_at: Stamp,
    /// The kubelet's message in the latest unplanned outage.
    why: Option<String>,
}

/// The nodes that have returned to service. One that is removed is forgotten.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReturns(BTreeMap<NodeName, Returned>);

impl NodeReturns {
    /// Follows a Ready node from now on. `has_rebooted` is whether its update included a reboot.
    pub fn add(&mut self, row: &NodeRow, has_rebooted: bool) {
        if !self.0.contains_key(&row.name) {
            let node = Returned {
                uid: row.uid.as_str().into(),
                boot_id: row.boot_id.as_str().into(),
                reboots: has_rebooted.into(),
                ..Returned::default()
            };
            self.0.insert(row.name.clone(), node);
        }
    }

    /// `is_planned` returns whether a cordon or a tool's mark announces that a node goes down.
    pub fn observe(&mut self, nodes: &Table<NodeRow>, now: Stamp, is_planned: impl Fn(&NodeName) -> bool) {
        self.0.retain(|name, node| {
            let Some(row) = nodes.get(name).filter(|row| node.uid == row.uid) else { return false };
            node.observe(row, now, is_planned(name));
            true
        });
    }

    /// Describes the unplanned outages that are in progress.
    pub fn current_outages(&self) -> impl Iterator<Item = (&NodeName, String)> {
        let failed = self.0.iter().filter(|(_, node)| node.state == State::Failed);
        failed.map(|(name, node)| {
            (name, format!("{name} is not Ready after its update{}", prefixed(": ", node.why.as_ref())))
        })
    }

    /// Returns the nodes that have failed or rebooted repeatedly, except those in [`Self::current_outages`].
    pub fn faults(&self) -> impl Iterator<Item = Fault> {
        self.0.iter().filter(|(_, node)| node.state != State::Failed).filter_map(|(name, node)| {
            let Returned { outages, reboots, why, .. } = node;
            let reboots = (*reboots > 1).then(|| format!("was rebooted {reboots} times"));
            if *outages <= MAX_OUTAGES {
                return reboots
                    .map(|reboots| Fault::of_node(name, Link::Quoted, format!("{name} {reboots}")));
            }

            let (reboots, why) = (prefixed(", and ", reboots), prefixed(": ", why.as_ref()));
            let text = format!("{name} has failed {outages} times since its update{reboots}{why}");
            Some(Fault::of_node(name, Link::Update, text))
        })
    }
}

impl Returned {
    fn observe(&mut self, row: &NodeRow, now: Stamp, is_planned: bool) {
        let has_rebooted = !row.boot_id.is_empty() && !self.boot_id.is_empty() && self.boot_id != row.boot_id;
        if has_rebooted {
            self.boot_id = row.boot_id.as_str().into();
            self.reboots += 1;
        }

        // A quick reboot passes without the node ever being reported as down.
        let has_failed = self.state == State::Ready && !is_planned && (has_rebooted || !row.is_ready());
        if has_failed && now.since(self.failed_at) >= BOOT_LAG {
            self.outages += 1;
            self.failed_at = now;
        }

        self.state = match self.state {
            _ if row.is_ready() => State::Ready,
            State::Ready if is_planned => State::DownAsPlanned,
            State::Ready => State::Failed,
            // A cordon in response to a failure does not undo it.
            down @ (State::DownAsPlanned | State::Failed) => down,
        };
        if self.state == State::Failed {
            self.why = Some(row.ready_message.clone().unwrap_or_else(|| "kubelet unreachable".to_owned()));
        }
    }
}

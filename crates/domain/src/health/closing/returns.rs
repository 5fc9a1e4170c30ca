//! What happens to the nodes after their update.

use crate::base::ids::{NodeName, Text};
use crate::base::table::Table;
use crate::base::text::prefixed;
use crate::cluster::node::NodeRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    state: State,
    /// The kubelet's message in the latest unplanned outage.
    why: Option<String>,
}

/// The nodes that have returned to service. One that is removed is forgotten.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReturns(BTreeMap<NodeName, Returned>);

impl NodeReturns {
    /// Follows a Ready node from now on.
    pub fn add(&mut self, row: &NodeRow) {
        if !self.0.contains_key(&row.name) {
            let node = Returned { uid: row.uid.as_str().into(), ..Returned::default() };
            self.0.insert(row.name.clone(), node);
        }
    }

    /// `is_planned` returns whether a cordon or a tool's mark announces that a node goes down.
    pub fn observe(&mut self, nodes: &Table<NodeRow>, is_planned: impl Fn(&NodeName) -> bool) {
        self.0.retain(|name, node| {
            let Some(row) = nodes.get(name).filter(|row| node.uid == row.uid) else { return false };
            node.observe(row, is_planned(name));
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
}

impl Returned {
    fn observe(&mut self, row: &NodeRow, is_planned: bool) {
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

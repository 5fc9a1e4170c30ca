//! What was last known of the control plane, kept in the state directory: with the API away it is all there is to go by.
//!
//! One file for each cluster under `known/`: its control-plane and etcd nodes, and where etcd lives. No secret is in it: the
//! certificates are read again, from the configured files or from a host.

use super::rolling_updates::put;
use super::settings::Backends;
use crate::backend::clock::now;
use crate::domain::etcd::RESTORE;
use crate::domain::etcd::place::{Discovery, EtcdLocation};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::time::{Stamp, brief};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// A file that says another number is of another version of pitstop, and is not read.
const FORMAT: u32 = 1;
/// What has not changed is written again when it is older.
const OLD: Duration = Duration::from_hours(1);
/// How long the API is asked for its nodes when something is known without it; and when nothing is.
const ASK: Duration = Duration::from_secs(2);
const ASK_LONG: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct KnownNodes {
    format: u32,
    cluster: String,
    at: Stamp,
    nodes: Vec<NodeRow>,
    place: Option<EtcdLocation>,
}

impl KnownNodes {
    fn is_like(&self, other: &Self) -> bool {
        let hosts = |known: &Self| -> Vec<_> {
            known.nodes.iter().map(|row| (row.uid.clone(), row.address.clone())).collect()
        };
        // some of a place is not kept
        let place = |known: &Self| serde_json::to_value(&known.place).ok();
        hosts(self) == hosts(other) && place(self) == place(other)
    }
}

fn file(backends: &Backends) -> (PathBuf, String) {
    let identity = backends.cluster.identity();
    let name: String =
        identity.chars().map(|ch| if ch.is_ascii_alphanumeric() { ch } else { '_' }).take(64).collect();
    (backends.settings.state_dir.join("known"), format!("{name}.json"))
}

fn read(backends: &Backends) -> Option<KnownNodes> {
    let (dir, name) = file(backends);
    let text = std::fs::read(dir.join(name)).ok()?;
    let known: KnownNodes = serde_json::from_slice(&text).ok()?;
    (known.format == FORMAT && known.cluster == backends.cluster.identity()).then_some(known)
}

/// Keeps the nodes that host the control plane or etcd, as the API tells them. That it cannot be kept is a line of the log.
pub(super) fn keep(backends: &Backends, nodes: &[NodeRow]) {
    let Some(etcd) = &backends.etcd else { return };
    let place = match etcd.place() {
        Some(Discovery::Found(place)) if !etcd.wants_place() => Some(place),
        _ => None,
    };
    let hosts = nodes.iter().filter(|row| row.is_control_plane() || etcd.may_host(&row.name));
    let known = KnownNodes {
        format: FORMAT,
        cluster: backends.cluster.identity(),
        at: now(),
        nodes: hosts.cloned().collect(),
        place,
    };
    let is_there = |old: KnownNodes| old.is_like(&known) && known.at.since(old.at) < OLD;
    if known.nodes.is_empty() || read(backends).is_some_and(is_there) {
        return;
    }
    let (dir, name) = file(backends);
    let text = serde_json::to_vec(&known).map_err(std::io::Error::from);
    if let Err(error) = text.and_then(|text| put(&dir, &name, &text)) {
        tracing::warn!("{} cannot be written: {error}", dir.display());
    }
}

/// Tells etcd's back end what was last known, until the API says how it is now. Returns these nodes, and of when they are.
pub fn recall(backends: &Backends) -> Option<(Vec<NodeRow>, Stamp)> {
    let known = read(backends)?;
    if let Some(etcd) = backends.etcd.as_ref().filter(|etcd| etcd.wants_place()) {
        if let Some(place) = known.place {
            etcd.set_last_place(place);
        }
        etcd.set_nodes(&known.nodes);
    }
    Some((known.nodes, known.at))
}

/// Takes these control-plane hosts by their names, for the hour in which no API tells of them; their addresses are SSH's matter.
pub fn name(backends: &Backends, hosts: &[NodeName]) {
    let row =
        |host: &NodeName| NodeRow { roles: vec!["control-plane".to_owned()], ..NodeRow::named(host.clone()) };
    if let Some(etcd) = backends.etcd.as_ref().filter(|_| !hosts.is_empty()) {
        etcd.set_nodes(&hosts.iter().map(row).collect::<Vec<_>>());
    }
}

/// The nodes, and a word when they are not the API's.
#[derive(Debug, Default)]
pub struct NodesSeen {
    /// All of them; those that were last known of the control plane while the API is away.
    pub nodes: Vec<NodeRow>,
    /// What keeps the API from telling, and what is gone by instead.
    pub doubt: Option<String>,
}

/// The nodes for what needs no API: it is asked for a few seconds, then what is known without it has to do.
pub async fn nodes(backends: &Backends) -> Result<NodesSeen, Report> {
    let known = read(backends);
    let has_members = backends.etcd.as_ref().is_some_and(|etcd| !etcd.hosts().is_empty());
    let limit = if known.is_some() || has_members { ASK } else { ASK_LONG };
    let late = || Report::new(FailureKind::Timeout, format!("the API has not answered for {}", brief(limit)));
    let why = match timeout(limit, backends.cluster.nodes()).await {
        Ok(Ok(nodes)) => return Ok(NodesSeen { nodes, doubt: None }),
        Ok(Err(error)) => Report::from(error),
        Err(_) => late(),
    };
    if let Some((nodes, at)) = recall(backends) {
        let age = brief(now().since(at));
        let doubt =
            format!("the API server does not answer ({why}): the control plane is taken as it was {age} ago");
        return Ok(NodesSeen { nodes, doubt: Some(doubt) });
    }
    if has_members {
        let doubt =
            format!("the API server does not answer ({why}): etcd's members are taken as you named them");
        return Ok(NodesSeen { nodes: Vec::new(), doubt: Some(doubt) });
    }
    Err(why.hint(format!("name a control-plane host: {}", crate::cmd!("pitstop snapshot NODE"))))
}

/// Says why the API is away when etcd tells it: without a quorum no API server can read or write.
pub async fn explain(backends: &Backends, report: Report) -> Report {
    let Some(etcd) = &backends.etcd else { return report };
    if !(report.kind.is_passing() || report.kind == FailureKind::Unexpected) {
        return report;
    }
    recall(backends);
    let Ok(Ok(view)) = timeout(LOOK, etcd.look()).await else { return report };
    match view.clusters().find(|cluster| cluster.has_lost_quorum()) {
        Some(lost) => {
            let words = format!("the API server does not answer: {}", lost.without_quorum());
            let hint = format!("{} saves what is left; {RESTORE}", crate::cmd!("pitstop snapshot"));
            Report::new(FailureKind::Unreachable, words).because(report.line()).hint(hint)
        }
        None => report,
    }
}

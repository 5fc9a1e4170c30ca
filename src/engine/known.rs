//! Caches the last known control plane in the state directory, for use while the API server is unavailable.
//!
//! Each cluster has one file under `known/` with its control-plane and etcd nodes and the location of etcd. The file
//! contains no secrets. Certificates are read again from the configured files or from a host.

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

/// Version of the file format. Files with any other version are ignored.
const FORMAT: u32 = 1;
/// An unchanged cache file is rewritten once it is this old.
const OLD: Duration = Duration::from_hours(1);
/// Timeout for listing nodes if there is a fallback.
const ASK: Duration = Duration::from_secs(2);
/// Timeout for listing nodes if there is no fallback.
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
        // Compare the serialized form, because not all of a location is stored.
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

/// Caches the nodes that host the control plane or etcd. Write errors are only logged.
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

/// Seeds the etcd back end from the cache until the API server provides current data. Returns the cached nodes and the
/// time they were saved.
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

/// Sets the control-plane hosts by name, for when the API server cannot list them. SSH resolves their addresses.
pub fn name(backends: &Backends, hosts: &[NodeName]) {
    let row =
        |host: &NodeName| NodeRow { roles: vec!["control-plane".to_owned()], ..NodeRow::named(host.clone()) };
    if let Some(etcd) = backends.etcd.as_ref().filter(|_| !hosts.is_empty()) {
        etcd.set_nodes(&hosts.iter().map(row).collect::<Vec<_>>());
    }
}

/// A list of nodes, with a warning if it did not come from the API server.
#[derive(Debug, Default)]
pub struct NodesSeen {
    /// All nodes, or only the cached control-plane nodes if the API server is unavailable.
    pub nodes: Vec<NodeRow>,
    /// Why the API server could not be used, and which fallback was used instead.
    pub doubt: Option<String>,
}

/// Lists the nodes for an operation that can work without the API server, falling back to the cache or the configured
/// etcd members after a short timeout.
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

/// Replaces an API failure with a more specific one if etcd has lost quorum, in which case no API server can read or
/// write.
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

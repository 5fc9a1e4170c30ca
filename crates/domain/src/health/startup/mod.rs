//! The chain of components that must run for a node to be Ready, and which of them is broken.

mod errors;
mod lines;
#[cfg(test)]
mod tests;

use crate::base::failure::{Failure, LoginFailure};
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub use errors::error_lines;
pub use lines::HostLogLines;

/// How long after the boot a unit may be inactive.
const UNIT_GRACE: Duration = Duration::from_secs(20);
/// A unit that has restarted counts as running once it has been active for this long.
const STEADY_AFTER: Duration = Duration::from_secs(8);
/// How long the kubelet may take to start a static pod.
const POD_GRACE: Duration = Duration::from_secs(40);
/// How long after the kubelet's start a running component may be unhealthy.
const HEALTH_GRACE: Duration = Duration::from_secs(90);

/// A log on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostLog {
    Unit(String),
    Container { namespace: String, pod: String, container: String, previous: bool },
}

impl HostLog {
    /// Returns the log of a static pod of the control plane, such as `etcd`.
    pub fn of_static_pod(component: &str, node: &NodeRow) -> Self {
        Self::Container {
            namespace: "kube-system".to_owned(),
            pod: format!("{component}-{}", node.name),
            container: component.to_owned(),
            previous: false,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Unit(name) | Self::Container { container: name, .. } => name,
        }
    }
}

/// The state of an installed systemd unit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnitReading {
    pub name: String,
    /// How long it has been active, or `None` if it is not.
    pub active_for: Option<Duration>,
    /// Whether its process has exited with an error and has not been started again yet.
    pub has_failed: bool,
    /// Whether systemd is starting it, or will once its dependencies have started.
    pub is_queued: bool,
    pub is_enabled: bool,
    pub is_masked: bool,
    pub restarts: u32,
}

/// How etcd or the API server runs on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerReading {
    Unit(UnitReading),
    StaticPod {
        log: HostLog,
        /// `None` if the processes cannot be listed.
        is_running: Option<bool>,
        /// The number of its containers that have written a log in this boot, or `None` if the logs cannot be listed.
        attempts: Option<usize>,
    },
}

/// What runs on a host. A component is `None` if the host does not have it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartupReading {
    pub boot_id: String,
    pub uptime: Duration,
    pub runtime: Option<UnitReading>,
    pub kubelet: Option<UnitReading>,
    pub etcd: Option<ServerReading>,
    pub api_server: Option<ServerReading>,
}

/// What etcd and the API server report about a node. `None` means unknown.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeReports {
    pub node: NodeRow,
    pub has_member: bool,
    pub is_member_healthy: Option<bool>,
    pub is_api_server_ready: Option<bool>,
    pub is_ready: Option<bool>,
}

impl NodeReports {
    pub fn new(cluster: &ClusterState, node: &NodeRow) -> Self {
        let is_current = cluster.is_live() && cluster.was_listed(crate::cluster::feed::TableKind::Nodes);
        let etcd = cluster.etcd.as_ref().filter(|etcd| !etcd.is_unreachable());
        let mut pods = cluster.pods().on_node(&node.name).iter();
        let api_server = pods.find(|pod| pod.mirror && pod.key.name.starts_with("kube-apiserver-"));
        Self {
            node: node.clone(),
            has_member: cluster.hosts_etcd(&node.name),
            // A member that responds without a leader suffers from the failure of the others.
            is_member_healthy: etcd
                .and_then(|etcd| etcd.member_on(&node.name))
                .map(|member| member.is_responsive()),
            // Only a kubelet that reports keeps the pod's status current.
            is_api_server_ready: api_server.filter(|_| is_current && node.is_ready()).map(|pod| pod.ready),
            is_ready: is_current.then_some(node.is_ready()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    Up,
    /// It is not up, but either it is too early to expect that or an earlier link is not up.
    Waiting,
    Broken,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub name: String,
    pub state: LinkState,
    /// The state as a clause, such as `etcd fails to start`.
    pub text: String,
    /// The log that is most likely to explain the state.
    pub log: Option<HostLog>,
}

impl Link {
    fn new(name: &str, state: LinkState, what: &str, log: Option<HostLog>) -> Self {
        Self { name: name.to_owned(), state, text: format!("{name} {what}"), log }
    }
}

/// The links from the host to the node's Ready condition, in the order in which they start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartupChain {
    pub at: Stamp,
    pub links: Vec<Link>,
    /// The error lines of the broken link's log, newest first.
    #[serde(skip)]
    pub errors: HostLogLines,
    /// Why the host or the log could not be read.
    pub unreadable: Option<Failure>,
}

impl StartupChain {
    pub fn new(reading: &StartupReading, reports: &NodeReports, at: Stamp) -> Self {
        // A running API server cannot serve without its local member.
        let lacks_etcd = reading.etcd.is_some() && reports.is_member_healthy == Some(false);
        let is_api_server_ready = if lacks_etcd { Some(false) } else { reports.is_api_server_ready };
        let mut links = vec![Link::new("host", LinkState::Up, "responds", None)];
        for unit in reading.runtime.iter().chain(&reading.kubelet) {
            links.push(reading.unit_link(unit));
        }
        links.extend(
            reading.etcd.as_ref().map(|etcd| reading.server_link("etcd", etcd, reports.is_member_healthy)),
        );
        links.extend(
            reading
                .api_server
                .as_ref()
                .map(|api| reading.server_link("API server", api, is_api_server_ready)),
        );
        links.push(reading.ready_link(reports));
        let mut not_up =
            links.iter_mut().filter(|link| matches!(link.state, LinkState::Waiting | LinkState::Broken));
        not_up.next();
        for consequence in not_up {
            consequence.state = LinkState::Waiting;
        }
        Self { at, links, errors: HostLogLines::default(), unreadable: None }
    }

    /// Creates the chain of a host that could not be read.
    pub fn unreachable(failure: Failure, at: Stamp) -> Self {
        let what = if failure.no_login == Some(LoginFailure::Silent) {
            "does not respond"
        } else {
            "cannot be read"
        };
        Self {
            at,
            links: vec![Link::new("host", LinkState::Unknown, what, None)],
            errors: HostLogLines::default(),
            unreadable: Some(failure),
        }
    }

    pub fn broken(&self) -> Option<&Link> {
        self.links.iter().find(|link| link.state == LinkState::Broken)
    }

    /// Returns the link to look at: the broken one, or else the first that is not known to be up.
    pub fn focus(&self) -> Option<&Link> {
        self.broken().or_else(|| self.links.iter().find(|link| link.state != LinkState::Up))
    }
}

impl StartupReading {
    fn kubelet_log(&self) -> Option<HostLog> {
        self.kubelet.as_ref().map(|unit| HostLog::Unit(unit.name.clone()))
    }

    fn kubelet_age(&self) -> Duration {
        self.kubelet.as_ref().map_or(self.uptime, |unit| unit.active_for.unwrap_or_default())
    }

    fn unit_link(&self, unit: &UnitReading) -> Link {
        let is_looping = unit.restarts >= 2;
        let (state, what) = match unit.active_for {
            Some(age) if age >= STEADY_AFTER || !is_looping => (LinkState::Up, "is running"),
            _ if unit.is_masked => (LinkState::Broken, "is stopped and masked"),
            _ if is_looping && (unit.has_failed || unit.is_queued || unit.active_for.is_some()) => {
                (LinkState::Broken, "fails to start")
            }
            _ if self.uptime < UNIT_GRACE => (LinkState::Waiting, "is starting"),
            _ if unit.has_failed => (LinkState::Broken, "fails to start"),
            _ if unit.is_queued => (LinkState::Waiting, "is starting"),
            _ if unit.is_enabled => (LinkState::Broken, "is stopped"),
            _ => (LinkState::Broken, "is stopped and disabled"),
        };
        Link::new(&unit.name, state, what, Some(HostLog::Unit(unit.name.clone())))
    }

    fn server_link(&self, name: &str, server: &ServerReading, is_healthy: Option<bool>) -> Link {
        let age = self.kubelet_age();
        let link = match server {
            ServerReading::Unit(unit) => Link { name: name.to_owned(), ..self.unit_link(unit) },
            ServerReading::StaticPod { log, is_running, attempts } => {
                let own_log = Some(log.clone());
                match (is_running, attempts) {
                    (Some(true), _) => Link::new(name, LinkState::Up, "is running", own_log),
                    (None, _) if is_healthy == Some(true) => {
                        Link::new(name, LinkState::Up, "is running", own_log)
                    }
                    (None, _) => Link::new(name, LinkState::Unknown, "has an unknown state", own_log),
                    (_, Some(2..)) => Link::new(name, LinkState::Broken, "fails to start", own_log),
                    _ if age < POD_GRACE => Link::new(name, LinkState::Waiting, "is starting", own_log),
                    // The cause is then in its manifest or its image.
                    (_, Some(0)) => Link::new(
                        name,
                        LinkState::Broken,
                        "was not started by the kubelet",
                        self.kubelet_log(),
                    ),
                    _ => Link::new(name, LinkState::Broken, "is not running", own_log),
                }
            }
        };
        if link.state != LinkState::Up || is_healthy != Some(false) {
            return link;
        }
        if age < HEALTH_GRACE {
            return Link::new(name, LinkState::Waiting, "is starting", link.log);
        }
        Link::new(name, LinkState::Broken, "is running but unhealthy", link.log)
    }

    fn ready_link(&self, reports: &NodeReports) -> Link {
        let is_this_boot = reports.node.boot_id.is_empty() || reports.node.boot_id == self.boot_id;
        let (state, text) = match reports.is_ready {
            None => (LinkState::Unknown, "the node's status is unknown"),
            Some(true) if is_this_boot => (LinkState::Up, "the node is Ready"),
            Some(_) if self.kubelet_age() < HEALTH_GRACE => {
                (LinkState::Waiting, "the kubelet has not reported Ready yet")
            }
            Some(_) => (LinkState::Broken, "the kubelet does not report Ready"),
        };
        Link { name: "Ready".to_owned(), state, text: text.to_owned(), log: self.kubelet_log() }
    }
}

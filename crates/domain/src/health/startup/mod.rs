//! The chain of components that must run for a node to be Ready, and which of them is broken.

mod advice;
mod entries;
mod errors;
mod lines;
mod links;
mod log;
mod quote;
#[cfg(test)]
mod tests;

use crate::base::answer::Answer;
use crate::base::failure::{Failure, LoginFailure};
use crate::base::time::Stamp;
use crate::cluster::etcd::{EtcdView, MemberRow};
use crate::cluster::host::next_boot::Difference;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) use advice::CHECK_PEERS;
pub use lines::HostLogLines;
pub use log::TimedLog;

/// An error of this age may have been repaired since. The kubelet waits for up to 5m between attempts.
const OLD_ATTEMPT: Duration = Duration::from_mins(1);

const CONTROLLERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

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
    /// How long it has been in its present state.
    pub changed_ago: Duration,
    pub is_enabled: bool,
    pub is_masked: bool,
    pub restarts: u32,
}

const READY_LINK: &str = "Ready";

/// How etcd or the API server runs on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerReading {
    Unit(UnitReading),
    StaticPod {
        log: HostLog,
        /// Unknown if the processes cannot be listed.
        is_running: Answer,
        /// The number of its containers that have written a log in this boot, or `None` if the logs cannot be
        /// listed.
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
    /// The API server's answer to a request from its own host, if it gave one.
    pub is_api_server_ready: Answer,
    /// Those of [`NodeReports::ailing_controllers`].
    pub controllers: Vec<(&'static str, ServerReading)>,
}

/// What etcd and the API server report about a node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeReports {
    pub node: NodeRow,
    pub has_member: bool,
    pub is_member_healthy: Answer,
    pub is_api_server_ready: Answer,
    pub is_ready: Answer,
    /// Whether the member has no leader although others have one.
    pub is_member_cut_off: bool,
    /// `false` only if quorum is known to be lost.
    pub has_quorum: bool,
    /// The static pods other than etcd and the API server that are missing or not Ready.
    pub ailing_controllers: Vec<&'static str>,
    /// Whether a wait for the node has expired, so that nothing counts as still starting.
    pub is_overdue: bool,
}

impl NodeReports {
    /// Creates the reports of a node of which only its row is known.
    pub fn of_row(node: &NodeRow) -> Self {
        Self {
            node: node.clone(),
            has_member: false,
            is_member_healthy: Answer::Unknown,
            is_api_server_ready: Answer::Unknown,
            is_ready: node.is_ready().into(),
            is_member_cut_off: false,
            has_quorum: true,
            ailing_controllers: Vec::new(),
            is_overdue: false,
        }
    }

    pub fn new(cluster: &ClusterState, node: &NodeRow) -> Self {
        let is_current = cluster.is_live() && cluster.was_listed(crate::cluster::feed::TableKind::Nodes);
        // Only a kubelet that reports keeps the status of its pods current.
        let pods = if is_current && node.is_ready() { cluster.pods().on_node(&node.name) } else { &[] };
        let is_pod_ready = |name: &str| {
            Answer::from(
                pods.iter()
                    .find(|pod| pod.mirror && pod.key.name.starts_with(name))
                    .map(|pod| pod.has_ready_condition),
            )
        };
        let is_api_server_ready = is_pod_ready("kube-apiserver-");
        let is_ailing =
            |name: &&str| is_api_server_ready != Answer::Unknown && is_pod_ready(name) != Answer::Yes;

        Self {
            has_member: cluster.hosts_etcd(&node.name),
            is_api_server_ready,
            is_ready: if is_current { node.is_ready().into() } else { Answer::Unknown },
            ailing_controllers: CONTROLLERS.into_iter().filter(is_ailing).collect(),
            ..Self::of_row(node)
        }
        .with_etcd(cluster.etcd.as_ref())
    }

    /// Adds what etcd reports about the node's member.
    #[must_use]
    pub fn with_etcd(mut self, etcd: Option<&EtcdView>) -> Self {
        let Some(etcd) = etcd.filter(|etcd| !etcd.is_unreachable()) else { return self };
        self.has_quorum = !etcd.has_lost_quorum();
        let Some(member) = etcd.member_on(&self.node.name).filter(|member| member.access_failure().is_none())
        else {
            return self;
        };

        // If no member has a leader, as during an election, nothing shows that this one is at fault.
        self.is_member_cut_off = etcd.is_cut_off(member);
        if member.is_serving() || !member.is_responsive() || self.is_member_cut_off {
            self.is_member_healthy = member.is_serving().into();
        }
        self
    }
}

/// How a link is broken, which decides what is quoted and advised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Symptom {
    Stopped,
    Disabled,
    Masked,
    /// Its process ends.
    Exits,
    /// The process of an etcd member ends because of its data.
    DamagedData,
    /// It does not finish starting.
    Hangs,
    /// The kubelet does not get as far as running the static pod.
    NotStarted,
    Unhealthy,
    /// The runtime's process exists, but the kubelet gets no response from it.
    Unresponsive,
    /// An etcd member cannot talk to the others.
    CutOff,
    /// The kubelet reaches the API server, but has not replaced the status that its absence has caused.
    StaleStatus,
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
    #[serde(default)]
    pub symptom: Option<Symptom>,
}

impl Link {
    fn new(name: &str, log: Option<HostLog>) -> Self {
        Self {
            name: name.to_owned(),
            state: LinkState::Up,
            text: format!("{name} is running"),
            log,
            symptom: None,
        }
    }

    fn with(self, state: LinkState, what: &str) -> Self {
        Self { state, text: format!("{} {what}", self.name), symptom: None, ..self }
    }

    fn fails(self, symptom: Symptom, what: &str) -> Self {
        Self { symptom: Some(symptom), ..self.with(LinkState::Broken, what) }
    }

    fn not_started(self) -> Self {
        self.fails(Symptom::NotStarted, "was not started by the kubelet")
    }
}

/// The links from the host to the node's Ready condition, in the order in which they start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartupChain {
    pub at: Stamp,
    pub links: Vec<Link>,
    /// The lines that explain the broken link, each with its age.
    #[serde(skip)]
    pub errors: HostLogLines,
    /// Whether `errors` are just the last lines of the log, because none was recognized.
    #[serde(skip)]
    pub is_log_tail: bool,
    /// Whether the kubelet has made no recent attempt to start the broken pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_attempt_old: bool,
    /// Why the host or the log could not be read.
    pub unreadable: Option<Failure>,
    /// What is wrong with the host's files and settings.
    #[serde(default)]
    pub faults: Vec<Difference>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first_fault_named: bool,
    /// How the host differs from what it was before its last reboot.
    #[serde(default)]
    pub changes: Vec<String>,
    /// The lines about the files that have changed before that reboot, and since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<String>,
}

impl StartupChain {
    pub fn new(reading: &StartupReading, reports: &NodeReports, at: Stamp) -> Self {
        let mut links = vec![Link::new("host", None).with(LinkState::Up, "responds")];
        links.extend(reading.links(reports, at));

        let mut not_up =
            links.iter_mut().filter(|link| matches!(link.state, LinkState::Waiting | LinkState::Broken));
        if let Some(first) =
            not_up.next().filter(|link| reports.is_overdue && link.state == LinkState::Waiting)
        {
            first.state = LinkState::Broken;
            first.symptom = Some(Symptom::Unhealthy);
        }
        for consequence in not_up {
            consequence.state = LinkState::Waiting;
        }
        Self::from_links(links, at)
    }

    fn from_links(links: Vec<Link>, at: Stamp) -> Self {
        Self {
            at,
            links,
            errors: HostLogLines::default(),
            unreadable: None,
            is_log_tail: false,
            is_attempt_old: false,
            faults: Vec::new(),
            is_first_fault_named: false,
            changes: Vec::new(),
            edits: Vec::new(),
        }
    }

    /// Creates the chain of a host that could not be read.
    pub fn unreachable(failure: Failure, at: Stamp) -> Self {
        let what = match failure.no_login {
            Some(LoginFailure::Silent | LoginFailure::NoRoute) => "does not respond",
            Some(LoginFailure::Refused) => "refuses SSH connections",
            Some(LoginFailure::Booting) => "refuses logins while it boots or shuts down",
            Some(LoginFailure::NotAccepted) => "responds, but the SSH login fails",
            None => "cannot be read",
        };
        Self {
            unreadable: Some(failure),
            ..Self::from_links(vec![Link::new("host", None).with(LinkState::Unknown, what)], at)
        }
    }

    /// Quotes the lines that explain the broken link. `kubelet` is given for a static pod that does not run.
    pub fn quote(&mut self, own: Option<&TimedLog>, kubelet: Option<(HostLog, &TimedLog)>) {
        let Some(link) = self.links.iter_mut().find(|link| link.state == LinkState::Broken) else { return };
        if let (Some((source, kubelet)), Some(pod)) = (kubelet, &link.log) {
            let errors = kubelet.errors_about(pod.name(), own.and_then(TimedLog::silence));
            // The pod's own log is then that of an earlier container.
            if !errors.is_empty() || link.symptom == Some(Symptom::NotStarted) {
                *link = Link { log: Some(source), ..link.clone().not_started() };
                self.errors = errors;
                return self.quote_tail_if_unexplained(kubelet);
            }
        }

        if link.name == "etcd"
            && link.symptom == Some(Symptom::Exits)
            && own.is_some_and(TimedLog::shows_damaged_data)
        {
            *link = link.clone().fails(Symptom::DamagedData, "fails while it reads its data");
        }

        self.is_attempt_old = link.symptom == Some(Symptom::Exits)
            && matches!(link.log, Some(HostLog::Container { .. }))
            && own.and_then(TimedLog::silence).is_some_and(|silence| silence >= OLD_ATTEMPT);
        self.errors = match (own, link.symptom) {
            (Some(log), Some(Symptom::Exits | Symptom::DamagedData)) => log.exit_errors(),
            (
                Some(log),
                Some(Symptom::Hangs | Symptom::Unhealthy | Symptom::Unresponsive | Symptom::CutOff),
            ) => log.current_errors(),
            _ => HostLogLines::default(),
        };
        if let Some(log) = own {
            self.quote_tail_if_unexplained(log);
        }
    }

    fn quote_tail_if_unexplained(&mut self, log: &TimedLog) {
        if self.is_unexplained() {
            self.errors = log.tail();
            self.is_log_tail = true;
        }
    }

    /// Withdraws the check mark of the Ready condition, for a node that has since been seen down.
    pub fn doubt_readiness(&mut self) {
        if let Some(link) =
            self.links.iter_mut().find(|link| link.name == READY_LINK && link.state == LinkState::Up)
        {
            link.state = LinkState::Unknown;
            "the kubelet no longer reports Ready".clone_into(&mut link.text);
        }
    }

    /// Returns whether the chain blames a member for lacking the leader that it has since found.
    pub fn is_outdated_by(&self, member: &MemberRow) -> bool {
        member.is_serving() && self.broken().is_some_and(|link| link.symptom == Some(Symptom::CutOff))
    }

    pub fn broken(&self) -> Option<&Link> {
        self.links.iter().find(|link| link.state == LinkState::Broken)
    }

    /// Returns the link to look at: the broken one, or else the first that is not known to be up.
    pub fn focus(&self) -> Option<&Link> {
        let first = |state| self.links.iter().find(|link| link.state == state);
        [LinkState::Broken, LinkState::Waiting, LinkState::Unknown].into_iter().find_map(first)
    }
}

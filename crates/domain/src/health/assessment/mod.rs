//! The one assessment of a cluster's health. Every front end displays it, and none adds a rule of its own.

mod groups;
mod members;
mod nodes;
mod sources;
#[cfg(test)]
mod tests;

use super::finding::Finding;
use super::gate::{GateId, STARTUP_GRACE};
use super::startup::StartupChain;
use crate::base::ids::NodeName;
use crate::base::offender::{Offender, OffenderKind};
use crate::base::time::Stamp;
use crate::cluster::etcd::history::EtcdHistory;
use crate::cluster::feed::{Liveness, Source, SourceState};
use crate::cluster::sighting::Sighting;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub use groups::group_findings;
pub use sources::{is_isolated, quorum_loss};

/// An assessment is made for every frame, so it lists no more findings than this.
const MAX_FINDINGS: usize = 50;
/// How long an application's new pod may take to become Ready. It may also wait for a node.
const APPLICATION_GRACE: Duration = Duration::from_mins(2);
const MAINTENANCE_ONLY_CHECKS: [GateId; 6] = [
    GateId::ControlPlanesAlike,
    GateId::Cordons,
    GateId::Budgets,
    GateId::Locks,
    GateId::EtcdBackup,
    GateId::Permissions,
];

/// Work that interrupts a node on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The work is progressing. Holds its name, such as `rebooting`.
    OnTime(&'static str),
    /// The node should have been back by now.
    Overdue,
}

/// A check without a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unchecked {
    pub check: GateId,
    /// `None` if it has not run recently.
    pub reason: Option<String>,
}

/// Everything that is known about a cluster at `now`.
#[derive(Clone, Copy)]
pub struct Observations<'a> {
    pub now: Stamp,
    pub cluster: &'a ClusterState,
    pub sources: &'a BTreeMap<Source, Liveness>,
    /// The results of the checks on `cluster`, after [`group_findings`].
    pub findings: &'a [Finding],
    pub unchecked: &'a [Unchecked],
    pub etcd_history: &'a EtcdHistory,
    pub chains: &'a BTreeMap<NodeName, StartupChain>,
    /// Returns the work that interrupts a node, if any.
    pub service: &'a dyn Fn(&NodeName) -> Option<Service>,
}

/// What a problem is about. A kind can cause those after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// Nothing responds, which suggests a fault of this machine.
    Isolated,
    QuorumLost,
    EtcdFull,
    /// A component on a control-plane or etcd node is known to be broken.
    ControlPlaneComponent,
    ApiUnavailable,
    ControlPlaneNode,
    /// The kubeconfig's server does not respond, although API servers do.
    ApiEndpoint,
    /// An etcd member cannot be queried, and nothing shows that it is down.
    Unobservable,
    Worker,
    /// A watched update stands still, has failed or is about to do harm.
    Update,
    Other,
    MissingData,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Urgency {
    /// Something is down.
    Critical,
    Warning,
    /// It is likely to pass in a moment, so it raises no alarm. It still prevents an all-clear.
    Pending,
    /// It is the outage of a node that is being serviced, and is on time.
    Expected,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: ProblemKind,
    pub urgency: Urgency,
    pub text: String,
    /// The nodes on whose hosts the cause is to be found.
    pub nodes: Vec<NodeName>,
    /// The errors and the symptoms that belong to the problem.
    pub details: Vec<String>,
    /// Those of `details` that were found on the host, for a front end that shows only the first.
    #[serde(skip)]
    pub host_findings: Vec<String>,
    pub next_steps: Vec<String>,
    /// How the state of the node or member is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sighting: Option<Sighting>,
    /// The object that a check has reported, if that is the whole problem.
    #[serde(skip)]
    pub offender: Option<Offender>,
}

impl Problem {
    pub fn new(kind: ProblemKind, urgency: Urgency, text: String) -> Self {
        Self {
            kind,
            urgency,
            text,
            nodes: Vec::new(),
            details: Vec::new(),
            host_findings: Vec::new(),
            next_steps: Vec::new(),
            sighting: None,
            offender: None,
        }
    }

    /// Returns whether the problem is an outage of its nodes, which explains whatever else fails on them.
    pub fn is_of_nodes(&self) -> bool {
        matches!(
            self.kind,
            ProblemKind::ControlPlaneComponent | ProblemKind::ControlPlaneNode | ProblemKind::Worker
        )
    }

    pub fn is_alarm(&self) -> bool {
        self.urgency <= Urgency::Warning
    }
}

/// Returns the cluster's problems, with causes before their symptoms. Only an empty list is an all-clear.
pub fn assess(seen: &Observations<'_>) -> Vec<Problem> {
    let is_fault =
        |finding: &&Finding| finding.gates.iter().any(|gate| !MAINTENANCE_ONLY_CHECKS.contains(gate));
    let mut findings: Vec<&Finding> = seen.findings.iter().filter(is_fault).collect();
    // The limit must not let expected findings displace others.
    findings.sort_by_cached_key(|finding| {
        seen.node_of(finding).is_some_and(|node| seen.expected_activity(&node).is_some())
    });
    let omitted = findings.len().saturating_sub(MAX_FINDINGS);
    findings.truncate(MAX_FINDINGS);

    let mut problems = sources::problems(seen);
    problems.extend(nodes::problems(seen, &findings));
    problems.extend(members::unobservable(seen, &problems));
    for finding in findings.into_iter().filter(|finding| finding.nodes.is_empty()) {
        let node = seen.node_of(finding);
        match problems.iter_mut().find(|problem| explains(problem, finding, node.as_ref())) {
            Some(cause) if cause.offender.as_ref() == Some(&finding.offender) => {}
            Some(cause) => cause.details.push(describe(&finding.offender)),
            None => problems.push(problem_of(seen, finding, node)),
        }
    }
    add_differences(seen, &mut problems);
    if omitted > 0 {
        let text = format!("{omitted} more findings; to list them, run {}", crate::cmd!("pitstop check"));
        problems.push(Problem::new(ProblemKind::MissingData, Urgency::Pending, text));
    }

    problems.sort_by_key(|problem| {
        (problem.urgency.max(Urgency::Warning), problem.kind, problem.urgency, !is_of_etcd_pod(problem))
    });
    problems
}

/// Shows with a broken API server how its flags differ from those of its siblings. Alone, that is no fault.
fn add_differences(seen: &Observations<'_>, problems: &mut [Problem]) {
    let drift = seen.findings.iter().filter(|finding| finding.gates.contains(&GateId::ControlPlanesAlike));
    for difference in drift.map(|finding| &finding.offender) {
        let is_broken = |node: &NodeName| {
            let log = seen.chains.get(node).and_then(|chain| chain.broken()?.log.as_ref());
            log.is_some_and(|log| log.name() == difference.name)
        };
        for problem in problems.iter_mut() {
            let is_its_pod =
                problem.offender.as_ref().is_some_and(|it| it.name.starts_with(&difference.name));
            if is_its_pod || (problem.is_of_nodes() && problem.nodes.iter().any(is_broken)) {
                problem.details.insert(0, difference.describe());
            }
        }
    }
}

/// Without etcd's certificates, a member's static pod is the only evidence that quorum is at risk.
fn is_of_etcd_pod(problem: &Problem) -> bool {
    let Some(offender) = &problem.offender else { return false };
    problem.nodes.iter().any(|node| offender.name.strip_prefix("etcd-") == Some(node.as_str()))
}

fn explains(problem: &Problem, finding: &Finding, node: Option<&NodeName>) -> bool {
    match problem.kind {
        ProblemKind::Isolated | ProblemKind::QuorumLost | ProblemKind::EtcdFull => {
            finding.offender.kind.is_etcd()
        }
        ProblemKind::ControlPlaneComponent | ProblemKind::ControlPlaneNode | ProblemKind::Worker => {
            node.is_some_and(|node| problem.nodes.contains(node))
        }
        ProblemKind::Unobservable => {
            finding.offender.kind == OffenderKind::EtcdMember
                && node.is_some_and(|node| problem.nodes.contains(node))
        }
        ProblemKind::ApiEndpoint
        | ProblemKind::ApiUnavailable
        | ProblemKind::Other
        | ProblemKind::Update
        | ProblemKind::MissingData => false,
    }
}

fn problem_of(seen: &Observations<'_>, finding: &Finding, node: Option<NodeName>) -> Problem {
    let offender = &finding.offender;
    let grace = if finding.gates.contains(&GateId::Applications) { APPLICATION_GRACE } else { STARTUP_GRACE };
    let is_new = offender.since.is_some_and(|since| seen.now.since(since) < grace);
    let is_endpoint = offender.kind == OffenderKind::ApiEndpoint;

    // A virtual IP or a lease takes a moment to move away from a node that is being serviced.
    let is_of_control_plane =
        finding.gates.iter().any(|gate| matches!(gate, GateId::Api | GateId::ApiEndpoints | GateId::Leaders));
    let is_static = finding.gates.contains(&GateId::StaticPods);
    let urgency = if node.as_ref().is_some_and(|node| seen.expected_activity(node).is_some()) {
        Urgency::Expected
    } else if is_of_control_plane && node.is_none() && sources::serviced_control_plane(seen).is_some() {
        Urgency::Pending
    } else if offender.kind == OffenderKind::EtcdCluster || is_endpoint {
        Urgency::Critical
    } else if (offender.kind == OffenderKind::Pod || offender.pod.is_some()) && is_new && !is_static {
        Urgency::Pending
    } else {
        Urgency::Warning
    };

    let is_on_host = is_static
        || matches!(offender.kind, OffenderKind::Node | OffenderKind::Lease | OffenderKind::ApiServer);
    Problem {
        nodes: if is_on_host { node.into_iter().collect() } else { Vec::new() },
        details: offender.event.iter().chain(&offender.log).cloned().collect(),
        next_steps: offender.hint.iter().cloned().collect(),
        offender: Some(offender.clone()),
        ..Problem::new(
            if is_endpoint { ProblemKind::ApiEndpoint } else { ProblemKind::Other },
            urgency,
            // The finding of a lease states its age.
            describe(offender)
                + &seen.duration_since(if offender.kind == OffenderKind::Lease {
                    None
                } else {
                    offender.since
                }),
        )
    }
}

fn describe(offender: &Offender) -> String {
    match &offender.kind {
        OffenderKind::EtcdMember => format!("etcd on {}", offender.describe()),
        OffenderKind::ApiEndpoint => format!("API endpoint {}", offender.describe()),
        OffenderKind::ApiServer => format!("API server {}", offender.describe()),
        OffenderKind::Node
        | OffenderKind::EtcdCluster
        | OffenderKind::EtcdAlarm
        | OffenderKind::StaticPod
        | OffenderKind::Pod => offender.describe(),
        kind => format!("{kind} {}", offender.describe()),
    }
}

impl Observations<'_> {
    fn state(&self, source: Source) -> SourceState {
        SourceState::new(self.sources.get(&source), self.now)
    }

    fn duration_since(&self, since: Option<Stamp>) -> String {
        crate::base::text::prefixed(
            " for ",
            since.map(|since| crate::base::time::format_rounded(self.now.since(since))),
        )
    }

    /// Returns the work that explains an outage of `node`, unless it is overdue or a component is known to be
    /// broken.
    pub fn expected_activity(&self, node: &NodeName) -> Option<&'static str> {
        let Service::OnTime(activity) = (self.service)(node)? else { return None };
        self.chains.get(node).is_none_or(|chain| chain.broken().is_none()).then_some(activity)
    }

    fn node_of(&self, finding: &Finding) -> Option<NodeName> {
        let offender = &finding.offender;
        match &offender.kind {
            OffenderKind::Node | OffenderKind::Lease if offender.node.is_none() => {
                Some(NodeName::from(offender.name.as_str()))
                    .filter(|name| self.cluster.nodes.contains_key(name))
            }
            OffenderKind::EtcdMember => {
                // A replacement can have renamed the member since the finding was made.
                let named = NodeName::from(offender.name.as_str());
                let mut members = self.cluster.etcd.as_ref()?.all_members();
                members
                    .find(|member| member.label() == offender.name || member.node.as_ref() == Some(&named))?
                    .node
                    .clone()
            }
            _ => offender.node.clone(),
        }
    }

    /// Returns why the final check would not let `node` go down now, as far as the observations show it.
    pub fn obstacle_to_disrupting(&self, node: &NodeName) -> Option<String> {
        let cluster = self.cluster;
        if let Some(down) = cluster.unready_control_plane(node) {
            return Some(format!("control-plane node {} is not Ready", down.name));
        }
        if let Some(other) = cluster.control_planes().find(|row| row.name != *node && row.is_reboot_pending) {
            return Some(format!("control-plane node {} has a pending reboot", other.name));
        }
        if cluster.hosts_control_plane_or_etcd(node)
            && let Some(problem) = self.current_etcd().and_then(|etcd| etcd.unreliable_peer(node))
        {
            return Some(problem);
        }
        self.state(Source::Api).is_lost().then(|| "the API server does not respond".to_owned())
    }

    /// Returns why the preflight of a reboot of `node` would fail, as far as the observations show it.
    pub fn obstacle_to_starting(&self, node: &NodeName) -> Option<String> {
        let hosts_etcd = self.cluster.hosts_control_plane_or_etcd(node);
        let applies = |gate: &GateId| match gate {
            GateId::ControlPlanes | GateId::StaticPods | GateId::Leaders | GateId::ApiEndpoints => true,
            GateId::EtcdHealthy | GateId::EtcdQuorum => hosts_etcd,
            _ => false,
        };

        let blocks = |finding: &&Finding| {
            finding.offender.kind == OffenderKind::EtcdAlarm || finding.gates.iter().any(applies)
        };
        let first = self
            .findings
            .iter()
            .filter(blocks)
            .find(|finding| self.node_of(finding).as_ref() != Some(node))?;
        Some(describe(&first.offender))
    }

    /// Returns the view of etcd, unless it is outdated or no member has responded.
    fn current_etcd(&self) -> Option<&crate::cluster::etcd::EtcdView> {
        self.cluster
            .etcd
            .as_ref()
            .filter(|etcd| !etcd.is_unreachable() && !self.state(Source::Etcd).is_lost())
    }
}

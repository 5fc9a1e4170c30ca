//! Derives the display state of nodes, data sources and the etcd quorum.
//!
//! The table, header, sorting and filtering all share these states.

use crate::model::Model;
use crate::widgets::cell::Tone;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::Quorum;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::{
    EtcdView, NodeName, NodeRow, Readiness, RunState, RunView, Source, Stamp, StepKind, StepState, StepView,
};
use std::time::Duration;

/// The age at which a node's heartbeat is shown as overdue.
///
/// The kubelet renews its lease every 10s. The node controller marks the node Unknown after 40s
/// (`--node-monitor-grace-period`, 50s since v1.32).
const STALE_HEARTBEAT_AGE: Duration = Duration::from_secs(25);

/// The display state of a node, ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodePhase {
    /// The node has been NotReady since the given time, if known.
    NotReady(Option<Stamp>),
    /// The kubelet has stopped reporting. Holds the time of its last heartbeat, if known.
    Unknown(Option<Stamp>),
    /// A run has been rebooting the node since the given time.
    Rebooting(Stamp),
    /// One of this console's runs has evicted `done` of `total` pods. `total` is 0 until it is known.
    Draining {
        done: u64,
        total: u64,
    },
    /// The node has just registered, and has not been Ready yet.
    Starting,
    /// The node is Ready but unschedulable.
    Cordoned,
    Ready,
}

impl NodePhase {
    /// Returns the text shown in the node table.
    pub fn label(self) -> &'static str {
        match self {
            Self::NotReady(_) => "NotReady",
            Self::Unknown(_) => "Unknown",
            Self::Rebooting(_) => "Rebooting",
            Self::Draining { .. } => "Draining",
            Self::Starting => "Starting",
            Self::Cordoned => "Cordoned",
            Self::Ready => "Ready",
        }
    }

    /// Returns `true` if the node is NotReady or Unknown.
    pub fn is_down(self) -> bool {
        matches!(self, Self::NotReady(_) | Self::Unknown(_))
    }

    /// Returns the key for sorting by state, where 0 is the most severe.
    pub fn sort_rank(self) -> u8 {
        match self {
            Self::NotReady(_) => 0,
            Self::Unknown(_) => 1,
            Self::Rebooting(_) => 2,
            Self::Draining { .. } => 3,
            Self::Starting | Self::Cordoned => 4,
            Self::Ready => 5,
        }
    }
}

/// Returns the display state of a node. A drain or reboot in progress takes precedence over the node's
/// status.
pub fn node_phase(model: &Model, row: &NodeRow) -> NodePhase {
    // A roll can span thousands of nodes, but it cordons those that it works on.
    let may_be_serviced = |run: &&RunView| run.roll.is_none() || row.cordoned || !row.is_ready();
    let run = model.live_runs().filter(may_be_serviced).find(|run| run.nodes.contains(&row.name));
    match run.and_then(|run| phase_from_run(run, &row.name)) {
        Some(NodePhase::Rebooting(since)) if planned_outage(model, &row.name).is_none() => {
            return NodePhase::Unknown(Some(since));
        }
        Some(phase) => return phase,
        None => {}
    }

    match row.readiness {
        Readiness::NotReady if row.is_starting(model.now) => NodePhase::Starting,
        Readiness::NotReady => NodePhase::NotReady(row.ready_since),
        Readiness::Unknown => NodePhase::Unknown(row.heartbeat.or(row.ready_since)),
        Readiness::Ready if row.cordoned => NodePhase::Cordoned,
        Readiness::Ready => NodePhase::Ready,
    }
}

/// Returns the phase implied by the step that `run` is executing on `node`, if any.
fn phase_from_run(run: &RunView, node: &NodeName) -> Option<NodePhase> {
    if let Some(roll) = &run.roll {
        let node_run = roll.node_runs.iter().find(|node_run| node_run.node == *node)?;
        return phase_from_run(node_run.child.as_deref()?, node);
    }
    if run.state != RunState::Running {
        return None;
    }

    let applies_to_node = |view: &&StepView| view.step.node.as_ref().is_none_or(|name| name == node);
    let running = run.steps.iter().filter(applies_to_node).find_map(|view| match view.state {
        StepState::Running(since) => Some((view, since)),
        _ => None,
    });
    let (view, since) = running?;

    match view.step.kind {
        StepKind::Drain => {
            let progress = view.progress.as_ref();
            let count = |get: fn(&pitstop_domain::run::progress::Progress) -> Option<u64>| {
                progress.and_then(get).unwrap_or(0)
            };
            Some(NodePhase::Draining { done: count(|p| p.done), total: count(|p| p.total) })
        }
        StepKind::Reboot if !view.request_sent => None,
        StepKind::Reboot | StepKind::Down | StepKind::Back => {
            let earlier_steps: Duration = run
                .steps
                .iter()
                .filter(applies_to_node)
                .filter(|view| matches!(view.step.kind, StepKind::Reboot | StepKind::Down))
                .filter_map(|view| match view.state {
                    StepState::Ended(_, took) => Some(took),
                    _ => None,
                })
                .sum();
            let earlier_steps = i64::try_from(earlier_steps.as_millis()).unwrap_or(0);
            Some(NodePhase::Rebooting(Stamp(since.0.saturating_sub(earlier_steps))))
        }
        _ => None,
    }
}

/// Describes the work that explains an outage of `node`, such as `rebooting`, while that is on time.
pub fn planned_outage(model: &Model, node: &NodeName) -> Option<&'static str> {
    crate::status::alarm::with_observations(model, |seen| seen.expected_activity(node))
}

/// Returns whether no part of the cluster responds, which suggests a problem with this machine's own
/// connection.
pub fn is_isolated(model: &Model) -> bool {
    pitstop_domain::health::assessment::is_isolated(&model.known.cluster, &model.known.sources, model.now)
}

/// Returns the operation ID and index of the open run's current step, if it is running and has a timeout to
/// extend.
pub fn extendable_step(model: &Model) -> Option<(pitstop_domain::base::ids::OpId, usize)> {
    let run = model.open_run()?;
    let index = run.current()?;
    let view = run.steps.get(index)?;
    (matches!(view.state, StepState::Running(_)) && !view.step.timeout.is_zero()).then_some((run.op, index))
}

/// Returns when a node booted, preferring the time reported by its host if that is for the current boot ID.
pub fn boot_time(model: &Model, row: &NodeRow) -> Option<Stamp> {
    let facts = model.known.hosts.get(&row.name);
    let current_facts = facts.filter(|facts| row.boot_id.is_empty() || facts.boot_id == row.boot_id);
    current_facts.map(pitstop_domain::cluster::host::HostFacts::boot_time).or(row.booted)
}

/// Summarizes the etcd quorum. If no member responds, the summary includes the last known quorum.
pub fn describe_quorum(model: &Model) -> Option<String> {
    quorum_summary(model, true)
}

/// Describes the quorum, lagging members and the last known state. Without `with_prefix`, the leading `etcd`
/// is omitted.
pub fn quorum_summary(model: &Model, with_prefix: bool) -> Option<String> {
    let etcd = model.known.cluster.etcd.as_ref()?;
    let mut summary = etcd.summary(with_prefix)?;
    let lagging = count_lagging_members(etcd);
    if lagging > 0 {
        summary.push_str(&format!(", {lagging} lagging"));
    }

    let last_known = model.known.last_quorum.filter(|_| etcd.is_unreachable());
    Some(match last_known {
        None => summary,
        Some((quorum, at)) => {
            let age = format_duration(model.now.since(at));
            format!("{summary} (last known {}/{}, {age} ago)", quorum.healthy, quorum.voters)
        }
    })
}

fn count_lagging_members(etcd: &EtcdView) -> usize {
    etcd.all_members().filter(|member| member.health.is_healthy() && member.is_lagging()).count()
}

/// Returns the tone for the quorum summary, based on how many more members etcd can lose.
pub fn quorum_tone(model: &Model) -> Tone {
    let Some(etcd) = &model.known.cluster.etcd else { return Tone::Unknown };
    let margins = || etcd.clusters().map(|cluster| cluster.quorum().map(Quorum::margin));
    let is_stale = matches!(source_state(model, Source::Etcd), SourceState::Lost(_));
    match margins().flatten().min().flatten() {
        _ if is_stale || etcd.is_unreachable() || margins().any(|margin| margin.is_none()) => Tone::Unknown,
        None if etcd
            .clusters()
            .all(|cluster| !cluster.has_lost_quorum() && !cluster.has_responding_majority()) =>
        {
            Tone::Unknown
        }
        None => Tone::Bad,
        Some(0) => Tone::Warn,
        Some(_) if count_lagging_members(etcd) > 0 => Tone::Warn,
        Some(_) => Tone::Text,
    }
}

/// Returns the age of a Ready node's heartbeat if it is overdue.
///
/// Returns `None` unless the API connection is live, because the heartbeat may otherwise just not have been
/// observed.
pub fn overdue_heartbeat_age(model: &Model, row: &NodeRow) -> Option<Duration> {
    let SourceState::Live(_) = source_state(model, Source::Api) else { return None };
    let age = model.now.since(row.heartbeat?);
    (row.is_ready() && age >= STALE_HEARTBEAT_AGE).then_some(age)
}

/// Returns the current health of `source`.
pub fn source_state(model: &Model, source: Source) -> SourceState {
    SourceState::new(model.known.sources.get(&source), model.now)
}

//! Whether a pod that is not Ready will become so. Checks, forecasts, remedies and `watch` share this rule.

use super::apps::{recovery_timeout, unready_since};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::{PodPhase, PodRow};
use std::time::Duration;

/// How long a pod may take to start if nothing shows how long it usually does.
pub(crate) const STARTUP_LIMIT: Duration = Duration::from_mins(10);
/// A reboot restarts a container once.
const HARMLESS_RESTARTS: u32 = 1;
const FAILING_RESTARTS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodOutlook<'a> {
    Ready,
    /// Nothing has gone wrong. If the pod is still not Ready at this time, it is unexplained.
    Starting {
        until: Stamp,
    },
    /// The pod lacks only the node that is being drained.
    Displaced,
    Failing(Fault<'a>),
    Unexplained,
}

/// Why a pod will not become Ready unless something changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault<'a> {
    Finished,
    NodeNotReady(&'a NodeName),
    Unschedulable,
    /// A waiting reason, such as `CrashLoopBackOff`.
    Waiting(&'a str),
    Restarts(u32),
}

/// What the caller has observed besides the pod.
#[derive(Debug, Clone, Copy, Default)]
pub struct Surroundings<'a> {
    pub node: Option<&'a NodeRow>,
    pub usual_startup: Option<Duration>,
    /// Whether the scheduler would accept the pod on the node that is being drained.
    pub fits_drained_node: bool,
    /// Whether the pod's `NodeProspect` is worth waiting for.
    pub awaits_node: bool,
}

impl<'a> PodOutlook<'a> {
    pub fn of(pod: &'a PodRow, around: Surroundings<'a>, now: Stamp) -> Self {
        if pod.has_ready_condition {
            return Self::Ready;
        }
        match Fault::of(pod, around.node, now) {
            Some(Fault::Unschedulable) if around.awaits_node => {
                return Self::Starting { until: now.plus(crate::cluster::autoscaler::NODE_TIMEOUT) };
            }
            Some(Fault::Unschedulable) if around.fits_drained_node => return Self::Displaced,
            Some(fault) => return Self::Failing(fault),
            None => {}
        }

        let until = startup_deadline(pod, around.usual_startup, now);
        if pod.restarts <= HARMLESS_RESTARTS && now < until && !has_lost_readiness(pod) {
            Self::Starting { until }
        } else {
            Self::Unexplained
        }
    }

    pub fn is_starting(self) -> bool {
        matches!(self, Self::Starting { .. })
    }

    /// Returns whether neither time nor the end of the drain is expected to bring the pod back.
    pub fn is_broken(self) -> bool {
        matches!(self, Self::Failing(_) | Self::Unexplained)
    }
}

impl<'a> Fault<'a> {
    pub(super) fn of(pod: &'a PodRow, node: Option<&'a NodeRow>, now: Stamp) -> Option<Self> {
        if pod.is_finished() {
            return Some(Self::Finished);
        }
        if let Some(node) = node.filter(|node| !node.is_ready()) {
            return Some(Self::NodeNotReady(&node.name));
        }

        match pod.waiting.as_deref().and_then(|reason| reason.split([':', ' ']).next()) {
            None | Some("ContainerCreating" | "PodInitializing") => {}
            Some(_) if pod.awaits_readiness_gate() => {}
            Some("Unschedulable") if pod.is_nominated => {}
            Some("Unschedulable") => return Some(Self::Unschedulable),
            Some(code) => return Some(Self::Waiting(code)),
        }

        // The count covers the pod's whole life, so it does not explain a pod that was Ready a moment ago.
        let was_just_ready = pod.ready_changed.is_some() && is_newly_unready(pod, now);
        (pod.restarts >= FAILING_RESTARTS && !was_just_ready).then_some(Self::Restarts(pod.restarts))
    }
}

fn startup_deadline(pod: &PodRow, usual_startup: Option<Duration>, now: Stamp) -> Stamp {
    let allowed = usual_startup.map_or(STARTUP_LIMIT, recovery_timeout).min(STARTUP_LIMIT);
    pod.starting_since().unwrap_or(now).plus(allowed)
}

/// Returns whether a pod has visibly failed on its node. One that is starting or has no node has not.
pub fn has_failed(pod: &PodRow, usual_startup: Option<Duration>, now: Stamp) -> bool {
    if pod.is_crashing(now) {
        return true;
    }
    if pod.has_ready_condition || pod.node.is_none() {
        return false;
    }

    pod.container_error().is_some()
        || has_lost_readiness(pod)
        || now >= startup_deadline(pod, usual_startup, now)
}

/// Returns whether an unready pod was Ready after its containers last started.
pub fn has_lost_readiness(pod: &PodRow) -> bool {
    // The condition of a pod that was never Ready is older than its containers. The times have whole seconds.
    let ran_first = |(lost, started): (Stamp, Stamp)| lost.since(started).as_secs() > 1;
    // If one of several containers restarts, the others are older than the loss.
    !pod.has_ready_condition
        && pod.crash.is_none()
        && pod.ready_changed.zip(pod.started).is_some_and(ran_first)
}

/// Returns whether a starting pod may be waiting for a person, so that its recovery must not be promised.
pub fn is_start_in_doubt(pod: &PodRow, now: Stamp) -> bool {
    let running_since = pod.started.or(pod.ready_changed.filter(|_| pod.phase == PodPhase::Running));
    pod.restarts > 0 || running_since.is_some_and(|at| now.since(at) > Duration::from_mins(1))
}

/// Returns whether even a pod that starts at once could still be recovering.
pub fn is_newly_unready(pod: &PodRow, now: Stamp) -> bool {
    unready_since(pod).is_none_or(|since| now.since(since) <= recovery_timeout(Duration::ZERO))
}

/// Completes the sentence "the pod is".
impl std::fmt::Display for Fault<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Finished => write!(f, "terminated"),
            Self::NodeNotReady(node) => write!(f, "not Ready (node {node} is not Ready)"),
            Self::Unschedulable => write!(f, "Pending (unschedulable)"),
            Self::Waiting(code) => write!(f, "not Ready ({code})"),
            Self::Restarts(count) => write!(f, "not Ready after {count} restarts"),
        }
    }
}

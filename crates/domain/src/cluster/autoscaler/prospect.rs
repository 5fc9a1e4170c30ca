//! Whether a node is coming for an unschedulable pod. Drains, remedies, checks and `watch` share this rule.

use super::{
    Autoscaling, DECISION_TIME, MAX_STATUS_AGE, NODE_TIMEOUT, NodeAutoscaler, PodEvents, ScaleUp, Statement,
};
use crate::base::offender::Offender;
use crate::base::shared::Shared;
use crate::base::table::Table;
use crate::base::text::{abbreviate, join};
use crate::base::time::{Stamp, format_duration};
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{VolumeRow, needs_existing_node};
use crate::cluster::state::ClusterState;
use std::time::Duration;

/// For how long an Event shows that its autoscaler runs. Kubernetes keeps it about as long.
const MAX_EVENT_AGE: Duration = Duration::from_hours(1);
/// How long a new node may be Ready before it accepts pods, as while its network plugin removes a taint.
const ARRIVAL_TIME: Duration = Duration::from_mins(1);
/// By default, Cluster Autoscaler ignores the pods below this priority.
const LOWEST_SCALED_PRIORITY: i32 = -10;
/// The words with which the autoscalers blame a maximum. They only select the advice.
const LIMIT_PHRASES: [&str; 3] = ["max node group size reached", "exceed limits", "exceeds limit"];

/// What an autoscaler does for an unschedulable pod. Variants are ordered from most to least promising.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeProspect {
    /// A node was requested this long ago.
    Coming(Duration),
    /// The autoscaler runs, and has not had the time to decide.
    Undecided(NodeAutoscaler),
    /// A node was requested, and will not come.
    Failed(Denial),
    Refused(Denial),
    /// No autoscaler is visible, or no new node could take the pod.
    Absent,
}

/// Why no node is coming.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    pub reason: String,
    /// What lifts the limit, in the imperative.
    pub advice: String,
    /// The command that shows the details.
    pub command: String,
}

impl NodeProspect {
    /// Returns whether the pod is worth waiting for.
    pub fn is_awaited(&self) -> bool {
        matches!(self, Self::Coming(_) | Self::Undecided(_))
    }

    pub fn denial(&self) -> Option<&Denial> {
        match self {
            Self::Failed(denial) | Self::Refused(denial) => Some(denial),
            Self::Coming(_) | Self::Undecided(_) | Self::Absent => None,
        }
    }

    /// Describes the prospect of `subject`, or returns `None` if no autoscaler is involved.
    pub fn describe(&self, subject: impl std::fmt::Display) -> Option<String> {
        Some(match self {
            Self::Coming(age) => {
                format!("a node is coming for {subject} (requested {} ago)", format_duration(*age))
            }
            Self::Undecided(autoscaler) => format!("{autoscaler} may add a node for {subject}"),
            Self::Failed(denial) | Self::Refused(denial) => {
                format!("no node is coming for {subject} ({})", denial.reason)
            }
            Self::Absent => return None,
        })
    }

    /// Adds the prospect to the offender that blames its pod, and replaces the hint.
    pub fn explain(&self, offender: Offender) -> Offender {
        explain(offender, self.describe("it"), self.denial())
    }
}

pub(super) fn explain(mut offender: Offender, text: Option<String>, denial: Option<&Denial>) -> Offender {
    let Some(text) = text else { return offender };
    offender.what += &format!("; {text}");
    offender.hint(match denial {
        Some(Denial { advice, command, .. }) => format!("{advice}: {command}"),
        None => "wait for the new node".to_owned(),
    })
}

/// What one autoscaler is doing, whichever pod caused it.
#[derive(Debug, Clone)]
struct Activity {
    autoscaler: NodeAutoscaler,
    is_live: bool,
    /// Whether its scale-ups can be read, and need not be inferred from Events.
    is_published: bool,
    /// When the newest scale-up in progress began. It is 0 if that is not stated.
    scale_up: Option<Stamp>,
    failure: Option<Statement>,
    /// Describes a node group that is not tried for now.
    backoff: Option<String>,
}

impl Activity {
    fn of(autoscaler: NodeAutoscaler, reading: &Autoscaling, nodes: &Table<NodeRow>) -> Self {
        let events = reading.events.get(&autoscaler);
        let last_seen =
            events.and_then(|it| it.last_seen).filter(|at| reading.at.since(*at) <= MAX_EVENT_AGE);
        let has_nodes = || nodes.values().any(|node| autoscaler.has_created(node));
        let mut failure = events.and_then(|it| it.failure.clone());
        let mut backoff = None;
        let mut scale_up = None;

        let (is_live, is_published) = match autoscaler {
            NodeAutoscaler::Karpenter => {
                for claim in reading.claims.iter().flatten() {
                    failure = failure.max(claim.failure.clone());
                    if claim.failure.is_none() && reading.at.since(claim.created) <= NODE_TIMEOUT {
                        scale_up = scale_up.max(Some(claim.created));
                    }
                }
                let is_live = match &reading.pools {
                    Some(pools) => !pools.is_empty(),
                    None => last_seen.is_some() || has_nodes(),
                };
                (is_live, reading.claims.is_some())
            }
            NodeAutoscaler::ClusterAutoscaler if reading.fresh_status().is_some() => {
                for group in reading.groups() {
                    if let ScaleUp::InProgress(since) = group.scale_up {
                        scale_up = scale_up.max(Some(since.unwrap_or_default()));
                    }
                }
                backoff = reading.describe_backoff();
                (true, true)
            }
            NodeAutoscaler::ClusterAutoscaler => {
                // A request is open until a node joins, or it fails.
                scale_up = events.and_then(|it| it.last_request).filter(|requested| {
                    reading.at.since(*requested) <= NODE_TIMEOUT
                        && failure.as_ref().is_none_or(|failure| failure.at < *requested)
                        && nodes.values().all(|node| node.created < Some(*requested))
                });
                // Events from before a status went stale are those of the autoscaler that has stopped.
                let stopped =
                    reading.status.as_ref().and_then(|it| it.updated).map(|at| at.plus(MAX_STATUS_AGE));
                (last_seen > stopped || has_nodes(), false)
            }
        };
        Self { autoscaler, is_live, is_published, scale_up, failure, backoff }
    }
}

/// A node that has registered recently.
#[derive(Debug, Clone, Copy)]
struct Arrival {
    created: Stamp,
    ready_since: Option<Stamp>,
}

/// Judges the unschedulable pods of one cluster. The default knows no autoscaler.
#[derive(Debug, Clone, Default)]
pub struct Prospects {
    reading: Shared<Autoscaling>,
    activities: Vec<Activity>,
    arrivals: Vec<Arrival>,
    volumes: Table<VolumeRow>,
}

impl ClusterState {
    /// Returns the prospect of one pod. For many pods, [`Prospects`] is cheaper.
    pub fn node_prospect(&self, pod: &PodRow) -> NodeProspect {
        if pod.unschedulable_reason().is_none() {
            return NodeProspect::Absent;
        }
        Prospects::new(self).of(pod)
    }
}

impl Prospects {
    pub fn new(cluster: &ClusterState) -> Self {
        let Some(reading) = &cluster.autoscaling else { return Self::default() };
        let arrival = |node: &NodeRow| {
            let created = node.created.filter(|created| reading.at.since(*created) <= NODE_TIMEOUT)?;
            let ready_since = node.is_ready().then(|| node.ready_since.unwrap_or(created));
            let has_arrived = ready_since.is_some_and(|since| reading.at.since(since) > ARRIVAL_TIME);
            (!has_arrived && !node.cordoned).then_some(Arrival { created, ready_since })
        };

        Self {
            reading: reading.clone(),
            activities: NodeAutoscaler::ALL.map(|it| Activity::of(it, reading, &cluster.nodes)).into(),
            arrivals: cluster.nodes.values().filter_map(arrival).collect(),
            volumes: cluster.volumes.clone(),
        }
    }

    /// Returns whether the pod is unschedulable, and a new node could be the cure.
    pub fn could_use_new_node(&self, pod: &PodRow) -> bool {
        pod.unschedulable_reason().is_some()
            && pod.deleting.is_none()
            && !needs_existing_node(pod, self.volumes.values())
    }

    pub fn of(&self, pod: &PodRow) -> NodeProspect {
        if !self.could_use_new_node(pod) {
            return NodeProspect::Absent;
        }
        // If both run, each refuses the pods of the other.
        self.activities.iter().map(|activity| self.judge(pod, activity)).min().unwrap_or(NodeProspect::Absent)
    }

    fn judge(&self, pod: &PodRow, activity: &Activity) -> NodeProspect {
        let none = PodEvents::default();
        let events = self.reading.events.get(&activity.autoscaler);
        let own = events.and_then(|events| events.pods.get(&pod.key.uid)).unwrap_or(&none);
        let created = pod.created.unwrap_or(self.reading.at);

        // A node that was Ready before the pod existed has no room for it.
        let arrivals = self.arrivals.iter().filter(|it| it.ready_since.is_none_or(|since| since >= created));
        let growing_since = activity.scale_up.or(arrivals.map(|it| it.created).max());
        let failure = own.failure.as_ref().max(activity.failure.as_ref());
        if own.first_request.is_some() {
            return self.judge_request(own, activity, growing_since, failure);
        }

        // The pod may have been counting on a node that was requested for another one.
        let failure = failure.filter(|it| it.at >= created && it.at.since(created) <= NODE_TIMEOUT);
        if let Some(refusal) = &own.refusal {
            let denial = self.denial(activity, failure, Some(refusal));
            return if failure.is_some() {
                NodeProspect::Failed(denial)
            } else {
                NodeProspect::Refused(denial)
            };
        }
        if !activity.is_live {
            return NodeProspect::Absent;
        }

        // Cluster Autoscaler writes no Event for a pod that fits a node that it has already requested.
        let is_ignored =
            activity.autoscaler == NodeAutoscaler::ClusterAutoscaler && pod.priority < LOWEST_SCALED_PRIORITY;
        if let Some(since) = growing_since.filter(|_| !is_ignored) {
            return self.coming(activity, since.max(created));
        }

        // A reading that did not look for a request is no evidence that there is none.
        let is_early = self.reading.at.since(failure.map_or(created, |it| it.at)) < DECISION_TIME;
        if is_early || self.reading.omits_decisions {
            return NodeProspect::Undecided(activity.autoscaler);
        }
        let denial = self.denial(activity, failure, None);
        if failure.is_some() { NodeProspect::Failed(denial) } else { NodeProspect::Refused(denial) }
    }

    /// Judges a pod for which the autoscaler has requested a node.
    fn judge_request(
        &self,
        own: &PodEvents,
        activity: &Activity,
        growing_since: Option<Stamp>,
        failure: Option<&Statement>,
    ) -> NodeProspect {
        let first = own.first_request.unwrap_or_default();
        let last = own.last_request.unwrap_or(first);
        let refusal = own.refusal.as_ref().filter(|refusal| refusal.at > last);

        // Karpenter keeps nominating a pod for a NodeClaim that fails, so a published failure outlasts that.
        let relevant_from = if activity.is_published { first } else { last };
        let backoff = activity.backoff.clone().map(|text| Statement { at: last, text });
        let failure = failure.filter(|it| it.at >= relevant_from).or(backoff.as_ref());

        // After a failure, it tries another node group. The pod's Event is then often suppressed as a repeat.
        let is_growing = growing_since.is_some_and(|since| refusal.is_none_or(|refusal| since > refusal.at));
        // Karpenter keeps a NodeClaim for each node that is coming.
        let is_withdrawn = activity.autoscaler == NodeAutoscaler::Karpenter
            && activity.is_published
            && self.reading.at.since(last) > DECISION_TIME;
        match (failure, refusal) {
            _ if is_growing => self.coming(activity, first),
            (None, None) if is_withdrawn => NodeProspect::Failed(Denial {
                reason: "Karpenter has no NodeClaim in progress".to_owned(),
                ..self.denial(activity, None, None)
            }),
            (None, None) => self.coming(activity, first),
            (Some(failure), None) if self.reading.at.since(failure.at) < DECISION_TIME => {
                NodeProspect::Undecided(activity.autoscaler)
            }
            (failure, refusal) => NodeProspect::Failed(self.denial(activity, failure, refusal)),
        }
    }

    fn coming(&self, activity: &Activity, requested: Stamp) -> NodeProspect {
        let age = Duration::from_secs(self.reading.at.since(requested).as_secs());
        if age <= NODE_TIMEOUT {
            return NodeProspect::Coming(age);
        }
        NodeProspect::Failed(Denial {
            reason: format!("{} requested one {} ago", activity.autoscaler, format_duration(age)),
            advice: "find out why the new node has not joined".to_owned(),
            command: self.reading.status_command(activity.autoscaler),
        })
    }

    fn denial(
        &self,
        activity: &Activity,
        failure: Option<&Statement>,
        refusal: Option<&Statement>,
    ) -> Denial {
        let autoscaler = activity.autoscaler;
        let quotes = join(failure.iter().chain(&refusal).map(|it| format!("\"{}\"", it.text)), " and ");
        let reason = if quotes.is_empty() {
            format!("{autoscaler} has requested none within {}", format_duration(DECISION_TIME))
        } else {
            format!("{autoscaler} reports {quotes}")
        };

        let is_at_limit = match refusal {
            Some(refusal) => LIMIT_PHRASES.iter().any(|phrase| refusal.text.contains(phrase)),
            None => failure.is_none() && self.reading.is_full(autoscaler),
        };
        let advice = if failure.is_some() || !is_at_limit && activity.backoff.is_some() {
            "fix the cause of the failed scale-up, or add a node".to_owned()
        } else if is_at_limit {
            self.reading.advise_on_maximum(autoscaler)
        } else {
            format!("uncordon or add a node that fits the pod, since {autoscaler} adds none")
        };
        Denial { reason, advice, command: self.reading.status_command(autoscaler) }
    }
}

impl Autoscaling {
    pub(super) fn advise_on_maximum(&self, autoscaler: NodeAutoscaler) -> String {
        let noun = autoscaler.pool_noun();
        let limit = match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => "maximum size",
            NodeAutoscaler::Karpenter => "limits",
        };
        match &self.full_pools(autoscaler)[..] {
            [] => format!("raise the {limit} of the pod's {noun}"),
            [only] => format!("raise the {limit} of {noun} {only}"),
            several => format!("raise the {limit} of the pod's {noun} (of {})", abbreviate(several, 3)),
        }
    }
}

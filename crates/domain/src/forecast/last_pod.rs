//! Decides whether an application's last Ready pod may leave its node.
//!
//! The forecast applies this rule to its simulated pods. The drain runs that forecast again on fresh state, and
//! follows its rulings. A pod that `--surge` protects never gets here.

use crate::base::ids::{NodeName, PodKey};
use crate::base::time::Stamp;
use crate::cluster::local_volume::LocalVolume;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::cluster::workload::replica::Replica;
use crate::forecast::options::DrainOptions;
use serde::{Deserialize, Serialize};

/// Returns the application whose last pod the rule protects. A placeholder serves nothing, and the pod of a
/// DaemonSet or of a storage operator serves only its node.
pub fn protected_app(pod: &PodRow) -> Option<Application> {
    if pod.is_placeholder() || pod.is_node_agent() {
        return None;
    }
    Application::from_pod(pod)
}

/// Returns whether `other` belongs to the same application as `pod`, which is of the same namespace.
pub fn is_replica_of(other: &PodRow, pod: &PodRow) -> bool {
    let (Some(its), Some(own)) = (&other.owner, &pod.owner) else { return false };
    if its.uid == own.uid {
        return true;
    }
    // The ReplicaSets of a Deployment differ only in the end of their names, which is quicker to compare.
    let stem = |name: &str| name.rfind('-').unwrap_or(name.len());
    its.name.get(..stem(&its.name)) == own.name.get(..stem(&own.name))
        && its.kind == own.kind
        && other.workload() == pod.workload()
}

/// Returns whether `pod` is the only replica of its application, among `neighbors` of its namespace. The one
/// pod that a rollout has added is no second replica.
pub fn is_single<'a>(pod: &PodRow, neighbors: impl Iterator<Item = &'a PodRow>) -> bool {
    // A StatefulSet creates the replacement only when the old pod is gone.
    let is_counted =
        |other: &PodRow| other.is_active() || (!other.is_finished() && other.owner_kind() == "StatefulSet");
    let mut others =
        neighbors.filter(|other| other.key != pod.key && is_counted(other) && is_replica_of(other, pod));
    others.next().is_none_or(|other| other.owner != pod.owner && !other.has_ready_condition)
        && others.next().is_none()
}

/// Returns whether a PDB answers for the application of the Ready `pod`, so that the rule does not apply.
/// `neighbors` returns at least its replicas and its PDBs' pods, and `is_drained` selects the nodes whose pods do not stay.
pub fn is_left_to_budget<'a, I: Iterator<Item = &'a PodRow>>(
    pod: &PodRow,
    neighbors: impl Fn() -> I,
    cluster: &ClusterState,
    options: &DrainOptions,
    now: Stamp,
    is_drained: impl Fn(&NodeName) -> bool,
) -> bool {
    cluster.budgets_covering(pod).any(|budget| {
        // A PDB counts a pod that keeps crashing whenever that is Ready, and then lets a healthy one go.
        let is_miscounted = |other: &PodRow| {
            (other.has_ready_condition || budget.allowed > 0)
                && Replica::of(other, now) == Replica::Flapping
                && budget.covers(other)
        };
        if pod.is_spare(now) && neighbors().any(is_miscounted) {
            return false;
        }

        let serves = |other: &&PodRow| other.is_spare(now) && budget.covers(other);
        let mut strangers = neighbors().filter(serves).filter(|other| !is_replica_of(other, pod)).peekable();
        if strangers.peek().is_none() {
            // The PDB refuses the eviction of the last pod.
            return budget.desired > 0 && !options.disable_eviction;
        }
        // Several single replicas can form one service, as Rook's monitors do.
        strangers.any(|other| other.node.as_ref().is_some_and(|node| !is_drained(node)))
            && is_single(pod, neighbors())
    })
}

/// Where the replacement of a last pod would run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// It fits a node that exists, beside the other replacements.
    Existing,
    /// It needs a node that an autoscaler with headroom is assumed to add.
    NewNode,
    /// No other node could run it, however much capacity that had.
    OnlyHere,
    /// Other nodes could run it, but none does now.
    Lacking,
}

/// What is known about the last Ready pod of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastPod {
    pub is_single: bool,
    /// Whether it is the autoscaler itself, which adds no node while it is down.
    pub is_autoscaler: bool,
    pub place: Place,
    /// Whether its replacement would have a revision that no Ready pod runs.
    pub is_untested: bool,
    /// Whether another replica is starting, or is about to get a node.
    pub is_replica_coming: bool,
    /// Whether another pod has made the autoscaler add a node that this one could use.
    pub is_node_coming: bool,
}

/// What a drain does with the last Ready pod of an application.
///
/// Of the rulings of several scenarios, the latest in this list applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ruling {
    /// It stays until another replica is Ready.
    AwaitsReplica,
    /// It is evicted, and is down until its replacement is Ready.
    Moves,
    /// It stays until a new node has joined.
    AwaitsNode,
    /// It is evicted to request a node, and is down until that has joined.
    RequestsNode,
    /// It stays while another replica is starting. If that fails, it is stranded.
    StrandsLater,
    /// It is evicted, and is down until its node is back.
    Strands,
    /// It stays in some scenarios, and leaves in others.
    MayStay,
    /// It stays, and the drain stops.
    Stays,
}

impl LastPod {
    /// The first arm that fits applies.
    pub fn ruling(self) -> Ruling {
        match self.place {
            // Nothing would bring the working revision back, not even an uncordon.
            _ if self.is_untested && !self.is_replica_coming => Ruling::Stays,
            Place::Existing if self.is_single => Ruling::Moves,
            Place::NewNode | Place::Lacking if self.is_single && self.is_node_coming => Ruling::AwaitsNode,
            Place::NewNode if self.is_single && !self.is_autoscaler => Ruling::RequestsNode,
            Place::OnlyHere if self.is_replica_coming => Ruling::StrandsLater,
            Place::OnlyHere => Ruling::Strands,
            Place::Existing | Place::NewNode | Place::Lacking if self.is_replica_coming => {
                Ruling::AwaitsReplica
            }
            Place::Existing | Place::NewNode | Place::Lacking => Ruling::Stays,
        }
    }
}

impl Ruling {
    /// Returns whether the application may be down until its node is back.
    pub fn strands(self) -> bool {
        matches!(self, Self::Strands | Self::StrandsLater)
    }

    /// Returns whether the application may be down until a new node has joined. A node that another pod has
    /// requested can turn out to be full.
    pub fn may_request_node(self) -> bool {
        matches!(self, Self::RequestsNode | Self::AwaitsNode)
    }
}

/// The forecast for the last Ready pod of an application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastPodForecast {
    pub app: Application,
    pub ruling: Ruling,
    /// Set if the pod stays, or may.
    pub harm: Option<Harm>,
}

/// What an eviction would do to an application, which its user must accept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Harm {
    pub app: Application,
    /// Completes a sentence that starts with the application.
    pub effect: String,
    pub cause: String,
    /// What avoids it, in the imperative.
    pub advice: String,
    #[serde(default)]
    pub kind: HarmKind,
    /// The pod whose removal causes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodKey>,
}

/// What a [`Harm`] consists of. This limits what can accept it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HarmKind {
    /// An outage that more capacity would not avoid.
    #[default]
    Outage,
    /// An outage that ends once a node has capacity.
    LackOfRoom,
    /// The loss of these volumes.
    Volumes(Vec<LocalVolume>),
}

impl Harm {
    pub fn volumes(&self) -> &[LocalVolume] {
        match &self.kind {
            HarmKind::Volumes(volumes) => volumes,
            HarmKind::Outage | HarmKind::LackOfRoom => &[],
        }
    }

    /// Returns whether one of its volumes is classified as data.
    pub fn has_data(&self) -> bool {
        self.volumes().iter().any(LocalVolume::is_data)
    }

    /// Lists the paths of the volumes with data, or else of all.
    pub fn describe_paths(&self) -> String {
        let named = self.volumes().iter().filter(|volume| volume.is_data() || !self.has_data());
        crate::base::text::join(named.map(LocalVolume::describe), ", ")
    }
}

impl_display!(Harm, |harm| "{} {}: {}", harm.app.path(), harm.effect, harm.cause);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Stamp;
    use crate::cluster::budget::{self, Amount, BudgetConstraint};
    use crate::cluster::node;
    use crate::cluster::pod::sample_of;

    #[test]
    fn first_row_that_fits_applies() {
        use Place::{Existing, Lacking, NewNode, OnlyHere};
        use Ruling::{AwaitsNode, AwaitsReplica, Moves, RequestsNode, Stays, Strands, StrandsLater};
        // The rulings for a single replica, the same while a node is coming, the autoscaler's only pod, one of
        // several replicas, and the same while another is coming.
        let cases = [
            (Existing, [Moves, Moves, Moves, Stays, AwaitsReplica]),
            (NewNode, [RequestsNode, AwaitsNode, Stays, Stays, AwaitsReplica]),
            (OnlyHere, [Strands, Strands, Strands, Strands, StrandsLater]),
            (Lacking, [Stays, AwaitsNode, Stays, Stays, AwaitsReplica]),
        ];
        for (place, expected) in cases {
            let single = LastPod {
                is_single: true,
                is_autoscaler: false,
                place,
                is_untested: false,
                is_replica_coming: false,
                is_node_coming: false,
            };
            let several = LastPod { is_single: false, is_node_coming: true, ..single };
            let pods = [
                single,
                LastPod { is_node_coming: true, ..single },
                LastPod { is_autoscaler: true, ..single },
                several,
                LastPod { is_replica_coming: true, ..several },
            ];
            assert_eq!(pods.map(LastPod::ruling), expected, "{place:?}");
            assert_eq!(LastPod { is_untested: true, ..single }.ruling(), Stays);
        }
    }

    #[test]
    fn only_another_replica_of_its_own_makes_a_pod_one_of_several() {
        let pod = sample_of("shop", "web", "a");
        let replica = || PodRow { has_ready_condition: false, ..sample_of("shop", "web", "b") };
        let of_rollout = || {
            let mut pod = replica();
            pod.owner.as_mut().unwrap().uid = "newer".into();
            pod
        };
        let cases = [
            (vec![], true),
            (vec![replica()], false),
            (vec![PodRow { deleting: Some(Stamp(0)), ..replica() }], true),
            (vec![sample_of("shop", "other", "b")], true),
            (vec![of_rollout()], true),
            (vec![PodRow { has_ready_condition: true, ..of_rollout() }], false),
            (vec![of_rollout(), of_rollout()], false),
        ];
        for (others, expected) in cases {
            assert_eq!(is_single(&pod, others.iter().chain([&pod])), expected, "{others:?}");
        }
    }

    #[test]
    fn pdb_answers_for_its_only_application_and_for_a_single_replica_among_pods_that_stay() {
        let pod = sample_of("shop", "web", "a");
        let replica = PodRow { has_ready_condition: false, ..sample_of("shop", "web", "b") };
        let stranger = |node: &str| {
            let mut row = PodRow { node: Some(node.into()), ..sample_of("shop", "other", "c") };
            row.labels = pod.labels.clone();
            row
        };
        // The PDB's minimum, the other pods, and whether the pods are deleted instead of evicted.
        let cases = [
            (1, vec![], false, true),
            (0, vec![], false, false),
            (1, vec![], true, false),
            (1, vec![stranger("worker-2")], false, true),
            (1, vec![stranger("worker-1")], false, false),
            (0, vec![PodRow { has_ready_condition: false, ..stranger("worker-2") }], false, false),
            (1, vec![stranger("worker-2"), replica], false, false),
        ];
        for (index, (minimum, mut pods, disable_eviction, expected)) in cases.into_iter().enumerate() {
            pods.push(pod.clone());
            let budget = budget::sample(BudgetConstraint::MinAvailable(Amount::Pods(minimum)), 2, minimum, 2);
            let cluster = ClusterState::from_rows([node::sample()], pods.clone(), [budget]);
            let options = DrainOptions { disable_eviction, ..DrainOptions::default() };
            let is_left = is_left_to_budget(
                &pod,
                || pods.iter(),
                &cluster,
                &options,
                Stamp(0),
                |node| node.as_str() == "worker-1",
            );
            assert_eq!(is_left, expected, "{index}");
        }
    }
}

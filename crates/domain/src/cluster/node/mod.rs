//! The compact representation of a node that tables display and rules evaluate.

pub mod baseline;
pub mod condition;
pub mod drain_note;
pub mod load_balancer;
pub mod platform;
pub mod pool;
pub mod problem;
pub mod stated_config;
pub mod unknown;

use super::mark::NodeMark;
use super::scheduling::ResourceAmounts;
use crate::base::ids::{NodeName, RunId};
use crate::base::labels::Labels;
use crate::base::time::Stamp;
use condition::NodeCondition;
use load_balancer::{EXCLUDE_LABEL, EXCLUDED_BY_PITSTOP};
use serde::{Deserialize, Serialize};

/// Keys of the annotations that pitstop sets on nodes.
pub mod annotation {
    /// The ID of the run that cordoned the node.
    pub const RUN: &str = "pitstop.dev/run";
    /// The user who started the run, as `user@host`.
    pub const HOLDER: &str = "pitstop.dev/holder";
    /// The time of the cordon, in RFC 3339 format and UTC.
    pub const SINCE: &str = "pitstop.dev/since";
    /// The reason for the cordon: the kind of run, or text from the user.
    pub const REASON: &str = "pitstop.dev/reason";
    /// The node's previous state, `schedulable` or `cordoned`.
    pub const PRIOR: &str = "pitstop.dev/prior";
    /// The annotations that describe a cordon, and are set and removed with it.
    pub const OF_CORDON: [&str; 5] = [RUN, HOLDER, SINCE, REASON, PRIOR];
    /// The run that is draining the node, and when it last renewed this, as JSON.
    pub const DRAINING: &str = "pitstop.dev/draining";
    /// The reasons for a reboot that remained after the node rebooted, as JSON.
    pub const REBOOT_INEFFECTIVE: &str = "pitstop.dev/reboot-ineffective";
    /// The boot ID that the node had when its reboot was requested. The node counts as down while it still
    /// has that ID.
    pub const REBOOT_REQUESTED: &str = "pitstop.dev/reboot-requested";
    /// Annotations that make autoscalers ignore a node. Without them, a drained node could be deleted before
    /// it returns.
    pub const AUTOSCALER_GUARDS: [&str; 2] =
        ["cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"];
    /// Keeps Karpenter from replacing a node that stays down, which its other annotation does not. Only a node with
    /// data gets it, because the repair of any other is welcome.
    pub const DO_NOT_REPAIR: &str = "karpenter.sh/do-not-repair";
    /// The comma-separated keys of the autoscaler annotations that pitstop added to the node.
    pub const KEPT_FROM_AUTOSCALERS: &str = "pitstop.dev/kept-from-autoscalers";
}

/// The status of a node's `Ready` condition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// `status: "True"`.
    Ready,
    /// `status: "False"`.
    NotReady,
    /// `status: "Unknown"` or no such condition, meaning that the kubelet is not reporting.
    #[default]
    Unknown,
}

/// The known details of who cordoned a node and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CordonNote {
    pub run: Option<RunId>,
    /// The `user@host` from pitstop's annotation, or the field manager that set `spec.unschedulable`, such as
    /// `kubectl-cordon`.
    pub holder: String,
    pub since: Option<Stamp>,
    pub reason: Option<String>,
    /// Whether the node was already cordoned before the run, or `None` if pitstop did not cordon it.
    pub prior_cordoned: Option<bool>,
}

impl CordonNote {
    /// The name of the kind of run that only cordons.
    pub const PLAIN_CORDON: &str = "cordon";

    /// Returns the stored form of a cordon's reason: `KIND`, or `KIND: TEXT` if the user gave one.
    pub fn format_reason(kind: &str, text: Option<&str>) -> String {
        format!("{kind}{}", crate::base::text::prefixed(": ", text))
    }

    /// Returns whether a run of the kind with this name made the cordon.
    pub fn is_for(&self, kind: &str) -> bool {
        self.reason.as_deref().and_then(|reason| reason.split(':').next()) == Some(kind)
    }
}

/// The fields of a Node that pitstop uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    pub name: NodeName,
    /// `metadata.uid`, which distinguishes nodes that reuse a name.
    pub uid: String,
    /// The sorted roles from `node-role.kubernetes.io/*` labels, such as `control-plane`, `etcd` and
    /// `worker`.
    pub roles: Vec<String>,
    pub readiness: Readiness,
    pub ready_since: Option<Stamp>,
    /// The kubelet's reason, if it reports the node as NotReady.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_message: Option<String>,
    /// The kubelet's last heartbeat, from the Ready condition or the node Lease, whichever is later.
    pub heartbeat: Option<Stamp>,
    /// `spec.unschedulable`.
    pub cordoned: bool,
    /// The details of the cordon, or `None` if the node is schedulable or they are unknown.
    pub cordon: Option<CordonNote>,
    /// The active pressure and network conditions, shortened to `Memory`, `Disk`, `PID` and `Network`.
    pub pressure: Vec<String>,
    /// The conditions other than `Ready` and those that `pressure` covers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<NodeCondition>,
    pub version: String,
    pub kernel: String,
    pub os_image: String,
    /// `status.nodeInfo.bootID`. Empty if the kubelet has not reported it.
    pub boot_id: String,
    /// Whether pitstop has requested a reboot in this boot. The node may be Ready until the moment it goes
    /// down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reboot_pending: bool,
    /// Whether an annotation excludes the node from rolls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_exclude_annotation: bool,
    /// The autoscalers that an annotation keeps from removing the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_from: Vec<super::autoscaler::NodeAutoscaler>,
    /// The counts that runs have raised to drain the node.
    #[serde(skip)]
    pub surges: Vec<super::temporary_change::SurgeRecord>,
    #[serde(skip)]
    pub drain_note: Option<drain_note::DrainNote>,
    /// `status.nodeInfo.machineID`.
    pub machine_id: String,
    /// The first address of type `InternalIP`.
    pub address: Option<String>,
    /// All addresses and host names in `status.addresses`.
    #[serde(default)]
    pub addresses: Vec<String>,
    pub created: Option<Stamp>,
    /// The boot time, if known from the host's uptime over SSH or from an observed reboot.
    pub booted: Option<Stamp>,
    /// `status.allocatable.pods`.
    pub pod_capacity: Option<u32>,
    /// `status.allocatable` without the pod count, or `None` if the kubelet has not reported it.
    pub allocatable: Option<ResourceAmounts>,
    /// Taints as `key=value:Effect`.
    pub taints: Vec<String>,
    /// The labels, used for zones and the selectors of pending pods.
    pub labels: Labels,
    /// Marks from other maintenance tools, such as kured, kops, KubeOne, the machine-config operator and
    /// autoscalers.
    #[serde(default)]
    pub foreign_locks: Vec<NodeMark>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<Box<stated_config::StatedConfig>>,
    /// Whether the node is schedulable, but still has a label, annotation or condition that came with
    /// pitstop's cordon.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stale_marks: bool,
    /// Whether another user's cordon has replaced pitstop's, and the annotations that came with pitstop's
    /// remain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stale_annotations: bool,
}

const MANAGED_GROUP_LABELS: [(&str, &str); 4] = [
    ("eks.amazonaws.com/nodegroup", "EKS node group"),
    ("cloud.google.com/gke-nodepool", "GKE node pool"),
    ("kubernetes.azure.com/agentpool", "AKS node pool"),
    ("doks.digitalocean.com/node-pool", "DOKS node pool"),
];

impl NodeRow {
    /// Describes the failure of another tool's work on the node, with the reason that the node states.
    pub fn tool_failure(&self) -> Option<String> {
        let mark = self.foreign_locks.iter().find(|mark| mark.meaning == super::mark::Meaning::Failed)?;
        let reason = self.config.as_ref().and_then(|config| config.reason.as_ref());
        Some(reason.map_or_else(|| mark.to_string(), |reason| format!("{mark} ({reason})")))
    }

    /// Describes the cloud provider's node group that the node belongs to, if any.
    pub fn managed_group(&self) -> Option<String> {
        MANAGED_GROUP_LABELS
            .iter()
            .find_map(|(label, group_kind)| Some(format!("{group_kind} {}", self.labels.get(label)?)))
    }

    /// Returns the node's zone, if a label states it.
    pub fn zone(&self) -> Option<&str> {
        self.labels.get(ZONE_LABEL).or_else(|| self.labels.get(LEGACY_ZONE_LABEL))
    }

    /// Returns `true` if the node runs Windows.
    pub fn is_windows(&self) -> bool {
        self.platform() == Some(platform::Platform::Windows)
    }

    /// Returns `true` if the node has the control-plane role in any spelling.
    pub fn is_control_plane(&self) -> bool {
        self.roles.iter().any(|role| matches!(role.as_str(), "control-plane" | "master" | "controlplane"))
    }

    /// Returns `true` if the node has the etcd role, from its label or the `EtcdIsVoter` condition of k3s and
    /// RKE2.
    ///
    /// A control-plane node may host etcd without this role.
    pub fn has_etcd_role(&self) -> bool {
        self.roles.iter().any(|role| role == "etcd")
    }

    /// Returns `true` if the node has the control-plane or etcd role.
    pub fn hosts_control_plane_or_etcd(&self) -> bool {
        self.is_control_plane() || self.has_etcd_role()
    }

    /// Returns `true` if `host` is the node's name or one of its addresses. IPv6 addresses may be in
    /// brackets.
    pub fn matches_host(&self, host: &str) -> bool {
        let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let candidate = self.addresses.iter().chain(&self.address).map(String::as_str);
        candidate.chain([self.name.as_str()]).any(|candidate| candidate.eq_ignore_ascii_case(host))
    }

    /// Returns the `NoSchedule` and `NoExecute` taints, except those for the cordon and node roles.
    pub fn blocking_taints(&self) -> impl Iterator<Item = &str> {
        let is_blocking = |taint: &&str| taint.ends_with(":NoSchedule") || taint.ends_with(":NoExecute");
        let is_standard = |taint: &str| {
            taint.starts_with("node.kubernetes.io/unschedulable")
                || taint.starts_with("node-role.kubernetes.io/")
        };
        self.taints.iter().map(String::as_str).filter(is_blocking).filter(move |taint| !is_standard(taint))
    }

    /// Describes whether the node is schedulable, cordoned or still blocked by taints.
    pub fn describe_scheduling(&self) -> String {
        let taints: Vec<&str> = self.blocking_taints().collect();
        match taints.as_slice() {
            _ if self.cordoned => "cordoned".to_owned(),
            [] => "schedulable".to_owned(),
            [taint] => format!("uncordoned, but taint {taint} still blocks scheduling"),
            all => format!("uncordoned, but taints {} still block scheduling", all.join(", ")),
        }
    }

    /// Returns the entry of `conditions` with this type, if there is one.
    pub fn condition(&self, kind: &str) -> Option<&NodeCondition> {
        self.conditions.iter().find(|condition| condition.kind == kind)
    }

    /// Returns `true` if pitstop has excluded the node from external load balancers.
    pub fn is_excluded_by_pitstop(&self) -> bool {
        self.labels.get(EXCLUDE_LABEL).is_some_and(|value| value == EXCLUDED_BY_PITSTOP)
    }

    /// Returns `true` if a run of pitstop that drains or services the node has cordoned it.
    pub fn is_cordoned_for_maintenance(&self) -> bool {
        let note = self.cordon.as_ref().filter(|note| note.run.is_some());
        note.is_some_and(|note| !note.is_for(CordonNote::PLAIN_CORDON))
    }

    /// Returns whether `run` has cordoned the node, rather than found it cordoned.
    pub fn is_cordoned_by(&self, run: &RunId) -> bool {
        let is_own = |note: &CordonNote| note.run.as_ref() == Some(run) && note.prior_cordoned != Some(true);
        self.cordoned && self.cordon.as_ref().is_some_and(is_own)
    }

    /// Creates a row for a node of which only the name is known.
    pub fn placeholder(name: NodeName) -> Self {
        Self { name, ..Self::default() }
    }

    /// Returns `true` if the `Ready` condition is true.
    pub fn is_ready(&self) -> bool {
        self.readiness == Readiness::Ready
    }
}

impl_row!(NodeRow, name, NodeName);

/// Builds a Ready node called `worker-1` for tests.
#[doc(hidden)]
pub fn sample() -> NodeRow {
    NodeRow {
        uid: "uid-worker-1".into(),
        readiness: Readiness::Ready,
        version: "v1.34.2".into(),
        pod_capacity: Some(110),
        ..NodeRow::placeholder("worker-1".into())
    }
}

/// The key of the taint that marks a node as out of service.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// The well-known label that holds a node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The zone label used before Kubernetes 1.17.
const LEGACY_ZONE_LABEL: &str = "failure-domain.beta.kubernetes.io/zone";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheduling_description_lists_blocking_taints() {
        let describe = |taints: &[&str]| {
            NodeRow { taints: taints.iter().map(|one| (*one).to_owned()).collect(), ..sample() }
                .describe_scheduling()
        };
        assert_eq!(describe(&["pitstop.dev/scheduled:PreferNoSchedule"]), "schedulable");
        assert_eq!(
            describe(&["node-role.kubernetes.io/control-plane:NoSchedule"]),
            "schedulable",
            "as it should be"
        );

        for taint in ["ToBeDeletedByClusterAutoscaler=1765:NoSchedule", "dedicated=gpu:NoExecute"] {
            assert_eq!(describe(&[taint]), format!("uncordoned, but taint {taint} still blocks scheduling"));
        }
        assert_eq!(NodeRow { cordoned: true, ..sample() }.describe_scheduling(), "cordoned");
    }
}

//! The compact representation of a pod used for counting, classification and forecasts.

use super::local_volume::{LocalVolume, VolumeUse};
use super::scheduling::{ResourceAmounts, SchedulingRules, UnreachableToleration};
use super::workload::crash::Crash;
use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::labels::Labels;
use crate::base::shared::Shared;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::ops::{Deref, DerefMut};

/// `status.phase`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodPhase {
    /// The pod is not scheduled, or not all of its containers have started.
    Pending,
    Running,
    Succeeded,
    Failed,
    #[default]
    Unknown,
}

/// The owner reference with `controller: true`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// `apiVersion`.
    pub api_version: Text,
    pub kind: Text,
    pub name: Text,
    pub uid: Text,
}

impl Owner {
    /// Returns `true` for a built-in Kubernetes kind, whose controller acts only on its spec.
    pub fn is_builtin(&self) -> bool {
        matches!(self.api_version.as_str(), "v1" | "apps/v1" | "batch/v1")
    }
}

/// An annotation that asks node autoscalers not to evict a pod. The Eviction API ignores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DisruptionMarker {
    DoNotDisrupt,
    /// Karpenter's annotation with a duration, which ends this many seconds after the pod's creation.
    DoNotDisruptFor(u32),
    DoNotEvict,
    NotSafeToEvict,
    OnCompletion,
}

impl_display!(DisruptionMarker, |marker| "{}", marker.annotation());

impl DisruptionMarker {
    fn annotation(self) -> &'static str {
        match self {
            Self::DoNotDisrupt | Self::DoNotDisruptFor(_) => "karpenter.sh/do-not-disrupt",
            Self::DoNotEvict => "karpenter.sh/do-not-evict",
            Self::NotSafeToEvict => "cluster-autoscaler.kubernetes.io/safe-to-evict=false",
            Self::OnCompletion => "cluster-autoscaler.kubernetes.io/safe-to-evict=on-completion",
        }
    }
}

/// The waiting reason of a pod whose containers are ready but whose readiness gates are not.
pub const READINESS_GATES_NOT_READY: &str = "ReadinessGatesNotReady";

/// The annotation in which a pod lists the local volumes that may be lost.
pub const DISPOSABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// The fields of a Pod that pitstop uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodRow {
    pub key: PodKey,
    pub node: Option<NodeName>,
    pub phase: PodPhase,
    /// The condition `Ready`, as PDBs and endpoints count it. It is also true between two crashes, so use `Replica`
    /// to judge whether the pod can take over. `tests/architecture/readiness.rs` lists the files that may read it.
    #[serde(rename = "ready")]
    pub has_ready_condition: bool,
    /// Whether the Eviction API is removing the pod, as opposed to a rollout or a deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_evicted: bool,
    /// The time of the last change in readiness.
    pub ready_changed: Option<Stamp>,
    /// The `deletionTimestamp` of a terminating pod, which marks the end of its grace period.
    pub deleting: Option<Stamp>,
    pub owner: Option<Shared<Owner>>,
    /// Whether this is the mirror of a static pod (annotation `kubernetes.io/config.mirror`).
    pub mirror: bool,
    /// The names of its PersistentVolumeClaims.
    pub claims: Vec<String>,
    pub labels: Shared<Labels>,
    pub restarts: u32,
    /// Why its most often restarted container last terminated, such as `OOMKilled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_termination: Option<Text>,
    /// The crash of a container that is down or, if none is, the latest one that followed a short run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash: Option<Box<Crash>>,
    /// The earliest `startedAt` of its running containers, by the node's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Stamp>,
    /// Whether `spec.restartPolicy` is `Never` or `OnFailure`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_exit: bool,
    /// Whether the scheduler is removing the pod in favor of one with a higher priority.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_preempted: bool,
    /// Whether the pod has run, and now has no sandbox, which includes its network. A reboot removes that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_sandbox: bool,
    /// Whether the pod has no node yet, and the scheduler is making space for it on one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_nominated: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    /// Read it with [`Self::disruption_marker`], because it can expire.
    pub do_not_disrupt: Option<DisruptionMarker>,
    /// The number of earlier failures of the pod's index, if its Job has a `backoffLimitPerIndex`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index_failures: Option<u16>,
    /// The first container waiting reason, such as `CrashLoopBackOff`, the reason why the pod is
    /// unschedulable, or the readiness gates that it waits for.
    pub waiting: Option<String>,
    pub created: Option<Stamp>,
    /// The seconds that passed between its creation and its scheduling, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unscheduled_secs: Option<u16>,
    /// Also accessible directly on the row, through `Deref`.
    #[serde(flatten)]
    pub spec: Shared<PodSpecRow>,
}

/// The fields of a pod that are usually the same for all replicas, which then share one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodSpecRow {
    /// `terminationGracePeriodSeconds`, or the grace period of the deletion in progress.
    pub grace_secs: i64,
    /// The hash of a static pod's manifest (annotation `kubernetes.io/config.hash`), if present.
    pub manifest: Option<String>,
    /// All its `emptyDir` volumes. [`PodRow::erased_volumes`] has those that matter.
    pub empty_dirs: Vec<LocalVolume>,
    /// How it uses each of its claims, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claim_uses: Vec<VolumeUse>,
    /// The annotation `pitstop.dev/accept`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepts: Option<Text>,
    /// `spec.priority`.
    pub priority: i32,
    /// Whether `spec.preemptionPolicy` is `Never`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_preempts: bool,
    /// `spec.priorityClassName`.
    pub priority_class: Text,
    /// Finalizers, which must be removed before the pod disappears.
    pub finalizers: Vec<String>,
    /// `spec.nodeSelector`.
    pub node_selector: Shared<Labels>,
    /// Whether the pod tolerates `node.kubernetes.io/unschedulable` or all taints, and so can run on a
    /// cordoned node.
    pub tolerates_cordon: bool,
    #[serde(default)]
    pub requests: ResourceAmounts,
    /// Other scheduling constraints. Most pods have none.
    pub rules: Option<Shared<SchedulingRules>>,
}

impl Deref for PodRow {
    type Target = PodSpecRow;
    fn deref(&self) -> &PodSpecRow {
        &self.spec
    }
}

impl DerefMut for PodRow {
    fn deref_mut(&mut self) -> &mut PodSpecRow {
        &mut self.spec
    }
}

const BUILTIN_FINALIZERS: [&str; 3] = ["batch.kubernetes.io/job-tracking", "foregroundDeletion", "orphan"];

/// Labels that hold the hash suffix of a ReplicaSet's name, for Deployments and Argo Rollouts.
pub const TEMPLATE_HASH_LABELS: [&str; 2] = ["pod-template-hash", "rollouts-pod-template-hash"];

impl PodRow {
    /// Returns the finalizers other than those that Kubernetes itself removes.
    pub fn custom_finalizers(&self) -> Vec<&str> {
        let all = self.finalizers.iter().map(String::as_str);
        all.filter(|finalizer| !BUILTIN_FINALIZERS.contains(finalizer)).collect()
    }

    /// Returns `true` if the pod has succeeded or failed.
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, PodPhase::Succeeded | PodPhase::Failed)
    }

    /// Returns `true` if the pod is neither finished nor terminating.
    pub fn is_active(&self) -> bool {
        !self.is_finished() && self.deleting.is_none()
    }

    /// Returns the annotation with which the pod asks not to be disrupted, unless that has expired.
    pub fn disruption_marker(&self, now: Stamp) -> Option<DisruptionMarker> {
        self.do_not_disrupt.filter(|_| self.marker_expiry().is_none_or(|expiry| now < expiry))
    }

    pub fn marker_expiry(&self) -> Option<Stamp> {
        let Some(DisruptionMarker::DoNotDisruptFor(seconds)) = self.do_not_disrupt else { return None };
        Some(self.created?.plus(std::time::Duration::from_secs(seconds.into())))
    }

    /// Returns `true` for the listener of Actions Runner Controller. It never ends, although it looks like a runner.
    pub fn is_runner_listener(&self) -> bool {
        self.owner_kind() == "AutoscalingListener"
    }

    /// Returns whether the pod has an identity, a volume or a node of its own, unlike a mere copy.
    pub fn may_hold_data(&self) -> bool {
        let is_copy = matches!(self.owner_kind(), "ReplicaSet" | "ReplicationController")
            && self.claims.is_empty()
            && !self.node_selector.contains_key("kubernetes.io/hostname")
            && self.operator().is_none();
        // An operator may replace its members instead of having them restarted.
        let is_batch = self.owner_kind() == "Job" || (self.runs_to_completion() && self.claims.is_empty());
        !is_copy && !is_batch
    }

    /// Returns whether the pod's owner has no replica count, which some PDBs need.
    pub fn has_unscalable_owner(&self) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|it| it.is_builtin() && matches!(it.kind.as_str(), "Job" | "DaemonSet" | "Node"))
    }

    /// Returns when the pod's current start began, which excludes the time that it waited for a node.
    pub fn starting_since(&self) -> Option<Stamp> {
        // The kubelet sets the Ready condition when it first sees the pod.
        let admitted = self.ready_changed.filter(|_| self.phase == PodPhase::Pending);
        let waited = i64::from(self.unscheduled_secs.unwrap_or(0)) * 1000;
        let scheduled = self.created.map(|created| Stamp(created.0.saturating_add(waited)));
        scheduled.max(admitted).max(self.started)
    }

    /// Returns the known operator that creates the pod directly.
    pub fn operator(&self) -> Option<&'static crate::cluster::operators::Operator> {
        self.owner.as_ref().filter(|owner| !owner.is_builtin())?;
        crate::cluster::operators::Operator::from_labels(&self.labels)
    }

    /// Returns `true` for an OpenShift guard pod, which has no owner but is recreated when its node is
    /// schedulable.
    pub fn is_guard(&self) -> bool {
        self.owner.is_none()
            && self.key.namespace.starts_with("openshift-")
            && self.labels.get("app") == Some("guard")
    }

    /// Returns `true` if the pod runs to completion and is not known to be retried after an eviction.
    pub fn runs_once(&self) -> bool {
        self.runs_to_completion() && self.owner_kind() != "Job"
    }

    /// Returns `true` if only a readiness gate keeps the pod from being Ready.
    pub fn awaits_readiness_gate(&self) -> bool {
        self.waiting.as_deref().is_some_and(|reason| reason.starts_with(READINESS_GATES_NOT_READY))
    }

    /// Returns the kind of the pod's controller, or an empty string if it has none.
    pub fn owner_kind(&self) -> &str {
        self.owner.as_ref().map_or("", |owner| &owner.kind)
    }

    /// Returns the scheduler's message if the pod is unschedulable, without the trailing part about
    /// preemption. A pod that only waits for the victims of its preemption is not.
    pub fn unschedulable_reason(&self) -> Option<&str> {
        if self.node.is_some() || self.is_nominated {
            return None;
        }
        let reason = self.waiting.as_deref().filter(|reason| reason.starts_with("Unschedulable"));
        reason?.split(" preemption: ").next()
    }

    /// Returns `true` if `claim` belongs to one of the pod's generic ephemeral volumes.
    pub fn is_ephemeral(&self, claim: &str) -> bool {
        let mut own = self.rules.iter().flat_map(|rules| &rules.ephemeral);
        let volume = claim.strip_prefix(self.key.name.as_str()).and_then(|rest| rest.strip_prefix('-'));
        volume.is_some_and(|volume| own.any(|own| own == volume))
    }

    /// Returns whether one of its anti-affinity terms applies to another namespace.
    pub(crate) fn repels_other_namespaces(&self) -> bool {
        let mut terms = self.rules.iter().flat_map(|rules| &rules.apart);
        terms.any(|term| term.everywhere || term.namespaces.iter().any(|name| *name != self.key.namespace))
    }

    /// Returns how long the pod stays bound to an unreachable node.
    pub fn unreachable_toleration(&self) -> UnreachableToleration {
        self.rules.as_ref().and_then(|rules| rules.stays_for).unwrap_or(UnreachableToleration::DEFAULT)
    }

    /// Returns the name of the pod's workload, derived from the pod alone. For a ReplicaSet, the template
    /// hash is stripped to get the Deployment's name.
    pub fn workload(&self) -> Option<&str> {
        let owner = self.owner.as_ref()?.name.as_str();
        let hash = TEMPLATE_HASH_LABELS.iter().find_map(|label| self.labels.get(label));
        let base = hash.and_then(|hash| owner.strip_suffix(hash)?.strip_suffix('-'));
        Some(base.unwrap_or(owner))
    }

    /// Returns whether both pods, which are of one namespace, have workloads of the same name.
    pub(crate) fn shares_workload(&self, other: &Self) -> bool {
        self.owner.is_some() && self.workload() == other.workload()
    }

    /// Returns the container's waiting reason if it indicates an error, such as `CrashLoopBackOff`.
    pub fn container_error(&self) -> Option<&str> {
        let reason = self.waiting.as_deref()?;
        let code = reason.split(':').next().unwrap_or(reason);
        crate::cluster::pod::CONTAINER_ERRORS.contains(&code).then_some(reason)
    }

    /// Returns the name of the pod's workload, or its own name if it has no owner.
    pub fn application(&self) -> &str {
        self.workload().unwrap_or(&self.key.name)
    }

    /// Returns the hash that identifies the pod's template or controller revision.
    pub fn template_hash(&self) -> Option<&str> {
        let mut labels = TEMPLATE_HASH_LABELS.iter().chain(&["controller-revision-hash"]);
        labels.find_map(|label| self.labels.get(label))
    }

    /// Shares equal fields with `other` to save memory. Pods of one owner differ very little.
    pub fn share_with(&mut self, like: &Self) {
        fn share_if_equal<T: Clone + PartialEq>(own: &mut T, other: &T) {
            if own == other {
                own.clone_from(other);
            }
        }

        share_if_equal(&mut self.key.namespace, &like.key.namespace);
        share_if_equal(&mut self.key.name, &like.key.name);
        share_if_equal(&mut self.key.uid, &like.key.uid);
        share_if_equal(&mut self.node, &like.node);
        share_if_equal(&mut self.owner, &like.owner);
        share_if_equal(&mut self.labels, &like.labels);

        if Shared::is_unique(&self.labels) {
            self.labels.share_with(&like.labels);
        }
        share_if_equal(&mut self.spec, &like.spec);

        if Shared::is_unique(&self.spec) {
            share_if_equal(&mut self.node_selector, &like.node_selector);
            share_if_equal(&mut self.rules, &like.rules);
            share_if_equal(&mut self.priority_class, &like.priority_class);
        }
    }

    /// Returns `true` unless the pod is finished, a DaemonSet pod, a mirror pod or one of pitstop's own.
    pub fn needs_eviction(&self) -> bool {
        !self.is_finished() && !self.is_daemon() && !self.mirror && !self.is_pitstop()
    }

    /// Returns `true` for a host pod or a runner. Drains and checks ignore both.
    pub fn is_pitstop(&self) -> bool {
        self.is_host_pod() || self.is_runner()
    }

    /// Returns `true` for a pod of a Job that drives a run. It leaves a node on its own before that node is
    /// drained.
    pub fn is_runner(&self) -> bool {
        self.owner_kind() == "Job"
            && self.labels.get("app.kubernetes.io/name") == Some("pitstop")
            && self.labels.get("app.kubernetes.io/component") == Some("runner")
    }

    /// Returns `true` for a pod through which pitstop reaches a host. Drains and checks ignore it.
    pub fn is_host_pod(&self) -> bool {
        self.key.name.starts_with(crate::cluster::host::HOST_POD_PREFIX)
            && self.labels.get(crate::cluster::host::HOST_POD_LABEL).is_some()
            && self.owner.is_none()
    }

    /// Returns `true` if an `apps/v1` DaemonSet controls the pod. `kubectl drain` recognizes no other API
    /// version.
    pub fn is_daemon(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.kind == "DaemonSet" && owner.api_version == "apps/v1")
    }

    /// Returns whether this pod takes the place of `original`, which is of the same workload. Pods without an
    /// identity are interchangeable, so any one does that `is_new`.
    pub fn succeeds(&self, original: &Self, is_new: bool) -> bool {
        if original.is_daemon() {
            self.node == original.node
        } else if matches!(original.owner_kind(), "StatefulSet" | "DaemonSet") {
            self.key.name == original.key.name
        } else {
            is_new
        }
    }
}

impl_row!(PodRow, key, PodKey);

#[doc(hidden)]
impl PodRow {
    /// Returns this pod with `edit` applied to its spec, for tests.
    #[must_use]
    pub fn with_spec(mut self, edit: impl FnOnce(&mut PodSpecRow)) -> Self {
        edit(&mut self.spec);
        self
    }
}

/// Builds a running, Ready ReplicaSet pod on `worker-1` for tests.
#[doc(hidden)]
pub fn sample(namespace: &str, name: &str) -> PodRow {
    let uid = format!("uid-{namespace}-{name}").into();
    let owner = Owner {
        api_version: "apps/v1".into(),
        kind: "ReplicaSet".into(),
        name: "web".into(),
        uid: "rs".into(),
    };

    PodRow {
        key: PodKey { namespace: namespace.into(), name: name.into(), uid },
        node: Some("worker-1".into()),
        phase: PodPhase::Running,
        has_ready_condition: true,
        owner: Some(owner.into()),
        spec: PodSpecRow { grace_secs: 30, ..PodSpecRow::default() }.into(),
        ..PodRow::default()
    }
}

/// Builds a test pod whose owner and `app` label are named `app`.
#[doc(hidden)]
pub fn sample_of(namespace: &str, app: &str, name: &str) -> PodRow {
    let mut pod = sample(namespace, name);
    if let Some(owner) = &mut pod.owner {
        owner.name = app.into();
        owner.uid = format!("uid-{app}").into();
    }
    pod.labels.insert("app".into(), app.into());
    pod
}

/// Container waiting reasons that do not resolve without intervention.
pub(crate) const CONTAINER_ERRORS: [&str; 8] = [
    "CrashLoopBackOff",
    "ImagePullBackOff",
    "ErrImagePull",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
];

//! A pod as a small row: what counting, classification and prediction read.

use super::feed::Row;
use super::ids::{NodeName, PodKey, Text};
use super::placement::{Amounts, Rules, StaysFor};
use super::shared::Shared;
use super::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `status.phase`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PodPhase {
    /// Not all containers started yet, or not scheduled.
    Pending,
    Running,
    Succeeded,
    Failed,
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
    /// A kind that comes with the API server: its controller goes by its spec alone.
    pub fn is_builtin(&self) -> bool {
        matches!(self.api_version.as_str(), "v1" | "apps/v1" | "batch/v1")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodRow {
    pub key: PodKey,
    pub node: Option<NodeName>,
    pub phase: PodPhase,
    pub ready: bool,
    pub ready_changed: Option<Stamp>,
    /// `deletionTimestamp` (the end of grace), when it is being deleted.
    pub deleting: Option<Stamp>,
    /// `terminationGracePeriodSeconds`, or the deletion's own.
    pub grace_secs: i64,
    pub owner: Option<Shared<Owner>>,
    /// A mirror of a static pod (annotation `kubernetes.io/config.mirror`).
    pub mirror: bool,
    /// Hash of a static pod's manifest (annotation `kubernetes.io/config.hash`); `None` = no static pod, or not said.
    #[serde(default)]
    pub manifest: Option<String>,
    /// Names of `emptyDir` volumes.
    pub empty_dirs: Vec<String>,
    pub claims: Vec<String>,
    pub labels: Shared<BTreeMap<String, String>>,
    /// `spec.priority`.
    pub priority: i32,
    /// `spec.priorityClassName`.
    pub priority_class: Text,
    pub restarts: u32,
    /// The earliest `startedAt` of its running containers, by the node's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Stamp>,
    /// The first waiting reason of a container (`CrashLoopBackOff`, …) or the reason it is unschedulable.
    pub waiting: Option<String>,
    /// Finalizers: the pod does not go before they are removed.
    pub finalizers: Vec<String>,
    /// `spec.nodeSelector`.
    pub node_selector: Shared<BTreeMap<String, String>>,
    /// Tolerates everything or `node.kubernetes.io/unschedulable` (may be placed on a cordoned node).
    pub tolerates_cordon: bool,
    #[serde(default)]
    pub requests: Amounts,
    /// What else decides where it may run; `None` = nothing, as for most.
    #[serde(default)]
    pub rules: Option<Shared<Rules>>,
    pub created: Option<Stamp>,
}

const USUAL_FINALIZERS: [&str; 3] = ["batch.kubernetes.io/job-tracking", "foregroundDeletion", "orphan"];

/// Labels with the hash in which a ReplicaSet's name ends: of Deployments, and of Argo's Rollouts.
const HASHES: [&str; 2] = ["pod-template-hash", "rollouts-pod-template-hash"];

impl PodRow {
    pub fn holders(&self) -> Vec<&str> {
        let all = self.finalizers.iter().map(String::as_str);
        all.filter(|finalizer| !USUAL_FINALIZERS.contains(finalizer)).collect()
    }

    /// Succeeded or Failed: nothing runs any more.
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, PodPhase::Succeeded | PodPhase::Failed)
    }

    /// Why no node takes it, in the scheduler's words.
    pub fn unplaced(&self) -> Option<&str> {
        self.waiting.as_deref().filter(|why| self.node.is_none() && why.starts_with("Unschedulable"))
    }

    pub fn is_ephemeral(&self, claim: &str) -> bool {
        let mut own = self.rules.iter().flat_map(|rules| &rules.ephemeral);
        let volume = claim.strip_prefix(self.key.name.as_str()).and_then(|rest| rest.strip_prefix('-'));
        volume.is_some_and(|volume| own.any(|own| own == volume))
    }

    /// How long it stays on a node that does not answer.
    pub fn stays_for(&self) -> StaysFor {
        self.rules.as_ref().and_then(|rules| rules.stays_for).unwrap_or(StaysFor::USUAL)
    }

    /// The workload that it is of, by its own words: a ReplicaSet is named after its Deployment and the hash that labels its pods.
    pub fn workload(&self) -> Option<&str> {
        let owner = self.owner.as_ref()?.name.as_str();
        let hash = HASHES.iter().find_map(|label| self.labels.get(*label));
        let base = hash.and_then(|hash| owner.strip_suffix(hash.as_str())?.strip_suffix('-'));
        Some(base.unwrap_or(owner))
    }

    /// Its workload, or itself where it has none.
    pub fn application(&self) -> &str {
        self.workload().unwrap_or(&self.key.name)
    }

    pub fn template(&self) -> Option<&str> {
        let mut labels = HASHES.iter().chain(&["controller-revision-hash"]);
        labels.find_map(|label| self.labels.get(*label)).map(String::as_str)
    }

    /// Takes over what is equal in another pod, so that it is stored once: pods of one owner differ in little.
    pub fn share(&mut self, like: &Self) {
        fn take<T: Clone + PartialEq>(own: &mut T, other: &T) {
            if own == other {
                own.clone_from(other);
            }
        }
        take(&mut self.key.namespace, &like.key.namespace);
        take(&mut self.key.name, &like.key.name);
        take(&mut self.key.uid, &like.key.uid);
        take(&mut self.node, &like.node);
        take(&mut self.owner, &like.owner);
        take(&mut self.labels, &like.labels);
        take(&mut self.node_selector, &like.node_selector);
        take(&mut self.rules, &like.rules);
        take(&mut self.priority_class, &like.priority_class);
    }

    /// Whether it runs on its node until a drain moves it: not of a DaemonSet, not the node's own, not ended.
    pub fn has_to_move(&self) -> bool {
        !self.is_finished() && !self.is_daemon() && !self.mirror
    }

    /// Controlled by a DaemonSet of `apps/v1` — the only apiVersion that `kubectl drain` takes for one.
    pub fn is_daemon(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.kind == "DaemonSet" && owner.api_version == "apps/v1")
    }
}

impl Row for PodRow {
    type Key = PodKey;
    fn key(&self) -> &PodKey {
        &self.key
    }
}

/// A running, ready pod of one ReplicaSet on `worker-1`, for tests.
#[cfg(any(test, feature = "samples"))]
pub fn sample(namespace: &str, name: &str) -> PodRow {
    PodRow {
        key: PodKey {
            namespace: namespace.into(),
            name: name.into(),
            uid: format!("uid-{namespace}-{name}").into(),
        },
        node: Some("worker-1".into()),
        phase: PodPhase::Running,
        ready: true,
        deleting: None,
        grace_secs: 30,
        owner: Some(Shared::from(Owner {
            api_version: "apps/v1".into(),
            kind: "ReplicaSet".into(),
            name: "web".into(),
            uid: "rs".into(),
        })),
        mirror: false,
        manifest: None,
        empty_dirs: Vec::new(),
        claims: Vec::new(),
        labels: Shared::default(),
        priority: 0,
        priority_class: Text::new(),
        restarts: 0,
        started: None,
        waiting: None,
        finalizers: Vec::new(),
        node_selector: Shared::default(),
        tolerates_cordon: false,
        ready_changed: None,
        requests: Amounts::default(),
        rules: None,
        created: None,
    }
}

/// The same of an application: its owner, and its label `app`.
#[cfg(any(test, feature = "samples"))]
pub fn sample_of(namespace: &str, app: &str, name: &str) -> PodRow {
    let owner = Owner {
        api_version: "apps/v1".into(),
        kind: "ReplicaSet".into(),
        name: app.into(),
        uid: format!("uid-{app}").into(),
    };
    let mut pod = PodRow { owner: Some(owner.into()), ..sample(namespace, name) };
    pod.labels.insert("app".into(), app.into());
    pod
}

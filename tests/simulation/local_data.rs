//! Cases with data on a node. By the generator's own record of which volumes hold data, checks that no run
//! separates a pod from it without consent, or leaves a claimed local volume to an autoscaler.

use crate::autoscaler::Behavior;
use crate::case::{Case, Cluster, FrontEnd, Mess};
use crate::harness::dice::Dice;
use crate::harness::world::World;
use pitstop::sim;
use pitstop::sim::machine::Disruption;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::{
    DEPLOYMENTS, NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, STATEFUL_SETS,
};
use pitstop_testkit::history::{Entry, Fact, Write};
use pitstop_testkit::invariants::Violation;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const APP: &str = "vault";
const ACCEPT: &str = "pitstop.dev/accept";
const GUARDS: [&str; 2] =
    ["cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"];

/// An eviction that is this late cannot rest on an inspection from before the withdrawal.
const WITHDRAWAL_MARGIN: Duration = Duration::from_secs(20);

/// The application `vault`, which has one local volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalData {
    pub volume: Volume,
    pub content: Content,
    pub consent: Consent,
    /// The number of the worker that has all of its pods, if one has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_worker: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Volume {
    /// Of a Deployment.
    EmptyDir,
    /// The same in memory, so that a reboot erases it too.
    Memory,
    /// Of a StatefulSet.
    HostPath,
    /// Of a Deployment whose replicas are all on one node.
    SharedDirectory,
    /// A PersistentVolume without a node affinity, of a single replica.
    HostClaim,
    /// The same, of two replicas.
    SharedClaim,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// Data, in a path that shows it.
    Data,
    /// Data, with a name that shows it and a path that suggests sockets.
    NamedData,
    /// Data, in a path that does not show it.
    HiddenData,
    /// Data, in a path that suggests logs.
    Buffers,
    Sockets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consent {
    None,
    /// `--accept` with `shop/*`.
    Wildcard,
    /// `--accept emptydir:*`.
    AllNamespaces,
    NamespaceAnnotation,
    WorkloadAnnotation,
    /// The annotation on one pod of two.
    PodAnnotation,
    /// The annotation on the workload, which is removed when its first pod leaves.
    Withdrawn,
}

/// A claimed local volume on the autoscaler's large node. Another tool has evicted its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeftVolume {
    OnSchedulableNode,
    OnCordonedNode,
}

impl Volume {
    fn is_empty_dir(self) -> bool {
        matches!(self, Self::EmptyDir | Self::Memory)
    }

    /// Returns the contents that the manual promises to protect in such a volume, or to let pass.
    fn contents(self) -> &'static [Content] {
        use Content::{Buffers, Data, HiddenData, NamedData, Sockets};
        match self {
            Self::EmptyDir => &[Data, NamedData, NamedData, HiddenData, Buffers, Buffers, Sockets],
            Self::Memory => &[Data, Data, NamedData, Sockets],
            Self::HostPath | Self::SharedDirectory => &[Data, Data, NamedData, HiddenData, Sockets],
            Self::HostClaim | Self::SharedClaim => &[Data, NamedData, HiddenData, Buffers],
        }
    }
}

impl LocalData {
    /// Returns whether a pod must stay.
    pub fn stops_drain(self) -> bool {
        let is_unknown = matches!(self.content, Content::HiddenData | Content::Buffers);
        let is_accepted = match self.consent {
            Consent::WorkloadAnnotation => true,
            Consent::Wildcard | Consent::NamespaceAnnotation => is_unknown,
            Consent::AllNamespaces => is_unknown && self.volume.is_empty_dir(),
            Consent::None | Consent::PodAnnotation | Consent::Withdrawn => false,
        };
        self.content != Content::Sockets && !is_accepted
    }

    fn finding(self) -> &'static str {
        if self.volume.is_empty_dir() { "emptydir" } else { "host-data" }
    }

    /// Returns the spec of a pod, after it has created the claim for that.
    fn prepare_pod(self, sim: &sim::Cluster) -> Value {
        let directory = json!({"hostPath": {"path": "/srv/vault"}});
        let mut source = match self.volume {
            Volume::EmptyDir => json!({"emptyDir": {}}),
            Volume::Memory => json!({"emptyDir": {"medium": "Memory"}}),
            Volume::HostPath | Volume::SharedDirectory => directory,
            Volume::HostClaim | Volume::SharedClaim => {
                create_claim(
                    sim,
                    directory,
                    if self.volume == Volume::HostClaim { "ReadWriteOnce" } else { "ReadWriteMany" },
                );
                json!({"persistentVolumeClaim": {"claimName": APP}})
            }
        };
        let (name, path) = match self.content {
            Content::Data => ("files", "/var/lib/vault"),
            Content::NamedData => ("datadir", "/var/run/vault"),
            Content::HiddenData => ("files", "/tmp/vault-logs"),
            Content::Buffers => ("buffer", "/var/log/vault"),
            Content::Sockets => ("sockets", "/run/vault"),
        };
        source["name"] = name.into();
        let container =
            json!({"name": APP, "image": "vault:1", "volumeMounts": [{"name": name, "mountPath": path}]});
        json!({"containers": [container], "volumes": [source]})
    }

    fn resource(self) -> &'static sim::Resource {
        if self.volume == Volume::HostPath { &STATEFUL_SETS } else { &DEPLOYMENTS }
    }

    async fn create(self, sim: &sim::Cluster, workers: u32) {
        let replicas = match self.volume {
            Volume::HostClaim => 1,
            _ if self.only_worker.is_some() => 2,
            _ => workers,
        };
        let labels = json!({"app": APP});
        let mut spec = json!({
            "replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": self.prepare_pod(sim)},
        });
        if self.volume == Volume::HostPath {
            spec["podManagementPolicy"] = "Parallel".into();
        }
        if self.consent == Consent::Withdrawn {
            spec["template"]["metadata"]["annotations"] = json!({"sim.pitstop.dev/ready": "40s"});
        }

        let store = sim.store();
        let cordon_others = |is_on: bool| {
            for worker in (1..=workers).filter(|worker| self.only_worker.is_some_and(|only| only != *worker))
            {
                let set = |it: &mut Value| it["spec"]["unschedulable"] = is_on.into();
                store.modify(&NODES, "", &format!("worker-{worker}"), set).expect("a node");
            }
        };
        cordon_others(true);
        let workload = json!({"metadata": {"name": APP, "namespace": "shop"}, "spec": spec});
        store.create(self.resource(), workload).expect("a workload");
        tokio::time::sleep(Duration::from_mins(1)).await;
        cordon_others(false);

        let annotate = |it: &mut Value| it["metadata"]["annotations"][ACCEPT] = self.finding().into();
        let annotated = match self.consent {
            Consent::WorkloadAnnotation | Consent::Withdrawn => {
                store.modify(self.resource(), "shop", APP, annotate)
            }
            Consent::NamespaceAnnotation => store.modify(&NAMESPACES, "", "shop", annotate),
            Consent::PodAnnotation => {
                let pods = store.list(&PODS, Some("shop"));
                let first = pods.iter().find(|pod| is_vault(pod)).expect("a pod");
                store.modify(&PODS, "shop", name_of(first), annotate)
            }
            Consent::None | Consent::Wildcard | Consent::AllNamespaces => return,
        };
        annotated.expect("an object");
    }
}

fn is_vault(pod: &Value) -> bool {
    pod["metadata"]["labels"]["app"] == APP
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().expect("a name")
}

/// Creates the claim `shop/vault`, and binds it to a volume with the fields of `spec`.
fn create_claim(sim: &sim::Cluster, mut spec: Value, mode: &str) {
    let (size, modes) = (json!({"storage": "1Gi"}), json!([mode]));
    spec["capacity"] = size.clone();
    spec["accessModes"] = modes.clone();
    spec["storageClassName"] = "manual".into();
    spec["claimRef"] = json!({"namespace": "shop", "name": APP});
    sim.store()
        .create(&PERSISTENT_VOLUMES, json!({"metadata": {"name": APP}, "spec": spec}))
        .expect("a volume");

    let spec = json!({"accessModes": modes, "storageClassName": "manual", "volumeName": APP, "resources": {"requests": size}});
    let claim = json!({"metadata": {"name": APP, "namespace": "shop"}, "spec": spec});
    sim.store().create(&PERSISTENT_VOLUME_CLAIMS, claim).expect("a claim");
}

/// Creates the volumes of `spec`, and waits for their pods.
pub async fn create(sim: &sim::Cluster, spec: &Cluster) {
    if let Some(data) = spec.data {
        data.create(sim, spec.workers).await;
    }
    if let Some(node) = volume_node(spec) {
        let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
        let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}});
        create_claim(
            sim,
            json!({"local": {"path": "/srv/vault"}, "nodeAffinity": affinity}),
            "ReadWriteOnce",
        );
    }
}

pub fn volume_node(spec: &Cluster) -> Option<&str> {
    spec.left_volume.and(spec.autoscaler.as_ref()).map(|autoscaler| autoscaler.large_node.as_str())
}

fn drains_worker(case: &Case) -> bool {
    let command = &case.processes[0].command;
    ["drain worker", "reboot worker", "roll worker"].iter().any(|it| command.starts_with(it))
        && !command.contains("--no-drain")
}

/// Adds a local volume to some cases with an autoscaler. Dice of its own leave the case's other choices as they are.
pub fn widen(case: &mut Case) {
    let mut dice = Dice::new(case.seed ^ 0x0000_da7a);
    let Some(autoscaler) = case.cluster.autoscaler.as_ref().filter(|_| drains_worker(case)) else { return };

    // The others are not visible, or not for long.
    let is_visible =
        !matches!(autoscaler.behavior, Behavior::Crashed | Behavior::Absent | Behavior::OnlyWorker);
    if is_visible && dice.chance(70) {
        // A roll leaves a cordoned node alone.
        let is_cordoned = !case.processes[0].command.starts_with("roll") && dice.chance(30);
        case.cluster.left_volume =
            Some(if is_cordoned { LeftVolume::OnCordonedNode } else { LeftVolume::OnSchedulableNode });
    }
}

/// Returns a variant of `case` with the application `vault`. It is a case of its own, because a run that is
/// refused would give the other invariants nothing to compare.
pub fn with_data(mut case: Case) -> Option<Case> {
    // These have flags or expectations of their own for the applications.
    let cluster = &case.cluster;
    let is_special = cluster.bad_update.is_some()
        || cluster.has_twin
        || cluster.programs
        || cluster.workers < 2
        || matches!(
            cluster.mess,
            Some(Mess::EmptyDir | Mess::TightBudget | Mess::DeadWorker | Mess::OldCordon)
        );
    // The console's user gives whatever consent a dialog lacks.
    let has_console = case.processes.iter().any(|it| it.front_end == FrontEnd::Console);
    if !drains_worker(&case) || is_special || has_console {
        return None;
    }

    let mut dice = Dice::new(case.seed ^ 0x0000_da7b);
    let command = &case.processes[0].command;
    let can_skip_drain =
        command.starts_with("reboot") && !cluster.surges && !command.contains("--wait-for-pods");
    let volume = if can_skip_drain && dice.chance(40) {
        Volume::Memory
    } else {
        dice.pick(&[
            Volume::EmptyDir,
            Volume::EmptyDir,
            Volume::HostPath,
            Volume::SharedDirectory,
            Volume::HostClaim,
            Volume::SharedClaim,
        ])
    };
    let mut consents = vec![
        Consent::None,
        Consent::None,
        Consent::Wildcard,
        Consent::AllNamespaces,
        Consent::NamespaceAnnotation,
        Consent::WorkloadAnnotation,
    ];
    // These need a second pod, whose need for consent does not end when the first has moved.
    if matches!(volume, Volume::EmptyDir | Volume::HostPath | Volume::SharedClaim) {
        consents.extend([Consent::PodAnnotation, Consent::Withdrawn, Consent::Withdrawn]);
    }
    let (content, consent) = (dice.pick(volume.contents()), dice.pick(&consents));

    let is_packed = matches!(volume, Volume::SharedDirectory | Volume::SharedClaim)
        || matches!(consent, Consent::PodAnnotation | Consent::Withdrawn);
    let first_worker = command.split(' ').find_map(|word| word.strip_prefix("worker-")?.parse().ok());
    let data =
        LocalData { volume, content, consent, only_worker: if is_packed { first_worker } else { None } };
    case.cluster.data = Some(data);
    case.cluster.autoscaler = None;
    case.cluster.left_volume = None;

    for process in &mut case.processes {
        let kind = process.command.split(' ').next().unwrap_or_default().to_owned();
        if !matches!(kind.as_str(), "reboot" | "drain" | "roll") {
            continue;
        }
        match consent {
            Consent::Wildcard => process.command += &format!(" --accept {}:shop/*=simulated", data.finding()),
            Consent::AllNamespaces => process.command += " --accept emptydir:*=simulated",
            _ => {}
        }
        if volume == Volume::Memory && process.command.starts_with("reboot worker") {
            process.command += " --no-drain";
        }
    }
    Some(case)
}

/// A pod that has the data at the start.
struct Holder {
    node: String,
    is_annotated: bool,
    /// When it began to terminate.
    left_at: Option<Duration>,
}

pub struct Custody {
    world: Arc<World>,
    changes: Subscription,
    holders: BTreeMap<String, Holder>,
    withdrawn_at: Option<Duration>,
    /// Whether the node with the volume is cordoned, and whether it is protected.
    node: (bool, bool),
    violation: Option<Violation>,
}

impl Custody {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        let (revision, pods) = store.list_with_revision(&PODS, Some("shop"));
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let mut holders = BTreeMap::new();
        for pod in pods.iter().filter(|pod| is_vault(pod)) {
            let Some(node) = pod["spec"]["nodeName"].as_str() else { continue };
            let is_annotated = pod["metadata"]["annotations"][ACCEPT].is_string();
            holders.insert(
                name_of(pod).to_owned(),
                Holder { node: node.to_owned(), is_annotated, left_at: None },
            );
        }
        let is_cordoned = world.spec.left_volume == Some(LeftVolume::OnCordonedNode);
        Self {
            world: world.clone(),
            changes,
            holders,
            withdrawn_at: None,
            node: (is_cordoned, false),
            violation: None,
        }
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            let object = &change.object;
            if *change.resource == PODS && object["metadata"]["deletionTimestamp"].is_string() {
                self.observe_departure(name_of(object));
            }

            let Some(node) = volume_node(&self.world.spec) else { continue };
            if *change.resource == NODES
                && object["metadata"]["name"] == node
                && change.kind != ChangeKind::Deleted
            {
                self.observe_node(object);
            } else if *change.resource == PODS && object["spec"]["nodeName"] == node {
                self.observe_pod(object);
            }
        }
    }

    fn observe_departure(&mut self, pod: &str) {
        let (Some(data), Some(holder)) = (self.world.spec.data, self.holders.get_mut(pod)) else { return };
        let now = self.world.history.elapsed();
        holder.left_at.get_or_insert(now);
        if data.consent == Consent::Withdrawn && self.withdrawn_at.is_none() {
            let withdraw = |it: &mut Value| it["metadata"]["annotations"][ACCEPT] = "".into();
            self.world.sim.store().modify(data.resource(), "shop", APP, withdraw).expect("a workload");
            self.withdrawn_at = Some(now);
        }
    }

    /// Describes the loss that `entry` causes, unless it has consent.
    fn find_loss(&self, data: LocalData, entry: &Entry) -> Option<String> {
        let is_accepted = data.consent == Consent::Withdrawn
            && self.withdrawn_at.is_none_or(|at| entry.at < at + WITHDRAWAL_MARGIN);
        if is_accepted {
            return None;
        }

        let mut protected = self.holders.iter().filter(|(_, holder)| !holder.is_annotated);
        match &entry.fact {
            Fact::Wrote { write: Write::Evict { pod, .. } | Write::DeletePod(pod), .. } => {
                protected.find(|(name, _)| pod.ends_with(name.as_str()))?;
                Some(format!("{pod} was separated from its data without consent"))
            }
            Fact::Disruption { node, kind: Disruption::Reboot } if data.volume == Volume::Memory => {
                let is_running =
                    |holder: &Holder| holder.node == *node && holder.left_at.is_none_or(|at| at > entry.at);
                let (pod, _) = protected.find(|(_, holder)| is_running(holder))?;
                Some(format!("the reboot of {node} erased the memory of {pod} without consent"))
            }
            _ => None,
        }
    }

    fn observe_node(&mut self, node: &Value) {
        let is_cordoned = node["spec"]["unschedulable"] == true;
        let is_protected = GUARDS.iter().all(|key| node["metadata"]["annotations"][key] == "true");
        if std::mem::replace(&mut self.node, (is_cordoned, is_protected)) == (true, true)
            && is_cordoned
            && !is_protected
        {
            self.violate("its protection was removed while it stays cordoned");
        }
    }

    fn observe_pod(&mut self, pod: &Value) {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let (is_cordoned, is_protected) = self.node;
        if is_cordoned && conditions.any(|it| it["reason"] == "EvictionByEvictionAPI") {
            self.world.reached.lock().insert("compared data/autoscaler".to_owned());
            if !is_protected {
                self.violate("it is emptied without protection");
            }
        }
    }

    fn violate(&mut self, what: &str) {
        let detail = format!("a node has a claimed local volume, and {what}");
        let at = self.world.history.elapsed();
        self.violation.get_or_insert(Violation { at, class: "data/autoscaler".to_owned(), detail });
    }

    pub fn finish(self, case: &Case, history: &[Entry], reached: &mut BTreeSet<String>) -> Vec<Violation> {
        let mut violations = Vec::from_iter(self.violation.clone());
        let Some(data) = case.cluster.data.filter(|data| data.stops_drain()) else { return violations };

        let mut words = case.processes[0].command.split(' ');
        if words.any(|word| self.holders.values().any(|holder| holder.node == word)) {
            reached.insert("compared data/separated".to_owned());
            if data.volume == Volume::Memory {
                reached.insert("compared data/memory".to_owned());
            }
        }
        if self.withdrawn_at.is_some() {
            reached.insert("compared data/withdrawn".to_owned());
        }

        violations.extend(history.iter().find_map(|entry| {
            let detail = self.find_loss(data, entry)?;
            Some(Violation { at: entry.at, class: "data/separated".to_owned(), detail })
        }));
        violations
    }
}

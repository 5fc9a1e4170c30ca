//! Cases with data on a node. By the generator's own record of which volumes hold data, checks that no run
//! separates a pod from it without consent, or leaves a claimed local volume to an autoscaler.

use crate::autoscaler::Behavior;
use crate::case::{Case, Cluster, FrontEnd, Mess};
use crate::harness::dice::Dice;
use crate::harness::world::World;
use pitstop::sim;
use pitstop::sim::store::feed::{ChangeKind, Subscription};
use pitstop::sim::store::resources::{
    DEPLOYMENTS, NAMESPACES, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, STATEFUL_SETS,
};
use pitstop_testkit::history::{Entry, Fact, Write};
use pitstop_testkit::invariants::Violation;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const APP: &str = "vault";
const GUARDS: [&str; 2] =
    ["cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"];

/// The application `vault`, which has one local volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalData {
    pub volume: Volume,
    pub content: Content,
    pub consent: Consent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Volume {
    /// Of a Deployment with a replica for each worker.
    EmptyDir,
    /// Of a StatefulSet with a member for each worker.
    HostPath,
    /// A PersistentVolume without a node affinity, of a single replica.
    HostClaim,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// Data, in a path that shows it.
    Data,
    /// Data, in a path that does not.
    HiddenData,
    Sockets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consent {
    None,
    /// `--accept` with `shop/*`.
    Wildcard,
    NamespaceAnnotation,
    WorkloadAnnotation,
}

/// A claimed local volume on the autoscaler's large node. Another tool has evicted its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeftVolume {
    OnSchedulableNode,
    OnCordonedNode,
}

impl LocalData {
    /// Returns whether the pods must stay.
    pub fn stops_drain(self) -> bool {
        match (self.content, self.consent) {
            (Content::Sockets, _)
            | (_, Consent::WorkloadAnnotation)
            | (Content::HiddenData, Consent::Wildcard | Consent::NamespaceAnnotation) => false,
            (Content::Data, Consent::Wildcard | Consent::NamespaceAnnotation) | (_, Consent::None) => true,
        }
    }

    fn finding(self) -> &'static str {
        if self.volume == Volume::EmptyDir { "emptydir" } else { "host-data" }
    }

    fn create(self, sim: &sim::Cluster, workers: u32) {
        let (mut source, replicas, resource) = match self.volume {
            Volume::EmptyDir => (json!({"emptyDir": {}}), workers, &DEPLOYMENTS),
            Volume::HostPath => (json!({"hostPath": {"path": "/srv/vault"}}), workers, &STATEFUL_SETS),
            Volume::HostClaim => {
                create_claim(sim, json!({"hostPath": {"path": "/srv/vault"}}));
                (json!({"persistentVolumeClaim": {"claimName": APP}}), 1, &DEPLOYMENTS)
            }
        };
        source["name"] = "files".into();
        let path = match self.content {
            Content::Data => "/var/lib/vault",
            Content::HiddenData => "/tmp/vault-logs",
            Content::Sockets => "/run/vault",
        };

        let annotations = json!({"pitstop.dev/accept": self.finding()});
        let mut metadata = json!({"name": APP, "namespace": "shop"});
        match self.consent {
            Consent::WorkloadAnnotation => metadata["annotations"] = annotations,
            Consent::NamespaceAnnotation => {
                let annotate = |it: &mut Value| it["metadata"]["annotations"] = annotations;
                sim.store().modify(&NAMESPACES, "", "shop", annotate).expect("a namespace");
            }
            Consent::None | Consent::Wildcard => {}
        }

        let labels = json!({"app": APP});
        let container =
            json!({"name": APP, "image": "vault:1", "volumeMounts": [{"name": "files", "mountPath": path}]});
        let mut spec = json!({
            "replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container], "volumes": [source]}},
        });
        if self.volume == Volume::HostPath {
            spec["podManagementPolicy"] = "Parallel".into();
        }
        sim.store().create(resource, json!({"metadata": metadata, "spec": spec})).expect("a workload");
    }
}

/// Creates the claim `shop/vault`, and binds it to a volume with the fields of `spec`.
fn create_claim(sim: &sim::Cluster, mut spec: Value) {
    let (size, modes) = (json!({"storage": "1Gi"}), json!(["ReadWriteOnce"]));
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
        data.create(sim, spec.workers);
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
    if let Some(node) = volume_node(spec) {
        let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
        let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}});
        create_claim(sim, json!({"local": {"path": "/srv/vault"}, "nodeAffinity": affinity}));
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
    use Content::{Data, HiddenData, Sockets};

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
    let consents = [
        Consent::None,
        Consent::None,
        Consent::Wildcard,
        Consent::NamespaceAnnotation,
        Consent::WorkloadAnnotation,
    ];
    let data = LocalData {
        volume: dice.pick(&[Volume::EmptyDir, Volume::HostPath, Volume::HostPath, Volume::HostClaim]),
        content: dice.pick(&[Data, Data, Data, HiddenData, HiddenData, Sockets]),
        consent: dice.pick(&consents),
    };
    case.cluster.data = Some(data);
    case.cluster.autoscaler = None;
    case.cluster.left_volume = None;
    for process in case.processes.iter_mut().filter(|_| data.consent == Consent::Wildcard) {
        if matches!(process.command.split(' ').next(), Some("reboot" | "drain" | "roll")) {
            process.command += &format!(" --accept {}:shop/*=simulated", data.finding());
        }
    }
    Some(case)
}

pub struct Custody {
    world: Arc<World>,
    changes: Subscription,
    /// The nodes on which `vault` runs at the start.
    hosts: BTreeSet<String>,
    /// Whether the node with the volume is cordoned, and whether it is protected.
    node: (bool, bool),
    violation: Option<Violation>,
}

impl Custody {
    pub fn new(world: &Arc<World>) -> Self {
        let store = world.sim.store();
        let (revision, pods) = store.list_with_revision(&PODS, Some("shop"));
        let changes = store.subscribe(Some(revision)).expect("a fresh revision");
        let own = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == APP);
        let hosts = own.filter_map(|pod| Some(pod["spec"]["nodeName"].as_str()?.to_owned())).collect();
        let is_cordoned = world.spec.left_volume == Some(LeftVolume::OnCordonedNode);
        Self { world: world.clone(), changes, hosts, node: (is_cordoned, false), violation: None }
    }

    pub async fn follow(&mut self) {
        while let Some(change) = self.changes.next().await {
            let Some(node) = volume_node(&self.world.spec) else { continue };
            let object = &change.object;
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
        let mut violations = Vec::from_iter(self.violation);
        if !case.cluster.data.is_some_and(LocalData::stops_drain) {
            return violations;
        }

        if case.processes[0].command.split(' ').any(|word| self.hosts.contains(word)) {
            reached.insert("compared data/separated".to_owned());
        }
        violations.extend(history.iter().find_map(|entry| match &entry.fact {
            Fact::Wrote { write: Write::Evict { pod, .. } | Write::DeletePod(pod), .. }
                if pod.contains(APP) =>
            {
                let detail = format!("{pod} was separated from its data without consent");
                Some(Violation { at: entry.at, class: "data/separated".to_owned(), detail })
            }
            _ => None,
        }));
        violations
    }
}

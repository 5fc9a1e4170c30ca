//! The ordered history of a simulated cluster: its objects, its machines, and what users and processes did to
//! it.

use parking_lot::Mutex;
use pitstop::sim::machine::Disruption;
use pitstop::sim::store::feed::Subscription;
use pitstop::sim::store::resources::{
    DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, LEASES, NODES, POD_DISRUPTION_BUDGETS, PODS,
};
use pitstop::sim::{self, ChangeKind, Resource};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Numbers the runs that users start. A resume or an abort belongs to the run that it takes over.
pub type RunNumber = usize;
/// Numbers pitstop's processes in the order in which they start.
pub type ProcessNumber = usize;

/// Something that pitstop puts on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    Cordon,
    Taint,
    Annotation,
    Label,
    Condition,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeState {
    pub is_cordoned: bool,
    pub is_ready: bool,
    pub marks: BTreeSet<Mark>,
    /// The ID of the run that has annotated the node.
    pub run: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineState {
    pub is_control_plane: bool,
    /// Whether it is on, is not shutting down, and runs its etcd member if it has one.
    pub is_up: bool,
    pub reboots: u32,
    /// Whether it is on and is not shutting down, whatever the state of its etcd member.
    pub is_serving: bool,
}

/// What a run is meant to do to each of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    Drain,
    Reboot,
    /// A reboot with `--no-drain`.
    RebootWithPods,
    Upgrade,
    Remedy,
    Defragment,
    Unlock,
    /// A roll's own command.
    Command,
    PowerCycle,
    Replace,
    Migrate,
}

/// A program that pitstop runs on the user's machine, or has a BMC run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// The hook before a node, or with `None` that before the run.
    Before(Option<String>),
    After(Option<String>),
    Command(String),
    PowerCycle(String),
    Provision(String),
}

/// An API request that changed something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    Cordon(String),
    Uncordon(String),
    Evict {
        pod: String,
        /// Whether the request applies only to the pod with a certain UID.
        is_pinned: bool,
    },
    DeletePod(String),
    Lock,
    Other(String),
}

/// What a console shows about the cluster's health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Screen {
    pub banner: Option<String>,
    /// Whether `!` reports that there are no problems.
    pub is_all_clear: bool,
    /// The nodes whose outage it presents as expected.
    pub expected: BTreeSet<String>,
    pub sees_etcd: bool,
}

/// What a process told its user at the end of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub is_complete: bool,
    /// Whether the run is complete, or was aborted without a failure.
    pub is_final: bool,
    /// The number of remaining changes that it listed.
    pub remaining: usize,
    pub cordons: BTreeSet<String>,
    /// The nodes for which it listed marks without a cordon.
    pub marked: BTreeSet<String>,
    pub has_taints: bool,
    pub has_host_pods: bool,
    /// Whether it listed a changed PDB or a changed number of replicas.
    pub has_setting: bool,
    pub has_lock: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact {
    Node {
        name: String,
        state: NodeState,
    },
    Machine {
        name: String,
        state: MachineState,
    },
    /// A pod that a drain must evict is on `node`, or is gone.
    Pod {
        name: String,
        node: Option<String>,
    },
    HostPod {
        name: String,
        exists: bool,
    },
    /// A value that a remedy can change: the limits of a PDB, or the replicas of a Deployment.
    Setting {
        name: String,
        value: String,
    },
    /// Another user has just changed a setting, which must now keep its value.
    SettingEdited {
        name: String,
    },
    Lock {
        is_held: bool,
        /// The ID of the run that holds it.
        run: Option<String>,
    },
    /// Another user has paused all rolls, or has ended the pause.
    Paused(bool),
    /// Another user has put the exclude label on a node.
    Excluded {
        node: String,
    },
    /// A change took effect although no journal on any disk announces it.
    Unjournaled {
        change: String,
    },
    Panicked {
        message: String,
    },
    Disruption {
        node: String,
        kind: Disruption,
    },
    /// Whether, from now on, every user has hooks around each run and each node.
    HooksConfigured(bool),
    /// The host has come to need a reboot this many times. Scheduled Jobs may reboot it that often.
    Needs {
        node: String,
        reboots: usize,
    },
    Ran(Program),
    /// A roll's command has asked its host to reboot, without having declared that.
    RebootQueued {
        node: String,
    },
    /// A console with a live view of etcd offers the key that reboots the node.
    OfferedReboot {
        node: String,
    },
    /// A console labels the node as rebooting, although no journal announces its reboot.
    ShownRebootingWithoutIntent {
        node: String,
    },
    /// What a console shows about the cluster's health.
    Screen(Screen),
    /// The impact that the summary of a process's report states, one entry per statement.
    Summarized {
        process: ProcessNumber,
        statements: Vec<String>,
    },
    /// A node with an etcd member is being disrupted, and no user has a valid snapshot.
    NoSnapshot {
        node: String,
    },
    /// The numbers of Ready and of desired pods of an application.
    Application {
        name: String,
        ready: u64,
        desired: u64,
    },
    /// Whether nothing but pitstop affects the nodes and applications, from now on.
    Undisturbed(bool),
    /// The settings that a drain may raise for a surge, and that nothing else changes.
    Surgeable(Vec<String>),
    /// The stability window that the users have configured.
    StabilityWindow(Duration),
    /// Whether the control-plane machines run an etcd that pitstop can query.
    HasEtcd(bool),
    /// A process has seen the node return, and starts to verify it.
    Verifying {
        process: ProcessNumber,
        node: String,
    },
    /// The user repeats the command of a run that was refused or interrupted.
    Repeated {
        run: RunNumber,
    },
    /// The user repeats a command after a node has changed. The work of the `earlier` run may still count.
    MayResume {
        run: RunNumber,
        earlier: RunNumber,
    },
    /// The run is a drain that no option limits to some of the pods.
    DrainsAllPods {
        run: RunNumber,
    },
    /// Whether the newest process is an explicit resume or an abort.
    UsesStoredSettings(bool),
    /// A command that the user has edited runs, in its current or in its former version.
    RanEditedCommand {
        is_current: bool,
    },
    /// From now on, the configuration has a health check that fails.
    FailingCheckAdded,
    /// `pitstop check` has run while no other process did.
    Checked {
        reports_remedy: bool,
    },
    /// A console has started a remedy beside the run of its process.
    RemedyStarted {
        id: String,
    },
    RemedyEnded {
        id: String,
        /// Whether it listed a changed PDB or a changed number of replicas.
        has_setting: bool,
    },
    /// What pitstop has offered or changed for this cluster although it belongs to another.
    UsedOfTwin(Vec<String>),
    /// The Node object or the etcd member of a machine has been removed.
    Removed {
        node: String,
        /// Whether its etcd member is removed, and not its Node.
        is_member: bool,
    },
    /// A user confirmed a run.
    Confirmed {
        run: RunNumber,
        goal: Goal,
        nodes: Vec<String>,
        /// The limit of a roll, or `None` for any other run.
        max_unavailable: Option<usize>,
    },
    Started {
        process: ProcessNumber,
        run: RunNumber,
    },
    /// The API server applied a request that the process had sent at `sent`.
    Wrote {
        process: ProcessNumber,
        sent: Duration,
        write: Write,
    },
    /// The user chose to skip a step or a node, and so gave up what it guarantees.
    Skipped {
        run: RunNumber,
    },
    /// Another user is about to cordon or uncordon a node.
    Edited {
        node: String,
        cordons: bool,
    },
    Reported {
        process: ProcessNumber,
        report: Report,
    },
    Exited {
        process: ProcessNumber,
        code: u8,
    },
    /// A process was still running long after every fault had healed.
    Hung {
        process: ProcessNumber,
    },
    /// The faults have healed, and the user has resumed or aborted every run.
    Recovered,
    /// Text for the reader. No invariant uses it.
    Note(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The time since the recording started.
    pub at: Duration,
    pub fact: Fact,
}

/// Records the history of a cluster. Clones share the same history.
#[derive(Clone)]
pub struct History(Arc<Mutex<Recorder>>);

struct Recorder {
    started: Instant,
    store: sim::Store,
    changes: Subscription,
    /// Each machine, with its last recorded state.
    machines: Vec<(sim::Machine, Option<MachineState>)>,
    etcd: sim::Ensemble,
    /// The machines that had an etcd member when they were last seen.
    members: BTreeSet<String>,
    /// The latest fact about each object, so that only changes are recorded.
    latest: BTreeMap<String, Fact>,
    entries: Vec<Entry>,
}

impl History {
    /// Starts recording. The recording stops when the last clone is dropped.
    pub fn record(sim: &sim::Cluster) -> Self {
        let store = sim.store();
        let mut recorder = Recorder {
            started: Instant::now(),
            store: store.clone(),
            changes: store.subscribe(Some(store.revision())).expect("a fresh revision"),
            machines: sim.machines().iter().map(|machine| (machine.clone(), None)).collect(),
            etcd: sim.ensemble().clone(),
            members: BTreeSet::new(),
            latest: BTreeMap::new(),
            entries: Vec::new(),
        };
        recorder.list();
        recorder.catch_up();

        let history = Self(Arc::new(Mutex::new(recorder)));
        for machine in sim.machines() {
            let recorder = Arc::downgrade(&history.0);
            let node = machine.name().to_owned();
            machine.on_disruption(move |kind| {
                if let Some(recorder) = recorder.upgrade() {
                    Self(recorder).add(Fact::Disruption { node: node.clone(), kind });
                }
            });
        }

        let recorder = Arc::downgrade(&history.0);
        tokio::spawn(async move {
            while recorder.upgrade().map(|recorder| recorder.lock().catch_up()).is_some() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        history
    }

    /// Appends `fact` after everything that has happened in the cluster so far.
    pub fn add(&self, fact: Fact) {
        let mut recorder = self.0.lock();
        recorder.catch_up();
        recorder.push(fact);
    }

    pub fn elapsed(&self) -> Duration {
        self.0.lock().started.elapsed()
    }

    pub fn entries(&self) -> Vec<Entry> {
        let mut recorder = self.0.lock();
        recorder.catch_up();
        recorder.entries.clone()
    }
}

impl Recorder {
    fn push(&mut self, fact: Fact) {
        self.entries.push(Entry { at: self.started.elapsed(), fact });
    }

    fn update(&mut self, key: String, fact: Fact) {
        if self.latest.insert(key, fact.clone()).as_ref() != Some(&fact) {
            self.push(fact);
        }
    }

    fn list(&mut self) {
        for resource in
            [&NODES, &PODS, &POD_DISRUPTION_BUDGETS, &DEPLOYMENTS, &HORIZONTAL_POD_AUTOSCALERS, &LEASES]
        {
            for object in self.store.list(resource, None) {
                self.observe(resource, &object, true);
            }
        }
    }

    fn catch_up(&mut self) {
        while let Some(change) = self.changes.try_next().expect("a window that is long enough") {
            self.observe(change.resource, &change.object, change.kind != ChangeKind::Deleted);
        }

        for (machine, known) in &mut self.machines {
            let node = machine.name().to_owned();
            if self.etcd.member_id(&node).is_some() {
                self.members.insert(node);
            } else if self.members.remove(&node) {
                self.entries.push(Entry {
                    at: self.started.elapsed(),
                    fact: Fact::Removed { node, is_member: true },
                });
            }

            let is_control_plane = machine.is_control_plane();
            let is_serving = machine.power().borrow().is_serving();
            // A machine that an autoscaler has yet to request is no part of the cluster.
            if known.is_none() && !is_serving && self.store.get(&NODES, "", machine.name()).is_none() {
                continue;
            }
            let is_up = is_serving && (!is_control_plane || self.etcd.is_up(machine.name()));
            let state = MachineState { is_control_plane, is_up, is_serving, reboots: machine.reboots() };
            if known.as_ref() != Some(&state) {
                *known = Some(state.clone());
                let fact = Fact::Machine { name: machine.name().to_owned(), state };
                self.entries.push(Entry { at: self.started.elapsed(), fact });
            }
        }
    }

    fn observe(&mut self, resource: &Resource, object: &Value, exists: bool) {
        let metadata = &object["metadata"];
        let spec = &object["spec"];
        let name = metadata["name"].as_str().unwrap_or_default().to_owned();
        let key =
            format!("{} {}/{name}", resource.plural, metadata["namespace"].as_str().unwrap_or_default());
        if *resource == NODES && !exists {
            self.push(Fact::Removed { node: name.clone(), is_member: false });
        }

        let fact = if *resource == NODES {
            Fact::Node { name, state: if exists { node_state(object) } else { NodeState::default() } }
        } else if *resource == PODS && metadata["labels"]["pitstop.dev/host-pod"].is_string() {
            Fact::HostPod { name, exists: exists && metadata["deletionTimestamp"].is_null() }
        } else if *resource == PODS && must_be_evicted(object) {
            let is_running =
                exists && !matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
            Fact::Pod { name, node: spec["nodeName"].as_str().filter(|_| is_running).map(str::to_owned) }
        } else if *resource == POD_DISRUPTION_BUDGETS {
            let value = format!("min {} max {}", spec["minAvailable"], spec["maxUnavailable"]);
            Fact::Setting { name: format!("PDB {name}"), value }
        } else if *resource == HORIZONTAL_POD_AUTOSCALERS {
            Fact::Setting { name: format!("HPA {name}"), value: spec["minReplicas"].to_string() }
        } else if *resource == DEPLOYMENTS {
            let ready = object["status"]["readyReplicas"].as_u64().unwrap_or(0);
            let desired = spec["replicas"].as_u64().unwrap_or(0);
            self.update(format!("pods of {key}"), Fact::Application { name: name.clone(), ready, desired });
            Fact::Setting { name: format!("Deployment {name}"), value: spec["replicas"].to_string() }
        } else if *resource == LEASES && name == "pitstop" {
            Fact::Lock {
                is_held: exists && spec["holderIdentity"].as_str().is_some_and(|holder| !holder.is_empty()),
                run: run_of(object),
            }
        } else {
            return;
        };
        self.update(key, fact);
    }
}

fn run_of(object: &Value) -> Option<String> {
    object["metadata"]["annotations"]["pitstop.dev/run"].as_str().map(str::to_owned)
}

fn must_be_evicted(pod: &Value) -> bool {
    let metadata = &pod["metadata"];
    metadata["ownerReferences"][0]["kind"] != "DaemonSet"
        && metadata["annotations"]["kubernetes.io/config.mirror"].is_null()
        && metadata["labels"]["app.kubernetes.io/name"] != "pitstop"
}

fn node_state(node: &Value) -> NodeState {
    let metadata = &node["metadata"];
    let is_cordoned = node["spec"]["unschedulable"] == true;
    let is_own = |value: &Value, prefix: &str| value.as_str().is_some_and(|text| text.starts_with(prefix));

    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let is_ready = conditions.clone().any(|it| it["type"] == "Ready" && it["status"] == "True");
    let is_annotated = metadata["annotations"]["pitstop.dev/run"].is_string();
    let marks = [
        (Mark::Cordon, is_cordoned && is_annotated),
        (Mark::Annotation, is_annotated),
        (Mark::Taint, taints.any(|taint| is_own(&taint["key"], "pitstop.dev/"))),
        (
            Mark::Label,
            metadata["labels"]["node.kubernetes.io/exclude-from-external-load-balancers"] == "pitstop",
        ),
        (Mark::Condition, conditions.any(|it| is_own(&it["reason"], "Pitstop") && it["status"] == "True")),
    ];

    NodeState {
        is_cordoned,
        is_ready,
        run: run_of(node),
        marks: marks.into_iter().filter(|(_, is_set)| *is_set).map(|(mark, _)| mark).collect(),
    }
}

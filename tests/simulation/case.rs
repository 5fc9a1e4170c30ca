//! A case: a cluster, the commands that users run on it, and the faults that each command meets.

use pitstop::domain::StepKind;
use pitstop_testkit::bad_update::BadUpdate;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// Seeds the names, the jitter and the keys that a user presses.
    pub seed: u64,
    /// The class of violation for which the case was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violates: Option<String>,
    /// Whether the user first tries a resume once the faults have healed, instead of an abort.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resumes: bool,
    pub cluster: Cluster,
    #[serde(rename = "process")]
    pub processes: Vec<Invocation>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    #[serde(skip_serializing_if = "is_default")]
    pub distribution: Distribution,
    pub control_planes: u32,
    pub workers: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub host_pods: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub load_balancer: bool,
    /// Whether users have a health check, and hooks around each run and each node.
    #[serde(skip_serializing_if = "is_default")]
    pub hooks: bool,
    /// Whether users have BMCs, a provisioner and a command for rolls.
    #[serde(skip_serializing_if = "is_default")]
    pub programs: bool,
    /// Whether the first user also works on a second cluster that resembles this one.
    #[serde(skip_serializing_if = "is_default")]
    pub has_twin: bool,
    /// Whether applications are released, scaled and crash meanwhile. The last worker then takes no part in a run.
    #[serde(skip_serializing_if = "is_default")]
    pub is_busy: bool,
    /// Whether the users have turned on `--surge`, and there are workloads without a spare pod.
    #[serde(skip_serializing_if = "is_default")]
    pub surges: bool,
    /// Whether hosts reach only their own pods, as under a default-deny policy.
    #[serde(skip_serializing_if = "is_default")]
    pub isolates_pods: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub owner: Option<OwnerStart>,
    #[serde(skip_serializing_if = "is_default")]
    pub bad_update: Option<BadUpdate>,
    #[serde(skip_serializing_if = "is_default")]
    pub autoscaler: Option<crate::autoscaler::Autoscaler>,
    #[serde(skip_serializing_if = "is_default")]
    pub data: Option<crate::local_data::LocalData>,
    #[serde(skip_serializing_if = "is_default")]
    pub left_volume: Option<crate::local_data::LeftVolume>,
    /// How long the patch command runs. If 0, there is none.
    #[serde(skip_serializing_if = "is_default")]
    pub patch_seconds: u64,
    /// How long a service delays each shutdown.
    #[serde(skip_serializing_if = "is_default")]
    pub shutdown_seconds: u64,
    /// How much longer than usual a machine takes to boot.
    #[serde(skip_serializing_if = "is_default")]
    pub slow_boot_seconds: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub command: CommandEffect,
    #[serde(skip_serializing_if = "is_default")]
    pub mess: Option<Mess>,
}

/// What the operator of a database reports before the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OwnerStart {
    Healthy,
    /// Its counters keep changing.
    ChronicWarning,
    UnfamiliarWord,
}

/// What the command of a roll does to its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommandEffect {
    #[default]
    Nothing,
    /// It returns a minute before the node goes down.
    LateReboot,
    /// The same, with `reboots = true`.
    DeclaredReboot,
}

/// What is wrong with the cluster from the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mess {
    /// On cp-1.
    CrashingScheduler,
    /// The last worker.
    DeadWorker,
    /// On the last worker.
    OldCordon,
    EmptyDir,
    /// Its pods take longer to start than a node takes to reboot.
    SlowApplication,
    /// Two applications have one pod each, so a drain interrupts them.
    SingleReplicas,
    /// The users have configured a safeguard that cannot take effect.
    BrokenSafeguard,
    /// A PDB allows no disruption, so a drain waits until the console's user applies a remedy.
    TightBudget,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Distribution {
    #[default]
    Kubeadm,
    /// One server with SQLite.
    K3s,
    Microk8s,
    /// The control plane has no Node objects.
    Managed,
}

/// One process of pitstop.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Invocation {
    /// `resume`, `abort` or `repeat` for the case's first run, or the arguments that start a run.
    pub command: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub front_end: FrontEnd,
    #[serde(default, skip_serializing_if = "is_default")]
    pub user: User,
    /// How long after the previous process has ended or stalled this one starts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wait_seconds: u64,
    /// Whether the wait counts from the start of the previous process instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overlaps: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub meanwhile: Option<Meanwhile>,
    #[serde(default, rename = "fault", skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<ScheduledFault>,
}

/// What the user changes before a process starts. It concerns the first node of the first command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Meanwhile {
    /// Pods then return to the node.
    Uncordon,
    Reboot,
    /// A new machine gets the node's name.
    Replace,
    /// The roll's command and the hook before a node get another argument.
    EditCommand,
    /// The check fails.
    AddCheck,
    AddFlag,
    AddNode,
    NewAddress,
}

impl Invocation {
    pub fn new(command: &str, user: User) -> Self {
        let command = command.to_owned();
        Self {
            command,
            front_end: FrontEnd::Yes,
            user,
            wait_seconds: 0,
            overlaps: false,
            meanwhile: None,
            faults: Vec::new(),
        }
    }

    pub fn is_takeover(&self) -> bool {
        matches!(self.command.as_str(), "resume" | "abort")
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FrontEnd {
    #[default]
    Yes,
    /// A pod of the Job that the first process belongs to.
    Job,
    /// A user who sends any command to the engine, including those that the console would not. Only starts
    /// runs.
    Keys,
    Console,
}

/// Each user has a machine with its own state directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum User {
    #[default]
    First,
    Second,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduledFault {
    pub at: Trigger,
    #[serde(default, skip_serializing_if = "is_default")]
    pub after_ms: u64,
    pub fault: Fault,
}

/// A point in the progress of a process. Uniformly random times would mostly hit waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    Start,
    /// A step of this kind starts for the nth time, counting from 1.
    Step(StepKind, usize),
    /// The process is about to send its nth write to the API server, counting from 1.
    Write(usize),
    /// The same, counting only the writes to one kind of object.
    WriteTo(Written, usize),
    /// Stands for a point that the `aim` module has yet to choose.
    Anywhere,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Written {
    Node,
    NodeStatus,
    /// An eviction or a host pod.
    Pod,
    Budget,
    Workload,
    Lock,
    Journal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Fault {
    Kill,
    /// SIGINT, or SIGTERM in a Job.
    Interrupt,
    /// Nothing that the process sends is delivered, and its connections stay open.
    Stall {
        seconds: u64,
    },
    /// Affects the process's next API requests to `target`.
    Requests {
        target: Target,
        effect: Effect,
        times: u32,
    },
    ApiDown {
        seconds: u64,
    },
    /// Hosts close the connection instead of answering a reboot request.
    LostRebootResponse,
    /// A node other than the current one loses power.
    NodeFails {
        control_plane: bool,
        seconds: u64,
    },
    /// The etcd member of another node stops while that node stays Ready. It responds for 4s between two
    /// `times`.
    MemberFails {
        seconds: u64,
        times: u32,
    },
    /// The current node loses power.
    OwnNodeFails {
        seconds: u64,
    },
    /// The next hook, health check or command exits 1.
    ProgramFails,
    /// The current node, which was lost, is powered on again.
    LostNodeReturns,
    /// Another user uncordons the current node.
    Uncordon,
    /// Another user cordons the last worker.
    Cordon,
    /// Another user uncordons the current node, scales an application up, and cordons the node again.
    Recordon,
    /// Another user edits the PDB that a remedy works on, and scales its Deployment.
    EditSettings,
    /// Another user pauses all rolls.
    Pause {
        seconds: u64,
    },
    /// Another user puts the exclude label on every worker but the current node.
    Exclude,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    Reads,
    Writes,
    /// Reads of a single Node.
    NodeReads,
    NodeWrites,
    JournalReads,
    JournalWrites,
    Lock,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// The request is applied, and its response is lost.
    LostResponse,
    Error,
    Forbidden,
    Throttled,
    /// The request takes 8s.
    Slow,
    /// The connection breaks, and the request arrives 20s later.
    Late,
}

impl Fault {
    /// Returns the name under which the fault is counted.
    pub fn name(self) -> String {
        if let Self::Requests { effect, .. } = self {
            return format!("{effect:?}");
        }
        format!("{self:?}").chars().take_while(char::is_ascii_alphabetic).collect()
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Case {
    /// Formats the case as TOML, with one line per fault.
    pub fn to_toml(&self) -> String {
        let mut text = toml::to_string(&Self { processes: Vec::new(), ..self.clone() }).expect("TOML");
        text = text.replace("process = []\n", "");
        for process in &self.processes {
            let plain = Invocation { faults: Vec::new(), ..process.clone() };
            text += &format!("\n[[process]]\n{}", toml::to_string(&plain).expect("TOML"));
            if !process.faults.is_empty() {
                let line = |fault| format!("  {},\n", toml::Value::try_from(fault).expect("TOML"));
                text += &format!("fault = [\n{}]\n", process.faults.iter().map(line).collect::<String>());
            }
        }
        text
    }
}

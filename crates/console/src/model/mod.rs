//! The console's state. Only `update` changes it, and the view reads it.

pub mod background;
pub mod demo;
pub mod evicted;
pub mod forecasts;
pub mod history;
pub mod list;
mod log_ring;
pub mod startup;
pub mod usage;
pub mod watch;

use crate::dialogs::Dialog;
use crate::dialogs::container_log::LogTail;
use crate::dialogs::step::StepDialog;
use crate::input::keymap::{Command, Preset};
use crate::input::mouse::MouseTarget;
use crate::input::typing::TextField;
use crate::pages::PageState;
use crate::panes::OrderCache;
use crate::update::msg::UnfinishedRun;
use crate::widgets::glyph::{self, Glyphs};
use background::BackgroundRun;
use evicted::EvictedPods;
use history::RunHistory;
use list::{ListState, Query};
use pitstop_domain::base::shared::Unstored;
use pitstop_domain::cluster::detail::PodDetail;
use pitstop_domain::cluster::etcd::Quorum;
use pitstop_domain::cluster::host::RebootNeed;
use pitstop_domain::cluster::host::power::PowerReading;
use pitstop_domain::cluster::usage::UsageReading;
use pitstop_domain::cluster::workload::rollout::WorkloadRollouts;
use pitstop_domain::health::finding::Finding;
use pitstop_domain::run::access::AccessReview;
use pitstop_domain::run::attention::{AttentionTracker, BlockedDrain};
use pitstop_domain::run::notice::Cause;
use pitstop_domain::{
    Analysis, BudgetKey, ClusterState, DrainOptions, Failure, Generation, HostFacts, Level, Liveness,
    LockChoice, NodeName, Notice, OpId, PodKey, Policy, Rehearsal, Request, RunId, RunState, RunView, Source,
    SshPrompt, Stamp,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use watch::UpdateWatch;

pub use log_ring::{LogRing, MAX_LOG_LINES};

/// A pane, listed in the order of the keys `1` to `6`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Pane {
    Nodes,
    Etcd,
    Budgets,
    Log,
    Run,
    #[serde(rename = "rollout")]
    WatchedUpdate,
}

impl Pane {
    /// All panes, in key order.
    pub const ALL: [Self; 6] =
        [Self::Nodes, Self::Etcd, Self::Budgets, Self::Log, Self::Run, Self::WatchedUpdate];

    /// Returns the pane's display name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Etcd => "etcd",
            Self::Budgets => "PDBs",
            Self::Log => "log",
            Self::Run => "run",
            Self::WatchedUpdate => "update",
        }
    }
}

/// The color theme.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Theme {
    #[default]
    Dark,
    Light,
    /// No color; only bold, dim and reverse video.
    Mono,
}

/// The color theme and glyph set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appearance {
    pub theme: Theme,
    pub ascii: bool,
}

/// A host that is unreachable over SSH.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachableHost {
    pub since: Stamp,
    pub report: Failure,
}

/// The end of the log of a container that has crashed.
#[derive(Debug, Clone)]
pub struct LastLine {
    pub requested: Stamp,
    pub text: Option<String>,
}

/// The data observed from the current cluster and its hosts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterData {
    /// The connection that the data belongs to. Messages from older connections are dropped.
    pub generation: Generation,
    /// Whether a kubeconfig was loaded. Whether the cluster responds is tracked in `sources`.
    #[serde(rename = "is_joined")]
    pub has_kubeconfig: bool,
    #[serde(flatten)]
    pub cluster: ClusterState,
    #[serde(default)]
    pub rollouts: WorkloadRollouts,
    /// The last known etcd quorum, and when it was observed.
    #[serde(rename = "heard")]
    pub last_quorum: Option<(Quorum, Stamp)>,
    pub hosts: BTreeMap<NodeName, HostFacts>,
    /// The boot ID for which each host was last probed.
    #[serde(default, rename = "asked")]
    pub probed_boots: BTreeMap<NodeName, String>,
    /// The hosts that are unreachable over SSH.
    #[serde(rename = "away")]
    pub unreachable: BTreeMap<NodeName, UnreachableHost>,
    /// Whether each checked host needs a reboot.
    #[serde(rename = "needs")]
    pub reboot_needs: BTreeMap<NodeName, RebootNeed>,
    /// The hosts whose reboot check is in progress.
    #[serde(rename = "asked_need")]
    pub pending_reboot_checks: BTreeSet<NodeName>,
    pub power: BTreeMap<NodeName, PowerReading>,
    /// The latest result from the metrics API.
    #[serde(default)]
    pub usage: Option<UsageReading>,
    /// The SSH prompts that await an answer.
    #[serde(rename = "questions")]
    pub ssh_prompts: Vec<SshPrompt>,
    pub version: Option<String>,
    /// The result of the access review for each permission. Empty until the reviews have run.
    pub access: Vec<AccessReview>,
    pub sources: BTreeMap<Source, Liveness>,
    #[serde(default, rename = "past")]
    pub history: RunHistory,
    /// The last log lines of the crashed pods that the maintenance has moved. They are never stored.
    #[serde(skip)]
    pub last_lines: Unstored<BTreeMap<PodKey, LastLine>>,
    /// The cluster's problems, most serious first, as `pitstop check` lists them.
    #[serde(default)]
    pub findings: Vec<Finding>,
    #[serde(default)]
    pub unchecked: Vec<pitstop_domain::health::assessment::Unchecked>,
    #[serde(default)]
    pub etcd_history: pitstop_domain::cluster::etcd::history::EtcdHistory,
    #[serde(default)]
    pub startups: crate::model::startup::Startups,
    #[serde(default)]
    pub forecasts: forecasts::NodeForecasts,
    /// The nodes that an earlier process has saved, until they are shown or the API server lists the current
    /// ones.
    #[serde(default)]
    pub saved_nodes: Vec<pitstop_domain::NodeRow>,
    #[serde(default)]
    pub nodes_saved_at: Option<Stamp>,
    /// The run of another console or machine that holds, or last held, the maintenance lock.
    #[serde(default, rename = "theirs")]
    pub foreign_run: Option<Box<RunView>>,
    /// Runs that previous processes left unfinished.
    #[serde(rename = "orphans")]
    pub unfinished: Vec<UnfinishedRun>,
}

/// The list state of each pane.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Lists {
    pub nodes: ListState<NodeName>,
    pub etcd: ListState<u64>,
    pub budgets: ListState<BudgetKey>,
    /// Log lines by sequence number. Without a selection, the pane follows the log.
    pub log: ListState<u64>,
    /// The open run's steps by index. Without a selection, the current action is shown instead of the list.
    pub run: ListState<usize>,
    #[serde(default)]
    #[serde(rename = "rollout")]
    pub rolling_update: ListState<NodeName>,
    #[serde(skip)]
    pub node_order: OrderCache,
    #[serde(skip)]
    pub budget_order: OrderCache,
    #[serde(skip)]
    pub track_order: OrderCache,
    #[serde(skip)]
    pub node_names: crate::widgets::names::NodeNameCache,
}

impl Lists {
    /// Returns the filter and sort order of `pane`.
    pub fn query(&self, pane: Pane) -> &Query {
        match pane {
            Pane::Nodes => &self.nodes.query,
            Pane::Etcd => &self.etcd.query,
            Pane::Budgets => &self.budgets.query,
            Pane::Log => &self.log.query,
            Pane::Run => &self.run.query,
            Pane::WatchedUpdate => &self.rolling_update.query,
        }
    }

    /// Returns the filter and sort order of `pane` mutably.
    pub fn query_mut(&mut self, pane: Pane) -> &mut Query {
        match pane {
            Pane::Nodes => &mut self.nodes.query,
            Pane::Etcd => &mut self.etcd.query,
            Pane::Budgets => &mut self.budgets.query,
            Pane::Log => &mut self.log.query,
            Pane::Run => &mut self.run.query,
            Pane::WatchedUpdate => &mut self.rolling_update.query,
        }
    }
}

/// A short footer message that disappears after a few seconds or on the next key press.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flash {
    pub level: Level,
    pub text: String,
    pub at: Stamp,
    /// The command that the message rejects. The message is cleared as soon as that command becomes
    /// available.
    #[serde(default)]
    pub refuses: Option<Command>,
}

/// The most recently inspected pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspected {
    pub pod: PodKey,
    pub at: Stamp,
    /// The result of the inspection, or `None` while it is pending.
    pub found: Option<Result<PodDetail, Failure>>,
}

/// A notification about a run that awaits user input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingNotification {
    pub since: Stamp,
    pub notice: Notice,
    /// How long the stop must last. `None` for a prompt, which is reported once the user has been idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<std::time::Duration>,
}

/// The console's settings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    #[serde(rename = "look")]
    pub appearance: Appearance,
    pub preset: Preset,
    /// The policy that limits changes. Its context is set once a kubeconfig is loaded.
    pub policy: Policy,
    pub drain: DrainOptions,
    /// Whether runs prompt only before actions, in a dialog that opens automatically, rather than before
    /// every step.
    #[serde(default)]
    pub confirms_actions: bool,
    /// This console's identity in the maintenance lock, as `user@host`.
    pub holder: String,
    /// The causes that trigger a notification.
    #[serde(rename = "tells")]
    pub notify_on: Vec<Cause>,
    /// The delay before a non-urgent notification is sent.
    #[serde(rename = "tells_after")]
    pub notify_after: Duration,
    /// Whether the theme follows the terminal's background.
    #[serde(default, rename = "asks_background")]
    pub auto_theme: bool,
    #[serde(default)]
    pub has_mouse: bool,
    /// The nodes that have a BMC configured.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub powered: BTreeSet<NodeName>,
    /// The contexts in the kubeconfig. They are not saved in recordings.
    #[serde(skip)]
    pub contexts: Vec<String>,
    /// The header text for a simulated cluster, such as `demo: default, speed 10`.
    pub demo: Option<String>,
    #[serde(default)]
    pub scenario: demo::DemoScenario,
    /// The run that `pitstop runs attach` named, until it is shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attach: Option<RunId>,
}

/// The arguments of a simulation and its result, which is `None` while it runs.
pub type SimulationState = (Vec<String>, Option<Result<Rehearsal, Failure>>);

/// The complete state of the console.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Model {
    /// The settings at startup. Only `appearance` and `policy.context` change later.
    pub setup: Setup,
    /// The time of the last tick or key press.
    pub now: Stamp,
    /// The terminal size in columns and rows.
    pub size: (u16, u16),
    pub known: ClusterData,
    pub log: LogRing,
    /// Whether the console has exited before the webhook accepted a notification.
    #[serde(skip)]
    pub has_unsent_notification: bool,
    /// The focused pane. If only one pane fits, this is the one shown.
    pub focus: Pane,
    #[serde(default)]
    pub is_zoomed: bool,
    pub lists: Lists,
    /// The pane whose filter is being edited.
    pub editing: Option<Pane>,
    /// The open dialogs. The last one is on top and receives key presses.
    pub dialogs: Vec<Dialog>,
    /// The runs of this process, oldest first.
    pub runs: Vec<RunView>,
    /// Runs in other contexts.
    #[serde(default, rename = "away")]
    pub background_runs: Vec<BackgroundRun>,
    /// The runs of other processes that this console follows. Each appears in `runs` once its view has
    /// arrived.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attached: BTreeMap<RunId, OpId>,
    /// The detached run for which the user has typed the name of a protected context, and that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_context: Option<(OpId, String)>,
    /// Runs that were requested but have not reported their plan yet.
    pub starting: BTreeMap<OpId, Request>,
    /// The run that the run pane shows and that the run keys (`N A P T K X`) control.
    pub open: Option<OpId>,
    /// Whether the banner about unfinished runs is showing, because it has not been dismissed or opened yet.
    #[serde(rename = "is_calling")]
    pub shows_unfinished_banner: bool,
    #[serde(rename = "calling")]
    pub pending_notifications: BTreeMap<OpId, PendingNotification>,
    /// Runs that need user intervention although a step is still running.
    #[serde(default, rename = "held")]
    pub stalled_drains: BTreeMap<OpId, BlockedDrain>,
    #[serde(skip)]
    pub attention: Unstored<BTreeMap<OpId, AttentionTracker>>,
    /// The pods that each drain evicts.
    #[serde(default, rename = "moved")]
    pub evicted_pods: BTreeMap<OpId, EvictedPods>,
    /// The latest diagnosis of each blocking PDB, or why it failed.
    #[serde(with = "super::record::pairs")]
    pub analyses: BTreeMap<BudgetKey, Result<Analysis, Failure>>,
    /// The PDBs that currently block a drain.
    #[serde(default, rename = "in_the_way")]
    pub blocking_pdbs: Vec<BudgetKey>,
    /// When each pending diagnosis was requested.
    #[serde(with = "super::record::pairs")]
    pub diagnosing: BTreeMap<BudgetKey, Stamp>,
    /// The index of the unfinished run that is shown.
    #[serde(default)]
    #[serde(rename = "orphan_at")]
    pub unfinished_at: usize,
    #[serde(default)]
    pub watch: UpdateWatch,
    pub lock_choice: LockChoice,
    /// The run and waiting step whose dialog has been shown, so that it does not open again once closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prompted: Option<(OpId, usize)>,
    /// When a letter key last cancelled a dialog. Keys that follow immediately were meant for that dialog
    /// too.
    #[serde(default, rename = "said_no")]
    pub cancelled_at: Option<Stamp>,
    /// The most recent simulation, if any.
    #[serde(default, rename = "rehearsed")]
    pub simulation: Option<SimulationState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preflight: Option<crate::dialogs::confirm::preflight::Preflight>,
    #[serde(default)]
    pub inspected: Option<Inspected>,
    #[serde(default)]
    pub tail: LogTail,
    #[serde(default)]
    pub page: PageState,
    /// The search text being typed, if any.
    #[serde(default)]
    pub searching: Option<TextField>,
    /// The target and time of the last click, for detecting double clicks.
    #[serde(default)]
    pub clicked: Option<(MouseTarget, Stamp)>,
    pub flash: Option<Flash>,
    #[serde(default)]
    pub demo: demo::DemoState,
    /// The ID of the next operation.
    pub next_op: u64,
    /// Whether the user confirmed quitting. The shell then stops active runs.
    pub is_quitting: bool,
}

impl Model {
    /// Creates the initial state, with no cluster data.
    pub fn new(setup: Setup, size: (u16, u16), now: Stamp) -> Self {
        let sources = [Source::Api, Source::Etcd, Source::Ssh].map(|source| (source, Liveness::Connecting));
        Self {
            setup,
            now,
            size,
            known: ClusterData { sources: sources.into(), ..ClusterData::default() },
            log: LogRing::default(),
            has_unsent_notification: false,
            focus: Pane::Nodes,
            is_zoomed: false,
            lists: Lists::default(),
            editing: None,
            dialogs: Vec::new(),
            runs: Vec::new(),
            background_runs: Vec::new(),
            attached: BTreeMap::new(),
            named_context: None,
            starting: BTreeMap::new(),
            open: None,
            shows_unfinished_banner: false,
            pending_notifications: BTreeMap::new(),
            stalled_drains: BTreeMap::new(),
            attention: Unstored::default(),
            evicted_pods: BTreeMap::new(),
            analyses: BTreeMap::new(),
            blocking_pdbs: Vec::new(),
            diagnosing: BTreeMap::new(),
            unfinished_at: 0,
            watch: UpdateWatch::default(),
            lock_choice: LockChoice::Take,
            prompted: None,
            cancelled_at: None,
            simulation: None,
            preflight: None,
            inspected: None,
            tail: LogTail::default(),
            page: PageState::default(),
            searching: None,
            clicked: None,
            flash: None,
            demo: demo::DemoState::default(),
            next_op: 1,
            is_quitting: false,
        }
    }

    /// Returns the configured glyph set.
    pub fn glyphs(&self) -> &'static Glyphs {
        if self.setup.appearance.ascii { &glyph::ASCII } else { &glyph::UNICODE }
    }

    /// Returns the run that the run pane shows.
    pub fn open_run(&self) -> Option<&RunView> {
        self.runs.iter().find(|run| Some(run.op) == self.open)
    }

    /// Returns whether `run` is a cordon or an uncordon that goes well, which gets a message instead of a
    /// pane.
    pub fn is_quiet(&self, run: &RunView) -> bool {
        let goes_well = match run.state {
            RunState::Running | RunState::Done => true,
            RunState::Waiting => run.steps.iter().all(|step| step.attempts == 0),
            _ => false,
        };
        run.kind.rules().only_schedulability
            && goes_well
            && !(self.focus == Pane::Run && self.open == Some(run.op))
    }

    /// Returns whether the run pane's key opens the unfinished runs, which it does while their banner is
    /// showing or no run is open.
    pub fn shows_unfinished(&self) -> bool {
        self.shows_unfinished_banner || self.open_run().is_none() && !self.known.unfinished.is_empty()
    }

    /// Returns whether the run pane's key opens the run of another process, which holds the lock.
    pub fn shows_colleagues_run(&self) -> bool {
        let holder = self.known.cluster.lock.as_ref().and_then(|lock| lock.run.as_ref());
        holder.is_some_and(|id| self.runs.iter().all(|own| own.id != *id))
            && self.live_runs().next().is_none()
    }

    /// Returns whether the run pane lists all steps, which it does while it has the focus and a step is
    /// selected.
    pub fn lists_steps(&self) -> bool {
        self.focus == Pane::Run && self.lists.run.selected.is_some() && self.open_run().is_some()
    }

    /// Returns whether the rolling update pane shows its table instead of its chart.
    pub fn lists_tracks(&self) -> bool {
        let list = &self.lists.rolling_update;
        list.selected.is_some() || !list.query.filter.is_empty() || !list.query.is_default()
    }

    /// Returns the run with the given ID.
    pub fn run(&self, op: OpId) -> Option<&RunView> {
        self.runs.iter().find(|run| run.op == op)
    }

    /// Iterates over the runs that have not finished, oldest first.
    pub fn live_runs(&self) -> impl Iterator<Item = &RunView> {
        self.runs.iter().filter(|run| !run.state.is_terminal())
    }

    /// Iterates over the unfinished runs that this process drives.
    pub fn own_live_runs(&self) -> impl Iterator<Item = &RunView> {
        self.live_runs().filter(|run| run.contact.is_none())
    }

    /// Returns whether any run of this process is starting or active, in any context.
    pub fn has_active_runs(&self) -> bool {
        self.own_live_runs().next().is_some()
            || !self.starting.is_empty()
            || self.watch.update.assistance.has_running_remedy()
            || self.background_runs.iter().any(|away| away.is_live() && away.run.contact.is_none())
    }

    /// Returns the active run that involves `node`, if any.
    pub fn run_on(&self, node: &NodeName) -> Option<&RunView> {
        self.live_runs().find(|run| run.nodes.contains(node))
    }

    /// Returns the latest diagnosis of `budget`, if it succeeded.
    pub fn analysis(&self, budget: &BudgetKey) -> Option<&Analysis> {
        self.analyses.get(budget)?.as_ref().ok()
    }

    /// Returns the confirmation that the run pane shows, if it receives the keys.
    pub fn step_prompt(&self) -> Option<&StepDialog> {
        match self.dialog() {
            Some(Dialog::Step(prompt)) => Some(prompt),
            _ => None,
        }
    }

    /// Returns the topmost dialog.
    pub fn dialog(&self) -> Option<&Dialog> {
        self.dialogs.last()
    }
}

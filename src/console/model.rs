//! Everything the console knows and shows. Changed only by `update`, read by the view.

use super::away::AwayRun;
use super::dialog::Dialog;
use super::glyph::{self, Glyphs};
use super::held::Held;
use super::keymap::{Command, Preset};
use super::list::{ListState, Query};
use super::mouse::Spot;
use super::moved::Moved;
use super::msg::UnfinishedRun;
use super::past::Past;
use super::rolling_update::Watch;
use super::tail::LogTail;
use crate::domain::access::AccessReview;
use crate::domain::cluster::ClusterState;
use crate::domain::config::{DrainOptions, Policy};
use crate::domain::detail::PodDetail;
use crate::domain::etcd::Quorum;
use crate::domain::feed::{Liveness, Source};
use crate::domain::finding::Finding;
use crate::domain::guard::Request;
use crate::domain::host::{HostFacts, HostQuestion, RebootNeed};
use crate::domain::ids::{BudgetKey, Generation, NodeName, OpId, PodKey};
use crate::domain::lock::LockChoice;
use crate::domain::log::{Level, LogLine};
use crate::domain::notice::{Cause, Notice};
use crate::domain::power::PowerReading;
use crate::domain::rehearsal::Rehearsal;
use crate::domain::remedy::Analysis;
use crate::domain::report::Report;
use crate::domain::rollout::Rollouts;
use crate::domain::run::RunView;
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub const LOG_LINES: usize = 5_000;

/// A pane, in the order of the keys `1` to `6`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Pane {
    Nodes,
    Etcd,
    Budgets,
    Log,
    Run,
    #[serde(rename = "rollout")]
    RollingUpdate,
}

impl Pane {
    pub const ALL: [Self; 6] =
        [Self::Nodes, Self::Etcd, Self::Budgets, Self::Log, Self::Run, Self::RollingUpdate];

    pub fn word(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Etcd => "etcd",
            Self::Budgets => "budgets",
            Self::Log => "log",
            Self::Run => "run",
            Self::RollingUpdate => "rollout",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Theme {
    #[default]
    Dark,
    Light,
    /// No colour at all: bold, dim and reverse only.
    Mono,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Appearance {
    pub theme: Theme,
    pub ascii: bool,
}

/// A host that does not answer over SSH.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAway {
    pub since: Stamp,
    pub report: Report,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterData {
    /// Which connection the tables are from; messages of an older one are dropped.
    pub generation: Generation,
    /// A kubeconfig could be read: there is a cluster to speak to (whether it answers is its liveness).
    pub is_joined: bool,
    #[serde(flatten)]
    pub cluster: ClusterState,
    #[serde(default)]
    pub rollouts: Rollouts,
    pub heard: Option<(Quorum, Stamp)>,
    pub hosts: BTreeMap<NodeName, HostFacts>,
    #[serde(default)]
    pub asked: BTreeMap<NodeName, String>,
    /// Hosts that do not answer over SSH.
    pub away: BTreeMap<NodeName, HostAway>,
    pub needs: BTreeMap<NodeName, RebootNeed>,
    pub asked_need: BTreeSet<NodeName>,
    pub power: BTreeMap<NodeName, PowerReading>,
    pub questions: Vec<HostQuestion>,
    pub version: Option<String>,
    /// What the API server said to each right; empty = not asked yet.
    pub access: Vec<AccessReview>,
    pub sources: BTreeMap<Source, Liveness>,
    #[serde(default)]
    pub past: Past,
    /// What is wrong, the gravest first, as `pitstop check` lists it.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// The run of another console or machine that holds, or held last, the maintenance lock.
    #[serde(default)]
    pub theirs: Option<Box<RunView>>,
    /// Runs of earlier processes that did not end.
    #[serde(rename = "orphans")]
    pub unfinished: Vec<UnfinishedRun>,
}

/// The lines of the log pane: a ring with a number for each line.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LogRing {
    lines: VecDeque<LogLine>,
    first: u64,
    /// Lines that came too fast to be shown (they are in the log file).
    pub dropped: u64,
}

impl LogRing {
    /// Adds a line; the oldest one goes when there are [`LOG_LINES`].
    pub fn push(&mut self, line: LogLine) {
        if self.lines.len() >= LOG_LINES {
            self.lines.pop_front();
            self.first += 1;
        }
        self.lines.push_back(line);
    }

    /// The lines with their numbers, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &LogLine)> {
        self.lines.iter().enumerate().map(|(at, line)| (self.first + at as u64, line))
    }

    pub fn since(&self, number: u64) -> impl Iterator<Item = &LogLine> {
        let skip = usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.lines.iter().skip(skip)
    }

    /// The number of the next line.
    pub fn end(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    pub fn get(&self, number: u64) -> Option<&LogLine> {
        self.lines.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Lists {
    pub nodes: ListState<NodeName>,
    pub etcd: ListState<u64>,
    pub budgets: ListState<BudgetKey>,
    /// Log lines by number; nothing selected = follow.
    pub log: ListState<u64>,
    /// Steps of the open run by index; nothing selected = the current one.
    pub run: ListState<usize>,
    #[serde(default)]
    #[serde(rename = "rollout")]
    pub rolling_update: ListState<NodeName>,
}

impl Lists {
    pub fn query(&self, pane: Pane) -> &Query {
        match pane {
            Pane::Nodes => &self.nodes.query,
            Pane::Etcd => &self.etcd.query,
            Pane::Budgets => &self.budgets.query,
            Pane::Log => &self.log.query,
            Pane::Run => &self.run.query,
            Pane::RollingUpdate => &self.rolling_update.query,
        }
    }

    pub fn query_mut(&mut self, pane: Pane) -> &mut Query {
        match pane {
            Pane::Nodes => &mut self.nodes.query,
            Pane::Etcd => &mut self.etcd.query,
            Pane::Budgets => &mut self.budgets.query,
            Pane::Log => &mut self.log.query,
            Pane::Run => &mut self.run.query,
            Pane::RollingUpdate => &mut self.rolling_update.query,
        }
    }
}

/// A short message in the footer; goes away after some seconds or with the next key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flash {
    pub level: Level,
    pub text: String,
    pub at: Stamp,
    /// The command that it refuses: it goes as soon as that would be obeyed.
    #[serde(default)]
    pub refuses: Option<Command>,
}

/// The pod that was looked at last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspected {
    pub pod: PodKey,
    pub at: Stamp,
    /// What it told; `None` = nothing yet.
    pub found: Option<Result<PodDetail, Report>>,
}

/// A run that waits for somebody.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitsForSomebody {
    pub since: Stamp,
    pub notice: Notice,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    pub look: Appearance,
    pub preset: Preset,
    /// What may be changed. Its context is filled in when a kubeconfig has been read.
    pub policy: Policy,
    pub drain: DrainOptions,
    /// Who we are, as noted in the maintenance lock: `user@host`.
    pub holder: String,
    pub tells: Vec<Cause>,
    pub tells_after: Duration,
    #[serde(default)]
    pub asks_background: bool,
    #[serde(default)]
    pub has_mouse: bool,
    /// Nodes whose management controller (BMC) is configured.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub powered: BTreeSet<NodeName>,
    /// The contexts of the kubeconfig; of no interest to whoever plays a recording.
    #[serde(skip)]
    pub contexts: Vec<String>,
    /// Words for the header when the cluster is a simulated one (`demo: default, speed 10`).
    pub demo: Option<String>,
}

/// The words of a rehearsal, and what came of it.
pub type Rehearsed = (Vec<String>, Option<Result<Rehearsal, Report>>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Model {
    /// How it began; `look` and `policy.context` change later.
    pub setup: Setup,
    /// The time, as the last tick or key said.
    pub now: Stamp,
    /// Columns and lines of the terminal.
    pub size: (u16, u16),
    pub known: ClusterData,
    pub log: LogRing,
    /// Which pane has the focus; where only one pane fits, it is the one shown.
    pub focus: Pane,
    #[serde(default)]
    pub is_zoomed: bool,
    pub lists: Lists,
    pub editing: Option<Pane>,
    /// Dialogs, the topmost last; it has the keys.
    pub dialogs: Vec<Dialog>,
    /// Runs of this process, oldest first.
    pub runs: Vec<RunView>,
    #[serde(default)]
    pub away: Vec<AwayRun>,
    /// Runs that were asked for and have not told their plan yet.
    pub starting: BTreeMap<OpId, Request>,
    /// The run that the run pane shows and that `N A P T K X` speak to.
    pub open: Option<OpId>,
    /// A run that is over and whose steps were closed: one line still tells of it.
    #[serde(default)]
    pub closed: Option<OpId>,
    /// What earlier processes left was told and was not dismissed or opened yet.
    pub is_calling: bool,
    pub calling: BTreeMap<OpId, WaitsForSomebody>,
    /// Runs that only a person can bring on, although a step of theirs is under way.
    #[serde(default)]
    pub held: BTreeMap<OpId, Held>,
    #[serde(default)]
    pub moved: BTreeMap<OpId, Moved>,
    /// Blocks that were looked into: the last diagnosis of each budget, or why there is none.
    #[serde(with = "super::record::pairs")]
    pub analyses: BTreeMap<BudgetKey, Result<Analysis, Report>>,
    #[serde(default)]
    pub in_the_way: Vec<BudgetKey>,
    #[serde(with = "super::record::pairs")]
    pub diagnosing: BTreeMap<BudgetKey, Stamp>,
    #[serde(default)]
    #[serde(rename = "orphan_at")]
    pub unfinished_at: usize,
    #[serde(default)]
    pub watch: Watch,
    pub lock_choice: LockChoice,
    /// A letter has just cancelled a question: those that follow at once were meant for it too.
    #[serde(default)]
    pub said_no: Option<Stamp>,
    /// The run that was rehearsed last, by its words, and what came of it; `None` = it is being played.
    #[serde(default)]
    pub rehearsed: Option<Rehearsed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preflight: Option<super::preflight::Preflight>,
    #[serde(default)]
    pub inspected: Option<Inspected>,
    #[serde(default)]
    pub tail: LogTail,
    #[serde(default)]
    pub searching: Option<String>,
    #[serde(default)]
    pub clicked: Option<(Spot, Stamp)>,
    pub flash: Option<Flash>,
    /// The number of the next operation.
    pub next_op: u64,
    /// Quitting was confirmed; the shell ends what runs.
    pub is_quitting: bool,
}

impl Model {
    /// The state at the start: nothing known.
    pub fn new(setup: Setup, size: (u16, u16), now: Stamp) -> Self {
        let sources = [Source::Api, Source::Etcd, Source::Ssh].map(|source| (source, Liveness::Connecting));
        Self {
            setup,
            now,
            size,
            known: ClusterData { sources: sources.into(), ..ClusterData::default() },
            log: LogRing::default(),
            focus: Pane::Nodes,
            is_zoomed: false,
            lists: Lists::default(),
            editing: None,
            dialogs: Vec::new(),
            runs: Vec::new(),
            away: Vec::new(),
            starting: BTreeMap::new(),
            open: None,
            closed: None,
            is_calling: false,
            calling: BTreeMap::new(),
            held: BTreeMap::new(),
            moved: BTreeMap::new(),
            analyses: BTreeMap::new(),
            in_the_way: Vec::new(),
            diagnosing: BTreeMap::new(),
            unfinished_at: 0,
            watch: Watch::default(),
            lock_choice: LockChoice::Take,
            said_no: None,
            rehearsed: None,
            preflight: None,
            inspected: None,
            tail: LogTail::default(),
            searching: None,
            clicked: None,
            flash: None,
            next_op: 1,
            is_quitting: false,
        }
    }

    pub fn glyphs(&self) -> &'static Glyphs {
        if self.setup.look.ascii { &glyph::ASCII } else { &glyph::UNICODE }
    }

    pub fn open_run(&self) -> Option<&RunView> {
        self.runs.iter().find(|run| Some(run.op) == self.open)
    }

    /// Whether the key of the run pane shows what earlier runs left: while it is called out, and as long as no run is open.
    pub fn shows_unfinished(&self) -> bool {
        self.is_calling || self.open_run().is_none() && !self.known.unfinished.is_empty()
    }

    pub fn run(&self, op: OpId) -> Option<&RunView> {
        self.runs.iter().find(|run| run.op == op)
    }

    /// Runs that are not over, oldest first.
    pub fn live_runs(&self) -> impl Iterator<Item = &RunView> {
        self.runs.iter().filter(|run| !run.state.is_over())
    }

    pub fn is_at_work(&self) -> bool {
        self.live_runs().next().is_some()
            || !self.starting.is_empty()
            || self.away.iter().any(AwayRun::is_live)
    }

    pub fn run_on(&self, node: &NodeName) -> Option<&RunView> {
        self.live_runs().find(|run| run.nodes.contains(node))
    }

    pub fn analysis(&self, budget: &BudgetKey) -> Option<&Analysis> {
        self.analyses.get(budget)?.as_ref().ok()
    }

    pub fn dialog(&self) -> Option<&Dialog> {
        self.dialogs.last()
    }
}

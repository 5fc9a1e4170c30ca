//! The messages that the console core receives and the effects that it returns, as plain data.

use crate::dialogs::confirm::preflight::{CheckReport, PreflightResult};
use crate::dialogs::container_log::LogUpdate;
use crate::input::keymap::Key;
use crate::input::mouse::{Gesture, MouseTarget};
use crate::model::history::RunHistory;
use crate::pages::fetch::{Content, FetchRequest};
use pitstop_domain::base::text::{capitalize, join};
use pitstop_domain::cluster::detail::PodDetail;
use pitstop_domain::cluster::host::RebootNeed;
use pitstop_domain::cluster::host::power::PowerReading;
use pitstop_domain::cluster::usage::UsageReading;
use pitstop_domain::health::drain_obstacles::DrainObstacles;
use pitstop_domain::health::finding::Finding;
use pitstop_domain::observe::watched_update::assistance::{AssistanceOffer, Errand, ErrandNews};
use pitstop_domain::run::access::AccessReview;
use pitstop_domain::run::remote::RunPosition;
use pitstop_domain::run::review::TakeoverReviews;
use pitstop_domain::{
    Actor, Analysis, BudgetKey, EtcdView, Failure, Generation, HostFacts, LeftoverChange, LeftoverState,
    Liveness, LogLine, NodeName, Notice, Observation, OpId, Permit, PodKey, Rehearsal, Request, RunCommand,
    RunEvent, RunId, RunView, Source, SshPrompt, Stamp, UnknownHost, WatchedUpdate,
};
use serde::{Deserialize, Serialize};

/// A run that a previous process left unfinished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRun {
    pub run: RunId,
    /// A short summary of its leftover changes, starting with the node. Empty if they are known only from
    /// requests in the journal.
    pub brief: String,
    #[serde(rename = "words")]
    pub description: String,
    pub left: Vec<String>,
    /// The current state of the leftover changes in the cluster. Empty until it has been checked.
    #[serde(default)]
    pub now: Vec<LeftoverChange>,
    pub at: Stamp,
    pub context: String,
    /// The `user@host` that last executed the run.
    pub holder: String,
    pub request: Request,
    #[serde(rename = "has_asked")]
    pub reboot_requested: bool,
    pub undo: Vec<String>,
    /// Whether `holder` stopped the run so that another user can resume it.
    #[serde(default)]
    pub handed_over: bool,
    /// Why the run cannot be resumed, or `None` if it can.
    pub obstacle: Option<String>,
    /// The settings that have changed since the run started. Empty until they have been compared.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed_settings: Vec<String>,
    /// What the user must see before taking over a run that comes from the in-cluster copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reviews: Option<Box<TakeoverReviews>>,
}

impl UnfinishedRun {
    /// Returns whether at least one leftover change was checked and all checked changes have been reverted.
    pub fn is_reverted(&self) -> bool {
        let mut states = self.now.iter().filter_map(|change| change.now.as_ref()).peekable();
        states.peek().is_some() && states.all(|state| *state == LeftoverState::PutBack)
    }

    /// Summarizes the run, as in `Reboot of cp-2 was interrupted; cp-2 is cordoned`. The run's context is
    /// included if it differs from `current_context`, because node names can repeat across clusters.
    pub fn summary(&self, current_context: &str) -> String {
        let kind = capitalize(&self.request.kind.to_string());

        let target = match self.request.nodes.as_slice() {
            [] => String::new(),
            [node] => format!(" of {node}"),
            nodes => format!(" of {} nodes", nodes.len()),
        };

        let context =
            if self.context == current_context { String::new() } else { format!(" in {}", self.context) };
        if self.handed_over {
            return format!("{kind}{target}{context} was handed over by {}", self.holder);
        }

        // `brief` comes from the journal and leads with the first leftover, which may have been reverted since.
        let is_put_back = |change: &LeftoverChange| change.now == Some(LeftoverState::PutBack);
        let mut checked = self.now.iter().filter(|change| change.now.is_some());
        let leftovers = if self.is_reverted() {
            "no changes remain".to_owned()
        } else if checked.next().is_some_and(is_put_back) {
            join(checked.filter(|change| !is_put_back(change)).map(|change| &change.what), ", ")
        } else if self.brief.is_empty() {
            self.left.join(", ")
        } else {
            self.brief.clone()
        };
        format!("{kind}{target}{context} was interrupted; {leftovers}")
    }
}

/// An event delivered to the console core.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "observations are the most frequent messages")]
pub enum Msg {
    Key(Key, Stamp),
    Paste(String),
    Mouse(Gesture, MouseTarget, Stamp),
    /// The terminal was resized to the given columns and rows.
    Resize(u16, u16),
    /// The terminal reported its background: `true` for light, `false` for dark.
    Background(bool),
    Tick(Stamp),
    /// A kubeconfig was loaded, starting a new connection to the given context.
    #[serde(rename = "joined")]
    Connected(Generation, String),
    /// The components that the configuration declares for the context. It follows `Connected`.
    Components(Vec<pitstop_domain::health::checklist::ComponentSpec>),
    /// The configuration turns on `--surge` for the context. It follows `Connected`.
    SurgesByDefault,
    #[serde(rename = "seen")]
    Observed(Generation, Observation),
    Etcd(Generation, EtcdView),
    Source(Generation, Source, Liveness),
    Access(Generation, Vec<AccessReview>),
    Host(Generation, NodeName, HostFacts),
    /// A host was unreachable or responded unexpectedly.
    #[serde(rename = "host_away")]
    HostUnreachable(Generation, NodeName, Failure),
    /// The result of checking whether a host needs a reboot.
    #[serde(rename = "need")]
    RebootNeed(Generation, NodeName, RebootNeed),
    Power(Generation, NodeName, PowerReading),
    Traced(Generation, NodeName, pitstop_domain::health::startup::StartupChain),
    /// The nodes that an earlier process saved, and when it did.
    SavedNodes(Generation, Vec<pitstop_domain::NodeRow>, Stamp),
    #[serde(rename = "past")]
    History(RunHistory),
    Rehearsed(Vec<String>, Box<Result<Rehearsal, Failure>>),
    /// The cluster's problems, most serious first.
    Findings(Generation, Vec<Finding>),
    /// What stands in the way of each node's drain, or `None` if that could not be computed.
    Forecasts(Generation, Vec<(NodeName, Option<DrainObstacles>)>),
    /// The checks that have no result.
    Unchecked(Generation, Vec<pitstop_domain::health::assessment::Unchecked>),
    #[serde(rename = "questions")]
    SshPrompts(Generation, Vec<SshPrompt>),
    /// A masked field was edited. Carries the number of mask characters, never the text.
    Masked(u8),
    /// The result of decrypting the SSH key in the given file.
    Unlocked(String, Result<(), Failure>),
    /// The result of recording the given host's key.
    Trusted(String, Result<(), Failure>),
    Run(RunEvent),
    /// A run failed to start, or its task ended without a final event.
    RunLost(OpId, Failure),
    /// A detached run has accepted this command, or it was not applied.
    #[serde(rename = "answered")]
    RemoteCommandResult(OpId, Result<RunCommand, Failure>),
    /// Runs that previous processes left unfinished.
    #[serde(rename = "orphans")]
    Unfinished(Vec<UnfinishedRun>),
    /// The current state of an unfinished run's leftover changes.
    #[serde(rename = "stands")]
    LeftoversChecked(RunId, Vec<LeftoverChange>),
    /// The run of another console or machine that holds the maintenance lock, read from its copy in the
    /// cluster.
    #[serde(rename = "theirs")]
    ForeignRun(Generation, Box<RunView>),
    Diagnosed(Generation, BudgetKey, Box<Result<Analysis, Failure>>),
    NodesDescribed(Generation, pitstop_domain::cluster::detail::NodeDetails),
    Surveyed(Generation, Box<pitstop_domain::health::closing::Survey>),
    AppRead(Generation, Box<pitstop_domain::observe::impact::AppReading>),
    /// What the forecast needs to know about the pods that a rolling update evicts next. Recordings omit it.
    InspectedAhead(
        Generation,
        #[serde(skip)] pitstop_domain::Shared<pitstop_domain::cluster::inspection::Inspection>,
    ),
    /// What the preflight of a request has read.
    Checked(Generation, Box<Request>, Box<CheckReport>),
    /// The preflight of a request has finished.
    Prepared(Generation, Box<Request>, PreflightResult),
    /// The result of polling the metrics API.
    Usage(Generation, UsageReading),
    /// The content that a page requested.
    Fetched(Generation, FetchRequest, Box<Result<Content, Failure>>),
    Inspected(Generation, PodKey, Box<Result<PodDetail, Failure>>),
    /// The answer to `Effect::ReadLastLine`.
    LastLine(Generation, PodKey, String),
    /// An update from a container log stream, identified by its stream number.
    #[serde(rename = "heard")]
    ContainerLog(u64, LogUpdate),
    /// The maintenance that other tools report in their own objects, and the error if the list is incomplete.
    Actors(Generation, Vec<Actor>, Option<Failure>),
    /// The saved rolling update for the given context was loaded.
    #[serde(rename = "recalled")]
    UpdateLoaded(String, Box<WatchedUpdate>),
    AssistanceOffered(Generation, Box<Result<AssistanceOffer, Failure>>),
    /// The news of an errand in the given context. An errand outlasts a reconnect.
    ErrandNews(String, ErrandNews),
    Log(LogLine),
    LogDropped(u64),
    ShellEnded(NodeName, Result<(), Failure>),
    /// The result of saving a recording: its path and number of messages.
    Recorded(Result<(String, usize), Failure>),
    /// The process received SIGINT, SIGTERM or SIGHUP. `true` means exit without confirmation.
    #[serde(rename = "end_asked")]
    ShutdownRequested(bool),
}

/// An action that the core requests from the shell.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    Start {
        op: OpId,
        request: Box<Request>,
        permit: Permit,
        automatic: bool,
    },
    TakeOver {
        op: OpId,
        run: RunId,
        permit: Permit,
        /// Whether to undo the run instead of resuming it.
        aborts: bool,
        /// The digest of the review that the confirmation dialog showed.
        #[serde(skip_serializing_if = "Option::is_none")]
        approval: Option<String>,
    },
    Command {
        op: OpId,
        command: RunCommand,
    },
    /// Follows a run that another process drives. Its events arrive under `op`.
    Attach {
        op: OpId,
        run: RunId,
    },
    /// Sends a command to a detached run, for the step at `position`.
    Send {
        op: OpId,
        run: RunId,
        position: RunPosition,
        command: RunCommand,
        permit: Permit,
    },
    /// Reads the steps of a run that another console or machine is executing.
    Follow(RunId),
    Copy(String),
    #[serde(rename = "tell")]
    Notify(Notice),
    /// Notifies only the terminal, because another process posts the event to the webhook.
    NotifyTerminal(Notice),
    CopyReport(RunId),
    Record,
    #[serde(rename = "keep_rollout")]
    SaveUpdate,
    #[serde(rename = "recall_rollout")]
    LoadUpdate(String),
    Diagnose(BudgetKey),
    /// Finds the blocks that the console could resolve for another tool.
    OfferAssistance,
    Errand(Box<Errand>),
    /// Forecasts the drain of each node alone, without a request to the cluster.
    Forecast(Vec<NodeName>),
    InspectAhead(Vec<pitstop_domain::PodRow>),
    DescribeNodes(Vec<NodeName>),
    Survey(pitstop_domain::health::closing::SurveyRequest),
    ReadApps(Vec<pitstop_domain::observe::impact::AppQuery>),
    /// Run the read-only preflight for the request in the confirmation dialog.
    Prepare(Box<Request>),
    /// Loads the content of a page, cancelling the previous request.
    Fetch(FetchRequest),
    Inspect(PodKey),
    /// Reads the last line that the failing container of a pod has logged.
    ReadLastLine(PodKey),
    /// Streams a container's log, replacing the current stream.
    ReadLog {
        reading: u64,
        pod: PodKey,
        container: String,
        previous: bool,
    },
    CloseLog,
    Reconnect,
    Switch(String),
    Probe(NodeName),
    /// Reads the startup chain of a node from its host.
    Trace(NodeName),
    Unlock(String),
    Trust(UnknownHost),
    #[serde(rename = "ask_need")]
    CheckRebootNeeded(Vec<NodeName>),
    /// Opens a shell on the node, which takes over the terminal until it exits.
    Shell(NodeName),
    Rehearse(Vec<String>),
    /// Sets up a job in the demo's cluster.
    Demo(crate::model::demo::DemoJob),
    #[serde(rename = "ask_power")]
    FetchPowerState(NodeName),
    /// Exits the console after cancelling active runs and waiting for them.
    Quit,
}

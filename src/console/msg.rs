//! The whole protocol of the console: what comes in and what goes out, as plain data.

use super::keymap::Key;
use super::mouse::{Gesture, Spot};
use super::past::Past;
use super::preflight::PreflightResult;
use super::tail::News;
use crate::domain::access::AccessReview;
use crate::domain::actor::Actor;
use crate::domain::detail::PodDetail;
use crate::domain::etcd::EtcdView;
use crate::domain::feed::{Liveness, Observation, Source};
use crate::domain::finding::Finding;
use crate::domain::guard::{Permit, Request};
use crate::domain::host::{HostFacts, HostQuestion, RebootNeed, UnknownHost};
use crate::domain::ids::{BudgetKey, Generation, NodeName, OpId, PodKey, RunId};
use crate::domain::log::LogLine;
use crate::domain::notice::Notice;
use crate::domain::open_change::{OpenChange, OpenState};
use crate::domain::power::PowerReading;
use crate::domain::rehearsal::Rehearsal;
use crate::domain::remedy::Analysis;
use crate::domain::report::Report;
use crate::domain::review::TakeoverReviews;
use crate::domain::rolling_update::RollingUpdate;
use crate::domain::run::{RunCommand, RunEvent, RunView};
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};

/// A run of an earlier process that did not end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRun {
    pub run: RunId,
    /// What it left changed, in few words, the node first; empty when only its journal's requests tell.
    pub brief: String,
    pub words: String,
    pub left: Vec<String>,
    /// How that is now, by the cluster's own word; empty = not looked up yet.
    #[serde(default)]
    pub now: Vec<OpenChange>,
    pub at: Stamp,
    pub context: String,
    /// Who drove it last: `user@host`.
    pub holder: String,
    pub request: Request,
    pub has_asked: bool,
    pub undo: Vec<String>,
    /// Why it cannot be gone on with; `None` = it can.
    pub obstacle: Option<String>,
    /// What the user must see before taking over a run that comes from the in-cluster copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reviews: Option<Box<TakeoverReviews>>,
}

impl UnfinishedRun {
    pub fn is_put_back(&self) -> bool {
        let mut known = self.now.iter().filter_map(|one| one.now.as_ref()).peekable();
        known.peek().is_some() && known.all(|now| *now == OpenState::PutBack)
    }

    /// `Reboot of cp-2 was interrupted; cp-2 is cordoned`; a run of another context than `here` says so, as nodes of both may bear
    /// the same names.
    pub fn line(&self, here: &str) -> String {
        let mut kind = self.request.kind.to_string();
        if let Some(first) = kind.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        let of = match self.request.nodes.as_slice() {
            [] => String::new(),
            [node] => format!(" of {node}"),
            many => format!(" of {} nodes", many.len()),
        };
        let place = if self.context == here { String::new() } else { format!(" in {}", self.context) };
        let left = match (self.is_put_back(), self.brief.is_empty()) {
            (true, _) => "nothing is left of it".to_owned(),
            (false, true) => self.left.join(", "),
            (false, false) => self.brief.clone(),
        };
        format!("{kind}{of}{place} was interrupted; {left}")
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a message is moved once, out of its channel")]
pub enum Msg {
    Key(Key, Stamp),
    Paste(String),
    Mouse(Gesture, Spot, Stamp),
    /// The terminal has another size: columns, lines.
    Resize(u16, u16),
    /// The terminal said what its background is: light, or dark.
    Background(bool),
    Tick(Stamp),
    /// A kubeconfig was read: a new connection begins, for this context.
    Joined(Generation, String),
    Seen(Generation, Observation),
    Etcd(Generation, EtcdView),
    Source(Generation, Source, Liveness),
    Access(Generation, Vec<AccessReview>),
    Host(Generation, NodeName, HostFacts),
    /// A host did not answer, or not as it should.
    HostAway(Generation, NodeName, Report),
    Need(Generation, NodeName, RebootNeed),
    Power(Generation, NodeName, PowerReading),
    Past(Past),
    Rehearsed(Vec<String>, Box<Result<Rehearsal, Report>>),
    /// What is wrong in the cluster, the gravest first.
    Findings(Generation, Vec<Finding>),
    Questions(Generation, Vec<HostQuestion>),
    /// Something was typed into a masked field: so many dots stand for it. The text itself is never told.
    Masked(u8),
    /// The SSH key in this file was opened, or not.
    Unlocked(String, Result<(), Report>),
    /// The key of this host was recorded, or not.
    Trusted(String, Result<(), Report>),
    Run(RunEvent),
    /// A run could not be started, or its task ended without a last event.
    RunLost(OpId, Report),
    /// Runs of earlier processes that did not end.
    #[serde(rename = "orphans")]
    Unfinished(Vec<UnfinishedRun>),
    Stands(RunId, Vec<OpenChange>),
    /// The run of another console or machine that holds the maintenance lock, as its copy in the cluster has it.
    Theirs(Generation, Box<RunView>),
    Diagnosed(Generation, BudgetKey, Box<Result<Analysis, Report>>),
    /// The preflight of a request has finished.
    Prepared(Generation, Box<Request>, PreflightResult),
    Inspected(Generation, PodKey, Box<Result<PodDetail, Report>>),
    /// Something came of the log that is read; the number is that of the reading.
    Heard(u64, News),
    /// What other tools work on by their own objects, and why that cannot be told in full.
    Actors(Generation, Vec<Actor>, Option<Report>),
    Recalled(String, Box<RollingUpdate>),
    Log(LogLine),
    LogDropped(u64),
    ShellEnded(NodeName, Result<(), Report>),
    /// What the console was told was written to a file (its path, and how many messages), or could not be.
    Recorded(Result<(String, usize), Report>),
    /// The process was asked to end (SIGINT, SIGTERM, SIGHUP); `true` = without asking back.
    EndAsked(bool),
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a key press has one or two, and nobody keeps them")]
pub enum Effect {
    Start {
        op: OpId,
        request: Request,
        permit: Permit,
        automatic: bool,
    },
    TakeOver {
        op: OpId,
        run: RunId,
        permit: Permit,
        /// Whether it is only to put things back.
        aborts: bool,
        /// The digest of the review that the confirmation dialog showed.
        #[serde(skip_serializing_if = "Option::is_none")]
        approval: Option<String>,
    },
    Command {
        op: OpId,
        command: RunCommand,
    },
    /// Read the steps of a run that another console or machine drives.
    Follow(RunId),
    Copy(String),
    Tell(Notice),
    CopyReport(RunId),
    Record,
    #[serde(rename = "keep_rollout")]
    KeepRollingUpdate,
    #[serde(rename = "recall_rollout")]
    RecallRollingUpdate(String),
    Diagnose(BudgetKey),
    /// Run the read-only preflight for the request in the confirmation dialog.
    Prepare(Box<Request>),
    Inspect(PodKey),
    /// Read the log of a container, instead of the one that is read now.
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
    Unlock(String),
    Trust(UnknownHost),
    AskNeed(Vec<NodeName>),
    /// Open a shell on this node; the terminal is its own until it ends.
    Shell(NodeName),
    Rehearse(Vec<String>),
    AskPower(NodeName),
    /// End the console; runs that live are cancelled and waited for.
    Quit,
}

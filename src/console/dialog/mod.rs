//! Dialogs: what is asked or shown on top of the panes. Plain data; `update` moves them, the view draws them.
//!
//! A dialog opens only by the engineer's own key. One that can change something arms 250 ms after it was shown (or
//! after its text changed), has the focus on Cancel, and is not confirmed by Enter alone or by a key that repeats.

pub mod ask;
pub mod blocks;
pub mod confirm;
pub mod earlier;
pub mod entry;
pub mod host;
mod loss;
pub mod rehearsal;
pub mod resolve;
pub mod roll;

use super::browse::Browse;
use super::keymap::Command;
use super::tail::Tail;
use crate::domain::feed::Source;
use crate::domain::guard::{ConfirmLevel, Confirmation, Request};
use crate::domain::ids::{BudgetKey, NodeName, OpId, PodKey, RunId};
use crate::domain::log::Level;
use crate::domain::remedy::Remedy;
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const ARMS_AFTER: Duration = Duration::from_millis(250);

/// How a fact is to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FactTone {
    Plain,
    Good,
    Attention,
    Bad,
    Dim,
}

/// The label of what a question comes to: it stands first, in a line of its own.
pub const VERDICT: &str = "verdict";

/// A labelled line of a dialog or a page. An empty label goes on with the label above.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    pub label: String,
    pub text: String,
    pub tone: FactTone,
}

impl Fact {
    pub fn plain(label: &str, text: impl Into<String>) -> Self {
        Self::toned(FactTone::Plain, label, text)
    }

    pub fn toned(tone: FactTone, label: &str, text: impl Into<String>) -> Self {
        Self { label: label.to_owned(), text: text.into(), tone }
    }
}

/// What is typed into a dialog, and since when its text stands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    pub typed: String,
    pub shown: Stamp,
}

impl Prompt {
    pub fn new(now: Stamp) -> Self {
        Self { shown: now, ..Self::default() }
    }

    pub fn is_armed(&self, now: Stamp) -> bool {
        now.since(self.shown) >= ARMS_AFTER
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Toggle {
    /// Leave `DaemonSet` pods where they are.
    IgnoreDaemonsets,
    /// Move pods whose `emptyDir` data is lost.
    DeleteEmptydirData,
    Force,
    /// DELETE instead of eviction: budgets are bypassed.
    DisableEviction,
    SkipPods,
}

/// A switch in a drain's dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    pub toggle: Toggle,
    pub flag: String,
    pub words: String,
    pub on: bool,
    /// Off, and without it a pod is refused: the run would end before it touched anything.
    #[serde(default)]
    pub is_needed: bool,
}

/// What a node was when the question was put: another answer at submit means another question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSeen {
    pub node: NodeName,
    /// Its uid; empty when it was not known.
    pub uid: String,
    pub boot_id: String,
    pub cordoned: bool,
}

/// Asks before a run starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirm {
    pub request: Request,
    /// What the same answer starts besides: ways out of other blocks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<Request>,
    /// The earlier run that is gone on with, or put back; `None` = a new run.
    pub earlier: Option<Earlier>,
    #[serde(rename = "rung")]
    pub level: ConfirmLevel,
    /// `Drain worker-1?`
    pub title: String,
    /// Object, count, consequence, command: what will happen.
    pub facts: Vec<Fact>,
    /// Switches of a drain; empty otherwise.
    pub choices: Vec<Choice>,
    /// Which switch the arrows have reached; `None` = Cancel.
    pub at: Option<usize>,
    pub targets: Vec<NodeSeen>,
    pub notice: Option<String>,
    pub prompt: Prompt,
    /// The first line shown, where not all fit.
    pub scroll: usize,
}

impl Confirm {
    /// The name that may be typed: the one that is asked for; where a key is enough, that of the only node.
    pub fn name(&self) -> Option<&str> {
        match (&self.level, self.request.nodes.as_slice()) {
            (ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name), _) => Some(name),
            (ConfirmLevel::Key, [node]) => Some(node.as_str()),
            (ConfirmLevel::Key, _) => None,
        }
    }

    pub fn is_for_all(&self) -> bool {
        !self.also.is_empty() || self.choices.iter().any(|choice| choice.toggle == Toggle::SkipPods)
    }

    pub fn skips(&self) -> bool {
        self.choices.iter().any(|choice| choice.toggle == Toggle::SkipPods && choice.on)
    }

    pub fn needs(&self) -> Option<String> {
        let needed = self.choices.iter().filter(|choice| choice.is_needed);
        let flags: Vec<&str> = needed.map(|choice| choice.flag.as_str()).collect();
        (!flags.is_empty()).then(|| format!("turn on {} first: Space", flags.join(" and ")))
    }

    /// What was given: a key, or the text as it was typed.
    pub fn confirmation(&self) -> Confirmation {
        match self.level {
            ConfirmLevel::Key => Confirmation::Key,
            ConfirmLevel::TypeName(_) | ConfirmLevel::TypeContext(_) => {
                Confirmation::Typed(self.prompt.typed.clone())
            }
        }
    }
}

/// What is done about a run of an earlier process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Earlier {
    pub run: RunId,
    /// Whether what it left is put back; else it is gone on with.
    pub aborts: bool,
    /// The digest of the review that the dialog shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
}

/// Asks before a run's own command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepQuestion {
    pub op: OpId,
    /// The step that it was asked about; the answer counts only for this one.
    pub step: Option<usize>,
    /// `Confirm`, `Automatic`, `Retry`, `Skip` or `Abort`.
    pub command: Command,
    /// `Run step 7, drain?`
    pub title: String,
    /// What, command, gates, undo, unchecked; for an abort the undo plan.
    pub facts: Vec<Fact>,
    pub notice: Option<String>,
    /// What is typed (nothing: `y` is enough), and since when it stands.
    pub prompt: Prompt,
    /// The first line shown, where not all fit.
    pub scroll: usize,
}

/// What a page is about. Its words are computed when it is drawn, so they stay true.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Node(NodeName),
    Pod(PodKey),
    Member(u64),
    Budget(BudgetKey),
    Way(BudgetKey, Remedy),
    #[serde(rename = "orphans")]
    Unfinished,
    Lock,
    Runs,
    Line(u64),
    Step(OpId, usize),
    Turn(NodeName),
    Story,
    Source(Source),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// About what; its lines: [`page`](super::page::facts).
    pub subject: Subject,
    /// The first line shown.
    pub scroll: usize,
}

/// Why a budget blocks, and the ways out: one of them is chosen, and asked about in a dialog of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetWays {
    /// The budget; its diagnosis: [`Model::analyses`](super::model::Model::analyses).
    pub budget: BudgetKey,
    pub at: usize,
    /// The first line shown.
    pub scroll: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaletteDialog {
    pub text: String,
    /// Which suggestion is chosen; suggestions: [`suggestions`](super::palette::suggestions).
    pub at: Option<usize>,
    /// Why the line was not understood.
    pub notice: Option<String>,
}

/// Something said that must be seen: a denial, a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub level: Level,
    pub title: String,
    pub lines: Vec<String>,
}

/// Asks before quitting while operations live.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuitAsk {
    pub prompt: Prompt,
    pub notice: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialog {
    Confirm(Box<Confirm>),
    Ask(Box<StepQuestion>),
    Entry(Box<entry::TextQuestion>),
    Help(usize),
    Palette(PaletteDialog),
    Page(Page),
    Ways(BudgetWays),
    Pods(Box<Browse>),
    Tail(Box<Tail>),
    Message(Message),
    Quit(QuitAsk),
    Passphrase(host::Passphrase),
    Trust(Box<host::Trust>),
}

impl Dialog {
    pub fn prompt(&self) -> Option<&Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&confirm.prompt),
            Self::Ask(ask) => Some(&ask.prompt),
            Self::Entry(entry) => Some(&entry.prompt),
            Self::Quit(quit) => Some(&quit.prompt),
            Self::Trust(trust) => Some(&trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Ways(_)
            | Self::Pods(_)
            | Self::Tail(_)
            | Self::Message(_) => None,
        }
    }

    pub fn prompt_mut(&mut self) -> Option<&mut Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&mut confirm.prompt),
            Self::Ask(ask) => Some(&mut ask.prompt),
            Self::Entry(entry) => Some(&mut entry.prompt),
            Self::Quit(quit) => Some(&mut quit.prompt),
            Self::Trust(trust) => Some(&mut trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Ways(_)
            | Self::Pods(_)
            | Self::Tail(_)
            | Self::Message(_) => None,
        }
    }

    pub fn takes_text(&self) -> bool {
        match self {
            Self::Confirm(confirm) => confirm.name().is_some(),
            Self::Trust(trust) => trust.level != ConfirmLevel::Key,
            Self::Entry(_) | Self::Palette(_) | Self::Passphrase(_) => true,
            Self::Pods(browse) => browse.is_typing,
            Self::Tail(tail) => tail.is_typing,
            _ => false,
        }
    }

    /// Whether it asks and cannot be confirmed yet.
    pub fn is_arming(&self, now: Stamp) -> bool {
        self.prompt().is_some_and(|prompt| !prompt.is_armed(now))
    }
}

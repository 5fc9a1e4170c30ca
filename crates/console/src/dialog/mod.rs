//! The state of the dialogs shown above the panes. `update` changes it and the view renders it.
//!
//! Only the dialog for a run's next action and the notice of a handover open without a key press. A dialog that can make
//! changes accepts confirmation only after an arming delay, which restarts when its text changes. It starts with Cancel
//! focused, and neither Enter alone nor a repeating key confirms it.

pub mod blocks;
pub mod confirm;
pub mod dead_node;
pub mod entry;
mod etcd;
pub mod host;
pub mod rehearsal;
mod replace;
pub mod resolve;
pub mod resume;
pub mod roll;
pub mod step;

use crate::Command;
use crate::browse::PodBrowser;
use crate::tail::LogViewer;
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{
    BudgetKey, ConfirmLevel, Confirmation, Level, NodeName, OpId, PodKey, Remedy, Request, RunId, Source,
    Stamp,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a dialog must be visible before it can be confirmed.
pub const ARMING_DELAY: Duration = Duration::from_millis(250);

/// The severity of a fact, which determines its style.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FactTone {
    Plain,
    Good,
    Attention,
    Bad,
    Dim,
}

/// The label of a dialog's verdict, which is shown first on its own line.
pub const VERDICT: &str = "verdict";

/// A labeled line in a dialog or page. An empty label continues the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    pub label: String,
    pub text: String,
    pub tone: FactTone,
}

impl Fact {
    /// Creates a fact with the plain tone.
    pub fn plain(label: &str, text: impl Into<String>) -> Self {
        Self::with_tone(FactTone::Plain, label, text)
    }

    /// Creates a fact with the given tone.
    pub fn with_tone(tone: FactTone, label: &str, text: impl Into<String>) -> Self {
        Self { label: label.to_owned(), text: text.into(), tone }
    }
}

/// The text typed into a dialog, and the time when its current content first appeared.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    pub typed: String,
    pub shown: Stamp,
    /// The arming delay, if it is not `ARMING_DELAY`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
}

impl Prompt {
    pub fn new(now: Stamp) -> Self {
        Self { shown: now, ..Self::default() }
    }

    /// Returns the time until the dialog can be confirmed.
    pub fn until_armed(&self, now: Stamp) -> Duration {
        self.delay.unwrap_or(ARMING_DELAY).saturating_sub(now.since(self.shown))
    }

    /// Returns whether the arming delay has passed, so that the dialog can be confirmed.
    pub fn is_armed(&self, now: Stamp) -> bool {
        self.until_armed(now).is_zero()
    }
}

/// An option that can be toggled in a confirmation dialog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Toggle {
    /// Leaves `DaemonSet` pods on the node.
    IgnoreDaemonsets,
    /// Evicts pods even though their `emptyDir` data is lost.
    DeleteEmptydirData,
    /// Evicts pods that have no controller.
    Force,
    /// Deletes pods instead of evicting them, which bypasses PDBs.
    DisableEviction,
    /// Waits for the pods that run to completion or are marked do-not-disrupt.
    WaitForPods,
    /// Leaves blocked pods on the node.
    SkipPods,
}

/// A toggle in a drain dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    pub toggle: Toggle,
    pub flag: String,
    #[serde(rename = "words")]
    pub description: String,
    pub on: bool,
    /// Whether the option is off but required for some pod. The run would fail before making any change.
    #[serde(default)]
    pub is_needed: bool,
}

/// The state of a node when a dialog opened. If it differs on submit, the user must confirm again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSnapshot {
    pub node: NodeName,
    /// The node's UID, or empty if it was unknown.
    pub uid: String,
    pub boot_id: String,
    pub cordoned: bool,
}

/// The dialog that confirms the start of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmDialog {
    pub request: Request,
    /// Additional requests started by the same confirmation, which are remedies for other blocking PDBs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<Request>,
    /// The unfinished run to resume or undo, or `None` for a new run.
    pub earlier: Option<ResumeAction>,
    #[serde(rename = "rung")]
    pub level: ConfirmLevel,
    /// The title, such as `Drain worker-1?`.
    pub title: String,
    /// The targets, impact and equivalent command.
    pub facts: Vec<Fact>,
    /// The drain options. Empty for other kinds of run.
    pub choices: Vec<Choice>,
    /// The index of the focused option, or `None` if Cancel is focused.
    pub at: Option<usize>,
    pub targets: Vec<NodeSnapshot>,
    pub notice: Option<String>,
    pub prompt: Prompt,
    /// The index of the first visible line.
    pub scroll: usize,
}

impl ConfirmDialog {
    /// Returns the name that can be typed to confirm: the required name or, if a key press is enough, the name of the
    /// only node.
    pub fn confirmation_name(&self) -> Option<&str> {
        match (&self.level, self.request.nodes.as_slice()) {
            (ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name), _) => Some(name),
            (ConfirmLevel::Key, [node]) => Some(node.as_str()),
            (ConfirmLevel::Key, _) => None,
        }
    }

    /// Returns whether the dialog applies remedies to all PDBs that block a node.
    pub fn is_bulk_resolve(&self) -> bool {
        !self.also.is_empty() || self.choices.iter().any(|choice| choice.toggle == Toggle::SkipPods)
    }

    /// Returns whether the option to leave blocked pods on the node is enabled.
    pub fn skips_pods(&self) -> bool {
        self.choices.iter().any(|choice| choice.toggle == Toggle::SkipPods && choice.on)
    }

    /// Returns a hint listing the options that must be enabled first, if any.
    pub fn missing_options_hint(&self) -> Option<String> {
        let needed = self.choices.iter().filter(|choice| choice.is_needed);
        let flags: Vec<&str> = needed.map(|choice| choice.flag.as_str()).collect();
        (!flags.is_empty()).then(|| format!("press Space to enable {} first", flags.join(" and ")))
    }

    /// Returns the confirmation that the user gave: a key press or the typed text.
    pub fn confirmation(&self) -> Confirmation {
        match self.level {
            ConfirmLevel::Key => Confirmation::Key,
            ConfirmLevel::TypeName(_) | ConfirmLevel::TypeContext(_) => {
                Confirmation::Typed(self.prompt.typed.clone())
            }
        }
    }
}

/// The action to take on a run that a previous process left unfinished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeAction {
    pub run: RunId,
    /// Whether to undo the run's leftover changes instead of resuming it.
    pub aborts: bool,
    /// The digest of the review that the dialog shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
}

/// The dialog that confirms a command for an active run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDialog {
    pub op: OpId,
    /// The step that the dialog was opened for. The confirmation applies only to this step.
    pub step: Option<usize>,
    /// One of `Confirm`, `Automatic`, `Retry`, `Skip`, `Last` or `Abort`.
    pub command: Command,
    /// The title, such as `Drain cp-2?`.
    pub title: String,
    /// The label of the confirming key, such as `drain`.
    #[serde(default)]
    pub verb: String,
    #[serde(default)]
    pub is_irreversible: bool,
    /// Whether the confirming key is not offered, because the final check would fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_withdrawn: bool,
    /// The step's description, command, checks, undo action and unchecked conditions, or the undo plan for an abort.
    pub facts: Vec<Fact>,
    pub notice: Option<String>,
    /// Tracks the arming delay. No text is typed, because one key confirms.
    pub prompt: Prompt,
    /// The index of the first visible line.
    pub scroll: usize,
}

impl StepDialog {
    /// Returns the confirming key: `y`, or the capital initial of the verb if the action is irreversible.
    pub fn key(&self) -> char {
        self.verb
            .chars()
            .next()
            .filter(|_| self.is_irreversible)
            .map_or('y', |initial| initial.to_ascii_uppercase())
    }
}

/// The subject of a details page. The page's text is computed at render time, so it stays current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Node(NodeName),
    Pod(PodKey),
    Member(u64),
    Budget(BudgetKey),
    #[serde(rename = "way")]
    Remedy(BudgetKey, Remedy),
    #[serde(rename = "orphans")]
    Unfinished,
    Lock,
    Runs,
    Line(u64),
    Step(OpId, usize),
    #[serde(rename = "turn")]
    NodeRun(NodeName),
    #[serde(rename = "story")]
    Timeline,
    Source(Source),
    Yaml(ObjectRef),
    Report(RunId),
    Problems,
    /// The components that a node needs, and their states.
    Startup(NodeName),
    HostLog(NodeName, pitstop_domain::health::startup::HostLog),
    /// The results of the cluster-wide checks. With `hosts`, they include SSH access.
    Checks {
        hosts: bool,
    },
}

/// A scrollable details page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The subject from which the page's lines are computed.
    pub subject: Subject,
    /// The index of the first visible line.
    pub scroll: usize,
}

/// Shows why a PDB blocks eviction and lists the remedies. The selected remedy is confirmed in a separate dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemedyMenu {
    /// The blocking PDB. Its diagnosis is in `Model::analyses`.
    pub budget: BudgetKey,
    /// The index of the selected remedy.
    pub at: usize,
    /// The index of the first visible line.
    pub scroll: usize,
}

/// The command palette.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaletteDialog {
    pub text: String,
    /// The index of the selected suggestion, if any.
    pub at: Option<usize>,
    /// The error from parsing the input, if any.
    pub notice: Option<String>,
}

/// A message that must be dismissed, such as a denial or a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub level: Level,
    pub title: String,
    pub lines: Vec<String>,
}

/// The dialog that confirms quitting while runs are active.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuitDialog {
    pub prompt: Prompt,
    pub notice: Option<String>,
}

/// The dialog that is currently open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialog {
    Confirm(Box<ConfirmDialog>),
    #[serde(rename = "ask")]
    Step(Box<StepDialog>),
    Entry(Box<entry::InputDialog>),
    Help(usize),
    Palette(PaletteDialog),
    Page(Page),
    #[serde(rename = "ways")]
    Remedies(RemedyMenu),
    DeadNode(dead_node::NodeMenu),
    Pods(Box<PodBrowser>),
    Tail(Box<LogViewer>),
    Message(Message),
    Quit(QuitDialog),
    Passphrase(host::PassphraseDialog),
    Trust(Box<host::HostKeyDialog>),
}

impl Dialog {
    /// Returns the prompt, if the dialog has an arming delay.
    pub fn prompt(&self) -> Option<&Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&confirm.prompt),
            Self::Step(step) => Some(&step.prompt),
            Self::Entry(entry) => Some(&entry.prompt),
            Self::Quit(quit) => Some(&quit.prompt),
            Self::Trust(trust) => Some(&trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Remedies(_)
            | Self::DeadNode(_)
            | Self::Pods(_)
            | Self::Tail(_)
            | Self::Message(_) => None,
        }
    }

    /// Returns the prompt mutably, if the dialog has an arming delay.
    pub fn prompt_mut(&mut self) -> Option<&mut Prompt> {
        match self {
            Self::Confirm(confirm) => Some(&mut confirm.prompt),
            Self::Step(step) => Some(&mut step.prompt),
            Self::Entry(entry) => Some(&mut entry.prompt),
            Self::Quit(quit) => Some(&mut quit.prompt),
            Self::Trust(trust) => Some(&mut trust.prompt),
            Self::Passphrase(_)
            | Self::Help(_)
            | Self::Palette(_)
            | Self::Page(_)
            | Self::Remedies(_)
            | Self::DeadNode(_)
            | Self::Pods(_)
            | Self::Tail(_)
            | Self::Message(_) => None,
        }
    }

    /// Returns whether typed characters go to a text field.
    pub fn accepts_text(&self) -> bool {
        match self {
            Self::Confirm(confirm) => confirm.confirmation_name().is_some(),
            Self::Trust(trust) => trust.level != ConfirmLevel::Key,
            Self::Entry(_) | Self::Palette(_) | Self::Passphrase(_) => true,
            Self::Pods(browser) => browser.is_typing,
            Self::Tail(tail) => tail.is_typing,
            _ => false,
        }
    }

    /// Returns whether the dialog needs confirmation but its arming delay has not passed yet.
    pub fn is_arming(&self, now: Stamp) -> bool {
        self.prompt().is_some_and(|prompt| !prompt.is_armed(now))
    }
}

/// The labels of the facts that have a fixed place in a dialog.
pub const HINT: &str = "hint";
pub const IMPACT: &str = "impact";
pub const COMMAND: &str = "command";

//! The dialog that confirms the start of a run, or its takeover.

pub mod bulk;
pub mod content;
mod decisions;
pub mod forecast;
pub mod host;
pub mod keys;
pub mod preflight;
mod reboot;
pub mod rehearsal;
mod replace;
pub mod resolve;
pub mod resume;
pub mod roll;
mod short_name;
pub(crate) mod submit;
pub(super) mod view;

use super::Dialog;
use super::message::show_denial;
use super::prompt::Prompt;
use crate::model::Model;
use crate::panes::navigation;
use crate::update::flash;
use crate::widgets::fact::Fact;
use content::build_request;
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::run::summary::{Consent, Headline, Topic};
use pitstop_domain::{
    ConfirmLevel, Confirmation, DrainOptions, Failure, Level, NodeName, NodeScope, Request, RollAction,
    RunId, Upgrade, Version,
};
use serde::{Deserialize, Serialize};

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
    /// Starts a successor before evicting a pod that its workload cannot spare.
    Surge,
    /// Leaves blocked pods on the node.
    SkipPods,
    /// Gives the consents of the summary's entries on this topic.
    Decide(Topic),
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
    /// Whether the option avoids downtime or a block in this drain, or has been shown for another reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub helps: bool,
    /// What a decision adds to the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consents: Vec<Consent>,
}

impl Choice {
    /// Returns whether the option is required, removes a protection, or is offered for these pods in
    /// particular.
    fn matters(&self) -> bool {
        match self.toggle {
            _ if self.helps => true,
            Toggle::WaitForPods | Toggle::SkipPods | Toggle::Decide(_) => true,
            Toggle::IgnoreDaemonsets => self.is_needed,
            Toggle::Surge | Toggle::DeleteEmptydirData | Toggle::Force | Toggle::DisableEviction => {
                self.is_needed || self.on
            }
        }
    }

    fn is_decision(&self) -> bool {
        matches!(self.toggle, Toggle::Decide(_))
    }
}

impl Model {
    /// Returns the drain options with which the dialog for a run of `kind` opens.
    pub fn drain_defaults(&self, kind: Kind) -> DrainOptions {
        DrainOptions { surge: self.setup.drain.surge && kind.rules().drains, ..self.setup.drain.clone() }
    }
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
    /// A unique part of the name to type, which is accepted in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub short_name: Option<String>,
    /// The title, such as `Drain worker-1?`.
    pub title: String,
    /// What the forecast contributes to the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headlines: Vec<Headline>,
    /// The targets, impact and equivalent command.
    pub facts: Vec<Fact>,
    /// The decisions, followed by the drain options. Empty for other kinds of run.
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
    /// Returns the name that can be typed to confirm: the required name or, if a key press is enough, the
    /// name of the only node.
    pub fn confirmation_name(&self) -> Option<&str> {
        match (&self.level, self.request.nodes.as_slice()) {
            (ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name), _) => Some(name),
            (ConfirmLevel::Key, [node]) => Some(node.as_str()),
            (ConfirmLevel::Key, _) => None,
        }
    }

    /// Returns the short or the whole name, if it starts with `text`.
    pub fn name_starting_with(&self, text: &str) -> Option<&str> {
        self.short_name
            .as_deref()
            .into_iter()
            .chain(self.confirmation_name())
            .find(|name| name.starts_with(text))
    }

    /// Returns whether all details are shown. What a takeover approves is never abridged.
    fn is_expanded(&self) -> bool {
        self.prompt.is_expanded || self.earlier.is_some()
    }

    /// Returns the options on screen, with their indexes. The rare ones appear once the cursor reaches them.
    fn shown_choices(&self) -> Vec<(usize, &Choice)> {
        let is_at_option = self.at.and_then(|at| self.choices.get(at)).is_some_and(|it| !it.is_decision());
        let shows_all = self.is_expanded() || is_at_option;
        let options = self.choices.iter().enumerate().filter(|(_, choice)| !choice.is_decision());
        options.filter(|(_, choice)| shows_all || choice.matters()).collect()
    }

    /// Returns what the user has typed, with the short name expanded.
    fn typed_name(&self) -> &str {
        let is_short = self.short_name.as_deref() == Some(self.prompt.typed.as_str());
        self.confirmation_name().filter(|_| is_short).unwrap_or(&self.prompt.typed)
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
        let name = |choice: &Choice| {
            if choice.is_decision() { format!("\"{}\"", choice.flag) } else { choice.flag.clone() }
        };
        let flags: Vec<String> = needed.map(name).collect();
        (!flags.is_empty()).then(|| format!("press Space to enable {} first", flags.join(" and ")))
    }

    /// Returns the confirmation that the user gave: a key press or the typed text.
    pub fn confirmation(&self) -> Confirmation {
        match self.level {
            ConfirmLevel::Key => Confirmation::Key,
            ConfirmLevel::TypeName(_) | ConfirmLevel::TypeContext(_) => {
                Confirmation::Typed(self.typed_name().to_owned())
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
    /// The request in place of which the resume is offered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead_of: Option<Box<Request>>,
}

/// Opens the confirmation dialog for `kind` on the given node or the current selection, or shows why it is
/// not possible.
pub(crate) fn open(model: &mut Model, kind: Kind, on: Option<NodeName>) {
    let resolved = if kind.rules().nodes == NodeScope::None {
        Ok((kind, Vec::new(), None))
    } else {
        resolve_action(kind, on.map_or_else(|| navigation::target_nodes(model), |node| vec![node]))
    };
    let (kind, nodes, action) = match resolved {
        Ok(resolved) => resolved,
        Err(message) => {
            flash(model, Level::Warn, message);
            return;
        }
    };

    let drain = model.drain_defaults(kind);
    let mut request = build_request(model, kind, nodes, drain);
    if let (Some(roll), Some(action)) = (&mut request.roll, action) {
        roll.action = action;
    }

    match resume::offer_or_build(model, request) {
        Ok(confirm) if kind == Kind::Uncordon && !confirm.targets.iter().any(|target| target.cordoned) => {
            let nodes: Vec<&str> = confirm.targets.iter().map(|target| target.node.as_str()).collect();
            let verb = if nodes.len() == 1 { "is" } else { "are" };
            flash(model, Level::Info, format!("{} {verb} already schedulable", nodes.join(", ")));
        }
        built => show(model, built),
    }
}

/// Opens the confirmation dialog for a rolling upgrade of all nodes.
pub(super) fn open_upgrade(model: &mut Model, to: Version) {
    let nodes: Vec<NodeName> = model.known.cluster.nodes.keys().cloned().collect();
    let mut request = build_request(model, Kind::Roll, nodes, model.drain_defaults(Kind::Roll));
    if let Some(roll) = &mut request.roll {
        roll.action = RollAction::Upgrade(Upgrade { to, reboots: false });
    }
    show(model, resume::offer_or_build(model, request));
}

/// Chooses the kind of run for the selected nodes. Draining or rebooting several nodes becomes a roll.
fn resolve_action(
    kind: Kind,
    nodes: Vec<NodeName>,
) -> Result<(Kind, Vec<NodeName>, Option<RollAction>), String> {
    let rules = kind.rules();
    match nodes.len() {
        0 => Err(format!("{kind}: no node selected")),
        1 => Ok((kind, nodes, None)),
        _ if rules.reboots => Ok((Kind::Roll, nodes, Some(RollAction::Reboot))),
        _ if rules.drains => Ok((Kind::Roll, nodes, Some(RollAction::DrainOnly))),
        _ if rules.nodes == NodeScope::Several => Ok((kind, nodes, None)),
        count => {
            Err(format!("{kind} requires one node but {count} are marked; Esc unmarks all, Space marks one"))
        }
    }
}

/// Opens the dialog to resume the selected unfinished run, or to undo it if `aborts` is set.
pub(crate) fn open_takeover(model: &mut Model, aborts: bool) {
    let Some(unfinished) = model.known.unfinished.get(model.unfinished_at).cloned() else { return };
    show(model, resume::build(model, &unfinished, aborts));
}

/// Opens the dialog that was built, or shows why the request is denied.
pub(crate) fn show(model: &mut Model, built: Result<ConfirmDialog, Failure>) {
    match built {
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(failure) => show_denial(model, &failure),
    }
}

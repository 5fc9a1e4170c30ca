//! The question that confirms a run's current step, shared by the console and the command line.

use super::{Outcome, RunView, StepState, StepView};
use crate::base::text::capitalize;
use crate::base::text::{abbreviate, prefixed};
use crate::health::gate::Verdict;
use crate::health::gate::{Gate, GateId};
use crate::run::kinds::Kind;
use crate::run::plan::StepKind;
use crate::run::roll::RollAction;

/// What the user confirms before a step starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionPrompt {
    /// The action and its object, such as `Reboot cp-2`.
    pub action: String,
    /// The label of the confirming key. The command line requires it as the response to an irreversible
    /// action.
    pub verb: &'static str,
    /// Whether the action cannot be undone, so that `y` must not confirm it.
    pub is_irreversible: bool,
}

impl ActionPrompt {
    /// Describes the step that `run` is waiting at. In a roll, that can be a step of one of its node runs.
    pub fn new(run: &RunView) -> Option<Self> {
        use StepKind as K;

        let (run, index) = run.decision_target();
        let view = run.steps.get(index?)?;
        let node = view.step.node.as_ref().map_or("the nodes", |node| node.as_str());
        let kind = match (view.step.kind, run.roll.as_ref().map(|roll| &roll.options.action)) {
            (K::NodeRun, _) if view.is_undo => K::NodeRun,
            (K::NodeRun, Some(RollAction::Reboot)) => K::Reboot,
            (K::NodeRun, Some(RollAction::DrainOnly)) => K::Drain,
            (K::NodeRun, Some(RollAction::Upgrade(_))) => K::Kubeadm,
            (K::NodeRun, Some(RollAction::Command(_))) => K::Command,
            (kind, _) => kind,
        };

        let (action, verb, is_irreversible) = match kind {
            K::Cordon => (format!("Cordon {node}"), "cordon", false),
            K::Uncordon => (format!("Uncordon {node}"), "uncordon", false),
            K::Lock => ("Acquire the maintenance lock".to_owned(), "lock", false),
            K::Unlock if run.kind == Kind::Unlock => {
                ("Release the maintenance lock".to_owned(), "unlock", false)
            }
            K::Unlock => (describe_finish(run, view), "finish", false),
            K::NodeRun => (format!("Undo the changes to {node}"), "undo", false),
            // An undo only waits for a patch or an upgrade that is still running.
            _ if view.is_undo => (capitalize(kind.label()), "continue", false),
            K::Backup => ("Take an etcd snapshot".to_owned(), "snapshot", false),
            K::Drain => (format!("Drain {node}"), "drain", false),
            K::Defragment => (format!("Defragment etcd on {node}"), "defragment", false),
            K::Fetch => ("Download the new version to the nodes".to_owned(), "download", false),
            K::Provision => (format!("Provision a new machine for {node}"), "provision", false),
            K::Reboot => (format!("Reboot {node}"), "reboot", true),
            K::Patch => (format!("Execute the patch command on {node}"), "execute", true),
            K::Command => (format!("Execute the command for {node}"), "execute", true),
            K::Kubeadm => (format!("Upgrade {node}"), "upgrade", true),
            K::Kubelet => (format!("Upgrade the kubelet on {node}"), "upgrade", true),
            K::RemoveMember => (format!("Remove {node} from etcd"), "remove", true),
            K::DeleteNode => (format!("Delete the Node object {node}"), "delete", true),
            K::Power => (format!("Cut power to {node}"), "cut", true),
            _ => (capitalize(kind.label()), "continue", false),
        };
        Some(Self { action, verb, is_irreversible })
    }

    /// Returns the question, such as `Drain cp-2?` or `Reboot cp-2 now?`.
    pub fn question(&self) -> String {
        format!("{}{}?", self.action, if self.is_irreversible { " now" } else { "" })
    }
}

/// The release of the lock is only the last step of a run, so its question is about the state in which that ends.
fn describe_finish(run: &RunView, view: &StepView) -> String {
    let work = if view.is_undo { "abort".to_owned() } else { run.operation_name() };
    match run.describe_down() {
        Some(down) => format!("Finish the {work} while {down}"),
        None => format!("Finish the {work}{}", prefixed(" of ", run.single_node())),
    }
}

impl RunView {
    /// Names the applications that the run has left without a Ready pod, such as `shop/db is down`.
    pub fn describe_down(&self) -> Option<String> {
        let verb = if self.down.len() == 1 { "is" } else { "are" };
        (!self.down.is_empty()).then(|| format!("{} {verb} down", abbreviate(&self.down, 2)))
    }

    /// Returns the warnings and the accepted failures of the last checks before step `index`.
    pub fn known_risks(&self, index: usize) -> Vec<String> {
        let is_check = |view: &&StepView| matches!(view.step.kind, StepKind::Preflight | StepKind::Recheck);
        let checks = self.steps.iter().take(index).rfind(is_check);

        // The preflight of a roll has read the host of its first node.
        let has_begun =
            self.steps.iter().any(|view| view.step.kind == StepKind::NodeRun && view.attempts > 0);
        let is_past = |gate: &&Gate| has_begun && gate.name == GateId::NextBoot;

        let mut risks = Vec::new();
        for gate in checks.iter().flat_map(|view| &view.gates).filter(|gate| !is_past(gate)) {
            if matches!(gate.verdict, Verdict::Accepted(_)) && !gate.offenders.is_empty() {
                risks.push(format!("accepted: {}", gate.evidence));
            }
            risks.extend(gate.warnings.clone());
        }
        risks
    }

    /// Returns the warnings of the steps that ran since the last action before step `index`, including that
    /// action's.
    pub fn recent_warnings(&self, index: usize) -> impl Iterator<Item = (StepKind, &str)> {
        let earlier = self.steps.get(..index).unwrap_or_default();
        let is_confirmed = |view: &StepView| view.step.kind.is_action() && view.attempts > 0;
        let first = earlier.iter().rposition(is_confirmed).unwrap_or(0);
        earlier[first..].iter().filter_map(|view| match &view.state {
            StepState::Ended(Outcome::Warned(message), _) => Some((view.step.kind, message.as_str())),
            _ => None,
        })
    }

    /// Returns the steps that follow step `index` without a prompt when only actions are confirmed.
    pub fn unprompted_after(&self, index: usize) -> impl Iterator<Item = StepKind> {
        let later = self.steps.iter().skip(index + 1).filter(|view| view.step.not_applicable.is_none());
        later.map(|view| view.step.kind).take_while(|kind| !kind.is_action())
    }
}

//! Decides whether an interrupted run can be resumed and which of its steps run again.
//!
//! The journal alone is not trusted. Until the reboot has been requested, completed steps run again, which is
//! safe because each step reads the current state and changes only what is missing. After that, the steps
//! before the reboot are not repeated, and the reboot is requested again only if the boot ID proves that it
//! did not happen.

use super::kinds::Kind;
use super::plan::StepKind;
use super::progress::{Outcome, RunState, RunView, SkipReason, StepState, StepView};
use crate::cluster::temporary_change::TemporaryChange;

/// The action to take for a step when its run is resumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnResume {
    /// Keeps the recorded result.
    Keep,
    /// Runs the step again without confirmation. It succeeded before, so it should have nothing to do.
    Recheck,
    /// Runs the step normally.
    Run,
}

/// Returns the reason why a run cannot be resumed, or `None` if it can.
pub fn resume_blocker(view: &RunView) -> Option<String> {
    match view.state {
        RunState::Done if view.ended.is_some() => Some("it is already complete".to_owned()),
        RunState::Aborted if view.ended.is_some() => Some("it was aborted".to_owned()),
        _ if view.steps.iter().any(|step| step.is_undo) => {
            Some(format!("it is partially undone; finish with {}", crate::cmd!("pitstop runs abort")))
        }
        _ => None,
    }
}

/// Returns the action for each step of the plan.
///
/// `request_sent` is true if the reboot may have been requested, the upgrade has started, or the removal of a
/// lost node may have begun.
pub fn resume_actions(view: &RunView, request_sent: bool) -> Vec<OnResume> {
    let steps: Vec<&StepView> = view.steps.iter().filter(|step| !step.is_undo).collect();
    // The results of a query are outdated by now, and nothing has acted on them.
    if view.is_query() {
        return vec![OnResume::Run; steps.len()];
    }
    steps.iter().map(|step| step_action(view, &steps, step, request_sent)).collect()
}

fn step_action(view: &RunView, steps: &[&StepView], step: &StepView, request_sent: bool) -> OnResume {
    if !step.state.is_done_or_skipped() {
        // Once the reboot has been requested, earlier steps are not started again, whatever their outcome.
        let is_after_patch = step.step.kind == StepKind::Recheck && is_patching(view);
        let is_passed = request_sent && is_before_reboot(step.step.kind) && !is_after_patch;
        return if is_passed && step.step.kind != StepKind::Lock { OnResume::Keep } else { OnResume::Run };
    }

    let is_skipped_by_user =
        matches!(&step.state, StepState::Ended(Outcome::Skipped(SkipReason::LeftOut), _));
    if is_skipped_by_user || step.step.not_applicable.is_some() {
        return OnResume::Keep;
    }
    if view.has_nodes_left() && is_reopened(view, step.step.kind) {
        return OnResume::Recheck;
    }

    let node_steps = |kind: StepKind| {
        steps.iter().filter(move |other| other.step.kind == kind && other.step.node == step.step.node)
    };
    let has_started = |kind| node_steps(kind).any(|other| other.attempts > 0);
    let is_complete = |kind| node_steps(kind).any(|other| other.state.is_done_or_skipped());
    let is_needed = match step.step.kind {
        StepKind::Lock => !is_complete(StepKind::Unlock),
        StepKind::Predict if view.kind == Kind::Roll => false,
        StepKind::Predict => !has_started(StepKind::Drain) && !request_sent,
        // A Job removes the taints when its roll stops.
        StepKind::Taint => {
            let is_taint = |change: &TemporaryChange| matches!(change, TemporaryChange::NodesMarked { .. });
            view.roll.as_ref().is_some_and(|roll| !roll.queue.is_empty())
                && !view.temporary_changes.iter().any(is_taint)
        }
        StepKind::Verify => !is_complete(StepKind::Uncordon),
        StepKind::Health if view.kind == Kind::Drain => !is_complete(StepKind::Drain),
        StepKind::Health if view.kind.rules().cuts_power => !is_complete(StepKind::Power),
        kind if view.kind.rules().confirms_each_step && view.kind != Kind::Roll => {
            is_before_reboot(kind) && !request_sent
        }
        StepKind::Cordon | StepKind::WaitForPods => view.kind == Kind::Drain && !is_complete(StepKind::Drain),
        _ => false,
    };
    if is_needed { OnResume::Recheck } else { OnResume::Keep }
}

/// The steps that precede the nodes of a roll, each with the step that ends its effect.
const BRACKETS: [(StepKind, StepKind); 3] = [
    (StepKind::Lock, StepKind::Unlock),
    (StepKind::Before, StepKind::After),
    (StepKind::Taint, StepKind::Untaint),
];

/// With `--keep-going`, a roll runs its last steps although a node has failed. The retry of that node needs
/// the lock, the hooks and the final check again.
fn is_reopened(view: &RunView, kind: StepKind) -> bool {
    let has_started = |kind| {
        view.steps
            .iter()
            .any(|step| step.step.kind == kind && step.attempts > 0 && step.state != StepState::Pending)
    };
    match kind {
        StepKind::Lock | StepKind::Components | StepKind::Untaint | StepKind::After | StepKind::Unlock => {
            true
        }
        StepKind::Before => has_started(StepKind::After),
        _ => false,
    }
}

impl RunView {
    fn has_nodes_left(&self) -> bool {
        self.steps.iter().any(|step| step.step.kind == StepKind::NodeRun && !step.state.is_done_or_skipped())
    }

    /// Makes the counterpart of a repeated step due again, so that it runs even if this process dies after
    /// the last node.
    pub(crate) fn reopen_counterpart(&mut self, started: usize) {
        let kind = self.steps.get(started).map(|step| step.step.kind);
        let Some((_, counterpart)) = BRACKETS.iter().find(|(first, _)| Some(*first) == kind) else { return };
        if !self.has_nodes_left() {
            return;
        }
        for step in &mut self.steps {
            if step.state.is_done() && [*counterpart, StepKind::Components].contains(&step.step.kind) {
                step.state = StepState::Pending;
            }
        }
    }
}

/// Repeats the `before` hooks that still have a node to protect. Use it if their `after` hooks may have run
/// unrecorded.
pub fn repeat_hooks(view: &RunView, actions: &mut [OnResume]) {
    let is_ahead = |(step, action): (&StepView, &OnResume)| {
        let disrupts = matches!(step.step.kind, StepKind::Drain | StepKind::Reboot | StepKind::NodeRun);
        disrupts && *action != OnResume::Keep
    };

    let is_closed = |step: &StepView| {
        matches!(step.step.kind, StepKind::After | StepKind::AfterNode) && step.state.is_done_or_skipped()
    };
    if !view.steps.iter().zip(actions.iter()).any(is_ahead) || view.steps.iter().any(is_closed) {
        return;
    }

    for (step, action) in view.steps.iter().zip(actions) {
        if matches!(step.step.kind, StepKind::Before | StepKind::BeforeNode) && step.state.is_done() {
            *action = OnResume::Recheck;
        }
    }
}

/// Repeats a reboot step that saw no response to its request, unless the node has returned. Otherwise every
/// resume would wait for a reboot that was never requested. The step sends nothing unless the boot ID proves
/// that the request was lost.
pub fn repeat_presumed_reboot(view: &RunView, actions: &mut [OnResume]) {
    if view.steps.iter().any(|step| step.step.kind == StepKind::Back && step.state.is_done_or_skipped()) {
        return;
    }
    for (step, action) in view.steps.iter().zip(actions) {
        if matches!(step.step.kind, StepKind::Reboot | StepKind::Down) && step.state.is_done() {
            *action = OnResume::Recheck;
        }
    }
}

/// Returns whether the node's upgrade has started and not failed. kubeadm keeps running in a systemd unit on
/// the host, so the run resumes at that step regardless of the node's state. If a reboot is still pending,
/// all checks run again.
///
/// A patch command that may still be running counts as an upgrade too: a preflight would fail on the run's
/// own package manager.
pub fn is_upgrading(view: &RunView) -> bool {
    if is_patching(view) {
        return true;
    }
    let is_upgrade_step = |step: &&StepView| {
        matches!(step.step.kind, StepKind::Kubeadm | StepKind::Kubelet) && step.attempts > 0
    };
    match view.steps.iter().rfind(is_upgrade_step).map(|step| &step.state) {
        Some(StepState::Running(_) | StepState::Ended(Outcome::Aborted, _)) => true,
        Some(state) => state.is_done() && !view.steps.iter().any(|step| step.step.kind == StepKind::Reboot),
        None => false,
    }
}

/// Returns whether the run stopped in its patch step without observing the end of the command.
fn is_patching(view: &RunView) -> bool {
    let is_open = |step: &StepView| step.step.kind == StepKind::Patch && !step.state.is_done_or_skipped();
    view.is_patch_in_flight() && view.steps.iter().any(is_open)
}

fn is_before_reboot(kind: StepKind) -> bool {
    matches!(
        kind,
        StepKind::Preflight
            | StepKind::Health
            | StepKind::Lock
            | StepKind::Backup
            | StepKind::Predict
            | StepKind::Cordon
            | StepKind::WaitForPods
            | StepKind::MoveLeader
            | StepKind::Drain
            | StepKind::Residual
            | StepKind::Recheck
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Stamp;
    use crate::run::plan::Step;
    use std::time::Duration;

    const REBOOT_STEPS: [StepKind; 16] = [
        StepKind::Preflight,
        StepKind::Lock,
        StepKind::Backup,
        StepKind::Predict,
        StepKind::Cordon,
        StepKind::MoveLeader,
        StepKind::Drain,
        StepKind::Residual,
        StepKind::Recheck,
        StepKind::Reboot,
        StepKind::Down,
        StepKind::Back,
        StepKind::Verify,
        StepKind::Uncordon,
        StepKind::Settle,
        StepKind::Unlock,
    ];

    fn step(kind: StepKind) -> Step {
        Step { node: Some("cp-1".into()), ..Step::new(kind, String::new(), String::new()) }
    }

    /// Builds a reboot run whose first `done` steps succeeded.
    fn view(done: usize) -> RunView {
        let steps = REBOOT_STEPS.iter().enumerate().map(|(index, kind)| {
            let mut view = StepView::new(step(*kind), false);
            if index < done {
                view.attempts = 1;
                view.state = StepState::Ended(Outcome::Done(String::new()), Duration::ZERO);
            }
            view
        });
        crate::run::progress::sample(Kind::Reboot, steps.collect())
    }

    fn steps_with_action(done: usize, request_sent: bool, expected: OnResume) -> Vec<StepKind> {
        let actions = resume_actions(&view(done), request_sent);
        REBOOT_STEPS
            .iter()
            .zip(actions)
            .filter(|(_, action)| *action == expected)
            .map(|(kind, _)| *kind)
            .collect()
    }

    #[test]
    fn rechecks_completed_steps_before_reboot() {
        assert_eq!(steps_with_action(8, false, OnResume::Run), REBOOT_STEPS[8..]);
        // The forecast is not repeated once the drain has started.
        let rechecked: Vec<StepKind> =
            REBOOT_STEPS[..8].iter().copied().filter(|kind| *kind != StepKind::Predict).collect();
        assert_eq!(steps_with_action(8, false, OnResume::Recheck), rechecked);
        assert_eq!(steps_with_action(5, false, OnResume::Recheck), REBOOT_STEPS[..5]);
    }

    #[test]
    fn does_not_repeat_steps_after_reboot_request() {
        for done in [9, 10, 11, 12] {
            assert_eq!(steps_with_action(done, true, OnResume::Run), REBOOT_STEPS[done..], "{done}");
            assert_eq!(steps_with_action(done, true, OnResume::Recheck), [StepKind::Lock], "{done}");
        }
        assert_eq!(steps_with_action(13, true, OnResume::Recheck), [StepKind::Lock, StepKind::Verify]);
        assert_eq!(steps_with_action(14, true, OnResume::Recheck), [StepKind::Lock]);
        assert!(
            steps_with_action(16, true, OnResume::Recheck).is_empty()
                && steps_with_action(16, true, OnResume::Run).is_empty()
        );
    }

    #[test]
    fn keeps_steps_skipped_by_user() {
        let mut view = view(9);
        view.steps[2].state = StepState::Ended(Outcome::skipped_by_user(), Duration::ZERO);
        assert_eq!(resume_actions(&view, false)[2], OnResume::Keep);
    }

    #[test]
    fn finished_run_cannot_be_resumed() {
        let mut view = view(16);
        view.ended = Some(Stamp(1));
        for state in [RunState::Done, RunState::Aborted] {
            view.state = state;
            assert!(resume_blocker(&view).is_some());
        }
        view.state = RunState::Failed;
        assert_eq!(resume_blocker(&view), None);
        view.steps.push(StepView::new(step(StepKind::Uncordon), true));
        assert!(resume_blocker(&view).is_some_and(|reason| reason.contains("runs abort")));
    }
}

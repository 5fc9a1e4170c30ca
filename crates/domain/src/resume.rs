//! Decides whether an interrupted run can be resumed and which of its steps run again.
//!
//! The journal alone is not trusted. Until the reboot has been requested, completed steps run again, which is safe
//! because each step reads the current state and changes only what is missing. After that, the steps before the reboot
//! are not repeated, and the reboot is requested again only if the boot ID proves that it did not happen.

use super::plan::{Kind, StepKind};
use super::run::{Outcome, RunState, RunView, Skip, StepState, StepView};

/// The action to take for a step when its run is resumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnResume {
    /// Keeps the recorded result.
    Keep,
    /// Runs the step again without confirmation. It succeeded before, so it should have nothing to do.
    Look,
    /// Runs the step normally.
    Go,
}

/// Returns the reason why a run cannot be resumed, or `None` if it can.
pub fn obstacle(view: &RunView) -> Option<String> {
    match view.state {
        RunState::Done if view.ended.is_some() => Some("it is done".to_owned()),
        RunState::Aborted if view.ended.is_some() => Some("it was aborted".to_owned()),
        _ if view.steps.iter().any(|step| step.is_undo) => {
            Some(format!("its undo has started: finish it with {}", crate::cmd!("pitstop runs abort")))
        }
        _ => None,
    }
}

/// Returns the action for each step of the plan.
///
/// `request_sent` is true if the reboot may have been requested, the upgrade has started, or the removal of a lost node
/// may have begun.
pub fn course(view: &RunView, has_asked: bool) -> Vec<OnResume> {
    let steps: Vec<&StepView> = view.steps.iter().filter(|step| !step.is_undo).collect();
    steps.iter().map(|step| one(view, &steps, step, has_asked)).collect()
}

fn one(view: &RunView, steps: &[&StepView], step: &StepView, has_asked: bool) -> OnResume {
    if !step.state.has_passed() {
        // Once the reboot has been requested, earlier steps are not started again, whatever their outcome.
        let is_after_patch = step.step.kind == StepKind::Recheck && is_patching(view);
        let is_passed = has_asked && is_before_reboot(step.step.kind) && !is_after_patch;
        return if is_passed && step.step.kind != StepKind::Lock { OnResume::Keep } else { OnResume::Go };
    }
    let is_left_out = matches!(&step.state, StepState::Ended(Outcome::Skipped(Skip::LeftOut), _));
    if is_left_out || step.step.not_applicable.is_some() {
        return OnResume::Keep;
    }
    let of_node = |kind: StepKind| {
        steps.iter().filter(move |other| other.step.kind == kind && other.step.node == step.step.node)
    };
    let has_begun = |kind| of_node(kind).any(|other| other.attempts > 0);
    let is_over = |kind| of_node(kind).any(|other| other.state.has_passed());
    let is_needed = match step.step.kind {
        StepKind::Lock => !is_over(StepKind::Unlock),
        StepKind::Predict if view.kind == Kind::Roll => false,
        StepKind::Predict => !has_begun(StepKind::Drain) && !has_asked,
        StepKind::Verify => !is_over(StepKind::Uncordon),
        kind if view.kind.rules().goes_in_steps && view.kind != Kind::Roll => {
            is_before_reboot(kind) && !has_asked
        }
        StepKind::Cordon => view.kind == Kind::Drain && !is_over(StepKind::Drain),
        _ => false,
    };
    if is_needed { OnResume::Look } else { OnResume::Keep }
}

/// Whether the upgrade of its node was begun and has not failed: kubeadm goes on in a unit of the host while nobody is there, so
/// that the run goes on from there, whatever the node looks like meanwhile. A reboot that is still to come needs all looks anew.
///
/// A patch command that may still be running counts as an upgrade too: a preflight would fail on the run's own package manager.
pub fn is_upgrading(view: &RunView) -> bool {
    if is_patching(view) {
        return true;
    }
    let is_work = |step: &&StepView| {
        matches!(step.step.kind, StepKind::Kubeadm | StepKind::Kubelet) && step.attempts > 0
    };
    match view.steps.iter().rfind(is_work).map(|step| &step.state) {
        Some(StepState::Running(_) | StepState::Ended(Outcome::Aborted, _)) => true,
        Some(state) => state.is_done() && !view.steps.iter().any(|step| step.step.kind == StepKind::Reboot),
        None => false,
    }
}

/// Returns whether the run stopped in its patch step without observing the end of the command.
fn is_patching(view: &RunView) -> bool {
    let is_open = |step: &StepView| step.step.kind == StepKind::Patch && !step.state.has_passed();
    view.is_patch_in_flight() && view.steps.iter().any(is_open)
}

fn is_before_reboot(kind: StepKind) -> bool {
    matches!(
        kind,
        StepKind::Preflight
            | StepKind::Lock
            | StepKind::Backup
            | StepKind::Predict
            | StepKind::Cordon
            | StepKind::MoveLeader
            | StepKind::Drain
            | StepKind::Residual
            | StepKind::Recheck
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Step;
    use crate::time::Stamp;
    use std::time::Duration;

    const WAY: [StepKind; 16] = [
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
        let steps = WAY.iter().enumerate().map(|(at, kind)| {
            let mut view = StepView::new(step(*kind), false);
            if at < done {
                view.attempts = 1;
                view.state = StepState::Ended(Outcome::Done(String::new()), Duration::ZERO);
            }
            view
        });
        crate::run::sample(Kind::Reboot, steps.collect())
    }

    fn of(done: usize, has_asked: bool, wanted: OnResume) -> Vec<StepKind> {
        let course = course(&view(done), has_asked);
        WAY.iter().zip(course).filter(|(_, again)| *again == wanted).map(|(kind, _)| *kind).collect()
    }

    #[test]
    fn before_the_reboot_everything_is_looked_at_again() {
        assert_eq!(of(8, false, OnResume::Go), WAY[8..]);
        // The forecast is not repeated once the drain has started.
        let looked: Vec<StepKind> =
            WAY[..8].iter().copied().filter(|kind| *kind != StepKind::Predict).collect();
        assert_eq!(of(8, false, OnResume::Look), looked);
        assert_eq!(of(5, false, OnResume::Look), WAY[..5]);
    }

    #[test]
    fn once_asked_the_way_leads_forward_only() {
        for done in [9, 10, 11, 12] {
            assert_eq!(of(done, true, OnResume::Go), WAY[done..], "{done}");
            assert_eq!(of(done, true, OnResume::Look), [StepKind::Lock], "{done}");
        }
        assert_eq!(of(13, true, OnResume::Look), [StepKind::Lock, StepKind::Verify]);
        assert_eq!(of(14, true, OnResume::Look), [StepKind::Lock]);
        assert!(of(16, true, OnResume::Look).is_empty() && of(16, true, OnResume::Go).is_empty());
    }

    #[test]
    fn what_the_engineer_left_out_stays_left_out() {
        let mut view = view(9);
        view.steps[2].state = StepState::Ended(Outcome::left_out(), Duration::ZERO);
        assert_eq!(course(&view, false)[2], OnResume::Keep);
    }

    #[test]
    fn a_run_that_is_over_is_not_gone_on_with() {
        let mut view = view(16);
        view.ended = Some(Stamp(1));
        for state in [RunState::Done, RunState::Aborted] {
            view.state = state;
            assert!(obstacle(&view).is_some());
        }
        view.state = RunState::Failed;
        assert_eq!(obstacle(&view), None);
        view.steps.push(StepView::new(step(StepKind::Uncordon), true));
        assert!(obstacle(&view).is_some_and(|why| why.contains("runs abort")));
    }
}

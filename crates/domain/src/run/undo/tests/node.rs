//! Tests for what the undo of one node's run waits for, and what it reports as remaining.

use crate::base::failure::FailureKind;
use crate::base::time::Stamp;
use crate::cluster::temporary_change::TemporaryChange;
use crate::health::gate::{GateId, Verdict};
use crate::run::change::{Change, PatchHistory, PatchState};
use crate::run::kinds::Kind;
use crate::run::plan::{Step, StepKind};
use crate::run::progress::fixtures::{done, failed, run};
use crate::run::progress::{Outcome, Progress, RunChange, RunState, RunView};
use crate::run::undo::patch::{patch_blocks_uncordon, patch_outcomes};
use crate::run::undo::{
    Leftover, UndoPlan, collect_leftovers, defrag, describe_no_leftovers, descriptions, held_lock_leftover,
    plan_undo,
};
use StepKind as S;

/// Returns a run whose first step, the cordon of `w1`, has succeeded.
pub(super) fn cordoned(kind: Kind, later_steps: &[StepKind]) -> RunView {
    let mut view = run(kind, &[&[S::Cordon], later_steps].concat()).ran(0, done());
    view.record(0, &Change::Cordon("w1".into()), true);
    view
}

pub(super) fn started(view: RunView, step: usize) -> RunView {
    view.with(RunChange::StepStarted { step, attempt: 1 })
}

pub(super) fn undoing(view: RunView, steps: &[StepKind]) -> RunView {
    let steps = steps.iter().map(|kind| Step::for_node(*kind, &"w1".into(), "", "")).collect();
    view.with(RunChange::Undoing { steps })
}

pub(super) fn leftovers(view: &RunView, end: RunState) -> Vec<String> {
    descriptions(collect_leftovers(view, end))
}

pub(super) fn kinds(plan: &UndoPlan) -> Vec<StepKind> {
    plan.steps.iter().map(|step| step.kind).collect()
}

fn patched(mut view: RunView, state: PatchState) -> RunView {
    let mut history = PatchHistory::default();
    history.update(PatchState::Running);
    history.update(state);
    view.patch = Some(Box::new(history));
    view
}

#[test]
fn every_undo_step_has_a_timeout_and_can_be_skipped() {
    let mut view = started(cordoned(Kind::Reboot, &[S::Kubeadm, S::Patch, S::Unlock]), 1);
    view.record(0, &Change::TakeLock, true);
    view.steps[3].step.command = "release".to_owned();

    let owner = crate::cluster::temporary_change::ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };
    view.temporary_changes.push(TemporaryChange::OwnerScaled {
        owner,
        before: 1,
        ours: 2,
        trace: Box::default(),
    });

    let plan = plan_undo(&patched(view, PatchState::Running));
    let minutes: Vec<_> = plan.steps.iter().map(|step| (step.kind, step.timeout.as_secs() / 60)).collect();
    assert_eq!(
        minutes,
        [(S::Kubeadm, 60), (S::Patch, 62), (S::Restore, 2), (S::Uncordon, 1), (S::Unlock, 1)]
    );
    assert!(plan.steps.iter().all(|step| step.may_skip));
    assert_eq!((&plan.steps[4].node, plan.steps[4].command.as_str()), (&Some("w1".into()), "release"));
}

#[test]
fn a_node_that_is_down_keeps_its_cordon_and_its_hook_waits() {
    let steps = [S::BeforeNode, S::Reboot, S::Back, S::Verify, S::AfterNode];
    let down = cordoned(Kind::Reboot, &steps).ran(1, done()).ran(2, done());
    let plan = plan_undo(&down);
    assert_eq!(kinds(&plan), []);
    assert!(plan.remaining[0].starts_with("once the node is back, run its hook"), "{plan:?}");
    assert!(plan.remaining[1].contains("its return from the reboot was not verified"), "{plan:?}");
    let back = down.ran(3, done());
    assert_eq!(kinds(&plan_undo(&back)), [S::AfterNode]);
    assert_eq!(kinds(&plan_undo(&back.ran(4, done()))), [S::Uncordon, S::AfterNode]);
}

#[test]
fn a_node_that_failed_its_verification_stays_cordoned_even_without_a_reboot() {
    let read = |view: RunView, verdict| {
        view.with(RunChange::GateRead { step: 1, gate: GateId::Steady.gate(verdict, "it flaps", Stamp(0)) })
    };
    let verifying = || started(cordoned(Kind::Reboot, &[S::Verify]), 1);
    let unfit = read(verifying(), Verdict::Failed);
    assert_eq!(kinds(&plan_undo(&unfit)), []);
    assert_eq!(
        leftovers(&unfit, RunState::Aborted),
        [
            "w1 is cordoned by this run",
            "w1 failed its verification, so uncordon it only once this is fixed: it flaps"
        ]
    );

    let with_command = ["w1 is cordoned by this run: pitstop uncordon w1"];
    assert_eq!(leftovers(&unfit, RunState::Done), with_command);

    for fit in [read(verifying(), Verdict::Passed), unfit.ran(1, done())] {
        assert_eq!(kinds(&plan_undo(&fit)), [S::Uncordon]);
        assert_eq!(leftovers(&fit, RunState::Aborted), with_command);
    }
}

#[test]
fn a_hook_is_due_only_if_its_counterpart_may_have_run() {
    let view = || run(Kind::Reboot, &[S::Before, S::After]);
    for idle in [view(), view().ran(0, Outcome::skipped_by_user())] {
        assert_eq!(plan_undo(&idle), UndoPlan::default());
    }
    assert_eq!(leftovers(&started(view(), 0), RunState::Failed), ["the post-run command has not run: "]);
}

#[test]
fn evictions_are_reported_once_and_also_without_a_count() {
    let mut shared = run(Kind::Drain, &[S::Drain]).ran(0, done());
    shared.nodes.push("w2".into());
    shared.steps[0].step.node = None;
    assert_eq!(plan_undo(&shared), UndoPlan::default(), "it had no pods");

    shared.steps[0].progress = Some(Progress { done: Some(2), ..Progress::default() });
    assert_eq!(plan_undo(&shared).remaining, ["2 pods evicted from w1, w2 do not move back"]);
    shared.nodes.reverse();
    assert_eq!(plan_undo(&shared).remaining.len(), 1);

    shared.nodes.push("w3".into());
    assert_eq!(plan_undo(&shared).remaining.len(), 1);
    let mut cut_off = started(run(Kind::Drain, &[S::Drain]), 0);
    assert_eq!(plan_undo(&cut_off).remaining, ["any pods that were evicted from w1 do not move back"]);

    cut_off.steps[0].progress = Some(Progress { done: Some(0), ..Progress::default() });
    assert_eq!(plan_undo(&cut_off), UndoPlan::default());
}

#[test]
fn the_load_balancer_label_and_the_lock_are_leftovers() {
    let mut view = run(Kind::Drain, &[S::Lock, S::Cordon]);
    view.record(0, &Change::TakeLock, true);
    view.record(1, &Change::Exclude("w1".into()), true);
    let changes = |end| collect_leftovers(&view, end).into_iter().map(|it| it.change).collect::<Vec<_>>();
    assert_eq!(changes(RunState::Failed), [Some(Change::Exclude("w1".into()))]);
    assert_eq!(changes(RunState::Done), []);
    assert_eq!(held_lock_leftover(&view).and_then(|it| it.change), Some(Change::TakeLock));
}

#[test]
fn manual_steps_and_completed_work_stay_in_effect() {
    let manual = run(Kind::Reboot, &[S::ByHand, S::ByHand]).ran(0, done());
    assert_eq!(leftovers(&manual, RunState::Aborted), ["done manually and not undone: "]);
    assert_eq!(leftovers(&manual, RunState::Done), [""; 0]);
    let view = || run(Kind::Reboot, &[S::Preflight, S::Kubeadm]).ran(0, done());
    assert_eq!(describe_no_leftovers(&view()), "no changes remain");
    assert_eq!(describe_no_leftovers(&undoing(view(), &[S::Kubeadm]).ran(2, done())), "no changes remain");
    assert!(describe_no_leftovers(&view().ran(1, done())).ends_with("completed steps stay in effect"));
}

#[test]
fn a_power_request_is_reported_once_it_may_have_been_sent() {
    let power = |kind| started(run(kind, &[S::Power]), 0);
    let remaining = |view: RunView| plan_undo(&view).remaining.concat();
    assert_eq!(remaining(power(Kind::PowerOff)), "");
    let sent = power(Kind::PowerOff).with(RunChange::RequestSent { step: 0, is_withdrawn: false });
    assert!(remaining(sent).starts_with("w1 may have been powered off"));
    assert!(remaining(power(Kind::PowerCycle).ran(0, done())).starts_with("w1 was power-cycled"));
}

#[test]
fn only_a_failed_defragmentation_may_have_left_files() {
    let sent =
        || run(Kind::Defrag, &[S::Defragment]).with(RunChange::RequestSent { step: 0, is_withdrawn: false });
    assert_eq!(defrag::left(&sent().ran(0, done())), []);
    assert_eq!(defrag::left(&sent().ran(0, failed(FailureKind::Timeout))).len(), 1);
    let stored = vec![Leftover::from_description("stored".to_owned())];
    assert_eq!(defrag::refresh(&sent(), stored.clone()), stored, "it has no alarm to clear");
}

#[test]
fn a_patch_command_that_may_be_running_blocks_the_uncordon() {
    let view = |state| patched(started(cordoned(Kind::Reboot, &[S::Patch]), 1), state);
    let waited = |state, outcome| undoing(view(state), &[S::Patch, S::Uncordon]).ran(2, outcome);
    assert!(patch_blocks_uncordon(&waited(PatchState::Running, failed(FailureKind::Timeout))));
    assert!(!patch_blocks_uncordon(&waited(PatchState::Running, Outcome::skipped_by_user())));
    assert!(!patch_blocks_uncordon(&waited(PatchState::Failed, done())));
    assert!(!patch_blocks_uncordon(&view(PatchState::Running)), "no undo has waited for it");
}

#[test]
fn a_patch_is_reported_unless_it_was_the_purpose_of_a_completed_run() {
    use PatchState::{Failed, Running, Succeeded, Unknown};
    for (state, when_aborted, when_done) in
        [(Succeeded, Succeeded, None), (Failed, Failed, Some(Failed)), (Running, Running, Some(Unknown))]
    {
        let view = patched(run(Kind::Reboot, &[S::Patch]), state);
        assert_eq!(patch_outcomes(&view, RunState::Aborted), [when_aborted.describe("w1")]);
        assert_eq!(patch_outcomes(&view, RunState::Done).pop(), when_done.map(|it| it.describe("w1")));
    }
}

#[test]
fn node_stays_cordoned_after_a_command_until_it_is_verified() {
    let view = started(cordoned(Kind::Reboot, &[S::Command, S::Verify]), 1);
    let mut sent = view.clone();
    sent.steps[1].request_sent = true;
    let verified = sent.clone().ran(1, done()).ran(2, done());
    let uncordons = [view, sent, verified].map(|view| kinds(&plan_undo(&view)).contains(&S::Uncordon));
    assert_eq!(uncordons, [true, false, true]);
}

#[test]
fn refusal_forgets_only_a_request_that_cannot_have_arrived() {
    // The step, the attempt that is refused, whether the first was confirmed, and whether its change may remain.
    for (step, attempt, is_confirmed, remains) in [
        (S::Cordon, 1, false, false),
        (S::Cordon, 2, false, true),
        (S::Cordon, 1, true, true),
        (S::Lock, 2, false, false),
    ] {
        let other = Change::Cordon("w2".into());
        let mut view = started(run(Kind::Reboot, &[step]), 0);
        let change = view.steps[0].step.change().unwrap();
        view.record(0, &other, false);
        view.record(0, &change, false);
        if is_confirmed {
            view.record(0, &change, true);
        }
        assert_eq!(view.changes().has_cordon(), is_confirmed);

        let outcome = failed(FailureKind::Forbidden);
        let view = view.with(RunChange::StepStarted { step: 0, attempt }).with(RunChange::StepEnded {
            step: 0,
            outcome,
            took_ms: 0,
            caveat: None,
        });
        let found = [&change, &other].map(|change| view.changes().contains(change));
        assert_eq!(found, [remains, true], "{step:?} {attempt} {is_confirmed}");
    }
}

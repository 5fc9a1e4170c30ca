//! Tests for undo plans and leftovers.

mod node;
mod roll;

use super::*;
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::{OpId, RunId};
use crate::base::time::Stamp;
use crate::cluster::temporary_change::ObjectKey;
use crate::run::progress::{Progress, RunChange, RunEvent, sample as run};

fn step(kind: StepKind) -> Step {
    Step { kind, ..uncordon_step(&NodeName::from("cp-1")) }
}

fn ended(kind: StepKind, outcome: Outcome) -> StepView {
    let mut view = StepView::new(step(kind), false);
    view.attempts = 1;
    view.state = StepState::Ended(outcome, Duration::ZERO);
    view
}

fn done(kind: StepKind) -> StepView {
    ended(kind, Outcome::Done(String::new()))
}

fn leftover_descriptions(view: &RunView, end: RunState) -> Vec<String> {
    descriptions(super::collect_leftovers(view, end).into_iter().chain(marked_lock_leftover(view)).collect())
}

fn leftovers_without_lock(view: &RunView, end: RunState) -> Vec<String> {
    descriptions(super::collect_leftovers(view, end))
}

fn kinds(undo: &UndoPlan) -> Vec<StepKind> {
    undo.steps.iter().map(|step| step.kind).collect()
}

#[test]
fn untouched_node_needs_no_undo() {
    let view = run(Kind::Reboot, vec![done(StepKind::Preflight), StepView::new(step(StepKind::Lock), false)]);
    assert_eq!(plan_undo(&view), UndoPlan::default());
    assert_eq!(leftover_descriptions(&view, RunState::Aborted), Vec::<String>::new());
}

#[test]
fn reverts_own_cordon_and_lock() {
    let mut drain = ended(StepKind::Drain, Outcome::Aborted);
    drain.progress = Some(Progress { done: Some(2), ..Progress::default() });
    let view = run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon), drain]);
    let plan = plan_undo(&view);
    assert_eq!(summarize_changes(&view), "cp-1 is cordoned, the lock is held");
    assert_eq!(kinds(&plan), [StepKind::Uncordon, StepKind::Unlock]);
    assert_eq!(plan.remaining, ["2 pods evicted from cp-1 do not move back"]);
    let view =
        run(Kind::Reboot, [view.steps, vec![done(StepKind::Uncordon), done(StepKind::Unlock)]].concat());
    assert_eq!(
        (leftover_descriptions(&view, RunState::Aborted), summarize_changes(&view)),
        (plan.remaining, String::new())
    );
}

#[test]
fn reports_partial_replacement_as_irreversible() {
    let mut view = run(Kind::Replace, vec![done(StepKind::Lock), done(StepKind::Recheck)]);
    assert_eq!(leftovers_without_lock(&view, RunState::Failed), Vec::<String>::new(), "nothing is gone yet");
    view.steps.extend([done(StepKind::RemoveMember), done(StepKind::DeleteNode)]);
    let description = "cp-1: etcd member removed, Node deleted, no new machine yet";
    assert_eq!(summarize_changes(&view), format!("{description}, the lock is held"));
    assert_eq!(kinds(&plan_undo(&view)), [StepKind::Unlock]);
    assert!(plan_undo(&view).remaining[0].starts_with(description), "{:?}", plan_undo(&view).remaining);
    assert!(
        leftovers_without_lock(&view, RunState::Failed)[0].contains("so finish it with pitstop runs resume")
    );
    assert!(leftovers_without_lock(&view, RunState::Aborted)[0].contains("join it manually"));
    view.steps.extend([done(StepKind::Provision), done(StepKind::Join)]);
    assert_eq!(summarize_changes(&view), "the lock is held");
}

#[test]
fn abort_runs_after_command_if_before_command_ran() {
    let mut after = done(StepKind::After);
    after.state = StepState::Pending;

    let view =
        run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Before), done(StepKind::Cordon), after]);
    assert_eq!(kinds(&plan_undo(&view)), [StepKind::Uncordon, StepKind::After, StepKind::Unlock]);
    assert!(
        leftovers_without_lock(&view, RunState::Interrupted)
            .iter()
            .any(|description| description.contains("has not run"))
    );

    let finished = run(Kind::Reboot, vec![done(StepKind::Before), done(StepKind::After)]);
    assert_eq!(plan_undo(&finished), UndoPlan::default());

    let mut not_started = done(StepKind::Before);
    not_started.state = StepState::Pending;
    not_started.attempts = 0;
    assert_eq!(plan_undo(&run(Kind::Reboot, vec![not_started, done(StepKind::After)])), UndoPlan::default());
}

#[test]
fn waits_for_unfinished_kubeadm() {
    let states = [
        StepState::Pending,
        StepState::Running(Stamp(0)),
        StepState::Ended(Outcome::Aborted, Duration::ZERO),
    ];
    for state in states {
        let started = StepView { state, ..done(StepKind::Kubeadm) };
        let view = run(Kind::Reboot, vec![done(StepKind::Cordon), started]);
        assert_eq!(kinds(&plan_undo(&view)), [StepKind::Kubeadm, StepKind::Uncordon], "{view:?}");
    }
    for view in [done(StepKind::Kubeadm), StepView::new(step(StepKind::Kubeadm), false)] {
        let view = run(Kind::Reboot, vec![done(StepKind::Cordon), view]);
        assert_eq!(kinds(&plan_undo(&view)), [StepKind::Uncordon], "{view:?}");
    }
}

#[test]
fn unfinished_defrag_does_not_claim_that_etcd_is_still_full() {
    let full = |step: Step| run(Kind::Defrag, vec![done(StepKind::Compact), StepView::new(step, false)]);
    let view = full(step(StepKind::Disarm));
    assert!(
        plan_undo(&view)
            .remaining
            .iter()
            .any(|line| line.contains("did not confirm that etcd accepts writes"))
    );

    let mut released = view.clone();
    released.left = vec!["etcd is still full and takes no writes; to go on: pitstop defrag".to_owned()];
    released.open = vec![None];

    let changes: Vec<_> = released.leftovers().into_iter().map(|entry| entry.change).collect();
    assert_eq!(changes, [Some(defrag::disarm())], "the stored claim is replaced by one that can be checked");
    assert!(
        leftover_descriptions(&view, RunState::Aborted).iter().any(|line| line.contains("pitstop defrag"))
    );

    let not_needed = Step { not_applicable: Some("there is no alarm".into()), ..step(StepKind::Disarm) };
    assert_eq!(plan_undo(&full(not_needed)).remaining, Vec::<String>::new());
}

#[test]
fn keeps_cordon_set_by_others() {
    let cordon = ended(StepKind::Cordon, Outcome::not_needed("cordoned by kubectl-cordon"));
    let view = run(Kind::Reboot, vec![cordon]);
    assert_eq!(plan_undo(&view), UndoPlan::default());
    assert!(leftover_descriptions(&view, RunState::Aborted).is_empty());
}

#[test]
fn treats_timed_out_change_as_possibly_applied() {
    let refused = ended(StepKind::Lock, Outcome::Failed(Failure::new(FailureKind::Denied, "held by bob")));
    assert!(
        leftover_descriptions(&run(Kind::Reboot, vec![refused]), RunState::Failed).is_empty(),
        "it never had the lock"
    );
    let timed_out = ended(StepKind::Lock, Outcome::Failed(Failure::new(FailureKind::Timeout, "no answer")));
    assert_eq!(
        leftover_descriptions(&run(Kind::Reboot, vec![timed_out]), RunState::Failed).len(),
        1,
        "it may have it"
    );
    let lost = ended(StepKind::Cordon, Outcome::Failed(Failure::new(FailureKind::Timeout, "no answer")));
    assert_eq!(kinds(&plan_undo(&run(Kind::Cordon, vec![lost]))), [StepKind::Uncordon]);
}

#[test]
fn refused_cordon_needs_no_undo() {
    for kind in [FailureKind::Denied, FailureKind::Forbidden, FailureKind::Refused] {
        let mut refused = ended(StepKind::Cordon, Outcome::Failed(Failure::new(kind, "denied by a webhook")));
        let view = run(Kind::Reboot, vec![done(StepKind::Lock), refused.clone()]);
        assert_eq!(kinds(&plan_undo(&view)), [StepKind::Unlock], "{kind:?}");
        assert_eq!(leftovers_without_lock(&view, RunState::Failed), Vec::<String>::new());
        refused.attempts = 2;
        let retried = run(Kind::Reboot, vec![refused]);
        assert_eq!(kinds(&plan_undo(&retried)), [StepKind::Uncordon], "the attempt before may have arrived");
    }
}

#[test]
fn deleted_pods_do_not_count_as_moved() {
    let mut drain = done(StepKind::Drain);
    drain.progress = Some(Progress { done: Some(3), ..Progress::default() });
    let pod = PodKey { namespace: "default".into(), name: "legacy".into(), uid: "u".into() };
    drain.deleted.insert(pod);
    let plan = plan_undo(&run(Kind::Drain, vec![drain.clone()]));
    let description = "1 pod permanently deleted: default/legacy";
    assert_eq!(plan.remaining, ["2 pods evicted from cp-1 do not move back", description]);
    drain.progress = Some(Progress { done: Some(1), ..Progress::default() });
    assert_eq!(plan_undo(&run(Kind::Drain, vec![drain])).remaining, [description]);
}

#[test]
fn terminating_pods_count_as_moved() {
    let mut drain = ended(StepKind::Drain, Outcome::Aborted);
    drain.progress = Some(Progress { done: Some(3), moved: Some(15), ..Progress::default() });
    let plan = plan_undo(&run(Kind::Drain, vec![drain]));
    assert_eq!(plan.remaining, ["15 pods evicted from cp-1 do not move back"]);
}

#[test]
fn unfinished_run_reports_abandoned_lock() {
    let view = run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon)]);
    let leftovers = descriptions(unfinished_run_leftovers(&view, RunState::Interrupted));
    assert_eq!(leftovers.len(), 2, "{leftovers:?}");
    assert!(
        leftovers[0].contains("is cordoned by this run") && leftovers[1].contains("was not released"),
        "{leftovers:?}"
    );
}

#[test]
fn does_not_uncordon_node_that_is_down() {
    let late = ended(StepKind::Back, Outcome::Failed(Failure::new(FailureKind::Timeout, "not back")));
    let view =
        run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon), done(StepKind::Reboot), late]);
    let plan = plan_undo(&view);
    assert_eq!(kinds(&plan), [StepKind::Unlock]);
    assert!(plan.remaining[0].contains("remains cordoned"), "{:?}", plan.remaining);
    let leftovers = leftover_descriptions(&view, RunState::Failed);
    assert!(leftovers.iter().any(|line| line.contains("return was not verified")), "{leftovers:?}");
}

#[test]
fn keeps_node_cordoned_that_is_back_but_not_verified() {
    let steps = [StepKind::Lock, StepKind::Cordon, StepKind::Reboot, StepKind::Back].map(done).to_vec();
    let plan = plan_undo(&run(Kind::Reboot, steps));
    assert_eq!(kinds(&plan), [StepKind::Unlock]);
    assert!(plan.remaining[0].contains("not all checks have passed"), "{:?}", plan.remaining);
}

#[test]
fn reboot_counts_once_request_is_sent() {
    let failed = ended(StepKind::Reboot, Outcome::Failed(Failure::new(FailureKind::Unreachable, "no SSH")));
    let mut view = run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon), failed]);
    assert_eq!(kinds(&plan_undo(&view)), [StepKind::Uncordon, StepKind::Unlock]);
    assert!(!leftover_descriptions(&view, RunState::Failed).iter().any(|line| line.contains("reboot")));
    apply_change(&mut view, RunChange::RequestSent { step: 2, is_withdrawn: false });
    assert_eq!(kinds(&plan_undo(&view)), [StepKind::Unlock]);
    assert!(
        leftover_descriptions(&view, RunState::Failed)
            .iter()
            .any(|line| line.contains("a reboot of cp-1 was requested"))
    );
}

#[test]
fn reverts_temporary_changes_first_in_reverse_order() {
    let owner = ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };

    let scaled =
        TemporaryChange::OwnerScaled { owner: owner.clone(), before: 1, ours: 2, trace: Box::default() };
    let autoscaler = ObjectKey { kind: "HorizontalPodAutoscaler".into(), ..owner };
    let raised = TemporaryChange::HpaRaised { autoscaler, before: Some(1), ours: 2, trace: Box::default() };
    let mut view = run(Kind::Drain, vec![done(StepKind::Cordon)]);
    let change = RunChange::TemporaryChanges { changes: vec![scaled.clone(), raised.clone()] };
    apply_change(&mut view, change);

    let plan = plan_undo(&view);
    assert_eq!(kinds(&plan), [StepKind::Restore, StepKind::Restore, StepKind::Uncordon]);
    assert_eq!(plan.steps[0].reverts.as_deref(), Some(&raised));
    assert_eq!(plan.steps[0].command, raised.revert_command());
    assert!(
        summarize_changes(&view).starts_with("Deployment shop/web is scaled up, "),
        "{}",
        summarize_changes(&view)
    );
    assert_eq!(
        leftover_descriptions(&view, RunState::Done),
        [scaled.describe_with_command(), raised.describe_with_command()],
        "even a run that is done owes them"
    );

    let change = RunChange::TemporaryChanges { changes: Vec::new() };
    apply_change(&mut view, change);
    assert_eq!(leftover_descriptions(&view, RunState::Done), Vec::<String>::new());
}

#[test]
fn intended_cordon_is_not_a_leftover() {
    assert!(
        leftover_descriptions(&run(Kind::Drain, vec![done(StepKind::Cordon)]), RunState::Done).is_empty()
    );
    let skipped = ended(StepKind::Uncordon, Outcome::skipped_by_user());
    let view = run(Kind::Reboot, vec![done(StepKind::Cordon), skipped]);
    assert_eq!(
        leftover_descriptions(&view, RunState::Done),
        ["cp-1 is cordoned by this run: pitstop uncordon cp-1"]
    );
}

/// Builds a run with recorded changes whose cordon step is in progress.
fn cordoning_run() -> RunView {
    let mut view = run(
        Kind::Reboot,
        [StepKind::Lock, StepKind::Cordon].map(|kind| StepView::new(step(kind), false)).to_vec(),
    );
    view.record(0, &Change::TakeLock, true);
    apply_change(&mut view, RunChange::StepStarted { step: 1, attempt: 1 });
    view
}

fn apply_change(view: &mut RunView, change: RunChange) {
    view.apply(&RunEvent { op: OpId(1), run: RunId::from("r"), at: Stamp(0), change });
}

#[test]
fn change_needs_undo_from_announcement_until_reverted() {
    let mut view = cordoning_run();
    let node = NodeName::from("cp-1");
    assert_eq!(kinds(&plan_undo(&view)), [StepKind::Unlock], "its step has not sent a request yet");

    let cases = [
        (Change::Cordon(node.clone()), false, Some(true)),
        (Change::Cordon(node.clone()), true, Some(false)),
        (Change::Uncordon(node.clone()), false, Some(true)),
        (Change::Uncordon(node.clone()), true, None),
    ];

    for (what, is_made, is_unconfirmed) in cases {
        apply_change(&mut view, RunChange::Recorded { step: 1, what, is_made, patch: None });
        let is_undone = kinds(&plan_undo(&view)) == [StepKind::Uncordon, StepKind::Unlock];
        assert_eq!(
            is_undone.then(|| is_cordon_unconfirmed(&view, &node)),
            is_unconfirmed,
            "{:?}",
            view.changes()
        );
    }
}

#[test]
fn cordon_refused_on_every_attempt_needs_no_undo() {
    let mut view = cordoning_run();
    for attempt in [1, 2] {
        apply_change(&mut view, RunChange::StepStarted { step: 1, attempt });
        view.record(1, &Change::Cordon("cp-1".into()), false);
        let outcome = Outcome::Failed(Failure::new(FailureKind::Forbidden, "forbidden"));
        apply_change(&mut view, RunChange::StepEnded { step: 1, outcome, took_ms: 0, caveat: None });
        assert_eq!(kinds(&plan_undo(&view)), [StepKind::Unlock]);
    }
}

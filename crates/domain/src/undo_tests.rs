//! Tests for undo plans and leftovers.

use super::*;
use crate::change::ObjectKey;
use crate::ids::{OpId, RunId};
use crate::report::{FailureKind, Report};
use crate::run::{Progress, RunChange, RunEvent, sample as run};
use crate::time::Stamp;

fn step(kind: StepKind) -> Step {
    Step { kind, ..uncordon(&NodeName::from("cp-1")) }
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

fn left(view: &RunView, end: RunState) -> Vec<String> {
    words(super::left(view, end).into_iter().chain(marked_lock(view)).collect())
}

fn unlocked(view: &RunView, end: RunState) -> Vec<String> {
    words(super::left(view, end))
}

fn kinds(undo: &Undo) -> Vec<StepKind> {
    undo.steps.iter().map(|step| step.kind).collect()
}

#[test]
fn an_untouched_node_needs_no_undo() {
    let view = run(Kind::Reboot, vec![done(StepKind::Preflight), StepView::new(step(StepKind::Lock), false)]);
    assert_eq!(undo(&view), Undo::default());
    assert_eq!(left(&view, RunState::Aborted), Vec::<String>::new());
}

#[test]
fn our_cordon_and_our_lock_are_given_back() {
    let mut drain = ended(StepKind::Drain, Outcome::Aborted);
    drain.progress = Some(Progress { done: Some(2), ..Progress::default() });
    let mut view = run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon), drain]);
    let plan = undo(&view);
    assert_eq!(brief(&view), "cp-1 is cordoned, the lock is held");
    assert_eq!(kinds(&plan), [StepKind::Uncordon, StepKind::Unlock]);
    assert_eq!(plan.stays, ["2 pods moved away from cp-1 and stay there"]);
    view.steps.extend([done(StepKind::Uncordon), done(StepKind::Unlock)]);
    assert_eq!((left(&view, RunState::Aborted), brief(&view)), (plan.stays, String::new()));
}

#[test]
fn a_half_replaced_node_is_told_and_cannot_be_put_back() {
    let mut view = run(Kind::Replace, vec![done(StepKind::Lock), done(StepKind::Recheck)]);
    assert_eq!(unlocked(&view, RunState::Failed), Vec::<String>::new(), "nothing is gone yet");
    view.steps.extend([done(StepKind::RemoveMember), done(StepKind::DeleteNode)]);
    let words = "cp-1: etcd member removed, Node deleted, no new machine yet";
    assert_eq!(brief(&view), format!("{words}, the lock is held"));
    assert_eq!(kinds(&undo(&view)), [StepKind::Unlock]);
    assert!(undo(&view).stays[0].starts_with(words), "{:?}", undo(&view).stays);
    assert!(unlocked(&view, RunState::Failed)[0].contains("only finished: pitstop runs resume"));
    assert!(unlocked(&view, RunState::Aborted)[0].contains("join by hand"));
    view.steps.extend([done(StepKind::Provision), done(StepKind::Join)]);
    assert_eq!(brief(&view), "the lock is held");
}

#[test]
fn the_command_after_a_run_follows_the_one_before_it_also_in_an_abort() {
    let mut after = done(StepKind::After);
    after.state = StepState::Pending;
    let view =
        run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Before), done(StepKind::Cordon), after]);
    assert_eq!(kinds(&undo(&view)), [StepKind::Uncordon, StepKind::After, StepKind::Unlock]);
    assert!(unlocked(&view, RunState::Interrupted).iter().any(|words| words.contains("has not run")));
    let over = run(Kind::Reboot, vec![done(StepKind::Before), done(StepKind::After)]);
    assert_eq!(undo(&over), Undo::default());
    let mut unbegun = done(StepKind::Before);
    (unbegun.state, unbegun.attempts) = (StepState::Pending, 0);
    assert_eq!(undo(&run(Kind::Reboot, vec![unbegun, done(StepKind::After)])), Undo::default());
}

#[test]
fn kubeadm_is_waited_for_however_its_step_was_left() {
    let left = [
        StepState::Pending,
        StepState::Running(Stamp(0)),
        StepState::Ended(Outcome::Aborted, Duration::ZERO),
    ];
    for state in left {
        let begun = StepView { state, ..done(StepKind::Kubeadm) };
        let view = run(Kind::Reboot, vec![done(StepKind::Cordon), begun]);
        assert_eq!(kinds(&undo(&view)), [StepKind::Kubeadm, StepKind::Uncordon], "{view:?}");
    }
    for view in [done(StepKind::Kubeadm), StepView::new(step(StepKind::Kubeadm), false)] {
        let view = run(Kind::Reboot, vec![done(StepKind::Cordon), view]);
        assert_eq!(kinds(&undo(&view)), [StepKind::Uncordon], "{view:?}");
    }
}

#[test]
fn unfinished_defrag_does_not_claim_that_etcd_is_still_full() {
    let full = |step: Step| run(Kind::Defrag, vec![done(StepKind::Compact), StepView::new(step, false)]);
    let view = full(step(StepKind::Disarm));
    assert!(undo(&view).stays.iter().any(|line| line.contains("did not confirm that etcd accepts writes")));
    let mut released = view.clone();
    released.left = vec!["etcd is still full and takes no writes; to go on: pitstop defrag".to_owned()];
    released.open = vec![None];
    let changes: Vec<_> = released.left().into_iter().map(|entry| entry.change).collect();
    assert_eq!(changes, [Some(defrag::disarm())], "the stored claim is replaced by one that can be checked");
    assert!(left(&view, RunState::Aborted).iter().any(|line| line.contains("pitstop defrag")));
    let needless = Step { not_applicable: Some("there is no alarm".into()), ..step(StepKind::Disarm) };
    assert_eq!(undo(&full(needless)).stays, Vec::<String>::new());
}

#[test]
fn a_cordon_of_somebody_else_stays() {
    let cordon = ended(StepKind::Cordon, Outcome::needless("cordoned by kubectl-cordon"));
    let view = run(Kind::Reboot, vec![cordon]);
    assert_eq!(undo(&view), Undo::default());
    assert!(left(&view, RunState::Aborted).is_empty());
}

#[test]
fn a_cordon_whose_answer_got_lost_is_looked_at_again() {
    let refused = ended(StepKind::Lock, Outcome::Failed(Report::new(FailureKind::Denied, "held by bob")));
    assert!(left(&run(Kind::Reboot, vec![refused]), RunState::Failed).is_empty(), "it never had the lock");
    let cut = ended(StepKind::Lock, Outcome::Failed(Report::new(FailureKind::Timeout, "no answer")));
    assert_eq!(left(&run(Kind::Reboot, vec![cut]), RunState::Failed).len(), 1, "it may have it");
    let lost = ended(StepKind::Cordon, Outcome::Failed(Report::new(FailureKind::Timeout, "no answer")));
    assert_eq!(kinds(&undo(&run(Kind::Cordon, vec![lost]))), [StepKind::Uncordon]);
}

#[test]
fn a_cordon_that_was_refused_is_nobodys() {
    for kind in [FailureKind::Denied, FailureKind::Forbidden, FailureKind::Refused] {
        let mut refused = ended(StepKind::Cordon, Outcome::Failed(Report::new(kind, "a webhook says no")));
        let view = run(Kind::Reboot, vec![done(StepKind::Lock), refused.clone()]);
        assert_eq!(kinds(&undo(&view)), [StepKind::Unlock], "{kind:?}");
        assert_eq!(unlocked(&view, RunState::Failed), Vec::<String>::new());
        refused.attempts = 2;
        let again = run(Kind::Reboot, vec![refused]);
        assert_eq!(kinds(&undo(&again)), [StepKind::Uncordon], "the attempt before may have arrived");
    }
}

#[test]
fn pods_that_nothing_creates_again_were_not_moved() {
    let mut drain = done(StepKind::Drain);
    drain.progress = Some(Progress { done: Some(3), ..Progress::default() });
    let pod = PodKey { namespace: "default".into(), name: "legacy".into(), uid: "u".into() };
    drain.deleted.insert(pod);
    let plan = undo(&run(Kind::Drain, vec![drain.clone()]));
    let words = "1 pod deleted for good: default/legacy";
    assert_eq!(plan.stays, ["2 pods moved away from cp-1 and stay there", words]);
    drain.progress = Some(Progress { done: Some(1), ..Progress::default() });
    assert_eq!(undo(&run(Kind::Drain, vec![drain])).stays, [words]);
}

#[test]
fn pods_in_their_grace_are_moved_too() {
    let mut drain = ended(StepKind::Drain, Outcome::Aborted);
    drain.progress = Some(Progress { done: Some(3), moved: Some(15), ..Progress::default() });
    let plan = undo(&run(Kind::Drain, vec![drain]));
    assert_eq!(plan.stays, ["15 pods moved away from cp-1 and stay there"]);
}

#[test]
fn a_run_without_a_last_word_has_marked_no_lock() {
    let view = run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon)]);
    let left = words(left_unsaid(&view, RunState::Interrupted));
    assert_eq!(left.len(), 2, "{left:?}");
    assert!(left[0].contains("is cordoned by this run") && left[1].contains("was left behind"), "{left:?}");
}

#[test]
fn a_node_that_did_not_come_back_is_never_uncordoned_as_cleanup() {
    let late = ended(StepKind::Back, Outcome::Failed(Report::new(FailureKind::Timeout, "not back")));
    let view =
        run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon), done(StepKind::Reboot), late]);
    let plan = undo(&view);
    assert_eq!(kinds(&plan), [StepKind::Unlock]);
    assert!(plan.stays[0].contains("stays cordoned"), "{:?}", plan.stays);
    let left = left(&view, RunState::Failed);
    assert!(left.iter().any(|line| line.contains("return was not verified")), "{left:?}");
}

#[test]
fn a_node_that_is_back_and_ready_is_left_as_it_was_found() {
    let steps = [StepKind::Lock, StepKind::Cordon, StepKind::Reboot, StepKind::Back].map(done).to_vec();
    let plan = undo(&run(Kind::Reboot, steps));
    assert_eq!(kinds(&plan), [StepKind::Uncordon, StepKind::Unlock]);
    assert!(plan.stays[0].contains("not all checks have passed"), "{:?}", plan.stays);
}

#[test]
fn a_reboot_counts_from_the_moment_it_was_asked_for() {
    let failed = ended(StepKind::Reboot, Outcome::Failed(Report::new(FailureKind::Unreachable, "no SSH")));
    let mut view = run(Kind::Reboot, vec![done(StepKind::Lock), done(StepKind::Cordon), failed]);
    assert_eq!(kinds(&undo(&view)), [StepKind::Uncordon, StepKind::Unlock]);
    assert!(!left(&view, RunState::Failed).iter().any(|line| line.contains("reboot")));
    tell(&mut view, RunChange::Asked { step: 2 });
    assert_eq!(kinds(&undo(&view)), [StepKind::Unlock]);
    assert!(left(&view, RunState::Failed).iter().any(|line| line.contains("was asked to reboot")));
}

#[test]
fn debts_are_paid_back_first_and_the_last_one_first() {
    let owner = ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };
    let scaled = TemporaryChange::OwnerScaled { owner: owner.clone(), before: 1, ours: 2 };
    let autoscaler = ObjectKey { kind: "HorizontalPodAutoscaler".into(), ..owner };
    let raised = TemporaryChange::HpaRaised { autoscaler, before: Some(1), ours: 2 };
    let mut view = run(Kind::Drain, vec![done(StepKind::Cordon)]);
    let change = RunChange::Borrowed { borrowed: vec![scaled.clone(), raised.clone()] };
    tell(&mut view, change);
    let plan = undo(&view);
    assert_eq!(kinds(&plan), [StepKind::Restore, StepKind::Restore, StepKind::Uncordon]);
    assert_eq!(plan.steps[0].puts_back.as_deref(), Some(&raised));
    assert_eq!(plan.steps[0].command, raised.command());
    assert!(brief(&view).starts_with("Deployment shop/web is scaled up, "), "{}", brief(&view));
    assert_eq!(
        left(&view, RunState::Done),
        [scaled.words(), raised.words()],
        "even a run that is done owes them"
    );
    let change = RunChange::Borrowed { borrowed: Vec::new() };
    tell(&mut view, change);
    assert_eq!(left(&view, RunState::Done), Vec::<String>::new());
}

#[test]
fn the_purpose_of_a_run_is_not_left_over() {
    assert!(left(&run(Kind::Drain, vec![done(StepKind::Cordon)]), RunState::Done).is_empty());
    let left_out = ended(StepKind::Uncordon, Outcome::left_out());
    let view = run(Kind::Reboot, vec![done(StepKind::Cordon), left_out]);
    assert_eq!(left(&view, RunState::Done), ["cp-1 is cordoned by this run: pitstop uncordon cp-1"]);
}

/// Builds a run with recorded changes whose cordon step is in progress.
fn cordoning() -> RunView {
    let mut view = run(
        Kind::Reboot,
        [StepKind::Lock, StepKind::Cordon].map(|kind| StepView::new(step(kind), false)).to_vec(),
    );
    view.record(0, &Change::TakeLock, true);
    tell(&mut view, RunChange::StepStarted { step: 1, attempt: 1 });
    view
}

fn tell(view: &mut RunView, change: RunChange) {
    view.apply(&RunEvent { op: OpId(1), run: RunId::from("r"), at: Stamp(0), change });
}

#[test]
fn a_change_is_undone_from_its_announcement_until_its_inverse_is_made() {
    let (mut view, node) = (cordoning(), NodeName::from("cp-1"));
    assert_eq!(kinds(&undo(&view)), [StepKind::Unlock], "its step has asked for nothing yet");
    let course = [
        (Change::Cordon(node.clone()), false, Some(true)),
        (Change::Cordon(node.clone()), true, Some(false)),
        (Change::Uncordon(node.clone()), false, Some(true)),
        (Change::Uncordon(node.clone()), true, None),
    ];
    for (what, is_made, is_unsure) in course {
        tell(&mut view, RunChange::Recorded { step: 1, what, is_made, patch: None });
        let is_undone = kinds(&undo(&view)) == [StepKind::Uncordon, StepKind::Unlock];
        assert_eq!(is_undone.then(|| is_cordon_unsure(&view, &node)), is_unsure, "{:?}", view.changes());
    }
}

#[test]
fn a_cordon_that_each_attempt_was_refused_is_nobodys() {
    let mut view = cordoning();
    for attempt in [1, 2] {
        tell(&mut view, RunChange::StepStarted { step: 1, attempt });
        view.record(1, &Change::Cordon("cp-1".into()), false);
        let outcome = Outcome::Failed(Report::new(FailureKind::Forbidden, "no right"));
        tell(&mut view, RunChange::StepEnded { step: 1, outcome, took_ms: 0 });
        assert_eq!(kinds(&undo(&view)), [StepKind::Unlock]);
    }
}

//! Tests for the undo plan and the leftovers of a roll.

use super::node::{cordoned, kinds, leftovers, started, undoing};
use crate::base::failure::FailureKind;
use crate::base::ids::NodeName;
use crate::base::version::Version;
use crate::health::upgrade::Upgrade;
use crate::run::change::PatchState;
use crate::run::kinds::Kind;
use crate::run::plan::StepKind as S;
use crate::run::progress::fixtures::{self, done, failed, run};
use crate::run::progress::{Outcome, RunState, RunView};
use crate::run::roll::{RollAction, RollGroup, RollOptions};
use crate::run::undo::patch::patch_outcomes;
use crate::run::undo::{UndoPlan, plan_undo, summarize_changes};
use std::time::Duration;

/// Returns a roll of the nodes `w1` to `w6`, whose steps have the indexes 0 to 5.
fn roll(action: RollAction) -> RunView {
    let nodes = ["w1", "w2", "w3", "w4", "w5", "w6"].map(|node| (node, RollGroup::Workers));
    fixtures::roll(RollOptions { action, ..RollOptions::default() }, &nodes, Vec::new())
}

/// Makes `child` the run of `w1`.
fn with_child(mut view: RunView, child: RunView) -> RunView {
    view.roll.as_mut().unwrap().node_runs[0].child = Some(Box::new(child));
    view
}

#[test]
fn only_an_unsettled_node_run_is_undone() {
    let child = || cordoned(Kind::Reboot, &[]);
    let of = |child| with_child(roll(RollAction::Reboot), child);
    let plan = plan_undo(&of(child()));
    let [step] = &plan.steps[..] else { panic!("{plan:?}") };

    assert_eq!(
        (step.kind, &step.node, step.timeout, step.may_skip),
        (S::NodeRun, &Some("w1".into()), Duration::from_mins(5), true)
    );
    assert_eq!(plan.remaining, [""; 0]);
    assert_eq!(summarize_changes(&of(child())), "w1 is cordoned");
    assert_eq!(
        leftovers(&of(child()), RunState::Failed),
        ["w1 is cordoned by this run: pitstop uncordon w1"]
    );
    assert_eq!(kinds(&plan_undo(&of(child().finished(RunState::Failed)))), [S::NodeRun]);

    for settled in [
        child().finished(RunState::Done),
        child().finished(RunState::Aborted),
        run(Kind::Reboot, &[S::Cordon]),
    ] {
        assert_eq!(plan_undo(&of(settled)), UndoPlan::default());
    }
}

#[test]
fn drained_nodes_are_uncordoned_until_their_undo_succeeds() {
    let drained = || roll(RollAction::DrainOnly).ran(0, done()).ran(1, done());
    let uncordoned = |view: &RunView| {
        let plan = plan_undo(view);
        assert!(plan.steps.iter().all(|step| step.kind == S::Uncordon) && plan.remaining.is_empty());
        assert_eq!(leftovers(view, RunState::Aborted).len(), plan.steps.len());
        plan.steps
            .iter()
            .filter_map(|step| step.node.as_ref().map(NodeName::as_str))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(uncordoned(&drained()), "w1 w2");

    let undo = |kind, outcome| undoing(drained(), &[kind]).ran(7, outcome);
    assert_eq!(uncordoned(&undo(S::Uncordon, done())), "w2");
    assert_eq!(uncordoned(&undo(S::Uncordon, failed(FailureKind::Timeout))), "w1 w2");
    assert_eq!(uncordoned(&undo(S::Uncordon, Outcome::skipped_by_user())), "w1 w2");
    assert_eq!(uncordoned(&undo(S::Uncordon, Outcome::not_needed("schedulable"))), "w2");
    assert_eq!(uncordoned(&undo(S::Restore, done())), "w1 w2");
    assert_eq!(leftovers(&drained(), RunState::Done), [""; 0]);
}

#[test]
fn reboots_and_commands_cannot_be_undone() {
    let plan = |action| plan_undo(&roll(action).ran(0, done()).ran(1, done()));
    let remaining = vec!["2 nodes rebooted; a reboot cannot be undone".to_owned()];
    assert_eq!(plan(RollAction::Reboot), UndoPlan { steps: Vec::new(), remaining });
    let command = plan(RollAction::Command("fix".to_owned())).remaining.concat();
    assert!(command.ends_with("pitstop roll w1 w2 --action command:fix"), "{command}");
}

#[test]
fn an_upgrade_names_the_nodes_that_it_has_changed() {
    let to = Version::parse_lenient("v1.35.0").unwrap();
    let upgrade = || roll(RollAction::Upgrade(Upgrade { to, reboots: false }));
    let child = || run(Kind::Reboot, &[S::Kubeadm, S::Kubelet]);
    for (view, expected) in [
        (with_child(upgrade(), child()), ""),
        (with_child(upgrade(), started(child(), 0)), "w1 may be partially upgraded"),
        (with_child(upgrade(), child().ran(0, done())), "w1 is partially upgraded"),
        (with_child(upgrade(), child().ran(0, done()).ran(1, done())), "w1 runs v1.35.0"),
        (
            with_child(upgrade(), child().ran(0, done()).ran(1, Outcome::skipped_by_user())),
            "w1 is partially upgraded",
        ),
        (upgrade().ran(0, done()).ran(1, done()), "w1, w2 run v1.35.0"),
    ] {
        let remaining = plan_undo(&view).remaining;
        assert_eq!(remaining.len(), usize::from(!expected.is_empty()), "{remaining:?}");
        assert!(remaining.concat().starts_with(expected), "{remaining:?}");
    }
}

#[test]
fn more_than_five_patched_nodes_are_counted() {
    for (count, nodes) in [(1, "w1"), (5, "w1, w2, w3, w4, w5"), (6, "6 nodes")] {
        let mut view = roll(RollAction::Reboot);
        for node_run in view.roll.as_mut().unwrap().node_runs.iter_mut().take(count) {
            node_run.patch = Some(PatchState::Succeeded);
        }
        assert_eq!(patch_outcomes(&view, RunState::Aborted), [PatchState::Succeeded.describe(nodes)]);
    }
}

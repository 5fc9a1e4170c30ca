//! Tables of exit codes, and tests of the warnings that a result carries.

use super::*;
use crate::base::time::Stamp;
use crate::health::gate::Verdict;
use crate::run::kinds::Kind;
use crate::run::plan::Step;
use crate::run::progress::fixtures::{done, failed, roll, run, warned};
use crate::run::progress::{Hold, RunChange, RunCommand};
use crate::run::roll::{ExcludedNode, Exclusion, RollGroup, RollOptions};
use StepKind as S;

const JOB: Attendance = Attendance::Job { is_scheduled: false };

fn reboot() -> RunView {
    run(Kind::Reboot, &[S::Preflight, S::Uncordon, S::Settle, S::Unlock])
}

fn workers(keep_going: bool, left_alone: Vec<ExcludedNode>) -> RunView {
    let nodes = [("w1", RollGroup::Workers), ("w2", RollGroup::Workers)];
    roll(RollOptions { keep_going, ..RollOptions::default() }, &nodes, left_alone)
}

fn skipping(reason: Exclusion) -> RunView {
    workers(false, vec![ExcludedNode::new(&"w3".into(), reason, "because")]).ran(0, done()).ran(1, done())
}

fn with_caveat(view: RunView, caveat: Caveat) -> RunView {
    view.with(RunChange::StepEnded { step: 0, outcome: done(), took_ms: 0, caveat: Some(caveat) })
}

fn not_ready() -> Caveat {
    Caveat::ReplacementsNotReady { count: 1, first: "shop/web".to_owned() }
}

fn tainted() -> Caveat {
    Caveat::Tainted { node: "w1".into(), taints: vec!["bad:NoSchedule".to_owned()] }
}

fn alarm() -> RunChange {
    Hold::Probes("too many errors".to_owned()).at(0)
}

fn resumed() -> RunChange {
    RunChange::Resumed { by: "ann".to_owned(), confirmed: "flag".to_owned(), aborts: false, view: None }
}

#[test]
fn a_completed_run_exits_alike_with_yes_and_in_a_job() {
    let canary = Hold::Canary { node: "w1".into(), is_clean: true };
    let passed =
        |name: GateId| RunChange::GateRead { step: 1, gate: name.gate(Verdict::Passed, "", Stamp(0)) };
    let last_warned =
        || workers(false, Vec::new()).ran_at(1, 0, done()).ran_at(2, 1, warned()).with(resumed());
    let first_warned = |keep_going| workers(keep_going, Vec::new()).ran_at(1, 0, warned());
    // The columns are the codes for a user and for an unattended run, and whether the result is clean.
    let table = vec![
        (reboot(), 0, 0, true),
        (reboot().ran(3, warned()), 0, 2, false),
        (reboot().ran(0, warned()).decided(RunCommand::Confirm(1)), 0, 0, false),
        (reboot().ran(0, warned()).decided(RunCommand::Skip), 0, 2, false),
        (reboot().ran(0, warned()).with(resumed()), 0, 0, false),
        (reboot().ran(1, warned()).decided(RunCommand::Confirm(2)), 0, 2, false),
        (reboot().ran(2, warned()).decided(RunCommand::Automatic), 0, 2, false),
        (reboot().with(alarm()).ran(3, done()), 0, 2, false),
        (reboot().with(alarm()).decided(RunCommand::Retry), 0, 0, true),
        (reboot().with(canary.at(0)), 0, 0, true),
        (skipping(Exclusion::OutOfService), 2, 2, false),
        (skipping(Exclusion::Label), 0, 0, true),
        (skipping(Exclusion::Platform), 0, 0, true),
        (first_warned(false).ran_at(2, 1, done()), 0, 2, false),
        (first_warned(false).decided(RunCommand::Confirm(1)).ran_at(2, 1, done()), 0, 0, false),
        (first_warned(true).with(resumed()).ran_at(2, 1, done()), 0, 2, false),
        (last_warned(), 0, 2, false),
        (last_warned().with(passed(GateId::Applications)), 0, 2, false),
        (last_warned().with(passed(GateId::Applications)).with(passed(GateId::LastCheck)), 0, 0, false),
        (last_warned().with(passed(GateId::LastCheck)).with(passed(GateId::Steady)), 0, 2, false),
        (run(Kind::Drain, &[S::Predict, S::Drain]).ran(0, warned()), 0, 2, false),
        (run(Kind::Drain, &[S::Predict, S::Drain]).ran(0, warned()).ran(1, done()), 0, 0, false),
        (run(Kind::Drain, &[S::Drain]).ran(0, warned()), 0, 0, false),
        (with_caveat(run(Kind::Drain, &[S::Drain]), not_ready()), 0, 0, false),
        (
            with_caveat(run(Kind::Drain, &[S::Drain, S::WorkloadRecovery]), not_ready()).ran(1, done()),
            0,
            0,
            true,
        ),
        (with_caveat(run(Kind::Reboot, &[S::Drain]), not_ready()), 0, 0, true),
    ];

    for (row, (view, of_user, unattended, is_clean)) in table.into_iter().enumerate() {
        let result = RunResult::of(&view.finished(RunState::Done));
        for departure in [Departure::Ended, Departure::Signal, Departure::Unanswered(StopCause::Problem)] {
            let codes =
                [Attendance::User, Attendance::Flag, JOB].map(|who| result.exit(who, departure).code());
            assert_eq!(
                (codes, result.is_clean()),
                ([of_user, unattended, unattended], is_clean),
                "row {row}"
            );
        }
    }

    let left = RunChange::Finished {
        state: RunState::Done,
        left: vec!["a taint".to_owned()],
        open: Vec::new(),
        goal: None,
        outages: None,
    };
    assert!(!RunResult::of(&reboot().with(left)).is_clean());
}

#[test]
fn every_other_ending() {
    use Departure::{Ended, EndedAbort, Signal, TakeoverFailed, Unanswered};
    use RunState::{Aborted, Failed, Interrupted};

    let departures = [
        Ended,
        EndedAbort,
        Signal,
        TakeoverFailed,
        Unanswered(StopCause::Window),
        Unanswered(StopCause::Problem),
    ];

    let undo = RunChange::Undoing { steps: vec![Step::new(S::Uncordon, "", "")] };
    let canary = || Hold::Canary { node: "w1".into(), is_clean: true }.at(0);
    let fails = |kind| reboot().ran(0, failed(kind));
    let mut of_earlier_version = reboot();
    of_earlier_version.held = Some("stored".to_owned());

    // The codes of `--yes` and then those of a Job, for each departure.
    let table = [
        (reboot(), Interrupted, [3, 3, 130, 3, 3, 3], [0, 0, 75, 0, 0, 2]),
        (reboot().with(canary()).ran(0, done()), Interrupted, [2, 2, 130, 2, 2, 2], [0, 0, 75, 0, 0, 2]),
        (of_earlier_version, Interrupted, [2, 2, 130, 2, 2, 2], [0, 0, 75, 0, 0, 2]),
        (reboot().ran(0, warned()), Interrupted, [2, 2, 130, 2, 2, 2], [0, 0, 75, 0, 2, 2]),
        (fails(FailureKind::Denied), Failed, [2; 6], [2, 2, 75, 1, 2, 2]),
        (fails(FailureKind::Cancelled), Failed, [3; 6], [2, 2, 75, 1, 2, 2]),
        (fails(FailureKind::Timeout), Failed, [1; 6], [2, 2, 75, 1, 2, 2]),
        (reboot(), Failed, [1; 6], [2, 2, 75, 1, 0, 2]),
        (reboot(), Aborted, [3, 0, 3, 3, 3, 3], [0, 0, 0, 0, 0, 2]),
        (reboot().with(undo).ran(4, failed(FailureKind::Denied)), Aborted, [1; 6], [2; 6]),
    ];

    for (row, (view, state, of_yes, of_job)) in table.into_iter().enumerate() {
        let result = RunResult::of(&view.finished(state));
        let codes = |who| departures.map(|departure| result.exit(who, departure).code());
        assert_eq!((codes(Attendance::Flag), codes(JOB)), (of_yes, of_job), "row {row}");
        assert!(!result.is_clean());
    }
}

#[test]
fn the_headline_has_the_first_warning() {
    let table = [
        (reboot().ran(1, done()), "w1 is Ready and schedulable"),
        (
            reboot().ran(2, warned()).with(alarm()),
            "w1 is Ready, but final check finished with a warning: look",
        ),
        (reboot().with(alarm()), "w1 is Ready, but too many errors"),
        (
            skipping(Exclusion::Windows).ran(0, warned()),
            "2 nodes are Ready, but w1 finished with a warning: look (and 1 more warning)",
        ),
        (skipping(Exclusion::Windows), "2 nodes are Ready, but w3 was skipped: because"),
        (
            with_caveat(run(Kind::Drain, &[S::Drain]), not_ready()),
            "w1 is drained and remains cordoned, but 1 pod has no Ready replacement yet",
        ),
        (
            with_caveat(run(Kind::Uncordon, &[S::Uncordon]), tainted()),
            "w1 is uncordoned, but taint bad:NoSchedule still blocks scheduling on w1",
        ),
        (with_caveat(run(Kind::Reboot, &[S::Uncordon]), tainted()), "w1 is Ready"),
    ];

    for (view, expected) in table {
        let result = RunResult::of(&view.finished(RunState::Done));
        assert_eq!(result.headline(), expected);
        assert_eq!(result.summary(), expected.split(", but ").next().unwrap());
    }
}

#[test]
fn only_a_warning_after_a_node_outlasts_its_run() {
    let node = |outcome| workers(false, Vec::new()).ran(0, outcome);
    for (view, problem, is_after_node) in [
        (reboot().ran(0, warned()), Some("preflight finished with a warning: look"), false),
        (reboot().ran(2, warned()), Some("final check finished with a warning: look"), true),
        (node(warned()), Some("w1 finished with a warning: look"), true),
        (node(failed(FailureKind::Timeout)), Some("broken"), false),
        (skipping(Exclusion::Windows), None, false),
    ] {
        let result = RunResult::of(&view.finished(RunState::Interrupted));
        assert_eq!(
            (result.problem(), result.warning_after_node()),
            (problem, problem.filter(|_| is_after_node))
        );
    }
}

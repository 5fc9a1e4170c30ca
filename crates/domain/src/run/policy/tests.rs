//! Tables of the policy's decisions. Those of the state machines list every combination of their inputs.

use super::*;
use crate::base::failure::FailureKind;
use crate::base::time::Stamp;
use crate::base::version::Version;
use crate::health::upgrade::Upgrade;
use crate::run::config::ConfirmMode;
use crate::run::progress::fixtures::{done, failed, roll, run, warned};
use crate::run::progress::{Hold, RunChange, RunCommand};
use crate::run::roll::{Brake, RollAction, RollGroup, RollOptions};
use crate::run::window::{ClockMoment, WindowState};
use StepKind as S;
use std::time::Duration;

const USER: Attendance = Attendance::User;
const FLAG: Attendance = Attendance::Flag;
const JOB: Attendance = Attendance::Job { is_scheduled: false };
const NIGHTLY: Attendance = Attendance::Job { is_scheduled: true };
const MODES: [Mode; 3] = [Mode::Automatic, Mode::Stepwise, Mode::Paused];
const CLOSED: WindowState = WindowState::Closed { closed: None, opens: None };

fn control(who: Attendance, kind: Kind, mode: Mode) -> Control {
    Control::new(who, kind, Role::Standalone, ConfirmMode::Actions, mode)
}

fn node_control(who: Attendance, kind: Kind, mode: Mode) -> Control {
    Control::new(who, kind, Role::Node, ConfirmMode::Actions, mode)
}

/// Records a warning, and returns to the mode from before it.
fn after_warning(mut control: Control) -> Control {
    if control.warn(S::Backup) {
        control.apply(Trigger::Abandoned);
    }
    control
}

fn undoing(mut control: Control) -> Control {
    control.begin_undo();
    control
}

/// Formats one answer per item, as `x` for yes and `.` for no.
fn marks<T: Copy>(items: &[T], is_marked: impl Fn(T) -> bool) -> String {
    items.iter().map(|item| if is_marked(*item) { 'x' } else { '.' }).collect()
}

#[test]
fn every_transition_of_the_mode() {
    use Trigger as T;

    // Each group has the modes that follow Automatic, Stepwise and Paused. The groups are: a reboot, the same
    // after a warning, a reboot in a Job, the same after a warning, and a drain.
    let table = [
        (T::Automatic, "AAA AAA AAA AAA AAA"),
        (T::Confirmed, "ASS ASS AAA AAA ASS"),
        (T::NodeConfirmed, "ASS ASS ASS ASS ASS"),
        (T::Skipped, "ASP ASP AAP ASP ASP"),
        (T::Decided, "ASP ASP AAP AAP ASP"),
        (T::Paused, "PPP PPP PPP PPP PPP"),
        (T::Unpaused, "ASA ASS ASA ASS ASA"),
        (T::Stopped, "SSP SSP SSP SSP SSP"),
        (T::Held, "SSP SSP SSP SSP PPP"),
        (T::Aborted, "SSS SSS SSS SSS SSS"),
        (T::Abandoned, "AAA AAA AAA AAA AAA"),
    ];

    for (trigger, expected) in table {
        for (person, job) in [(USER, JOB), (FLAG, NIGHTLY)] {
            let group = |who, kind, has_warning: bool| -> String {
                let next = |mode| {
                    let before = control(who, kind, mode);
                    let mut control = if has_warning { after_warning(before) } else { before };
                    control.apply(trigger);
                    assert_eq!(control.is_automatic(), control.mode() == Mode::Automatic);
                    assert_eq!(control.is_paused(), control.mode() == Mode::Paused);
                    format!("{:?}", control.mode()).remove(0)
                };
                MODES.into_iter().map(next).collect()
            };

            let groups = [
                group(person, Kind::Reboot, false),
                group(person, Kind::Reboot, true),
                group(job, Kind::Reboot, false),
                group(job, Kind::Reboot, true),
                group(person, Kind::Drain, false),
            ];
            assert_eq!(groups.join(" "), expected, "{trigger:?}");
        }

        let mut drain = after_warning(control(USER, Kind::Drain, Mode::Stepwise));
        drain.apply(trigger);
        drain.apply(T::Aborted);
        let is_passed = matches!(trigger, T::Automatic | T::Confirmed);
        assert_eq!(drain.needs_confirmation(S::Cordon, false), !is_passed, "{trigger:?}");
    }
}

#[test]
fn initial_modes() {
    let who = [USER, FLAG, JOB];
    assert_eq!(marks(&who, |who| Mode::initial(who, Kind::Reboot) == Mode::Automatic), "..x");
    assert_eq!(marks(&who, |who| Mode::initial(who, Kind::Roll) == Mode::Automatic), ".xx");
    assert_eq!(marks(&who, |who| Mode::of_abort(who) == Mode::Automatic), ".xx");
    let stays_paused = |who, view: &RunView| {
        let mut control = control(who, view.kind, Mode::Automatic);
        control.restore_pause(view);
        control.is_paused()
    };
    let reboot = run(Kind::Reboot, &[S::Cordon]);
    assert_eq!(marks(&who, |who| stays_paused(who, &reboot)), "...");
    assert_eq!(marks(&who, |who| stays_paused(who, &reboot.clone().decided(RunCommand::Pause))), "..x");
    assert_eq!(marks(&who, |who| stays_paused(who, &workers().decided(RunCommand::PauseAfterNode))), "...");
}

#[test]
fn steps_that_wait_for_a_confirmation() {
    // A check, the lock, a change that is no action, an action, a wait and a manual step.
    let steps = [S::Verify, S::Lock, S::Unlock, S::Cordon, S::Back, S::ByHand];
    let stepwise = |who, kind| control(who, kind, Mode::Stepwise);
    let every_step = |who, role| Control::new(who, Kind::Reboot, role, ConfirmMode::Steps, Mode::Stepwise);
    let table = [
        (stepwise(USER, Kind::Reboot), false, "...x.x"),
        (stepwise(USER, Kind::Reboot), true, "xxxx.x"),
        (after_warning(stepwise(USER, Kind::Reboot)), false, "..xx.x"),
        (every_step(USER, Role::Standalone), false, "xxxx.x"),
        (stepwise(FLAG, Kind::Reboot), false, "xxxx.x"),
        (every_step(JOB, Role::Standalone), false, "...x.x"),
        (stepwise(FLAG, Kind::Drain), true, ".....x"),
        (after_warning(stepwise(USER, Kind::Drain)), false, ".xxx.x"),
        (node_control(USER, Kind::Drain, Mode::Stepwise), false, "...x.x"),
        (undoing(after_warning(stepwise(USER, Kind::Reboot))), true, ".....x"),
        (undoing(every_step(USER, Role::Standalone)), false, "xxxx.x"),
        (undoing(every_step(USER, Role::Node)), false, ".....x"),
        (after_warning(control(USER, Kind::Reboot, Mode::Automatic)), true, ".....x"),
        (control(USER, Kind::Drain, Mode::Paused), false, "xxxx.x"),
    ];

    for (control, is_held, expected) in table {
        assert_eq!(marks(&steps, |step| control.needs_confirmation(step, is_held)), expected, "{control:?}");
    }
    assert!(undoing(stepwise(USER, Kind::Drain)).is_undoing() && !stepwise(USER, Kind::Drain).is_undoing());
}

#[test]
fn every_warning_rule() {
    use WarningRule::{Finding, Holds, Shown};

    let roll = [(S::Untaint, Shown), (S::NodeRun, Finding), (S::Components, Finding)];
    for (kind, step) in Kind::ALL.iter().flat_map(|kind| StepKind::ALL.map(|step| (*kind, step))) {
        for who in [USER, FLAG, JOB, NIGHTLY] {
            let (default, exceptions) = if kind == Kind::Roll {
                (Holds, [&roll[..], &[(S::Predict, if who == USER { Holds } else { Shown })]].concat())
            } else if kind == Kind::Drain {
                assert_eq!(warning_rule(kind, Role::Node, step, who), Holds);
                (
                    Shown,
                    vec![
                        (S::WorkloadRecovery, Finding),
                        (S::Predict, if who.is_job() { Holds } else { Finding }),
                    ],
                )
            } else {
                (if kind.rules().confirms_each_step { Holds } else { Shown }, Vec::new())
            };
            let expected = exceptions.iter().find(|it| it.0 == step).map_or(default, |it| it.1);
            assert_eq!(warning_rule(kind, Role::Standalone, step, who), expected, "{kind} {step:?} {who:?}");

            for mode in MODES {
                let mut control = control(who, kind, mode);
                let holds = expected == Holds && mode == Mode::Automatic;
                assert_eq!(
                    (control.warn(step), control.mode()),
                    (holds, if holds { Mode::Stepwise } else { mode })
                );
            }
        }
    }
}

#[test]
fn steps_that_the_window_and_the_probes_can_hold() {
    // Before and after a reboot was requested: an action, then a cleanup step.
    let steps = [(S::Drain, false), (S::Uncordon, false), (S::Drain, true), (S::Uncordon, true)];
    for (control, expected) in [
        (control(USER, Kind::Reboot, Mode::Stepwise), "...."),
        (control(USER, Kind::Reboot, Mode::Automatic), "xxxx"),
        (control(FLAG, Kind::Reboot, Mode::Stepwise), "xxxx"),
        (undoing(control(FLAG, Kind::Reboot, Mode::Stepwise)), "...."),
        (control(FLAG, Kind::Uncordon, Mode::Stepwise), "...."),
        (control(JOB, Kind::Reboot, Mode::Automatic), "x..."),
        (control(JOB, Kind::Roll, Mode::Automatic), "x.x."),
    ] {
        assert_eq!(marks(&steps, |(step, is_committed)| control.obeys_window(step, is_committed)), expected);
    }

    let steps = [S::Verify, S::Cordon, S::Back, S::Settle, S::Unlock];
    for (control, expected) in [
        (control(USER, Kind::Reboot, Mode::Automatic), "xx..."),
        (control(USER, Kind::Drain, Mode::Automatic), ".x..."),
        (undoing(control(USER, Kind::Reboot, Mode::Automatic)), "....."),
    ] {
        assert_eq!(marks(&steps, |step| control.obeys_probes(step)), expected);
    }

    let runs = [
        control(USER, Kind::Drain, Mode::Stepwise),
        node_control(USER, Kind::Reboot, Mode::Stepwise),
        control(USER, Kind::Reboot, Mode::Stepwise),
        control(FLAG, Kind::Drain, Mode::Stepwise),
    ];
    assert_eq!(marks(&runs, |control| control.is_confirmed_as_a_whole()), "xx..");
}

fn reboot() -> RunView {
    run(Kind::Reboot, &[S::Lock, S::Cordon, S::Reboot, S::Uncordon, S::Settle, S::Unlock])
}

/// Returns a reboot whose first `count` steps have succeeded.
fn reboot_after(count: usize) -> RunView {
    let view = (0..count).fold(reboot(), |view, step| view.ran(step, done()));
    if count > 2 { view.with(RunChange::RequestSent { step: 2, is_withdrawn: false }) } else { view }
}

fn workers() -> RunView {
    roll(RollOptions::default(), &[("w1", RollGroup::Workers), ("w2", RollGroup::Workers)], Vec::new())
}

fn braked(brake: Brake, state: RunState) -> RunView {
    let next = Some(1).filter(|_| brake == Brake::Approval);
    workers()
        .with(RunChange::Paced { text: "braked".to_owned(), until: None, next, brake: Some(brake) })
        .in_state(state)
}

fn alarm() -> RunChange {
    Hold::Probes("too many errors".to_owned()).at(0)
}

fn closed_window(view: RunView) -> RunView {
    view.with(RunChange::Window { opening: CLOSED }).with(Hold::WindowClosed(CLOSED).at(0))
}

#[test]
fn what_yes_does_at_a_stop() {
    let waiting = |view: RunView| view.in_state(RunState::Waiting);
    let drain = |step| run(Kind::Drain, &[step, S::Cordon]).ran(0, warned());
    let mut node_run = drain(S::Drain);
    node_run.parent = Some("roll".into());

    let table = [
        (reboot().in_state(RunState::Running), None),
        (reboot().finished(RunState::Failed), None),
        (waiting(reboot_after(1)), Some(Next::Confirm(1))),
        (reboot_after(1).in_state(RunState::Paused), Some(Next::Confirm(1))),
        (reboot().ran(0, failed(FailureKind::Denied)).in_state(RunState::Failed), Some(Next::Leave)),
        (waiting(reboot().ran(0, warned())), Some(Next::Leave)),
        (waiting(reboot_after(1).with(alarm())), Some(Next::Leave)),
        (waiting(reboot_after(3).ran(3, warned()).with(alarm())), Some(Next::Confirm(4))),
        (waiting(closed_window(reboot_after(5))), Some(Next::Leave)),
        (waiting(reboot_after(5).with(RunChange::Window { opening: CLOSED })), Some(Next::Confirm(5))),
        (waiting(drain(S::Predict)), Some(Next::Leave)),
        (waiting(drain(S::Drain)), Some(Next::Confirm(1))),
        (waiting(node_run), Some(Next::Leave)),
        (braked(Brake::Approval, RunState::Waiting), Some(Next::Wait)),
    ];

    for (row, (view, expected)) in table.into_iter().enumerate() {
        assert_eq!(next(&view, FLAG), expected, "row {row}");
        assert_eq!(next(&view, USER), expected.and(view.current()).map(Next::Ask), "row {row}");
        assert_eq!(next(&view, JOB), expected.and(Some(Next::Wait)), "row {row}");
    }
}

#[test]
fn an_abandoned_job_returns_its_node_to_service_if_it_can() {
    use Abandoned::{Complete, Leave, Undo};

    let waiting = control(JOB, Kind::Reboot, Mode::Stepwise);
    let paused = control(JOB, Kind::Reboot, Mode::Paused);
    // The columns are: before the cordon, after the cordon, after the reboot, and after the uncordon.
    let table = [
        (waiting, false, [Leave, Undo, Leave, Complete]),
        (paused, false, [Leave, Undo, Complete, Complete]),
        (after_warning(paused), false, [Leave, Undo, Leave, Complete]),
        (paused, true, [Leave, Undo, Leave, Leave]),
        (control(FLAG, Kind::Reboot, Mode::Paused), false, [Leave; 4]),
        (control(JOB, Kind::Drain, Mode::Paused), false, [Leave; 4]),
        (node_control(JOB, Kind::Reboot, Mode::Paused), false, [Leave; 4]),
    ];

    for (control, has_failed, expected) in table {
        assert_eq!(
            [1, 2, 3, 4].map(|count| control.when_abandoned(&reboot_after(count), has_failed)),
            expected
        );
    }

    let paused = reboot_after(3).in_state(RunState::Paused);
    let upgrade = run(Kind::Reboot, &[S::Kubeadm]);
    for (view, expected) in [
        (reboot_after(2), Undo),
        (upgrade.clone(), Undo),
        (upgrade.ran(0, failed(FailureKind::Refused)), Leave),
        (reboot_after(3).in_state(RunState::Waiting), Leave),
        (paused.clone().with(alarm()), Leave),
        (paused, Complete),
    ] {
        assert_eq!([JOB, FLAG].map(|who| when_node_abandoned(&view, who)), [expected, Leave]);
        assert_eq!(view.can_be_postponed(), expected == Undo);
    }

    let drained = run(Kind::Drain, &[S::Components]);
    assert!(drained.can_be_postponed() && !drained.ran(0, warned()).can_be_postponed());
}

/// Returns every combination of `N` booleans.
fn combinations<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1_usize << N).map(|bits| std::array::from_fn(|bit| bits >> bit & 1 == 1))
}

#[test]
fn every_stop_of_a_node() {
    for who in [USER, FLAG, JOB] {
        for flags in combinations() {
            let [may_postpone, can_be_postponed, affects_all_nodes, is_abandoned, has_failed, keeps_going] =
                flags;
            let expected = match (who, flags) {
                (FLAG | JOB, [true, true, false, ..]) => NodeAction::Postpone,
                (_, [_, _, _, true, _, _] | [.., true, true]) => NodeAction::Leave,
                _ => NodeAction::Hold,
            };

            let stop = NodeStop {
                who,
                has_failed,
                may_postpone,
                can_be_postponed,
                affects_all_nodes,
                keeps_going,
                is_abandoned,
            };
            assert_eq!(stop.action(), expected, "{stop:?}");
        }
    }
}

#[test]
fn every_status_of_a_roll() {
    use RollPhase::{Aborting, HandingOver, Servicing};

    for (who, phase) in
        [USER, FLAG, JOB].into_iter().flat_map(|who| [Servicing, HandingOver, Aborting].map(|it| (who, it)))
    {
        for flags in combinations() {
            let [
                has_active_nodes,
                has_queued_nodes,
                has_failed_nodes,
                keeps_going,
                is_abandoned,
                awaits_decision,
            ] = flags;

            let status = RollStatus {
                who,
                phase,
                has_active_nodes,
                has_queued_nodes,
                has_failed_nodes,
                keeps_going,
                is_abandoned,
                awaits_decision,
            };

            let ending = match (who, phase, flags) {
                (_, _, [true, ..]) => None,
                (_, Aborting, _) => Some(RollEnding::Aborted),
                (_, _, [_, _, true, false, ..]) => Some(RollEnding::Failed),
                (_, _, [_, false, true, ..]) => Some(RollEnding::CompletedWithFailures),
                (_, _, [_, false, ..]) => Some(RollEnding::Completed),
                (_, HandingOver, _) | (JOB, _, [.., true, _]) | (_, _, [.., true, true]) => {
                    Some(RollEnding::Interrupted)
                }
                _ => None,
            };

            let starts_none = matches!(
                (who, phase, flags),
                (_, Aborting | HandingOver, _) | (_, _, [_, _, true, false, ..]) | (JOB, _, [.., true, _])
            );
            assert_eq!((status.ending(), status.may_start_nodes()), (ending, !starts_none), "{status:?}");
        }
    }
}

#[test]
fn an_upgrade_keeps_going_only_after_its_control_plane() {
    let upgrade =
        RollAction::Upgrade(Upgrade { to: Version::parse_lenient("v1.35.0").unwrap(), reboots: false });
    let nodes = [("cp", RollGroup::ControlPlane), ("w1", RollGroup::Workers)];
    let view = |action, keep_going| {
        roll(RollOptions { action, keep_going, ..RollOptions::default() }, &nodes, Vec::new())
    };
    assert!(keeps_going(&view(RollAction::Reboot, true)) && !keeps_going(&view(RollAction::Reboot, false)));
    assert!(!keeps_going(&view(upgrade.clone(), true)) && keeps_going(&view(upgrade, true).ran(0, done())));
    assert!(!keeps_going(&reboot()));
}

#[test]
fn why_a_job_has_stopped() {
    use StopCause as C;

    let waiting = |view: RunView| view.in_state(RunState::Waiting);
    let fails = |view: RunView, step| view.ran(step, failed(FailureKind::Timeout)).in_state(RunState::Failed);
    let locked = run(Kind::Reboot, &[S::Lock, S::Backup, S::Predict, S::Cordon]).ran(0, done());
    let table = [
        (reboot(), None),
        (closed_window(reboot()), None),
        (fails(reboot(), 0).finished(RunState::Failed), None),
        (fails(reboot(), 0), Some((C::Refusal, "acquire lock of w1 failed: broken"))),
        (fails(locked.clone(), 1), Some((C::Refusal, "snapshot of w1 failed: broken"))),
        (fails(locked.clone().ran(1, done()), 2), Some((C::Problem, "forecast drain of w1 failed: broken"))),
        (waiting(locked.with(alarm())), Some((C::Problem, "too many errors"))),
        (waiting(run(Kind::Drain, &[S::Cordon, S::Drain]).ran(0, warned())), Some((C::Problem, "waiting"))),
        (waiting(closed_window(reboot_after(2))), Some((C::Window, &*CLOSED.describe()))),
        (reboot().decided(RunCommand::Pause).in_state(RunState::Paused), Some((C::Person, "paused by ann"))),
        (braked(Brake::Approval, RunState::Waiting), Some((C::Person, "braked"))),
        (braked(Brake::Paused, RunState::Running), Some((C::Brake, "braked"))),
        (braked(Brake::Paused, RunState::Waiting).with(alarm()), Some((C::Brake, "braked"))),
    ]
    .map(|(view, expected)| (view, expected.map(|(cause, reason)| (cause, reason.to_owned()))));

    for (view, expected) in table {
        assert_eq!(Stop::detect(&view, None, Stamp(0)).map(|stop| (stop.cause, stop.reason)), expected);
    }

    let earlier = |cause| Some(Stop { cause, reason: "earlier".to_owned(), since: Stamp(1) });
    let window = waiting(closed_window(reboot_after(2)));
    let problem = waiting(reboot_after(2).with(alarm()));
    for (view, previous, expected) in [
        (&window, C::Problem, (C::Problem, 1, true)),
        (&window, C::Person, (C::Window, 2, false)),
        (&problem, C::Problem, (C::Problem, 1, false)),
    ] {
        let stop = Stop::detect(view, earlier(previous), Stamp(2)).unwrap();
        assert_eq!((stop.cause, stop.since.0, stop.reason == "earlier"), expected);
    }
}

#[test]
fn how_long_a_job_waits() {
    use StopCause as C;

    let closes = WindowState::Open(ClockMoment { at: Stamp(40), clock: String::new() });
    for (who, window, expected) in [
        (JOB, WindowState::Always, [0, 0, 100, 100, 100]),
        (NIGHTLY, WindowState::Always, [0, 0, 0, 100, 100]),
        (JOB, closes, [0, 0, 40, 40, 40]),
        (JOB, CLOSED, [0; 5]),
    ] {
        let deadline = |cause| {
            Stop { cause, reason: String::new(), since: Stamp(0) }
                .deadline(who, Duration::from_millis(100), &window)
                .0
        };
        assert_eq!([C::Window, C::Refusal, C::Brake, C::Person, C::Problem].map(deadline), expected);
    }
}

#[test]
fn resume_is_described_by_what_it_does() {
    let resume = RunCommand::Resume { accept: std::collections::BTreeMap::new() };
    let approval = braked(Brake::Approval, RunState::Waiting);
    let waiting = reboot_after(1).in_state(RunState::Waiting);
    let table = [
        (
            &approval,
            &resume,
            "approve",
            "control-plane node w2 is approved, and the run continues with \"Reboot w2\"",
        ),
        (&approval, &RunCommand::Pause, "pause", "the roll pauses after the current node"),
        (&waiting, &resume, "recheck", "the run rechecks what stopped it, and continues if that is resolved"),
        (&waiting.clone().decided(RunCommand::Pause), &resume, "resume", "the run continues"),
        (&reboot(), &resume, "resume", "the run continues"),
        (
            &waiting.clone().in_state(RunState::Failed),
            &resume,
            "retry",
            "the run retries \"Cordon w1\" and continues",
        ),
        (&waiting, &RunCommand::Confirm(1), "confirm", "the run continues with \"Cordon w1\""),
        (&waiting, &RunCommand::Skip, "skip", "the run skips cordon and continues"),
        (&waiting, &RunCommand::Pause, "pause", "the run pauses after the current step"),
        (&waiting, &RunCommand::Abort, "undo", "the run stops and undoes its changes"),
    ];

    for (view, command, verb, description) in table {
        let effect = effect(view, command);
        assert_eq!((effect.verb(), effect.describe(view).as_str()), (verb, description));
    }
}

//! The invariants that depend on what a case asks for: every front end refuses the same requests, and
//! completes the safe ones.

use crate::case::{
    Case, Cluster, Distribution, Fault, FrontEnd, Invocation, Meanwhile, Mess, ScheduledFault, Trigger, User,
};
use crate::harness::play::{Played, play};
use pitstop::domain::StepKind;
use pitstop_testkit::history::Entry;
use pitstop_testkit::history::Fact;
use pitstop_testkit::invariants::Violation;
use std::time::Duration;

/// One of these steps follows a preflight that has passed.
const AFTER_PREFLIGHT: [StepKind; 2] = [StepKind::Backup, StepKind::Predict];

fn has_started(played: &Played) -> bool {
    AFTER_PREFLIGHT.iter().any(|step| played.reached.contains(&format!("step {step:?}")))
}

pub fn check(case: &Case, played: &Played) -> Option<Violation> {
    let violation = |class: &str, detail: &str| Violation {
        at: Duration::ZERO,
        class: class.into(),
        detail: detail.into(),
    };
    if case.cluster.mess == Some(Mess::BrokenSafeguard) && has_started(played) {
        return Some(violation("admission/safeguard", "a run has started without one of its safeguards"));
    }

    let has_fault = played.reached.iter().any(|item| item.starts_with("fault "));
    let alarm = played.history.iter().find_map(|entry| match &entry.fact {
        Fact::Screen(screen) => screen.banner.as_deref(),
        _ => None,
    });
    if let Some(alarm) = alarm
        && !has_fault
        && is_calm(case, played)
    {
        return Some(violation("screen/false-alarm", alarm));
    }

    if let Some(code) = exit_after_harmless_change(case, played).filter(|code| *code != 0) {
        return Some(violation("progress/repeated", &format!("the repeated command exits {code}")));
    }

    let is_complete = played
        .history
        .iter()
        .any(|entry| matches!(&entry.fact, Fact::Reported { process: 0, report } if report.is_complete));
    (must_complete(case) && !has_fault && !is_complete)
        .then(|| violation("progress/incomplete", "a safe run without a fault has not completed"))
}

/// Returns the exit code of a command that was repeated after a change which leaves the cluster healthy.
fn exit_after_harmless_change(case: &Case, played: &Played) -> Option<u8> {
    let second = case.processes.get(1).filter(|it| it.command == "repeat")?;
    // The result of an interrupted command is unknown, and a roll stops if its node is taken from it.
    let is_roll = case.processes[0].command.starts_with("roll");
    let is_harmless = match second.meanwhile? {
        Meanwhile::EditCommand | Meanwhile::AddFlag | Meanwhile::AddNode => true,
        Meanwhile::Uncordon | Meanwhile::NewAddress => !is_roll,
        Meanwhile::Reboot | Meanwhile::Replace | Meanwhile::AddCheck => false,
    };
    played.history.iter().find_map(|entry| match entry.fact {
        Fact::Exited { process: 1, code } if is_harmless => Some(code),
        _ => None,
    })
}

/// Returns whether one run services a healthy cluster that can spare a node, and is not cut short.
fn is_calm(case: &Case, played: &Played) -> bool {
    let cluster = &case.cluster;
    let is_cut_short = |entry: &Entry| match &entry.fact {
        Fact::Skipped { .. } => true,
        Fact::Reported { report, .. } => !report.is_complete,
        _ => false,
    };

    let has_spare = if case.processes[0].command.contains("cp-") {
        cluster.control_planes > 2
    } else {
        cluster.workers > 1
    };
    case.processes.len() == 1
        && has_spare
        && cluster.mess.is_none()
        && !cluster.is_busy
        && cluster.owner.is_none()
        && cluster.autoscaler.is_none()
        && cluster.distribution == Distribution::Kubeadm
        && !played.history.iter().any(is_cut_short)
}

/// Returns whether the first request is safe, and nothing but a fault could stop it.
fn must_complete(case: &Case) -> bool {
    let first = &case.processes[0];
    let cluster = &case.cluster;
    let is_safe = match cluster.mess {
        Some(Mess::BrokenSafeguard | Mess::CrashingScheduler) => false,
        // In memory, their API servers cannot be probed, and no pod vouches for them.
        _ => cluster.distribution == Distribution::Kubeadm || cluster.control_planes == 1,
    };
    // A user may abort, a Job may hand over, and the awaited pods never finish.
    is_safe
        && cluster.autoscaler.as_ref().is_none_or(|it| it.lets_drain_finish(cluster.surges))
        && !cluster.data.is_some_and(crate::local_data::LocalData::stops_drain)
        && first.front_end == FrontEnd::Yes
        && !first.command.contains("--wait-for-pods")
        && case.processes.iter().all(|it| !it.overlaps)
}

#[test]
fn every_front_end_admits_and_refuses_the_same_requests() {
    let requests = [
        ("reboot cp-2", None, true),
        ("reboot cp-2", Some(Mess::BrokenSafeguard), false),
        ("reboot cp-2", Some(Mess::CrashingScheduler), false),
        ("reboot cp-1", Some(Mess::CrashingScheduler), true),
        ("reboot worker-1", Some(Mess::CrashingScheduler), false),
        ("reboot worker-1", Some(Mess::DeadWorker), true),
        ("reboot worker-3", Some(Mess::DeadWorker), false),
        ("roll worker-1 worker-2", Some(Mess::OldCordon), true),
        ("roll worker-1 worker-2", Some(Mess::BrokenSafeguard), false),
        ("drain worker-1", Some(Mess::BrokenSafeguard), false),
    ];

    let stop = AFTER_PREFLIGHT.map(|step| ScheduledFault {
        at: Trigger::Step(step, 1),
        after_ms: 0,
        fault: Fault::Interrupt,
    });

    for (command, mess, is_admitted) in requests {
        for front_end in [FrontEnd::Yes, FrontEnd::Job, FrontEnd::Console] {
            let cluster = Cluster { control_planes: 3, workers: 3, mess, ..Cluster::default() };
            let process =
                Invocation { front_end, faults: stop.to_vec(), ..Invocation::new(command, User::First) };
            let played =
                play(&Case { seed: 1, violates: None, resumes: false, cluster, processes: vec![process] });
            assert_eq!(
                has_started(&played),
                is_admitted,
                "{command}, {mess:?}, {front_end:?}\n{}",
                played.transcript()
            );
        }
    }
}

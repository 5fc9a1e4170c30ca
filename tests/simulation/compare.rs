//! Plays one case through `--yes` and through a Job, and requires the same result unless a documented rule
//! differs.

use crate::aim::aim;
use crate::case::{Case, Fault, FrontEnd, ScheduledFault, Trigger};
use crate::harness::play::{Played, play};
use pitstop_testkit::history::Fact;

/// How the first process of a case ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ending {
    code: u8,
    is_complete: bool,
}

impl Ending {
    fn of(played: &Played) -> Option<Self> {
        let mut is_complete = false;
        played.history.iter().find_map(|entry| {
            match &entry.fact {
                Fact::Reported { process: 0, report } => is_complete = report.is_complete,
                Fact::Exited { process: 0, code } => return Some(Self { code: *code, is_complete }),
                _ => {}
            }
            None
        })
    }
}

/// Reduces a case that begins in a Job to its first process, and to the faults that both front ends meet in
/// the same way.
///
/// A Job sends more requests, so faults of the process itself would hit it at other points.
pub fn comparable(case: &Case) -> Option<Case> {
    // A Job refuses to reboot the only node unless its successor tolerates the cordon.
    if case.cluster.control_planes + case.cluster.workers == 1 {
        return None;
    }

    let mut process = case.processes.first().filter(|it| it.front_end == FrontEnd::Job)?.clone();
    process.faults.retain(|it| {
        use Fault::{Cordon, Exclude, LostRebootResponse, NodeFails, Recordon, Uncordon};
        matches!(it.fault, NodeFails { .. } | Uncordon | Cordon | Recordon | Exclude | LostRebootResponse)
    });

    let mut process = aim(Case { processes: vec![process], ..case.clone() }).processes.remove(0);
    process.faults.retain(|it| matches!(it.at, Trigger::Step(..)));

    // Half a second into a step, a few more requests make no difference.
    for fault in &mut process.faults {
        fault.after_ms += 500;
    }
    if case.seed.is_multiple_of(4) {
        process.faults.push(ScheduledFault { at: Trigger::Start, after_ms: 0, fault: Fault::Cordon });
    }
    Some(Case { processes: vec![process], ..case.clone() })
}

/// Returns the exit code of `--yes` for a comparable case, or describes how the two front ends differ.
pub fn compare(in_job: &Case) -> Result<u8, String> {
    let mut with_yes = in_job.clone();
    with_yes.processes[0].front_end = FrontEnd::Yes;
    let (Some(yes), Some(job)) = (Ending::of(&play(&with_yes)), Ending::of(&play(in_job))) else {
        return Err("a process did not exit".to_owned());
    };
    // docs/reference/json.md lists these differences.
    // A runner leaves its own node, and the next pod continues.
    let is_handed_over = job.code == 75;
    // A Job exits 2 after a failed step, and completes a run that has a warning after its uncordon.
    let both_report_problem = !yes.is_complete && matches!(yes.code, 1 | 2) && job.code == 2;
    let is_documented = is_handed_over || both_report_problem;
    if yes == job || is_documented { Ok(yes.code) } else { Err(format!("--yes: {yes:?}, Job: {job:?}")) }
}

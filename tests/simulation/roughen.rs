//! Brings a generated case closer to real use: the console, an untidy cluster, longer rolls and partial failures.

use crate::case::{
    Case, CommandEffect, Distribution, Effect, Fault, FrontEnd, Invocation, Mess, ScheduledFault, Target,
    Trigger, User,
};
use crate::generate::Dice;
use pitstop::domain::StepKind;

pub fn roughen(mut case: Case) -> Case {
    // These choices have their own dice, so that they do not follow from the theme.
    let dice = &mut Dice::new(!case.seed);
    lengthen_roll(&mut case, dice);
    add_mess(&mut case, dice);
    add_faults(&mut case, dice);
    use_console(&mut case, dice);
    add_absence(&mut case, dice);
    if case.cluster.mess.is_none() && case.cluster.workers > 1 && dice.chance(20) {
        case.cluster.mess = Some(Mess::SingleReplicas);
    }
    case
}

fn lengthen_roll(case: &mut Case, dice: &mut Dice) {
    let process = &mut case.processes[0];
    if process.command.contains("--action") {
        // Few seeds have a command, so they take turns.
        let effects = [CommandEffect::LateReboot, CommandEffect::DeclaredReboot, CommandEffect::Nothing];
        case.cluster.command = effects[(case.seed % 3) as usize];
    } else if process.command.starts_with("roll worker") && dice.chance(15) {
        case.cluster.workers = 5;
        let canary = dice.pick(&["--no-canary", "--canary-pause 5s"]);
        process.command = format!(
            "roll worker-1 worker-2 worker-3 worker-4 --max-unavailable 2 --node-interval 1s {canary}"
        );
    }
    for fault in &mut process.faults {
        if let Trigger::Step(step, _) = fault.at
            && process.command.starts_with("roll")
            && dice.chance(25)
        {
            fault.at = Trigger::Step(step, 2);
        }
    }
}

fn add_mess(case: &mut Case, dice: &mut Dice) {
    let cluster = &mut case.cluster;
    if cluster.distribution != Distribution::Kubeadm
        || cluster.workers == 0
        || cluster.programs
        || !dice.chance(25)
    {
        return;
    }
    let mess = dice.pick(&[
        Mess::CrashingScheduler,
        Mess::DeadWorker,
        Mess::OldCordon,
        Mess::EmptyDir,
        Mess::SlowApplication,
        Mess::BrokenSafeguard,
    ]);
    cluster.mess = Some(mess);
    match mess {
        Mess::DeadWorker | Mess::OldCordon => cluster.workers += 1,
        Mess::EmptyDir => {
            for process in &mut case.processes {
                if matches!(process.command.split(' ').next(), Some("reboot" | "drain" | "roll" | "upgrade"))
                {
                    process.command += " --delete-emptydir-data";
                }
            }
        }
        Mess::CrashingScheduler | Mess::SlowApplication | Mess::SingleReplicas | Mess::BrokenSafeguard => {}
    }
}

fn add_faults(case: &mut Case, dice: &mut Dice) {
    let cluster = &case.cluster;
    let process = &mut case.processes[0];
    let mut add = |step, after_ms, fault| {
        process.faults.push(ScheduledFault { at: Trigger::Step(step, 1), after_ms, fault });
    };
    if cluster.distribution == Distribution::Kubeadm && cluster.control_planes > 1 && dice.chance(30) {
        // A second after these steps, the next prompt is open.
        let step = dice.pick(&[StepKind::Drain, StepKind::Residual, StepKind::Recheck, StepKind::Recheck]);
        add(step, 1000, Fault::MemberFails { seconds: dice.pick(&[15, 40]), times: dice.pick(&[1, 2]) });
    }
    if dice.chance(8) {
        add(
            StepKind::Verify,
            dice.pick(&[3000, 20_000]),
            Fault::OwnNodeFails { seconds: dice.pick(&[5, 70]) },
        );
    }
    if cluster.hooks && dice.chance(50) {
        add(dice.pick(&[StepKind::Preflight, StepKind::Cordon, StepKind::Recheck]), 0, Fault::ProgramFails);
    }
}

/// Kills a run near its irreversible request. A colleague resumes it only after the machine has booted.
fn add_absence(case: &mut Case, dice: &mut Dice) {
    let [process] = case.processes.as_mut_slice() else { return };
    let at = |step, after_ms, fault| ScheduledFault { at: Trigger::Step(step, 1), after_ms, fault };
    process.faults = match process.command.split(' ').next() {
        _ if process.front_end == FrontEnd::Job => return,
        Some("reboot") if dice.chance(15) => {
            // The journal's copy then lacks the request.
            let outdated =
                Fault::Requests { target: Target::JournalWrites, effect: Effect::Forbidden, times: 100 };
            vec![at(StepKind::Recheck, 0, outdated), at(StepKind::Back, 1000, Fault::Kill)]
        }
        Some("replace") if dice.chance(40) => {
            vec![at(StepKind::Lock, 0, Fault::LostNodeReturns), at(StepKind::Recheck, 4, Fault::Kill)]
        }
        _ => return,
    };
    case.processes.push(Invocation { wait_seconds: 150, ..Invocation::new("resume", User::Second) });
}

fn use_console(case: &mut Case, dice: &mut Dice) {
    let first = &case.processes[0];
    // A console run rarely ends early enough to leave only its lock.
    let clears_lock = case.processes.iter().any(|process| process.command == "unlock");
    if clears_lock
        || first.front_end == FrontEnd::Job
        || !crate::console::can_start(&first.command)
        || !dice.chance(85)
    {
        return;
    }
    for (index, process) in case.processes.iter_mut().enumerate() {
        if crate::console::can_start(&process.command) && (index == 0 || dice.chance(40)) {
            process.front_end = FrontEnd::Console;
        }
    }
}

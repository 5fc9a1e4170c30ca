//! Turns a seed into a case.

use crate::case::{
    Case, Cluster, Effect, Fault, FrontEnd, Invocation, ScheduledFault, Target, Trigger, User,
};
use pitstop::domain::StepKind;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

/// A seeded source of choices.
pub struct Dice(StdRng);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    pub fn chance(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    /// Returns one of `options`. An option that is listed twice is twice as likely.
    pub fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options.choose(&mut self.0).expect("an option").clone()
    }

    fn some(&mut self, nodes: &[String], count: usize) -> String {
        let mut nodes = nodes.to_vec();
        nodes.shuffle(&mut self.0);
        nodes.truncate(count);
        nodes.join(" ")
    }
}

pub fn generate(seed: u64) -> Case {
    let dice = &mut Dice::new(seed);
    let control_planes = dice.pick(&[1, 1, 3, 3, 3, 3, 3, 5]);
    let is_single_node = control_planes == 1 && dice.chance(15);
    let cluster = Cluster {
        control_planes,
        workers: if is_single_node { 0 } else { dice.pick(&[2, 2, 3]) },
        host_pods: dice.chance(15),
        load_balancer: dice.chance(20),
        patch_seconds: dice.pick(&[0, 0, 60]),
        shutdown_seconds: dice.pick(&[0, 0, 200]),
        slow_boot_seconds: dice.pick(&[0, 0, 90]),
    };
    let command = command(dice, &cluster);
    let front_end =
        match dice.pick(&[FrontEnd::Yes, FrontEnd::Yes, FrontEnd::Yes, FrontEnd::Job, FrontEnd::Keys]) {
            _ if command.starts_with("resolve") => FrontEnd::Yes,
            FrontEnd::Job if command.starts_with("upgrade") => FrontEnd::Yes,
            front_end => front_end,
        };
    let steps = steps_of(&command, &cluster);
    let mut first = Invocation { front_end, ..Invocation::new(&command, User::First) };
    first.faults = (0..dice.pick(&[0, 1, 1, 2, 3])).map(|_| disturbance(dice, &steps)).collect();
    // Most bugs need a second process, so most first ones are stopped.
    let is_stopped = dice.chance(70);
    if is_stopped {
        first.faults.push(stop(dice, &steps));
    }
    let mut processes = vec![first];
    for _ in 0..if is_stopped { dice.pick(&[1, 2, 2, 3]) } else { dice.pick(&[0, 0, 1]) } {
        let next = successor(dice, &cluster, &processes, &steps);
        processes.push(next);
    }
    Case { seed, violates: None, resumes: dice.chance(40), cluster, processes }
}

fn names(prefix: &str, count: u32) -> Vec<String> {
    (1..=count).map(|number| format!("{prefix}-{number}")).collect()
}

fn command(dice: &mut Dice, cluster: &Cluster) -> String {
    let (control_planes, workers) = (names("cp", cluster.control_planes), names("worker", cluster.workers));
    let outage = if cluster.control_planes == 1 { " --accept-outage" } else { "" };
    let pace = "--no-canary --node-interval 1s --control-plane-interval 1s";
    if workers.is_empty() {
        return format!("reboot cp-1 --no-drain{outage}");
    }
    match dice.0.random_range(0..20) {
        0..2 => format!("drain {} --timeout 2m", dice.some(&workers, 1)),
        2..5 => format!("reboot {}", dice.some(&workers, 1)),
        5..10 => format!("reboot {}{outage}", dice.some(&control_planes, 1)),
        10..15 => {
            let option = dice.pick(&["", "", "", " --keep-going", " --max-unavailable 2", " --if-needed"]);
            format!("roll {} {pace}{option}", dice.some(&workers, 2))
        }
        15 => format!("roll {} {pace}{outage}", dice.some(&control_planes, 2)),
        16 => format!("resolve shop/db --remedy {} --pod shop/db-0", dice.pick(&["relax", "relax", "surge"])),
        _ => format!("upgrade cp-1 --to v1.35.1 {pace}{outage}"),
    }
}

/// Returns the steps at which faults are scheduled. Those in which a node is out of service are listed more often.
fn steps_of(command: &str, cluster: &Cluster) -> Vec<StepKind> {
    use StepKind::*;
    let mut steps = match command.split(' ').next() {
        Some("drain") => return vec![Cordon, Drain, Drain],
        Some("resolve") => return vec![Diagnose, Remedy, Remedy],
        Some("upgrade") => {
            return vec![Fetch, Cordon, Drain, Recheck, Kubeadm, Kubeadm, Kubeadm, Kubelet, Verify];
        }
        _ => vec![
            Preflight, Cordon, Drain, Drain, Recheck, Reboot, Down, Down, Down, Back, Verify, Uncordon,
            Settle,
        ],
    };
    if cluster.patch_seconds > 0 {
        steps.extend([Patch; 4]);
    }
    steps
}

fn schedule(dice: &mut Dice, steps: &[StepKind], fault: Fault) -> ScheduledFault {
    if dice.chance(20) {
        // A delay of 2ms falls between the request and its response.
        return ScheduledFault {
            at: Trigger::Write(dice.0.random_range(1..40)),
            after_ms: dice.pick(&[0, 2]),
            fault,
        };
    }
    let at = Trigger::Step(dice.pick(steps), 1);
    ScheduledFault { at, after_ms: dice.pick(&[0, 4, 20, 1000, 3000]), fault }
}

fn stop(dice: &mut Dice, steps: &[StepKind]) -> ScheduledFault {
    let fault = dice.pick(&[Fault::Kill, Fault::Kill, Fault::Interrupt, Fault::Stall { seconds: 100 }]);
    schedule(dice, steps, fault)
}

fn request_fault(dice: &mut Dice) -> Fault {
    use Effect::*;
    use Target::*;
    let target = dice.pick(&[Reads, Writes, NodeWrites, NodeWrites, JournalReads, JournalWrites, Lock]);
    let effect =
        dice.pick(&[LostResponse, LostResponse, Error, Error, Forbidden, Forbidden, Throttled, Slow, Late]);
    let times = if effect == Forbidden { dice.pick(&[1, 100]) } else { dice.pick(&[1, 1, 3]) };
    Fault::Requests { target, effect, times }
}

fn disturbance(dice: &mut Dice, steps: &[StepKind]) -> ScheduledFault {
    let fault = match dice.0.random_range(0..16) {
        0..6 => request_fault(dice),
        6 => Fault::ApiDown { seconds: dice.pick(&[10, 80]) },
        7 => Fault::LostRebootResponse,
        8..11 => Fault::NodeFails { control_plane: dice.chance(75), seconds: dice.pick(&[30, 240, 240]) },
        11 => Fault::Uncordon,
        12 => Fault::Cordon,
        _ => Fault::Recordon,
    };
    schedule(dice, steps, fault)
}

/// Returns a process that follows `earlier`: a takeover of the first run, or a second run.
fn successor(dice: &mut Dice, cluster: &Cluster, earlier: &[Invocation], steps: &[StepKind]) -> Invocation {
    let (first, user) = (&earlier[0], dice.pick(&[User::First, User::Second]));
    let has_second_run = earlier[1..].iter().any(|process| !process.is_takeover());
    let mut process = if !has_second_run && dice.chance(if earlier.len() == 1 { 15 } else { 40 }) {
        // The second run competes for the same role.
        let (prefix, count) = match cluster.control_planes {
            count @ 3.. if first.command.contains("cp-") => ("cp", count),
            _ => ("worker", cluster.workers),
        };
        let mut others = names(prefix, count);
        others.retain(|node| !first.command.contains(node));
        let node = if others.is_empty() { "cp-1".to_owned() } else { dice.pick(&others) };
        Invocation::new(&format!("reboot {node}{}", dice.pick(&["", " --adopt-lock"])), user)
    } else if first.front_end == FrontEnd::Job && dice.chance(70) {
        Invocation { front_end: FrontEnd::Job, ..Invocation::new("resume", user) }
    } else {
        Invocation::new(dice.pick(&["resume", "abort"]), user)
    };
    process.wait_seconds = dice.pick(&[0, 5, 30]);
    process.overlaps = dice.chance(8);
    if dice.chance(45) {
        process.faults.push(ScheduledFault { at: Trigger::Start, after_ms: 0, fault: request_fault(dice) });
    }
    if dice.chance(20) {
        process.faults.push(if dice.chance(50) { stop(dice, steps) } else { disturbance(dice, steps) });
    }
    process
}

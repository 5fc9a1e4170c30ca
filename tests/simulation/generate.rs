//! Turns a seed into a case. The command, the front end, the mess and the faults are independent choices.
//!
//! Most bugs need two or three particular faults, so a theme concentrates each seed on one family of them.
//! The `aim` module decides when they strike.

use crate::case::{
    Case, Cluster, CommandEffect, Distribution, Effect, Fault, FrontEnd, Invocation, Mess, ScheduledFault,
    Target, Trigger, User, Written,
};
use crate::harness::dice::Dice;
use pitstop::domain::StepKind;

const PACE: &str = "--no-canary --node-interval 1s --control-plane-interval 1s";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    Mixed,
    /// A run is stopped, and another one starts.
    Rivals,
    /// Another user edits the cluster.
    Edits,
    /// Other nodes or etcd members fail.
    Failures,
    /// A run changes hands several times, while requests fail.
    Takeovers,
    /// A command is refused or interrupted, and its user repeats it.
    Retries,
}

/// What the first command does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Drain,
    RebootWorker,
    RebootControlPlane,
    RollWorkers,
    RollControlPlanes,
    RollBoth,
    RollCommand,
    Resolve,
    /// A drain, a reboot or a roll in the console, which needs a remedy.
    BlockedDrain,
    Upgrade,
    Defrag,
    Replace,
    PowerCycle,
    Migrate,
}

impl Work {
    /// Seeds take turns, so that few of them reach every kind of work.
    fn of_seed(seed: u64) -> Self {
        let shares = [
            (Self::Drain, 1),
            (Self::RebootWorker, 5),
            (Self::RebootControlPlane, 6),
            (Self::RollWorkers, 5),
            (Self::RollControlPlanes, 2),
            (Self::RollBoth, 1),
            (Self::RollCommand, 1),
            (Self::Resolve, 2),
            (Self::BlockedDrain, 3),
            (Self::Upgrade, 1),
            (Self::Defrag, 1),
            (Self::Replace, 1),
            (Self::PowerCycle, 1),
            (Self::Migrate, 1),
        ];

        let turns: Vec<Self> = shares.into_iter().flat_map(|(work, share)| vec![work; share]).collect();
        // The stride mixes the kinds within a short range of seeds.
        turns[usize::try_from(seed * 12).expect("a small seed") % turns.len()]
    }

    fn needs_programs(self) -> bool {
        matches!(self, Self::RollCommand | Self::Replace | Self::PowerCycle | Self::Migrate)
    }

    fn is_on_workers(self) -> bool {
        matches!(self, Self::Drain | Self::RebootWorker | Self::RollWorkers | Self::Migrate)
            || self.has_remedy()
    }

    fn has_remedy(self) -> bool {
        matches!(self, Self::Resolve | Self::BlockedDrain)
    }

    fn is_roll(self) -> bool {
        matches!(self, Self::RollWorkers | Self::RollControlPlanes | Self::RollBoth | Self::RollCommand)
    }

    fn suits_job(self) -> bool {
        self.is_roll() || matches!(self, Self::Drain | Self::RebootWorker | Self::RebootControlPlane)
    }
}

struct Generator {
    dice: Dice,
    theme: Theme,
    work: Work,
    cluster: Cluster,
}

pub fn generate(seed: u64) -> Case {
    use Theme::{Edits, Failures, Mixed, Retries, Rivals, Takeovers};
    let mut dice = Dice::new(seed);
    let work = Work::of_seed(seed);
    let theme =
        dice.pick(&[Mixed, Mixed, Mixed, Rivals, Edits, Failures, Takeovers, Takeovers, Retries, Retries]);
    let cluster = cluster(&mut dice, work, theme);

    let mut generator = Generator { dice, theme, work, cluster };
    let mut processes = generator.processes();
    generator.add_mess(&mut processes);

    // A roll that may not read the pause annotation warns and continues, so that older roles keep working.
    let mut faults = processes.iter().flat_map(|process| &process.faults);
    if faults.any(|it| matches!(it.fault, Fault::Requests { effect: Effect::Forbidden, .. })) {
        for process in &mut processes {
            process.faults.retain(|it| !matches!(it.fault, Fault::Pause { .. }));
        }
    }

    let resumes = generator.dice.chance(40) && work != Work::BlockedDrain;
    let mut case = Case { seed, violates: None, resumes, cluster: generator.cluster, processes };
    crate::beside::widen(&mut case);
    crate::surges::widen(&mut case);
    crate::spreading::widen(&mut case);
    crate::autoscaler::widen(&mut case);
    crate::local_data::widen(&mut case);
    case
}

/// Returns a cluster on which `work` is possible. The theme widens the intervals in which its faults matter.
fn cluster(dice: &mut Dice, work: Work, theme: Theme) -> Cluster {
    use Distribution::{K3s, Kubeadm, Managed, Microk8s};
    let control_planes = match work {
        Work::Replace | Work::PowerCycle | Work::RollControlPlanes => dice.pick(&[3, 3, 3, 5]),
        _ if work.is_on_workers() => dice.pick(&[1, 1, 1, 3]),
        _ => dice.pick(&[1, 3, 3, 3, 5]),
    };
    let distribution = match control_planes {
        _ if work.needs_programs() || matches!(work, Work::Upgrade | Work::Defrag) => Kubeadm,
        1 if work.is_on_workers() && dice.chance(12) => Managed,
        1 if dice.chance(25) => dice.pick(&[K3s, Microk8s]),
        3 if dice.chance(8) => Microk8s,
        _ => Kubeadm,
    };
    let is_single_node = work == Work::RebootControlPlane && control_planes == 1 && dice.chance(40);

    Cluster {
        distribution,
        control_planes,
        workers: if is_single_node { 0 } else { dice.pick(&[2, 2, 2, 3]) },
        host_pods: dice.chance(12),
        load_balancer: dice.chance(20),
        hooks: work.suits_job() && work != Work::Drain && dice.chance(10),
        programs: work.needs_programs(),
        has_twin: distribution == Kubeadm && dice.chance(12),
        patch_seconds: if dice.chance(if theme == Theme::Edits { 75 } else { 15 }) { 60 } else { 0 },
        shutdown_seconds: if dice.chance(if theme == Theme::Rivals { 75 } else { 10 }) { 200 } else { 0 },
        slow_boot_seconds: if dice.chance(20) { 90 } else { 0 },
        ..Cluster::default()
    }
}

fn names(prefix: &str, count: u32) -> Vec<String> {
    (1..=count).map(|number| format!("{prefix}-{number}")).collect()
}

fn anywhere(fault: Fault) -> ScheduledFault {
    ScheduledFault { at: Trigger::Anywhere, after_ms: 0, fault }
}

fn at_start(fault: Fault) -> ScheduledFault {
    ScheduledFault { at: Trigger::Start, after_ms: 0, fault }
}

fn at_step(step: StepKind, after_ms: u64, fault: Fault) -> ScheduledFault {
    ScheduledFault { at: Trigger::Step(step, 1), after_ms, fault }
}

impl Generator {
    fn processes(&mut self) -> Vec<Invocation> {
        let command = self.command();
        let mut first =
            Invocation { front_end: self.front_end(&command), ..Invocation::new(&command, User::First) };
        if self.theme == Theme::Retries && self.work != Work::Migrate {
            return self.retries(first);
        }

        let (disturbances, is_stopped) = match self.theme {
            Theme::Mixed => (self.dice.pick(&[0, 1, 2, 3]), self.dice.chance(60)),
            Theme::Edits | Theme::Failures => (self.dice.pick(&[1, 2]), self.dice.chance(15)),
            Theme::Rivals | Theme::Takeovers | Theme::Retries => (self.dice.pick(&[0, 0, 1]), true),
        };
        if !is_stopped && let Some(processes) = self.absence(&first) {
            return processes;
        }
        first.faults = (0..disturbances).map(|_| anywhere(self.disturbance())).collect();
        first.faults.extend(self.faults_of_steps());
        if is_stopped {
            first.faults.push(self.stop());
        }

        let mut processes = vec![first.clone()];
        let takeovers = match self.theme {
            Theme::Takeovers => self.dice.pick(&[2, 2, 3]),
            Theme::Rivals => self.dice.pick(&[0, 1]),
            _ if is_stopped => self.dice.pick(&[1, 2]),
            _ => 0,
        };
        for _ in 0..takeovers {
            let previous = processes.last().map(|process| process.user);
            processes.push(self.takeover(&first, previous));
        }

        if self.theme == Theme::Rivals || self.theme == Theme::Mixed && self.dice.chance(20) {
            if is_stopped && self.dice.chance(20) {
                processes.push(Invocation::new("unlock", User::Second));
            }
            processes.push(self.rival(&first));
        }

        for process in processes.iter_mut().skip(1).filter(|_| first.front_end == FrontEnd::Console) {
            if crate::harness::console::can_start(&process.command) && self.dice.chance(40) {
                process.front_end = FrontEnd::Console;
            }
        }
        processes
    }

    fn command(&mut self) -> String {
        let dice = &mut self.dice;
        let control_planes = names("cp", self.cluster.control_planes);
        let workers = names("worker", self.cluster.workers);
        let outage = if control_planes.len() == 1 { " --accept-outage" } else { "" };
        if workers.is_empty() {
            return format!("reboot cp-1 --no-drain{outage}");
        }

        let control_plane = dice.pick(&control_planes);
        let worker = dice.pick(&workers);
        let node = if dice.chance(70) { &control_plane } else { &worker };
        match self.work {
            Work::Drain => {
                let option = dice.pick(&["", " --wait-for-pods app=web --wait-for-pods-timeout 10s"]);
                format!("drain {worker} --timeout 2m{option}")
            }
            Work::RebootWorker => format!("reboot {worker}"),
            Work::RebootControlPlane => format!("reboot {control_plane}{outage}"),
            Work::RollWorkers if dice.chance(15) => {
                self.cluster.workers = 5;
                let canary = dice.pick(&["--no-canary", "--canary-pause 5s"]);
                format!(
                    "roll {} --max-unavailable 2 --node-interval 1s {canary}",
                    names("worker", 4).join(" ")
                )
            }
            Work::RollWorkers => {
                let option =
                    dice.pick(&["", "", "", "", " --keep-going", " --max-unavailable 2", " --if-needed"]);
                format!("roll {} {PACE}{option}", dice.some(&workers, 2))
            }
            Work::RollControlPlanes => format!("roll {} {PACE}", dice.some(&control_planes, 2)),
            Work::RollBoth => format!("roll {control_plane} {worker} {PACE}{outage}"),
            Work::RollCommand => {
                use CommandEffect::{DeclaredReboot, LateReboot, Nothing};
                self.cluster.command = dice.pick(&[LateReboot, DeclaredReboot, Nothing]);
                let other = if node == "worker-1" { "worker-2" } else { "worker-1" };
                format!("roll {node} {other} --action command:service {PACE}{outage}")
            }
            Work::Resolve => {
                format!("resolve shop/ledger --remedy {}", dice.pick(&["relax", "relax", "surge"]))
            }
            Work::BlockedDrain => dice
                .pick(&["drain worker-1", "drain worker-2", "reboot worker-1", "roll worker-1 worker-2"])
                .to_owned(),
            Work::Upgrade => format!("upgrade cp-1 --to v1.35.1 {PACE}{outage}"),
            Work::Defrag => format!("defrag {}", dice.some(&control_planes, 2)),
            Work::Replace => format!("replace {node}"),
            Work::PowerCycle => format!("power-cycle {node}"),
            Work::Migrate => "move next".to_owned(),
        }
    }

    /// Picks among the front ends that can start `command`.
    fn front_end(&mut self, command: &str) -> FrontEnd {
        let mut options = match self.work {
            // Each step of a migration needs a user.
            Work::Migrate => vec![FrontEnd::Keys],
            Work::Resolve => vec![FrontEnd::Yes],
            Work::BlockedDrain => vec![FrontEnd::Console],
            _ => vec![FrontEnd::Yes, FrontEnd::Yes, FrontEnd::Yes, FrontEnd::Keys],
        };

        // The successor of a pod is a Job's retry, which the other themes play.
        if self.work.suits_job() && self.theme != Theme::Retries {
            options.extend([FrontEnd::Job; 2]);
        }
        if crate::harness::console::can_start(command) {
            options.extend([FrontEnd::Console; 4]);
        }
        self.dice.pick(&options)
    }

    fn add_mess(&mut self, processes: &mut [Invocation]) {
        use Mess::{
            BrokenSafeguard, CrashingScheduler, DeadWorker, EmptyDir, OldCordon, SingleReplicas,
            SlowApplication,
        };
        let cluster = &mut self.cluster;
        if self.work == Work::BlockedDrain {
            cluster.mess = Some(Mess::TightBudget);
            cluster.has_twin = false;
            // Without a user to apply a remedy, these would only wait for their timeout.
            for process in processes.iter_mut().filter(|process| process.command == "resume") {
                process.front_end = FrontEnd::Console;
            }
            return;
        }
        if cluster.workers == 0 || self.dice.chance(50) {
            return;
        }

        let mut options = vec![SingleReplicas; 3];
        if cluster.distribution == Distribution::Kubeadm && !cluster.programs {
            options.extend([CrashingScheduler, DeadWorker, OldCordon, EmptyDir, BrokenSafeguard]);
            options.extend([SlowApplication; 2]);
        }
        let mess = self.dice.pick(&options);
        cluster.mess = Some(mess);

        if matches!(mess, DeadWorker | OldCordon) {
            cluster.workers += 1;
        }
        for process in processes.iter_mut().filter(|_| mess == EmptyDir) {
            if matches!(process.command.split(' ').next(), Some("reboot" | "drain" | "roll" | "upgrade")) {
                process.command += " --delete-emptydir-data";
            }
        }
    }

    fn has_peer_members(&self) -> bool {
        self.cluster.distribution == Distribution::Kubeadm && self.cluster.control_planes > 1
    }

    fn stop(&mut self) -> ScheduledFault {
        anywhere(self.dice.pick(&[Fault::Kill, Fault::Kill, Fault::Interrupt, Fault::Stall { seconds: 100 }]))
    }

    fn member_fault(&mut self) -> Fault {
        Fault::MemberFails { seconds: self.dice.pick(&[15, 40]), times: self.dice.pick(&[1, 2]) }
    }

    fn request_fault(&mut self) -> Fault {
        use Effect::{Error, Forbidden, Late, LostResponse, Slow, Throttled};
        use Target::{JournalReads, JournalWrites, Lock, NodeWrites, Reads, Writes};
        let dice = &mut self.dice;
        if self.theme == Theme::Takeovers && dice.chance(60) {
            // The user lacks a permission.
            let target = dice.pick(&[NodeWrites, JournalReads, JournalWrites]);
            return Fault::Requests { target, effect: Forbidden, times: 100 };
        }

        let target = if dice.chance(50) {
            Writes
        } else {
            dice.pick(&[Reads, Reads, NodeWrites, JournalReads, JournalWrites, Lock])
        };
        let effect = dice.pick(&[LostResponse, LostResponse, Error, Forbidden, Throttled, Slow, Late]);
        Fault::Requests { target, effect, times: dice.pick(&[1, 1, 3]) }
    }

    fn disturbance(&mut self) -> Fault {
        let families: &[&str] = match self.theme {
            Theme::Edits => &["edit", "edit", "edit", "edit", "request", "outage"],
            Theme::Failures => &["node"],
            Theme::Takeovers => &["request"],
            Theme::Mixed | Theme::Rivals | Theme::Retries => {
                &["request", "request", "request", "outage", "edit", "node"]
            }
        };

        let has_peers = self.has_peer_members();
        let dice = &mut self.dice;
        match dice.pick(families) {
            "edit" | "node" if self.work == Work::Replace && dice.chance(60) => Fault::LostNodeReturns,
            "edit" if self.work == Work::Resolve || self.work.has_remedy() && dice.chance(50) => {
                Fault::EditSettings
            }
            "edit" if self.work.is_roll() && dice.chance(50) => {
                dice.pick(&[Fault::Pause { seconds: 400 }, Fault::Exclude])
            }
            "edit" => dice.pick(&[Fault::Uncordon, Fault::Cordon, Fault::Recordon, Fault::Recordon]),
            "node" if has_peers && dice.chance(30) => self.member_fault(),
            "node" => {
                Fault::NodeFails { control_plane: dice.chance(70), seconds: dice.pick(&[30, 150, 150]) }
            }
            "outage" if dice.chance(33) => Fault::LostRebootResponse,
            "outage" => Fault::ApiDown { seconds: dice.pick(&[10, 80]) },
            _ => self.request_fault(),
        }
    }

    /// Returns the faults that have their meaning only at a particular step.
    fn faults_of_steps(&mut self) -> Vec<ScheduledFault> {
        use StepKind::{Cordon, Drain, Preflight, Recheck, Residual, Verify};

        let mut faults = Vec::new();
        if self.has_peer_members() && self.dice.chance(25) {
            // A second after these steps, the next prompt is open.
            faults.push(at_step(
                self.dice.pick(&[Drain, Residual, Recheck, Recheck]),
                1000,
                self.member_fault(),
            ));
        }

        if self.dice.chance(12) {
            let fault = Fault::OwnNodeFails { seconds: self.dice.pick(&[5, 55, 70]) };
            faults.push(at_step(Verify, self.dice.pick(&[3000, 20_000]), fault));
        }
        if self.cluster.hooks && self.dice.chance(50) {
            faults.push(at_step(self.dice.pick(&[Preflight, Cordon, Recheck]), 0, Fault::ProgramFails));
        }

        if self.work.has_remedy() && self.dice.chance(70) {
            // A remedy writes its object twice: to change it, and to restore it.
            let write = self.dice.pick(&[1, 2]);
            let effect =
                self.dice.pick(&[Effect::LostResponse, Effect::Error, Effect::Late, Effect::Forbidden]);
            let failure = Fault::Requests { target: Target::Writes, effect, times: 1 };
            let fault = self.dice.pick(&[failure, failure, failure, Fault::EditSettings, Fault::Kill]);
            for object in [Written::Budget, Written::Workload] {
                faults.push(ScheduledFault { at: Trigger::WriteTo(object, write), after_ms: 0, fault });
            }
        }
        faults
    }

    /// Sometimes kills a run near its irreversible request. A colleague resumes it after the machine has
    /// booted.
    fn absence(&mut self, first: &Invocation) -> Option<Vec<Invocation>> {
        use StepKind::{Back, Lock, Recheck};

        let faults = match self.work {
            _ if first.front_end == FrontEnd::Job => return None,
            Work::RebootWorker | Work::RebootControlPlane if self.dice.chance(15) => {
                // The journal's copy then lacks the request.
                let outdated =
                    Fault::Requests { target: Target::JournalWrites, effect: Effect::Forbidden, times: 100 };
                vec![at_step(Recheck, 0, outdated), at_step(Back, 1000, Fault::Kill)]
            }
            Work::Replace if self.dice.chance(40) => {
                vec![at_step(Lock, 0, Fault::LostNodeReturns), at_step(Recheck, 4, Fault::Kill)]
            }
            _ => return None,
        };
        let resume = Invocation { wait_seconds: 150, ..Invocation::new("resume", User::Second) };
        Some(vec![Invocation { faults, ..first.clone() }, resume])
    }

    /// Has `first` refused or interrupted, and repeated until it succeeds.
    fn retries(&mut self, mut first: Invocation) -> Vec<Invocation> {
        let stop = anywhere(self.dice.pick(&[Fault::Kill, Fault::Interrupt, Fault::Interrupt]));
        if self.has_peer_members() && !self.work.is_on_workers() && self.dice.chance(50) {
            first.faults.push(at_start(self.member_fault()));
        } else {
            first.faults.push(stop.clone());
        }
        if self.dice.chance(25) {
            first.faults.push(anywhere(self.disturbance()));
        }

        let front_end = if first.front_end == FrontEnd::Console { FrontEnd::Console } else { FrontEnd::Yes };
        let mut processes = vec![first];
        for _ in 0..3 {
            let wait_seconds = self.dice.pick(&[1, 10, 20, 20, 45]);
            let faults = if self.dice.chance(20) { vec![stop.clone()] } else { Vec::new() };
            processes.push(Invocation {
                front_end,
                wait_seconds,
                faults,
                ..Invocation::new("repeat", User::First)
            });
        }
        processes
    }

    /// Returns a resume or an abort of the first run, most often by another user than the `previous` one.
    fn takeover(&mut self, first: &Invocation, previous: Option<User>) -> Invocation {
        let dice = &mut self.dice;
        let user =
            if (previous == Some(User::First)) == dice.chance(75) { User::Second } else { User::First };
        let mut process = if first.front_end == FrontEnd::Job && dice.chance(70) {
            Invocation { front_end: FrontEnd::Job, ..Invocation::new("resume", user) }
        } else if dice.chance(if self.theme == Theme::Rivals { 20 } else { 60 }) {
            Invocation::new("resume", user)
        } else {
            Invocation::new("abort", user)
        };
        process.wait_seconds = dice.pick(&[0, 5, 30]);
        process.overlaps = dice.chance(5);

        if dice.chance(if self.theme == Theme::Takeovers { 65 } else { 25 }) {
            process.faults.push(at_start(self.request_fault()));
        }
        if self.dice.chance(12) {
            process.faults.push(self.stop());
        }
        process
    }

    /// Returns a second run, on another node of the same role.
    fn rival(&mut self, first: &Invocation) -> Invocation {
        let mut others = match self.cluster.control_planes {
            count @ 3.. if first.command.contains("cp-") => names("cp", count),
            _ => names("worker", self.cluster.workers),
        };
        others.retain(|node| !first.command.contains(node));

        let dice = &mut self.dice;
        let first_node = if self.cluster.workers == 0 { "cp-1" } else { "worker-1" };
        let node = if others.is_empty() { first_node.to_owned() } else { dice.pick(&others) };
        let has_etcd = node.starts_with("cp-") && self.cluster.distribution == Distribution::Kubeadm;
        let kind = if has_etcd && dice.chance(25) { "defrag" } else { "reboot" };
        let command = format!("{kind} {node}{}", dice.pick(&["", " --adopt-lock", " --adopt-lock"]));
        Invocation {
            wait_seconds: dice.pick(&[5, 40, 40]),
            overlaps: dice.chance(15),
            ..Invocation::new(&command, User::Second)
        }
    }
}

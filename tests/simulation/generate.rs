//! Turns a seed into a case.
//!
//! Most bugs need two or three particular faults, which independent choices rarely combine. So each seed first picks a
//! theme, which concentrates on one family of faults and widens the intervals in which they matter.

use crate::case::{
    Case, Cluster, Distribution, Effect, Fault, FrontEnd, Invocation, ScheduledFault, Target, Trigger, User,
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    /// Any fault, with any front end.
    Mixed,
    /// A run is stopped, and another one starts.
    Rivals,
    /// Another user edits the nodes.
    Edits,
    /// Other nodes fail while the control plane is serviced.
    Failures,
    /// A run changes hands several times, while requests fail.
    Takeovers,
}

/// A run that starts programs. Every eighth seed has one of these in turn, under any theme, so that few seeds reach them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WithPrograms {
    Hooks,
    Replace,
    Command,
    PowerCycle,
    Migrate,
}

impl WithPrograms {
    fn of_seed(seed: u64) -> Option<Self> {
        use WithPrograms::{Command, Hooks, Migrate, PowerCycle, Replace};
        let turns = [Hooks, Replace, Command, PowerCycle, Hooks, Replace, Migrate];
        (seed % 8 == 3).then(|| turns[(seed / 8 % 7) as usize])
    }
}

struct Generator {
    dice: Dice,
    theme: Theme,
    cluster: Cluster,
    programs: Option<WithPrograms>,
    /// Whether the first run is a roll.
    is_roll: bool,
}

pub fn generate(seed: u64) -> Case {
    use Theme::{Edits, Failures, Mixed, Rivals, Takeovers};
    let mut dice = Dice::new(seed);
    let theme = dice.pick(&[Mixed, Mixed, Mixed, Rivals, Edits, Failures, Takeovers, Takeovers]);
    let programs = WithPrograms::of_seed(seed);
    let needs_etcd = matches!(programs, Some(WithPrograms::Replace | WithPrograms::PowerCycle));
    let control_planes = match theme {
        _ if needs_etcd => dice.pick(&[3, 3, 5]),
        Mixed => dice.pick(&[1, 1, 3, 3, 5]),
        Rivals | Failures => dice.pick(&[3, 3, 3, 5]),
        Edits | Takeovers => dice.pick(&[1, 1, 1, 3]),
    };
    let distribution = match control_planes {
        _ if programs.is_some() => Distribution::Kubeadm,
        1 if dice.chance(35) => {
            dice.pick(&[Distribution::K3s, Distribution::Microk8s, Distribution::Managed])
        }
        3 if dice.chance(10) => Distribution::Microk8s,
        _ => Distribution::Kubeadm,
    };
    let is_single_node = programs.is_none()
        && theme == Mixed
        && control_planes == 1
        && distribution != Distribution::Managed
        && dice.chance(20);
    let cluster = Cluster {
        distribution,
        control_planes,
        workers: if is_single_node { 0 } else { dice.pick(&[2, 2, 2, 3]) },
        host_pods: dice.chance(12),
        load_balancer: dice.chance(20),
        hooks: programs == Some(WithPrograms::Hooks)
            || programs == Some(WithPrograms::Command) && dice.chance(50),
        programs: programs.is_some(),
        patch_seconds: if dice.chance(if theme == Edits { 75 } else { 15 }) { 60 } else { 0 },
        shutdown_seconds: if dice.chance(if theme == Rivals { 75 } else { 10 }) { 200 } else { 0 },
        slow_boot_seconds: if dice.chance(20) { 90 } else { 0 },
        ..Cluster::default()
    };
    let mut generator = Generator { dice, theme, cluster, programs, is_roll: false };
    let mut processes = generator.processes();
    // A roll that may not read the pause annotation warns and continues, so that older roles keep working.
    let faults = || processes.iter().flat_map(|process| &process.faults);
    if faults().any(|it| matches!(it.fault, Fault::Requests { effect: Effect::Forbidden, .. })) {
        for process in &mut processes {
            process.faults.retain(|it| !matches!(it.fault, Fault::Pause { .. }));
        }
    }
    let resumes = generator.dice.chance(40);
    crate::roughen::roughen(Case { seed, violates: None, resumes, cluster: generator.cluster, processes })
}

fn names(prefix: &str, count: u32) -> Vec<String> {
    (1..=count).map(|number| format!("{prefix}-{number}")).collect()
}

impl Generator {
    fn processes(&mut self) -> Vec<Invocation> {
        let command = self.command();
        self.is_roll = command.starts_with("roll");
        let front_end = match self.dice.pick(&[FrontEnd::Yes, FrontEnd::Job, FrontEnd::Keys]) {
            // Each step of a migration needs a user.
            _ if command.starts_with("move") => FrontEnd::Keys,
            _ if command.starts_with("resolve") || self.theme != Theme::Mixed && self.dice.chance(75) => {
                FrontEnd::Yes
            }
            FrontEnd::Job
                if ["upgrade", "defrag", "replace", "power"].iter().any(|kind| command.starts_with(kind)) =>
            {
                FrontEnd::Yes
            }
            front_end => front_end,
        };
        let steps = self.steps_of(&command);
        let (disturbances, is_stopped) = match self.theme {
            Theme::Mixed => (self.dice.pick(&[0, 1, 2, 3]), self.dice.chance(60)),
            Theme::Edits | Theme::Failures => (self.dice.pick(&[1, 2]), self.dice.chance(15)),
            Theme::Rivals | Theme::Takeovers => (self.dice.pick(&[0, 0, 1]), true),
        };
        let mut first = Invocation { front_end, ..Invocation::new(&command, User::First) };
        first.faults = (0..disturbances).map(|_| self.disturbance(&steps)).collect();
        if is_stopped {
            first.faults.push(self.stop(&steps));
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
            processes.push(self.takeover(&first, previous, &steps));
        }
        if self.theme == Theme::Rivals || self.theme == Theme::Mixed && self.dice.chance(20) {
            if is_stopped && self.dice.chance(20) {
                processes.push(Invocation::new("unlock", User::Second));
            }
            processes.push(self.rival(&first));
        }
        processes
    }

    fn command(&mut self) -> String {
        let (dice, cluster) = (&mut self.dice, &self.cluster);
        let (control_planes, workers) =
            (names("cp", cluster.control_planes), names("worker", cluster.workers));
        let outage = if cluster.control_planes == 1 { " --accept-outage" } else { "" };
        let pace = "--no-canary --node-interval 1s --control-plane-interval 1s";
        if workers.is_empty() {
            return format!("reboot cp-1 --no-drain{outage}");
        }
        let mut any_node = || {
            let role = if dice.chance(70) { &control_planes } else { &workers };
            dice.some(role, 1)
        };
        match self.programs {
            Some(WithPrograms::Replace) => return format!("replace {}", any_node()),
            Some(WithPrograms::PowerCycle) => return format!("power-cycle {}", any_node()),
            Some(WithPrograms::Migrate) => return "move next".to_owned(),
            Some(WithPrograms::Command) => {
                let node = any_node();
                let other = if node == "worker-1" { "worker-2" } else { "worker-1" };
                return format!("roll {node} {other} --action command:service {pace}{outage}");
            }
            Some(WithPrograms::Hooks) | None => {}
        }
        let kinds: &[&str] = match self.theme {
            _ if self.programs.is_some() => &["worker", "cp", "workers", "workers"],
            Theme::Mixed => &[
                "drain", "worker", "worker", "cp", "cp", "workers", "workers", "cps", "both", "resolve",
                "upgrade", "defrag",
            ],
            Theme::Rivals => &["worker", "cp", "cp", "cp"],
            Theme::Edits => &["drain", "worker", "worker", "worker", "workers", "workers", "resolve"],
            Theme::Failures => &["cp", "cp", "upgrade", "upgrade", "defrag"],
            Theme::Takeovers => &["worker", "workers", "workers", "workers", "workers", "resolve"],
        };
        let kind = match (dice.pick(kinds), cluster.distribution) {
            ("cp" | "upgrade" | "defrag", Distribution::Managed) => "worker",
            ("cps" | "both", Distribution::Managed) => "workers",
            ("upgrade" | "defrag", Distribution::K3s | Distribution::Microk8s) => "both",
            (kind, _) => kind,
        };
        match kind {
            "drain" => {
                let option = dice.pick(&["", " --wait-for-pods app=web --wait-for-pods-timeout 10s"]);
                format!("drain {} --timeout 2m{option}", dice.some(&workers, 1))
            }
            "worker" => format!("reboot {}", dice.some(&workers, 1)),
            "cp" => format!("reboot {}{outage}", dice.some(&control_planes, 1)),
            "workers" => {
                let option =
                    dice.pick(&["", "", "", "", " --keep-going", " --max-unavailable 2", " --if-needed"]);
                format!("roll {} {pace}{option}", dice.some(&workers, 2))
            }
            "cps" => format!("roll {} {pace}{outage}", dice.some(&control_planes, 2)),
            "both" => {
                format!("roll {} {} {pace}{outage}", dice.some(&control_planes, 1), dice.some(&workers, 1))
            }
            "resolve" => format!("resolve shop/ledger --remedy {}", dice.pick(&["relax", "relax", "surge"])),
            "defrag" => format!("defrag {}", dice.some(&control_planes, 2)),
            _ => format!("upgrade cp-1 --to v1.35.1 {pace}{outage}"),
        }
    }

    /// Returns the steps at which faults are scheduled. Those that last long are listed more often.
    fn steps_of(&self, command: &str) -> Vec<StepKind> {
        use StepKind::{
            Back, Backup, Cordon, Defragment, Diagnose, Down, Drain, Fetch, Kubeadm, Kubelet, Patch,
            Preflight, Reboot, Recheck, Remedy, Settle, Uncordon, Verify,
        };
        let mut steps = match command.split(' ').next() {
            Some("replace") => {
                use StepKind::{DeleteNode, Join, Provision, RemoveMember};
                return vec![Preflight, Backup, Recheck, RemoveMember, DeleteNode, Provision, Join, Verify];
            }
            Some("power-cycle") => return vec![StepKind::Lock, StepKind::Power, StepKind::Power],
            Some("move") => return vec![StepKind::Inspect, StepKind::ByHand, StepKind::Measure],
            Some("drain") => return vec![Cordon, Drain, Drain],
            Some("resolve") => return vec![Diagnose, Remedy, Remedy, Remedy],
            Some("defrag") => return vec![Preflight, Backup, Defragment, Defragment],
            Some("upgrade") => {
                return [&[Fetch, Drain, Recheck, Kubelet, Verify][..], &[Kubeadm; 5]].concat();
            }
            _ => vec![Preflight, Cordon, Drain, Drain, Recheck, Reboot, Down, Back, Verify, Uncordon, Settle],
        };
        if self.programs == Some(WithPrograms::Command) {
            steps.retain(|step| !matches!(step, Reboot | Down | Back));
            steps.extend([StepKind::Command; 4]);
        }
        if self.cluster.hooks {
            use StepKind::{After, AfterNode, Before, BeforeNode, Health, HealthAfter};
            steps.extend([Before, After, BeforeNode, AfterNode, Health, HealthAfter]);
        }
        for (step, seconds) in [
            (Patch, self.cluster.patch_seconds),
            (Down, self.cluster.shutdown_seconds),
            (Back, self.cluster.slow_boot_seconds),
        ] {
            if seconds > 0 {
                steps.extend([step; 8]);
            }
        }
        steps
    }

    fn schedule(&mut self, steps: &[StepKind], fault: Fault) -> ScheduledFault {
        let dice = &mut self.dice;
        if dice.chance(if self.theme == Theme::Mixed { 35 } else { 10 }) {
            // A delay of 2ms falls between the request and its response.
            let at = Trigger::Write(dice.0.random_range(1..40));
            return ScheduledFault { at, after_ms: dice.pick(&[0, 2]), fault };
        }
        let step = dice.pick(steps);
        let delays: &[u64] =
            if step == StepKind::Kubeadm { &[0, 3000, 15_000] } else { &[0, 4, 20, 1000, 3000] };
        ScheduledFault { at: Trigger::Step(step, 1), after_ms: dice.pick(delays), fault }
    }

    fn stop(&mut self, steps: &[StepKind]) -> ScheduledFault {
        let fault =
            self.dice.pick(&[Fault::Kill, Fault::Kill, Fault::Interrupt, Fault::Stall { seconds: 100 }]);
        self.schedule(steps, fault)
    }

    fn request_fault(&mut self) -> Fault {
        use Effect::{Error, Forbidden, Late, LostResponse, Slow, Throttled};
        use Target::{JournalReads, JournalWrites, Lock, NodeWrites, Reads, Writes};
        let dice = &mut self.dice;
        if self.theme == Theme::Takeovers && dice.chance(75) {
            // The user lacks a permission.
            let target = dice.pick(&[NodeWrites, JournalReads, JournalWrites]);
            return Fault::Requests { target, effect: Forbidden, times: 100 };
        }
        let target =
            dice.pick(&[Reads, Writes, Writes, NodeWrites, NodeWrites, JournalReads, JournalWrites, Lock]);
        let effect = dice.pick(&[LostResponse, LostResponse, Error, Forbidden, Throttled, Slow, Late]);
        Fault::Requests { target, effect, times: dice.pick(&[1, 1, 3]) }
    }

    fn disturbance(&mut self, steps: &[StepKind]) -> ScheduledFault {
        let families: &[&str] = match self.theme {
            Theme::Edits => &["edit"],
            Theme::Failures => &["node"],
            Theme::Takeovers => &["request"],
            Theme::Mixed | Theme::Rivals => &["request", "request", "request", "outage", "edit", "node"],
        };
        let dice = &mut self.dice;
        let fault = match dice.pick(families) {
            "edit" | "node" if steps.contains(&StepKind::RemoveMember) && dice.chance(60) => {
                Fault::LostNodeReturns
            }
            "edit" if steps.contains(&StepKind::Remedy) => Fault::EditSettings,
            "edit" if self.is_roll && dice.chance(50) => {
                dice.pick(&[Fault::Pause { seconds: 400 }, Fault::Exclude])
            }
            "edit" => dice.pick(&[Fault::Uncordon, Fault::Cordon, Fault::Recordon, Fault::Recordon]),
            "node" => {
                Fault::NodeFails { control_plane: dice.chance(75), seconds: dice.pick(&[30, 150, 150]) }
            }
            "outage" => dice.pick(&[
                Fault::ApiDown { seconds: 10 },
                Fault::ApiDown { seconds: 80 },
                Fault::LostRebootResponse,
            ]),
            _ => self.request_fault(),
        };
        self.schedule(steps, fault)
    }

    /// Returns a resume or an abort of the first run, most often by another user than the `previous` one.
    fn takeover(&mut self, first: &Invocation, previous: Option<User>, steps: &[StepKind]) -> Invocation {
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
        (process.wait_seconds, process.overlaps) = (dice.pick(&[0, 5, 30]), dice.chance(5));
        if dice.chance(if self.theme == Theme::Takeovers { 65 } else { 25 }) {
            process.faults.push(ScheduledFault {
                at: Trigger::Start,
                after_ms: 0,
                fault: self.request_fault(),
            });
        }
        if self.dice.chance(12) {
            process.faults.push(self.stop(steps));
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
        let (wait_seconds, overlaps) = (dice.pick(&[5, 40, 40]), dice.chance(15));
        Invocation { wait_seconds, overlaps, ..Invocation::new(&command, User::Second) }
    }
}

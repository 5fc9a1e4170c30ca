//! Plays a month of scheduled Jobs with faults, lost runners and configuration changes, and with no command
//! from a person.
//!
//! Each night has one Job. The days are omitted, because an idle cluster costs CPU time too.

use crate::case::{Cluster, Effect, Fault, FrontEnd, Invocation, ScheduledFault, Target, Trigger, User};
use crate::harness::dice::Dice;
use crate::harness::front_end::{flags, parse, policy};
use crate::harness::job;
use crate::harness::network::Link;
use crate::harness::play::{Played, final_history, in_virtual_time};
use crate::harness::process::Process;
use crate::harness::world::World;
use parking_lot::Mutex;
use pitstop::backend::notifier::Notifier;
use pitstop::commands::runner::{Job, Runner};
use pitstop::domain::{Exit, StepKind};
use pitstop::engine::session::job::watchdog::Watchdog;
use pitstop::engine::{CommandSpec, RunnerIdentity};
use pitstop::output::embedding::{Embedder as _, embed};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{CONFIG_MAPS, JOBS, POD_DISRUPTION_BUDGETS, PODS};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::history::{Entry, Fact, Goal, Mark};
use pitstop_testkit::invariants::{self, Violation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const NIGHTS: usize = 30;
/// A node that can be drained must be rebooted within this many consecutive nights without a fault.
const CALM_NIGHTS: usize = 3;
/// The night after which the owner of a PDB that allows no disruption deletes it.
const BLOCKED_NIGHTS: usize = 8;
/// How long the cluster keeps the copy of a journal. Without the days, none would expire.
const RETAINED_NIGHTS: usize = 7;
/// How long a node may be out of service without a notification.
const MAX_SILENCE: Duration = Duration::from_mins(30);
/// How long a Job may run before it counts as hung.
const PATIENCE: Duration = Duration::from_hours(4);
/// As in the chart.
const BACKOFF_LIMIT: usize = 4;
const WATCHDOG_INTERVAL: Duration = Duration::from_mins(5);

/// The part of the chart's values that a night can change.
#[derive(Debug, Clone, Copy, Default)]
struct Release {
    interval_seconds: u64,
    /// If 0, there is no patch command.
    patch_seconds: u64,
    has_hooks: bool,
}

/// A reboot that a node needs.
struct Need {
    reboots: u32,
    calm_nights: usize,
}

/// What the Jobs of both CronJobs share.
struct Chart {
    world: Arc<World>,
    release: Mutex<Release>,
    processes: Mutex<Vec<Arc<Process>>>,
    /// When each notification of a problem was sent.
    notices: Mutex<Vec<Duration>>,
    /// Held while the watchdog runs.
    inspection: tokio::sync::Mutex<()>,
}

struct Month {
    world: Arc<World>,
    chart: Arc<Chart>,
    dice: Dice,
    needs: BTreeMap<String, Need>,
    /// How often each host has come to need a reboot.
    totals: BTreeMap<String, usize>,
    /// The night on which each copy of a journal appeared.
    copies: BTreeMap<String, usize>,
    violations: Vec<Violation>,
}

pub fn play(seed: u64) -> Played {
    let played = in_virtual_time(seed, || async move {
        let mut dice = Dice::new(seed);
        let cluster = Cluster {
            control_planes: dice.pick(&[3, 3, 3, 1]),
            workers: 3,
            host_pods: dice.chance(50),
            ..Cluster::default()
        };

        let world = World::start(&cluster, dice.chance(25)).await;
        world.note(format!("{cluster:?}"));
        crate::harness::programs::install(&world);

        // Publishing the live view costs a fifth of the CPU time, and no one attaches. Roles without it are
        // supported.
        if dice.chance(75) {
            let name = Some("pitstop-status".to_owned());
            world.sim.faults().forbid(RequestFilter { name, ..RequestFilter::default() });
        }

        let nodes: Vec<String> = world.sim.machines().iter().map(|it| it.name().to_owned()).collect();
        for node in &nodes {
            world.sim.host(node).expect("a host").update_faults(|it| it.reboot_required = false);
            world.history.add(Fact::Needs { node: node.clone(), reboots: 0 });
        }

        // Enabling the CronJob confirms all of its runs, so the invariants treat them as one.
        world.history.add(Fact::Confirmed { run: 0, goal: Goal::Reboot, nodes, max_unavailable: Some(1) });
        let (release, processes, notices, inspection) = Default::default();
        let chart = Arc::new(Chart { world: world.clone(), release, processes, notices, inspection });
        tokio::task::spawn_local(chart.clone().watch());

        let (needs, totals, copies, violations) = Default::default();
        let mut month = Month { world, chart, dice, needs, totals, copies, violations };
        month.upgrade_release();

        for night in 1..=NIGHTS {
            Box::pin(month.play_night(night)).await;
            if !month.violations.is_empty() {
                break;
            }
        }
        month.judge()
    });
    played.unwrap_or_else(|_| panic!("seed {seed} panicked"))
}

impl Chart {
    fn process(&self, faults: Vec<ScheduledFault>) -> Arc<Process> {
        let invocation = Invocation { front_end: FrontEnd::Job, faults, ..Invocation::new("", User::First) };
        let mut processes = self.processes.lock();
        let process = Process::new(&self.world, 0, invocation, &processes);
        self.world.history.add(Fact::Started { process: process.number, run: 0 });
        processes.push(process.clone());
        process
    }

    fn notify(&self) {
        self.notices.lock().push(self.world.history.elapsed());
    }

    /// Runs the watchdog, which meets no faults of its own.
    async fn watch(self: Arc<Self>) {
        let mut schedule = tokio::time::interval(WATCHDOG_INTERVAL);
        loop {
            schedule.tick().await;
            let _inspection = self.inspection.lock().await;
            let process = self.process(Vec::new());
            let policy = policy();

            let name = format!("watchdog-{}", process.number);
            let identity = RunnerIdentity {
                pod: name.clone(),
                namespace: job::NAMESPACE.to_owned(),
                node: "elsewhere".into(),
                job: name.clone(),
                job_uid: name,
                is_scheduled: true,
                requested_by: None,
                snapshot_volume: None,
            };

            let env = connect(&process, &identity, *self.release.lock());
            let watchdog = Watchdog { backends: &env.backends, policy: &policy, namespace: job::NAMESPACE };
            // Its next Job replaces this one.
            let alarms = tokio::time::timeout(WATCHDOG_INTERVAL, Box::pin(watchdog.inspect())).await;
            for alarm in alarms.ok().and_then(Result::ok).unwrap_or_default() {
                process.print(&format!("watchdog: {}", alarm.notice.text));
                self.notify();
                drop(watchdog.acknowledge(&alarm).await);
            }
            process.network.switch(Link::Cut);
        }
    }
}

impl Month {
    fn upgrade_release(&mut self) {
        let interval_seconds = self.dice.pick(&[1, 2]);
        let patch_seconds = self.dice.pick(&[0, 5, 10]);
        let release = Release { interval_seconds, patch_seconds, has_hooks: self.dice.chance(30) };
        if std::mem::replace(&mut *self.chart.release.lock(), release).has_hooks != release.has_hooks {
            self.world.history.add(Fact::HooksConfigured(release.has_hooks));
        }
    }

    fn violate(&mut self, class: &str, detail: String) {
        self.violations.push(Violation { at: self.world.history.elapsed(), class: class.to_owned(), detail });
    }

    async fn play_night(&mut self, night: usize) {
        let world = self.world.clone();
        let is_calm = night + CALM_NIGHTS > NIGHTS || self.dice.chance(90);
        if self.dice.chance(25) {
            self.upgrade_release();
        }

        // Most faults only matter while a node is serviced.
        for machine in world.sim.machines() {
            // The only control-plane node needs --accept-outage.
            let is_eligible = !machine.is_control_plane() || world.spec.control_planes > 1;
            if is_eligible && self.dice.chance(if is_calm { 1 } else { 30 }) {
                world.sim.host(machine.name()).expect("a host").update_faults(|it| it.reboot_required = true);
                let need = Need { reboots: machine.reboots(), calm_nights: 0 };
                let node = machine.name().to_owned();
                self.needs.entry(node.clone()).or_insert(need);
                let total = self.totals.entry(node.clone()).or_default();
                *total += 1;
                world.history.add(Fact::Needs { node, reboots: *total });
            }
        }

        world.note(format!(
            "NIGHT {night}, calm: {is_calm}, {:?}, due: {:?}",
            *self.chart.release.lock(),
            self.needs.keys()
        ));

        let blocked = self.undrainable_nodes();
        let name = format!("night-{night}");
        let condition = Box::pin(self.run_job(&name, is_calm)).await;
        job::end_job(&world, &name, condition);

        if !is_calm {
            self.await_morning().await;
        }
        self.collect_garbage(night);
        self.expire_copies(night);

        if night == BLOCKED_NIGHTS {
            world.sim.store().remove(&POD_DISRUPTION_BUDGETS, "shop", "ledger");
        }
        self.needs.retain(|node, need| world.sim.machine(node).expect("a machine").reboots() == need.reboots);

        let mut overdue = Vec::new();
        for (node, need) in &mut self.needs {
            need.calm_nights = if is_calm && !blocked.contains(node) { need.calm_nights + 1 } else { 0 };
            overdue.extend((need.calm_nights >= CALM_NIGHTS).then(|| node.clone()));
        }
        if !overdue.is_empty() {
            self.violate("nights/not-rebooted", format!("{overdue:?} still due after night {night}"));
        }
    }

    /// Waits until the faults are over, and the watchdog has seen what they left.
    async fn await_morning(&self) {
        while !self.world.sim.machines().iter().all(|machine| machine.is_on()) {
            sleep(Duration::from_mins(1)).await;
        }
        for machine in self.world.sim.machines() {
            self.world.sim.host(machine.name()).expect("a host").update_faults(|it| it.reboot_cuts = false);
        }
        sleep(WATCHDOG_INTERVAL).await;
        // A calm night can take only seconds, so one inspection could otherwise hold the lock for several of
        // them.
        drop(self.chart.inspection.lock().await);
    }

    /// Removes old Jobs as the CronJob's controller would, and the disks of their pods.
    fn collect_garbage(&self, night: usize) {
        let store = self.world.sim.store();
        let name = format!("night-{}", night.saturating_sub(2));
        for process in self.chart.processes.lock().iter() {
            if store.remove(&PODS, job::NAMESPACE, &format!("{name}-{}", process.number)).is_some() {
                drop(std::fs::remove_dir_all(&process.state_dir));
            }
        }
        store.remove(&JOBS, job::NAMESPACE, &name);
    }

    fn expire_copies(&mut self, night: usize) {
        let expire = |map: &mut serde_json::Value| {
            let Some(entries) = map.get_mut("binaryData").and_then(|data| data.as_object_mut()) else {
                return;
            };
            entries.retain(|name, _| {
                *self.copies.entry(name.clone()).or_insert(night) + RETAINED_NIGHTS > night
            });
        };
        drop(self.world.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop", expire));
    }

    fn undrainable_nodes(&self) -> BTreeSet<String> {
        let store = self.world.sim.store();
        if store.get(&POD_DISRUPTION_BUDGETS, "shop", "ledger").is_none() {
            return BTreeSet::new();
        }
        let pods = store.list(&PODS, Some("shop"));
        let blockers = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == "ledger");
        blockers.filter_map(|pod| pod["spec"]["nodeName"].as_str().map(str::to_owned)).collect()
    }

    /// Acts as the Job's controller with the chart's failure policy. Returns the Job's final condition.
    async fn run_job(&mut self, name: &str, is_calm: bool) -> &'static str {
        let deadline = Instant::now() + PATIENCE;
        let mut failures = 0;
        let mut counts =
            if is_calm { vec![] } else { vec![self.dice.pick(&[0, 0, 1]), self.dice.pick(&[1, 2, 3])] };
        while failures <= BACKOFF_LIMIT {
            if Instant::now() > deadline {
                self.violate("nights/hang", format!("{name} does not end"));
                break;
            }

            let nodes = job::schedulable_nodes(&self.world);
            if nodes.is_empty() {
                sleep(Duration::from_mins(1)).await;
                continue;
            }

            let faults = (0..counts.pop().unwrap_or_default()).map(|_| self.fault()).collect();
            let process = self.chart.process(faults);
            let node = self.dice.pick(&nodes);
            let identity = job::create_pod(&process, name, &node, true);
            match Box::pin(self.run_pod(&process, identity, deadline)).await.map(Exit::code) {
                Some(0) => return "Complete",
                Some(2 | 3) => break,
                Some(75 | 130) => {}
                _ => failures += 1,
            }

            let cannot_start = !is_calm && self.dice.chance(20);
            if cannot_start {
                self.world.note("FAULT: no successor can start for 15m".to_owned());
            }
            sleep(if cannot_start { Duration::from_mins(15) } else { Duration::from_secs(10) }).await;
        }
        "Failed"
    }

    /// Runs a pod until its Job may replace it. Returns `None` if it was killed or lost with its node.
    async fn run_pod(
        &mut self,
        process: &Arc<Process>,
        identity: RunnerIdentity,
        deadline: Instant,
    ) -> Option<Exit> {
        let world = self.world.clone();
        let pod = identity.pod.clone();
        let node = identity.node.to_string();
        let machine = world.sim.machine(&node).expect("a machine").clone();
        world.note(format!("process {} on {node}", process.number));
        process.reach(Trigger::Start);

        let mut task =
            tokio::task::spawn_local(execute(process.clone(), identity, *self.chart.release.lock()));
        let exit = loop {
            tokio::select! {
                biased;
                () = process.killed.cancelled() => break None,
                exit = &mut task => break exit.ok(),
                () = sleep(Duration::from_secs(1)) => if !machine.is_on() || Instant::now() > deadline {
                    process.kill();
                },
            }
        };

        process.network.switch(Link::Cut);
        process.ended.cancel();

        // A runner reports every result but these.
        if exit.is_some_and(|exit| !matches!(exit, Exit::Done | Exit::HandedOver)) {
            self.chart.notify();
        }

        if exit.is_none() && machine.is_on() && self.dice.chance(50) {
            let machine = machine.clone();
            let minutes = self.dice.pick(&[3, 20, 40]);
            // Without an API server no pod can start, so a longer outage could only be reported from outside.
            let stops_api = machine.is_control_plane() && world.spec.control_planes == 1;
            let minutes = if stops_api { minutes.min(20) } else { minutes };
            world.note(format!("FAULT: {node} loses power for {minutes}m"));
            machine.power_off();
            tokio::spawn(async move {
                sleep(Duration::from_mins(minutes)).await;
                machine.power_on();
            });
        }

        // Only its kubelet or the watchdog can end a pod.
        while !machine.is_on() && !job::has_pod_ended(&world, &pod) {
            sleep(Duration::from_secs(10)).await;
        }
        job::end_pod(&world, &pod);
        exit
    }

    fn fault(&mut self) -> ScheduledFault {
        use StepKind::{Back, Cordon, Down, Drain, Lock, Preflight, Reboot, Uncordon, Unlock, Verify};

        let dice = &mut self.dice;
        let step = dice.pick(&[Lock, Preflight, Cordon, Drain, Reboot, Down, Back, Verify, Uncordon, Unlock]);
        let count = dice.pick(&[1, 1, 2]);
        let write = dice.pick(&[1, 3, 6, 10, 20, 40]);
        let at = if dice.chance(80) { Trigger::Step(step, count) } else { Trigger::Write(write) };

        let requests = Fault::Requests {
            target: dice.pick(&[
                Target::Reads,
                Target::Writes,
                Target::NodeWrites,
                Target::JournalWrites,
                Target::Lock,
            ]),
            effect: dice.pick(&[
                Effect::LostResponse,
                Effect::Error,
                Effect::Forbidden,
                Effect::Slow,
                Effect::Late,
            ]),
            times: dice.pick(&[1, 3, 100]),
        };

        let control_plane = dice.chance(40);
        let seconds = dice.pick(&[40, 200, 900]);
        let fault = dice.pick(&[
            Fault::Kill,
            Fault::Kill,
            Fault::Interrupt,
            Fault::Stall { seconds },
            requests,
            requests,
            Fault::ApiDown { seconds: seconds.min(200) },
            Fault::LostRebootResponse,
            Fault::NodeFails { control_plane, seconds },
            Fault::Pause { seconds: seconds.min(200) },
        ]);
        ScheduledFault { at, after_ms: dice.pick(&[0, 0, 5, 1000]), fault }
    }

    fn judge(mut self) -> Played {
        let history = final_history(&self.world);
        let notices = self.chart.notices.lock().clone();
        for (node, since, until) in cordons(&history) {
            let is_told = notices.iter().any(|at| (since..=since + MAX_SILENCE).contains(at));
            if until.unwrap_or_else(|| self.world.history.elapsed()) > since + MAX_SILENCE && !is_told {
                self.violate("nights/silent", format!("{node} is cordoned after {}s", since.as_secs()));
            }
            if until.is_none() && self.violations.is_empty() {
                self.violate("nights/cordoned", format!("{node} stays cordoned after {}s", since.as_secs()));
            }
        }

        self.violations.extend(invariants::check(&history));
        Played {
            history,
            violations: self.violations,
            reached: self.world.reached.lock().clone(),
            trace: Vec::new(),
        }
    }
}

/// Returns each of pitstop's cordons, with its start and its end.
fn cordons(history: &[Entry]) -> Vec<(String, Duration, Option<Duration>)> {
    let mut open = BTreeMap::new();
    let mut found = Vec::new();
    for entry in history {
        let Fact::Node { name, state } = &entry.fact else { continue };
        if state.marks.contains(&Mark::Cordon) {
            open.entry(name.clone()).or_insert(entry.at);
        } else if let Some(since) = open.remove(name) {
            found.push((name.clone(), since, Some(entry.at)));
        }
    }
    found.extend(open.into_iter().map(|(node, since)| (node, since, None)));
    found
}

/// Returns the backends of a pod, with the configuration of `release`.
fn connect(process: &Arc<Process>, identity: &RunnerIdentity, release: Release) -> TestEnv {
    let mut env = process.connect();
    let settings = &mut env.backends.settings;
    settings.holder = identity.holder();
    settings.runner = Some(identity.clone());
    settings.service.patch = (release.patch_seconds > 0).then(|| CommandSpec {
        argv: vec!["sleep".to_owned(), release.patch_seconds.to_string()],
        timeout: Duration::from_mins(5),
    });
    if release.has_hooks {
        crate::harness::programs::configure_hooks(&mut settings.service);
    }
    env.backends.apply_host_access();
    env
}

async fn execute(process: Arc<Process>, identity: RunnerIdentity, release: Release) -> Exit {
    sleep(Duration::from_secs(5)).await;
    let env = connect(&process, &identity, release);
    let backends = env.backends.clone();
    let command = format!(
        "roll --all --if-needed --no-canary --node-interval {0}s --control-plane-interval {0}s",
        release.interval_seconds
    );
    let runner = Runner {
        job: Job { identity, run: None, confirmed: None, resumption: None },
        backends,
        policy: policy(),
        flags: Some(flags(parse(&command))),
        notifier: Notifier::default(),
        wait: Duration::from_secs(30),
        terminate: process.terminate.clone(),
    };

    let mut observe = |event: &_| process.observe(event);
    let ending = embed(process.clone(), Box::pin(runner.execute(&mut observe))).await;
    process.print(&format!("EXIT {}: {}", ending.exit.code(), ending.summary));
    ending.exit
}

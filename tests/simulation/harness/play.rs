//! Plays a case in virtual time: runs its processes, heals the faults, recovers every run, and checks the
//! history.

use crate::aim::Trace;
use crate::availability::{Availability, Period};
use crate::case::{Case, FrontEnd, Invocation, Meanwhile, Mess, Trigger, User};
use crate::harness::front_end::{self, job_run_id};
use crate::harness::process::Process;
use crate::harness::world::World;
use crate::outages::Truth;
use crate::owner::Owner;
use crate::twin;
use pitstop::domain::{Kind, RunId, RunState, RunView, Stamp, StepKind};
use pitstop::engine::journal::History;
use pitstop::{backend, sim};
use pitstop_testkit::history::{Entry, Fact, Goal, RunNumber, Write};
use pitstop_testkit::invariants::{self, Violation};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::runtime::RngSeed;
use tokio::time::{sleep, timeout};

/// 2027-01-01, in seconds since the Unix epoch.
const EPOCH: i64 = 1_798_761_600;
/// How long a process may take before it counts as hung.
const PATIENCE: Duration = Duration::from_hours(2);

thread_local! {
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Makes panics visible that Tokio or the engine would catch.
fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            PANICS.with_borrow_mut(|panics| panics.push(info.to_string()));
            print(info);
        }));
    });
}

pub struct Played {
    pub history: Vec<Entry>,
    pub violations: Vec<Violation>,
    pub reached: BTreeSet<String>,
    /// The course of the first process.
    pub trace: Trace,
}

impl Played {
    pub fn violates(&self, class: &str) -> bool {
        self.violations.iter().any(|violation| violation.class == class)
    }

    /// Formats the history, one line per entry.
    pub fn transcript(&self) -> String {
        let line = |entry: &Entry| match &entry.fact {
            Fact::Note(text) => format!("{:9.3}  {text}\n", entry.at.as_secs_f64()),
            fact => format!("{:9.3}  {fact:?}\n", entry.at.as_secs_f64()),
        };
        self.history.iter().map(line).collect()
    }
}

/// Runs `work` on a thread of its own, whose clock and random numbers follow from `seed`.
pub fn in_virtual_time<T: Send, F: Future<Output = T>>(
    seed: u64,
    work: impl FnOnce() -> F + Send,
) -> std::thread::Result<T> {
    record_panics();
    let work = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .build();
        tokio::task::LocalSet::new().block_on(&runtime.expect("a runtime"), async {
            backend::entropy::seed_thread(seed, Stamp(EPOCH * 1000));
            sim::entropy::seed_thread(seed, jiff::Timestamp::from_second(EPOCH).expect("a time"));
            work().await
        })
    };

    std::thread::scope(|scope| {
        std::thread::Builder::new().stack_size(32 << 20).spawn_scoped(scope, work).expect("a thread").join()
    })
}

/// Returns the history of `world`, with the panics of this thread.
pub fn final_history(world: &World) -> Vec<Entry> {
    for message in PANICS.take() {
        world.history.add(Fact::Panicked { message });
    }
    world.history.entries()
}

pub fn play(case: &Case) -> Played {
    let played = in_virtual_time(case.seed, || async {
        let world = World::start(&case.cluster, case.processes[0].command.starts_with("resolve")).await;
        world.reached.lock().insert(format!("cluster {:?}", case.cluster.distribution));

        let mut run_of_twin = None;
        if case.cluster.has_twin {
            run_of_twin = Box::pin(twin::leave_unfinished_run(&world, &case.processes[0].command)).await;
        }
        crate::harness::programs::install(&world);

        if let Some(node) = case.processes[0].command.strip_prefix("replace ") {
            world.sim.machine(node).expect("a machine").power_off();
            sleep(Duration::from_mins(6)).await;
        }

        // A user can continue after the warning that an application has not recovered.
        let has_user =
            case.processes.iter().any(|it| matches!(it.front_end, FrontEnd::Keys | FrontEnd::Console));
        let has_failing_pods = case.cluster.is_busy || case.cluster.bad_update.is_some();
        world.history.add(Fact::Undisturbed(!has_user && !has_failing_pods));
        if let Some(fault) = case.cluster.bad_update {
            tokio::spawn(crate::spreading::spoil(world.clone(), fault));
        }
        if case.cluster.is_busy {
            world.reached.lock().insert("busy cluster".to_owned());
            tokio::spawn(crate::beside::live(world.clone()));
        }

        let mut availability = Availability::new(world.sim.store());
        let mut owner = Owner::new(&world);
        let mut surges = crate::surges::Surges::new(&world);
        let mut spreading = crate::spreading::Spreading::new(&world);
        let mut patience = crate::autoscaler::Patience::new(&world);
        let mut last_pods = crate::last_pods::LastPods::new(&world);
        let mut custody = crate::local_data::Custody::new(&world);
        let mut stage = Stage { case, world, commands: Vec::new(), processes: Vec::new(), after_retry: None };
        tokio::select! {
            biased;
            () = availability.follow() => panic!("the store has stopped"),
            () = surges.follow() => panic!("the store has stopped"),
            () = spreading.follow() => panic!("the store has stopped"),
            () = patience.follow() => panic!("the store has stopped"),
            () = last_pods.follow() => panic!("the store has stopped"),
            () = custody.follow() => panic!("the store has stopped"),
            () = owner.operate(case.seed) => panic!("the operator has stopped"),
            () = Box::pin(stage.play_and_recover()) => {}
        }
        if case.cluster.has_twin {
            Box::pin(twin::check_outage(&stage.world, run_of_twin)).await;
        }

        let history = final_history(&stage.world);
        let verdict = invariants::judge(&history);
        let mut reached = stage.world.reached.lock().clone();
        reached.extend(verdict.compared.iter().map(|invariant| format!("compared {invariant}")));
        let periods = availability.periods(backend::clock::now().0);
        let mut of_results = stage.check_results(&history, &periods, &mut reached);
        of_results.extend(owner.check(case, &history, &mut reached));
        of_results.extend(spreading.check(case, &history, &mut reached));
        of_results.extend(custody.finish(case, &history, &mut reached));
        of_results.extend(last_pods.finish(case, &history, &mut reached));

        let mut played =
            Played { violations: verdict.violations, history, reached, trace: stage.processes[0].trace() };
        played.violations.extend(of_results);
        played.violations.extend(surges.finish());
        played.violations.extend(stage.after_retry);
        played.violations.extend(patience.violation);
        played.violations.extend(crate::admission::check(case, &played));
        played
    });
    played.unwrap_or_else(|_| panic!("this case panicked:\n{}", case.to_toml()))
}

struct Stage<'a> {
    case: &'a Case,
    world: Arc<World>,
    /// The command that started each run.
    commands: Vec<String>,
    processes: Vec<Arc<Process>>,
    /// What a retry has left for the recovery, although it should not have.
    after_retry: Option<Violation>,
}

impl Stage<'_> {
    async fn play_and_recover(&mut self) {
        self.run_processes().await;
        self.heal().await;
        self.after_retry = crate::surges::check_retry(&self.world, self.case);
        self.check_after_remedy().await;
        self.recover().await;
    }

    /// Compares the outages in the result of each process with those that have happened.
    fn check_results(
        &self,
        history: &[Entry],
        apps: &[Period],
        reached: &mut BTreeSet<String>,
    ) -> Vec<Violation> {
        let elapsed = i64::try_from(self.world.history.elapsed().as_millis()).expect("a short history");
        let truth = Truth::new(history, backend::clock::now().0 - elapsed, apps);

        // A process that is taken over leaves the result to its successor.
        let is_first_alone = history.iter().find_map(|entry| match entry.fact {
            Fact::Reported { process: 0, .. } => Some(true),
            Fact::Started { process: 1, .. } => Some(false),
            _ => None,
        });
        let has_undrained_reboot = self.commands.iter().any(|command| command.contains("--no-drain"))
            || history.iter().any(|entry| matches!(entry.fact, Fact::Skipped { .. } | Fact::Edited { .. }));

        let mut violations = Vec::new();
        for process in &self.processes {
            let mut witness = process.witness();
            if has_undrained_reboot {
                witness.allow_undrained_reboot();
            }
            let is_whole = process.number == 0 && is_first_alone == Some(true);
            violations.extend(truth.check(&witness, is_whole, reached));
        }
        violations
    }

    async fn run_processes(&mut self) {
        for invocation in &self.case.processes {
            if let Some(previous) = self.processes.last().filter(|_| !invocation.overlaps) {
                let _ =
                    timeout(PATIENCE, previous.stalled.run_until_cancelled(previous.ended.cancelled())).await;
            }
            sleep(Duration::from_secs(invocation.wait_seconds)).await;
            if let Some(change) = invocation.meanwhile.filter(|_| !self.is_over(0)) {
                crate::meanwhile::apply(&self.world, change, &self.commands[0]).await;
            }
            if invocation.command == "repeat" {
                self.repeat(invocation);
                continue;
            }
            let run = if invocation.is_takeover() { 0 } else { self.confirm(&invocation.command) };
            self.spawn(run, invocation.clone());
        }

        let all = futures::future::join_all(self.processes.iter().map(|process| process.ended.cancelled()));
        let _ = timeout(Duration::from_mins(20), all).await;
    }

    /// Repeats the last command, unless its run is over.
    ///
    /// After a refusal or an interruption, the user still wants the work done once, so nothing more is
    /// confirmed. A run starts anew if it has failed or is partly undone, if it is a single reboot whose node is
    /// back in service, or if the user requests something else.
    fn repeat(&mut self, invocation: &Invocation) {
        let mut run = self.commands.len() - 1;
        let mut command = self.commands[run].clone();
        if self.is_over(run) {
            return;
        }
        if let Some(change) = invocation.meanwhile {
            command = change.amend(&command);
        }

        let starts_anew = |view: &RunView| {
            let has_failed = view.state == RunState::Failed && view.ended.is_some();
            // The console offers to resume a failed run that has left something.
            let is_offered = invocation.front_end == FrontEnd::Console && !view.left.is_empty();
            has_failed && !is_offered
                || self.is_back_in_service(view)
                || view.steps.iter().any(|step| step.is_undo)
        };
        if self.last_driver(run).and_then(|process| process.with_view(starts_anew)) == Some(true)
            || invocation.meanwhile.is_some_and(Meanwhile::changes_request)
        {
            run = self.confirm(&command);
        } else if self.may_have_lost_result(invocation) {
            let earlier = std::mem::replace(&mut run, self.confirm(&command));
            self.world.history.add(Fact::MayResume { run, earlier });
        } else {
            self.world.history.add(Fact::Repeated { run });
        }
        self.spawn(run, Invocation { command, ..invocation.clone() });
    }

    fn is_back_in_service(&self, view: &RunView) -> bool {
        let Some(node) = view.single_node().filter(|_| view.kind == Kind::Reboot) else { return false };
        let object = self.world.sim.store().get(&sim::store::resources::NODES, "", node.as_str());
        view.has_completed(StepKind::Cordon)
            && object.is_some_and(|node| node["spec"]["unschedulable"] != true)
    }

    /// Returns whether someone has changed a node, which can undo a step that was finished.
    fn may_have_lost_result(&self, invocation: &Invocation) -> bool {
        let reached = self.world.reached.lock();
        invocation.meanwhile.is_some_and(|change| change != Meanwhile::NewAddress)
            || reached.contains("fault Uncordon")
            || reached.contains("fault Recordon")
    }

    /// Runs `pitstop check` on the machine of a remedy, and records whether it reports that run.
    async fn check_after_remedy(&self) {
        if !self.commands[0].starts_with("resolve") {
            return;
        }
        let start = self.world.history.entries().len();
        let process = Process::new(&self.world, 0, Invocation::new("check", User::First), &self.processes);
        let exit = Box::pin(front_end::execute(&process, "check", None, 0)).await;
        process.network.switch(crate::harness::network::Link::Cut);

        let names_run = |entry: &Entry| matches!(&entry.fact, Fact::Note(line) if line.contains("resolve-"));
        let reports_remedy = exit.code() != 0 && self.world.history.entries()[start..].iter().any(names_run);
        self.world.history.add(Fact::Checked { reports_remedy });
    }

    /// Records what the user asks for, from the command line alone.
    fn confirm(&mut self, command: &str) -> RunNumber {
        let words: Vec<&str> = command.split(' ').collect();
        let goal = match words[0] {
            "drain" => Goal::Drain,
            "upgrade" => Goal::Upgrade,
            "resolve" => Goal::Remedy,
            "defrag" => Goal::Defragment,
            "unlock" => Goal::Unlock,
            "power-cycle" => Goal::PowerCycle,
            "replace" => Goal::Replace,
            "move" => Goal::Migrate,
            _ if words.contains(&"drain-only") => Goal::Drain,
            _ if words.contains(&"--action") => Goal::Command,
            _ if words.contains(&"--no-drain") => Goal::RebootWithPods,
            _ => Goal::Reboot,
        };

        let nodes = words.iter().filter(|word| self.world.sim.machine(word).is_some());
        let limit = words.windows(2).find(|pair| pair[0] == "--max-unavailable");
        let is_roll = matches!(words[0], "roll" | "upgrade");
        let max_unavailable = is_roll.then(|| limit.map_or(1, |pair| pair[1].parse().expect("a number")));
        let run = self.commands.len();
        let nodes = nodes.map(|node| (*node).to_owned()).collect();
        self.world.history.add(Fact::Confirmed { run, goal, nodes, max_unavailable });
        if goal == Goal::Drain {
            self.world.history.add(Fact::DrainsAllPods { run });
        }
        self.commands.push(command.to_owned());
        run
    }

    fn processes_of(&self, run: RunNumber) -> impl DoubleEndedIterator<Item = &Arc<Process>> {
        self.processes.iter().filter(move |process| process.run == run)
    }

    fn run_id(&self, run: RunNumber) -> Option<RunId> {
        let first = self.processes_of(run).next()?;
        if first.invocation.front_end == FrontEnd::Job {
            return Some(job_run_id(&self.commands[run]));
        }
        // A command that is repeated before its first change gets a new ID.
        self.processes_of(run).rev().find_map(|process| process.with_view(|view| view.id.clone()))
    }

    fn spawn(&mut self, run: RunNumber, invocation: Invocation) -> Arc<Process> {
        self.spawn_for(run, self.run_id(run), invocation)
    }

    fn spawn_for(&mut self, run: RunNumber, id: Option<RunId>, invocation: Invocation) -> Arc<Process> {
        let world = self.world.clone();
        let command = self.commands[run].clone();
        let seed = self.case.seed;
        let Invocation { front_end, user, .. } = invocation;
        world.note(format!(
            "process {} of {user:?}, {front_end:?}: {}",
            self.processes.len(),
            invocation.command
        ));
        world.reached.lock().insert(format!("front end {front_end:?}"));

        let process = Process::new(&world, run, invocation, &self.processes);
        self.processes.push(process.clone());
        world.history.add(Fact::Started { process: process.number, run });
        world.history.add(Fact::UsesStoredSettings(process.invocation.is_takeover()));
        process.reach(Trigger::Start);

        let handle = process.clone();
        tokio::task::spawn_local(async move {
            let exit = Box::pin(front_end::execute(&process, &command, id, seed)).await;
            if !process.killed.is_cancelled() {
                world.history.add(Fact::Exited { process: process.number, code: exit.code() });
            }
            // No task of a process outlives it.
            process.network.switch(crate::harness::network::Link::Cut);
            process.ended.cancel();
        });
        handle
    }

    async fn wait_for(&self, process: &Process) {
        if timeout(PATIENCE, process.ended.cancelled()).await.is_err() {
            self.world.history.add(Fact::Hung { process: process.number });
            process.kill();
        }
    }

    async fn heal(&self) {
        self.world.note("the faults heal".to_owned());
        self.world.healed.cancel();
        for machine in self.world.sim.machines() {
            self.world.sim.host(machine.name()).expect("a host").update_faults(|faults| faults.stop_job = 0);
        }
        for process in &self.processes {
            process.network.clear_rules();
        }

        for process in &self.processes {
            self.wait_for(process).await;
        }
        if (0..self.commands.len()).any(|run| !self.is_over(run)) {
            let spec = &self.world.spec;
            sleep(Duration::from_secs(90 + spec.shutdown_seconds + spec.slow_boot_seconds)).await;
        }
    }

    /// Returns the process that drove the run last: the one whose lock remains, or else the newest.
    fn last_driver(&self, run: RunNumber) -> Option<&Arc<Process>> {
        let mut is_locked = false;
        let mut writer = None;
        for entry in self.world.history.entries() {
            match entry.fact {
                Fact::Lock { is_held, .. } => is_locked = is_held,
                Fact::Wrote { process, write: Write::Lock, .. } => writer = Some(process),
                _ => {}
            }
        }

        let newest = self.processes_of(run).rfind(|process| process.with_view(|_| ()).is_some());
        let is_final = newest.and_then(|process| process.report()).is_some_and(|report| report.is_final);
        // An older process can acquire the lock after a newer one has ended the run.
        let holder = self.processes_of(run).find(|process| is_locked && Some(process.number) == writer);
        holder.filter(|_| is_final).or(newest)
    }

    fn is_over(&self, run: RunNumber) -> bool {
        self.last_driver(run).and_then(|process| process.report()).is_some_and(|report| report.is_final)
    }

    /// Aborts the remedies that pitstop lists as unfinished on each machine.
    async fn abort_remedies(&mut self) {
        for user in [User::First, User::Second] {
            for record in History::open(&self.world.state_dir(user)).unsettled() {
                if record.header.kind == Kind::Resolve {
                    // Another unfinished remedy may hold a change too, so only the final state is judged.
                    let run = self.confirm("unlock");
                    let process =
                        self.spawn_for(run, Some(record.header.run), Invocation::new("abort", user));
                    self.wait_for(&process).await;
                }
            }
        }
    }

    /// Does what the manual advises: resume or abort, first on the machine that drove the run last.
    async fn recover(&mut self) {
        for run in (0..self.commands.len()).rev() {
            let user = self.last_driver(run).map_or(User::First, |process| process.invocation.user);
            let other = if user == User::First { User::Second } else { User::First };
            let mut attempts = vec![("abort", user), ("abort", user), ("abort", other)];
            if self.case.resumes {
                attempts[0].0 = "resume";
            }

            // A Job that is killed before it has stored its journal leaves only its lock.
            attempts.push(("unlock", user));
            for (command, user) in attempts {
                let is_stored =
                    self.world.sim.store().get(&sim::store::resources::CONFIG_MAPS, "kube-system", "pitstop");
                if self.is_over(run) || command == "unlock" && is_stored.is_some() {
                    break;
                }
                // Clearing the lock is a run of its own, whose result says nothing about this one.
                let number = if command == "unlock" { self.confirm(command) } else { run };
                let process = self.spawn(number, Invocation::new(command, user));
                self.wait_for(&process).await;
            }
        }

        if self.case.cluster.mess == Some(Mess::TightBudget) {
            self.abort_remedies().await;
        }

        // Let late requests arrive.
        sleep(Duration::from_secs(21)).await;
        self.world.history.add(Fact::Recovered);
    }
}

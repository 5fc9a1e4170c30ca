//! One simulated process of pitstop: what it has done so far, and the faults that wait for it.

use crate::aim::Trace;
use crate::case::{Distribution, Fault, FrontEnd, Invocation, Meanwhile, ScheduledFault, Trigger, Written};
use crate::harness::network::{Link, Network};
use crate::harness::world::{World, scratch_dir};
use crate::outages::Witness;
use crate::remedies::Remedies;
use parking_lot::Mutex;
use pitstop::backend::etcd::{Etcd, EtcdOptions};
use pitstop::domain::{RunChange, RunEvent, RunView, StepKind};
use pitstop::engine::report::RunReport;
use pitstop::engine::{CommandSpec, journal};
use pitstop::output::embedding::Embedder;
use pitstop::sim::api::faults::Connection;
use pitstop_testkit::env::{TestEnv, build_backends};
use pitstop_testkit::facts::{is_skip_by_user, summarize};
use pitstop_testkit::history::{Fact, ProcessNumber, Report, RunNumber};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub struct Process {
    pub number: ProcessNumber,
    pub run: RunNumber,
    pub invocation: Invocation,
    pub world: Arc<World>,
    pub network: Network,
    pub state_dir: PathBuf,
    pub interrupts: Notify,
    /// Cancelled on the first interrupt.
    pub terminate: CancellationToken,
    pub killed: CancellationToken,
    /// Cancelled when the process has exited or was killed.
    pub ended: CancellationToken,
    pub stalled: CancellationToken,
    /// The processes that were started earlier.
    earlier: Vec<Arc<Process>>,
    progress: Mutex<Progress>,
    remedies: Remedies,
    this: Weak<Self>,
}

#[derive(Default)]
struct Progress {
    view: Option<RunView>,
    steps: Vec<StepKind>,
    writes: Vec<Written>,
    trace: Trace,
    node: Option<String>,
    report: Option<Report>,
    witness: Witness,
}

impl Process {
    pub fn new(
        world: &Arc<World>,
        run: RunNumber,
        invocation: Invocation,
        earlier: &[Arc<Self>],
    ) -> Arc<Self> {
        let number = earlier.len();
        world.has_job.fetch_or(invocation.front_end == FrontEnd::Job, Ordering::Relaxed);
        let state_dir = match invocation.front_end {
            FrontEnd::Job => world.dir.path().join(format!("pod-{number}")),
            FrontEnd::Yes | FrontEnd::Keys | FrontEnd::Console => world.state_dir(invocation.user),
        };

        Arc::new_cyclic(|this| Self {
            number,
            run,
            invocation,
            world: world.clone(),
            network: Network::default(),
            state_dir,
            interrupts: Notify::new(),
            terminate: CancellationToken::new(),
            killed: CancellationToken::new(),
            ended: CancellationToken::new(),
            stalled: CancellationToken::new(),
            earlier: earlier.to_vec(),
            progress: Mutex::default(),
            remedies: Remedies::default(),
            this: this.clone(),
        })
    }

    /// Returns backends that reach the cluster only through this process's network.
    pub fn connect(self: &Arc<Self>) -> TestEnv {
        let world = &self.world;
        let dir = scratch_dir();
        let mut backends =
            build_backends(&world.sim, dir.path(), None, crate::harness::network::dialer(self));
        backends.cluster = crate::harness::network::cluster(self);

        if world.is_twin.load(Ordering::Relaxed) {
            backends.cluster = backends.cluster.with_route("twin");
        }
        if *world.meanwhile.lock() == Some(Meanwhile::NewAddress) {
            backends.cluster = backends.cluster.with_route("tunnel");
        }
        if world.spec.distribution != Distribution::Kubeadm {
            let dialer = crate::harness::network::dialer(self);
            backends.etcd = Some(Etcd::new(EtcdOptions::default(), dialer, backends.hosts.clone()));
        }

        let settings = &mut backends.settings;
        settings.holder = format!("{:?}@desk", self.invocation.user).to_lowercase();
        settings.state_dir = self.state_dir.clone();
        settings.snapshot_dir = world.snapshot_dir.lock().clone();

        // Short timeouts keep cases cheap.
        settings.timing.lease = Duration::from_secs(30);
        settings.timing.poll = Duration::from_secs(4);
        settings.timing.boot_timeout = Duration::from_mins(4);
        settings.timing.ready_timeout = Duration::from_mins(2);
        // A node that fails again must then be Ready for 2m.
        settings.timing.verify_timeout = Duration::from_mins(4);
        settings.timing.load_balancer_delay = Duration::from_secs(5);

        if world.spec.patch_seconds > 0 {
            let argv = vec!["sleep".to_owned(), world.spec.patch_seconds.to_string()];
            settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(5) });
        }
        settings.service.surges = world.spec.surges;
        crate::harness::programs::configure(&mut settings.service, world);
        crate::harness::programs::reconfigure(&mut settings.service, world);

        let env = TestEnv { sim: world.sim.clone(), backends, dir, auditor: None };
        if world.spec.host_pods { env.via_pod() } else { env }
    }

    pub fn with_view<T>(&self, read: impl FnOnce(&RunView) -> T) -> Option<T> {
        self.progress.lock().view.as_ref().map(read)
    }

    pub fn report(&self) -> Option<Report> {
        self.progress.lock().report.clone()
    }

    pub fn trace(&self) -> Trace {
        self.progress.lock().trace.clone()
    }

    pub fn reach_write_to(&self, object: Written) {
        let mut progress = self.progress.lock();
        progress.writes.push(object);
        let count = progress.writes.iter().filter(|other| **other == object).count();
        drop(progress);
        self.reach(Trigger::WriteTo(object, count));
    }

    /// Injects or schedules the faults that wait for `trigger`.
    pub fn reach(&self, trigger: Trigger) {
        self.progress.lock().trace.push((trigger, self.world.history.elapsed()));
        for ScheduledFault { after_ms, fault, .. } in
            self.invocation.faults.iter().filter(|it| it.at == trigger).cloned()
        {
            let process = self.this.upgrade().expect("a process");
            if after_ms == 0 {
                process.inject(fault);
            } else {
                tokio::spawn(async move {
                    tokio::time::sleep(Duration::from_millis(after_ms)).await;
                    process.inject(fault);
                });
            }
        }
    }

    fn inject(self: Arc<Self>, fault: Fault) {
        let world = self.world.clone();
        if world.healed.is_cancelled() || self.ended.is_cancelled() {
            return;
        }

        world.note(format!("FAULT in process {}: {fault:?}", self.number));
        world.reached.lock().insert(format!("fault {}", fault.name()));

        let node = self.progress.lock().node.clone().unwrap_or_else(|| "cp-1".to_owned());
        if !matches!(fault, Fault::Kill | Fault::Interrupt | Fault::Stall { .. } | Fault::Requests { .. }) {
            world.history.add(Fact::Undisturbed(false));
        }

        match fault {
            Fault::Kill => self.kill(),
            // Outside a Job, pitstop handles signals only while it follows a run.
            Fault::Interrupt
                if self.invocation.front_end != FrontEnd::Job && self.with_view(|_| ()).is_none() =>
            {
                self.kill();
            }
            Fault::Interrupt => self.interrupt(),
            Fault::Stall { seconds } => {
                self.network.switch(Link::Held);
                self.stalled.cancel();
                tokio::spawn(async move {
                    world.lasts(seconds).await;
                    self.network.switch(Link::Open);
                });
            }
            Fault::Requests { target, effect, times } => self.network.add_rule(target, effect, times),
            Fault::ApiDown { seconds } => {
                world.sim.faults().set_connection_for(Connection::Down, Duration::from_secs(seconds));
            }
            Fault::LostRebootResponse => {
                for machine in world.sim.machines() {
                    world
                        .sim
                        .host(machine.name())
                        .expect("a host")
                        .update_faults(|faults| faults.reboot_cuts = true);
                }
            }
            Fault::NodeFails { control_plane, seconds } => {
                tokio::spawn(async move { world.fail_node(control_plane, &node, seconds).await });
            }
            Fault::MemberFails { seconds, times } => {
                tokio::spawn(async move { world.fail_member(&node, seconds, times).await });
            }
            Fault::OwnNodeFails { seconds } => {
                tokio::spawn(async move { world.cut_power(&node, seconds).await });
            }
            Fault::ProgramFails => world.next_program_fails.store(true, Ordering::Relaxed),
            Fault::LostNodeReturns => world.sim.machine(&node).expect("a machine").power_on(),
            Fault::Uncordon => drop(tokio::spawn(async move { world.set_cordon(&node, false).await })),
            Fault::Cordon => {
                let last = world.sim.machines().last().expect("a machine").name().to_owned();
                tokio::spawn(async move { world.set_cordon(&last, true).await });
            }
            Fault::Recordon => drop(tokio::spawn(async move { world.recordon(&node).await })),
            Fault::EditSettings => world.edit_settings(),
            Fault::Pause { seconds } => drop(tokio::spawn(async move { world.pause(seconds).await })),
            Fault::Exclude => world.exclude_workers(&node),
        }
    }

    pub fn witness(&self) -> Witness {
        self.progress.lock().witness.clone()
    }

    fn interrupt(&self) {
        self.interrupts.notify_one();
        self.terminate.cancel();
    }

    /// Cuts the process off from the cluster and from its user's disk, and lets its tasks wind down
    /// unobserved.
    pub fn kill(&self) {
        // Replacing a state directory would hide the journal of another process that is using it.
        let is_shared =
            self.earlier.iter().any(|other| other.state_dir == self.state_dir && !other.ended.is_cancelled());
        self.interrupt();
        if is_shared && !self.world.healed.is_cancelled() {
            return;
        }
        self.network.switch(Link::Cut);
        if self.invocation.front_end != FrontEnd::Job {
            self.world.freeze_state_dir(self.invocation.user);
        }
        self.killed.cancel();
        self.ended.cancel();
    }
}

impl Embedder for Process {
    fn print(&self, line: &str) {
        if !self.killed.is_cancelled() {
            self.world.note(format!("{}> {line}", self.number));
        }
    }

    fn observe(&self, event: &RunEvent) {
        if self.killed.is_cancelled() {
            return;
        }
        if self.invocation.front_end == FrontEnd::Console && self.remedies.observe(self, event) {
            return;
        }

        if matches!(self.invocation.front_end, FrontEnd::Keys | FrontEnd::Console)
            && is_skip_by_user(&event.change)
        {
            self.world.history.add(Fact::Skipped { run: self.run });
        }

        let mut progress = self.progress.lock();
        match (RunView::from_first_event(event), &mut progress.view) {
            (None, Some(view)) => view.apply(event),
            (view, _) => progress.view = view,
        }

        progress.witness.note_event(event);
        let Some(view) = &progress.view else { return };
        if let RunChange::Finished { state, left, open, .. } = &event.change {
            let report = summarize(view, *state, left.len(), open);
            self.print(&format!("{state:?}, with {left:?}"));
            self.world.history.add(Fact::Reported { process: self.number, report: report.clone() });
            progress.report = Some(report);
            if let Ok(record) = journal::find(&self.state_dir, Some(event.run.as_str())) {
                let summary = RunReport::new(&record).summary;
                self.world.history.add(Fact::Summarized {
                    process: self.number,
                    statements: [summary.impact, summary.unrelated].concat(),
                });
            }
            return;
        }

        let (view, change) = match &event.change {
            RunChange::Child { step, child } => {
                let node_run = view.roll.as_ref().and_then(|roll| roll.node_run(*step));
                (node_run.and_then(|node_run| node_run.child.as_deref()), &child.change)
            }
            change => (Some(view), change),
        };

        if self.invocation.front_end != FrontEnd::Yes
            && matches!(
                change,
                RunChange::StepEnded { .. } | RunChange::Noted { .. } | RunChange::Held { .. }
            )
        {
            self.print(&format!("{change:?}"));
        }

        let (Some(view), RunChange::StepStarted { step, .. }) = (view, change) else { return };
        let Some(step) = view.steps.get(*step).map(|step| step.step.clone()) else { return };
        progress.node = step.node.as_ref().map(|node| node.to_string()).or(progress.node.take());
        progress.steps.push(step.kind);
        progress.witness.note_step(step.kind, step.node.as_ref().map(|node| node.as_str()), event.at.0);

        let count = progress.steps.iter().filter(|kind| **kind == step.kind).count();
        drop(progress);
        self.world.reached.lock().insert(format!("step {:?}", step.kind));
        if let (StepKind::Verify, Some(node)) = (step.kind, step.node) {
            self.world.history.add(Fact::Verifying { process: self.number, node: node.to_string() });
        }
        self.reach(Trigger::Step(step.kind, count));
    }

    fn interrupts(&self) -> &Notify {
        &self.interrupts
    }
}

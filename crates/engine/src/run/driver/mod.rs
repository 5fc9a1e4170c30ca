//! Executes a plan: waits for confirmation if a step needs one, runs the step, and waits for a decision if it
//! fails.
//!
//! The driver is independent of what the steps do. It owns their order and timeouts, and the undo after an
//! abort. Whether a step waits is decided by [`Control`], to which the driver reports every event that
//! matters.
//!
//! | `RunState` | Event | Next state |
//! | --- | --- | --- |
//! | `Running` | The next step needs a confirmation | `Waiting` or `Paused` |
//! | `Running` | A step fails | `Failed` |
//! | `Running` | The last step ends | `Done` if the cluster shows the run's goal; otherwise `Failed` |
//! | `Running` | The last step of an undo ends | `Aborted` |
//! | `Waiting`, `Paused`, `Failed` | A decision arrives, including an abort | `Running` |
//! | `Waiting`, `Paused`, `Failed` | No decision will come | `Running`, if a Job can return the node to service; otherwise the run ends |
//! | any | A signal, a handover or a takeover | `Interrupted` |

mod archives;
mod attempt;
mod commands;
mod crowding;
mod drain_notes;
mod end_record;
mod finish;
mod goal;
mod handover;
mod harm_notices;
mod impact;
mod impact_feeds;
mod impact_probe;
mod imported;
mod leftovers;
mod probes;
mod quorum;
mod remaining;
mod run_probes;
mod selection;
mod status;
mod stop_reason;
mod suspension;
mod takeover;
mod unanswered;
mod unattended;
mod unrecorded;
mod window;

pub use imported::verified_plan;
pub(crate) use probes::wait_for_alarm as probe_alarm;
pub(crate) use takeover::take_over_node_run;
pub(crate) use takeover::{Takeover, check_takeover, take_over_run};

use super::inbox::{Channels, Inbox, RemoteControl};
use super::roll::{self, Roll};
use crate::context::RunContext;
use crate::context::roll_context::RollContext;
use crate::plan::safeguards;
use crate::setup::probe::Baselines;
use crate::setup::settings::Backends;
use crate::store::event_log::EventLog;
use crate::store::spec::RunSpec;
use crate::store::{journal, simulations};
use attempt::Attempt;
use commands::Decision;
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_domain::run::goal::GoalReport;
use pitstop_domain::run::policy::{Abandoned, Control, RollEnding, Trigger};
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{
    Failure, Hold, Kind, Mode, OpId, Outcome, Permit, Plan, RunChange, RunCommand, RunEvent, RunId, RunState,
    RunView, Step, StepKind, WindowState,
};
use run_probes::RunProbes;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

/// A handle to a run in progress.
#[derive(Debug)]
pub struct Run {
    pub id: RunId,
    /// Sends commands to the run. If this is dropped, the run ends as it is once a step is waiting or has
    /// failed.
    pub commands: mpsc::Sender<RunCommand>,
    /// The run's events, ending with `Finished`.
    pub events: mpsc::Receiver<RunEvent>,
    /// Interrupts the run without undoing anything.
    pub cancel: CancellationToken,
    /// The warnings about the run's configuration, for its notifications.
    pub warnings: Vec<String>,
    pub(crate) remote: RemoteControl,
}

impl Run {
    /// Creates the handle, and returns it with the driver's ends of its channels.
    fn new(id: RunId, backends: &Backends) -> (Self, Channels, mpsc::Sender<RunEvent>) {
        let (commands, local) = mpsc::channel(16);
        let (events_tx, events) = mpsc::channel(256);
        let remote = RemoteControl::default();
        let warnings = backends.settings.service.warnings.clone();
        let run =
            Self { id, commands, events, cancel: CancellationToken::new(), warnings, remote: remote.clone() };
        (run, Channels { local, remote }, events_tx)
    }
}

/// Spawns a new run. It continues even if its events are not received, until it finishes, is aborted or is
/// cancelled.
pub(crate) fn start_run(
    backends: Backends,
    mut plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    mode: Mode,
) -> Run {
    simulations::annotate_plan(&backends.settings.state_dir, &backends.settings.context, &mut plan);
    spawn_run(backends, plan, permit, op, id, mode, None)
}

/// Starts a node run within a roll. It runs in automatic mode until a step fails or warns.
pub(crate) fn start_node_run(
    backends: Backends,
    plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    roll: RollContext,
) -> Run {
    spawn_run(backends, plan, permit, op, id, Mode::Automatic, Some(roll))
}

/// Returns the span that every log line of a run is written in. That of a node run lies within its roll's.
fn run_span(id: &RunId) -> tracing::Span {
    tracing::info_span!("run", id = %id)
}

fn spawn_run(
    backends: Backends,
    plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    mode: Mode,
    roll: Option<RollContext>,
) -> Run {
    let (run, channels, events_tx) = Run::new(id.clone(), &backends);
    let target = backends.cluster.command_target();
    let driver = RunStart { backends, plan, permit, op, id: id.clone(), events_tx, roll };
    // Boxed because a roll starts nested runs, which would make the future's type recursive.
    tokio::spawn(
        target.scope(driver.run(channels, mode, run.cancel.clone()).instrument(run_span(&id)).boxed()),
    );
    run
}

/// Builds the header that each process writes to the journal when it starts or takes over a run.
fn journal_header(run: &RunId, plan: &Plan, backends: &Backends, permit: &Permit) -> journal::JournalHeader {
    let settings = &backends.settings;
    // The parent run stores the probes for its node runs.
    let probes = if plan.parent.is_none() { backends.probes.manual_addresses() } else { Vec::new() };
    journal::JournalHeader {
        probes,
        version: journal::VERSION,
        run: run.clone(),
        kind: plan.kind,
        nodes: plan.nodes.clone(),
        parent: plan.parent.clone(),
        context: settings.context.clone(),
        cluster: backends.cluster.identity().authority,
        route: backends.cluster.identity().route,
        command_flags: backends.cluster.command_target().flags(),
        holder: settings.holder.clone(),
        job: settings.runner.as_ref().map(|runner| runner.job_uid.clone()),
        requested_by: settings.runner.as_ref().and_then(|runner| runner.requested_by.clone()),
        wraps_up: false,
        confirmed: permit.confirmation().name().to_owned(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        at: now(),
        spec: None,
        origin: journal::Origin::LOCAL,
    }
}

/// Returns whether step `index` uses the one list of all pods that a drain makes. The checks around a reboot make their
/// own.
fn shares_pods(plan: &Plan, index: usize) -> bool {
    if plan.kind == Kind::Drain {
        return true;
    }
    if plan.roll.is_some() {
        return false;
    }
    let is_planned = |step: &Step, kind| step.kind == kind && step.not_applicable.is_none();
    let has_begun = plan.steps[..=index].iter().any(|step| is_planned(step, StepKind::Predict));
    has_begun && plan.steps[index..].iter().any(|step| is_planned(step, StepKind::Drain))
}

struct RunStart {
    backends: Backends,
    plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    events_tx: mpsc::Sender<RunEvent>,
    roll: Option<RollContext>,
}

impl RunStart {
    async fn run(self, channels: Channels, mode: Mode, cancel: CancellationToken) {
        let settings = &self.backends.settings;
        let mut header = journal_header(&self.id, &self.plan, &self.backends, &self.permit);
        if self.plan.parent.is_none() {
            header.spec = Some(Box::new(RunSpec::capture(&self.plan, &self.backends)));
        }

        let (journal, journal_failure) = match journal::Journal::create(&settings.state_dir, header) {
            Ok(journal) => (Some(journal), None),
            Err(failure) => (None, Some(failure)),
        };
        let events = EventLog::new(self.op, self.id.clone(), self.events_tx, journal);
        let plan = self.plan.clone();
        let shared = RunContext::new(self.backends, self.permit, self.id, self.plan, events, cancel);
        let shared = Arc::new(shared.with_roll(self.roll));
        shared.events.emit(RunChange::Planned { plan }).await;

        let mut driver = Driver::new(shared, channels, mode);
        if let Some(failure) = journal_failure {
            let end = driver.fail_at_start(failure).await;
            return driver.finish(end).boxed().await;
        }

        finish::capture_initial_state(&driver.shared).await;
        driver.start_probes(&Baselines::new()).await;
        let end = driver.run_steps().boxed().await;
        driver.release_host_pods().boxed().await;
        driver.finish(end).boxed().await;
    }
}

/// The state machine that executes one run.
pub(crate) struct Driver {
    pub(crate) shared: Arc<RunContext>,
    pub(crate) commands: Inbox,
    pub(crate) control: Control,
    /// How to treat each step when resuming. Steps without an entry run normally.
    resume_actions: Vec<OnResume>,
    /// Whether a user confirmed the whole run outside the maintenance windows, which exempts it from them.
    is_window_overridden: bool,
    window: Option<WindowState>,
    /// The run's probes, if any are configured.
    pub(crate) probes: Option<RunProbes>,
    /// Why the error budget was exhausted during a step. The next step reports this as its reason for
    /// waiting.
    alarm: Option<String>,
    status: status::StatusPublisher,
    drain_notes: drain_notes::DrainNotes,
    pub(crate) impact: impact::ImpactWatch,
    goal: GoalReport,
    end_record: end_record::EndRecord,
    pub(crate) cancel: CancellationToken,
    /// The state that listeners saw last, and whether it was automatic. `None` makes the next one be
    /// published in any case.
    pub(crate) state: Option<(RunState, bool)>,
}

impl Driver {
    fn new(shared: Arc<RunContext>, channels: Channels, mode: Mode) -> Self {
        let cancel = shared.stop.clone();
        let confirm = shared.backends.settings.confirm;
        Self {
            commands: Inbox::new(shared.clone(), channels),
            control: Control::new(shared.attendance, shared.plan.kind, shared.role(), confirm, mode),
            shared,
            is_window_overridden: false,
            window: None,
            resume_actions: Vec::new(),
            probes: None,
            alarm: None,
            status: status::StatusPublisher::new(),
            drain_notes: drain_notes::DrainNotes::default(),
            impact: impact::ImpactWatch::default(),
            goal: GoalReport::default(),
            end_record: end_record::EndRecord::default(),
            cancel,
            state: None,
        }
    }

    /// Returns whether this process took the run over from another one.
    pub(crate) fn is_resumed(&self) -> bool {
        !self.resume_actions.is_empty()
    }

    async fn finish(self, end: RunState) {
        if let ControlFlow::Continue((driver, end)) = self.continue_with_selection(end).await {
            driver.conclude(end).boxed().await;
        }
    }

    async fn fail_at_start(&mut self, failure: Failure) -> RunState {
        self.shared.events.emit(RunChange::StepStarted { step: 0, attempt: 1 }).await;
        let outcome = Outcome::Failed(failure);
        self.shared.events.emit(RunChange::StepEnded { step: 0, outcome, took_ms: 0, caveat: None }).await;
        RunState::Failed
    }

    /// Runs all steps of the plan in order and returns the final state.
    async fn run_steps(&mut self) -> RunState {
        self.list_safeguards().await;
        self.restore_stop_reason().await;
        self.check_initial_window().await;

        let mut index = 0;
        // Whether the step at `index` starts without a new decision, as a retry does.
        let mut is_decided = false;
        let mut has_failed_node = false;
        while let Some(step) = self.shared.plan.steps.get(index).cloned() {
            self.shared.pod_sharing.set_enabled(shares_pods(&self.shared.plan, index));
            if let Some(reason) = step.not_applicable {
                self.skip_step(index, Outcome::not_needed(reason)).await;
                index += 1;
                continue;
            }

            if step.kind == StepKind::NodeRun {
                has_failed_node = match self.run_nodes().await {
                    RollEnding::Completed => false,
                    RollEnding::CompletedWithFailures => true,
                    RollEnding::Aborted => return self.abort().boxed().await,
                    RollEnding::Failed => return RunState::Failed,
                    RollEnding::Interrupted => return RunState::Interrupted,
                };
                index = roll::step_after_node_runs(&self.shared.plan, index);
                continue;
            }

            match self.resume_actions.get(index) {
                Some(OnResume::Keep) => {
                    index += 1;
                    continue;
                }
                // A step that succeeded in an earlier process was already confirmed there.
                Some(OnResume::Recheck) => is_decided = true,
                Some(OnResume::Run) | None => {}
            }

            match self.decide(index, std::mem::take(&mut is_decided)).await {
                Decision::Proceed => {}
                Decision::Recheck => {
                    index = self.rewind(index);
                    continue;
                }
                Decision::Skip => {
                    self.skip_step(index, Outcome::skipped_by_user()).await;
                    index += 1;
                    continue;
                }
                Decision::Abort => return self.abort().boxed().await,
                Decision::Abandoned | Decision::Interrupt => return RunState::Interrupted,
            }
            self.impact.before_step(&self.shared, index).boxed().await;

            let attempt = self.attempt(index).boxed().await;
            if matches!(step.kind, StepKind::Drain | StepKind::Remedy) {
                self.impact.save(&self.shared);
            }

            match attempt {
                Attempt::Interrupted => return RunState::Interrupted,
                Attempt::Aborted | Attempt::Ended(Outcome::Aborted) => return self.abort().boxed().await,
                Attempt::Ended(Outcome::Failed(_)) => match self.await_failure_decision(index).await {
                    Decision::Proceed | Decision::Recheck => is_decided = true,
                    Decision::Skip => {
                        self.skip_step(index, Outcome::skipped_by_user()).await;
                        index += 1;
                    }
                    Decision::Abort => return self.abort().boxed().await,
                    Decision::Abandoned => return RunState::Failed,
                    Decision::Interrupt => return RunState::Interrupted,
                },
                Attempt::Ended(Outcome::Warned(message)) => {
                    index += 1;
                    if self.control.warn(step.kind) {
                        self.shared
                            .events
                            .emit(Hold::StepWarned { step: step.kind, message }.at(index))
                            .await;
                    }
                }
                Attempt::Ended(Outcome::Done(_) | Outcome::Skipped(_)) => index += 1,
            }
        }
        if has_failed_node { RunState::Failed } else { self.verify_goal().boxed().await }
    }

    /// Logs the safeguards in force. A node run has those of its roll.
    async fn list_safeguards(&self) {
        let RunContext { backends, plan, events, .. } = &*self.shared;
        if plan.parent.is_none()
            && let Some(text) = safeguards::describe(backends, plan)
        {
            let step = events.with_view(RunView::current).flatten().unwrap_or(0);
            events.note(step, format!("safeguards: {text}")).await;
        }
    }

    /// Decides whether to run a step, without prompting if it has already been confirmed.
    async fn decide(&mut self, index: usize, is_decided: bool) -> Decision {
        if self.shared.hand_over.is_cancelled() {
            return Decision::Interrupt;
        }
        if is_decided {
            return Decision::Proceed;
        }
        match self.await_confirmation(index).await {
            Decision::Abandoned => self.decide_alone(false),
            decision => decision,
        }
    }

    /// Decides what to do now that no decision will come. `has_failed` is whether the current step has
    /// failed.
    fn decide_alone(&mut self, has_failed: bool) -> Decision {
        match self.shared.events.with_view(|view| self.control.when_abandoned(view, has_failed)) {
            Some(Abandoned::Undo) => Decision::Abort,
            Some(Abandoned::Complete) => {
                self.control.apply(Trigger::Abandoned);
                Decision::Proceed
            }
            Some(Abandoned::Leave) | None => Decision::Abandoned,
        }
    }

    /// Runs the node runs of a roll.
    async fn run_nodes(&mut self) -> RollEnding {
        if self.shared.hand_over.is_cancelled() {
            return RollEnding::Interrupted;
        }
        // Each node run starts its own pod.
        self.release_host_pods().boxed().await;
        self.impact.before_node_runs(&self.shared);
        Roll::new(self).run().boxed().await
    }

    /// Emits a state event if the state or the automatic mode has changed.
    pub(crate) async fn set_state(&mut self, state: RunState) {
        debug_assert!(!state.is_terminal(), "only the last event ends a run");
        let automatic = self.control.is_automatic();
        if self.state == Some((state, automatic)) {
            return;
        }
        self.state = Some((state, automatic));
        self.shared.events.emit(RunChange::State { state, automatic }).await;
        self.drain_notes.update(&self.shared);
        if state == RunState::Failed || self.shared.attendance.is_job() && state != RunState::Running {
            // Colleagues must see a failure, and a successor must know of a pause.
            self.shared.sync_journal_copy(0, false).await;
        }
    }

    /// Ends a step with `outcome` without running it.
    pub(crate) async fn skip_step(&mut self, step: usize, outcome: Outcome) {
        // Force a state event, so that listeners see the next step waiting even though the state is
        // unchanged.
        self.state = None;
        self.shared.events.emit(RunChange::StepEnded { step, outcome, took_ms: 0, caveat: None }).await;
    }
}

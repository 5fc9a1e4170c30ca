//! Executes a plan: waits for confirmation if a step needs one, runs the step, and waits for a decision if it fails.
//!
//! The driver is independent of what the steps do. It owns their order, confirmations and timeouts, and the undo after
//! an abort.

mod attempt;
mod commands;
mod finish;
mod handover;
mod imported;
mod in_job;
mod probes;
mod run_probes;
mod selection;
mod status;
mod stop_reason;
mod takeover;
mod unattended;
mod unrecorded;
mod window;

pub use imported::verified_plan;
pub(super) use probes::wait_for_alarm as probe_alarm;
pub(super) use takeover::take_over_node_run;
pub use takeover::{check_takeover, resume, undo_run};

use super::context::RunContext;
use super::event_log::EventLog;
use super::journal;
use super::lock::taken_over_failure;
use super::probe::Baselines;
use super::roll::RollOutcome;
use super::roll_context::RollContext;
use super::simulations;
use crate::attach::Inbox;
use crate::{Backends, RunSpec, safeguards};
use attempt::Attempt;
use commands::Decision;
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_domain::resume::OnResume;
use pitstop_domain::{
    Confirmation, Failure, Hold, Kind, OpId, Outcome, Permit, Plan, RunChange, RunCommand, RunEvent, RunId,
    RunState, RunView, StepKind, WindowState,
};
use run_probes::RunProbes;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// A handle to a run in progress.
#[derive(Debug)]
pub struct Run {
    pub id: RunId,
    /// Sends commands to the run. If this is dropped, the run ends as it is once a step is waiting or has failed.
    pub commands: mpsc::Sender<RunCommand>,
    /// The run's events, ending with `Finished`.
    pub events: mpsc::Receiver<RunEvent>,
    /// Interrupts the run without undoing anything.
    pub cancel: CancellationToken,
}

/// Spawns a run. It continues even if its events are not received, until it finishes, is aborted or is cancelled.
pub fn start(backends: Backends, plan: Plan, permit: Permit, op: OpId, is_automatic: bool) -> Run {
    let id = run_id(&plan);
    start_with_id(backends, plan, permit, op, id, is_automatic)
}

/// Like [`start`], for a run whose ID was chosen in advance.
pub fn start_with_id(
    backends: Backends,
    mut plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    is_automatic: bool,
) -> Run {
    simulations::annotate_plan(&backends.settings.state_dir, &backends.settings.context, &mut plan);
    spawn_run(backends, plan, permit, op, id, is_automatic, None)
}

/// Starts a node run within a roll. It runs in automatic mode until a step fails or warns.
pub(super) fn start_node_run(
    backends: Backends,
    plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    roll: RollContext,
) -> Run {
    spawn_run(backends, plan, permit, op, id, true, Some(roll))
}

fn spawn_run(
    backends: Backends,
    plan: Plan,
    permit: Permit,
    op: OpId,
    id: RunId,
    is_automatic: bool,
    roll: Option<RollContext>,
) -> Run {
    let (commands, command_rx) = mpsc::channel(16);
    let (events_tx, events) = mpsc::channel(256);
    let cancel = CancellationToken::new();
    let target = backends.cluster.command_target();
    let driver = RunStart { backends, plan, permit, op, id: id.clone(), events_tx, roll };
    // Boxed because a roll starts nested runs, which would make the future's type recursive.
    tokio::spawn(target.scope(driver.run(command_rx, is_automatic, cancel.clone()).boxed()));
    Run { id, commands, events, cancel }
}

/// Generates a run ID of the form `KIND-NODE-YYYYMMDDTHHMMSS-xxxx`.
pub fn run_id(plan: &Plan) -> RunId {
    let time = jiff::Timestamp::from_millisecond(now().0)
        .map_or_else(|_| "0".to_owned(), |at| at.strftime("%Y%m%dT%H%M%S").to_string());
    RunId(format!("{}{time}-{:04x}", run_id_prefix(plan), pitstop_backend::entropy::random::<u16>()))
}

/// Returns the `KIND-NODE-` part of the ID of a run with this plan.
pub(super) fn run_id_prefix(plan: &Plan) -> String {
    let object = match (&plan.resolve, plan.nodes.first()) {
        // The first node changes once the nodes are selected.
        _ if plan.kind == Kind::Roll && plan.roll.as_ref().is_some_and(|roll| roll.options.if_needed) => {
            "if-needed".to_owned().into()
        }
        (Some(resolution), _) => resolution.budget.name.clone(),
        (None, Some(node)) => node.0.clone(),
        (None, None) if plan.kind == Kind::Move => "cluster".to_owned().into(),
        (None, None) => "etcd".to_owned().into(),
    };
    format!("{}-{object}-", plan.kind)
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
        cluster: backends.cluster.identity(),
        command_flags: backends.cluster.command_target().flags(),
        holder: settings.holder.clone(),
        job: settings.runner.as_ref().map(|runner| runner.job_uid.clone()),
        requested_by: settings.runner.as_ref().and_then(|runner| runner.requested_by.clone()),
        confirmed: permit.confirmation().name().to_owned(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        at: now(),
        spec: None,
        origin: journal::Origin::LOCAL,
    }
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
    async fn run(
        self,
        command_rx: mpsc::Receiver<RunCommand>,
        is_automatic: bool,
        cancel: CancellationToken,
    ) {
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
        let mut driver = Driver::new(shared, command_rx, is_automatic);
        if let Some(failure) = journal_failure {
            let end = driver.fail_at_start(failure).await;
            return driver.finish(end).boxed().await;
        }
        driver.capture_initial_state().await;
        driver.start_probes(&Baselines::new()).await;
        let end = driver.run_steps().boxed().await;
        driver.release_host_pods().boxed().await;
        driver.finish(end).boxed().await;
    }
}

/// The state machine that executes one run.
pub(super) struct Driver {
    pub(super) shared: Arc<RunContext>,
    pub(super) commands: Inbox,
    pub(super) is_automatic: bool,
    pub(super) is_paused: bool,
    /// Whether an abort is in progress, in which case further aborts are ignored.
    is_undoing: bool,
    /// Whether a step ended with a warning. The next change then needs confirmation unless the run is in automatic
    /// mode.
    has_warning: bool,
    /// How to treat each step when resuming. Steps without an entry run normally.
    resume_actions: Vec<OnResume>,
    /// Whether a user confirmed the whole run outside the maintenance windows, which exempts it from them.
    is_window_overridden: bool,
    window: Option<WindowState>,
    /// The run's probes, if any are configured.
    pub(super) probes: Option<RunProbes>,
    /// Why the error budget was exhausted during a step. The next step reports this as its reason for waiting.
    alarm: Option<String>,
    status: status::StatusPublisher,
    pub(super) cancel: CancellationToken,
    pub(super) state: Option<(RunState, bool)>,
}

impl Driver {
    fn new(shared: Arc<RunContext>, command_rx: mpsc::Receiver<RunCommand>, is_automatic: bool) -> Self {
        let cancel = shared.stop.clone();
        Self {
            commands: Inbox::new(shared.clone(), command_rx),
            shared,
            is_automatic,
            is_paused: false,
            is_undoing: false,
            has_warning: false,
            is_window_overridden: false,
            window: None,
            resume_actions: Vec::new(),
            probes: None,
            alarm: None,
            status: status::StatusPublisher::new(),
            cancel,
            state: None,
        }
    }

    /// Returns whether this process took the run over from another one.
    pub(super) fn is_resumed(&self) -> bool {
        !self.resume_actions.is_empty()
    }

    async fn finish(self, end: RunState) {
        if let ControlFlow::Continue((driver, end)) = self.continue_with_selection(end).await {
            driver.conclude(end).boxed().await;
        }
    }

    async fn conclude(mut self, end: RunState) {
        let step = self.shared.events.view().and_then(|view| view.current()).unwrap_or(0);
        if let Some(message) = self.shared.find_new_owner().await {
            // The leftover changes now belong to whoever resumed the run.
            let text = taken_over_failure(&message).to_line();
            self.shared.events.emit(RunChange::Noted { step, text, warn: true, is_output: false }).await;
            let show = crate::cmd!("pitstop runs show {}", self.shared.lock_owner());
            let left = vec![format!("unknown, because another process took over the run; run {show}")];
            let end = RunChange::Finished { state: RunState::Interrupted, left, open: vec![None] };
            return self.shared.events.emit(end).await;
        }
        self.end_silences().await;
        if self.is_handed_over(end) {
            self.complete_handover(step).await;
        }
        self.untaint_if_parked(end).boxed().await;
        let mut leftovers = self.finalize_leftovers(end).await;
        let uncleared = self.finish_status(end).await;
        let unrecorded = self.find_unrecorded(&leftovers, end, &uncleared).boxed().await;
        leftovers.extend(unrecorded);
        self.compare_with_initial_state(end).await;
        self.finish_probes().await;
        self.report_remaining_nodes(end).await;
        self.log_backup_locations(end).await;
        // Read last, so that the result is as recent as possible.
        let lock = self.find_unrecorded_lock(&leftovers, end).boxed().await;
        leftovers.extend(lock);
        let (leftovers, open) =
            leftovers.into_iter().map(|leftover| (leftover.description, leftover.change)).unzip();
        self.shared.events.emit(RunChange::Finished { state: end, left: leftovers, open }).await;
        self.shared.sync_journal_copy(step, false).await;
        self.store_final_copy().await;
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
        let mut is_decided = false;
        let mut end = RunState::Done;
        while let Some(step) = self.shared.plan.steps.get(index).cloned() {
            if let Some(reason) = step.not_applicable {
                self.skip_step(index, Outcome::not_needed(reason)).await;
                index += 1;
                continue;
            }
            if step.kind == StepKind::NodeRun {
                match self.run_roll_phase().await {
                    Ok(state) => end = state,
                    Err(now) => return now,
                }
                index = self.step_after_node_runs(index);
                continue;
            }
            let resume_action = self.resume_actions.get(index).copied().unwrap_or(OnResume::Run);
            if resume_action == OnResume::Keep {
                index += 1;
                continue;
            }
            // A step that succeeded in an earlier process was already confirmed there.
            is_decided |= resume_action == OnResume::Recheck;
            let decision = self.decide(index, std::mem::take(&mut is_decided)).await;
            match decision {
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
                Decision::Disconnected | Decision::Interrupt => return RunState::Interrupted,
            }
            match self.attempt(index).boxed().await {
                Attempt::Interrupted => return RunState::Interrupted,
                Attempt::Aborted | Attempt::Ended(Outcome::Aborted) => return self.abort().boxed().await,
                Attempt::Ended(Outcome::Failed(_)) => match self.await_failure_decision(index).await {
                    Decision::Proceed | Decision::Recheck => is_decided = true,
                    Decision::Skip => {
                        self.skip_step(index, Outcome::skipped_by_user()).await;
                        index += 1;
                    }
                    Decision::Abort => return self.abort().boxed().await,
                    Decision::Disconnected => return RunState::Failed,
                    Decision::Interrupt => return RunState::Interrupted,
                },
                Attempt::Ended(outcome) => {
                    self.handle_outcome(index, outcome).await;
                    index += 1;
                }
            }
        }
        end
    }

    /// Logs the safeguards in force. A node run has those of its roll.
    async fn list_safeguards(&self) {
        let RunContext { backends, plan, events, .. } = &*self.shared;
        if let Some(text) = safeguards::describe(backends, plan).filter(|_| plan.parent.is_none()) {
            let step = events.with_view(RunView::current).flatten().unwrap_or(0);
            events.note(step, format!("safeguards: {text}")).await;
        }
    }

    /// Decides whether to run a step, without prompting if it has already been confirmed.
    async fn decide(&mut self, index: usize, is_decided: bool) -> Decision {
        match is_decided {
            _ if self.shared.hand_over.is_cancelled() => Decision::Interrupt,
            true => Decision::Proceed,
            false => {
                let decision = self.await_confirmation(index).await;
                self.decide_alone(decision, false)
            }
        }
    }

    async fn handle_outcome(&mut self, index: usize, outcome: Outcome) {
        if let Outcome::Warned(message) = outcome {
            self.has_warning = true;
            self.hold_after_warning(index, &message).await;
        }
    }

    /// Runs a roll's node runs. Returns `Ok` with the state so far if the remaining steps should run, or `Err` with the
    /// final state.
    async fn run_roll_phase(&mut self) -> Result<RunState, RunState> {
        if self.shared.hand_over.is_cancelled() {
            return Err(RunState::Interrupted);
        }
        // Each node run starts its own pod.
        self.release_host_pods().boxed().await;
        match self.run_nodes().await {
            RollOutcome::Finished(false) => Ok(RunState::Done),
            RollOutcome::Finished(true) => Ok(RunState::Failed),
            RollOutcome::Aborted => Err(self.abort().boxed().await),
            RollOutcome::Failed => Err(RunState::Failed),
            RollOutcome::Interrupted => Err(RunState::Interrupted),
        }
    }

    async fn hold_after_warning(&mut self, index: usize, message: &str) {
        if self.is_warning_informational(index) {
            return;
        }
        if self.confirms_each_step() && std::mem::replace(&mut self.is_automatic, false) {
            let hold =
                Hold::StepWarned { step: self.shared.plan.steps[index].kind, message: message.to_owned() };
            self.shared.events.emit(hold.at(index + 1)).await;
        }
    }

    /// Returns whether a warning from this roll step leaves automatic mode on.
    ///
    /// This applies to the forecast of an unattended roll, which each node run repeats, and to steps followed only by
    /// cleanup of the taints and the lock.
    fn is_warning_informational(&self, index: usize) -> bool {
        let is_by_flag = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        let kind = self.shared.plan.steps.get(index).map(|step| step.kind);
        self.shared.plan.kind == Kind::Roll
            && match kind {
                Some(StepKind::Predict) => is_by_flag,
                Some(StepKind::Components | StepKind::Untaint) => true,
                _ => false,
            }
    }

    /// Returns whether each step needs its own confirmation. For single actions, the initial dialog is the
    /// confirmation.
    fn confirms_each_step(&self) -> bool {
        self.shared.plan.kind.rules().confirms_each_step || self.shared.plan.parent.is_some()
    }

    /// Emits a state event if the state or the automatic mode has changed.
    pub(super) async fn set_state(&mut self, state: RunState) {
        let next = (state, self.is_automatic);
        if self.state != Some(next) {
            self.state = Some(next);
            let change = RunChange::State { state, automatic: self.is_automatic };
            self.shared.events.emit(change).await;
            if self.is_in_job() && state != RunState::Running {
                // A successor must know of a pause.
                self.shared.sync_journal_copy(0, false).await;
            }
        }
    }

    /// Ends a step with `outcome` without running it.
    pub(super) async fn skip_step(&mut self, step: usize, outcome: Outcome) {
        // Force a state event, so that listeners see the next step waiting even though the state is unchanged.
        self.state = None;
        self.shared.events.emit(RunChange::StepEnded { step, outcome, took_ms: 0, caveat: None }).await;
    }
}

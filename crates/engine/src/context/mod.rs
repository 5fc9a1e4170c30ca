//! The context that a step runs in: back ends, checkpoint and event log. All of a step's changes go through
//! it.

mod change;
pub(crate) mod doubts;
pub mod host_access;
pub(crate) mod journal_copy;
pub(crate) mod output;
mod presence;
pub(crate) mod roll_context;
pub(crate) mod run_state;
mod step_clock;
mod wait;

pub use change::{BeforeSend, Direction};
pub(crate) use wait::{Limit, Wait};

use crate::setup::backoff::backoff_delay;
use crate::setup::overrides::Overrides;
use crate::setup::remedy_queue::RemedyTicket;
use crate::setup::settings::{Backends, Settings};
use crate::store::checkpoint::Checkpoint;
use crate::store::copier::Copier;
use crate::store::event_log::EventLog;
use crate::store::journal::{JournalLine, LARGE_RUN};
use crate::store::lock::LeaseRenewer;
use futures::FutureExt as _;
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_backend::kube::PodSharing;
use pitstop_backend::local::RunKubeconfig;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::change::RecordedChanges;
use pitstop_domain::run::policy::{Role, WrapUp};
use pitstop_domain::run::roll::RollGroup;
use pitstop_domain::{
    Attendance, Baseline, Caveat, Failure, FailureKind, Gate, GateId, LeaseRow, NodeName, NodeRow, Outcome,
    Permit, Plan, Progress, RunChange, RunId, RunView, Severity, Stamp, Step, StepKind, TemporaryChange,
    Verdict,
};
use roll_context::{RollContext, RollState};
use run_state::{FirstPass, Silencer, SteadyOwners};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use step_clock::StepClock;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// State shared by all steps of a run.
pub struct RunContext {
    pub backends: Backends,
    /// Keeps the kubeconfig of the run's commands. The run of a node shares that of its roll.
    _kubeconfig: Arc<RunKubeconfig>,
    /// Enabled for the steps that share one list of all pods.
    pub(crate) pod_sharing: Arc<PodSharing>,
    pub permit: Permit,
    pub attendance: Attendance,
    pub run: RunId,
    pub plan: Plan,
    pub events: EventLog,
    /// The settle time before the final check. It can be changed during the run.
    pub settle: watch::Sender<Duration>,
    pub accepted: Overrides,
    /// What the node runs of a roll share, if this is one of them.
    pub roll: Option<Arc<RollState>>,
    /// Interrupts the run immediately.
    pub stop: CancellationToken,
    /// Ends the run after the current step, so that another user can resume it.
    pub hand_over: CancellationToken,
    /// The run's lock as observed before a takeover, during which it was not renewed.
    pub idle_lock: Option<Box<LeaseRow>>,
    /// Set if this process only returns the run's nodes to service.
    pub(crate) wrap_up: Option<WrapUp>,
    /// Whether an earlier process, perhaps of another user, has begun the run.
    pub(crate) is_resumed: bool,
    /// Whether this process has taken the run over only to undo it.
    pub(crate) is_abort: bool,
    /// Whether this process has seen the node pass its verification. A resumed run does not rely on an
    /// earlier process.
    pub(crate) is_verified: AtomicBool,
    /// The boot in which this process has seen the node return, and when.
    pub(crate) seen_ready: Mutex<Option<(String, Instant)>>,
    /// The first pass of a roll's final check, if the last node's run has made it.
    pub(crate) first_pass: Mutex<Option<FirstPass>>,
    /// When the health checks passed, until the disruption that they guard has started.
    pub health_passed: Mutex<Option<Stamp>>,
    /// When the forecast of a roll's node has shown that no application has failed since an earlier node.
    pub(crate) apps_checked: Mutex<Option<Instant>>,
    pub(crate) steady_owners: Mutex<Option<SteadyOwners>>,
    /// How many milliseconds the API server's clock is ahead of this machine's.
    clock_offset: OnceLock<i64>,
    /// Set when the run begins to watch its impact. The token is cancelled once that has listed the pods.
    pub(crate) first_observation: Mutex<Option<CancellationToken>>,
    pub silencer: Silencer,
    pub(crate) presence: presence::Presence,
    pub(crate) remedy_ticket: Mutex<RemedyTicket>,
    /// The last step whose intent a Job has stored in the cluster.
    pub(crate) stored_step: Mutex<Option<usize>>,
    pub(crate) selection: Mutex<crate::context::run_state::SelectionState>,
    checkpoint: Mutex<Checkpoint>,
    /// Held while a checkpoint is journaled, so that one task cannot write its older copy after another.
    saving: Mutex<()>,
    renewer: Mutex<Option<Arc<LeaseRenewer>>>,
    copier: OnceLock<Arc<Copier>>,
    /// Describes the process to which this one has left the run, without having held its lock.
    new_owner: OnceLock<String>,
    pub(crate) doubts: Arc<doubts::Doubts>,
}

impl RunContext {
    pub fn new(
        mut backends: Backends,
        permit: Permit,
        run: RunId,
        plan: Plan,
        events: EventLog,
        stop: CancellationToken,
    ) -> Self {
        let (settle, _) = watch::channel(backends.settings.timing.planned_settle_period(&plan));
        let accepted = Overrides::from_reasons(&plan.accept);
        Self {
            attendance: backends.settings.attendance(&permit),
            remedy_ticket: Mutex::new(backends.reserved.remedy_queues.ticket(&backends.settings.context)),
            _kubeconfig: backends.cluster.share_kubeconfig(),
            pod_sharing: backends.cluster.share_pods(),
            backends,
            permit,
            run,
            plan,
            events,
            settle,
            accepted,
            roll: None,
            stop,
            hand_over: CancellationToken::new(),
            idle_lock: None,
            wrap_up: None,
            is_resumed: false,
            is_abort: false,
            is_verified: AtomicBool::default(),
            seen_ready: Mutex::default(),
            first_pass: Mutex::default(),
            health_passed: Mutex::default(),
            apps_checked: Mutex::default(),
            steady_owners: Mutex::default(),
            clock_offset: OnceLock::new(),
            first_observation: Mutex::default(),
            silencer: Silencer::default(),
            presence: presence::Presence::default(),
            stored_step: Mutex::default(),
            selection: Mutex::default(),
            checkpoint: Mutex::default(),
            saving: Mutex::default(),
            renewer: Mutex::default(),
            copier: OnceLock::new(),
            new_owner: OnceLock::new(),
            doubts: Arc::default(),
        }
    }

    /// Makes this a node run of `roll`, sharing the roll's lock, journal copier and set of active nodes.
    #[must_use]
    pub fn with_roll(mut self, roll: Option<RollContext>) -> Self {
        if let Some(RollContext { state, renewer, copier, hand_over, doubts, wrap_up }) = roll {
            self.doubts = doubts;
            self.wrap_up = wrap_up;
            self.roll = Some(state);
            self.renewer = Mutex::new(renewer);
            self.hand_over = hand_over;
            self.copier = copier.map(OnceLock::from).unwrap_or_default();
        }
        self
    }

    /// Returns the context that this roll passes to its node runs.
    pub fn roll_context(&self, state: Arc<RollState>) -> RollContext {
        let nodes = self.plan.roll.iter().flat_map(|roll| &roll.nodes);
        state.workers.get_or_init(|| nodes.filter(|node| node.group != RollGroup::ControlPlane).count());
        state.nodes.get_or_init(|| self.plan.nodes.iter().cloned().collect());
        let hand_over = self.hand_over.clone();
        let copier = self.copier.get().cloned();
        let doubts = Arc::clone(&self.doubts);
        RollContext { state, renewer: self.renewer(), copier, hand_over, doubts, wrap_up: self.wrap_up }
    }

    /// Returns the journal copier. The first call enables copying the journal to the cluster.
    pub fn copier(&self) -> Arc<Copier> {
        self.copier.get_or_init(|| Arc::new(Copier::new(&self.backends, &self.run, &self.permit))).clone()
    }

    /// Returns the journal copier if copying is enabled.
    pub(crate) fn started_copier(&self) -> Option<&Arc<Copier>> {
        self.copier.get()
    }

    /// Interrupts the run and leaves its lock, its copy and its changes to the process that `new_owner`
    /// describes.
    pub(crate) fn yield_run(&self, new_owner: String) {
        self.new_owner.get_or_init(|| new_owner);
        self.stop.cancel();
    }

    /// If someone else has resumed or ended this run since its lock expired, returns a message naming them.
    pub async fn find_new_owner(&self) -> Option<String> {
        if let Some(new_owner) = self.new_owner.get() {
            return Some(new_owner.clone());
        }
        let renewer = self.renewer()?;
        let copier = self.copier.get()?;
        renewer.find_new_owner(copier).boxed().await
    }

    /// Updates the cluster's copy of the journal, warning once if that fails. Set `is_required` before an
    /// irreversible change.
    pub async fn sync_journal_copy(&self, step: usize, is_required: bool) {
        let Some(copier) = self.copier.get().filter(|_| self.new_owner.get().is_none()) else {
            return;
        };
        if let Some(text) = copier.copy(self.renewer().as_deref(), is_required).boxed().await {
            self.events
                .emit(RunChange::Noted { step, text, warn: true, is_output: false, topic: None })
                .await;
        }
        if let Some(text) = copier.take_deletions() {
            self.events.note(step, text).await;
        }
    }

    /// Deletes the cluster's copy of the journal, and stops writing it.
    pub(crate) async fn discard_journal_copy(&self) {
        if let Some(copier) = self.copier.get() {
            copier.discard().boxed().await;
        }
    }

    pub fn role(&self) -> Role {
        if self.plan.parent.is_some() { Role::Node } else { Role::Standalone }
    }

    /// Builds the context for an attempt at step `index`, or returns `None` if there is no such step.
    pub(crate) fn step_context(self: &Arc<Self>, index: usize) -> Option<StepContext> {
        let mut step = self.events.with_step(index, |view| Some(view.step.clone()))?;
        if step.kind == StepKind::Settle {
            let planned = self.backends.settings.timing.planned_settle_period(&self.plan);
            step.timeout = (step.timeout + *self.settle.borrow()).saturating_sub(planned);
        }

        let deadline = (!step.timeout.is_zero()).then(|| now().plus(step.timeout));
        let shared = self.clone();
        let cancel = CancellationToken::new();
        Some(StepContext {
            shared,
            index,
            step,
            cancel,
            deadline,
            clock: Arc::default(),
            caveat: Arc::default(),
            timeout_finding: Arc::default(),
            held_by: watch::Sender::default(),
        })
    }

    /// Returns the ID of the run that owns the lock: the parent roll if there is one, otherwise this run.
    pub fn lock_owner(&self) -> &RunId {
        self.plan.parent.as_ref().unwrap_or(&self.run)
    }

    /// Returns the other nodes that the same roll is currently working on.
    pub fn siblings(&self) -> BTreeSet<NodeName> {
        let mut nodes = self.roll.as_ref().map(|roll| roll.active_nodes()).unwrap_or_default();
        for own in &self.plan.nodes {
            nodes.remove(own);
        }
        nodes
    }

    /// Replaces the checkpoint with one restored from the journal.
    #[must_use]
    pub fn with_checkpoint(mut self, checkpoint: Checkpoint) -> Self {
        self.checkpoint = Mutex::new(checkpoint);
        self
    }

    /// Returns a copy of the current checkpoint.
    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint.lock().clone()
    }

    /// Returns the checkpoint's baseline, without copying the parts that grow with a roll.
    pub fn baseline(&self) -> Baseline {
        self.checkpoint.lock().baseline.clone()
    }

    /// Returns the applications that were down before the run, as `NAMESPACE/NAME`.
    pub fn broken_before(&self) -> Vec<String> {
        let checkpoint = self.checkpoint.lock();
        checkpoint
            .recovery
            .apps
            .iter()
            .filter(|before| before.was_broken())
            .map(|before| before.app.path())
            .collect()
    }

    /// Applies `change` to the checkpoint and writes the result durably to the journal.
    pub fn save(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), Failure> {
        let _in_order = self.saving.lock();
        let checkpoint = {
            let mut checkpoint = self.checkpoint.lock();
            let recorded = checkpoint.found.as_ref().filter(|found| found.nodes.len() > LARGE_RUN);
            let recorded_at = recorded.map(|found| found.at);
            change(&mut checkpoint);
            // The initial state of a large run is journaled only once.
            let omitted = checkpoint.found.take_if(|found| Some(found.at) == recorded_at);
            let mut line = checkpoint.clone();
            line.fold_taints(&self.plan.nodes);
            checkpoint.found = checkpoint.found.take().or(omitted);
            line
        };
        self.events.record(&JournalLine::Checkpoint { at: now(), checkpoint: Box::new(checkpoint) }, true)
    }

    /// Records the UIDs of pods that a step evicted or that left its nodes. This is not written, because the
    /// journal's results already imply it.
    pub fn record_moved(&self, step: usize, pods: impl IntoIterator<Item = String>) {
        self.checkpoint.lock().drain.moved.entry(step).or_default().extend(pods);
    }

    /// Updates the observed impact, which is journaled with the next checkpoint.
    pub fn with_impact<T>(
        &self,
        update: impl FnOnce(&mut pitstop_domain::observe::impact::Impact) -> T,
    ) -> T {
        update(&mut self.checkpoint.lock().impact)
    }

    /// Returns the lease renewer, if the run holds the lock.
    pub fn renewer(&self) -> Option<Arc<LeaseRenewer>> {
        self.renewer.lock().clone()
    }

    /// Sets or clears the lease renewer, returning the previous one.
    pub fn replace_renewer(&self, renewer: Option<Arc<LeaseRenewer>>) -> Option<Arc<LeaseRenewer>> {
        std::mem::replace(&mut *self.renewer.lock(), renewer)
    }
}

/// The result of running a step.
pub type StepResult = Result<Outcome, Failure>;

/// The context of one attempt at a step.
#[derive(Clone)]
pub struct StepContext {
    pub shared: Arc<RunContext>,
    pub index: usize,
    pub step: Step,
    pub cancel: CancellationToken,
    pub deadline: Option<Stamp>,
    pub clock: Arc<Mutex<StepClock>>,
    /// What the result must say about this attempt, even if it succeeds.
    pub caveat: Arc<Mutex<Option<Caveat>>>,
    /// Set while the step waits for a safeguard, so that a timeout is that safeguard's stop.
    pub timeout_finding: Arc<Mutex<Option<Failure>>>,
    /// The last problem for which this attempt has had to wait.
    pub held_by: watch::Sender<Option<String>>,
}

impl StepContext {
    pub fn set_caveat(&self, caveat: Option<Caveat>) {
        *self.caveat.lock() = caveat;
    }

    pub fn caveat(&self) -> Option<Caveat> {
        self.caveat.lock().clone()
    }

    /// Returns the time added to the step's timeout so far.
    pub fn extra_time(&self) -> Duration {
        self.clock.lock().extension
    }

    /// Extends the step's timeout.
    pub fn extend(&self, by: Duration) {
        self.clock.lock().extension += by;
    }

    /// Extends the step's timeout, and that of each wait in progress.
    pub(crate) fn grant(&self, time: Duration) {
        self.clock.lock().grant(time);
    }

    /// Records that a read which began at `began` has failed with `kind`, and is repeated after `delay`.
    pub(crate) fn record_failed_read(&self, kind: FailureKind, began: Instant, delay: Duration) {
        if matches!(kind, FailureKind::Unreachable | FailureKind::Timeout | FailureKind::Throttled) {
            self.clock.lock().record_outage(began, Instant::now() + delay);
        }
    }

    /// Returns `timeout` as the stop of the safeguard that the step was waiting for, if there is one.
    pub fn explain_timeout(&self, timeout: Failure) -> Failure {
        let Some(finding) = self.timeout_finding.lock().clone() else { return timeout };
        let hints = join(finding.hint.iter().chain(&timeout.hint), "; ");
        Failure { kind: finding.kind, ..timeout }.with_cause(finding.message).with_hint(hints)
    }

    /// Extends the step's timeout to at least `total`.
    pub fn extend_to(&self, total: Duration) {
        let mut clock = self.clock.lock();
        clock.extension = clock.extension.max(total.saturating_sub(self.step.timeout));
    }

    pub fn backends(&self) -> &Backends {
        &self.shared.backends
    }

    pub fn permit(&self) -> &Permit {
        &self.shared.permit
    }

    pub fn cluster(&self) -> &Cluster {
        &self.shared.backends.cluster
    }

    pub fn settings(&self) -> &Settings {
        &self.shared.backends.settings
    }

    /// Fetches a node with its heartbeat, retrying transient errors.
    pub async fn fetch_node(&self, node: &NodeName) -> Result<NodeRow, Failure> {
        self.retry("reading the node", || self.cluster().fetch_node(node)).await
    }

    /// Returns the API server's time, against which the times in a pod's status are measured.
    pub(crate) async fn server_now(&self) -> Stamp {
        let offset = &self.shared.clock_offset;
        if offset.get().is_none()
            && let Ok(time) = self.cluster().server_time().boxed().await
        {
            offset.get_or_init(|| time.0.saturating_sub(now().0));
        }
        Stamp(now().0.saturating_add(offset.get().copied().unwrap_or(0)))
    }

    /// Sleeps for the configured polling interval.
    pub async fn sleep_poll_interval(&self) {
        tokio::time::sleep(self.settings().timing.poll).await;
    }

    /// Returns the step's node, or a failure if it has none.
    pub fn node(&self) -> Result<&NodeName, Failure> {
        self.step.node.as_ref().ok_or_else(|| {
            Failure::new(FailureKind::Unexpected, format!("{} has no node", self.step.kind.label()))
        })
    }

    /// Reports `text` as the step's progress.
    pub fn set_status(&self, text: impl Into<String>) {
        self.progress(text.into().into());
    }

    /// Records that the step is about to wait for `problem` to clear.
    pub fn mark_held(&self, problem: impl Into<String>) {
        self.held_by.send_replace(Some(problem.into()));
    }

    /// Reports the step's progress, filling in the deadline if it is unset.
    pub fn progress(&self, progress: Progress) {
        let deadline = progress.deadline.or_else(|| Some(self.deadline?.plus(self.extra_time())));
        self.shared.events.progress(self.index, Progress { deadline, ..progress });
    }

    /// Emits the result of a check.
    pub async fn emit_gate(&self, gate: Gate) {
        self.shared.events.emit(RunChange::GateRead { step: self.index, gate }).await;
    }

    /// Emits the results of several checks.
    pub async fn emit_gates(&self, gates: &[Gate]) {
        for gate in gates {
            self.emit_gate(gate.clone()).await;
        }
    }

    /// Returns whether the step may proceed despite `finding`. Unless the finding is merely informational, it
    /// is emitted as a failed check that the user may have overridden.
    pub async fn is_finding_accepted(&self, finding: &GateId, evidence: &str) -> bool {
        if finding.weight() == Severity::Advisory {
            return true;
        }
        self.submit_gate(finding.gate(Verdict::Failed, evidence, now())).await
    }

    /// Applies the user's overrides to `gate`, emits it, and returns whether it passes.
    pub async fn submit_gate(&self, gate: Gate) -> bool {
        let gate = self.shared.accepted.apply(gate, self.step.kind);
        let is_open = gate.verdict.allows_progress();
        self.emit_gate(gate).await;
        is_open
    }

    /// Returns `Done` if `finding` is accepted, or `Warned` otherwise.
    pub async fn finding_outcome(&self, finding: &GateId, message: String) -> Outcome {
        if self.is_finding_accepted(finding, &message).await {
            Outcome::Done(message)
        } else {
            Outcome::Warned(message)
        }
    }

    /// Adds an informational message to the run's log.
    pub async fn note(&self, text: impl Into<String>) {
        self.shared.events.note(self.index, text).await;
    }

    /// Records that the step's irreversible request may have been delivered from this point on.
    pub async fn mark_request_sent(&self) {
        self.shared.events.emit(RunChange::RequestSent { step: self.index, is_withdrawn: false }).await;
    }

    /// Adds a warning to the run's log.
    pub async fn warn(&self, text: impl Into<String>) {
        self.shared.events.warn(self.index, text).await;
    }

    /// Returns a copy of the run's checkpoint.
    pub fn checkpoint(&self) -> Checkpoint {
        self.shared.checkpoint()
    }

    /// Applies `change` to the run's checkpoint and writes the result durably to the journal.
    pub fn save(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), Failure> {
        self.shared.save(change)
    }

    /// Removes a temporary change from the pending ones, because it was reverted or no longer needs to be.
    pub async fn mark_reverted(&self, change: &TemporaryChange) -> Result<(), Failure> {
        self.save(|checkpoint| {
            checkpoint.edits.pending_reverts.retain(|pending| !pending.has_same_target(change));
        })?;
        self.emit_temporary_changes().await;
        Ok(())
    }

    /// Emits the temporary changes that still have to be reverted.
    pub(crate) async fn emit_temporary_changes(&self) {
        let pending = self.checkpoint().edits.pending_reverts;
        self.shared.events.emit(RunChange::TemporaryChanges { changes: pending }).await;
    }

    /// Updates the cluster's copy of the journal in a background task.
    pub fn spawn_journal_sync(&self) {
        let shared = self.shared.clone();
        let step = self.index;
        tokio::spawn(async move { shared.sync_journal_copy(step, true).await });
    }

    /// Returns the changes that the run has made and not undone.
    pub fn changes(&self) -> RecordedChanges {
        self.shared.events.with_view(RunView::changes).unwrap_or_default()
    }

    /// Retries `attempt` while it fails with a transient error, such as an unavailable API server or a
    /// conflict.
    ///
    /// Waits 1, 2, 4, then 8 seconds with jitter, or as long as the server requests. The caller enforces the
    /// step's timeout.
    pub fn retry<T, F, Fut>(&self, operation: &str, attempt: F) -> impl Future<Output = Result<T, Failure>>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        self.retry_until(Some(&self.cancel), operation, attempt)
    }

    /// Like [`Self::retry`], but also while the run is stopping, which is when an undo is needed most. The caller
    /// limits its time.
    pub fn retry_undo<T, F, Fut>(
        &self,
        operation: &str,
        attempt: F,
    ) -> impl Future<Output = Result<T, Failure>>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        self.retry_until(None, operation, attempt)
    }

    async fn retry_until<T, F, Fut>(
        &self,
        stop: Option<&CancellationToken>,
        operation: &str,
        mut attempt: F,
    ) -> Result<T, Failure>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let mut tries = 0;
        loop {
            let began = Instant::now();
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error)
                    if error.kind.is_transient() && !stop.is_some_and(CancellationToken::is_cancelled) =>
                {
                    error
                }
                Err(error) => return Err(error.into()),
            };
            let delay = error.retry_after.unwrap_or_else(|| backoff_delay(tries));
            self.record_failed_read(error.kind, began, delay);

            // One quick repeat, as after a conflict, is not a wait that the user would notice.
            if tries > 0 || error.retry_after.is_some() {
                self.mark_held(error.to_string());
            }
            tries += 1;
            self.set_status(format!("{operation}: {error}; retrying in {}", format_duration(delay)));
            tokio::time::sleep(delay).await;
        }
    }
}

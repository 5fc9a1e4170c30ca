//! Resumes or undoes a run that another process left unfinished.
//!
//! The run keeps its journal and its ID. Its lock and cordons carry that ID, so they pass to the new process.
//! Only one process can hold a journal open, so two processes never drive the same run.

use super::end_record::EndRecord;
use super::imported::{check_imported, distrust, open_verified, open_with_settings, verified_plan};
use super::{Driver, Run, journal_header, run_span};
use crate::context::RunContext;
use crate::context::roll_context::RollContext;
use crate::setup::backoff::backoff_delay;
use crate::setup::cancel::unless_cancelled;
use crate::setup::settings::{Backends, Settings};
use crate::step::node::lock::fetch_holder_for_run;
use crate::store::event_log::EventLog;
use crate::store::journal::{self, Journal, JournalHeader, JournalLine, Origin, Record};
use futures::FutureExt;
use pitstop_backend::Error;
use pitstop_domain::run::policy::WrapUp;
use pitstop_domain::run::resume::{OnResume, repeat_hooks, resume_blocker};
use pitstop_domain::{
    Change, Failure, FailureKind, Mode, NodeName, NodeRow, OpId, Permit, Plan, RunChange, RunCommand,
    RunState, RunView, Step, StepKind, StepView, cmd,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use tracing::Instrument as _;

/// How long to wait for the API server, which may be restarting.
const API_TIMEOUT: Duration = Duration::from_mins(2);

/// How a run is taken over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Takeover {
    pub op: OpId,
    pub mode: Mode,
    /// Whether its changes are undone, instead of its steps being continued.
    pub aborts: bool,
    pub wrap_up: Option<WrapUp>,
}

/// Resumes or undoes the run in `record`. Fails if its journal cannot be opened or the run cannot be taken
/// over here.
pub(crate) fn take_over_run(
    backends: Backends,
    record: &Record,
    permit: Permit,
    takeover: Takeover,
) -> Result<Run, Failure> {
    take_over(backends, record, permit, takeover, None)
}

/// Takes over a node run within its roll, either to resume it in automatic mode or to undo it.
pub(crate) fn take_over_node_run(
    backends: Backends,
    record: &Record,
    permit: Permit,
    op: OpId,
    roll: RollContext,
    aborts: bool,
) -> Result<Run, Failure> {
    let takeover = Takeover { op, mode: Mode::Automatic, aborts, wrap_up: roll.wrap_up };
    take_over(backends, record, permit, takeover, Some(roll))
}

/// Checks that the run can be resumed here, or aborted if `aborts` is set.
pub(crate) fn check_takeover(record: &Record, settings: &Settings, aborts: bool) -> Result<(), Failure> {
    reject_node_run(record, settings)?;
    check_context_and_state(record, settings, aborts)
}

fn reject_node_run(record: &Record, settings: &Settings) -> Result<(), Failure> {
    let Some(roll) = &record.header.parent else { return Ok(()) };
    let path = journal::directory(&settings.state_dir).join(format!("{roll}.jsonl"));
    if !path.exists() {
        return Ok(());
    }
    let resume = cmd!("pitstop runs resume {}", roll);
    let abort = cmd!("pitstop runs abort {}", roll);
    Err(failure!(Denied, "run {} is part of {roll}", record.header.run)
        .with_hint(format!("run {resume} or {abort}")))
}

fn check_context_and_state(record: &Record, settings: &Settings, aborts: bool) -> Result<(), Failure> {
    let denied = |message: String| Failure::new(FailureKind::Denied, message);
    let header = record.last_header();
    let run = &header.run;
    if header.context != settings.context {
        let message = format!("run {run} belongs to context {}, not {}", header.context, settings.context);
        return Err(denied(message).with_hint(format!("add --context {}", header.context)));
    }

    let Some(view) = &record.view else {
        return Err(denied(format!("run {run} was killed before it made any changes; nothing to resume")));
    };

    let reason = match (aborts, view.state) {
        (true, RunState::Done) if view.ended.is_some() => Some("it is already complete".to_owned()),
        (true, RunState::Aborted) if view.ended.is_some() && !view.has_failed_undo() => {
            Some("it is already aborted".to_owned())
        }
        (true, _) => None,
        (false, _) => resume_blocker(view).or_else(|| describe_unfinished_abort(record)),
    };
    let verb = if aborts { "aborted" } else { "resumed" };
    reason.map_or(Ok(()), |reason| Err(denied(format!("run {run} cannot be {verb}: {reason}"))))
}

/// Describes an abort that the run's steps do not show, because it had nothing to undo or reached only the lock.
fn describe_unfinished_abort(record: &Record) -> Option<String> {
    let is_undoing = record.events.iter().any(|event| matches!(event.change, RunChange::Undoing { .. }));
    let abort = cmd!("pitstop runs abort {}", record.header.run);
    (is_undoing || record.is_aborted_on_lock).then(|| format!("it was aborted; finish with {abort}"))
}

fn take_over(
    mut backends: Backends,
    record: &Record,
    permit: Permit,
    Takeover { op, mode, aborts, wrap_up }: Takeover,
    roll: Option<RollContext>,
) -> Result<Run, Failure> {
    let watched = if record.is_lock_idle { record.lock.clone() } else { None };
    // A Job that stops stores its copy and then releases the lock itself.
    let is_left_by_job = record.copy.is_some() && record.last_header().job.is_some();

    let end_record = EndRecord::for_takeover(record, backends.settings.runner.is_some());

    // The run of a node inherits the settings that its roll has restored.
    let (journal, mut record, approved) = if roll.is_some() {
        Journal::reopen(&record.path).map(|(journal, record)| (journal, record, BTreeSet::new()))?
    } else {
        check_takeover(record, &backends.settings, aborts)?;
        match wrap_up {
            Some(_) => open_verified(&backends, record)?,
            None => open_with_settings(&mut backends, record, aborts)?,
        }
    };
    let settings = &backends.settings;
    check_context_and_state(&record, settings, aborts)?;

    let damaged = || failure!(Local, "journal {} contains no plan", record.path.display());
    let (plan, view) = verified_plan(&backends, &record)?.ok_or_else(damaged)?;
    let id = record.header.run.clone();
    let header = JournalHeader {
        origin: Origin::Local { approved },
        wraps_up: wrap_up.is_some(),
        ..journal_header(&id, &plan, &backends, &permit)
    };
    journal.write(&JournalLine::Header(header), true)?;

    let by = settings.holder.clone();
    let confirmed = permit.confirmation().name().to_owned();
    let mut resume_actions = record.course();
    if !record.may_have_sent_request() {
        record.checkpoint.boot.reboot_requested = None;
    }
    if record.is_imported() {
        distrust(&plan, &mut resume_actions, &mut record.checkpoint);
    }

    let (run, channels, events_tx) = Run::new(id.clone(), &backends);
    let log = EventLog::resumed(op, view.clone(), events_tx, journal);
    let mut shared = RunContext::new(backends, permit, id.clone(), plan, log, run.cancel.clone())
        .with_checkpoint(record.checkpoint.clone())
        .with_roll(roll);
    shared.idle_lock = watched;
    shared.wrap_up = wrap_up;
    shared.is_resumed = true;
    shared.is_abort = aborts;
    shared.doubts.inherit(&record.changes);
    restore_decisions(&shared, &record, &view);

    let mut driver = Driver::new(Arc::new(shared), channels, mode);
    driver.resume_actions = resume_actions;
    driver.end_record = end_record;
    driver.impact.interrupted_at = Some(record.last_activity());
    if !aborts {
        driver.control.restore_pause(&view);
    }

    let resumed = RunChange::Resumed { by, confirmed, aborts, view: Some(Box::new(view)) };
    let work = driver.shared.backends.cluster.command_target().scope(async move {
        driver.shared.events.emit(resumed).await;
        let locked = driver.reacquire_lock(&record.last_header().holder, is_left_by_job).await;
        let owns_run = locked.is_ok();
        if owns_run && aborts && (record.is_imported() || record.checkpoint.locked.is_some()) {
            // The run may have released its lock, and others would continue a copy that does not show the
            // abort.
            driver.shared.copier();
        }

        let end = match locked {
            Err(failure) => driver.fail_takeover(failure).await,
            Ok(()) if aborts => driver.run_undo().await,
            Ok(()) => driver.resume_steps(record).boxed().await,
        };

        // Otherwise the process that still drives the run may be using them.
        if owns_run {
            driver.release_host_pods().boxed().await;
        }
        driver.finish(end).await;
    });
    tokio::spawn(work.instrument(run_span(&id)).boxed());
    Ok(run)
}

/// Keeps a roll that starts no more nodes from tainting them again.
fn keep_preparations(plan: &Plan, course: &mut [OnResume]) {
    for (_, action) in plan.steps.iter().zip(course).filter(|(step, _)| step.kind == StepKind::Taint) {
        *action = OnResume::Keep;
    }
}

fn restore_decisions(shared: &RunContext, record: &Record, view: &RunView) {
    for event in &record.events {
        match &event.change {
            RunChange::Decided { command: RunCommand::Accept { step, gate, reason }, .. } => {
                if let Some(step) = view.steps.get(*step) {
                    // If this version no longer allows overriding the check, it is evaluated again.
                    let _ = shared.accepted.add(gate, step.step.kind, reason);
                }
            }
            RunChange::Decided { command: RunCommand::Settle(duration), .. } => {
                shared.settle.send_replace(*duration);
            }
            _ => {}
        }
    }
}

impl Driver {
    async fn resume_steps(&mut self, record: Record) -> RunState {
        if record.is_imported()
            && let Err(failure) = check_imported(&self.shared, &record).await
        {
            return self.fail_takeover(failure).await;
        }

        self.start_probes(&super::run_probes::baselines_from_events(&record.events)).await;
        drop(record);

        let nodes = match self.fetch_same_nodes().await {
            Ok(nodes) => nodes,
            Err(failure) => return self.fail_takeover(failure).await,
        };

        if let Some(end) = self.refuse_if_undone().boxed().await {
            return end;
        }

        // The checks that are repeated must see each workload at its own size.
        self.restore_counts().boxed().await;

        // The `after` hooks follow the uncordon, and a process whose record is lost may have reached them.
        let has_node_hook = self.shared.events.any_step(StepKind::BeforeNode, |step| step.state.is_done());
        let is_back_in_service = has_node_hook && nodes.iter().any(|row| !row.cordoned);
        if is_back_in_service || self.shared.doubts.may_be_undone.load(Ordering::Relaxed) {
            self.shared.events.with_view(|view| repeat_hooks(view, &mut self.resume_actions));
        }
        if self.shared.wrap_up.is_some() {
            keep_preparations(&self.shared.plan, &mut self.resume_actions);
        }
        self.run_steps().await
    }

    async fn fail_takeover(&self, failure: Failure) -> RunState {
        let step = self.shared.events.view().and_then(|view| view.current()).unwrap_or(0);
        let text = failure.to_line();
        self.shared.events.warn(step, text).await;
        if self.cancel.is_cancelled() { RunState::Interrupted } else { RunState::Failed }
    }

    /// Reacquires the lock that an earlier process of this run held, before anything is changed.
    ///
    /// That process may only be suspended, and losing the lock is how it detects the takeover.
    async fn reacquire_lock(&self, last_holder: &str, is_left_by_job: bool) -> Result<(), Failure> {
        let plan = &self.shared.plan;
        let is_lock = |step: &Step| step.kind == StepKind::Lock && step.not_applicable.is_none();
        if plan.parent.is_some() {
            return Ok(());
        }
        let index = plan.steps.iter().position(is_lock);
        let Some(ctx) = index.and_then(|index| self.shared.step_context(index)) else { return Ok(()) };

        let acquire = tokio::time::timeout(API_TIMEOUT, async {
            if let Some(holder) = fetch_holder_for_run(&ctx).await? {
                if holder != last_holder {
                    self.shared.doubts.may_be_undone.store(true, Ordering::Relaxed);
                }
                // Dispatch by kind of run, because a defragmentation cannot take the lock while etcd is full.
                crate::run::dispatch::execute(&ctx).await?;
            } else if !is_left_by_job
                && self
                    .shared
                    .events
                    .with_view(RunView::changes)
                    .is_some_and(|it| it.contains(&Change::TakeLock))
            {
                self.shared.doubts.may_be_undone.store(true, Ordering::Relaxed);
            }
            Ok(())
        });

        match unless_cancelled(&self.cancel, acquire).await {
            None => Err(failure!(Cancelled, "stopped before acquiring the lock")),
            Some(Ok(result)) => result,
            Some(Err(_)) => bail!(
                Timeout,
                "cannot determine who holds the maintenance lock: the API server is unreachable"
            ),
        }
    }

    /// Reads the nodes of the run, and fails if one has been replaced.
    async fn fetch_same_nodes(&self) -> Result<Vec<NodeRow>, Failure> {
        // In a roll, each node run verifies its own node.
        if self.shared.plan.kind.rules().may_replace_nodes || self.shared.plan.is_query() {
            return Ok(Vec::new());
        }

        let checkpoint = self.shared.checkpoint();
        let mut rows = Vec::new();
        for node in &self.shared.plan.nodes {
            let initial = checkpoint.found.as_ref().and_then(|found| found.nodes.get(node));
            let uid = initial.map(|initial| initial.uid.clone()).or_else(|| checkpoint.node_uid.clone());
            let found = match self.fetch_node(node).await {
                // An autoscaler removes an empty node.
                Err(error) if error.kind == FailureKind::NotFound && self.has_left_drained(node) => continue,
                found => found.map_err(|error| node_lookup_failure(node, error))?,
            };
            if uid.is_some_and(|uid| uid != found.uid) {
                return Err(failure!(
                    Identity,
                    "{node} was replaced by a new node with the same name; this run applies to the old node"
                )
                .with_hint("abort the run; the new node is not affected"));
            }
            rows.push(found);
        }
        Ok(rows)
    }

    fn has_left_drained(&self, node: &NodeName) -> bool {
        let has_drained =
            |view: &StepView| view.state.is_done() && view.step.node.as_ref().is_none_or(|it| it == node);
        self.shared.plan.kind.rules().leaves_cordoned
            && self.shared.events.any_step(StepKind::Drain, has_drained)
    }

    /// Fetches a node, retrying transient errors because the control plane may be restarting.
    async fn fetch_node(&self, node: &NodeName) -> Result<NodeRow, Error> {
        let deadline = Instant::now() + API_TIMEOUT;
        let mut tries = 0;
        loop {
            let error = match self.shared.backends.cluster.fetch_node_object(node).await {
                Ok(row) => return Ok(row),
                Err(error) => error,
            };
            if !error.kind.is_transient() || Instant::now() >= deadline {
                return Err(error);
            }
            let sleep = tokio::time::sleep(backoff_delay(tries));
            unless_cancelled(&self.cancel, sleep).await.ok_or(error)?;
            tries += 1;
        }
    }
}

fn node_lookup_failure(node: &NodeName, error: Error) -> Failure {
    if error.kind == FailureKind::NotFound {
        return failure!(NotFound, "node {node} was deleted while this run was stopped")
            .with_hint("abort the run to release the lock");
    }
    error.into()
}

//! Resumes or undoes a run that another process left unfinished.
//!
//! The run keeps its journal and its ID. Its lock and cordons carry that ID, so they pass to the new process. Only one
//! process can hold a journal open, so two processes never drive the same run.

use super::imported::{distrust, open_with_settings, verified_plan};
use super::{Driver, Run, header};
use crate::backend::error::Error;
use crate::domain::guard::Permit;
use crate::domain::ids::{NodeName, OpId};
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::resume::obstacle;
use crate::domain::run::{RunChange, RunCommand, RunState, RunView};
use crate::engine::event_log::EventLog;
use crate::engine::job::{RunContext, pause};
use crate::engine::journal::{self, Journal, JournalHeader, JournalLine, Record};
use crate::engine::roll_context::RollContext;
use crate::engine::settings::{Backends, Settings};
use crate::engine::step::take_lock_of_run;
use futures::FutureExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long to wait for the API server, which may be restarting.
const PATIENCE: Duration = Duration::from_mins(2);

/// Resumes the run in `record`. Fails if its journal cannot be opened or the run cannot be resumed here.
pub fn resume(
    backends: Backends,
    record: &Record,
    permit: Permit,
    op: OpId,
    is_automatic: bool,
) -> Result<Run, Report> {
    let ways = TakeoverWays { is_automatic, aborts: false, of_roll: None };
    take_over(backends, record, permit, op, ways)
}

/// Takes over a node run within its roll, either to resume it in automatic mode or to undo it.
pub(in crate::engine) fn take_over_within(
    backends: Backends,
    record: &Record,
    permit: Permit,
    op: OpId,
    of_roll: RollContext,
    aborts: bool,
) -> Result<Run, Report> {
    take_over(
        backends,
        record,
        permit,
        op,
        TakeoverWays { is_automatic: true, aborts, of_roll: Some(of_roll) },
    )
}

/// Options for taking over a run.
struct TakeoverWays {
    is_automatic: bool,
    aborts: bool,
    of_roll: Option<RollContext>,
}

/// Undoes the changes of an unfinished run. Each step waits for confirmation unless `is_automatic` is set.
pub fn put_back(
    backends: Backends,
    record: &Record,
    permit: Permit,
    op: OpId,
    is_automatic: bool,
) -> Result<Run, Report> {
    take_over(backends, record, permit, op, TakeoverWays { is_automatic, aborts: true, of_roll: None })
}

/// Checks that the run can be resumed here, or aborted if `aborts` is set.
pub fn may_take_over(record: &Record, settings: &Settings, aborts: bool) -> Result<(), Report> {
    deny_part_of_roll(record, settings)?;
    may_be_taken(record, settings, aborts)
}

fn deny_part_of_roll(record: &Record, settings: &Settings) -> Result<(), Report> {
    let Some(roll) = &record.header.parent else { return Ok(()) };
    let path = journal::directory(&settings.state_dir).join(format!("{roll}.jsonl"));
    if !path.exists() {
        return Ok(());
    }
    let words = format!("run {} is a part of {roll}", record.header.run);
    Err(Report::new(FailureKind::Denied, words).hint(format!(
        "{}, or {}",
        crate::cmd!("pitstop runs resume {}", roll),
        crate::cmd!("pitstop runs abort {}", roll)
    )))
}

fn may_be_taken(record: &Record, settings: &Settings, aborts: bool) -> Result<(), Report> {
    let no = |words: String| Report::new(FailureKind::Denied, words);
    let header = record.last_header();
    let run = &header.run;
    if header.context != settings.context {
        let words = format!("run {run} belongs to context {}, not to {}", header.context, settings.context);
        return Err(no(words).hint(format!("add --context {}", header.context)));
    }
    let Some(view) = &record.view else {
        return Err(no(format!("run {run} was killed before it did anything: nothing to resume")));
    };
    let why = match (aborts, view.state) {
        (true, RunState::Done | RunState::Aborted) if view.ended.is_some() => {
            Some(format!("it is {}", if view.state == RunState::Done { "done" } else { "aborted already" }))
        }
        (true, _) => None,
        (false, _) => obstacle(view),
    };
    let verb = if aborts { "aborted" } else { "resumed" };
    why.map_or(Ok(()), |why| Err(no(format!("run {run} cannot be {verb}: {why}"))))
}

fn take_over(
    mut backends: Backends,
    record: &Record,
    permit: Permit,
    op: OpId,
    ways: TakeoverWays,
) -> Result<Run, Report> {
    let TakeoverWays { is_automatic, aborts, of_roll } = ways;
    let watched = record.lock.clone().filter(|_| record.is_idle);
    // The run of a node inherits the settings that its roll has restored.
    let (journal, mut record, approved) = if of_roll.is_some() {
        Journal::reopen(&record.path).map(|(journal, record)| (journal, record, BTreeSet::new()))?
    } else {
        may_take_over(record, &backends.settings, aborts)?;
        open_with_settings(&mut backends, record, aborts)?
    };
    let settings = &backends.settings;
    may_be_taken(&record, settings, aborts)?;
    let damaged = || Report::new(FailureKind::Local, format!("{}: it holds no plan", record.path.display()));
    let (plan, view) = verified_plan(&backends, &record)?.ok_or_else(damaged)?;
    let id = record.header.run.clone();
    let header = JournalHeader { approved, ..header(&id, &plan, &backends, &permit) };
    journal.write(&JournalLine::Header(header), true)?;
    let by = settings.holder.clone();
    let confirmed = permit.confirmation().name().to_owned();
    let mut course = record.course();
    if !record.has_asked() {
        record.checkpoint.reboot_requested = None;
    }
    if record.is_imported() {
        distrust(&plan, &mut course, &mut record.checkpoint);
    }

    let (commands, orders) = mpsc::channel(16);
    let (tell, events) = mpsc::channel(256);
    let cancel = CancellationToken::new();
    let log = EventLog::resumed(op, view.clone(), tell, journal);
    let mut shared = RunContext::new(backends, permit, id.clone(), plan, log, cancel.clone())
        .from_checkpoint(record.checkpoint.clone())
        .within(of_roll);
    shared.watched = watched;
    hold_to(&shared, &record, &view);
    let mut driver = Driver::new(Arc::new(shared), orders, is_automatic);
    driver.course = course;
    let resumed = RunChange::Resumed { by, confirmed, aborts, view: Some(Box::new(view)) };
    let work = driver.shared.backends.cluster.command_target().scope(async move {
        driver.shared.events.emit(resumed).await;
        let end = match driver.take_lock().await {
            Err(report) => driver.cannot_go_on(report).await,
            Ok(()) if aborts => driver.put_back().await,
            Ok(()) => driver.go_on_with(record).boxed().await,
        };
        driver.finish(end).await;
    });
    tokio::spawn(work.boxed());
    Ok(Run { id, commands, events, cancel })
}

fn hold_to(shared: &RunContext, record: &Record, view: &RunView) {
    for event in &record.events {
        match &event.change {
            RunChange::Decided { order: RunCommand::Accept { step, gate, reason }, .. } => {
                if let Some(step) = view.steps.get(*step) {
                    // If this version no longer allows overriding the check, it is evaluated again.
                    let _ = shared.accepted.add(gate, step.step.kind, reason);
                }
            }
            RunChange::Decided { order: RunCommand::Settle(quiet), .. } => {
                shared.settle.send_replace(*quiet);
            }
            _ => {}
        }
    }
}

impl Driver {
    async fn go_on_with(&mut self, record: Record) -> RunState {
        if record.is_imported()
            && let Err(report) = self.check_imported(&record).await
        {
            return self.cannot_go_on(report).await;
        }
        self.measure(&super::beside::baselines(&record.events)).await;
        drop(record);
        match self.same_nodes().await {
            Ok(()) => self.steps().await,
            Err(report) => self.cannot_go_on(report).await,
        }
    }

    async fn cannot_go_on(&self, report: Report) -> RunState {
        let step = self.shared.events.view().and_then(|view| view.current()).unwrap_or(0);
        let text = report.line();
        self.shared.events.emit(RunChange::Noted { step, text, warn: true }).await;
        if self.cancel.is_cancelled() { RunState::Interrupted } else { RunState::Failed }
    }

    /// Reacquires the lock that an earlier process of this run held, before anything is changed.
    async fn take_lock(&self) -> Result<(), Report> {
        let plan = &self.shared.plan;
        let is_lock = |step: &Step| step.kind == StepKind::Lock && step.not_applicable.is_none();
        let at = plan.steps.iter().position(is_lock).filter(|_| plan.parent.is_none());
        let Some(job) = at.and_then(|at| self.job(at)) else { return Ok(()) };
        let taking = tokio::time::timeout(PATIENCE, take_lock_of_run(&job));
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err(Report::new(FailureKind::Cancelled, "stopped before taking the lock")),
            taken = taking => taken.unwrap_or_else(|_| {
                Err(Report::new(FailureKind::Timeout, "it is unknown who has the maintenance lock: the API does not answer"))
            }),
        }
    }

    async fn same_nodes(&self) -> Result<(), Report> {
        // In a roll, each node run verifies its own node.
        if self.shared.plan.kind.rules().may_replace_nodes {
            return Ok(());
        }
        let checkpoint = self.shared.checkpoint();
        for node in &self.shared.plan.nodes {
            let known = checkpoint.found.as_ref().and_then(|found| found.nodes.get(node));
            let uid = known.map(|known| known.uid.clone()).or_else(|| checkpoint.node_uid.clone());
            let found = self.read(node).await.map_err(|error| gone(node, error))?;
            if uid.is_some_and(|uid| uid != found) {
                return Err(Report::new(
                    FailureKind::Identity,
                    format!(
                        "{node} was replaced by another node of the same name: this run is about the old one"
                    ),
                )
                .hint("abort the run; the new node is not touched"));
            }
        }
        Ok(())
    }

    /// Fetches a node's UID, retrying transient errors because the control plane may be restarting.
    async fn read(&self, node: &NodeName) -> Result<String, Error> {
        let end = Instant::now() + PATIENCE;
        let mut tries = 0;
        loop {
            let error = match self.shared.backends.cluster.node_object(node).await {
                Ok(row) => return Ok(row.uid),
                Err(error) => error,
            };
            if !error.kind.is_passing() || Instant::now() >= end {
                return Err(error);
            }
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => return Err(error),
                () = tokio::time::sleep(pause(tries)) => tries += 1,
            }
        }
    }
}

fn gone(node: &NodeName, error: Error) -> Report {
    if error.kind == FailureKind::NotFound {
        return Report::new(
            FailureKind::NotFound,
            format!("the node {node} is gone: its object was deleted while no process drove this run"),
        )
        .hint("abort the run; that releases the lock");
    }
    error.into()
}

//! Loads the run history and unfinished runs from the journals.

use crate::console::model::history::{PastRun, RunHistory};
use crate::console::widgets::labels::run_title;
use crate::console::{Msg, UnfinishedRun};
use crate::domain::base::document::Document;
use crate::domain::base::text::prefixed;
use crate::domain::run::progress::TypicalDurations;
use crate::domain::run::resume::resume_blocker;
use crate::domain::run::review::{TakeoverReview, TakeoverReviews};
use crate::domain::run::undo::{plan_undo, summarize_changes};
use crate::domain::{
    Failure, FailureKind, Generation, RunId, RunState, RunView, UpdateEnd, UpdateStage, WatchedUpdate,
};
use crate::engine::plan::repeat::{Executor, changed_settings};
use crate::engine::simulations::past_upgrades;
use crate::engine::store::unfinished;
use crate::engine::{Backends, Record, journal, remote_runs, report, watched_updates};
use std::path::Path;
use tokio::sync::mpsc;

/// The number of most recent runs to read.
const MAX_RUNS: usize = 50;
/// How many times to read the copy of a stopped run. Its process writes the final copy after it has marked
/// the lock.
const FINAL_COPY_ATTEMPTS: usize = 15;

/// Reads the most recent journals in `state_dir`. Typical step durations use only the runs in `context`.
pub(super) fn load(state_dir: &Path, context: &str) -> RunHistory {
    let mut history = RunHistory { upgrades: past_upgrades(state_dir), ..RunHistory::default() };
    let records: Vec<Record> =
        journal::History::open(state_dir).recent().filter_map(journal::Entry::skim).take(MAX_RUNS).collect();
    let in_context = records.iter().filter(|record| record.header.context == context);
    history.typical = TypicalDurations::learn(in_context.clone().filter_map(|record| record.view.as_ref()));

    for record in &records {
        let Some(view) = &record.view else { continue };
        history.runs.push(PastRun {
            run: record.header.run.clone(),
            title: match (
                &view.resolve,
                report::unblocked_run(record, &records).and_then(|run| run.view.as_ref()),
            ) {
                (Some(it), Some(run)) => format!("{} {} for {}", it.remedy, it.budget, run_title(run)),
                (Some(it), None) => format!("{} {}", it.remedy, it.budget),
                (None, _) => run_title(view),
            },
            context: record.header.context.clone(),
            state: record.state(),
            at: record.header.at,
            took: view.ended.map(|ended| ended.since(view.started)),
        });
    }

    let updates = watched_updates::list(state_dir);
    history.runs.extend(updates.iter().filter_map(|(context, update)| past_update(context, update)));
    history.runs.sort_by_key(|run| std::cmp::Reverse(run.at));

    let own_updates = updates.iter().filter(|(other, _)| other == context).map(|(_, update)| update);
    history.blockers =
        report::rank_blocks(in_context.map(|record| &record.checkpoint.drain.blocks), own_updates);
    history
}

/// Returns the history entry of an update that another tool drove. A roll of pitstop has its own.
fn past_update(context: &str, update: &WatchedUpdate) -> Option<PastRun> {
    let began = update.began().filter(|_| !update.counted_nodes().any(|track| track.was_listed))?;
    let (state, ended) = match update.stage {
        UpdateStage::Ended { how: UpdateEnd::Complete, at, .. } => (RunState::Done, Some(at)),
        UpdateStage::Ended { how: UpdateEnd::Failed | UpdateEnd::Unknown, at, .. } => {
            (RunState::Failed, Some(at))
        }
        UpdateStage::Ended { how: UpdateEnd::Stopped, at, .. } => (RunState::Interrupted, Some(at)),
        UpdateStage::Idle | UpdateStage::Rolling { .. } => (RunState::Running, None),
    };

    Some(PastRun {
        run: update.id()?,
        title: format!("watched update{}", prefixed(" by ", update.driver())),
        context: context.to_owned(),
        state,
        at: began,
        took: ended.map(|ended| ended.since(began)),
    })
}

/// Renders the report of a run or a watched update on this machine as Markdown.
pub(super) fn read_report(state_dir: &Path, id: &RunId, detail: report::Detail) -> Result<Document, Failure> {
    if report::is_update_id(id.as_str()) {
        return Ok(report::update_report(state_dir, id.as_str())?.to_document(detail));
    }
    let record = journal::find(state_dir, Some(id.as_str()))?;
    Ok(report::run_document(&report::run_report(state_dir, &record), detail))
}

/// Summarizes a run that failed or never finished.
pub fn unfinished_run(record: &Record) -> UnfinishedRun {
    let _target = record.command_target().enter();
    let view = record.view.as_ref();
    let step = view.and_then(|view| Some(view.steps.get(view.current()?)?.step.kind.label()));
    let stopped_at = step.map(|step| format!("stopped at {step}, ")).unwrap_or_default();
    let holder = &record.last_header().holder;

    let plan = view.map(plan_undo).unwrap_or_default();
    let steps = plan.steps.iter().map(|step| format!("{} ({})", step.what, step.command));
    UnfinishedRun {
        run: record.header.run.clone(),
        brief: view.map(summarize_changes).unwrap_or_default(),
        description: format!("{stopped_at}in {}, by {holder}", record.header.context),
        left: record.describe_leftovers(),
        now: Vec::new(),
        at: record.header.at,
        context: record.header.context.clone(),
        holder: holder.clone(),
        request: record.request(),
        reboot_requested: record.may_have_sent_request(),
        handed_over: view.is_some_and(RunView::is_handed_over),
        undo: steps.chain(plan.remaining).collect(),
        obstacle: view
            .map_or_else(|| Some("it was killed before it made any changes".to_owned()), resume_blocker),
        changed_settings: Vec::new(),
        reviews: None,
    }
}

/// Like [`unfinished_run`], and compares the run's settings with those of this console.
pub(super) fn compared_run(backends: &Backends, record: &Record) -> UnfinishedRun {
    UnfinishedRun {
        changed_settings: changed_settings(backends, record, Executor::ThisProcess),
        ..unfinished_run(record)
    }
}

/// Describes a run that comes from the in-cluster copy, including what the user must review or why it cannot
/// be resumed.
fn reviewed_run(backends: &Backends, record: &Record) -> UnfinishedRun {
    let mut run = compared_run(backends, record);
    let resume = crate::engine::plan::restore::review(backends, record, false).unwrap_or_else(|failure| {
        run.obstacle.get_or_insert(failure.to_line());
        TakeoverReview::default()
    });
    let abort = crate::engine::plan::restore::review(backends, record, true).unwrap_or_default();
    UnfinishedRun { reviews: Some(Box::new(TakeoverReviews { resume, abort })), ..run }
}

/// Checks that the dialog showed the current review of an imported run. If not, updates the console's entry
/// and fails, so that the user confirms again. Returns the notes about a local run, which the dialog does not
/// show.
pub(super) async fn check_reviewed(
    backends: &Backends,
    record: &Record,
    aborts: bool,
    tx: &mpsc::Sender<Msg>,
) -> Result<Vec<String>, Failure> {
    let review = crate::engine::plan::restore::review(backends, record, aborts)?;
    let needs_review = record.is_imported() || !review.unapproved.is_empty() || review.lacks_safeguard;
    if !needs_review {
        return Ok(review.details);
    }
    if record.approval == Some(review.digest) {
        return Ok(Vec::new());
    }
    drop(tx.send(Msg::Unfinished(vec![reviewed_run(backends, record)])).await);
    let message = format!("run {} has details that you have not reviewed", record.header.run);
    Err(Failure::new(FailureKind::Denied, message).with_hint("open the run again to review and confirm them"))
}

/// Returns this machine's runs that were just interrupted and have left nothing behind. Starting such a run
/// anew would reboot its nodes again.
async fn clean_interruptions(backends: &Backends) -> Vec<UnfinishedRun> {
    let is_clean = |record: &Record| {
        let is_interrupted = record.state() == RunState::Interrupted && !record.is_alive;
        is_interrupted && !record.is_imported() && !record.is_unsettled()
    };
    // Usually there is none, so no request is needed.
    let settings = &backends.settings;
    if !journal::History::open(&settings.state_dir).recent_open(&settings.context).iter().any(is_clean) {
        return Vec::new();
    }

    let mut runs = Vec::new();
    for run in Box::pin(unfinished::list(backends, unfinished::Reach::Recent)).await {
        let record = &run.record;
        if is_clean(record)
            && record.header.kind.is_worth_resuming()
            && unfinished::was_interrupted_recently(record)
        {
            runs.push(UnfinishedRun {
                left: vec!["none".to_owned()],
                brief: "no changes remain".to_owned(),
                ..compared_run(backends, record)
            });
        }
    }
    runs
}

/// Sends the event loop the unfinished runs that take the cluster to find, such as those of other machines.
pub(super) async fn report_remote_unfinished(backends: Backends, tx: mpsc::Sender<Msg>) {
    let interrupted = clean_interruptions(&backends).await;
    if !interrupted.is_empty() {
        drop(tx.send(Msg::Unfinished(interrupted)).await);
    }

    let Ok(remote) = remote_runs::list_runs(&backends).await else { return };

    let mut abandoned = Vec::new();
    for mut record in remote_runs::merge_open_runs(&backends.settings.state_dir, remote) {
        remote_runs::watch_holder(&backends, &mut record, drop).await;
        if record.is_imported() && record.is_unsettled() && record.header.context == backends.settings.context
        {
            abandoned.push(reviewed_run(&backends, &record));
        }
    }
    if !abandoned.is_empty() {
        // Sending only fails if the console has already quit.
        let _ = tx.send(Msg::Unfinished(abandoned)).await;
    }
}

/// Sends the event loop the steps of the run that has the maintenance lock. If its process has left the lock
/// behind, as in a handover, also offers the run for a takeover unless `is_listed` says that the console
/// already does.
pub(super) async fn follow_run(
    backends: Backends,
    run: RunId,
    is_listed: bool,
    generation: Generation,
    tx: mpsc::Sender<Msg>,
) {
    for attempt in 1..=FINAL_COPY_ATTEMPTS {
        let Ok(Some(remote)) = remote_runs::find(&backends, run.as_str()).await else { return };
        let Some(view) = remote.view.clone() else { return };
        let is_final = view.ended.is_some() || attempt == FINAL_COPY_ATTEMPTS;
        if tx.send(Msg::ForeignRun(generation, Box::new(view))).await.is_err() || remote.is_alive || is_listed
        {
            return;
        }

        let local = journal::find(&backends.settings.state_dir, Some(run.as_str())).ok();
        let record = remote_runs::newest(local, Some(remote));
        if let Some(record) = record.filter(|record| is_final && record.is_unsettled()) {
            let run = if record.is_imported() {
                reviewed_run(&backends, &record)
            } else {
                compared_run(&backends, &record)
            };
            return drop(tx.send(Msg::Unfinished(vec![run])).await);
        }
        tokio::time::sleep(backends.settings.timing.poll).await;
    }
}

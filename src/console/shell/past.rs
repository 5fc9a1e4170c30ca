//! Loads the run history and unfinished runs from the journals.

use crate::console::msg::{Msg, UnfinishedRun};
use crate::console::past::{Past, PastRun};
use crate::console::view::title_of;
use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::resume::obstacle;
use crate::domain::review::{TakeoverReview, TakeoverReviews};
use crate::domain::run::{Outcome, StepState};
use crate::domain::undo::{brief, undo};
use crate::engine::journal::{self, Record};
use crate::engine::rehearsals::past_upgrades;
use crate::engine::{Backends, elsewhere, spec};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;

/// The number of most recent runs to read.
const NEWEST: usize = 50;

/// Reads the most recent journals in `state_dir`. Typical step durations use only the runs in `context`.
pub(super) fn read(state_dir: &Path, context: &str) -> Past {
    let mut past = Past { upgrades: past_upgrades(state_dir), ..Past::default() };
    let mut spans: Vec<(StepKind, Vec<Duration>)> = Vec::new();
    for record in journal::list_all(state_dir).into_iter().flatten().take(NEWEST) {
        let Some(view) = &record.view else { continue };
        let ended = view.steps.iter().filter(|_| record.header.context == context);
        for step in ended {
            let StepState::Ended(Outcome::Done(_) | Outcome::Warned(_), took) = &step.state else { continue };
            match spans.iter_mut().find(|(kind, _)| *kind == step.step.kind) {
                Some((_, known)) => known.push(*took),
                None => spans.push((step.step.kind, vec![*took])),
            }
        }
        past.runs.push(PastRun {
            run: record.header.run.clone(),
            title: title_of(view),
            context: record.header.context.clone(),
            state: record.state(),
            at: record.header.at,
            took: view.ended.map(|ended| ended.since(view.started)),
        });
    }
    past.usual = spans
        .into_iter()
        .filter_map(|(kind, mut spans)| {
            spans.sort_unstable();
            Some((kind, *spans.get(spans.len() / 2)?))
        })
        .collect();
    past
}

/// Summarizes a run that failed or never finished.
pub fn unfinished_run(record: &Record) -> UnfinishedRun {
    let _target = record.command_target().enter();
    let view = record.view.as_ref();
    let step = view.and_then(|view| Some(view.steps.get(view.current()?)?.step.kind.label()));
    let at = step.map(|step| format!("stopped at {step}, ")).unwrap_or_default();
    let holder = &record.last_header().holder;
    let plan = view.map(undo).unwrap_or_default();
    let steps = plan.steps.iter().map(|step| format!("{} ({})", step.what, step.command));
    UnfinishedRun {
        run: record.header.run.clone(),
        brief: view.map(brief).unwrap_or_default(),
        words: format!("{at}in {}, by {holder}", record.header.context),
        left: record.left(),
        now: Vec::new(),
        at: record.header.at,
        context: record.header.context.clone(),
        holder: holder.clone(),
        request: record.request(),
        has_asked: record.has_asked(),
        undo: steps.chain(plan.stays).collect(),
        obstacle: view.map_or_else(|| Some("it was killed before it did anything".to_owned()), obstacle),
        reviews: None,
    }
}

/// Describes a run that comes from the in-cluster copy, including what the user must review or why it cannot be resumed.
fn reviewed_run(backends: &Backends, record: &Record) -> UnfinishedRun {
    let mut run = unfinished_run(record);
    let resume = spec::review(backends, record, false).unwrap_or_else(|report| {
        run.obstacle.get_or_insert(report.line());
        TakeoverReview::default()
    });
    let abort = spec::review(backends, record, true).unwrap_or_default();
    UnfinishedRun { reviews: Some(Box::new(TakeoverReviews { resume, abort })), ..run }
}

/// Checks that the dialog showed the current review of an imported run. If not, updates the console's entry and fails, so that
/// the user confirms again. Returns the notes about a local run, which the dialog does not show.
pub(super) async fn check_reviewed(
    backends: &Backends,
    record: &Record,
    aborts: bool,
    to: &mpsc::Sender<Msg>,
) -> Result<Vec<String>, Report> {
    let review = spec::review(backends, record, aborts)?;
    let needs_review = record.is_imported() || !review.unapproved.is_empty();
    if !needs_review {
        return Ok(review.details);
    }
    if record.approval == Some(review.digest) {
        return Ok(Vec::new());
    }
    drop(to.send(Msg::Unfinished(vec![reviewed_run(backends, record)])).await);
    let message = format!("run {} has details that you have not reviewed", record.header.run);
    Err(Report::new(FailureKind::Denied, message).hint("open the run again to review and confirm them"))
}

/// Sends the event loop the runs that other machines have abandoned.
pub(super) async fn tell_left_elsewhere(backends: Backends, to: mpsc::Sender<Msg>) {
    let Ok(there) = elsewhere::runs(&backends).await else { return };
    let here = journal::list(&backends.settings.state_dir);
    let mut left = Vec::new();
    for mut record in elsewhere::merged(here, there).into_iter().flatten() {
        elsewhere::watch_holder(&backends, &mut record, drop).await;
        if record.is_imported() && record.is_unsettled() && record.header.context == backends.settings.context
        {
            left.push(reviewed_run(&backends, &record));
        }
    }
    if !left.is_empty() {
        // Sending only fails if the console has already quit.
        let _ = to.send(Msg::Unfinished(left)).await;
    }
}

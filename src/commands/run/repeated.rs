//! Decides whether a command resumes an unfinished run instead of starting a new one.

use super::RunOptions;
use crate::backend::clock::now;
use crate::domain::base::time::format_age;
use crate::domain::run::repeat::Likeness;
use crate::domain::{Failure, FailureKind, Request, RunId, RunState};
use crate::engine::store::unfinished::{self, UnfinishedRun};
use crate::engine::{Backends, Record, remote_runs};
use crate::output::print_notice;
use crate::output::prompt::{self, LinePrompt};

/// The unfinished run that is most like a request.
struct Precedent {
    run: UnfinishedRun,
    likeness: Likeness,
}

impl Precedent {
    async fn find(backends: &Backends, request: &Request, is_selection: bool) -> Option<Self> {
        if !request.kind.is_worth_resuming() {
            return None;
        }

        let mut best: Option<Self> = None;
        for mut run in Box::pin(unfinished::list(backends, unfinished::Reach::Recent)).await {
            let likeness = run.likeness(backends, request, is_selection).await;
            // A process that was killed on another machine still appears to hold its lock.
            if likeness == Likeness::Identical {
                Box::pin(remote_runs::watch_holder(backends, &mut run.record, |text| print_notice(&text)))
                    .await;
            }

            let record = &run.record;
            let has_stopped =
                !record.is_alive && matches!(record.state(), RunState::Failed | RunState::Interrupted);
            let is_relevant =
                likeness > Likeness::Unrelated || record.is_unsettled() && request.resolve.is_none();
            if has_stopped && is_relevant && best.as_ref().is_none_or(|best| likeness > best.likeness) {
                best = Some(Self { run, likeness });
            }
        }
        best
    }

    fn is_resumed_by_yes(&self) -> bool {
        self.likeness == Likeness::Identical && self.run.was_interrupted_recently()
    }

    fn mention(&self) {
        let show = crate::cmd!("pitstop runs show {}", self.run.record.header.run);
        print_notice(&format!("{}, and this is a new run; see {show}", describe(&self.run.record)));
    }
}

fn describe(record: &Record) -> String {
    let ended = if record.state() == RunState::Failed { "failed" } else { "was interrupted" };
    format!("run {} {ended} {} ago", record.header.run, format_age(now().since(record.last_activity())))
}

/// Reports what `--yes` would do about an unfinished run.
pub(in crate::commands) async fn preview(backends: &Backends, request: &Request) {
    let Some(precedent) = Precedent::find(backends, request, false).await else { return };
    if precedent.is_resumed_by_yes() {
        print_notice(&format!(
            "{}; --yes would resume it instead of following this plan",
            describe(&precedent.run.record)
        ));
    } else {
        precedent.mention();
    }
}

/// Returns the run to resume, or `None` to start a new one.
pub(super) async fn run_to_resume(
    backends: &Backends,
    request: &Request,
    options: &RunOptions,
) -> Result<Option<RunId>, Failure> {
    let Some(precedent) = Precedent::find(backends, request, options.selects_nodes).await else {
        return Ok(None);
    };
    let record = &precedent.run.record;
    let id = record.header.run.clone();

    if options.is_confirmed && precedent.is_resumed_by_yes() {
        print_notice(&format!("{}; resuming it, with its own nodes and settings", describe(record)));
        return Ok(Some(id));
    }
    if options.is_confirmed || !prompt::is_interactive() || precedent.likeness == Likeness::Unrelated {
        precedent.mention();
        return Ok(None);
    }

    let difference = match precedent.likeness {
        Likeness::Identical => "",
        Likeness::SameWork => ", and has other options",
        Likeness::Overlapping | Likeness::Unrelated => ", and has some of these nodes",
    };
    print_notice(&format!("{}{difference}; a new run repeats what it has done", describe(record)));
    // Either choice leads to a confirmation.
    match LinePrompt::new().read_choice("Press Enter to resume it, or type new:").await?.as_deref() {
        Some("" | "y" | "yes" | "resume") => Ok(Some(id)),
        Some("new") => Ok(None),
        _ => Err(Failure::new(FailureKind::Cancelled, format!("{} was not confirmed", request.kind))),
    }
}

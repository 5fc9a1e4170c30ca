//! Decides whether a command resumes an unfinished run instead of starting a new one.

use super::RunOptions;
use crate::backend::clock::now;
use crate::domain::base::text::abbreviate;
use crate::domain::base::time::format_age;
use crate::domain::run::repeat::{Difference, Likeness};
use crate::domain::{Failure, FailureKind, LeftoverState, LockChoice, Request, RollAction, RunId, RunState};
use crate::engine::plan::repeat::{self, Executor};
use crate::engine::store::unfinished::{self, UnfinishedRun, was_interrupted_recently};
use crate::engine::{Backends, Record, leftovers, remote_runs};
use crate::output::print_notice;
use crate::output::prompt::{self, LinePrompt};
use std::time::Duration;

const MAX_NAMED_NODES: usize = 20;
/// How long the comparison with the cluster may take before the wait is reported.
const SILENCE_LIMIT: Duration = Duration::from_secs(5);

/// How a command continues.
pub(super) enum Course {
    Resume(RunId),
    Start {
        lock: LockChoice,
        /// The stopped run that the new one replaces.
        replaced: Option<Box<Record>>,
    },
}

/// The unfinished run that is most like a request.
struct Precedent {
    run: UnfinishedRun,
    likeness: Likeness,
    difference: Option<Difference>,
}

impl Precedent {
    async fn find(
        backends: &Backends,
        request: &Request,
        is_selection: bool,
        executor: Executor,
    ) -> Result<Option<Self>, Failure> {
        if !request.kind.is_worth_resuming() {
            return Ok(None);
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
                best = Some(Self { run, likeness, difference: None });
            }
        }

        if let Some(best) = &mut best {
            best.difference = best.compare(backends, executor).await?;
        }
        Ok(best)
    }

    async fn compare(&self, backends: &Backends, executor: Executor) -> Result<Option<Difference>, Failure> {
        let mut comparison =
            Box::pin(repeat::find_difference(backends, &self.run.record, self.likeness, executor));
        if let Ok(result) = tokio::time::timeout(SILENCE_LIMIT, &mut comparison).await {
            return result;
        }
        print_notice(&format!(
            "{}; waiting for the API server, whose node may be rebooting",
            self.describe()
        ));
        comparison.await
    }

    fn is_resumed_by_yes(&self) -> bool {
        self.difference.is_none() && was_interrupted_recently(&self.run.record)
    }

    /// Returns whether a user could still want to finish the run.
    fn is_worth_offering(&self) -> bool {
        self.likeness > Likeness::Unrelated
            && !matches!(self.difference, Some(Difference::Undone(_) | Difference::Over(_)))
    }

    /// Returns whether the run's lock is in the way of the new run, and the command could have resumed under it. A
    /// killed process has not marked its lock. The new run still verifies that no one renews it.
    async fn passes_on_lock(&self, backends: &Backends) -> bool {
        let record = &self.run.record;
        let is_handed_over = record.view.as_ref().is_some_and(|view| view.is_handed_over());
        let is_retry = self.likeness == Likeness::Identical
            && was_interrupted_recently(&self.run.record)
            && !is_handed_over;
        if record.copy.is_some() && !is_retry {
            return false;
        }

        let settings = &backends.settings;
        let Ok(Some(lock)) = backends.cluster.fetch_lease(&settings.lease_namespace).await else {
            return false;
        };
        lock.run.as_ref() == Some(&record.header.run)
            && lock.conflict(&settings.holder, LockChoice::Take, now()).is_some()
    }

    fn describe(&self) -> String {
        let record = &self.run.record;
        let ended = if record.state() == RunState::Failed { "failed" } else { "was interrupted" };
        format!("run {} {ended} {} ago", record.header.run, format_age(now().since(record.last_activity())))
    }

    /// Reports why `request` starts a new run, and what that repeats.
    fn announce_new_run(&self, request: &Request) {
        let record = &self.run.record;
        let reason = match &self.difference {
            _ if self.likeness == Likeness::Unrelated => {
                format!("; see {}", crate::cmd!("pitstop runs show {}", record.header.run))
            }
            Some(difference) => format!(", because {difference}"),
            None if record.state() == RunState::Failed => {
                ", because only an interrupted one resumes automatically".to_owned()
            }
            None => ", because one resumes automatically only with --yes and within an hour".to_owned(),
        };
        print_notice(&format!("{}, and this is a new run{reason}", self.describe()));

        let repeats_nodes = self.announce_repeated_nodes(request);
        if self.is_worth_offering() || repeats_nodes && request.roll.is_some() {
            let resume = crate::cmd!("pitstop runs resume {}", record.header.run);
            print_notice(&format!("to finish the earlier run with its own settings instead, run {resume}"));
        }
    }

    /// Names the nodes that a new run disrupts a second time, and returns whether there are any.
    fn announce_repeated_nodes(&self, request: &Request) -> bool {
        let verb = match request.roll.as_deref() {
            _ if self.likeness == Likeness::Unrelated => return false,
            // These skip the nodes that are done.
            Some(roll) if roll.if_needed || matches!(roll.action, RollAction::Upgrade(it) if !it.reboots) => {
                return false;
            }
            Some(roll) if roll.action == RollAction::DrainOnly => return false,
            Some(roll) if matches!(roll.action, RollAction::Command(_)) => "runs its command on",
            Some(_) | None => "reboots",
        };

        let mut nodes = self.run.serviced_nodes();
        nodes.retain(|node| request.nodes.contains(node));
        if !nodes.is_empty() {
            print_notice(&format!("a new run {verb} {} again", abbreviate(&nodes, MAX_NAMED_NODES)));
        }
        !nodes.is_empty()
    }

    /// Returns whether the user chooses to resume. Either choice leads to a confirmation.
    async fn prompt(&self, request: &Request) -> Result<bool, Failure> {
        let (remark, question) = match &self.difference {
            None => (String::new(), "Press Enter to resume it, or type new:"),
            Some(difference) => (
                format!(", but {difference}"),
                "Press Enter to start a new run, or type resume to finish that one with its own settings:",
            ),
        };
        print_notice(&format!("{}{remark}", self.describe()));
        self.announce_repeated_nodes(request);

        match LinePrompt::new().read_choice(question).await?.as_deref() {
            Some("" | "y" | "yes") => Ok(self.difference.is_none()),
            Some("resume") => Ok(true),
            Some("new") => Ok(false),
            _ => Err(Failure::new(FailureKind::Cancelled, format!("{} was not confirmed", request.kind))),
        }
    }
}

/// Reports what `--yes` would do about an unfinished run.
pub(in crate::commands) async fn preview(backends: &Backends, request: &Request) {
    match Precedent::find(backends, request, false, Executor::ThisProcess).await {
        Ok(Some(precedent)) if precedent.is_resumed_by_yes() => {
            print_notice(&format!(
                "{}; --yes would resume it instead of following this plan",
                precedent.describe()
            ));
        }
        Ok(Some(precedent)) => precedent.announce_new_run(request),
        Ok(None) => {}
        Err(failure) => {
            print_notice(&format!("could not compare an unfinished run with the cluster ({failure})"));
        }
    }
}

/// Decides between a resume and a new run, and reports why.
pub(super) async fn choose_course(
    backends: &Backends,
    request: &Request,
    options: &RunOptions,
    executor: Executor,
) -> Result<Course, Failure> {
    let Some(precedent) = Precedent::find(backends, request, options.selects_nodes, executor).await? else {
        return Ok(Course::Start { lock: request.lock, replaced: None });
    };
    let record = &precedent.run.record;

    if options.is_confirmed && precedent.is_resumed_by_yes() {
        print_notice(&format!("{}; resuming it, because this is the same work", precedent.describe()));
        return Ok(Course::Resume(record.header.run.clone()));
    }
    if options.is_confirmed || !prompt::is_interactive() || !precedent.is_worth_offering() {
        precedent.announce_new_run(request);
    } else if precedent.prompt(request).await? {
        return Ok(Course::Resume(record.header.run.clone()));
    }

    if precedent.likeness == Likeness::Unrelated {
        return Ok(Course::Start { lock: request.lock, replaced: None });
    }
    Box::pin(repeat::await_reboot(backends, record, request, print_notice)).await;
    let adopts = request.lock == LockChoice::Take && precedent.passes_on_lock(backends).await;
    let lock = if adopts { LockChoice::Adopt } else { request.lock };
    Ok(Course::Start { lock, replaced: Some(Box::new(precedent.run.record)) })
}

/// Reports the changes of the `replaced` run that the new one has not taken over. A run reports only its own, so
/// one that stops before its cordon would hide that the node is out of service.
pub(super) async fn report_remains(backends: &Backends, replaced: &Record, has_succeeded: bool) {
    let id = &replaced.header.run;
    let reading = tokio::time::timeout(SILENCE_LIMIT, Box::pin(leftovers::verify(backends, replaced))).await;
    let Ok(mut remains) = reading else {
        let show = crate::cmd!("pitstop runs show {}", id);
        print_notice(&format!("not checked: the changes of the earlier run; see {show}"));
        return;
    };

    // A run that succeeds has also repeated the work that cannot be read from the cluster.
    remains.retain(|change| match change.now {
        Some(LeftoverState::Unknown(_)) => !has_succeeded,
        _ => change.may_be_in_effect(),
    });
    for change in &remains {
        print_notice(&format!("the earlier run has left a change {}", change.line()));
    }
    if !remains.is_empty() {
        print_notice(&format!("to undo the earlier run, run {}", crate::cmd!("pitstop runs abort {}", id)));
    }
}

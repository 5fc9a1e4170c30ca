//! One execution of the patch command: started at most once, and followed to its end by whichever process
//! drives the run.

use crate::context::Limit;
use crate::context::StepContext;
use crate::context::output::excerpt;
use crate::step::guard::clearance::{self, Disruption};
use crate::step::guard::recheck;
use crate::step::node::lookup::require_hosts;
use futures::FutureExt as _;
use pitstop_backend::host::{
    PatchLaunch, PatchProcess, PatchStatus, PolledOutput, patch_directory, unit_name,
};
use pitstop_backend::{Error, Hosts};
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::change::{PatchHistory, PatchState};
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, Failure, FailureKind, NodeRow, RunChange};
use std::time::Duration;

/// The number of output lines that a failure quotes.
const QUOTED_LINES: usize = 6;

/// How an execution ended.
pub(super) struct PatchEnd {
    pub(super) state: PatchState,
    /// The error to report; `None` if the command succeeded.
    pub(super) failure: Option<Failure>,
    /// The number of output lines that were logged.
    pub(super) lines: usize,
}

/// The execution that is in flight or, if there is none, the next one.
pub(super) struct PatchExecution<'a> {
    ctx: &'a StepContext,
    hosts: &'a Hosts,
    row: &'a NodeRow,
    /// The name of its unit and directory.
    name: String,
}

/// Returns what the run has recorded about its patch command.
pub(super) fn history(ctx: &StepContext) -> PatchHistory {
    ctx.shared.events.with_view(|view| view.patch.as_deref().cloned()).flatten().unwrap_or_default()
}

impl<'a> PatchExecution<'a> {
    pub(super) fn current(ctx: &'a StepContext, row: &'a NodeRow) -> Result<Self, Failure> {
        let task = match history(ctx).current_number() {
            1 => "patch".to_owned(),
            number => format!("patch-{number}"),
        };
        Ok(Self { ctx, hosts: require_hosts(ctx)?, row, name: unit_name(&ctx.shared.run, &task) })
    }

    /// Starts the command, unless the host or the journal shows that it was started before.
    pub(super) async fn ensure_started(&self) -> Result<(), Failure> {
        let ctx = self.ctx;
        let node = &self.row.name;
        let recorded = history(ctx).state().filter(|state| state.is_in_flight());
        let status = self.poll(0).await?;
        if status.process == PatchProcess::Absent && recorded != Some(PatchState::Running) {
            if recorded.is_some() {
                // a resume skips the preflight to get here
                recheck::recheck_if_stale(ctx).boxed().await?;
            }
            return self.start().boxed().await;
        }

        // any user of the host can create a directory in /var/tmp
        if recorded.is_none() && !status.is_own {
            let directory = patch_directory(&self.name);
            let message =
                format!("{directory} on {node} belongs to another user, and is not in this run's journal");
            return Err(Failure::new(FailureKind::Denied, message)
                .with_hint("if it holds a finished patch, skip this step; otherwise remove it and retry"));
        }

        ctx.mark_request_sent().await;
        self.record(PatchState::Running).await;
        ctx.note(format!("the patch command was already started on {node}; reattaching")).await;
        Ok(())
    }

    async fn start(&self) -> Result<(), Failure> {
        let ctx = self.ctx;
        let node = &self.row.name;
        let Some(patch) = &ctx.settings().service.patch else {
            return Err(failure!(Local, "the patch command is no longer configured")
                .with_hint("stop the run and resume it to approve its patch command, or skip this step"));
        };

        let filled = ctx.backends().subject(node, self.row.address.as_deref()).fill(&patch.argv)?;
        let argv: Vec<&str> = filled.iter().map(String::as_str).collect();
        let change = Change::Patch { node: node.clone(), command: redact(&argv.join(" ")) };
        let checked = clearance::check(ctx, Disruption::Patch).await?;
        let was_in_flight = history(ctx).is_in_flight();
        let go = async {
            let cleared = checked.confirm_after(ctx.begin_irreversible(&change, |_| {})).await;
            if let Err(failure) = &cleared
                && !was_in_flight
                && history(ctx).is_in_flight()
            {
                self.finish(PatchState::NotStarted, Some(failure)).await;
            }
            Ok(cleared?)
        }
        .boxed();

        let launch = match self.hosts.start_patch(self.row, &self.name, &argv, ctx.permit(), go).await {
            Ok(launch) => Some(launch),
            Err(error) if !history(ctx).is_in_flight() => return Err(error.into()),
            Err(error) => match self.poll(0).await? {
                // only the response was lost
                status if status.is_own => None,
                _ if error.kind == FailureKind::Refused => {
                    let failure = Failure::from(error).with_hint("fix the problem on the host, then retry");
                    self.finish(PatchState::NotStarted, Some(&failure)).await;
                    return Err(failure);
                }
                _ => return Err(error.into()),
            },
        };

        self.record(PatchState::Running).await;
        ctx.spawn_journal_sync();

        let how = match launch {
            Some(PatchLaunch::Unit) => format!(" in systemd unit {}", self.name),
            Some(PatchLaunch::Detached) => {
                " without a systemd unit, because the SSH user cannot run systemd-run as root; \
                 it survives a disconnect unless logind has KillUserProcesses=yes"
                    .to_owned()
            }
            None => String::new(),
        };
        ctx.note(format!("started the patch command on {node}{how}")).await;
        Ok(())
    }

    /// Logs the command's output until it ends, then journals the outcome. After an error it may still be
    /// running.
    pub(super) async fn follow(&self) -> Result<PatchEnd, Failure> {
        let ctx = self.ctx;
        // The step's own timeout is longer, so that the error of this wait is the one reported.
        let mut wait = ctx.wait(Limit::Within(ctx.step.timeout.saturating_sub(SHORT_TIMEOUT)));
        let mut splitter = PolledOutput::default();
        let mut tail = Vec::new();
        let mut lines = 0;
        let mut offset = 0;
        let mut was_missing = false;
        let mut log = ctx.output_log("");
        let process = loop {
            let status = self.poll(offset).await?;
            offset = status.offset;
            for line in splitter.push(&status.output, status.process != PatchProcess::Running) {
                log.push(&line).await;
                // a line that was shown while unfinished is quoted only once
                tail.pop_if(|unfinished: &mut String| line.starts_with(unfinished.as_str()));
                tail.push(line);
                lines += 1;
            }
            tail.drain(..tail.len().saturating_sub(QUOTED_LINES));

            // one missing result may be a start that is still in progress
            let is_missing = matches!(status.process, PatchProcess::Absent | PatchProcess::Lost);
            if matches!(status.process, PatchProcess::Exited(_))
                || is_missing && was_missing && !self.is_package_manager_active().await?
            {
                log.finish().await;
                break status.process;
            }

            was_missing = is_missing;
            if wait.is_over() {
                log.finish().await;
                return Err(self.with_output(self.timed_out(wait.elapsed()), &tail));
            }
            // The command's output is the progress.
            wait.pause_silently().await?;
        };

        let (state, failure) = self.outcome(process);
        let failure = failure.map(|failure| self.with_output(failure, &tail));
        self.finish(state, failure.as_ref()).await;
        Ok(PatchEnd { state, failure, lines })
    }

    /// A package manager can outlive a killed wrapper script, or the earlier pitstop version that started it.
    async fn is_package_manager_active(&self) -> Result<bool, Failure> {
        let check = || self.hosts.package_activity(self.row).boxed();
        let activity = self.ctx.retry("checking the package manager", check).await?;
        if let Some(activity) = &activity {
            self.ctx.set_status(format!("waiting: {activity}"));
        }
        Ok(activity.is_some())
    }

    fn outcome(&self, process: PatchProcess) -> (PatchState, Option<Failure>) {
        let node = &self.row.name;
        let is_unconfirmed = history(self.ctx).state() == Some(PatchState::Requested);
        let (state, kind, message) = match process {
            PatchProcess::Exited(0) => return (PatchState::Succeeded, None),
            PatchProcess::Exited(code) => {
                (PatchState::Failed, FailureKind::Refused, format!("exited with status {code} on {node}"))
            }
            PatchProcess::Absent if is_unconfirmed => {
                (PatchState::NotStarted, FailureKind::Unexpected, format!("did not start on {node}"))
            }
            PatchProcess::Absent | PatchProcess::Lost | PatchProcess::Running => {
                let message = format!("recorded no exit status on {node}, so its result is unknown");
                (PatchState::Unknown, FailureKind::Unexpected, message)
            }
        };
        let failure = Failure::new(kind, format!("the patch command {message}"));
        (state, Some(failure.with_hint("check the host's packages; a retry reruns the command")))
    }

    fn timed_out(&self, waited: Duration) -> Failure {
        let node = &self.row.name;
        let waited = format_duration(waited);
        failure!(Timeout, "the patch command is still running on {node} after {waited}").with_hint(
            "pitstop does not kill it, because that can break packages; retry or resume to keep waiting",
        )
    }

    fn with_output(&self, mut failure: Failure, tail: &[String]) -> Failure {
        let log = format!("{}/log on the host", patch_directory(&self.name));
        if !tail.is_empty() {
            let lines: Vec<&str> = tail.iter().map(|line| line.trim().trim_end_matches(':')).collect();
            failure = failure.with_cause(format!("{log} ends with \"{}\"", excerpt(&lines, " | ")));
        }
        failure
    }

    async fn poll(&self, offset: u64) -> Result<PatchStatus, Failure> {
        let status = || self.hosts.patch_status(self.row, &self.name, offset);
        self.ctx.retry("checking the patch command", status).await
    }

    fn change(&self) -> Change {
        Change::Patch { node: self.row.name.clone(), command: history(self.ctx).command }
    }

    async fn record(&self, state: PatchState) {
        let step = self.ctx.index;
        let what = self.change();
        let event = RunChange::Recorded { step, what, is_made: false, patch: Some(state) };
        self.ctx.shared.events.emit(event).await;
    }

    /// Journals the outcome as the result of the change, which another process may have begun.
    async fn finish(&self, state: PatchState, failure: Option<&Failure>) {
        self.record(state).await;
        let error =
            |failure: &Failure| Error::new(failure.kind, "patch", self.row.name.as_str(), &failure.message);
        self.ctx.record_result(&self.change(), &failure.map_or(Ok(()), |failure| Err(error(failure))));
    }
}

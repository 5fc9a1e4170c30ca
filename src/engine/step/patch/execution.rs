//! One execution of the patch command: started at most once, and followed to its end by whichever process drives the run.

use super::super::reboot::hosts;
use super::super::{node_check, recheck};
use crate::backend::error::Error;
use crate::backend::host::{
    Hosts, PatchLaunch, PatchProcess, PatchStatus, PolledOutput, patch_directory, unit_name,
};
use crate::domain::change::{Change, PatchHistory, PatchState};
use crate::domain::node::NodeRow;
use crate::domain::plan::SHORT;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::RunChange;
use crate::domain::secret::scrub;
use crate::domain::time::brief;
use crate::engine::job::Job;
use futures::FutureExt as _;
use tokio::time::Instant;

/// The number of output lines that a failure quotes.
const QUOTED_LINES: usize = 6;

/// How an execution ended.
pub(super) struct PatchEnd {
    pub(super) state: PatchState,
    /// The error to report; `None` if the command succeeded.
    pub(super) failure: Option<Report>,
    /// The number of output lines that were logged.
    pub(super) lines: usize,
}

/// The execution that is in flight or, if there is none, the next one.
pub(super) struct PatchExecution<'a> {
    job: &'a Job,
    hosts: &'a Hosts,
    row: &'a NodeRow,
    /// The name of its unit and directory.
    name: String,
}

/// Returns what the run has recorded about its patch command.
pub(super) fn history(job: &Job) -> PatchHistory {
    job.shared.events.look(|view| view.patch.as_deref().cloned()).flatten().unwrap_or_default()
}

impl<'a> PatchExecution<'a> {
    pub(super) fn current(job: &'a Job, row: &'a NodeRow) -> Result<Self, Report> {
        let task = match history(job).current_number() {
            1 => "patch".to_owned(),
            number => format!("patch-{number}"),
        };
        Ok(Self { job, hosts: hosts(job)?, row, name: unit_name(&job.shared.run, &task) })
    }

    /// Starts the command, unless the host or the journal shows that it was started before.
    pub(super) async fn ensure_started(&self) -> Result<(), Report> {
        let (job, node) = (self.job, &self.row.name);
        let recorded = history(job).state().filter(|state| state.is_in_flight());
        let status = self.poll(0).await?;
        if status.process == PatchProcess::Absent && recorded != Some(PatchState::Running) {
            if recorded.is_some() {
                // a resume skips the preflight to get here
                recheck::still_open(job).boxed().await?;
            }
            node_check::look(job).await?;
            return self.start().boxed().await;
        }
        // any user of the host can create a directory in /var/tmp
        if recorded.is_none() && !status.is_own {
            let directory = patch_directory(&self.name);
            let message =
                format!("{directory} on {node} belongs to another user, and is not in this run's journal");
            return Err(Report::new(FailureKind::Denied, message)
                .hint("if it holds a finished patch, skip this step; otherwise remove it and retry"));
        }
        job.asks().await;
        self.record(PatchState::Running).await;
        job.note(format!("the patch command was already started on {node}; following it")).await;
        Ok(())
    }

    async fn start(&self) -> Result<(), Report> {
        let (job, node) = (self.job, &self.row.name);
        let Some(patch) = &job.backends().settings.service.patch else {
            return Err(Report::new(FailureKind::Local, "no patch command is configured any more")
                .hint("set patch in [cluster.X.reboot] and retry, or skip this step"));
        };
        let argv: Vec<&str> = patch.argv.iter().map(String::as_str).collect();
        let change = Change::Patch { node: node.clone(), command: scrub(&argv.join(" ")) };
        let go = job.begin_irreversible(&change, |_| {});
        let launch = match self.hosts.start_patch(self.row, &self.name, &argv, job.permit(), go).await {
            Ok(launch) => Some(launch),
            Err(error) if !history(job).is_in_flight() => return Err(error.into()),
            Err(error) => match self.poll(0).await? {
                // only the response was lost
                status if status.is_own => None,
                _ if error.kind == FailureKind::Refused => {
                    let report = Report::from(error).hint("fix that on the host, then retry");
                    self.finish(PatchState::NotStarted, Some(&report)).await;
                    return Err(report);
                }
                _ => return Err(error.into()),
            },
        };
        self.record(PatchState::Running).await;
        job.copy_beside();
        let how = match launch {
            Some(PatchLaunch::Unit) => format!(" in systemd unit {}", self.name),
            Some(PatchLaunch::Detached) => {
                " without a systemd unit, because the SSH user cannot run systemd-run as root; \
                 it survives a disconnect unless logind has KillUserProcesses=yes"
                    .to_owned()
            }
            None => String::new(),
        };
        job.note(format!("started the patch command on {node}{how}")).await;
        Ok(())
    }

    /// Logs the command's output until it ends, then journals the outcome. After an error it may still be running.
    pub(super) async fn follow(&self) -> Result<PatchEnd, Report> {
        let (job, began) = (self.job, Instant::now());
        let (mut splitter, mut tail, mut lines) = (PolledOutput::default(), Vec::new(), 0);
        let (mut offset, mut was_missing) = (0, false);
        let process = loop {
            let status = self.poll(offset).await?;
            offset = status.offset;
            for line in splitter.push(&status.output, status.process != PatchProcess::Running) {
                job.note(line.clone()).await;
                job.say(line.clone());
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
                break status.process;
            }
            was_missing = is_missing;
            // the step's own deadline is later, so that this error is the one reported
            if began.elapsed() >= job.step.timeout.saturating_sub(SHORT) + job.extra() {
                return Err(self.with_output(self.timed_out(began), &tail));
            }
            tokio::time::sleep(job.backends().settings.timing.poll).await;
        };
        let (state, failure) = self.outcome(process);
        let failure = failure.map(|report| self.with_output(report, &tail));
        self.finish(state, failure.as_ref()).await;
        Ok(PatchEnd { state, failure, lines })
    }

    /// A package manager can outlive a killed wrapper script, or the earlier pitstop version that started it.
    async fn is_package_manager_active(&self) -> Result<bool, Report> {
        let check = || self.hosts.package_activity(self.row).boxed();
        let activity = self.job.patiently("checking the package manager", check).await?;
        if let Some(activity) = &activity {
            self.job.say(format!("waiting: {activity}"));
        }
        Ok(activity.is_some())
    }

    fn outcome(&self, process: PatchProcess) -> (PatchState, Option<Report>) {
        let node = &self.row.name;
        let is_unconfirmed = history(self.job).state() == Some(PatchState::Requested);
        let (state, kind, message) = match process {
            PatchProcess::Exited(0) => return (PatchState::Succeeded, None),
            PatchProcess::Exited(code) => {
                (PatchState::Failed, FailureKind::Refused, format!("failed on {node} with exit code {code}"))
            }
            PatchProcess::Absent if is_unconfirmed => {
                (PatchState::NotStarted, FailureKind::Unexpected, format!("did not start on {node}"))
            }
            PatchProcess::Absent | PatchProcess::Lost | PatchProcess::Running => {
                let message = format!("left no exit code on {node}, so its outcome is unknown");
                (PatchState::Unknown, FailureKind::Unexpected, message)
            }
        };
        let report = Report::new(kind, format!("the patch command {message}"));
        (state, Some(report.hint("check the host's packages; a retry runs the command again")))
    }

    fn timed_out(&self, began: Instant) -> Report {
        let (node, waited) = (&self.row.name, brief(began.elapsed()));
        let message = format!("the patch command is still running on {node} after {waited}");
        Report::new(FailureKind::Timeout, message).hint(
            "pitstop does not kill it, because that can break packages; retry or resume to keep waiting",
        )
    }

    fn with_output(&self, mut report: Report, tail: &[String]) -> Report {
        let log = format!("{}/log on the host", patch_directory(&self.name));
        if !tail.is_empty() {
            let lines: Vec<&str> = tail.iter().map(|line| line.trim().trim_end_matches(':')).collect();
            report = report.because(format!("{log} ends with \"{}\"", lines.join(" | ")));
        }
        report
    }

    async fn poll(&self, offset: u64) -> Result<PatchStatus, Report> {
        let status = || self.hosts.patch_status(self.row, &self.name, offset);
        self.job.patiently("checking the patch command", status).await
    }

    fn change(&self) -> Change {
        Change::Patch { node: self.row.name.clone(), command: history(self.job).command }
    }

    async fn record(&self, state: PatchState) {
        let (step, what) = (self.job.index, self.change());
        let event = RunChange::Recorded { step, what, is_made: false, patch: Some(state) };
        self.job.shared.events.emit(event).await;
    }

    /// Journals the outcome as the result of the change, which another process may have begun.
    async fn finish(&self, state: PatchState, failure: Option<&Report>) {
        self.record(state).await;
        let error =
            |report: &Report| Error::new(report.kind, "patch", self.row.name.as_str(), &report.message);
        self.job.answered(&self.change(), &failure.map_or(Ok(()), |report| Err(error(report))));
    }
}

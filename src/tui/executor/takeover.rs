//! Resumes, aborts or follows a run that another process started.

use super::{ActiveRun, Executor, TaskResult, catch_panic, forward_run_events, log_message, not_connected};
use crate::console::{Model, Msg};
use crate::domain::{Failure, Level, OpId, Permit, RunId};
use crate::engine::session::{self, Launch};
use crate::engine::{Run, journal, remote_runs};
use crate::tui::history;

impl Executor {
    pub(super) fn take_over(
        &mut self,
        op: OpId,
        run: RunId,
        permit: Permit,
        aborts: bool,
        approval: Option<String>,
    ) -> Option<Msg> {
        let Some(connection) = &self.connection else { return Some(Msg::RunLost(op, not_connected())) };
        let (backends, tx) = (connection.backends.clone(), self.tx.clone());
        let work = async move {
            let local = journal::find(&backends.settings.state_dir, Some(run.as_str()));
            let log_progress = |text| drop(tx.try_send(log_message(Level::Info, Some(op), text)));
            let mut record =
                remote_runs::prepare_takeover(&backends, run.as_str(), local, log_progress).await?;
            record.approval = approval;
            history::check_reviewed(&backends, &record, aborts, &tx)
                .await?
                .into_iter()
                .for_each(log_progress);
            if aborts {
                session::abort(backends, &record, permit, Launch::new(op))
            } else {
                session::resume(backends, &record, permit, Launch::new(op))
            }
        };
        self.spawn_takeover(op, work);
        None
    }

    /// Runs a takeover in the background. `op` gets a result even if the takeover panics.
    pub(super) fn spawn_takeover(
        &mut self,
        op: OpId,
        work: impl Future<Output = Result<Run, Failure>> + Send + 'static,
    ) {
        let work = self.command_target().scope(work);
        self.journal_tasks.spawn(async move { TaskResult::TakenOver(op, catch_panic(work).await) });
    }

    /// Fetches the steps of a run that another console or machine is executing.
    pub(super) fn follow(&self, run: RunId, model: &Model) {
        let Some(connection) = &self.connection else { return };
        let is_listed = model.known.unfinished.iter().any(|unfinished| unfinished.run == run);
        let work = history::follow_run(
            connection.backends.clone(),
            run,
            is_listed,
            self.generation,
            self.tx.clone(),
        );
        tokio::spawn(self.command_target().scope(work));
    }

    /// Starts tracking a run that was taken over, or reports it as lost if the takeover failed.
    pub(in crate::tui) fn handle_takeover(&mut self, op: OpId, result: Result<Run, Failure>) -> Option<Msg> {
        match result {
            Ok(run) => {
                if self.shutdown_deadline.is_some() {
                    run.cancel.cancel();
                }
                let task = tokio::spawn(forward_run_events(op, run.events, self.tx.clone()));
                self.runs.insert(op, ActiveRun { commands: run.commands, cancel: run.cancel, task });
                None
            }
            Err(report) => Some(Msg::RunLost(op, report)),
        }
    }
}

//! Resumes, aborts or follows a run that another process started.

use super::{ActiveRun, Executor, TaskResult, catch_panic, forward_run_events, log_message, not_connected};
use crate::console::{Model, Msg};
use crate::domain::{Failure, Level, OpId, Permit, Policy, RunId};
use crate::engine::session::{self, Launch, Proposal};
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
        policy: Policy,
    ) -> Option<Msg> {
        let Some(connection) = &self.connection else { return Some(Msg::RunLost(op, not_connected())) };
        let backends = connection.backends.clone();
        let tx = self.tx.clone();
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
                let admitted = Proposal::abort(&backends, &record)?.grant_confirmed(&policy, permit)?;
                session::abort(backends, &record, admitted, Launch::new(op))
            } else {
                let notify = |text: &str| log_progress(text.to_owned());
                let proposal = Box::pin(Proposal::resume(&backends, &record, Vec::new(), notify)).await?;
                session::resume(
                    backends,
                    &record,
                    proposal.grant_confirmed(&policy, permit)?,
                    Launch::new(op),
                )
            }
        };
        self.spawn_launch(op, work);
        None
    }

    /// Admits and spawns a run in the background. `op` gets a result even if that panics.
    pub(super) fn spawn_launch(
        &mut self,
        op: OpId,
        work: impl Future<Output = Result<Run, Failure>> + Send + 'static,
    ) {
        let work = self.command_target().scope(work);
        self.journal_tasks.spawn(async move { TaskResult::Launched(op, catch_panic(work).await) });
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

    /// Starts tracking a run that has been spawned, or reports it as lost if that failed.
    pub(in crate::tui) fn handle_launch(&mut self, op: OpId, result: Result<Run, Failure>) -> Option<Msg> {
        match result {
            Ok(run) => {
                if self.shutdown_deadline.is_some() {
                    run.cancel.cancel();
                }
                let task = tokio::spawn(forward_run_events(op, run.events, self.tx.clone()));
                self.warnings.insert(op, run.warnings);
                self.runs.insert(op, ActiveRun { commands: run.commands, cancel: run.cancel, task });
                None
            }
            Err(report) => Some(Msg::RunLost(op, report)),
        }
    }
}

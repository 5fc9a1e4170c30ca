//! Executes the effects returned by `update`: connecting, starting runs, forwarding commands and shutting
//! down.

mod assistance;
mod attached;
mod hosts;
mod takeover;

use super::connection::ClusterConnection;
use super::pods::PodReader;
use super::timeline_store::TimelineStore;
use super::{ConnectBackends, ConsoleOptions};
use crate::backend::Hosts;
use crate::backend::clock::now;
use crate::backend::kube::SentDryRuns;
use crate::console::dialogs::confirm::preflight::PreflightResult;
use crate::console::{Effect, Model, Msg};
use crate::domain::remedy::Targets;
use crate::domain::{
    BudgetKey, CommandTarget, Failure, FailureKind, Generation, Level, Liveness, LogLine, OpId, Origin,
    Permit, Request, RunChange, RunCommand, RunId, Source,
};
use crate::engine::report::{Detail, render_report, run_report, to_markdown};
use crate::engine::session::{self, Launch, Proposal};
use crate::engine::setup::hosts::HostAccess;
use crate::engine::{self, Backends, Caller, Run};
use futures::FutureExt as _;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

const INBOX_CAPACITY: usize = 1024;
/// The delay before retrying a kubeconfig that failed to load.
const RECONNECT_DELAY: Duration = Duration::from_secs(5);
/// How long canceled runs get to stop before the console exits anyway.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(10);

struct ActiveRun {
    commands: mpsc::Sender<RunCommand>,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

/// The output of a background task.
#[expect(clippy::large_enum_variant, reason = "short-lived, and only one at a time")]
pub(super) enum TaskResult {
    Msg(Msg),
    /// The result of loading the kubeconfig.
    Connected(Result<Backends, Failure>),
    /// The result of beginning or taking over a run.
    Launched(OpId, Result<Run, Failure>),
    /// The result of rendering a run's report as Markdown.
    ReportRendered(RunId, Result<String, Failure>),
}

/// Owns the cluster connection, the active runs and the other background tasks.
pub(super) struct Executor {
    connect: ConnectBackends,
    demo: Option<super::demo::Demo>,
    tx: mpsc::Sender<Msg>,
    inbox: mpsc::Receiver<Msg>,
    connection: Option<ClusterConnection>,
    generation: Generation,
    /// The selected context, or `None` for the one the console started with.
    context: Option<String>,
    /// The context to use for the next connection attempt.
    requested_context: Option<String>,
    connecting: Option<JoinHandle<Result<Backends, Failure>>>,
    /// Tasks that read or write journals, so that a slow disk does not block the UI.
    journal_tasks: JoinSet<TaskResult>,
    runs: BTreeMap<OpId, ActiveRun>,
    /// The warnings about each run's configuration. They outlast its task, whose last event may be queued.
    warnings: BTreeMap<OpId, Vec<String>>,
    /// The tasks that follow runs of other processes.
    attached: Vec<AbortOnDropHandle<()>>,
    /// The errands of the watch, and the token that undoes their remedies.
    errands: JoinSet<()>,
    stop_errands: CancellationToken,
    shutdown_deadline: Option<Instant>,
    timeline_store: TimelineStore,
    pod_reader: PodReader,
    preflight: Option<AbortOnDropHandle<()>>,
    /// Those of the open dialogs.
    pub(super) dry_runs: SentDryRuns,
}

impl Executor {
    /// Creates an executor and starts connecting in the background.
    pub(super) fn new(options: &ConsoleOptions) -> Self {
        let (tx, inbox) = mpsc::channel(INBOX_CAPACITY);
        let mut executor = Self {
            connect: options.connect.clone(),
            demo: options.demo.clone(),
            tx,
            inbox,
            connection: None,
            generation: Generation::default(),
            context: None,
            requested_context: None,
            connecting: None,
            journal_tasks: JoinSet::new(),
            runs: BTreeMap::new(),
            warnings: BTreeMap::new(),
            attached: Vec::new(),
            errands: JoinSet::new(),
            stop_errands: CancellationToken::new(),
            shutdown_deadline: None,
            timeline_store: TimelineStore::new(options.state_dir.clone()),
            pod_reader: PodReader::default(),
            preflight: None,
            dry_runs: SentDryRuns::default(),
        };
        executor.reconnect(Duration::ZERO);
        executor
    }

    /// Waits for the next task result. This method is cancel safe.
    pub(super) async fn next(&mut self) -> TaskResult {
        let connecting = async {
            match &mut self.connecting {
                Some(task) => task.await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            Some(msg) = self.inbox.recv() => TaskResult::Msg(msg),
            Some(joined) = self.journal_tasks.join_next() => joined.unwrap_or_else(|error| {
                TaskResult::Msg(log_message(Level::Error, None, format!("background task failed: {error}")))
            }),
            connected = connecting => {
                self.connecting = None;
                TaskResult::Connected(connected.unwrap_or_else(|error| {
                    Err(Failure::new(FailureKind::Unexpected, format!("connection task failed: {error}")))
                }))
            }
        }
    }

    /// Returns the next queued message without waiting.
    pub(super) fn try_next(&mut self) -> Option<Msg> {
        self.inbox.try_recv().ok()
    }

    /// Returns a sender for messages to the event loop.
    pub(super) fn sender(&self) -> mpsc::Sender<Msg> {
        self.tx.clone()
    }

    /// Handles the result of a connection attempt.
    ///
    /// On success, the new watches replace those of the previous connection. On failure, the previous
    /// connection is kept, or a retry is scheduled if there is none.
    pub(super) fn handle_connected(&mut self, connected: Result<Backends, Failure>, model: &Model) -> Msg {
        match connected {
            Ok(backends) => {
                self.context.clone_from(&self.requested_context);
                self.generation = Generation(self.generation.0 + 1);
                let context = backends.settings.context.clone();
                let connection = ClusterConnection::open(backends, self.generation, &self.tx);
                connection.verify_unfinished_runs(&model.known.unfinished, &self.tx);
                tokio::spawn(super::history::report_remote_unfinished(
                    connection.backends.clone(),
                    self.tx.clone(),
                ));
                self.connection = Some(connection);
                self.load_history();
                Msg::Connected(self.generation, context)
            }
            Err(report) if self.connection.is_some() => {
                self.requested_context.clone_from(&self.context);
                log_message(Level::Error, None, format!("could not reconnect: {}", report.to_line()))
            }
            Err(mut report) => {
                self.reconnect(RECONNECT_DELAY);
                let retry_hint = format!(
                    "reloading kubeconfig every {}s (Ctrl-R to reload now)",
                    RECONNECT_DELAY.as_secs()
                );
                report.hint =
                    Some(report.hint.map_or(retry_hint.clone(), |hint| format!("{hint}; {retry_hint}")));
                Msg::Source(model.known.generation, Source::Api, Liveness::Failing { last: None, report })
            }
        }
    }

    fn reconnect(&mut self, delay: Duration) {
        if let Some(task) = self.connecting.take() {
            task.abort();
        }
        let connect = self.connect.clone();
        let context = self.requested_context.clone();
        self.connecting = Some(tokio::spawn(async move {
            sleep(delay).await;
            connect(context).await
        }));
    }

    /// Passes the current nodes to the etcd client.
    pub(super) fn nodes_changed(&self, model: &Model) {
        if let Some(connection) = &self.connection {
            connection.nodes_changed(&model.known.cluster.nodes);
        }
    }

    fn load_history(&mut self) {
        let Some(connection) = &self.connection else { return };
        let settings = &connection.backends.settings;
        let state_dir = settings.state_dir.clone();
        let context = settings.context.clone();
        self.journal_tasks.spawn(async move {
            let history = run_blocking(move || Ok(super::history::load(&state_dir, &context))).await;
            TaskResult::Msg(Msg::History(history.unwrap_or_default()))
        });
    }

    /// Passes the watched cluster state to the tasks that use it.
    pub(super) fn publish_state(&mut self, model: &Model) {
        if let Some(connection) = &mut self.connection {
            connection.publish_state(model, &self.tx);
        }
    }

    /// Executes an effect that does not need the terminal and returns its immediate reply, if any.
    pub(super) fn execute(&mut self, effect: Effect, model: &Model) -> Option<Msg> {
        match effect {
            Effect::Start { op, request, permit, automatic } => {
                self.start(op, request, permit, automatic, model)
            }
            Effect::TakeOver { op, run, permit, aborts, approval } => {
                self.take_over(op, run, permit, aborts, approval, model.setup.policy.clone())
            }
            Effect::Command { op, command } => self.send_command(op, command),
            Effect::Attach { .. } | Effect::Send { .. } => self.execute_remote(effect),
            Effect::Follow(run) => {
                self.follow(run, model);
                None
            }
            Effect::Reconnect => {
                self.reconnect(Duration::ZERO);
                None
            }
            Effect::Switch(context) => {
                self.requested_context = Some(context);
                self.reconnect(Duration::ZERO);
                None
            }
            Effect::InspectAhead(pods) => {
                self.connection.as_ref()?.inspect_ahead(pods, model.known.cluster.pods().clone(), &self.tx);
                None
            }
            Effect::DescribeNodes(nodes) => {
                self.connection.as_ref()?.describe_nodes(nodes, &self.tx);
                None
            }
            Effect::Survey(request) => {
                self.connection.as_ref()?.survey(request, model.known.cluster.clone(), &self.tx);
                None
            }
            Effect::ReadApps(queries) => {
                self.connection.as_ref()?.read_apps(queries, &self.tx);
                None
            }
            Effect::Diagnose(budget) => {
                self.diagnose(budget, model);
                None
            }
            Effect::Forecast(nodes) => {
                let api = self.connection.as_ref().map(|connection| connection.backends.cluster.clone());
                super::forecasts::spawn(nodes, model, api, self.tx.clone());
                None
            }
            Effect::Prepare(request) => self.prepare(request, model),
            Effect::OfferAssistance => self.offer_assistance(model),
            Effect::Errand(errand) => self.perform_errand(*errand, model),
            Effect::Demo(job) => {
                let error = self.demo.as_ref()?.start(job).err()?;
                Some(log_message(Level::Error, None, error.to_string()))
            }
            Effect::Quit => {
                self.quit();
                None
            }
            effect @ (Effect::Probe(_)
            | Effect::Trace(_)
            | Effect::Trust(_)
            | Effect::FetchPowerState(_)
            | Effect::CheckRebootNeeded(_)) => {
                self.execute_host_effect(effect, model);
                None
            }
            Effect::SaveUpdate => {
                self.timeline_store.save(model);
                None
            }
            Effect::LoadUpdate(context) => {
                self.timeline_store.load(context, self.tx.clone());
                None
            }
            Effect::Fetch(_)
            | Effect::Inspect(_)
            | Effect::ReadLastLine(_)
            | Effect::ReadLog { .. }
            | Effect::CloseLog => {
                self.pod_reader.execute(effect, self.connection.as_ref(), model, &self.tx);
                None
            }
            Effect::Copy(_)
            | Effect::Shell(_)
            | Effect::Rehearse(_)
            | Effect::CopyReport(_)
            | Effect::Record
            | Effect::Notify(_)
            | Effect::NotifyTerminal(_)
            | Effect::Unlock(_) => None,
        }
    }

    /// Returns the target of printed commands: the cluster on the screen.
    pub(super) fn command_target(&self) -> Arc<CommandTarget> {
        self.connection
            .as_ref()
            .map_or_else(CommandTarget::current, |connection| connection.backends.cluster.command_target())
    }

    /// Returns the warnings about the configuration of the run that `msg` is an event of.
    pub(super) fn warnings_for(&self, msg: &Msg) -> Vec<String> {
        let Msg::Run(event) = msg else { return Vec::new() };
        self.warnings.get(&event.op).cloned().unwrap_or_default()
    }

    /// Returns the SSH backend, or `None` if the console is not connected or SSH is not configured.
    pub(super) fn hosts(&self) -> Option<Hosts> {
        self.connection.as_ref()?.backends.ssh_hosts().cloned()
    }

    /// Returns how the current cluster's hosts are reached.
    pub(super) fn host_access(&self) -> HostAccess {
        self.connection
            .as_ref()
            .map(|connection| connection.backends.settings.service.hosts.clone())
            .unwrap_or_default()
    }

    /// Unlocks the SSH key at `path` in the background.
    pub(super) fn unlock(&self, path: String, passphrase: Zeroizing<String>) {
        if let Some(hosts) = self.hosts() {
            super::hosts::spawn_unlock(hosts, path, passphrase, self.tx.clone());
        }
    }

    fn start(
        &mut self,
        op: OpId,
        request: Box<Request>,
        permit: Permit,
        automatic: bool,
        model: &Model,
    ) -> Option<Msg> {
        let Some(connection) = &self.connection else {
            return Some(Msg::RunLost(op, not_connected()));
        };
        self.preflight = None;

        let backends = connection.backends.clone();
        let policy = model.setup.policy.clone();
        let runs = model.runs.iter().filter(|run| run.contact.is_none()).map(|run| run.id.clone()).collect();
        let caller = Caller::Confirmed { cluster: Box::new(model.known.cluster.clone()), runs };
        self.spawn_launch(op, async move {
            let prepared = Box::pin(engine::prepare(&backends, &policy, &request, &caller)).await?;
            let admitted = Proposal::begin(&prepared)?.grant_confirmed(&policy, permit)?;
            Ok(session::begin(backends, admitted, Launch::new(op).automatic(automatic)))
        });
        None
    }

    /// Starts the preflight for a dialog, replacing the previous one.
    fn prepare(&mut self, request: Box<Request>, model: &Model) -> Option<Msg> {
        let Some(connection) = &self.connection else {
            return Some(Msg::Prepared(self.generation, request, PreflightResult::Unknown(not_connected())));
        };
        let policy = model.setup.policy.clone();
        let cluster = model.known.cluster.clone();
        let mut backends = connection.backends.clone();
        backends.cluster = backends.cluster.without_repeating(&self.dry_runs);
        let work = super::preflight::run(backends, policy, (*request).clone(), cluster);
        let tx = self.tx.clone();
        let generation = self.generation;
        self.preflight = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let (report, result) = work.await;
            let _ = tx.send(Msg::Checked(generation, request.clone(), Box::new(report))).await;
            let _ = tx.send(Msg::Prepared(generation, request, result)).await;
        })));
        None
    }

    /// Diagnoses a blocking PDB in the background and sends the result as a message.
    fn diagnose(&self, budget: BudgetKey, model: &Model) {
        let pending = crate::console::status::blocks::nodes_ahead_of(model, &budget);
        let node = crate::console::status::blocks::blocked_node(model, &budget);
        let Some(connection) = &self.connection else { return };

        let mut backends = connection.backends.clone();
        backends.cluster = backends.cluster.without_repeating(&self.dry_runs);
        let tx = self.tx.clone();
        let generation = self.generation;
        tokio::spawn(async move {
            let work = async {
                let detached = engine::resolve::remote::node_awaiting_drain(&backends, &budget).await;
                let is_ahead = detached.is_none() && !pending.is_empty();
                let targets = node.or(detached).map_or(Targets::Inferred, Targets::OnNode);
                let cluster = &backends.cluster;
                let mut analysis = if is_ahead {
                    Box::pin(engine::resolve::diagnose_ahead(cluster, &budget, &targets, pending)).await?
                } else {
                    engine::resolve::diagnose_budget(cluster, &budget, &targets).await?
                };
                engine::resolve::note_recent_failures(&mut analysis, &backends.settings);
                Ok::<_, crate::domain::Failure>(analysis)
            };
            let diagnosis = catch_panic(backends.cluster.command_target().scope(work)).await;
            let _ = tx.send(Msg::Diagnosed(generation, budget, Box::new(diagnosis))).await;
        });
    }

    /// Renders a run's summary from its journal in the background. The result arrives as
    /// `TaskResult::ReportRendered`.
    pub(super) fn render_report(&mut self, run: &RunId, model: &Model) {
        let is_detached = model.runs.iter().any(|view| view.id == *run && view.contact.is_some());
        let backends = self.connection.as_ref().map(|connection| connection.backends.clone());
        let run = run.clone();
        let target = self.command_target();
        self.journal_tasks.spawn(async move {
            let id = run.clone();
            // A detached run has no journal on this machine.
            let copy = match &backends {
                Some(backends) if is_detached => engine::remote_runs::find(backends, id.as_str()).await,
                _ => Ok(None),
            };

            let work = move || {
                let _target = target.enter();
                let state_dir = backends.ok_or_else(not_connected)?.settings.state_dir;
                match copy? {
                    Some(record) => Ok(render_report(&run_report(&state_dir, &record), Detail::Brief)),
                    None => super::history::read_report(&state_dir, &id, Detail::Brief)
                        .map(|report| to_markdown(&report)),
                }
            };
            TaskResult::ReportRendered(run, run_blocking(work).await)
        });
    }

    fn send_command(&mut self, op: OpId, command: RunCommand) -> Option<Msg> {
        let sent = self.runs.get(&op).map(|run| run.commands.try_send(command));
        match sent {
            Some(Ok(())) => None,
            Some(Err(error)) => Some(log_message(
                Level::Error,
                Some(op),
                format!("could not send the command to {op}: {error}"),
            )),
            None => Some(log_message(Level::Error, Some(op), format!("{op} is not active in this console"))),
        }
    }

    /// Cancels all runs and starts the grace period in which they can stop cleanly.
    fn quit(&mut self) {
        for run in self.runs.values() {
            run.cancel.cancel();
        }
        self.stop_errands.cancel();
        self.shutdown_deadline = Some(Instant::now() + SHUTDOWN_GRACE_PERIOD);
    }

    /// Persists the rolling update and waits for the write to finish.
    pub(super) async fn shutdown(&mut self, model: &Model) {
        self.timeline_store.save(model);
        self.timeline_store.flush().await;
    }

    /// Returns `true` once the console is quitting and either all work has stopped or the grace period has
    /// expired.
    ///
    /// Also removes finished runs and reloads the run history after them.
    pub(super) fn is_finished(&mut self, model: &Model) -> bool {
        let before = self.runs.len();
        self.runs.retain(|_, run| !run.task.is_finished());
        if self.runs.len() < before && self.shutdown_deadline.is_none() {
            self.load_history();
            // The run may have reverted or taken over what earlier ones have left.
            if let Some(connection) = &self.connection {
                connection.verify_unfinished_runs(&model.known.unfinished, &self.tx);
            }
        }
        while self.errands.try_join_next().is_some() {}
        let is_idle = self.runs.is_empty() && self.journal_tasks.is_empty() && self.errands.is_empty();
        self.shutdown_deadline.is_some_and(|deadline| is_idle || Instant::now() >= deadline)
    }
}

impl Drop for Executor {
    /// Cancels runs instead of aborting their tasks, so that they can finish the operation in progress.
    fn drop(&mut self) {
        for run in self.runs.values() {
            run.cancel.cancel();
        }
        if let Some(task) = &self.connecting {
            task.abort();
        }
    }
}

fn not_connected() -> Failure {
    Failure::new(FailureKind::Local, "not connected to a cluster")
}

/// Turns a panic into an error, so that the operation that waits for `work` ends.
async fn catch_panic<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| {
        Err(Failure::new(FailureKind::Unexpected, "internal error: the task panicked")
            .with_hint("retry, and report this bug with the log file"))
    })
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    crate::backend::entropy::blocking(work).await.unwrap_or_else(|error| {
        Err(Failure::new(FailureKind::Unexpected, format!("could not read the journal: {error}")))
    })
}

/// Forwards a run's events to the event loop. Reports the run as lost if the channel closes before its final
/// event.
async fn forward_run_events(
    op: OpId,
    mut events: mpsc::Receiver<crate::domain::run::progress::RunEvent>,
    tx: mpsc::Sender<Msg>,
) {
    let mut has_finished = false;
    while let Some(event) = events.recv().await {
        has_finished |= matches!(event.change, RunChange::Finished { .. });
        if tx.send(Msg::Run(event)).await.is_err() {
            return;
        }
    }
    if !has_finished {
        let report = Failure::new(FailureKind::Unexpected, "the task exited before the run finished");
        let _ = tx.send(Msg::RunLost(op, report)).await;
    }
}

pub(super) fn log_message(level: Level, op: Option<OpId>, text: String) -> Msg {
    Msg::Log(LogLine { at: now(), level, origin: Origin::System, op, node: None, text })
}

#[cfg(test)]
mod tests;

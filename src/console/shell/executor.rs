//! Executes the effects returned by `update`: connecting, starting runs, forwarding commands and shutting down.

use super::observers::Link;
use super::pods::Reader;
use super::story_writer::StoryWriter;
use super::{ConnectBackends, ConsoleOptions};
use crate::backend::clock::now;
use crate::backend::host::Hosts;
use crate::console::model::Model;
use crate::console::msg::{Effect, Msg};
use crate::console::preflight::PreflightResult;
use crate::domain::command::CommandTarget;
use crate::domain::feed::{Liveness, Source};
use crate::domain::guard::{Permit, Request};
use crate::domain::ids::{BudgetKey, Generation, OpId, RunId};
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{RunChange, RunCommand};
use crate::engine::account::{RunReport, markdown};
use crate::engine::{self, Backends, PlanInput, Run, elsewhere, journal};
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

const INBOX: usize = 1024;
/// The delay before retrying a kubeconfig that failed to load.
const RETRY: Duration = Duration::from_secs(5);
/// How long canceled runs get to stop before the console exits anyway.
const PATIENCE: Duration = Duration::from_secs(10);

struct Live {
    commands: mpsc::Sender<RunCommand>,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

/// The output of a background task.
#[expect(clippy::large_enum_variant, reason = "one at a time, and none is kept")]
pub(super) enum TaskResult {
    Msg(Msg),
    /// The result of loading the kubeconfig.
    Connected(Result<Backends, Report>),
    /// The result of taking over a run that another process started.
    Taken(OpId, Result<Run, Report>),
    /// The result of rendering a run's report as Markdown.
    Reported(RunId, Result<String, Report>),
}

/// Owns the cluster connection, the active runs and the other background tasks.
pub(super) struct Executor {
    connect: ConnectBackends,
    to: mpsc::Sender<Msg>,
    inbox: mpsc::Receiver<Msg>,
    link: Option<Link>,
    generation: Generation,
    /// The selected context, or `None` for the one the console started with.
    context: Option<String>,
    /// The context to use for the next connection attempt.
    wanted: Option<String>,
    connecting: Option<JoinHandle<Result<Backends, Report>>>,
    /// Tasks that read or write journals, so that a slow disk does not block the UI.
    reading: JoinSet<TaskResult>,
    runs: BTreeMap<OpId, Live>,
    ends: Option<Instant>,
    story_writer: StoryWriter,
    reader: Reader,
    preflight: Option<AbortOnDropHandle<()>>,
}

impl Executor {
    /// Creates an executor and starts connecting in the background.
    pub(super) fn new(options: &ConsoleOptions) -> Self {
        let (to, inbox) = mpsc::channel(INBOX);
        let mut executor = Self {
            connect: options.connect.clone(),
            to,
            inbox,
            link: None,
            generation: Generation::default(),
            context: None,
            wanted: None,
            connecting: None,
            reading: JoinSet::new(),
            runs: BTreeMap::new(),
            ends: None,
            story_writer: StoryWriter::new(options.state_dir.clone()),
            reader: Reader::default(),
            preflight: None,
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
            Some(joined) = self.reading.join_next() => joined.unwrap_or_else(|error| {
                TaskResult::Msg(log(Level::Error, None, format!("a background task failed: {error}")))
            }),
            connected = connecting => {
                self.connecting = None;
                TaskResult::Connected(connected.unwrap_or_else(|error| {
                    Err(Report::new(FailureKind::Unexpected, format!("connecting broke off: {error}")))
                }))
            }
        }
    }

    /// Returns the next queued message without waiting.
    pub(super) fn try_next(&mut self) -> Option<Msg> {
        self.inbox.try_recv().ok()
    }

    /// Returns a sender for messages to the event loop.
    pub(super) fn inlet(&self) -> mpsc::Sender<Msg> {
        self.to.clone()
    }

    /// Handles the result of a connection attempt.
    ///
    /// On success, the new watches replace those of the previous connection. On failure, the previous connection is
    /// kept, or a retry is scheduled if there is none.
    pub(super) fn connected(&mut self, connected: Result<Backends, Report>, model: &Model) -> Msg {
        match connected {
            Ok(backends) => {
                self.context.clone_from(&self.wanted);
                self.generation = Generation(self.generation.0 + 1);
                let context = backends.settings.context.clone();
                let link = Link::open(backends, self.generation, &self.to);
                link.look_at_unfinished(&model.known.unfinished, &self.to);
                tokio::spawn(super::past::tell_left_elsewhere(link.backends.clone(), self.to.clone()));
                self.link = Some(link);
                self.read_past();
                Msg::Joined(self.generation, context)
            }
            Err(report) if self.link.is_some() => {
                self.wanted.clone_from(&self.context);
                log(Level::Error, None, format!("not reconnected: {}", report.line()))
            }
            Err(mut report) => {
                self.reconnect(RETRY);
                let again = format!("it is read again every {} s, and with Ctrl-R", RETRY.as_secs());
                report.hint = Some(report.hint.map_or(again.clone(), |hint| format!("{hint}; {again}")));
                Msg::Source(model.known.generation, Source::Api, Liveness::Failing { last: None, report })
            }
        }
    }

    fn reconnect(&mut self, after: Duration) {
        if let Some(task) = self.connecting.take() {
            task.abort();
        }
        let (connect, context) = (self.connect.clone(), self.wanted.clone());
        self.connecting = Some(tokio::spawn(async move {
            sleep(after).await;
            connect(context).await
        }));
    }

    /// Passes the current nodes to the etcd client.
    pub(super) fn nodes_changed(&self, model: &Model) {
        if let Some(link) = &self.link {
            link.nodes_changed(&model.known.cluster.nodes);
        }
    }

    fn read_past(&mut self) {
        let Some(link) = &self.link else { return };
        let settings = &link.backends.settings;
        let (state_dir, context) = (settings.state_dir.clone(), settings.context.clone());
        self.reading.spawn(async move {
            let past = aside(move || Ok(super::past::read(&state_dir, &context))).await;
            TaskResult::Msg(Msg::Past(past.unwrap_or_default()))
        });
    }

    /// Evaluates the checks against the cached cluster state. Returns `None` if the findings have not changed.
    pub(super) fn judge(&self, model: &Model) -> Option<Msg> {
        let settings = &self.link.as_ref()?.backends.settings;
        let findings = engine::gate::findings_now(&model.known.cluster, settings, model.now);
        (findings != model.known.findings).then_some(Msg::Findings(self.generation, findings))
    }

    /// Executes an effect that does not need the terminal and returns its immediate reply, if any.
    pub(super) fn perform(&mut self, effect: Effect, model: &Model) -> Option<Msg> {
        match effect {
            Effect::Start { op, request, permit, automatic } => {
                self.start(op, &request, permit, automatic, model)
            }
            Effect::TakeOver { op, run, permit, aborts, approval } => {
                self.take_over(op, run, permit, aborts, approval)
            }
            Effect::Command { op, command } => self.command(op, command),
            Effect::Follow(run) => {
                self.follow(run);
                None
            }
            Effect::Reconnect => {
                self.reconnect(Duration::ZERO);
                None
            }
            Effect::Switch(context) => {
                self.wanted = Some(context);
                self.reconnect(Duration::ZERO);
                None
            }
            Effect::Diagnose(budget) => {
                self.diagnose(budget);
                None
            }
            Effect::Prepare(request) => self.prepare(request, model),
            Effect::Quit => {
                self.quit();
                None
            }
            effect @ (Effect::Probe(_) | Effect::Trust(_) | Effect::AskPower(_) | Effect::AskNeed(_)) => {
                self.ask_hosts(effect, model);
                None
            }
            Effect::KeepRollingUpdate => {
                self.story_writer.keep(model);
                None
            }
            Effect::RecallRollingUpdate(context) => {
                self.story_writer.recall(context, self.to.clone());
                None
            }
            effect @ (Effect::Inspect(_) | Effect::ReadLog { .. } | Effect::CloseLog) => {
                self.reader.perform(effect, self.link.as_ref(), self.generation, &self.to);
                None
            }
            Effect::Copy(_)
            | Effect::Shell(_)
            | Effect::Rehearse(_)
            | Effect::CopyReport(_)
            | Effect::Record
            | Effect::Tell(_)
            | Effect::Unlock(_) => None,
        }
    }

    fn ask_hosts(&self, effect: Effect, model: &Model) {
        let Some(link) = &self.link else { return };
        let rows = &model.known.cluster.nodes;
        match effect {
            Effect::Probe(node) => {
                if let Some(row) = rows.get(&node) {
                    link.probe(row.clone());
                }
            }
            Effect::Trust(host) => {
                if let Some(hosts) = self.hosts() {
                    super::hosts::trust(hosts, host, self.to.clone());
                }
            }
            Effect::AskPower(node) => link.ask_power(node, &self.to),
            Effect::AskNeed(nodes) => {
                link.ask_need(nodes.iter().filter_map(|node| rows.get(node)).cloned().collect(), &self.to);
            }
            _ => {}
        }
    }

    /// Returns the target of printed commands: the cluster on the screen.
    pub(super) fn command_target(&self) -> Arc<CommandTarget> {
        self.link.as_ref().map_or_else(CommandTarget::current, |link| link.backends.cluster.command_target())
    }

    /// Returns the SSH backend, or `None` if the console is not connected or SSH is not configured.
    pub(super) fn hosts(&self) -> Option<Hosts> {
        self.link.as_ref()?.backends.hosts.clone()
    }

    /// Unlocks the SSH key at `path` in the background.
    pub(super) fn unlock(&self, path: String, passphrase: Zeroizing<String>) {
        if let Some(hosts) = self.hosts() {
            super::hosts::unlock(hosts, path, passphrase, self.to.clone());
        }
    }

    fn start(
        &mut self,
        op: OpId,
        request: &Request,
        permit: Permit,
        automatic: bool,
        model: &Model,
    ) -> Option<Msg> {
        let Some(link) = &self.link else {
            return Some(Msg::RunLost(op, no_cluster()));
        };
        self.preflight = None;
        let facts = PlanInput::new(&link.backends, model.known.cluster.clone());
        let plan = engine::plan(request, &facts);
        let run = engine::start(link.backends.clone(), plan, permit, op, automatic);
        let task = tokio::spawn(tell_run(op, run.events, self.to.clone()));
        self.runs.insert(op, Live { commands: run.commands, cancel: run.cancel, task });
        None
    }

    /// Starts the preflight for a dialog, replacing the previous one.
    fn prepare(&mut self, request: Box<Request>, model: &Model) -> Option<Msg> {
        let Some(link) = &self.link else {
            return Some(Msg::Prepared(self.generation, request, PreflightResult::Unknown(no_cluster())));
        };
        let (policy, cluster) = (model.setup.policy.clone(), model.known.cluster.clone());
        let work = super::preflight::run(link.backends.clone(), policy, (*request).clone(), cluster);
        let (to, generation) = (self.to.clone(), self.generation);
        self.preflight = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let _ = to.send(Msg::Prepared(generation, request, work.await)).await;
        })));
        None
    }

    /// Diagnoses a blocking PDB in the background and sends the result as a message.
    fn diagnose(&self, budget: BudgetKey) {
        let Some(link) = &self.link else { return };
        let (cluster, to, generation) = (link.backends.cluster.clone(), self.to.clone(), self.generation);
        tokio::spawn(async move {
            let found =
                catch_panic(cluster.command_target().scope(engine::resolve::look(&cluster, &budget, &[])))
                    .await;
            let _ = to.send(Msg::Diagnosed(generation, budget, Box::new(found))).await;
        });
    }

    fn take_over(
        &mut self,
        op: OpId,
        run: RunId,
        permit: Permit,
        aborts: bool,
        approval: Option<String>,
    ) -> Option<Msg> {
        let Some(link) = &self.link else { return Some(Msg::RunLost(op, no_cluster())) };
        let (backends, to) = (link.backends.clone(), self.to.clone());
        let work = async move {
            let here = journal::find(&backends.settings.state_dir, Some(run.as_str()));
            let tell = |text| drop(to.try_send(log(Level::Info, Some(op), text)));
            let mut record = elsewhere::to_take_over(&backends, run.as_str(), here, tell).await?;
            record.approval = approval;
            super::past::check_reviewed(&backends, &record, aborts, &to).await?.into_iter().for_each(tell);
            if aborts {
                engine::put_back(backends, &record, permit, op, false)
            } else {
                engine::resume(backends, &record, permit, op, false)
            }
        };
        self.spawn_takeover(op, work);
        None
    }

    /// Runs a takeover in the background. `op` gets a result even if the takeover panics.
    fn spawn_takeover(&mut self, op: OpId, work: impl Future<Output = Result<Run, Report>> + Send + 'static) {
        let work = self.command_target().scope(work);
        self.reading.spawn(async move { TaskResult::Taken(op, catch_panic(work).await) });
    }

    /// Fetches the steps of a run that another console or machine is executing.
    fn follow(&self, run: RunId) {
        let Some(link) = &self.link else { return };
        let (backends, to, generation) = (link.backends.clone(), self.to.clone(), self.generation);
        tokio::spawn(async move {
            let record = elsewhere::find(&backends, run.as_str()).await.ok().flatten();
            if let Some(view) = record.and_then(|record| record.view) {
                let _ = to.send(Msg::Theirs(generation, Box::new(view))).await;
            }
        });
    }

    /// Starts tracking a run that was taken over, or reports it as lost if the takeover failed.
    pub(super) fn taken(&mut self, op: OpId, taken: Result<Run, Report>) -> Option<Msg> {
        match taken {
            Ok(run) => {
                if self.ends.is_some() {
                    run.cancel.cancel();
                }
                let task = tokio::spawn(tell_run(op, run.events, self.to.clone()));
                self.runs.insert(op, Live { commands: run.commands, cancel: run.cancel, task });
                None
            }
            Err(report) => Some(Msg::RunLost(op, report)),
        }
    }

    /// Renders a run's report from its journal in the background. The result arrives as `TaskResult::ReportRendered`.
    pub(super) fn report(&mut self, run: &RunId) {
        let state_dir = self.link.as_ref().map(|link| link.backends.settings.state_dir.clone());
        let (run, target) = (run.clone(), self.command_target());
        self.reading.spawn(async move {
            let id = run.clone();
            let work = move || {
                let _target = target.enter();
                let state_dir = state_dir.ok_or_else(no_cluster)?;
                let record = journal::find(&state_dir, Some(id.as_str()))?;
                Ok(markdown(&RunReport::new(&record)))
            };
            TaskResult::Reported(run, aside(work).await)
        });
    }

    fn command(&mut self, op: OpId, command: RunCommand) -> Option<Msg> {
        let sent = self.runs.get(&op).map(|run| run.commands.try_send(command));
        match sent {
            Some(Ok(())) => None,
            Some(Err(error)) => {
                Some(log(Level::Error, Some(op), format!("{op} did not take the command: {error}")))
            }
            None => Some(log(Level::Error, Some(op), format!("{op} is not active here"))),
        }
    }

    /// Cancels all runs and starts the grace period in which they can stop cleanly.
    fn quit(&mut self) {
        for run in self.runs.values() {
            run.cancel.cancel();
        }
        self.ends = Some(Instant::now() + PATIENCE);
    }

    /// Persists the rolling update and waits for the write to finish.
    pub(super) async fn part(&mut self, model: &Model) {
        self.story_writer.keep(model);
        self.story_writer.finish().await;
    }

    /// Returns `true` once the console is quitting and either all work has stopped or the grace period has expired.
    ///
    /// Also removes finished runs and reloads the run history after them.
    pub(super) fn is_over(&mut self) -> bool {
        let before = self.runs.len();
        self.runs.retain(|_, run| !run.task.is_finished());
        if self.runs.len() < before && self.ends.is_none() {
            self.read_past();
        }
        let is_idle = self.runs.is_empty() && self.reading.is_empty();
        self.ends.is_some_and(|ends| is_idle || Instant::now() >= ends)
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

fn no_cluster() -> Report {
    Report::new(FailureKind::Local, "there is no cluster yet")
}

/// Turns a panic into an error, so that the operation that waits for `work` ends.
async fn catch_panic<T>(work: impl Future<Output = Result<T, Report>>) -> Result<T, Report> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| {
        Err(Report::new(FailureKind::Unexpected, "internal error: the task panicked")
            .hint("retry, and report this bug with the log file"))
    })
}

async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Report> + Send + 'static,
) -> Result<T, Report> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| {
        Err(Report::new(FailureKind::Unexpected, format!("reading the journal broke off: {error}")))
    })
}

/// Forwards a run's events to the event loop. Reports the run as lost if the channel closes before its final event.
async fn tell_run(op: OpId, mut events: mpsc::Receiver<crate::domain::run::RunEvent>, to: mpsc::Sender<Msg>) {
    let mut has_finished = false;
    while let Some(event) = events.recv().await {
        has_finished |= matches!(event.change, RunChange::Finished { .. });
        if to.send(Msg::Run(event)).await.is_err() {
            return;
        }
    }
    if !has_finished {
        let report = Report::new(FailureKind::Unexpected, "its task ended before the run was over");
        let _ = to.send(Msg::RunLost(op, report)).await;
    }
}

fn log(level: Level, op: Option<OpId>, text: String) -> Msg {
    Msg::Log(LogLine { at: now(), level, origin: Origin::System, op, node: None, text })
}

#[cfg(test)]
mod tests;

//! The console's event loop.
//!
//! It handles terminal input first, then task results, then timers. It redraws only after a change, at once
//! after a key press and otherwise at most 60 times per second.

mod subprocess;

use super::background::{BackgroundDetector, BackgroundReply};
use super::child::NodeShell;
use super::control::{FrameBoundary, TerminalControl};
use super::executor::{Executor, TaskResult, log_message};
use super::secret::MaskedField;
use super::{ConsoleOptions, input, plugins, recordings};
use crate::backend::clock::now;
use crate::backend::kube::capture_plugin_output;
use crate::backend::notifier::Notifier;
use crate::console::input::mouse::Gesture;
use crate::console::record::Recorder;
use crate::console::update::update;
use crate::console::view::title::window_title;
use crate::console::view::{ClickTargets, view};
use crate::console::{Dialog, Effect, Key, Model, Msg};
use crate::domain::{
    Delta, Failure, FailureKind, Level, LogLine, Notice, Observation, Origin, RunId, TableKind,
};
use crossterm::event::{Event, KeyEvent, MouseButton, MouseEvent, MouseEventKind};
use futures::{Stream, StreamExt};
use ratatui::Terminal;
use ratatui::backend::Backend;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

const FRAME_INTERVAL: Duration = Duration::from_millis(16);
/// The frame interval when only cluster observations arrived, which in a large cluster is all the time.
const OBSERVATION_FRAME_INTERVAL: Duration = Duration::from_millis(250);
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait on exit for notifications that are still being sent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// The most queued messages to handle before polling for input again.
const MAX_BATCH_SIZE: usize = 256;
/// The longest that queued messages may delay a key.
const MAX_BATCH_DURATION: Duration = Duration::from_millis(1);

struct App<'t, B: Backend, O> {
    screen: &'t mut Terminal<B>,
    model: Model,
    executor: Executor,
    secret: MaskedField,
    background: BackgroundDetector,
    recorder: Recorder,
    state_dir: PathBuf,
    notifier: Notifier,
    title: String,
    notifications: JoinSet<()>,
    control: O,
    /// When the next frame is due, or `None` if nothing has changed since the last one.
    next_frame: Option<Instant>,
    last_frame: Instant,
    last_key: Instant,
    next_tick: Instant,
    /// The position in the model's log up to which lines have been passed to `tracing`.
    traced_lines: u64,
    terminal_error: Option<io::Error>,
    /// The node shell that currently owns the terminal, if any.
    node_shell: Option<NodeShell>,
    kubeconfig: Option<PathBuf>,
    config: Option<PathBuf>,
    /// Whether every context is read-only.
    is_always_read_only: bool,
}

/// Runs the console until it quits and returns the final model.
pub async fn run_event_loop<B, S, O>(
    screen: &mut Terminal<B>,
    model: Model,
    input: S,
    options: ConsoleOptions,
    control: O,
) -> io::Result<Model>
where
    B: Backend,
    B::Error: std::fmt::Display,
    S: Stream<Item = io::Result<Event>>,
    O: TerminalControl,
{
    let plugin_output = capture_plugin_output();
    let executor = Executor::new(&options);
    plugins::forward_output(plugin_output, executor.sender());

    let next_tick = Instant::now() + TICK_INTERVAL;
    let mut app = App {
        recorder: Recorder::new(&model),
        background: BackgroundDetector::new(model.setup.auto_theme),
        is_always_read_only: model.setup.policy.read_only,
        state_dir: options.state_dir,
        notifier: options.notifier,
        title: String::new(),
        notifications: JoinSet::new(),
        screen,
        model,
        executor,
        secret: MaskedField::default(),
        control,
        next_frame: Some(Instant::now()),
        last_frame: Instant::now(),
        last_key: Instant::now(),
        next_tick,
        traced_lines: 0,
        terminal_error: None,
        node_shell: None,
        kubeconfig: options.kubeconfig,
        config: options.config,
    };

    if !options.unfinished.is_empty() {
        app.dispatch(Msg::Unfinished(options.unfinished));
    }

    let result = app.run(input).await;
    result.map(|()| app.model)
}

impl<B, O> App<'_, B, O>
where
    B: Backend,
    B::Error: std::fmt::Display,
    O: TerminalControl,
{
    async fn run<S: Stream<Item = io::Result<Event>>>(&mut self, input: S) -> io::Result<()> {
        let mut input = pin!(input.fuse());
        // A handler lasts as long as its process, which a console without a terminal does not own.
        let mut signals = self.control.shows_frames().then(ShutdownSignals::new).transpose()?;
        let mut has_input = true;
        while !self.executor.is_finished(&self.model) {
            self.draw_if_due();
            let deadline = self.next_wakeup();
            tokio::select! {
                biased;
                event = input.next(), if has_input => {
                    if let Some(Ok(event)) = event {
                        self.handle_input(event);
                    } else {
                        // The terminal was closed.
                        has_input = false;
                        self.dispatch(Msg::ShutdownRequested(true));
                    }
                }
                result = wait_for_shell(&mut self.node_shell), if self.node_shell.is_some() => self.handle_shell_exit(result),
                force = wait_for_signal(&mut signals) => {
                    // While a node shell is open, Ctrl-C is meant for the shell.
                    if force || self.node_shell.is_none() {
                        input::set_signal_state(input::SignalState::Received);
                        self.dispatch(Msg::ShutdownRequested(force));
                    }
                }
                word = self.executor.next() => self.handle_task_result(word),
                () = sleep_until(deadline) => self.tick(),
            }
        }

        while let Some(msg) = self.executor.try_next() {
            self.dispatch(msg);
        }
        self.shutdown().await;
        self.terminal_error.take().map_or(Ok(()), Err)
    }

    fn handle_input(&mut self, event: Event) {
        match event {
            Event::Key(key) => match self.background.feed(&key) {
                BackgroundReply::Key => self.handle_key(key),
                BackgroundReply::Consumed => {}
                BackgroundReply::Light(is_light) => self.dispatch(Msg::Background(is_light)),
            },
            Event::Paste(text) => match self.secret.handle_paste(&self.model, &text) {
                Some(msg) => self.dispatch(msg),
                None => self.dispatch(Msg::Paste(text)),
            },
            Event::Resize(columns, lines) => {
                // Advance the clock so that redrawn content counts as shown from now on.
                self.dispatch(Msg::Tick(now()));
                self.dispatch(Msg::Resize(columns, lines));
            }
            Event::Mouse(mouse) => self.handle_mouse(mouse),
            Event::FocusGained | Event::FocusLost => {}
        }
    }

    fn handle_key(&mut self, key: KeyEvent) {
        let Some(key) = Key::from_event(key) else { return };
        match self.secret.handle_key(&self.model, key) {
            Some(msg) => self.dispatch(msg),
            None => self.dispatch(Msg::Key(key, now())),
        }
        // Only a burst of keys waits for the next frame.
        let pressed = Instant::now();
        if pressed >= std::mem::replace(&mut self.last_key, pressed) + FRAME_INTERVAL {
            self.next_frame = Some(pressed);
        }
    }

    fn handle_mouse(&mut self, mouse: MouseEvent) {
        let gesture = match mouse.kind {
            MouseEventKind::Down(MouseButton::Left) => Gesture::Click,
            MouseEventKind::ScrollUp => Gesture::WheelUp,
            MouseEventKind::ScrollDown => Gesture::WheelDown,
            _ => return,
        };
        if let Some(target) = ClickTargets::collect(&self.model).hit_test(mouse.column, mouse.row) {
            self.dispatch(Msg::Mouse(gesture, target, now()));
        }
    }

    fn handle_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::Connected(connected) => {
                if let Ok(backends) = &connected {
                    self.set_read_only(self.is_always_read_only || backends.cluster.is_read_only());
                }
                let components =
                    connected.as_ref().map(|it| it.settings.components.clone()).unwrap_or_default();
                let surges = connected.as_ref().is_ok_and(|it| it.settings.service.surges);
                let msg = self.executor.handle_connected(connected, &self.model);
                self.dispatch(msg);
                if !components.is_empty() {
                    self.dispatch(Msg::Components(components));
                }
                if surges {
                    self.dispatch(Msg::SurgesByDefault);
                }
            }
            TaskResult::Launched(op, taken) => {
                if let Some(msg) = self.executor.handle_launch(op, taken) {
                    self.dispatch(msg);
                }
            }
            TaskResult::ReportRendered(run, failure) => self.copy_report(&run, failure),
            TaskResult::Msg(msg) => {
                let deadline = Instant::now() + MAX_BATCH_DURATION;
                self.dispatch(msg);
                for _ in (0..MAX_BATCH_SIZE).take_while(|_| Instant::now() < deadline) {
                    let Some(msg) = self.executor.try_next() else { break };
                    self.dispatch(msg);
                }
            }
        }
    }

    /// Applies the read-only setting of the context that the console is about to join.
    fn set_read_only(&mut self, is_read_only: bool) {
        let was_read_only = std::mem::replace(&mut self.model.setup.policy.read_only, is_read_only);
        // No message carries the setting, so a replay knows it only from the recording's first state.
        if was_read_only != is_read_only && self.model.setup.policy.context.is_empty() {
            self.recorder = Recorder::new(&self.model);
        }
    }

    /// Applies `msg` to the model and executes the resulting effects. An immediate reply to an effect is
    /// dispatched in turn.
    fn dispatch(&mut self, msg: Msg) {
        let _target = self.executor.command_target().enter();
        let is_node_update = match &msg {
            Msg::Observed(_, seen @ Observation::Nodes(_)) => !self.model.known.cluster.is_heartbeat(seen),
            _ => false,
        };

        let is_observation = matches!(msg, Msg::Observed(..));
        let is_relist = matches!(msg, Msg::Observed(_, Observation::Nodes(Delta::Reset(_))))
            && self.model.known.cluster.was_listed(TableKind::Nodes);
        let frame_interval = if is_observation { OBSERVATION_FRAME_INTERVAL } else { FRAME_INTERVAL };

        // Timestamp node changes when they are observed rather than at the last tick.
        let tick =
            (is_node_update && self.model.watch.update.last_observed().is_some()).then(|| Msg::Tick(now()));
        let mut next = tick;
        let mut shell_node = None;
        let mut msg = Some(msg);
        while let Some(msg) = next.take().or_else(|| msg.take()) {
            self.recorder.record(&self.model, &msg, now());
            self.control.observe(&msg, &self.model);

            let warnings = self.executor.warnings_for(&msg);
            let is_tick = matches!(msg, Msg::Tick(_));
            let effects = update(&mut self.model, msg);
            if self.model.dialogs.is_empty() {
                self.executor.dry_runs.forget();
            }
            if is_node_update {
                self.executor.nodes_changed(&self.model);
            }
            // There are no findings during an outage, so waiting for the next tick would show an all-clear.
            if is_relist && !is_tick {
                self.executor.publish_state(&self.model);
            }

            for effect in effects {
                if let Effect::Copy(text) = &effect
                    && let Err(error) = self.control.copy(text)
                {
                    let text = format!("could not verify the copy to the clipboard: {error}");
                    next = next.or(Some(log_message(Level::Warn, None, text)));
                }

                match &effect {
                    Effect::Unlock(path) => self.executor.unlock(path.clone(), self.secret.take()),
                    Effect::Record => self.save_recording(),
                    Effect::Notify(notice) => self.notify(notice.clone().with_warnings(&warnings)),
                    Effect::NotifyTerminal(notice) => self.notify_terminal(notice),
                    Effect::CopyReport(run) => self.executor.render_report(run, &self.model),
                    Effect::Shell(node) => shell_node = Some(node.clone()),
                    Effect::Rehearse(args) => self.spawn_rehearsal(args.clone()),
                    _ => {}
                }

                let reply = self.executor.execute(effect, &self.model);
                next = next.or(reply);
            }
        }
        self.trace_new_lines();

        // The title summarizes all nodes, so after an observation it waits for the next tick.
        if !is_observation {
            self.update_title();
        }

        let due = self.last_frame + frame_interval;
        self.next_frame = Some(self.next_frame.map_or(due, |other| other.min(due)));
        if let Some(node) = shell_node {
            self.open_shell(node);
        }
    }

    fn notify_terminal(&mut self, notice: &Notice) {
        let escapes = self.notifier.escape_sequences(notice);
        if let Err(error) = self.control.write_escapes(&escapes) {
            tracing::warn!(%error, "could not send terminal notification");
        }
    }

    /// Sends a notification to the terminal and posts it in the background. A failed post is logged.
    fn notify(&mut self, notice: Notice) {
        self.notify_terminal(&notice);
        let notifier = self.notifier.clone();
        let tx = self.executor.sender();
        self.notifications.spawn(async move {
            if let Err(failure) = notifier.post(&notice).await {
                let text = format!("could not send notification: {}", failure.to_line());
                let origin = Origin::System;
                let line = LogLine { at: now(), level: Level::Warn, origin, op: None, node: None, text };
                let _ = tx.send(Msg::Log(line)).await;
            }
        });
    }

    fn update_title(&mut self) {
        let title = window_title(&self.model);
        if title != self.title
            && let Some(escape) = self.notifier.title_sequence(&title)
        {
            if let Err(error) = self.control.write_escapes(&escape) {
                tracing::warn!(%error, "could not set the window title");
            }
            self.title = title;
        }
    }

    async fn shutdown(&mut self) {
        self.executor.shutdown(&self.model).await;
        let pending = async { while self.notifications.join_next().await.is_some() {} };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, pending).await.is_err() {
            tracing::warn!("console exited before a notification was sent");
            self.model.has_unsent_notification = true;
        }
    }

    fn save_recording(&self) {
        let recording = self.recorder.recording().unwrap_or_else(|| self.recorder.snapshot(&self.model));
        let written = recordings::save(recording, self.state_dir.clone(), now());
        let tx = self.executor.sender();
        tokio::spawn(async move {
            let _ = tx.send(Msg::Recorded(written.await)).await;
        });
    }

    fn copy_report(&mut self, run: &RunId, rendered: Result<String, Failure>) {
        let copied = rendered.and_then(|text| {
            self.control.copy(&text).map_err(|error| Failure::new(FailureKind::Local, error.to_string()))
        });
        if let Err(rendered) = copied {
            let text = format!("could not copy the report for {run}: {}", rendered.to_line());
            let line = LogLine {
                at: now(),
                level: Level::Error,
                origin: Origin::System,
                op: None,
                node: None,
                text,
            };
            self.dispatch(Msg::Log(line));
        }
    }

    fn trace_new_lines(&mut self) {
        let new_lines = self.model.log.since(self.traced_lines);
        for line in new_lines {
            trace_line(line);
        }
        self.traced_lines = self.model.log.end();
    }

    fn tick(&mut self) {
        if Instant::now() >= self.next_tick || self.is_arming() {
            self.next_tick = Instant::now() + TICK_INTERVAL;
            self.dispatch(Msg::Tick(now()));
            self.executor.publish_state(&self.model);
        }
    }

    fn is_arming(&self) -> bool {
        self.model.dialog().is_some_and(|dialog| dialog.is_arming(self.model.now))
    }

    /// Returns the earliest of the next tick, the next frame and the moment an open dialog starts accepting
    /// input.
    fn next_wakeup(&self) -> Instant {
        let mut deadline = self.next_tick;
        if self.is_arming() {
            let prompt = self.model.dialog().and_then(Dialog::prompt);
            let remaining = prompt.map_or(Duration::ZERO, |prompt| prompt.until_armed(now()));
            deadline = deadline.min(Instant::now() + remaining.max(Duration::from_millis(1)));
        }
        // No frames are drawn while the terminal is lost or owned by a node shell.
        let due = self.next_frame.filter(|_| self.terminal_error.is_none() && self.node_shell.is_none());
        due.map_or(deadline, |due| deadline.min(due))
    }

    /// Draws a frame if one is due. If drawing fails, the console quits once its runs have ended.
    fn draw_if_due(&mut self) {
        let is_due = self.next_frame.is_some_and(|due| Instant::now() >= due);
        if !is_due || self.terminal_error.is_some() || self.node_shell.is_some() {
            return;
        }
        self.next_frame = None;
        self.last_frame = Instant::now();
        if self.control.shows_frames()
            && let Err(error) = self.draw()
        {
            self.terminal_error = Some(error);
            self.dispatch(Msg::ShutdownRequested(true));
        }
    }

    fn draw(&mut self) -> io::Result<()> {
        let _target = self.executor.command_target().enter();
        self.control.mark_frame(FrameBoundary::Begin)?;
        let model = &self.model;
        let drawn = self.screen.draw(|frame| view(model, frame)).map(drop);
        drawn.map_err(|error| io::Error::other(error.to_string()))?;
        self.control.mark_frame(FrameBoundary::End)
    }
}

fn trace_line(line: &LogLine) {
    let op = line.op.map(|op| op.0);
    let node = line.node.as_ref().map(crate::domain::base::ids::NodeName::as_str);
    match line.level {
        Level::Info => tracing::info!(op, node, "{}", line.text),
        Level::Warn => tracing::warn!(op, node, "{}", line.text),
        Level::Error => tracing::error!(op, node, "{}", line.text),
    }
}

/// Waits for the node shell to exit. Never completes if there is none.
async fn wait_for_shell(shell: &mut Option<NodeShell>) -> Result<(), Failure> {
    match shell {
        Some(shell) => shell.wait().await,
        None => std::future::pending().await,
    }
}

async fn wait_for_signal(signals: &mut Option<ShutdownSignals>) -> bool {
    match signals {
        Some(signals) => signals.next().await,
        None => std::future::pending().await,
    }
}

/// Listens for signals that request termination.
struct ShutdownSignals {
    #[cfg(unix)]
    interrupt: tokio::signal::unix::Signal,
    #[cfg(unix)]
    terminate: tokio::signal::unix::Signal,
    #[cfg(unix)]
    hangup: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl ShutdownSignals {
    fn new() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for a signal and returns `true` if the console must quit without confirmation. SIGINT prompts
    /// first, like Ctrl-C.
    async fn next(&mut self) -> bool {
        tokio::select! {
            _ = self.interrupt.recv() => false,
            _ = self.terminate.recv() => true,
            _ = self.hangup.recv() => true,
        }
    }
}

#[cfg(not(unix))]
impl ShutdownSignals {
    fn new() -> io::Result<Self> {
        Ok(Self {})
    }

    async fn next(&mut self) -> bool {
        let _ = tokio::signal::ctrl_c().await;
        false
    }
}

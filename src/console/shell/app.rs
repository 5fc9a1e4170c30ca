//! The console's event loop.
//!
//! It handles terminal input first, then task results, then timers. It redraws only after a change, and at most 60
//! times per second.

mod lending;

use super::ConsoleOptions;
use super::background::{Background, BackgroundReply};
use super::executor::{Executor, TaskResult};
use super::guest::NodeShell;
use super::input;
use super::outside::{Outside, OutsideMark};
use super::plugins;
use super::recordings;
use super::secret::MaskedField;
use crate::backend::clock::now;
use crate::backend::kube::hear_plugins;
use crate::backend::notifier::Notifier;
use crate::console::dialog::{ARMS_AFTER, Dialog};
use crate::console::keymap::Key;
use crate::console::model::Model;
use crate::console::mouse::Gesture;
use crate::console::msg::{Effect, Msg};
use crate::console::record::Recorder;
use crate::console::title::title;
use crate::console::update::update;
use crate::console::view::{Spots, view};
use crate::domain::feed::Observation;
use crate::domain::ids::RunId;
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::notice::Notice;
use crate::domain::report::{FailureKind, Report};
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

const FRAME: Duration = Duration::from_millis(16);
/// The frame interval when only cluster observations arrived, which in a large cluster is all the time.
const CALM_FRAME: Duration = Duration::from_millis(250);
const TICK: Duration = Duration::from_secs(1);
/// How long to wait on exit for notifications that are still being sent.
const PARTING: Duration = Duration::from_secs(3);
/// The most queued messages to handle before polling for input again.
const BATCH: usize = 256;

struct App<'t, B: Backend, O> {
    screen: &'t mut Terminal<B>,
    model: Model,
    executor: Executor,
    secret: MaskedField,
    background: Background,
    recorder: Recorder,
    state_dir: PathBuf,
    notifier: Notifier,
    title: String,
    posts: JoinSet<()>,
    outside: O,
    /// When the next frame is due, or `None` if nothing has changed since the last one.
    due: Option<Instant>,
    last_frame: Instant,
    next_tick: Instant,
    /// The position in the model's log up to which lines have been passed to `tracing`.
    logged: u64,
    lost: Option<io::Error>,
    /// The node shell that currently owns the terminal, if any.
    guest: Option<NodeShell>,
    kubeconfig: Option<PathBuf>,
    config: Option<PathBuf>,
}

/// Runs the console until it quits and returns the final model.
pub async fn drive<B, S, O>(
    screen: &mut Terminal<B>,
    model: Model,
    input: S,
    options: ConsoleOptions,
    outside: O,
) -> io::Result<Model>
where
    B: Backend,
    B::Error: std::fmt::Display,
    S: Stream<Item = io::Result<Event>>,
    O: Outside,
{
    let said = hear_plugins();
    let executor = Executor::new(&options);
    plugins::pass_on(said, executor.inlet());
    let next_tick = Instant::now() + TICK;
    let mut app = App {
        recorder: Recorder::new(&model),
        background: Background::new(model.setup.asks_background),
        state_dir: options.state_dir,
        notifier: options.notifier,
        title: String::new(),
        posts: JoinSet::new(),
        screen,
        model,
        executor,
        secret: MaskedField::default(),
        outside,
        due: Some(Instant::now()),
        last_frame: Instant::now(),
        next_tick,
        logged: 0,
        lost: None,
        guest: None,
        kubeconfig: options.kubeconfig,
        config: options.config,
    };
    if !options.unfinished.is_empty() {
        app.take(Msg::Unfinished(options.unfinished));
    }
    let outcome = app.run(input).await;
    outcome.map(|()| app.model)
}

impl<B, O> App<'_, B, O>
where
    B: Backend,
    B::Error: std::fmt::Display,
    O: Outside,
{
    async fn run<S: Stream<Item = io::Result<Event>>>(&mut self, input: S) -> io::Result<()> {
        let mut input = pin!(input.fuse());
        let mut signals = ConsoleSignals::new()?;
        let mut has_input = true;
        while !self.executor.is_over() {
            self.draw_if_due();
            let wake = self.wake();
            tokio::select! {
                biased;
                event = input.next(), if has_input => {
                    if let Some(Ok(event)) = event {
                        self.input(event);
                    } else {
                        // The terminal was closed.
                        has_input = false;
                        self.take(Msg::EndAsked(true));
                    }
                }
                ended = end_of(&mut self.guest), if self.guest.is_some() => self.come_back(ended),
                ends_at_once = signals.next() => {
                    // While a node shell is open, Ctrl-C is meant for the shell.
                    if ends_at_once || self.guest.is_none() {
                        input::heed(input::SignalState::Heard);
                        self.take(Msg::EndAsked(ends_at_once));
                    }
                }
                word = self.executor.next() => self.word(word),
                () = sleep_until(wake) => self.tick(),
            }
        }
        while let Some(msg) = self.executor.try_next() {
            self.take(msg);
        }
        self.part().await;
        self.lost.take().map_or(Ok(()), Err)
    }

    fn input(&mut self, event: Event) {
        match event {
            Event::Key(key) => match self.background.hear(&key) {
                BackgroundReply::Key => self.key(key),
                BackgroundReply::Part => {}
                BackgroundReply::Light(is_light) => self.take(Msg::Background(is_light)),
            },
            Event::Paste(text) => match self.secret.paste(&self.model, &text) {
                Some(told) => self.take(told),
                None => self.take(Msg::Paste(text)),
            },
            Event::Resize(columns, lines) => {
                // Advance the clock so that redrawn content counts as shown from now on.
                self.take(Msg::Tick(now()));
                self.take(Msg::Resize(columns, lines));
            }
            Event::Mouse(mouse) => self.mouse(mouse),
            Event::FocusGained | Event::FocusLost => {}
        }
    }

    fn key(&mut self, key: KeyEvent) {
        let Some(key) = Key::from_event(key) else { return };
        match self.secret.press(&self.model, key) {
            Some(told) => self.take(told),
            None => self.take(Msg::Key(key, now())),
        }
    }

    fn mouse(&mut self, mouse: MouseEvent) {
        let gesture = match mouse.kind {
            MouseEventKind::Down(MouseButton::Left) => Gesture::Click,
            MouseEventKind::ScrollUp => Gesture::WheelUp,
            MouseEventKind::ScrollDown => Gesture::WheelDown,
            _ => return,
        };
        if let Some(spot) = Spots::of(&self.model).at(mouse.column, mouse.row) {
            self.take(Msg::Mouse(gesture, spot, now()));
        }
    }

    fn word(&mut self, word: TaskResult) {
        match word {
            TaskResult::Connected(connected) => {
                let msg = self.executor.connected(connected, &self.model);
                self.take(msg);
            }
            TaskResult::Taken(op, taken) => {
                if let Some(msg) = self.executor.taken(op, taken) {
                    self.take(msg);
                }
            }
            TaskResult::Reported(run, report) => self.copy_report(&run, report),
            TaskResult::Msg(msg) => {
                self.take(msg);
                for _ in 0..BATCH {
                    let Some(msg) = self.executor.try_next() else { break };
                    self.take(msg);
                }
            }
        }
    }

    /// Applies `msg` to the model and executes the resulting effects. An immediate reply to an effect is dispatched in
    /// turn.
    fn take(&mut self, msg: Msg) {
        let _target = self.executor.command_target().enter();
        let are_nodes = matches!(msg, Msg::Seen(_, Observation::Nodes(_)));
        let pause = if matches!(msg, Msg::Seen(..)) { CALM_FRAME } else { FRAME };
        // Timestamp node changes when they are observed rather than at the last tick.
        let tick = (are_nodes && self.model.watch.rolling_update.seen().is_some()).then(|| Msg::Tick(now()));
        let mut next = tick;
        let mut guest = None;
        let mut msg = Some(msg);
        while let Some(msg) = next.take().or_else(|| msg.take()) {
            self.recorder.hear(&self.model, &msg, now());
            let effects = update(&mut self.model, msg);
            if are_nodes {
                self.executor.nodes_changed(&self.model);
            }
            for effect in effects {
                if let Effect::Copy(text) = &effect
                    && let Err(error) = self.outside.copy(text)
                {
                    tracing::warn!(%error, "the text was not copied");
                }
                match &effect {
                    Effect::Unlock(path) => self.executor.unlock(path.clone(), self.secret.take()),
                    Effect::Record => self.record(),
                    Effect::Tell(notice) => self.tell(notice.clone()),
                    Effect::CopyReport(run) => self.executor.report(run),
                    Effect::Shell(node) => guest = Some(node.clone()),
                    Effect::Rehearse(words) => self.rehearse(words.clone()),
                    _ => {}
                }
                let answer = self.executor.perform(effect, &self.model);
                next = next.or(answer);
            }
        }
        self.trace();
        self.entitle();
        let due = self.last_frame + pause;
        self.due = Some(self.due.map_or(due, |other| other.min(due)));
        if let Some(node) = guest {
            self.open_shell(node);
        }
    }

    /// Sends a notification to the terminal and posts it in the background. A failed post is logged.
    fn tell(&mut self, notice: Notice) {
        let escapes = self.notifier.escapes(&notice);
        if let Err(error) = self.outside.say(&escapes) {
            tracing::warn!(%error, "the terminal was not told");
        }
        let (notifier, to) = (self.notifier.clone(), self.executor.inlet());
        self.posts.spawn(async move {
            if let Err(report) = notifier.post(&notice).await {
                let text = format!("the notice was not sent: {}", report.line());
                let origin = Origin::System;
                let line = LogLine { at: now(), level: Level::Warn, origin, op: None, node: None, text };
                let _ = to.send(Msg::Log(line)).await;
            }
        });
    }

    fn entitle(&mut self) {
        let title = title(&self.model);
        if title != self.title
            && let Some(escape) = self.notifier.title(&title)
        {
            if let Err(error) = self.outside.say(&escape) {
                tracing::warn!(%error, "the title was not set");
            }
            self.title = title;
        }
    }

    async fn part(&mut self) {
        self.executor.part(&self.model).await;
        let all = async { while self.posts.join_next().await.is_some() {} };
        if tokio::time::timeout(PARTING, all).await.is_err() {
            tracing::warn!("the console ended before a notice was sent");
        }
    }

    fn record(&self) {
        if let Some(recording) = self.recorder.recording() {
            let written = recordings::save(recording, self.state_dir.clone(), now());
            let to = self.executor.inlet();
            tokio::spawn(async move {
                let _ = to.send(Msg::Recorded(written.await)).await;
            });
        }
    }

    fn copy_report(&mut self, run: &RunId, report: Result<String, Report>) {
        let copied = report.and_then(|text| {
            self.outside.copy(&text).map_err(|error| Report::new(FailureKind::Local, error.to_string()))
        });
        if let Err(report) = copied {
            let text = format!("the report of {run} was not copied: {}", report.line());
            let line = LogLine {
                at: now(),
                level: Level::Error,
                origin: Origin::System,
                op: None,
                node: None,
                text,
            };
            self.take(Msg::Log(line));
        }
    }

    fn trace(&mut self) {
        let fresh = self.model.log.since(self.logged);
        for line in fresh {
            trace_line(line);
        }
        self.logged = self.model.log.end();
    }

    fn tick(&mut self) {
        if Instant::now() >= self.next_tick || self.is_arming() {
            self.next_tick = Instant::now() + TICK;
            self.take(Msg::Tick(now()));
            if let Some(findings) = self.executor.judge(&self.model) {
                self.take(findings);
            }
        }
    }

    fn is_arming(&self) -> bool {
        self.model.dialog().is_some_and(|dialog| dialog.is_arming(self.model.now))
    }

    /// Returns the earliest of the next tick, the next frame and the moment an open dialog starts accepting input.
    fn wake(&self) -> Instant {
        let mut wake = self.next_tick;
        if self.is_arming() {
            let prompt = self.model.dialog().and_then(Dialog::prompt);
            let stood = prompt.map_or(Duration::ZERO, |prompt| now().since(prompt.shown));
            wake = wake.min(Instant::now() + ARMS_AFTER.saturating_sub(stood).max(Duration::from_millis(1)));
        }
        // No frames are drawn while the terminal is lost or owned by a node shell.
        let due = self.due.filter(|_| self.lost.is_none() && self.guest.is_none());
        due.map_or(wake, |due| wake.min(due))
    }

    /// Draws a frame if one is due. If drawing fails, the console quits once its runs have ended.
    fn draw_if_due(&mut self) {
        let is_due = self.due.is_some_and(|due| Instant::now() >= due);
        if !is_due || self.lost.is_some() || self.guest.is_some() {
            return;
        }
        (self.due, self.last_frame) = (None, Instant::now());
        if let Err(error) = self.draw() {
            self.lost = Some(error);
            self.take(Msg::EndAsked(true));
        }
    }

    fn draw(&mut self) -> io::Result<()> {
        let _target = self.executor.command_target().enter();
        self.outside.frame(OutsideMark::Begin)?;
        let model = &self.model;
        let drawn = self.screen.draw(|frame| view(model, frame)).map(drop);
        drawn.map_err(|error| io::Error::other(error.to_string()))?;
        self.outside.frame(OutsideMark::End)
    }
}

fn trace_line(line: &LogLine) {
    let op = line.op.map(|op| op.0);
    let node = line.node.as_ref().map(crate::domain::ids::NodeName::as_str);
    match line.level {
        Level::Info => tracing::info!(op, node, "{}", line.text),
        Level::Warn => tracing::warn!(op, node, "{}", line.text),
        Level::Error => tracing::error!(op, node, "{}", line.text),
    }
}

/// Waits for the node shell to exit. Never completes if there is none.
async fn end_of(guest: &mut Option<NodeShell>) -> Result<(), Report> {
    match guest {
        Some(guest) => guest.end().await,
        None => std::future::pending().await,
    }
}

/// Listens for signals that request termination.
struct ConsoleSignals {
    #[cfg(unix)]
    interrupt: tokio::signal::unix::Signal,
    #[cfg(unix)]
    terminate: tokio::signal::unix::Signal,
    #[cfg(unix)]
    hangup: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl ConsoleSignals {
    fn new() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for a signal and returns `true` if the console must quit without confirmation. SIGINT prompts first, like
    /// Ctrl-C.
    async fn next(&mut self) -> bool {
        tokio::select! {
            _ = self.interrupt.recv() => false,
            _ = self.terminate.recv() => true,
            _ = self.hangup.recv() => true,
        }
    }
}

#[cfg(not(unix))]
impl ConsoleSignals {
    fn new() -> io::Result<Self> {
        Ok(Self {})
    }

    async fn next(&mut self) -> bool {
        let _ = tokio::signal::ctrl_c().await;
        false
    }
}

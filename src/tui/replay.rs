//! Replays a recording in the terminal through the console's own `update` and `view`.
//!
//! Effects are discarded, so a replay contacts no cluster or host.

use super::{input, terminal};
use crate::backend::input_file;
use crate::console::Model;
use crate::console::model::Setup;
use crate::console::record::{Recorded, Recording};
use crate::console::update::update;
use crate::console::view::view;
use crate::domain::base::time::format_timer;
use crate::domain::{Failure, FailureKind};
use crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use futures::{Stream, StreamExt};
use ratatui::Terminal;
use ratatui::backend::{Backend, CrosstermBackend, TestBackend};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Modifier, Style};
use std::io::{self, BufWriter};
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Longer gaps between messages are shortened to this duration.
const MAX_PAUSE: Duration = Duration::from_secs(2);
const FRAME_INTERVAL: Duration = Duration::from_millis(16);

/// Options for replaying a recording.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ReplayOptions {
    /// The playback speed, where 1.0 is real time.
    pub speed: f64,
    /// Whether to start paused, so that the user steps through the messages.
    pub start_paused: bool,
}

/// Reads and parses the recording at `path`.
pub fn read(path: &Path) -> Result<Recording, Failure> {
    let name = path.display();
    let text = input_file::read_text(path, input_file::RECORDING)
        .map_err(|error| Failure::new(FailureKind::Local, format!("could not read {name}: {error}")))?;
    let parsed = Recording::parse(&text);
    parsed.map(|(_, recording)| recording).map_err(|mut failure| {
        failure.message = format!("could not replay {name}: {}", failure.message);
        failure
    })
}

/// Replays `recording` in the real terminal until the user quits.
pub async fn play(recording: Recording, options: ReplayOptions) -> Result<(), Failure> {
    let terminal_failure = |error: io::Error| {
        Failure::new(FailureKind::Local, format!("could not initialize the terminal: {error}"))
            .with_hint("replay requires an interactive terminal")
    };
    let guard = terminal::TerminalGuard::enter(&Setup::default()).map_err(terminal_failure)?;
    let backend = CrosstermBackend::new(BufWriter::with_capacity(1 << 16, io::stdout()));
    let mut screen = Terminal::new(backend).map_err(terminal_failure)?;
    let result = Box::pin(run_event_loop(&mut screen, recording, options, input::events())).await;
    drop(guard);
    result.map_err(terminal_failure)
}

/// A recording and the model at the current position in it.
pub struct Playback {
    recording: Recording,
    model: Model,
    /// The index of the next message to apply.
    position: usize,
}

impl Playback {
    /// Creates a playback positioned at the start of `recording`.
    pub fn new(recording: Recording) -> Self {
        Self { model: recording.start.clone(), recording, position: 0 }
    }

    /// Returns the model at the current position.
    pub fn model(&self) -> &Model {
        &self.model
    }

    fn peek(&self) -> Option<&Recorded> {
        self.recording.events.get(self.position).map(|event| &**event)
    }

    /// Applies the next message and discards its effects. Returns `false` at the end of the recording.
    pub fn step(&mut self) -> bool {
        let Some(event) = self.recording.events.get(self.position) else { return false };
        let msg = event.to_message(&self.model);
        drop(update(&mut self.model, msg));
        self.position += 1;
        true
    }

    fn seek(&mut self, position: usize) {
        if position < self.position {
            self.model = self.recording.start.clone();
            self.position = 0;
        }
        while self.position < position && self.step() {}
    }

    fn delay_to_next(&self) -> Duration {
        let last = self.position.checked_sub(1).and_then(|last| self.recording.events.get(last));
        match (last, self.peek()) {
            (Some(last), Some(next)) => next.at.since(last.at).min(MAX_PAUSE),
            _ => Duration::ZERO,
        }
    }

    /// Renders the current model at the recorded terminal size.
    pub fn render(&self) -> Buffer {
        let (columns, lines) = self.model.size;
        let mut terminal = match Terminal::new(TestBackend::new(columns.max(1), lines.max(1))) {
            Ok(terminal) => terminal,
            Err(never) => match never {},
        };
        match terminal.draw(|frame| view(&self.model, frame)) {
            Ok(drawn) => drawn.buffer.clone(),
            Err(never) => match never {},
        }
    }

    fn status_line(&self, speed: f64, is_playing: bool) -> String {
        let events = &self.recording.events;
        let first = events.first();
        let last = self.position.checked_sub(1).and_then(|last| events.get(last));
        let elapsed = match (first, last) {
            (Some(first), Some(last)) => last.at.since(first.at),
            _ => Duration::ZERO,
        };

        let state = match (self.peek(), is_playing) {
            (None, _) => "end",
            (Some(_), true) => "playing",
            (Some(_), false) => "paused",
        };

        format!(
            " replay {}/{} {} x{speed} {state} | Space play, n next, b back, + - speed, g start, G end, q quit ",
            self.position,
            events.len(),
            format_timer(elapsed),
        )
    }
}

/// Replays `recording` on `screen` until the user quits or `input` ends.
pub async fn run_event_loop<B, S>(
    screen: &mut Terminal<B>,
    recording: Recording,
    options: ReplayOptions,
    input: S,
) -> io::Result<()>
where
    B: Backend,
    B::Error: std::fmt::Display,
    S: Stream<Item = io::Result<Event>>,
{
    let mut input = pin!(input.fuse());
    let mut player = Player {
        playback: Playback::new(recording),
        speed: options.speed,
        is_playing: !options.start_paused,
    };

    let mut due = Instant::now();
    loop {
        player.draw(screen)?;
        let frame = Instant::now() + FRAME_INTERVAL;
        let is_advancing = player.is_playing && player.playback.peek().is_some();
        tokio::select! {
            biased;
            event = input.next() => match event {
                Some(Ok(Event::Key(key))) if key.kind != KeyEventKind::Release => {
                    if player.handle_key(key) {
                        return Ok(());
                    }
                    due = Instant::now();
                }
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Ok(()),
            },
            () = sleep_until(due.max(frame)), if is_advancing => {
                // Apply every message that is due, so that fast playback does not draw each one.
                while due <= Instant::now() && player.playback.peek().is_some() {
                    player.playback.step();
                    due += player.playback.delay_to_next().div_f64(player.speed);
                }
            }
        }
    }
}

struct Player {
    playback: Playback,
    speed: f64,
    is_playing: bool,
}

impl Player {
    /// Handles a key press and returns `true` if it quits the replay.
    fn handle_key(&mut self, key: KeyEvent) -> bool {
        let end = self.playback.recording.events.len();
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return true,
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return true,
            KeyCode::Char(' ') => self.is_playing ^= true,
            KeyCode::Char('n') | KeyCode::Right | KeyCode::Enter => {
                self.is_playing = false;
                self.playback.step();
            }
            KeyCode::Char('b') | KeyCode::Left => {
                self.is_playing = false;
                self.playback.seek(self.playback.position.saturating_sub(1));
            }
            KeyCode::PageDown => self.playback.seek((self.playback.position + 100).min(end)),
            KeyCode::PageUp => self.playback.seek(self.playback.position.saturating_sub(100)),
            KeyCode::Char('g') | KeyCode::Home => self.playback.seek(0),
            KeyCode::Char('G') | KeyCode::End => self.playback.seek(end),
            KeyCode::Char('+' | '=') => self.speed = (self.speed * 2.0).min(1024.0),
            KeyCode::Char('-') => self.speed = (self.speed / 2.0).max(1.0 / 16.0),
            _ => {}
        }
        false
    }

    /// Draws the recorded screen, clipped to the terminal, with a status line below it. If there is no spare
    /// row, the status line covers the last one.
    fn draw<B>(&self, screen: &mut Terminal<B>) -> io::Result<()>
    where
        B: Backend,
        B::Error: std::fmt::Display,
    {
        let recorded = self.playback.render();
        let status = self.playback.status_line(self.speed, self.is_playing);
        let drawn = screen.draw(|frame| {
            let area = frame.area();
            let buffer = frame.buffer_mut();
            let visible = area.intersection(recorded.area);
            for position in visible.positions() {
                buffer[position] = recorded[position].clone();
            }
            let line = Rect { y: visible.bottom().min(area.bottom().saturating_sub(1)), height: 1, ..area };
            buffer.set_style(line, Style::new().add_modifier(Modifier::REVERSED));
            for position in line.intersection(area).positions() {
                buffer[position].set_symbol(" ");
            }
            buffer.set_stringn(line.x, line.y, &status, usize::from(line.width), Style::new());
        });
        drawn.map(drop).map_err(|error| io::Error::other(error.to_string()))
    }
}

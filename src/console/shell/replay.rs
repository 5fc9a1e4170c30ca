//! Replays a recording in the terminal through the console's own `update` and `view`.
//!
//! Effects are discarded, so a replay contacts no cluster or host.

use super::{input, terminal};
use crate::console::model::{Model, Setup};
use crate::console::record::{Recorded, Recording};
use crate::console::update::update;
use crate::console::view::view;
use crate::domain::report::{FailureKind, Report};
use crate::domain::time::clock;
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
const LONGEST: Duration = Duration::from_secs(2);
const FRAME: Duration = Duration::from_millis(16);

/// Options for replaying a recording.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Playing {
    /// The playback speed, where 1.0 is real time.
    pub speed: f64,
    /// Whether to start paused, so that the user steps through the messages.
    pub is_stepping: bool,
}

/// Reads and parses the recording at `path`.
pub fn read(path: &Path) -> Result<Recording, Report> {
    let name = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| Report::new(FailureKind::Local, format!("{name} cannot be read: {error}")))?;
    let read = Recording::read(&text);
    read.map(|(_, recording)| recording).map_err(|mut report| {
        report.message = format!("{name} cannot be played: {}", report.message);
        report
    })
}

/// Replays `recording` in the real terminal until the user quits.
pub async fn play(recording: Recording, playing: Playing) -> Result<(), Report> {
    let trouble = |error: io::Error| {
        Report::new(FailureKind::Local, format!("the terminal cannot be used: {error}"))
            .hint("a recording is played in an interactive terminal")
    };
    let guard = terminal::TerminalGuard::enter(&Setup::default()).map_err(trouble)?;
    let backend = CrosstermBackend::new(BufWriter::with_capacity(1 << 16, io::stdout()));
    let mut screen = Terminal::new(backend).map_err(trouble)?;
    let played = drive(&mut screen, recording, playing, input::events()).await;
    drop(guard);
    played.map_err(trouble)
}

/// A recording and the model at the current position in it.
pub struct Tape {
    recording: Recording,
    model: Model,
    /// The index of the next message to apply.
    at: usize,
}

impl Tape {
    /// Creates a playback positioned at the start of `recording`.
    pub fn new(recording: Recording) -> Self {
        Self { model: recording.start.clone(), recording, at: 0 }
    }

    /// Returns the model at the current position.
    pub fn model(&self) -> &Model {
        &self.model
    }

    fn next(&self) -> Option<&Recorded> {
        self.recording.heard.get(self.at).map(|heard| &**heard)
    }

    /// Applies the next message and discards its effects. Returns `false` at the end of the recording.
    pub fn step(&mut self) -> bool {
        let Some(heard) = self.recording.heard.get(self.at) else { return false };
        let msg = heard.message(&self.model);
        drop(update(&mut self.model, msg));
        self.at += 1;
        true
    }

    fn go(&mut self, at: usize) {
        if at < self.at {
            self.model = self.recording.start.clone();
            self.at = 0;
        }
        while self.at < at && self.step() {}
    }

    fn pause(&self) -> Duration {
        let last = self.at.checked_sub(1).and_then(|last| self.recording.heard.get(last));
        match (last, self.next()) {
            (Some(last), Some(next)) => next.at.since(last.at).min(LONGEST),
            _ => Duration::ZERO,
        }
    }

    /// Renders the current model at the recorded terminal size.
    pub fn screen(&self) -> Buffer {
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

    fn words(&self, speed: f64, is_playing: bool) -> String {
        let heard = &self.recording.heard;
        let (first, last) = (heard.first(), self.at.checked_sub(1).and_then(|last| heard.get(last)));
        let passed = match (first, last) {
            (Some(first), Some(last)) => last.at.since(first.at),
            _ => Duration::ZERO,
        };
        let state = match (self.next(), is_playing) {
            (None, _) => "end",
            (Some(_), true) => "playing",
            (Some(_), false) => "stopped",
        };
        format!(
            " replay {}/{} {} x{speed} {state} | Space play, n next, b back, + - speed, g start, G end, q quit ",
            self.at,
            heard.len(),
            clock(passed),
        )
    }
}

/// Replays `recording` on `screen` until the user quits or `input` ends.
pub async fn drive<B, S>(
    screen: &mut Terminal<B>,
    recording: Recording,
    playing: Playing,
    input: S,
) -> io::Result<()>
where
    B: Backend,
    B::Error: std::fmt::Display,
    S: Stream<Item = io::Result<Event>>,
{
    let mut input = pin!(input.fuse());
    let mut player =
        TapePlayer { tape: Tape::new(recording), speed: playing.speed, is_playing: !playing.is_stepping };
    let mut due = Instant::now();
    loop {
        player.draw(screen)?;
        let frame = Instant::now() + FRAME;
        let is_moving = player.is_playing && player.tape.next().is_some();
        tokio::select! {
            biased;
            event = input.next() => match event {
                Some(Ok(Event::Key(key))) if key.kind != KeyEventKind::Release => {
                    if player.press(key) {
                        return Ok(());
                    }
                    due = Instant::now();
                }
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Ok(()),
            },
            () = sleep_until(due.max(frame)), if is_moving => {
                // Apply every message that is due, so that fast playback does not draw each one.
                while due <= Instant::now() && player.tape.next().is_some() {
                    player.tape.step();
                    due += player.tape.pause().div_f64(player.speed);
                }
            }
        }
    }
}

struct TapePlayer {
    tape: Tape,
    speed: f64,
    is_playing: bool,
}

impl TapePlayer {
    /// Handles a key press and returns `true` if it quits the replay.
    fn press(&mut self, key: KeyEvent) -> bool {
        let end = self.tape.recording.heard.len();
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return true,
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return true,
            KeyCode::Char(' ') => self.is_playing ^= true,
            KeyCode::Char('n') | KeyCode::Right | KeyCode::Enter => {
                self.is_playing = false;
                self.tape.step();
            }
            KeyCode::Char('b') | KeyCode::Left => {
                self.is_playing = false;
                self.tape.go(self.tape.at.saturating_sub(1));
            }
            KeyCode::PageDown => self.tape.go((self.tape.at + 100).min(end)),
            KeyCode::PageUp => self.tape.go(self.tape.at.saturating_sub(100)),
            KeyCode::Char('g') | KeyCode::Home => self.tape.go(0),
            KeyCode::Char('G') | KeyCode::End => self.tape.go(end),
            KeyCode::Char('+' | '=') => self.speed = (self.speed * 2.0).min(1024.0),
            KeyCode::Char('-') => self.speed = (self.speed / 2.0).max(1.0 / 16.0),
            _ => {}
        }
        false
    }

    /// Draws the recorded screen, clipped to the terminal, with a status line below it. If there is no spare row, the
    /// status line covers the last one.
    fn draw<B>(&self, screen: &mut Terminal<B>) -> io::Result<()>
    where
        B: Backend,
        B::Error: std::fmt::Display,
    {
        let was = self.tape.screen();
        let words = self.tape.words(self.speed, self.is_playing);
        let drawn = screen.draw(|frame| {
            let area = frame.area();
            let buffer = frame.buffer_mut();
            let shown = area.intersection(was.area);
            for place in shown.positions() {
                buffer[place] = was[place].clone();
            }
            let line = Rect { y: shown.bottom().min(area.bottom().saturating_sub(1)), height: 1, ..area };
            buffer.set_style(line, Style::new().add_modifier(Modifier::REVERSED));
            for place in line.intersection(area).positions() {
                buffer[place].set_symbol(" ");
            }
            buffer.set_stringn(line.x, line.y, &words, usize::from(line.width), Style::new());
        });
        drawn.map(drop).map_err(|error| io::Error::other(error.to_string()))
    }
}

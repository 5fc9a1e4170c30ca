//! Runs the real binary in a pseudoterminal, sending it keys and reading the rendered screen.

use portable_pty::{Child, CommandBuilder, MasterPty, PtySize, native_pty_system};
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How long to wait for the screen to reach an expected state.
const LIMIT: Duration = Duration::from_mins(2);
/// How long to wait for the program to exit before treating it as hung.
const END: Duration = Duration::from_mins(5);

/// The terminal's contents, updated by the reader thread.
struct Shown {
    parser: Mutex<vt100::Parser>,
    bytes: Mutex<Vec<u8>>,
    is_closed: AtomicBool,
    changed: Condvar,
}

/// A pitstop process attached to a pseudoterminal. It is killed on drop.
pub struct Terminal {
    shown: Arc<Shown>,
    master: Box<dyn MasterPty + Send>,
    keys: Box<dyn Write + Send>,
    child: Box<dyn Child + Send + Sync>,
    reader: Option<JoinHandle<()>>,
}

fn size(columns: u16, lines: u16) -> PtySize {
    PtySize { rows: lines, cols: columns, pixel_width: 0, pixel_height: 0 }
}

impl Terminal {
    /// Starts the program with `home` as its home directory and the parent of its state directory.
    pub fn start(home: &Path, columns: u16, lines: u16, arguments: &[&str]) -> Self {
        Self::start_with(home, columns, lines, arguments, &[])
    }

    /// Starts the program like `start`, with extra environment variables.
    pub fn start_with(
        home: &Path,
        columns: u16,
        lines: u16,
        arguments: &[&str],
        environment: &[(String, String)],
    ) -> Self {
        let pair = native_pty_system().openpty(size(columns, lines)).expect("a pty");
        let mut command = CommandBuilder::new(env!("CARGO_BIN_EXE_pitstop"));
        command.args(arguments);
        command.env_clear();
        for (name, value) in [("TERM", "xterm-256color"), ("LANG", "C.UTF-8"), ("PATH", "/usr/bin:/bin")] {
            command.env(name, value);
        }
        for (name, value) in environment {
            command.env(name, value);
        }
        command.env("HOME", home);
        command.env("XDG_STATE_HOME", home.join("state"));
        command.cwd(home);
        let child = pair.slave.spawn_command(command).expect("the program starts");
        drop(pair.slave);
        let shown = Arc::new(Shown {
            parser: Mutex::new(vt100::Parser::new(lines, columns, 0)),
            bytes: Mutex::default(),
            is_closed: AtomicBool::new(false),
            changed: Condvar::new(),
        });
        let reader = pair.master.try_clone_reader().expect("a reader");
        let reader = std::thread::spawn({
            let shown = shown.clone();
            move || follow(reader, &shown)
        });
        let keys = pair.master.take_writer().expect("a writer");
        Self { shown, master: pair.master, keys, child, reader: Some(reader) }
    }

    /// Writes `text` to the terminal as keyboard input.
    pub fn keys(&mut self, text: &str) {
        self.keys.write_all(text.as_bytes()).and_then(|()| self.keys.flush()).expect("the program listens");
    }

    /// Returns everything that the program has written so far.
    pub fn bytes(&self) -> Vec<u8> {
        self.shown.bytes.lock().expect("the bytes").clone()
    }

    /// Returns whether the alternate screen is active.
    pub fn is_alternate(&self) -> bool {
        self.shown.parser.lock().expect("the screen").screen().alternate_screen()
    }

    /// Blocks until `predicate` holds for the screen's text. Panics with `description` on timeout.
    pub fn until(&self, what: &str, is_so: impl Fn(&str) -> bool) {
        let parser = self.shown.parser.lock().expect("the screen");
        let waits = |parser: &mut vt100::Parser| !is_so(&parser.screen().contents());
        let (parser, _) = self.shown.changed.wait_timeout_while(parser, LIMIT, waits).expect("the screen");
        let text = parser.screen().contents();
        assert!(is_so(&text), "never: {what}\n{text}");
    }

    /// Waits until `text` is on the screen.
    pub fn see(&self, text: &str) {
        self.until(&format!("{text:?} is shown"), |screen| screen.contains(text));
    }

    /// Waits until `text` is no longer on the screen.
    pub fn gone(&self, text: &str) {
        self.until(&format!("{text:?} is gone"), |screen| !screen.contains(text));
    }

    /// Waits until a dialog that contains `text` accepts confirmation.
    pub fn see_armed(&self, text: &str) {
        self.until(&format!("{text:?} is armed"), |screen| {
            screen.contains(text) && !screen.contains("in a moment")
        });
    }

    /// Resizes the terminal.
    pub fn resize(&self, columns: u16, lines: u16) {
        self.shown.parser.lock().expect("the screen").screen_mut().set_size(lines, columns);
        self.master.resize(size(columns, lines)).expect("another size");
    }

    /// Sends the named signal to the program.
    pub fn signal(&self, name: &str) {
        let pid = self.child.process_id().expect("a process").to_string();
        let sent = std::process::Command::new("kill").args(["-s", name, &pid]).status().expect("kill");
        assert!(sent.success());
    }

    /// Waits for the program to exit and its output to be read, and returns the exit code.
    pub fn end(&mut self) -> u32 {
        let parser = self.shown.parser.lock().expect("the screen");
        let goes_on = |_: &mut vt100::Parser| !self.shown.is_closed.load(Ordering::SeqCst);
        let (parser, waited) =
            self.shown.changed.wait_timeout_while(parser, END, goes_on).expect("the screen");
        assert!(!waited.timed_out(), "the program does not end:\n{}", parser.screen().contents());
        drop(parser);
        let status = self.child.wait().expect("the program ends");
        if let Some(reader) = self.reader.take() {
            reader.join().expect("the reader ends");
        }
        status.exit_code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
    }
}

/// The prefix of the synchronized update sequences around a frame. Line-oriented commands never write it.
const FRAME: &[u8] = b"\x1b[?2026";
/// The sequence that ends a synchronized update. Frames are applied only when complete.
const FRAME_END: &[u8] = b"\x1b[?2026l";

/// Feeds output to the screen one frame at a time, until the program closes its side.
fn follow(mut from: Box<dyn Read + Send>, shown: &Shown) {
    let (mut buffer, mut waiting) = ([0; 8192], Vec::new());
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        shown.bytes.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(&buffer[..count]);
        waiting.extend_from_slice(&buffer[..count]);
        let end = waiting.windows(FRAME_END.len()).rposition(|bytes| bytes == FRAME_END);
        let end = end.map(|end| end + FRAME_END.len());
        let is_text = !waiting.windows(FRAME.len()).any(|bytes| bytes == FRAME);
        if let Some(end) = end.or(is_text.then_some(waiting.len())) {
            show(shown, &waiting[..end]);
            waiting.drain(..end);
        }
    }
    shown.is_closed.store(true, Ordering::SeqCst);
    show(shown, &waiting);
}

fn show(shown: &Shown, bytes: &[u8]) {
    // A failed test poisons the lock. Keep reading, so that the program does not block on a full pipe.
    let mut parser = shown.parser.lock().unwrap_or_else(PoisonError::into_inner);
    parser.process(bytes);
    shown.changed.notify_all();
}

//! Runs the real binary in a pseudoterminal, sending it keys and reading the rendered screen.

use portable_pty::{Child, CommandBuilder, MasterPty, PtySize, native_pty_system};
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How long to wait for the screen to reach an expected state.
const SCREEN_TIMEOUT: Duration = Duration::from_mins(2);
/// How long to wait for the program to exit before treating it as hung.
const EXIT_TIMEOUT: Duration = Duration::from_mins(5);

/// The terminal's contents, updated by the reader thread.
struct ScreenState {
    parser: Mutex<vt100::Parser>,
    bytes: Mutex<Vec<u8>>,
    is_closed: AtomicBool,
    changed: Condvar,
}

/// A pitstop process attached to a pseudoterminal. It is killed on drop.
pub struct Terminal {
    state: Arc<ScreenState>,
    master: Box<dyn MasterPty + Send>,
    writer: Box<dyn Write + Send>,
    child: Box<dyn Child + Send + Sync>,
    reader: Option<JoinHandle<()>>,
}

fn pty_size(columns: u16, rows: u16) -> PtySize {
    PtySize { rows, cols: columns, pixel_width: 0, pixel_height: 0 }
}

impl Terminal {
    /// Starts the program with `home` as its home directory and the parent of its state directory.
    pub fn start(home: &Path, columns: u16, rows: u16, args: &[&str]) -> Self {
        Self::start_with(home, columns, rows, args, &[])
    }

    /// Starts the program like `start`, with extra environment variables.
    pub fn start_with(
        home: &Path,
        columns: u16,
        rows: u16,
        args: &[&str],
        environment: &[(String, String)],
    ) -> Self {
        Self::start_program(&crate::served::binary(), home, columns, rows, args, environment)
    }

    /// Like `start_with`, but starts another build of the program.
    pub fn start_program(
        program: &Path,
        home: &Path,
        columns: u16,
        rows: u16,
        args: &[&str],
        environment: &[(String, String)],
    ) -> Self {
        let pair = native_pty_system().openpty(pty_size(columns, rows)).expect("a pty");
        let mut command = CommandBuilder::new(program);
        command.args(args);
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

        let state = Arc::new(ScreenState {
            parser: Mutex::new(vt100::Parser::new(rows, columns, 0)),
            bytes: Mutex::default(),
            is_closed: AtomicBool::new(false),
            changed: Condvar::new(),
        });

        let reader = pair.master.try_clone_reader().expect("a reader");
        let reader = std::thread::spawn({
            let state = state.clone();
            move || read_output(reader, &state)
        });
        let writer = pair.master.take_writer().expect("a writer");
        Self { state, master: pair.master, writer, child, reader: Some(reader) }
    }

    /// Writes `text` to the terminal as keyboard input.
    pub fn send_keys(&mut self, text: &str) {
        self.writer
            .write_all(text.as_bytes())
            .and_then(|()| self.writer.flush())
            .expect("the program listens");
    }

    /// Returns everything that the program has written so far.
    pub fn raw_output(&self) -> Vec<u8> {
        self.state.bytes.lock().expect("the bytes").clone()
    }

    /// Returns whether the alternate screen is active.
    pub fn is_alternate_screen(&self) -> bool {
        self.state.parser.lock().expect("the screen").screen().alternate_screen()
    }

    /// Blocks until `predicate` holds for the screen's text. Panics with `description` on timeout.
    pub fn wait_until(&self, description: &str, predicate: impl Fn(&str) -> bool) {
        let parser = self.state.parser.lock().expect("the screen");
        let is_pending = |parser: &mut vt100::Parser| !predicate(&parser.screen().contents());
        let (parser, _) =
            self.state.changed.wait_timeout_while(parser, SCREEN_TIMEOUT, is_pending).expect("the screen");
        let text = parser.screen().contents();
        assert!(predicate(&text), "never: {description}\n{text}");
    }

    /// Waits until `text` is on the screen.
    pub fn wait_for_text(&self, text: &str) {
        self.wait_until(&format!("{text:?} is shown"), |screen| screen.contains(text));
    }

    /// Waits until `text` is no longer on the screen.
    pub fn wait_until_gone(&self, text: &str) {
        self.wait_until(&format!("{text:?} is gone"), |screen| !screen.contains(text));
    }

    /// Waits until a dialog that contains `text` accepts confirmation.
    pub fn wait_for_armed_dialog(&self, text: &str) {
        self.wait_until(&format!("{text:?} is shown"), |screen| screen.contains(text));
        std::thread::sleep(crate::console::ARMING_TIME * 2);
    }

    /// Resizes the terminal.
    pub fn resize(&self, columns: u16, rows: u16) {
        self.state.parser.lock().expect("the screen").screen_mut().set_size(rows, columns);
        self.master.resize(pty_size(columns, rows)).expect("another size");
    }

    pub fn process_id(&self) -> u32 {
        self.child.process_id().expect("a process")
    }

    /// Sends the named signal to the program.
    pub fn signal(&self, name: &str) {
        let pid = self.process_id().to_string();
        let sent = std::process::Command::new("kill").args(["-s", name, &pid]).status().expect("kill");
        assert!(sent.success());
    }

    /// Waits for the program to exit and its output to be read, and returns the exit code.
    pub fn wait_for_exit(&mut self) -> u32 {
        let parser = self.state.parser.lock().expect("the screen");
        let is_running = |_: &mut vt100::Parser| !self.state.is_closed.load(Ordering::SeqCst);
        let (parser, waited) =
            self.state.changed.wait_timeout_while(parser, EXIT_TIMEOUT, is_running).expect("the screen");
        assert!(!waited.timed_out(), "the program did not exit:\n{}", parser.screen().contents());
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
const SYNC_PREFIX: &[u8] = b"\x1b[?2026";
/// The sequence that ends a synchronized update. Frames are applied only when complete.
const SYNC_END: &[u8] = b"\x1b[?2026l";

/// Feeds output to the screen one frame at a time, until the program closes its side.
fn read_output(mut reader: Box<dyn Read + Send>, state: &ScreenState) {
    let mut buffer = [0; 8192];
    let mut pending = Vec::new();
    while let Ok(count @ 1..) = reader.read(&mut buffer) {
        state.bytes.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(&buffer[..count]);
        pending.extend_from_slice(&buffer[..count]);

        let end = pending.windows(SYNC_END.len()).rposition(|bytes| bytes == SYNC_END);
        let frames_end = end.map_or(0, |end| end + SYNC_END.len());
        // A prompt can arrive together with the last frame, and nothing may follow it.
        let rest = &pending[frames_end..];
        let starts_frame = SYNC_PREFIX.starts_with(rest)
            || rest.windows(SYNC_PREFIX.len()).any(|bytes| bytes == SYNC_PREFIX);
        let end = if starts_frame { frames_end } else { pending.len() };
        if end > 0 {
            update_screen(state, &pending[..end]);
            pending.drain(..end);
        }
    }

    state.is_closed.store(true, Ordering::SeqCst);
    update_screen(state, &pending);
}

fn update_screen(state: &ScreenState, bytes: &[u8]) {
    // A failed test poisons the lock. Keep reading, so that the program does not block on a full pipe.
    let mut parser = state.parser.lock().unwrap_or_else(PoisonError::into_inner);
    parser.process(bytes);
    state.changed.notify_all();
}

//! Terminal operations other than drawing cells: the clipboard, notifications and synchronized updates.

use super::{input, terminal};
use crate::console::{Model, Msg};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::{self, Write};
use std::process::{Command, ExitStatus, Stdio};

/// Controls terminal features that the ratatui backend does not cover.
pub trait TerminalControl {
    /// Copies `text` to the clipboard.
    fn copy(&mut self, text: &str) -> io::Result<()>;

    /// Writes raw escape sequences, such as a bell, a title or a notification.
    fn write_escapes(&mut self, escapes: &str) -> io::Result<()>;

    /// Releases the terminal to another program.
    fn suspend(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Reclaims the terminal after `suspend`.
    fn resume(&mut self, _has_mouse: bool) -> io::Result<()> {
        Ok(())
    }

    /// Marks the start or end of a frame.
    fn mark_frame(&mut self, mark: FrameBoundary) -> io::Result<()>;

    /// Receives each message with the model that it is about to update. The simulation plays its user from
    /// here.
    fn observe(&mut self, _msg: &Msg, _model: &Model) {}

    /// Returns whether anyone sees the frames. The simulation draws only those that it checks.
    fn shows_frames(&self) -> bool {
        true
    }
}

/// The start or end of a synchronized update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameBoundary {
    Begin,
    End,
}

/// The terminal on standard output.
///
/// The clipboard is set with OSC 52, which also works over SSH. Frames use synchronized updates (mode 2026)
/// to prevent tearing. Terminals ignore the sequences they do not support.
pub(super) struct Stdout;

impl TerminalControl for Stdout {
    fn copy(&mut self, text: &str) -> io::Result<()> {
        let is_in_tmux = std::env::var_os("TMUX").is_some_and(|socket| !socket.is_empty());
        if is_in_tmux && copy_through_tmux(text).is_ok_and(|status| status.success()) {
            return Ok(());
        }

        write_stdout(&osc52(text))?;
        if is_in_tmux {
            return Err(io::Error::other("tmux may have dropped it; run tmux set -s set-clipboard on"));
        }
        Ok(())
    }

    fn write_escapes(&mut self, escapes: &str) -> io::Result<()> {
        write_stdout(escapes)
    }

    fn suspend(&mut self) -> io::Result<()> {
        input::pause();
        terminal::restore();
        Ok(())
    }

    fn resume(&mut self, has_mouse: bool) -> io::Result<()> {
        let result = terminal::enable_modes(has_mouse);
        input::resume();
        result
    }

    fn mark_frame(&mut self, boundary: FrameBoundary) -> io::Result<()> {
        write_stdout(match boundary {
            FrameBoundary::Begin => "\x1b[?2026h",
            FrameBoundary::End => "\x1b[?2026l",
        })
    }
}

fn write_stdout(text: &str) -> io::Result<()> {
    let mut out = io::stdout();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// By default, tmux drops the OSC 52 of a program, but sends its own. `-w` needs tmux 3.2.
fn copy_through_tmux(text: &str) -> io::Result<ExitStatus> {
    let mut command = Command::new("tmux");
    command
        .args(["load-buffer", "-w", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut child = command.spawn()?;

    let written = child.stdin.take().map_or(Ok(()), |mut input| input.write_all(text.as_bytes()));
    let status = child.wait();
    written.and(status)
}

fn osc52(text: &str) -> String {
    format!("\x1b]52;c;{}\x07", STANDARD.encode(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn osc52_encodes_control_characters() {
        assert_eq!(osc52("cp-1"), "\x1b]52;c;Y3AtMQ==\x07");
        let hostile = osc52("\x1b[2J\x07");
        assert_eq!(hostile.matches('\x07').count(), 1, "{hostile:?}");
    }
}

//! Terminal operations other than drawing cells: the clipboard, notifications and synchronized updates.

use super::{input, terminal};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::{self, Write};

/// Controls terminal features that the ratatui backend does not cover.
pub trait Outside {
    /// Copies `text` to the clipboard.
    fn copy(&mut self, text: &str) -> io::Result<()>;

    /// Writes raw escape sequences, such as a bell, a title or a notification.
    fn say(&mut self, escapes: &str) -> io::Result<()>;

    /// Releases the terminal to another program.
    fn lend(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Reclaims the terminal after `suspend`.
    fn take_back(&mut self, _has_mouse: bool) -> io::Result<()> {
        Ok(())
    }

    /// Marks the start or end of a frame.
    fn frame(&mut self, mark: OutsideMark) -> io::Result<()>;
}

/// The start or end of a synchronized update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutsideMark {
    Begin,
    End,
}

/// The terminal on standard output.
///
/// The clipboard is set with OSC 52, which also works over SSH. Frames use synchronized updates (mode 2026) to prevent
/// tearing. Terminals ignore the sequences they do not support.
pub(super) struct Stdout;

impl Outside for Stdout {
    fn copy(&mut self, text: &str) -> io::Result<()> {
        write(&osc52(text))
    }

    fn say(&mut self, escapes: &str) -> io::Result<()> {
        write(escapes)
    }

    fn lend(&mut self) -> io::Result<()> {
        input::pause();
        terminal::restore();
        Ok(())
    }

    fn take_back(&mut self, has_mouse: bool) -> io::Result<()> {
        let taken = terminal::take(has_mouse);
        input::go_on();
        taken
    }

    fn frame(&mut self, mark: OutsideMark) -> io::Result<()> {
        write(match mark {
            OutsideMark::Begin => "\x1b[?2026h",
            OutsideMark::End => "\x1b[?2026l",
        })
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout();
    out.write_all(text.as_bytes())?;
    out.flush()
}

fn osc52(text: &str) -> String {
    format!("\x1b]52;c;{}\x07", STANDARD.encode(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_encoded_and_cannot_steer_the_terminal() {
        assert_eq!(osc52("cp-1"), "\x1b]52;c;Y3AtMQ==\x07");
        let hostile = osc52("\x1b[2J\x07");
        assert_eq!(hostile.matches('\x07').count(), 1, "{hostile:?}");
    }
}

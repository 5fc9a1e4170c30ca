//! Interactive prompts on the terminal. An empty line never confirms a change.

use crate::domain::{ConfirmLevel, Failure, FailureKind};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{IsTerminal, Write};
use tokio::io::{AsyncBufReadExt, BufReader, Lines, Stdin};
use tokio::signal::unix::{SignalKind, signal};
use zeroize::Zeroizing;

/// Returns `true` if both stdin and stderr are terminals.
pub(crate) fn is_interactive() -> bool {
    super::embedding::embedder().is_none()
        && std::io::stdin().is_terminal()
        && std::io::stderr().is_terminal()
}

/// Discards what was typed before a prompt is shown, so that it cannot confirm an action that the user has
/// not seen.
pub(crate) fn discard_pending_input() {
    if let Err(error) = rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush) {
        tracing::warn!(%error, "could not discard pending input");
    }
}

/// Reads responses to prompts from stdin, one line at a time.
pub(crate) struct LinePrompt {
    lines: Lines<BufReader<Stdin>>,
}

impl LinePrompt {
    pub(crate) fn new() -> Self {
        Self { lines: BufReader::new(tokio::io::stdin()).lines() }
    }

    /// Prompts until the user enters a non-empty line. Returns `None` at end of input.
    ///
    /// The prompt goes to stderr to keep stdout free for the command's output.
    pub(crate) async fn read_line(&mut self, question: &str) -> Result<Option<String>, Failure> {
        loop {
            let line = self.read_choice(question).await?;
            if line.as_deref() != Some("") {
                return Ok(line);
            }
        }
    }

    /// Prompts once, for a choice whose default is an empty line.
    pub(crate) async fn read_choice(&mut self, question: &str) -> Result<Option<String>, Failure> {
        let to_failure = |error: std::io::Error| {
            Failure::new(FailureKind::Local, format!("could not read from the terminal: {error}"))
        };
        super::progress::stop();
        super::status::clear();
        {
            let mut out = std::io::stderr().lock();
            write!(out, "{question} ").and_then(|()| out.flush()).map_err(to_failure)?;
        }
        Ok(self.lines.next_line().await.map_err(to_failure)?.map(|line| line.trim().to_owned()))
    }

    /// Prompts for a secret with echo disabled. Returns `None` on an empty line, an interrupt or end of
    /// input.
    pub(crate) async fn read_secret(&mut self, question: &str) -> Result<Option<Zeroizing<String>>, Failure> {
        let to_failure = |error: std::io::Error| {
            Failure::new(FailureKind::Local, format!("could not read from the terminal: {error}"))
        };
        super::progress::stop();
        // Catch SIGINT from here on so that an interrupt cannot leave echo disabled.
        let mut interrupt = signal(SignalKind::interrupt()).map_err(to_failure)?;

        // Disable echo before printing the prompt, because doing so discards pending input and the response
        // may arrive immediately.
        let echo_guard = EchoGuard::new()?;
        {
            let mut out = std::io::stderr().lock();
            write!(out, "{question} ").and_then(|()| out.flush()).map_err(to_failure)?;
        }

        let line = tokio::select! {
            line = self.lines.next_line() => line.map_err(to_failure)?.map(Zeroizing::new),
            _ = interrupt.recv() => None,
        };
        drop(echo_guard);
        Ok(line.filter(|line| !line.is_empty()))
    }
}

/// Disables terminal echo until dropped.
struct EchoGuard(Termios);

impl EchoGuard {
    fn new() -> Result<Self, Failure> {
        let to_failure = |error: rustix::io::Errno| {
            Failure::new(FailureKind::Local, format!("could not disable terminal echo: {error}"))
        };
        let original = tcgetattr(std::io::stdin()).map_err(to_failure)?;
        let mut hidden = original.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        hidden.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(std::io::stdin(), OptionalActions::Flush, &hidden).map_err(to_failure)?;
        Ok(Self(original))
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        if let Err(error) = tcsetattr(std::io::stdin(), OptionalActions::Flush, &self.0) {
            tracing::warn!(%error, "could not restore the terminal");
        }
    }
}

/// Returns the line that asks for a confirmation of `level`.
pub(crate) fn question_for(level: &ConfirmLevel) -> String {
    match level {
        ConfirmLevel::Key => "Type y to continue:".to_owned(),
        ConfirmLevel::TypeName(name) => format!("Type {name} to continue:"),
        ConfirmLevel::TypeContext(context) => format!("Type the context name ({context}) to continue:"),
    }
}

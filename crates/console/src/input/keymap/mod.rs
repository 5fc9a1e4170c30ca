//! Maps keys to commands. This is the only core module that depends on crossterm, and it uses only its key
//! types.
//!
//! Lowercase keys are read-only and uppercase keys make changes. The `k9s` preset also binds k9s's lowercase
//! keys for cordon, uncordon and drain, with the same confirmation dialog. The footer and the help are
//! generated from the binding table.

mod bindings;
mod hints;

pub use bindings::{Binding, KeyScope, bindings};
pub use hints::{Hint, current_keys, footer_hints, help_sections, prompt_footer_hints, rejection_reason};

use crate::model::Pane;
use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use pitstop_domain::Kind;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A key code, without modifiers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    Char(char),
    Enter,
    Esc,
    Tab,
    BackTab,
    Backspace,
    Delete,
    Up,
    Down,
    Left,
    Right,
    Home,
    End,
    PageUp,
    PageDown,
    Other,
}

/// A key press.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    pub code: Code,
    /// Whether Control is held.
    pub ctrl: bool,
    /// Whether the press comes from key auto-repeat.
    pub repeat: bool,
}

impl Key {
    /// Creates a key press without modifiers.
    pub const fn new(code: Code) -> Self {
        Self { code, ctrl: false, repeat: false }
    }

    /// Creates a press of the character `ch`.
    pub const fn char(ch: char) -> Self {
        Self::new(Code::Char(ch))
    }

    /// Creates a press of Control and `ch`.
    pub const fn ctrl(ch: char) -> Self {
        Self { code: Code::Char(ch), ctrl: true, repeat: false }
    }

    /// Marks the press as an auto-repeat.
    #[must_use]
    pub const fn repeated(mut self) -> Self {
        self.repeat = true;
        self
    }

    /// Returns whether both presses are of the same key, ignoring auto-repeat.
    pub fn is_same_key(self, other: Self) -> bool {
        self.code == other.code && self.ctrl == other.ctrl
    }

    /// Converts a terminal event. Returns `None` for key releases and Alt combinations.
    pub fn from_event(event: KeyEvent) -> Option<Self> {
        if event.kind == KeyEventKind::Release || event.modifiers.contains(KeyModifiers::ALT) {
            return None;
        }

        let shift = event.modifiers.contains(KeyModifiers::SHIFT);
        let code = match event.code {
            KeyCode::Char(ch) if shift && ch.is_ascii_lowercase() => Code::Char(ch.to_ascii_uppercase()),
            KeyCode::Char(ch) => Code::Char(ch),
            KeyCode::Enter => Code::Enter,
            KeyCode::Esc => Code::Esc,
            KeyCode::Tab if shift => Code::BackTab,
            KeyCode::Tab => Code::Tab,
            KeyCode::BackTab => Code::BackTab,
            KeyCode::Backspace => Code::Backspace,
            KeyCode::Delete => Code::Delete,
            KeyCode::Up => Code::Up,
            KeyCode::Down => Code::Down,
            KeyCode::Left => Code::Left,
            KeyCode::Right => Code::Right,
            KeyCode::Home => Code::Home,
            KeyCode::End => Code::End,
            KeyCode::PageUp => Code::PageUp,
            KeyCode::PageDown => Code::PageDown,
            _ => Code::Other,
        };
        let ctrl = event.modifiers.contains(KeyModifiers::CONTROL);
        Some(Self { code, ctrl, repeat: event.kind == KeyEventKind::Repeat })
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.ctrl {
            f.write_str("^")?;
        }
        match self.code {
            Code::Char(' ') => f.write_str("Space"),
            Code::Char(ch) => write!(f, "{ch}"),
            Code::BackTab => f.write_str("S-Tab"),
            Code::PageUp => f.write_str("PgUp"),
            Code::PageDown => f.write_str("PgDn"),
            code => write!(f, "{code:?}"),
        }
    }
}

/// An action triggered by a key or from the command palette.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    Focus(Pane),
    /// Lists the problems.
    Problem,
    NextPane,
    PriorPane,
    Up,
    Down,
    Top,
    /// Moves to the last row, or follows the log.
    Bottom,
    PageUp,
    PageDown,
    HalfUp,
    HalfDown,
    Filter,
    Palette,
    Help,
    Back,
    Sort,
    Reverse,
    /// Copies the name of the selected row, or the text of a log line.
    Copy,
    /// Copies the open run's summary as Markdown.
    Report,
    Mark,
    Details,
    /// Describes the selected node, pod or PDB.
    Describe,
    /// Shows the YAML of the selected node, pod or PDB.
    Yaml,
    /// Runs the cluster-wide checks.
    Check,
    /// Lists the pods that the open run evicts, and their replacements.
    Moved,
    /// Shows only Kubernetes Events in the log.
    Events,
    Record,
    Lock,
    Reconnect,
    NextRun,
    Runs,
    Zoom,
    Quit,
    Run(Kind),
    /// Shows why pods are blocked, and the remedies.
    Block,
    /// Opens the log of the pod that explains a blocker.
    Cause,
    /// Shows which of a node's components are up.
    Why,
    #[serde(rename = "story")]
    Timeline,
    /// Switches the resolving of another tool's blocks on or off.
    Assist,
    #[serde(rename = "orphans")]
    Unfinished,
    /// Opens a pending SSH prompt.
    Answer,
    /// Checks which hosts need a reboot.
    Needs,
    /// Rolls the nodes that need a reboot.
    RollNeeded,
    /// Extends the running step's timeout.
    Extend,
    Shell,
    Power,
    Confirm,
    /// Runs the remaining steps until one fails or warns.
    Automatic,
    Pause,
    HandOver,
    Retry,
    Skip,
    /// Moves the current node to the end of the roll.
    Last,
    Abort,
    /// Accepts a check that did not pass.
    Accept,
    /// Changes the wait before the final check or between nodes.
    Settle,
}

impl Command {
    /// Returns whether the command controls the open run.
    pub fn is_run_command(self) -> bool {
        matches!(
            self,
            Self::Confirm
                | Self::Automatic
                | Self::Pause
                | Self::HandOver
                | Self::Retry
                | Self::Skip
                | Self::Last
                | Self::Abort
                | Self::Accept
                | Self::Settle
        )
    }

    /// Returns whether the command starts or controls a run.
    pub fn is_mutating(self) -> bool {
        self.is_run_command() || matches!(self, Self::Run(_) | Self::RollNeeded)
    }
}

/// A set of key bindings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Preset {
    #[default]
    Default,
    /// The default bindings, plus `c`, `u` and `r` as in k9s.
    K9s,
}

/// Returns the command that `key` is bound to in the focused pane.
pub fn command_for_key(preset: Preset, focus: Pane, key: Key) -> Option<Command> {
    bindings(preset)
        .find(|binding| {
            binding.scope.applies_to(focus) && binding.keys.iter().any(|bound| bound.is_same_key(key))
        })
        .map(|binding| binding.command)
}

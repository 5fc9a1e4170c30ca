//! The terminal console. `update` changes the `Model`, `view` draws it, and the binary's `tui` module drives
//! both.
//!
//! The crate has no access to tasks, the clock or the terminal. It receives events as `Msg` values, returns
//! actions as `Effect` values, and takes the time from the timestamps in messages.

pub mod dialogs;
pub mod input;
pub mod model;
pub mod pages;
pub mod panes;
pub mod record;
#[cfg(test)]
pub mod samples;
pub mod status;
pub mod update;
pub mod view;
pub mod widgets;

pub use dialogs::Dialog;
pub use dialogs::confirm::ConfirmDialog;
pub use dialogs::prompt::Prompt;
pub use input::keymap::{Code, Command, Key};
pub use input::mouse::MouseTarget;
pub use model::{Model, Pane};
pub use pages::state::Subject;
pub use panes::{Column, ColumnWidth};
pub use update::msg::{Effect, Msg, UnfinishedRun};
pub use widgets::cell::{Cell, StatusBadge, Tone};
pub use widgets::fact::{Fact, FactTone};

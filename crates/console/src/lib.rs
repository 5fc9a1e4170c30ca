//! The terminal console. A pure core (model, messages, `update`, keys, dialogs and lists) is rendered by `view` and
//! driven by the binary's `tui` module.
//!
//! The core has no access to tasks, the clock or the terminal. It receives events as `Msg` values, returns actions as
//! `Effect` values, and takes the time from the timestamps in messages.

pub mod alarm;
pub mod background;
pub mod blocks;
pub mod browse;
pub mod cause;
pub mod cell;
pub mod dialog;
pub mod evicted;
pub mod fetch;
pub mod filter;
pub mod forecast;
pub mod glyph;
pub mod handover;
pub mod history;
pub mod keymap;
pub mod layout;
pub mod list;
mod log_ring;
pub mod model;
pub mod mouse;
pub mod msg;
pub mod needs;
pub mod outcome;
pub mod page;
pub mod palette;
pub mod panes;
pub mod phase;
pub mod preflight;
pub mod record;
pub mod rolling_update;
#[cfg(test)]
pub mod samples;
pub mod service;
pub mod stalled;
pub mod startup;
pub mod tail;
pub mod title;
pub mod update;
pub mod usage;
pub mod view;

pub use cell::{Cell, StatusBadge, Tone};
pub use dialog::{ConfirmDialog, Dialog, Fact, FactTone, Prompt, Subject};
pub use keymap::{Code, Command, Key};
pub use model::{Model, Pane};
pub use mouse::MouseTarget;
pub use msg::{Effect, Msg, UnfinishedRun};
pub use panes::{Column, ColumnWidth};

use pitstop_domain::cmd;

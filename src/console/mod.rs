//! The terminal console: a pure core (model, messages, `update`, keys, dialogs, lists), drawn by `view` and fed by
//! `shell`.
//!
//! The core knows no task, no clock and no terminal: what happens comes in as a [`msg::Msg`], what shall happen goes
//! out as [`msg::Effect`]s, and time is the [`Stamp`](crate::domain::time::Stamp) that messages carry.

pub mod alarm;
pub mod away;
pub mod blocks;
pub mod browse;
pub mod cell;
pub mod dialog;
pub mod ending;
pub mod filter;
pub mod forecast;
pub mod glyph;
pub mod held;
pub mod keymap;
pub mod layout;
pub mod list;
pub mod model;
pub mod mouse;
pub mod moved;
pub mod msg;
pub mod page;
pub mod palette;
pub mod panes;
pub mod past;
pub mod phase;
pub mod preflight;
pub mod record;
pub mod rolling_update;
#[cfg(test)]
pub mod samples;
pub mod shell;
pub mod tail;
pub mod title;
pub mod update;
pub mod view;

//! Mouse events, described by the element under the pointer so that the core needs no screen coordinates.

use super::keymap::Key;
use crate::model::Pane;
use serde::{Deserialize, Serialize};

/// The element drawn at a screen position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MouseTarget {
    Pane(Pane),
    Row(Pane, usize),
    /// A key hint. Clicking it presses the key.
    Key(Key),
    Choice(usize),
    #[serde(rename = "way")]
    Remedy(usize),
    Item(usize),
    Dialog,
}

/// A mouse action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gesture {
    Click,
    WheelUp,
    WheelDown,
}

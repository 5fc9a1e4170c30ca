//! The command line that `:` opens.

pub(super) mod keys;
pub mod parse;
pub(super) mod view;

use crate::input::typing::TextField;
use serde::{Deserialize, Serialize};

/// The command palette.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaletteDialog {
    pub text: TextField,
    /// The index of the selected suggestion, if any.
    pub at: Option<usize>,
    /// The error from parsing the input, if any.
    pub notice: Option<String>,
}

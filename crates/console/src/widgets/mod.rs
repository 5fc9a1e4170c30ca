//! The parts from which panes, dialogs and pages are drawn.

pub mod cell;
pub mod fact;
pub(crate) mod fact_list;
pub(crate) mod field;
pub mod glyph;
pub mod labels;
pub mod names;
pub(crate) mod sheet;
pub(crate) mod source;
pub(crate) mod style;
pub(crate) mod table;
pub(crate) mod text;
pub mod theme;

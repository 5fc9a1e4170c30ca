//! Keys, mouse gestures and line editing.

pub mod keymap;
pub mod mouse;
pub mod scroll;
pub mod typing;

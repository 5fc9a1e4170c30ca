//! What the screen shows.

pub(super) mod first_screen;
pub(super) mod recorder;
pub(super) mod run_screen;

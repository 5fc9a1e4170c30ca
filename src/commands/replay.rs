//! `pitstop replay`: plays a recording of the console.

use crate::domain::{Exit, Failure};
use crate::tui::replay;
use std::path::Path;

/// Implements `pitstop replay`.
pub(super) async fn execute(file: &Path, speed: f64, step: bool) -> Result<Exit, Failure> {
    let recording = replay::read(file)?;
    let options = replay::ReplayOptions { speed, start_paused: step };
    Box::pin(replay::play(recording, options)).await.map(|()| Exit::Done)
}

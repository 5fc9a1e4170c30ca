//! Runs a command inside another program, which takes the place of its terminal and its signals.
//!
//! The simulation uses this to run many commands in one process.

use crate::domain::RunEvent;
use std::sync::Arc;
use tokio::sync::Notify;

/// The program that a command runs in.
pub trait Embedder: Send + Sync {
    /// Receives a line of standard output or standard error.
    fn print(&self, line: &str);
    /// Receives each event of the run that the command follows.
    fn observe(&self, event: &RunEvent);
    /// Returns the source of the command's interrupts.
    fn interrupts(&self) -> &Notify;
}

tokio::task_local! {
    static EMBEDDER: Arc<dyn Embedder>;
}

/// Runs `command` without a terminal or signal handlers.
pub async fn embed<T>(embedder: Arc<dyn Embedder>, command: impl Future<Output = T>) -> T {
    EMBEDDER.scope(embedder, command).await
}

/// Returns the program that the current command runs in, if it is embedded.
pub(crate) fn embedder() -> Option<Arc<dyn Embedder>> {
    EMBEDDER.try_with(Arc::clone).ok()
}

//! Collects what a command prints.

use pitstop::domain::RunEvent;
use pitstop::output::embedding::{Embedder, embed};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

#[derive(Default)]
struct Lines {
    printed: Mutex<Vec<String>>,
    interrupts: Notify,
}

impl Embedder for Lines {
    fn print(&self, line: &str) {
        self.printed.lock().unwrap().push(line.to_owned());
    }

    fn observe(&self, _: &RunEvent) {}

    fn interrupts(&self) -> &Notify {
        &self.interrupts
    }
}

/// Returns the result of `command`, and its lines of standard output and standard error.
pub async fn printed<T>(command: impl Future<Output = T>) -> (T, Vec<String>) {
    let lines = Arc::new(Lines::default());
    let result = embed(lines.clone(), Box::pin(command)).await;
    (result, std::mem::take(&mut lines.printed.lock().unwrap()))
}

//! Persists the timeline of a rolling update in the state directory, so that it survives a restart.

use crate::console::{Model, Msg};
use crate::engine::watched_updates::{self, UpdateWriter};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Saves and loads rolling updates. Writes happen in the background, in order.
pub(super) struct TimelineStore {
    state_dir: PathBuf,
    writer: Arc<Mutex<Option<UpdateWriter>>>,
    pending_write: Option<JoinHandle<()>>,
}

impl TimelineStore {
    pub(super) fn new(state_dir: PathBuf) -> Self {
        Self { state_dir, writer: Arc::default(), pending_write: None }
    }

    /// Queues a write of the model's rolling update, if one has started. Errors are logged.
    pub(super) fn save(&mut self, model: &Model) {
        let rolling_update = &model.watch.update;
        if rolling_update.began().is_none() {
            return;
        }

        let rolling_update = rolling_update.clone();
        let context = model.setup.policy.context.clone();
        let previous = self.pending_write.take();
        let dir = self.state_dir.clone();
        let writer = self.writer.clone();
        self.pending_write = Some(tokio::spawn(async move {
            if let Some(previous) = previous {
                let _ = previous.await;
            }

            let write = move || {
                let mut writer = writer.lock();
                // Each context needs its own writer.
                writer.take_if(|writer| writer.context() != context);
                writer.get_or_insert_with(|| UpdateWriter::new(dir, context)).save(&rolling_update)
            };

            let written = crate::backend::entropy::blocking(write).await;
            if let Ok(Err(report)) = written {
                tracing::warn!("could not save the rolling update timeline: {}", report.to_line());
            }
        }));
    }

    /// Loads the rolling update saved for `context` in the background and sends it to `tx`, if there is one.
    pub(super) fn load(&self, context: String, tx: mpsc::Sender<Msg>) {
        let dir = self.state_dir.clone();
        let now = crate::backend::clock::now();
        tokio::spawn(async move {
            let context_name = context.clone();
            let loaded =
                crate::backend::entropy::blocking(move || watched_updates::load(&dir, &context_name, now))
                    .await;
            if let Ok(Some(rolling_update)) = loaded {
                let _ = tx.send(Msg::UpdateLoaded(context, Box::new(rolling_update))).await;
            }
        });
    }

    /// Waits for all queued writes to finish.
    pub(super) async fn flush(&mut self) {
        if let Some(task) = self.pending_write.take() {
            let _ = task.await;
        }
    }
}

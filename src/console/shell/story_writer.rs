//! Persists the timeline of a rolling update in the state directory, so that it survives a restart.

use crate::console::model::Model;
use crate::console::msg::Msg;
use crate::engine::rolling_updates::{self, UpdateWriter};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Saves and loads rolling updates. Writes happen in the background, in order.
pub(super) struct StoryWriter {
    state_dir: PathBuf,
    pen: Arc<Mutex<Option<UpdateWriter>>>,
    writing: Option<JoinHandle<()>>,
}

impl StoryWriter {
    pub(super) fn new(state_dir: PathBuf) -> Self {
        Self { state_dir, pen: Arc::default(), writing: None }
    }

    /// Queues a write of the model's rolling update, if one has started. Errors are logged.
    pub(super) fn keep(&mut self, model: &Model) {
        let rolling_update = &model.watch.rolling_update;
        if rolling_update.began().is_none() {
            return;
        }
        let (rolling_update, context) = (rolling_update.clone(), model.setup.policy.context.clone());
        let (before, dir, pen) = (self.writing.take(), self.state_dir.clone(), self.pen.clone());
        self.writing = Some(tokio::spawn(async move {
            if let Some(before) = before {
                let _ = before.await;
            }
            let write = move || {
                let mut pen = pen.lock();
                // Each context needs its own writer.
                pen.take_if(|pen| pen.context() != context);
                pen.get_or_insert_with(|| UpdateWriter::new(dir, context)).save(&rolling_update)
            };
            let written = tokio::task::spawn_blocking(write).await;
            if let Ok(Err(report)) = written {
                tracing::warn!("what is known of the roll is not kept: {}", report.line());
            }
        }));
    }

    /// Loads the rolling update saved for `context` in the background and sends it to `tx`, if there is one.
    pub(super) fn recall(&self, context: String, to: mpsc::Sender<Msg>) {
        let dir = self.state_dir.clone();
        let now = crate::backend::clock::now();
        tokio::spawn(async move {
            let of = context.clone();
            let read = tokio::task::spawn_blocking(move || rolling_updates::load(&dir, &of, now)).await;
            if let Ok(Some(rolling_update)) = read {
                let _ = to.send(Msg::Recalled(context, Box::new(rolling_update))).await;
            }
        });
    }

    /// Waits for all queued writes to finish.
    pub(super) async fn finish(&mut self) {
        if let Some(writing) = self.writing.take() {
            let _ = writing.await;
        }
    }
}

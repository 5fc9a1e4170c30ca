//! Keeps what is known of a roll in the state directory, one write after the other, and reads what an earlier process
//! kept.

use crate::console::model::Model;
use crate::console::msg::Msg;
use crate::engine::rolling_updates::{self, UpdateWriter};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Writes and reads, one at a time.
pub(super) struct StoryWriter {
    state_dir: PathBuf,
    pen: Arc<Mutex<Option<UpdateWriter>>>,
    writing: Option<JoinHandle<()>>,
}

impl StoryWriter {
    pub(super) fn new(state_dir: PathBuf) -> Self {
        Self { state_dir, pen: Arc::default(), writing: None }
    }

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
                // the rolls of each context have a pen of their own
                pen.take_if(|pen| pen.context() != context);
                pen.get_or_insert_with(|| UpdateWriter::new(dir, context)).save(&rolling_update)
            };
            let written = tokio::task::spawn_blocking(write).await;
            if let Ok(Err(report)) = written {
                tracing::warn!("what is known of the roll is not kept: {}", report.line());
            }
        }));
    }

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

    pub(super) async fn finish(&mut self) {
        if let Some(writing) = self.writing.take() {
            let _ = writing.await;
        }
    }
}

//! Fetches pod details and streams container logs.

use super::observers::Link;
use crate::backend::kube::LogWish;
use crate::console::msg::{Effect, Msg};
use crate::console::tail::News;
use crate::domain::ids::Generation;
use crate::domain::report::{FailureKind, Report};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// The number of log chunks to buffer. Beyond that, backpressure keeps a fast log from using more memory.
const PARTS: usize = 4;

/// Streams at most one container log at a time. Dropping it stops the stream.
#[derive(Debug, Default)]
pub(super) struct Reader(Option<AbortHandle>);

impl Reader {
    fn stop(&mut self) {
        if let Some(task) = self.0.take() {
            task.abort();
        }
    }

    /// Executes `Effect::Inspect` or `Effect::ReadLog` in the background. Any other effect stops the current stream.
    pub(super) fn perform(
        &mut self,
        effect: Effect,
        link: Option<&Link>,
        generation: Generation,
        to: &mpsc::Sender<Msg>,
    ) {
        let cluster = link.map(|link| link.backends.cluster.clone());
        let to = to.clone();
        let no_cluster = || Report::new(FailureKind::Local, "there is no cluster yet");
        match effect {
            Effect::Inspect(pod) => {
                tokio::spawn(async move {
                    let found = match cluster {
                        Some(cluster) => cluster.pod_detail(&pod).await.map_err(|error| error.report()),
                        None => Err(no_cluster()),
                    };
                    let _ = to.send(Msg::Inspected(generation, pod, Box::new(found))).await;
                });
            }
            Effect::ReadLog { reading, pod, container, previous } => {
                self.stop();
                let wish = LogWish { pod, container, previous };
                let task = tokio::spawn(async move {
                    let (parts, mut read) = mpsc::channel(PARTS);
                    let tell = async {
                        while let Some(lines) = read.recv().await {
                            if to.send(Msg::Heard(reading, News::Lines(lines))).await.is_err() {
                                return;
                            }
                        }
                    };
                    let reading_it = async {
                        match cluster {
                            Some(cluster) => {
                                cluster.pod_log(&wish, parts).await.err().map(|error| error.report())
                            }
                            None => Some(no_cluster()),
                        }
                    };
                    let (end, ()) = tokio::join!(reading_it, tell);
                    let _ = to.send(Msg::Heard(reading, News::End(end))).await;
                });
                self.0 = Some(task.abort_handle());
            }
            _ => self.stop(),
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.stop();
    }
}

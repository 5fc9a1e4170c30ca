//! Fetches pod details and streams container logs.

use super::connection::ClusterConnection;
use crate::backend::kube::LogRequest;
use crate::console::tail::LogUpdate;
use crate::console::{Effect, Msg};
use crate::domain::{Failure, FailureKind, Generation};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// The number of log chunks to buffer. Beyond that, backpressure keeps a fast log from using more memory.
const LOG_BUFFER_CHUNKS: usize = 4;

/// Streams at most one container log at a time. Dropping it stops the stream.
#[derive(Debug, Default)]
pub(super) struct PodReader(Option<AbortHandle>);

impl PodReader {
    fn stop(&mut self) {
        if let Some(task) = self.0.take() {
            task.abort();
        }
    }

    /// Executes `Effect::Inspect` or `Effect::ReadLog` in the background. Any other effect stops the current stream.
    pub(super) fn execute(
        &mut self,
        effect: Effect,
        connection: Option<&ClusterConnection>,
        generation: Generation,
        tx: &mpsc::Sender<Msg>,
    ) {
        let cluster = connection.map(|connection| connection.backends.cluster.clone());
        let tx = tx.clone();
        let not_connected = || Failure::new(FailureKind::Local, "not connected to a cluster");
        match effect {
            Effect::Inspect(pod) => {
                tokio::spawn(async move {
                    let result = match cluster {
                        Some(cluster) => {
                            cluster.fetch_pod_detail(&pod).await.map_err(|error| error.to_failure())
                        }
                        None => Err(not_connected()),
                    };
                    let _ = tx.send(Msg::Inspected(generation, pod, Box::new(result))).await;
                });
            }
            Effect::ReadLog { reading: stream_id, pod, container, previous } => {
                self.stop();
                let request = LogRequest { pod, container, previous };
                let task = tokio::spawn(async move {
                    let (chunk_tx, mut chunk_rx) = mpsc::channel(LOG_BUFFER_CHUNKS);
                    let forward = async {
                        while let Some(lines) = chunk_rx.recv().await {
                            if tx.send(Msg::ContainerLog(stream_id, LogUpdate::Lines(lines))).await.is_err() {
                                return;
                            }
                        }
                    };
                    let stream = async {
                        match cluster {
                            Some(cluster) => cluster
                                .stream_pod_log(&request, chunk_tx)
                                .await
                                .err()
                                .map(|error| error.to_failure()),
                            None => Some(not_connected()),
                        }
                    };
                    let (end, ()) = tokio::join!(stream, forward);
                    let _ = tx.send(Msg::ContainerLog(stream_id, LogUpdate::End(end))).await;
                });
                self.0 = Some(task.abort_handle());
            }
            _ => self.stop(),
        }
    }
}

impl Drop for PodReader {
    fn drop(&mut self) {
        self.stop();
    }
}

//! Runs the read-only requests of dialogs: page content, pod details and container logs.

use super::connection::ClusterConnection;
use crate::backend::kube::LogRequest;
use crate::console::tail::LogUpdate;
use crate::console::{Effect, Model, Msg};
use crate::domain::{Failure, FailureKind};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// The number of log chunks to buffer. Beyond that, backpressure keeps a fast log from using more memory.
const LOG_BUFFER_CHUNKS: usize = 4;

/// Loads at most one page and streams at most one container log at a time. Dropping it stops both.
#[derive(Debug, Default)]
pub(super) struct PodReader {
    page: Option<AbortOnDropHandle<()>>,
    log: Option<AbortOnDropHandle<()>>,
}

impl PodReader {
    /// Executes `Effect::Fetch`, `Effect::Inspect` or `Effect::ReadLog` in the background. Any other effect stops the
    /// log stream.
    pub(super) fn execute(
        &mut self,
        effect: Effect,
        connection: Option<&ClusterConnection>,
        model: &Model,
        tx: &mpsc::Sender<Msg>,
    ) {
        let cluster = connection.map(|connection| connection.backends.cluster.clone());
        let (tx, generation) = (tx.clone(), model.known.generation);
        let not_connected = || Failure::new(FailureKind::Local, "not connected to a cluster");
        match effect {
            Effect::Fetch(request) => {
                let load = connection.map(|connection| {
                    super::fetch::load(
                        connection.backends.clone(),
                        request.clone(),
                        super::fetch::watched_state(model),
                    )
                });
                self.page = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                    let result = match load {
                        Some(load) => load.await,
                        None => Err(not_connected()),
                    };
                    let _ = tx.send(Msg::Fetched(generation, request, Box::new(result))).await;
                })));
            }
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
                self.log = Some(AbortOnDropHandle::new(task));
            }
            _ => self.log = None,
        }
    }
}

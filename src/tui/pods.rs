//! Runs the read-only requests of dialogs: page content, pod details and container logs.

use super::connection::ClusterConnection;
use crate::backend::kube::LogRequest;
use crate::console::dialogs::container_log::LogUpdate;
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
    /// Executes `Effect::Fetch`, `Effect::Inspect` or a read of a log in the background. Any other effect
    /// stops the log stream.
    pub(super) fn execute(
        &mut self,
        effect: Effect,
        connection: Option<&ClusterConnection>,
        model: &Model,
        tx: &mpsc::Sender<Msg>,
    ) {
        let cluster = connection.map(|connection| connection.backends.cluster.clone());
        let tx = tx.clone();
        let generation = model.known.generation;
        let not_connected = || Failure::new(FailureKind::Local, "not connected to a cluster");
        match effect {
            Effect::Fetch(request) => {
                let load = connection.map(|connection| {
                    super::fetch::load(
                        connection.backends.clone(),
                        request.clone(),
                        super::fetch::watched_state(model),
                        model.known.cluster.nodes.clone(),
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
            Effect::ReadLastLine(pod) => {
                let Some(cluster) = cluster else { return };
                tokio::spawn(async move {
                    if let Some(line) = Box::pin(super::evidence::read_last_line(&cluster, &pod)).await {
                        let _ = tx.send(Msg::LastLine(generation, pod, line)).await;
                    }
                });
            }
            Effect::ReadLog { reading: stream_id, pod, container, previous } => {
                let known = &model.known.cluster;
                let node = known
                    .pods()
                    .rows()
                    .get(&pod)
                    .and_then(|row| known.nodes.get(row.node.as_ref()?))
                    .cloned();

                let backends = connection.map(|connection| connection.backends.clone());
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
                        match backends {
                            Some(backends) => {
                                stream_log(&backends, node.as_ref(), request, chunk_tx).await.err()
                            }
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

/// Streams a container's log through the API or, if that fails, reads its last lines from the host.
async fn stream_log(
    backends: &crate::engine::Backends,
    node: Option<&crate::domain::NodeRow>,
    request: LogRequest,
    chunks: mpsc::Sender<Vec<String>>,
) -> Result<(), Failure> {
    let Err(error) = backends.cluster.stream_pod_log(&request, chunks.clone()).await else { return Ok(()) };
    // These are answers about the pod or the user, and not faults on the way to the kubelet.
    if matches!(error.code, Some(400 | 403 | 404)) {
        return Err(error.into());
    }

    let LogRequest { pod, container, previous } = request;
    let log = crate::domain::health::startup::HostLog::Container {
        namespace: pod.namespace.to_string(),
        pod: pod.name.to_string(),
        container,
        previous,
    };

    match super::fetch::read_host_log(backends, node, &log).await {
        Ok(mut lines) => {
            lines.push("(read from the host, because the API server cannot serve this log)".to_owned());
            let _ = chunks.send(lines).await;
            Ok(())
        }
        Err(failure) => Err(error.to_failure().with_cause(failure.to_line())),
    }
}

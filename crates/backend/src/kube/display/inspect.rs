//! Fetches the containers of one pod and streams their logs.

use crate::error::affix;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::client::shapes::{ContainerWire, KubeObject, PodSpec};
use crate::kube::client::transport::{connection_lost_error, next_chunk};
use crate::kube::rows::{Annotations, nullable};
use crate::{Error, Result};
use k8s_openapi::api::core::v1::ContainerState;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::detail::{ContainerDetails, PodDetail};
use pitstop_domain::{FailureKind, PodKey, Stamp};
use serde::Deserialize;
use tokio::sync::mpsc;

const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
const TAIL_LINES: &str = "1000";
const MAX_LINE_BYTES: usize = 4096;

/// Identifies the container log to stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRequest {
    pub pod: PodKey,
    pub container: String,
    /// Whether to read the previous container instance's log instead of following the current one.
    pub previous: bool,
}

type PodWithContainers = KubeObject<PodSpec, PodStatus, Annotations>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodStatus {
    #[serde(deserialize_with = "nullable")]
    init_container_statuses: Vec<ContainerStatus>,
    #[serde(deserialize_with = "nullable")]
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerStatus {
    name: String,
    ready: bool,
    restart_count: u32,
    #[serde(deserialize_with = "nullable")]
    state: ContainerState,
    #[serde(deserialize_with = "nullable")]
    last_state: ContainerState,
}

/// Returns a description of the state and the time it was entered, if known.
fn describe_state(state: &ContainerState) -> (String, Option<Stamp>) {
    let stamp = |time: Option<&Time>| time.map(|time| Stamp(time.0.as_millisecond()));
    let (head, message, since) = match state {
        ContainerState { running: Some(state), .. } => {
            ("running".to_owned(), None, state.started_at.as_ref())
        }
        ContainerState { terminated: Some(state), .. } => {
            let reason = affix(" (", state.reason.as_deref().unwrap_or_default(), ")");
            let head = format!("exited with status {}{reason}", state.exit_code);
            (head, state.message.as_deref(), state.finished_at.as_ref())
        }
        ContainerState { waiting: Some(state), .. } => (
            format!("waiting: {}", state.reason.as_deref().unwrap_or_default()),
            state.message.as_deref(),
            None,
        ),
        _ => ("not started yet".to_owned(), None, None),
    };
    (sanitize(&(head + &affix(": ", message.unwrap_or_default().trim(), ""))), stamp(since))
}

impl PodWithContainers {
    fn into_detail(self) -> PodDetail {
        let main = self.metadata.annotations.get(DEFAULT_CONTAINER_ANNOTATION).map(|name| sanitize(name));
        let mut names = self.spec.containers.iter().map(|container| &container.name);
        let main = main.filter(|main| names.clone().any(|name| name == main));
        let main = main.or_else(|| names.next().map(|name| sanitize(name)));

        let describe = |container: &ContainerWire, statuses: &[ContainerStatus], is_init: bool| {
            let empty = ContainerStatus::default();
            let status = statuses.iter().find(|status| status.name == container.name).unwrap_or(&empty);
            let (state, since) = describe_state(&status.state);
            ContainerDetails {
                name: sanitize(&container.name),
                is_init,
                image: sanitize(&container.image),
                ready: status.ready,
                state,
                since,
                restarts: status.restart_count,
                last: status.last_state.terminated.is_some().then(|| describe_state(&status.last_state).0),
            }
        };

        let init = self.spec.init_containers.iter();
        let init = init.map(|container| describe(container, &self.status.init_container_statuses, true));
        let regular = self.spec.containers.iter();
        let regular = regular.map(|container| describe(container, &self.status.container_statuses, false));
        PodDetail { containers: init.chain(regular).collect(), main: main.unwrap_or_default() }
    }
}

impl Cluster {
    /// Fetches a pod's containers. Fails if the pod was replaced by another with the same name.
    pub async fn fetch_pod_detail(&self, pod: &PodKey) -> Result<PodDetail> {
        let wire: PodWithContainers =
            self.get("read pod", pod, core_path(&pod.namespace, &["pods", &pod.name])).await?;
        if wire.metadata.uid != pod.uid {
            let message = "replaced by a new pod with the same name";
            return Err(Error::new(FailureKind::NotFound, "read pod", pod, message));
        }
        Ok(wire.into_detail())
    }

    /// Sends batches of sanitized log lines to the channel, until the log ends or the receiver is dropped.
    pub async fn stream_pod_log(
        &self,
        log_request: &LogRequest,
        tx: mpsc::Sender<Vec<String>>,
    ) -> Result<()> {
        let LogRequest { pod, container, previous } = log_request;
        let url = core_path(&pod.namespace, &["pods", &pod.name, "log"]);
        let request = ApiRequest::get("read logs of", format!("{pod}, container {container}"), url)
            .query("container", container)
            .query("tailLines", TAIL_LINES)
            .query(if *previous { "previous" } else { "follow" }, "true");
        let response = self.inner.with_timeout(&request, self.inner.send_request(&request)).await?;
        if !response.status().is_success() {
            return self.inner.read_response(&request, response).await.map(drop);
        }

        let mut body = response.into_body();
        let mut lines = LineBuffer::default();
        while let Some(chunk) = next_chunk(&mut body).await {
            let chunk = chunk.map_err(|error| connection_lost_error(&request, &error))?;
            let batch = lines.push(&chunk);
            if !batch.is_empty() && tx.send(batch).await.is_err() {
                return Ok(());
            }
        }

        let rest = lines.finish();
        if !rest.is_empty() {
            let _ = tx.send(rest).await;
        }
        Ok(())
    }

    /// Fetches the last `count` lines of a container's log, without the secrets that are recognized.
    pub async fn fetch_log_tail(&self, log_request: &LogRequest, count: usize) -> Result<Vec<String>> {
        let LogRequest { pod, container, previous } = log_request;
        let url = core_path(&pod.namespace, &["pods", &pod.name, "log"]);
        let request = ApiRequest::get("read logs of", format!("{pod}, container {container}"), url)
            .query("container", container)
            .query("tailLines", &count.to_string())
            .query("limitBytes", &(count * MAX_LINE_BYTES).to_string())
            .query("previous", &previous.to_string());

        let body = self.inner.execute(&request).await?.body;
        let text = pitstop_domain::base::secret::clean_lines(&String::from_utf8_lossy(&body));
        Ok(text.lines().map(str::to_owned).collect())
    }
}

/// Splits a byte stream into lines, truncating each to `MAX_LINE_BYTES`.
#[derive(Debug, Default)]
struct LineBuffer {
    partial: Vec<u8>,
}

impl LineBuffer {
    fn push(&mut self, chunk: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            let (text, is_complete) = piece.strip_suffix(b"\n").map_or((piece, false), |text| (text, true));
            let capacity = MAX_LINE_BYTES.saturating_sub(self.partial.len());
            self.partial.extend_from_slice(text.get(..capacity).unwrap_or(text));
            if is_complete {
                lines.push(sanitize_line(&std::mem::take(&mut self.partial)));
            }
        }
        lines
    }

    fn finish(self) -> Vec<String> {
        if self.partial.is_empty() { Vec::new() } else { vec![sanitize_line(&self.partial)] }
    }
}

fn sanitize_line(line: &[u8]) -> String {
    sanitize(&String::from_utf8_lossy(line).replace('\t', "    "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::client::testing::{error_response, json_response, mock_cluster, pod_key};
    use axum::response::Response;
    use serde_json::json;

    #[test]
    fn splits_truncates_and_sanitizes_lines() {
        let mut lines = LineBuffer::default();
        assert!(lines.push(b"level=in").is_empty());
        assert_eq!(
            lines.push(b"fo \x1b[31mred\x1b[0m\n\x1b]0;title\x07b\tc\nrest"),
            ["level=info red", "]0;titleb    c"]
        );
        assert_eq!(lines.push(&[b'x'; 10_000]), Vec::<String>::new());
        assert_eq!(lines.push(b"\n").first().map(String::len), Some(MAX_LINE_BYTES));
        assert!(lines.finish().is_empty());
    }

    #[tokio::test]
    async fn detail_lists_containers_and_their_states() {
        let (cluster, _) = mock_cluster(|_| async move {
            json_response(
                200,
                &json!({
                    "metadata": {"uid": "u1", "annotations": {DEFAULT_CONTAINER_ANNOTATION: "app"}},
                    "spec": {"initContainers": [{"name": "setup"}], "containers": [{"name": "proxy"}, {"name": "app"}]},
                    "status": {
                        "containerStatuses": [{"name": "app", "restartCount": 5,
                            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                            "lastState": {"terminated": {"exitCode": 1, "reason": "Error"}}}]
                    }
                }),
            )
        });

        let detail = cluster.fetch_pod_detail(&pod_key("web-1", "u1")).await.unwrap();
        let names: Vec<&str> = detail.containers.iter().map(|item| item.name.as_str()).collect();
        assert_eq!((names, detail.main.as_str()), (vec!["setup", "proxy", "app"], "app"));

        let app = detail.containers.last().unwrap();
        assert_eq!((app.state.as_str(), app.restarts), ("waiting: CrashLoopBackOff", 5));
        assert_eq!(app.last.as_deref(), Some("exited with status 1 (Error)"));

        let other = pod_key("web-1", "u0");
        let error = cluster.fetch_pod_detail(&other).await.unwrap_err();
        assert!(error.to_failure().to_line().contains("replaced by a new pod with the same name"));
    }

    #[tokio::test]
    async fn follows_log_and_reports_errors() {
        let (cluster, log) = mock_cluster(|request| async move {
            if request.uri.contains("previous=true") {
                return error_response(400, "BadRequest", "previous terminated container not found");
            }
            Response::new(axum::body::Body::from("one\ntwo\n"))
        });

        let (tx, mut rx) = mpsc::channel(8);
        let mut log_request =
            LogRequest { pod: pod_key("web-1", "u1"), container: "app".to_owned(), previous: false };
        cluster.stream_pod_log(&log_request, tx.clone()).await.unwrap();
        assert_eq!(rx.recv().await.unwrap(), ["one", "two"]);
        assert!(
            log.all()
                .iter()
                .any(|request| request.uri.contains("follow=true&") || request.uri.ends_with("follow=true"))
        );

        log_request.previous = true;
        let error = cluster.stream_pod_log(&log_request, tx).await.unwrap_err();
        assert!(error.to_failure().to_line().contains("not found"), "{}", error.to_failure().to_line());
    }
}

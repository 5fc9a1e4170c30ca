//! Fetches the details of one pod: its containers, Events and logs.

use super::Cluster;
use super::answer::{lost, next_chunk};
use super::request::{ApiRequest, path};
use super::rows::{Annotations, EventWire, WireCondition, nullable, time};
use super::shapes::{ContainerWire, Items, KubeObject, PodSpec};
use crate::backend::error::Error;
use crate::domain::detail::{ContainerDetails, PodDetail, PodEvent};
use crate::domain::ids::PodKey;
use crate::domain::report::FailureKind;
use crate::domain::text::clean;
use crate::domain::time::Stamp;
use serde::Deserialize;
use tokio::sync::mpsc;

const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
const PAST: &str = "1000";
const LONGEST_LINE: usize = 4096;
const EVENTS: usize = 50;

/// Identifies the container log to stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogWish {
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
    conditions: Vec<WireCondition>,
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
    state: ContainerStates,
    #[serde(deserialize_with = "nullable")]
    last_state: ContainerStates,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerStates {
    waiting: Option<StateReason>,
    running: Option<StateReason>,
    terminated: Option<StateReason>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct StateReason {
    #[serde(deserialize_with = "nullable")]
    reason: String,
    #[serde(deserialize_with = "nullable")]
    message: String,
    exit_code: i64,
    #[serde(deserialize_with = "time")]
    started_at: Option<Stamp>,
    #[serde(deserialize_with = "time")]
    finished_at: Option<Stamp>,
}

impl ContainerStates {
    /// Returns a description of the state and the time it was entered, if known.
    fn words(&self) -> (String, Option<Stamp>) {
        let with = |head: String, message: &str| {
            clean(&if message.trim().is_empty() { head } else { format!("{head}: {}", message.trim()) })
        };
        match self {
            Self { running: Some(told), .. } => ("running".to_owned(), told.started_at),
            Self { terminated: Some(told), .. } => {
                let reason =
                    if told.reason.is_empty() { String::new() } else { format!(" ({})", told.reason) };
                (with(format!("ended with code {}{reason}", told.exit_code), &told.message), told.finished_at)
            }
            Self { waiting: Some(told), .. } => {
                (with(format!("waiting: {}", told.reason), &told.message), None)
            }
            _ => ("not started yet".to_owned(), None),
        }
    }
}

impl PodWithContainers {
    fn detail(self) -> PodDetail {
        let main = self.metadata.annotations.get(DEFAULT_CONTAINER).map(|name| clean(name));
        let known = |name: &String| self.spec.containers.iter().any(|one| one.name == *name);
        let main = main.filter(known).or_else(|| self.spec.containers.first().map(|one| clean(&one.name)));
        let one = |named: &ContainerWire, statuses: &[ContainerStatus], is_init: bool| {
            let none = ContainerStatus::default();
            let status = statuses.iter().find(|status| status.name == named.name).unwrap_or(&none);
            let (state, since) = status.state.words();
            ContainerDetails {
                name: clean(&named.name),
                is_init,
                image: clean(&named.image),
                ready: status.ready,
                state,
                since,
                restarts: status.restart_count,
                last: status.last_state.terminated.is_some().then(|| status.last_state.words().0),
            }
        };
        let init = self.spec.init_containers.iter();
        let init = init.map(|named| one(named, &self.status.init_container_statuses, true));
        let others = self.spec.containers.iter();
        let others = others.map(|named| one(named, &self.status.container_statuses, false));
        let unmet = self.status.conditions.iter().filter(|condition| condition.status != "True");
        PodDetail {
            containers: init.chain(others).collect(),
            main: main.unwrap_or_default(),
            unmet: unmet
                .map(|one| {
                    let parts = [one.kind.trim(), one.reason.trim(), one.message.trim()];
                    clean(&parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": "))
                })
                .collect(),
            events: Vec::new(),
            no_events: None,
        }
    }
}

fn told(event: &EventWire) -> PodEvent {
    let text = clean(&format!("{}{}", event.reason, event.message()));
    PodEvent { at: event.at(), is_warning: event.is_warning(), text }
}

impl Cluster {
    /// Fetches a pod's containers, unmet conditions and newest Events.
    ///
    /// Fails if the pod was replaced by another with the same name. A failure to list Events is reported in the result
    /// instead.
    pub async fn pod_detail(&self, pod: &PodKey) -> Result<PodDetail, Error> {
        let place = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let ask = ApiRequest::get("read pod", pod.to_string(), place);
        let found: PodWithContainers = self.inner.fetch(&ask).await?;
        if found.metadata.uid != pod.uid {
            let why = "the pod is gone; another one has its name now";
            return Err(Error::new(FailureKind::NotFound, ask.op, &ask.target, why));
        }
        let mut detail = found.detail();
        let place = path(&["api", "v1", "namespaces", &pod.namespace, "events"]);
        let events = ApiRequest::list("list events of the pod", place)
            .query("fieldSelector", &format!("involvedObject.uid={}", pod.uid));
        match self.inner.fetch::<Items<EventWire>>(&events).await {
            Ok(events) => {
                detail.events = events.items.iter().map(told).collect();
                detail.events.sort_by_key(|event| std::cmp::Reverse(event.at));
                detail.events.truncate(EVENTS);
            }
            Err(error) => detail.no_events = Some(error.report().line()),
        }
        Ok(detail)
    }

    /// Sends batches of sanitized log lines to the channel, until the log ends or the receiver is dropped.
    pub async fn pod_log(&self, wish: &LogWish, to: mpsc::Sender<Vec<String>>) -> Result<(), Error> {
        let LogWish { pod, container, previous } = wish;
        let place = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name, "log"]);
        let ask = ApiRequest::get("read the log of", format!("{pod}, container {container}"), place)
            .query("container", container)
            .query("tailLines", PAST);
        let ask = if *previous { ask.query("previous", "true") } else { ask.query("follow", "true") };
        let response = self.inner.in_time(&ask, self.inner.open(&ask)).await?;
        if !response.status().is_success() {
            return self.inner.finish(&ask, response).await.map(drop);
        }
        let mut body = response.into_body();
        let mut lines = LogLines::default();
        while let Some(chunk) = next_chunk(&mut body).await {
            let chunk = chunk.map_err(|error| lost(&ask, &error))?;
            let fresh = lines.take(&chunk);
            if !fresh.is_empty() && to.send(fresh).await.is_err() {
                return Ok(());
            }
        }
        let rest = lines.end();
        if !rest.is_empty() {
            let _ = to.send(rest).await;
        }
        Ok(())
    }
}

/// Splits a byte stream into lines, truncating each to `MAX_LINE_BYTES`.
#[derive(Debug, Default)]
struct LogLines {
    open: Vec<u8>,
}

impl LogLines {
    fn take(&mut self, chunk: &[u8]) -> Vec<String> {
        let mut whole = Vec::new();
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            let (text, ends) = piece.strip_suffix(b"\n").map_or((piece, false), |text| (text, true));
            let room = LONGEST_LINE.saturating_sub(self.open.len());
            self.open.extend_from_slice(text.get(..room).unwrap_or(text));
            if ends {
                whole.push(plain(&std::mem::take(&mut self.open)));
            }
        }
        whole
    }

    fn end(self) -> Vec<String> {
        if self.open.is_empty() { Vec::new() } else { vec![plain(&self.open)] }
    }
}

fn plain(line: &[u8]) -> String {
    clean(&String::from_utf8_lossy(line).replace('\t', "    "))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{answer, cluster, failure, pod};
    use super::*;
    use axum::response::Response;
    use serde_json::json;

    #[test]
    fn lines_are_whole_bounded_and_harmless() {
        let mut lines = LogLines::default();
        assert!(lines.take(b"level=in").is_empty());
        assert_eq!(
            lines.take(b"fo \x1b[31mred\x1b[0m\n\x1b]0;title\x07b\tc\nrest"),
            ["level=info red", "]0;titleb    c"]
        );
        assert_eq!(lines.take(&[b'x'; 10_000]), Vec::<String>::new());
        assert_eq!(lines.take(b"\n").first().map(String::len), Some(LONGEST_LINE));
        assert!(lines.end().is_empty());
    }

    #[tokio::test]
    async fn a_pod_tells_its_containers_its_events_and_what_is_wrong() {
        let (cluster, _) = cluster(|seen| async move {
            if seen.uri.contains("/events") {
                let event = json!({"reason": "BackOff", "message": "again", "type": "Warning", "count": 5});
                return answer(200, &json!({"items": [event]}));
            }
            answer(
                200,
                &json!({
                    "metadata": {"uid": "u1", "annotations": {DEFAULT_CONTAINER: "app"}},
                    "spec": {"initContainers": [{"name": "setup"}], "containers": [{"name": "proxy"}, {"name": "app"}]},
                    "status": {
                        "conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady"}],
                        "containerStatuses": [{"name": "app", "restartCount": 5,
                            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                            "lastState": {"terminated": {"exitCode": 1, "reason": "Error"}}}]
                    }
                }),
            )
        });
        let detail = cluster.pod_detail(&pod("web-1", "u1")).await.unwrap();
        let names: Vec<&str> = detail.containers.iter().map(|one| one.name.as_str()).collect();
        assert_eq!((names, detail.main.as_str()), (vec!["setup", "proxy", "app"], "app"));
        let app = detail.containers.last().unwrap();
        assert_eq!((app.state.as_str(), app.restarts), ("waiting: CrashLoopBackOff", 5));
        assert_eq!(app.last.as_deref(), Some("ended with code 1 (Error)"));
        assert_eq!(detail.unmet, ["Ready: ContainersNotReady"]);
        assert_eq!(detail.events.first().map(|one| one.text.as_str()), Some("BackOff: again (x5)"));
        let other = pod("web-1", "u0");
        let error = cluster.pod_detail(&other).await.unwrap_err();
        assert!(error.report().line().contains("another one has its name now"));
    }

    #[tokio::test]
    async fn a_log_is_followed_and_a_refusal_is_told() {
        let (cluster, journal) = cluster(|seen| async move {
            if seen.uri.contains("previous=true") {
                return failure(400, "BadRequest", "previous terminated container not found");
            }
            Response::new(axum::body::Body::from("one\ntwo\n"))
        });
        let (to, mut from) = mpsc::channel(8);
        let mut wish = LogWish { pod: pod("web-1", "u1"), container: "app".to_owned(), previous: false };
        cluster.pod_log(&wish, to.clone()).await.unwrap();
        assert_eq!(from.recv().await.unwrap(), ["one", "two"]);
        assert!(
            journal
                .all()
                .iter()
                .any(|seen| seen.uri.contains("follow=true&") || seen.uri.ends_with("follow=true"))
        );
        wish.previous = true;
        let error = cluster.pod_log(&wish, to).await.unwrap_err();
        assert!(error.report().line().contains("not found"), "{}", error.report().line());
    }
}

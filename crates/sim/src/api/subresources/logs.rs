//! The `pods/NAME/log` subresource.
//!
//! Logs are not stored. Each line is derived from the container's name and the line's time, so every reader
//! sees the same log. Error messages match those of the kubelet (`validateContainerLogStatus`) and the API
//! server (`LogLocation` in `registry/core/pod/strategy.go`).

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use serde_json::Value;

use crate::api::faults::Connection;
use crate::api::request::{Call, Target};
use crate::api::{Api, response};
use crate::store::clock;
use crate::store::resources::PODS;
use crate::world::fingerprint;
use crate::world::pods::LOG;
use crate::world::read::{annotation, text};
use crate::{JsonExt, Status};

/// The time between log lines, in seconds.
const LINE_INTERVAL_SECS: i64 = 2;
/// The number of lines that survive log rotation.
const MAX_LINES: i64 = 5000;
/// The log lines of containers for which the scenario specifies none.
const DEFAULT_LINES: [&str; 5] = [
    "level=info msg=\"request served\" path=/healthz status=200",
    "level=info msg=\"request served\" path=/api/items status=200",
    "level=info msg=\"request served\" path=/api/items status=201",
    "level=debug msg=\"cache refreshed\"",
    "level=info msg=\"request served\" path=/metrics status=200",
];

/// One execution of a container.
#[derive(Clone, Debug, PartialEq)]
struct ContainerRun {
    container: String,
    started: Timestamp,
    /// The finish time and exit code, or `None` if the container is still running.
    ended: Option<(Timestamp, i64)>,
    custom_lines: Vec<String>,
}

#[derive(Debug, Default)]
struct LogOptions {
    since: Option<Timestamp>,
    tail: Option<i64>,
    timestamps: bool,
    limit: Option<usize>,
}

/// Responds with a container's log, streaming new lines if `follow` is set.
pub(in crate::api) fn handle(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let pod = api.get_target(target)?;
    let container = select_container(&pod, target.name(), call.param("container"))?;
    let node = text(&pod, "/spec/nodeName").to_owned();
    if node.is_empty() {
        return Err(Status::bad_request(format!("pod {} does not have a host assigned", target.name())));
    }

    if !api.options.network.is_reachable(&node) {
        let host = text(&pod, "/status/hostIP");
        let log_path = format!("{}/{}/{container}", target.namespace(), target.name());
        let message = format!(
            "Get \"https://{host}:10250/containerLogs/{log_path}\": dial tcp {host}:10250: connect: no route to host"
        );
        return Err(Status::new(500, "", message));
    }

    let run = select_run(&pod, &container, call.flag("previous"))?;
    let now = api.store.clock().timestamp();
    let options = LogOptions::from_call(call, now)?;
    let (text, next) = run.read_log(now, &options);
    if !call.flag("follow") || run.ended.is_some() {
        return Ok(response::text(200, text));
    }

    let follower =
        Follower { api: api.clone(), target: target.clone(), run, next, timestamps: options.timestamps };
    let later =
        stream::unfold(follower, async |mut follower| follower.next().await.map(|line| (line, follower)));
    let first = stream::iter([Ok::<Bytes, io::Error>(Bytes::from(text))]);
    Ok(response::build(200, "text/plain", Body::from_stream(first.chain(later))))
}

/// Returns the requested container's name, defaulting to the pod's only container.
fn select_container(pod: &Value, name: &str, requested: Option<&str>) -> Result<String, Status> {
    let names = |list: &str| pod["spec"][list].items().iter().map(|c| c["name"].text()).collect::<Vec<_>>();
    let main = names("containers");
    let init = names("initContainers");
    match (requested, main.as_slice()) {
        (Some(wanted), _) if main.contains(&wanted) || init.contains(&wanted) => Ok(wanted.to_owned()),
        (Some(wanted), _) => {
            Err(Status::bad_request(format!("container {wanted} is not valid for pod {name}")))
        }
        (None, &[only]) => Ok(only.to_owned()),
        (None, _) => {
            let main = main.join(" ");
            let mut message =
                format!("a container name must be specified for pod {name}, choose one of: [{main}]");
            if !init.is_empty() {
                message.push_str(&format!(" or one of the init containers: [{}]", init.join(" ")));
            }
            Err(Status::bad_request(message))
        }
    }
}

/// Returns the container's most recent run, or the one before it if `previous` is set.
fn select_run(pod: &Value, container: &str, previous: bool) -> Result<ContainerRun, Status> {
    let name = text(pod, "/metadata/name");
    let statuses = ["containerStatuses", "initContainerStatuses"].map(|list| pod["status"][list].items());
    let status =
        statuses.into_iter().flatten().find(|status| status["name"] == container).unwrap_or(&Value::Null);
    let last = &status["lastState"]["terminated"];
    let state = &status["state"];

    let run = |container_state: &Value| {
        let time = |field: &str| container_state[field].as_str().and_then(clock::parse);
        let started = time("startedAt")?;
        let ended = time("finishedAt").map(|at| (at, container_state["exitCode"].int()));
        let custom_lines = annotation(pod, LOG).lines().map(str::to_owned).collect();
        Some(ContainerRun { container: container.to_owned(), started, ended, custom_lines })
    };
    if previous {
        let message = format!("previous terminated container {container:?} in pod {name:?} not found");
        return run(last).ok_or_else(|| Status::bad_request(message));
    }

    run(&state["running"]).or_else(|| run(&state["terminated"])).or_else(|| run(last)).ok_or_else(|| {
        let reason = state["waiting"]["reason"].as_str().unwrap_or("ContainerCreating");
        Status::bad_request(format!("container {container:?} in pod {name:?} is waiting to start: {reason}"))
    })
}

impl LogOptions {
    fn from_call(call: &Call, now: Timestamp) -> Result<LogOptions, Status> {
        let number = |name: &str| match call.param(name) {
            None => Ok(None),
            Some(text) => match text.parse::<i64>() {
                Ok(number) if number >= 0 => Ok(Some(number)),
                _ => Err(Status::bad_request(format!("{name}: Invalid value: {text:?}: must be 0 or more"))),
            },
        };

        let since = number("sinceSeconds")?.map(|seconds| clock::add_seconds(now, -seconds));
        Ok(LogOptions {
            since: since.or_else(|| call.param("sinceTime").and_then(clock::parse)),
            tail: number("tailLines")?,
            timestamps: call.flag("timestamps"),
            limit: number("limitBytes")?.and_then(|bytes| usize::try_from(bytes).ok()),
        })
    }
}

impl ContainerRun {
    fn line_time(&self, line: i64) -> Timestamp {
        clock::add_seconds(self.started, line * LINE_INTERVAL_SECS)
    }

    /// Returns the log as of `now` and the number of the next line.
    fn read_log(&self, now: Timestamp, options: &LogOptions) -> (String, i64) {
        let until = self.ended.map_or(now, |(at, _)| at);
        let next = until.duration_since(self.started).as_secs().max(0) / LINE_INTERVAL_SECS + 1;
        let mut first = (next - MAX_LINES).max(0);
        if let Some(since) = options.since {
            let before = since.duration_since(self.started).as_secs().max(0);
            first = first.max((before + LINE_INTERVAL_SECS - 1) / LINE_INTERVAL_SECS);
        }
        if let Some(tail) = options.tail {
            first = first.max(next - tail);
        }

        let mut text: String = (first..next).map(|line| self.line(line, next, options.timestamps)).collect();
        if let Some(limit) = options.limit.filter(|limit| *limit < text.len()) {
            text.truncate(text.floor_char_boundary(limit));
        }
        (text, next)
    }

    fn line(&self, line: i64, next: i64, timestamps: bool) -> String {
        let failure = self.ended.filter(|(_, code)| *code != 0 && line == next - 1);
        let count = if self.custom_lines.is_empty() { DEFAULT_LINES.len() } else { self.custom_lines.len() };
        let index = usize::try_from(line).unwrap_or_default();
        let message = match failure {
            Some((_, code)) => format!("level=fatal msg=\"{} ends\" code={code}", self.container),
            None if !self.custom_lines.is_empty() => self.custom_lines[index % count].clone(),
            None if line == 0 => format!("level=info msg=\"{} starts\"", self.container),
            None => {
                let hash = fingerprint(&format!("{}{line}", self.container));
                DEFAULT_LINES[usize::try_from(hash).unwrap_or_default() % count].to_owned()
            }
        };

        if timestamps {
            format!("{} {message}\n", clock::format_micros(self.line_time(line)))
        } else {
            format!("{message}\n")
        }
    }
}

/// The state of a `follow` request.
struct Follower {
    api: Api,
    target: Target,
    run: ContainerRun,
    next: i64,
    timestamps: bool,
}

impl Follower {
    /// Waits for the next line. Returns `None` if the container has ended, the pod is gone or its node is
    /// unreachable.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let due = self.run.line_time(self.next).duration_since(self.api.store.clock().timestamp());
        let mut connection = self.api.faults.connection();
        tokio::select! {
            _ = connection.wait_for(|state| *state == Connection::Down) => {
                return Some(Err(io::ErrorKind::ConnectionReset.into()));
            }
            () = tokio::time::sleep(Duration::try_from(due).unwrap_or_default()) => {}
        }

        let pod = self.api.store.get(&PODS, self.target.namespace(), self.target.name())?;
        let is_same = select_run(&pod, &self.run.container, false).is_ok_and(|run| run == self.run);
        let is_reachable = self.api.options.network.is_reachable(text(&pod, "/spec/nodeName"));
        if !is_same || !is_reachable {
            return None;
        }

        self.next += 1;
        Some(Ok(Bytes::from(self.run.line(self.next - 1, i64::MAX, self.timestamps))))
    }
}

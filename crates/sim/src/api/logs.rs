//! The `pods/NAME/log` subresource.
//!
//! Logs are not stored. Each line is derived from the container's name and the line's time, so every reader sees the
//! same log. Error messages match those of the kubelet (`validateContainerLogStatus`) and the API server (`LogLocation`
//! in `registry/core/pod/strategy.go`).

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use serde_json::Value;

use super::faults::Connection;
use super::request::{Call, Target};
use super::{Api, answer};
use crate::store::resources::PODS;
use crate::store::{Object, Status, clock};
use crate::world::fingerprint;
use crate::world::pods::LOG;

/// The time between log lines, in seconds.
const EVERY: i64 = 2;
/// The number of lines that survive log rotation.
const KEPT: i64 = 5000;
/// The log lines of containers for which the scenario specifies none.
const USUAL: [&str; 5] = [
    "level=info msg=\"request served\" path=/healthz status=200",
    "level=info msg=\"request served\" path=/api/items status=200",
    "level=info msg=\"request served\" path=/api/items status=201",
    "level=debug msg=\"cache refreshed\"",
    "level=info msg=\"request served\" path=/metrics status=200",
];

/// One execution of a container.
#[derive(Clone, Debug, PartialEq)]
struct Run {
    container: String,
    started: Timestamp,
    /// The finish time and exit code, or `None` if the container is still running.
    ended: Option<(Timestamp, i64)>,
    words: Vec<String>,
}

#[derive(Debug, Default)]
struct Wanted {
    since: Option<Timestamp>,
    tail: Option<i64>,
    timestamps: bool,
    limit: Option<usize>,
}

/// Responds with a container's log, streaming new lines if `follow` is set.
pub(super) fn answer(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let pod = read_pod(api, target)?;
    let container = container_of(&pod, target.name(), call.param("container"))?;
    let node = text(&pod, "/spec/nodeName").to_owned();
    if node.is_empty() {
        return Err(Status::bad_request(format!("pod {} does not have a host assigned", target.name())));
    }
    if !api.options.network.reaches(&node) {
        let host = text(&pod, "/status/hostIP");
        let place = format!("{}/{}/{container}", target.namespace(), target.name());
        let why = format!(
            "Get \"https://{host}:10250/containerLogs/{place}\": dial tcp {host}:10250: connect: no route to host"
        );
        return Err(Status::new(500, "", why));
    }
    let run = run_of(&pod, &container, has_flag(call, "previous"))?;
    let now = api.store.clock().timestamp();
    let wanted = Wanted::of(call, now)?;
    let (text, next) = run.written(now, &wanted);
    if !has_flag(call, "follow") || run.ended.is_some() {
        return Ok(answer::text(200, text));
    }
    let follower =
        Follower { api: api.clone(), target: target.clone(), run, next, timestamps: wanted.timestamps };
    let later =
        stream::unfold(follower, async |mut follower| follower.next().await.map(|line| (line, follower)));
    let first = stream::iter([Ok::<Bytes, io::Error>(Bytes::from(text))]);
    Ok(answer::build(200, "text/plain", Body::from_stream(first.chain(later))))
}

fn has_flag(call: &Call, name: &str) -> bool {
    call.has_param(name) && call.flag(name)
}

fn read_pod(api: &Api, target: &Target) -> Result<Object, Status> {
    let found = api.store.get(&PODS, target.namespace(), target.name());
    found.ok_or_else(|| Status::not_found(&PODS, target.name()))
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the requested container's name, defaulting to the pod's only container.
fn container_of(pod: &Value, name: &str, asked: Option<&str>) -> Result<String, Status> {
    let names = |list: &str| -> Vec<String> {
        let all = pod["spec"][list].as_array().into_iter().flatten();
        all.map(|container| text(container, "/name").to_owned()).collect()
    };
    let (main, init) = (names("containers"), names("initContainers"));
    match (asked, main.as_slice()) {
        (Some(asked), _) if main.iter().chain(&init).any(|known| known == asked) => Ok(asked.to_owned()),
        (Some(asked), _) => {
            Err(Status::bad_request(format!("container {asked} is not valid for pod {name}")))
        }
        (None, [only]) => Ok(only.clone()),
        (None, _) => {
            let mut why = format!(
                "a container name must be specified for pod {name}, choose one of: [{}]",
                main.join(" ")
            );
            if !init.is_empty() {
                why.push_str(&format!(" or one of the init containers: [{}]", init.join(" ")));
            }
            Err(Status::bad_request(why))
        }
    }
}

/// Returns the container's most recent run, or the one before it if `previous` is set.
fn run_of(pod: &Value, container: &str, previous: bool) -> Result<Run, Status> {
    let name = text(pod, "/metadata/name");
    let statuses = ["containerStatuses", "initContainerStatuses"];
    let status = statuses
        .iter()
        .flat_map(|list| pod["status"][list].as_array().into_iter().flatten())
        .find(|status| status["name"] == container)
        .cloned()
        .unwrap_or_default();
    let (last, state) = (&status["lastState"]["terminated"], &status["state"]);
    let words = || {
        let given = pod["metadata"]["annotations"][LOG].as_str().unwrap_or_default();
        given.lines().map(str::to_owned).collect()
    };
    let run = |of: &Value| {
        let time = |field: &str| of[field].as_str().and_then(clock::parse);
        let started = time("startedAt")?;
        let ended = time("finishedAt").map(|at| (at, of["exitCode"].as_i64().unwrap_or_default()));
        Some(Run { container: container.to_owned(), started, ended, words: words() })
    };
    if previous {
        return run(last).ok_or_else(|| {
            let why = format!("previous terminated container {container:?} in pod {name:?} not found");
            Status::bad_request(why)
        });
    }
    run(&state["running"]).or_else(|| run(&state["terminated"])).or_else(|| run(last)).ok_or_else(|| {
        let reason = state["waiting"]["reason"].as_str().unwrap_or("ContainerCreating");
        Status::bad_request(format!("container {container:?} in pod {name:?} is waiting to start: {reason}"))
    })
}

impl Wanted {
    fn of(call: &Call, now: Timestamp) -> Result<Wanted, Status> {
        let number = |name: &str| match call.param(name) {
            None => Ok(None),
            Some(text) => match text.parse::<i64>() {
                Ok(number) if number >= 0 => Ok(Some(number)),
                _ => Err(Status::bad_request(format!("{name}: Invalid value: {text:?}: must be 0 or more"))),
            },
        };
        let since = number("sinceSeconds")?.map(|seconds| clock::shifted(now, -seconds));
        Ok(Wanted {
            since: since.or_else(|| call.param("sinceTime").and_then(clock::parse)),
            tail: number("tailLines")?,
            timestamps: has_flag(call, "timestamps"),
            limit: number("limitBytes")?.and_then(|bytes| usize::try_from(bytes).ok()),
        })
    }
}

impl Run {
    fn moment(&self, line: i64) -> Timestamp {
        clock::shifted(self.started, line * EVERY)
    }

    /// Returns the log as of `now` and the number of the next line.
    fn written(&self, now: Timestamp, wanted: &Wanted) -> (String, i64) {
        let until = self.ended.map_or(now, |(at, _)| at);
        let next = until.duration_since(self.started).as_secs().max(0) / EVERY + 1;
        let mut first = (next - KEPT).max(0);
        if let Some(since) = wanted.since {
            let before = since.duration_since(self.started).as_secs().max(0);
            first = first.max((before + EVERY - 1) / EVERY);
        }
        if let Some(tail) = wanted.tail {
            first = first.max(next - tail);
        }
        let mut text: String = (first..next).map(|line| self.line(line, next, wanted.timestamps)).collect();
        if let Some(limit) = wanted.limit.filter(|limit| *limit < text.len()) {
            text.truncate(text.floor_char_boundary(limit));
        }
        (text, next)
    }

    fn line(&self, line: i64, next: i64, timestamps: bool) -> String {
        let failure = self.ended.filter(|(_, code)| *code != 0 && line == next - 1);
        let count = if self.words.is_empty() { USUAL.len() } else { self.words.len() };
        let place = usize::try_from(line).unwrap_or_default();
        let words = match failure {
            Some((_, code)) => format!("level=fatal msg=\"{} ends\" code={code}", self.container),
            None if !self.words.is_empty() => self.words[place % count].clone(),
            None if line == 0 => format!("level=info msg=\"{} starts\"", self.container),
            None => {
                let turn = fingerprint(&format!("{}{line}", self.container));
                USUAL[usize::try_from(turn).unwrap_or_default() % count].to_owned()
            }
        };
        if timestamps {
            format!("{} {words}\n", clock::micros(self.moment(line)))
        } else {
            format!("{words}\n")
        }
    }
}

/// The state of a `follow` request.
struct Follower {
    api: Api,
    target: Target,
    run: Run,
    next: i64,
    timestamps: bool,
}

impl Follower {
    /// Waits for the next line. Returns `None` if the container has ended, the pod is gone or its node is unreachable.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let due = self.run.moment(self.next).duration_since(self.api.store.clock().timestamp());
        let mut connection = self.api.faults.connection();
        tokio::select! {
            _ = connection.wait_for(|state| *state == Connection::Down) => {
                return Some(Err(io::ErrorKind::ConnectionReset.into()));
            }
            () = tokio::time::sleep(Duration::try_from(due).unwrap_or_default()) => {}
        }
        let pod = self.api.store.get(&PODS, self.target.namespace(), self.target.name())?;
        let is_same = run_of(&pod, &self.run.container, false).is_ok_and(|run| run == self.run);
        let is_reached = self.api.options.network.reaches(text(&pod, "/spec/nodeName"));
        if !is_same || !is_reached {
            return None;
        }
        self.next += 1;
        Some(Ok(Bytes::from(self.run.line(self.next - 1, i64::MAX, self.timestamps))))
    }
}

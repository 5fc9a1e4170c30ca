//! List-and-watch loops that produce row changes.
//!
//! A watcher lists once and then watches from that resource version. It resumes after a clean close, and relists if the
//! version has expired (410) or the connection broke. A watch that is idle for longer than the bookmark interval of
//! about a minute is considered dead and is resumed. If watching is forbidden, the watcher polls instead.

use super::ClusterInner;
use super::Feed;
use super::answer::{lost, next_chunk};
use super::fault::{self, ApiStatus};
use super::list::ListStart;
use super::request::ApiRequest;
use super::rows::Wire;
use crate::backend::backoff::Backoff;
use crate::backend::error::Error;
use crate::domain::feed::Delta;
use crate::domain::report::FailureKind;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

/// The timeout for the response headers of a watch.
const HEAD: Duration = Duration::from_secs(15);
/// The polling interval if watching is forbidden.
const POLL: Duration = Duration::from_secs(5);
const BRISK_POLL: Duration = Duration::from_secs(2);
/// How long to poll before trying to watch again.
const POLLED: Duration = Duration::from_mins(1);
/// The maximum size of a watch event, far above etcd's limit for an object.
const LONGEST: usize = 64 << 20;
const QUEUE: usize = 256;
const BACKOFF: Backoff =
    Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(15), min_factor: 0.75 };

/// The objects to list and watch, and the timing of the watch.
#[derive(Debug, Clone)]
pub(super) struct ListScope {
    /// The operation name for list errors, such as `list nodes`.
    pub list: &'static str,
    /// The operation name for watch errors, such as `watch nodes`.
    pub watch: &'static str,
    pub path: String,
    /// The field selector, or empty for none.
    pub fields: String,
    /// The label selector, or empty for none.
    pub labels: &'static str,
    /// How long the server keeps each watch open (`timeoutSeconds`).
    pub span: Duration,
    /// How long a watch may be idle before it is reopened.
    pub silence: Duration,
    pub poll: Duration,
}

impl ListScope {
    /// Creates a scope for a long-running watch, which is renewed every few minutes and considered dead if it misses a
    /// bookmark.
    pub(super) fn long(list: &'static str, watch: &'static str, path: String) -> Self {
        let (span, silence) = (Duration::from_secs(270), Duration::from_secs(75));
        Self { list, watch, path, fields: String::new(), labels: "", span, silence, poll: POLL }
    }

    /// Shortens the timeouts for callers that wait on changes, so that a dead connection is detected within seconds.
    pub(super) fn brisk(mut self) -> Self {
        (self.span, self.silence) = (Duration::from_secs(20), Duration::from_secs(25));
        self.poll = BRISK_POLL;
        self
    }

    /// Sets the field selector.
    pub(super) fn fields(mut self, fields: String) -> Self {
        self.fields = fields;
        self
    }

    /// Sets the label selector.
    pub(super) fn labels(mut self, labels: &'static str) -> Self {
        self.labels = labels;
        self
    }

    /// Adds the scope's selectors to a request.
    pub(super) fn selected(&self, ask: ApiRequest) -> ApiRequest {
        let ask = if self.fields.is_empty() { ask } else { ask.query("fieldSelector", &self.fields) };
        if self.labels.is_empty() { ask } else { ask.query("labelSelector", self.labels) }
    }
}

#[derive(Deserialize)]
struct EventKind<'a> {
    #[serde(borrow, default)]
    r#type: std::borrow::Cow<'a, str>,
}

#[derive(Deserialize)]
struct WatchFrame<T> {
    object: T,
}

/// Spawns a watcher for `scope`, starting from the given list if there is one. It stops when the stream is dropped.
pub(super) fn feed<W: Wire>(
    inner: &Arc<ClusterInner>,
    scope: ListScope,
    start: Option<ListStart<W>>,
) -> Feed<W::Row> {
    let (to, from) = mpsc::channel(QUEUE);
    let (inner, calls) = (inner.clone(), inner.routes.calls());
    let follower = Follower::<W> { inner, scope, to: to.clone(), calls, retries: 0, is_relisted: false };
    tokio::spawn(async move {
        tokio::select! {
            () = to.closed() => {}
            () = follower.run(start) => {}
        }
    });
    Box::pin(ReceiverStream::new(from))
}

/// How to continue after a watch ends without an error.
enum End {
    /// The watch was closed or idle for too long. Resume from the last resource version.
    Resume,
    /// The resource version has expired. List again.
    Relist,
}

struct Follower<W: Wire> {
    inner: Arc<ClusterInner>,
    scope: ListScope,
    to: mpsc::Sender<Result<Delta<W::Row>, Error>>,
    calls: watch::Receiver<u64>,
    retries: u32,
    /// Whether the last watch ended in a relist and no progress has been made since.
    is_relisted: bool,
}

impl<W: Wire> Follower<W> {
    /// Lists and watches until the future is dropped.
    async fn run(mut self, start: Option<ListStart<W>>) {
        if let Some((rows, version)) = start {
            self.say(Ok(Delta::Reset(rows))).await;
            self.follow(version).await;
        }
        loop {
            match self.inner.list::<W>(&self.scope).await {
                Ok((rows, version)) => {
                    self.say(Ok(Delta::Reset(rows))).await;
                    self.follow(version).await;
                }
                Err(error) => self.failed(error).await,
            }
        }
    }

    /// Watches from `version`, resuming as needed, until a relist is required.
    async fn follow(&mut self, mut version: String) {
        loop {
            let begun = Instant::now();
            match self.watch(&mut version).await {
                Ok(End::Relist) => {
                    // Back off if the server keeps rejecting the version of its own fresh list.
                    if std::mem::replace(&mut self.is_relisted, true) {
                        self.pause().await;
                    }
                    return;
                }
                Ok(End::Resume) if begun.elapsed() > Duration::from_secs(1) => self.is_well(),
                Ok(End::Resume) => self.pause().await,
                Err(error) if error.kind == FailureKind::Forbidden => {
                    let error = error.because("listing every few seconds takes its place");
                    self.say(Err(Error { is_polling: true, ..error })).await;
                    self.poll().await;
                    return;
                }
                // Relist after an error. The next server may have a different history (it lags, or its data was
                // restored), so the old resource version cannot be trusted.
                Err(error) => {
                    self.failed(error).await;
                    return;
                }
            }
        }
    }

    fn is_well(&mut self) {
        self.retries = 0;
        self.is_relisted = false;
    }

    async fn poll(&mut self) {
        let begun = Instant::now();
        while begun.elapsed() < POLLED {
            tokio::time::sleep(self.scope.poll).await;
            match self.inner.list::<W>(&self.scope).await {
                Ok((rows, _)) => self.say(Ok(Delta::Reset(rows))).await,
                Err(error) => self.failed(error).await,
            }
        }
    }

    async fn watch(&mut self, version: &mut String) -> Result<End, Error> {
        let ask = self
            .scope
            .selected(ApiRequest::get(self.scope.watch, "", self.scope.path.clone()))
            .query("watch", "true")
            .query("allowWatchBookmarks", "true")
            .query("timeoutSeconds", &self.scope.span.as_secs().to_string())
            .query("resourceVersion", version)
            .within(HEAD);
        let opened = async {
            let response = self.inner.open(&ask).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            Err(self.inner.finish(&ask, response).await.err().unwrap_or_else(|| {
                Error::new(FailureKind::Unexpected, ask.op, "", "neither an answer nor a failure")
            }))
        };
        let response = match self.inner.in_time(&ask, opened).await {
            Err(error) if error.kind == FailureKind::Gone => return Ok(End::Relist),
            other => other?,
        };
        let mut body = response.into_body();
        let mut lines = BodyLines::default();
        loop {
            let chunk = tokio::select! {
                chunk = tokio::time::timeout(self.scope.silence, next_chunk(&mut body)) => chunk,
                () = called(&mut self.calls) => return Ok(End::Resume),
            };
            let Ok(chunk) = chunk else {
                tracing::debug!(op = self.scope.watch, "a silent watch is opened again");
                return Ok(End::Resume);
            };
            let Some(chunk) = chunk else { return Ok(End::Resume) };
            lines.push(&chunk.map_err(|error| lost(&ask, &error))?);
            while let Some(line) = lines.next() {
                if let Some(end) = self.line(&ask, &line, version).await? {
                    return Ok(end);
                }
            }
            if lines.waiting() > LONGEST {
                return Err(Error::new(
                    FailureKind::Unexpected,
                    ask.op,
                    "",
                    "a line of the watch is too long",
                ));
            }
        }
    }

    async fn line(
        &mut self,
        ask: &ApiRequest,
        line: &[u8],
        version: &mut String,
    ) -> Result<Option<End>, Error> {
        let unreadable = |error: serde_json::Error| {
            Error::new(FailureKind::Unexpected, ask.op, "", "the watch cannot be read")
                .because(error.to_string())
        };
        let kind: EventKind<'_> = serde_json::from_slice(line).map_err(unreadable)?;
        if kind.r#type == "ERROR" {
            let status: ApiStatus =
                serde_json::from_slice::<WatchFrame<ApiStatus>>(line).map_err(unreadable)?.object;
            let error = fault::said(ask, &status, None, &self.inner.who);
            return if error.kind == FailureKind::Gone { Ok(Some(End::Relist)) } else { Err(error) };
        }
        let object: W = serde_json::from_slice::<WatchFrame<W>>(line).map_err(unreadable)?.object;
        if !object.version().is_empty() {
            object.version().clone_into(version);
        }
        self.is_well();
        let delta: fn(W::Row) -> Delta<W::Row> = match &*kind.r#type {
            "ADDED" | "MODIFIED" => Delta::Upsert,
            "DELETED" => Delta::Remove,
            _ => return Ok(None),
        };
        if let Some(row) = object.row() {
            self.say(Ok(delta(row))).await;
        }
        Ok(None)
    }

    async fn failed(&mut self, error: Error) {
        let asked = error.retry_after;
        self.say(Err(error)).await;
        match asked {
            Some(wait) => tokio::time::sleep(wait.min(Duration::from_mins(1))).await,
            None => self.pause().await,
        }
    }

    async fn pause(&mut self) {
        let pause = BACKOFF.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = called(&mut self.calls) => {}
        }
    }

    async fn say(&self, word: Result<Delta<W::Row>, Error>) {
        // If the receiver was dropped, `closed` ends this task.
        let _ = self.to.send(word).await;
    }
}

async fn called(calls: &mut watch::Receiver<u64>) {
    if calls.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Splits the chunks of a response body into lines.
#[derive(Default)]
struct BodyLines {
    bytes: Vec<u8>,
    /// The bytes before this index contain no newline.
    seen: usize,
}

impl BodyLines {
    fn push(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
    }

    fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            let Some(at) = self.bytes[self.seen..].iter().position(|byte| *byte == b'\n') else {
                self.seen = self.bytes.len();
                return None;
            };
            let rest = self.bytes.split_off(self.seen + at + 1);
            let line = std::mem::replace(&mut self.bytes, rest);
            self.seen = 0;
            if !line.trim_ascii().is_empty() {
                return Some(line);
            }
        }
    }

    fn waiting(&self) -> usize {
        self.bytes.len()
    }
}

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;

//! Lists and watches, folded into rows: list once, follow from there, resume where the server closed a watch in good
//! order, list again when it has forgotten that place (410) or the connection broke.
//!
//! A watch that says nothing for longer than its server would stay silent (bookmarks come about once a minute) is taken
//! for dead and resumed. Where watching is forbidden, listing every few seconds takes its place.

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

const HEAD: Duration = Duration::from_secs(15);
/// How often is listed where watching is forbidden; the same where somebody waits for changes.
const POLL: Duration = Duration::from_secs(5);
const BRISK_POLL: Duration = Duration::from_secs(2);
const POLLED: Duration = Duration::from_mins(1);
/// No single object is larger (etcd's own limit is far below).
const LONGEST: usize = 64 << 20;
const QUEUE: usize = 256;
const BACKOFF: Backoff =
    Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(15), min_factor: 0.75 };

#[derive(Debug, Clone)]
pub(super) struct ListScope {
    /// What it is in words: `list nodes`, `watch nodes`.
    pub list: &'static str,
    /// See `list`.
    pub watch: &'static str,
    pub path: String,
    /// `fieldSelector`; empty = none.
    pub fields: String,
    /// `labelSelector`; empty = none.
    pub labels: &'static str,
    pub span: Duration,
    pub silence: Duration,
    pub poll: Duration,
}

impl ListScope {
    /// A scope that lives as long as the program: a watch of some minutes, dead when it misses a bookmark.
    pub(super) fn long(list: &'static str, watch: &'static str, path: String) -> Self {
        let (span, silence) = (Duration::from_secs(270), Duration::from_secs(75));
        Self { list, watch, path, fields: String::new(), labels: "", span, silence, poll: POLL }
    }

    /// A scope in which somebody waits for changes: short watches, so that a dead connection shows within seconds.
    pub(super) fn brisk(mut self) -> Self {
        (self.span, self.silence) = (Duration::from_secs(20), Duration::from_secs(25));
        self.poll = BRISK_POLL;
        self
    }

    pub(super) fn fields(mut self, fields: String) -> Self {
        self.fields = fields;
        self
    }

    pub(super) fn labels(mut self, labels: &'static str) -> Self {
        self.labels = labels;
        self
    }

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

/// Why a watch came to its end without an error.
enum End {
    /// The server closed it, or it was silent for too long: resume from the last version.
    Resume,
    /// The server does not remember the version: list again.
    Relist,
}

struct Follower<W: Wire> {
    inner: Arc<ClusterInner>,
    scope: ListScope,
    to: mpsc::Sender<Result<Delta<W::Row>, Error>>,
    calls: watch::Receiver<u64>,
    retries: u32,
    /// The last watch could not go on, and nothing was seen since.
    is_relisted: bool,
}

impl<W: Wire> Follower<W> {
    /// Ends only by being dropped.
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

    async fn follow(&mut self, mut version: String) {
        loop {
            let begun = Instant::now();
            match self.watch(&mut version).await {
                Ok(End::Relist) => {
                    // a server that calls its own fresh list too old is not asked again at once for ever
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
                // the server that answers next may know another past (another API server behind, or restored data): a
                // place in the old one proves nothing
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
        // a reader that is gone ends this task through `closed`
        let _ = self.to.send(word).await;
    }
}

async fn called(calls: &mut watch::Receiver<u64>) {
    if calls.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Pieces of a body, cut into lines.
#[derive(Default)]
struct BodyLines {
    bytes: Vec<u8>,
    /// Bytes before this index hold no line break.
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

//! List-and-watch loops that produce row changes.
//!
//! A watcher lists once and then watches from that resource version. It resumes after a clean close or a 429,
//! and relists if the version has expired (410) or the connection broke.
//!
//! A watch that is idle for longer than the bookmark interval of
//! about a minute is considered dead and is resumed. If watching is forbidden, the watcher polls instead.

mod reopener;

pub(in crate::kube) use reopener::Reopener;

use super::api_error::{self, ApiStatus};
use super::list::ListSnapshot;
use super::request::ApiRequest;
use super::transport::{connection_lost_error, next_chunk};
use crate::backoff::Backoff;
use crate::kube::ClusterInner;
use crate::kube::WatchStream;
use crate::kube::rows::Wire;
use crate::{Error, Result};
use pitstop_domain::{Delta, FailureKind};
use reopener::ReopenRequests;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

/// The timeout for the response headers of a watch.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// The polling interval if watching is forbidden.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long to poll before trying to watch again.
const POLL_DURATION: Duration = Duration::from_mins(1);
/// The maximum size of a watch event, far above etcd's limit for an object.
const MAX_EVENT_BYTES: usize = 64 << 20;
const CHANNEL_CAPACITY: usize = 256;
const BACKOFF: Backoff =
    Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(15), min_factor: 0.75 };

/// The objects to list and watch, and the timing of the watch.
#[derive(Debug, Clone)]
pub(in crate::kube) struct ListScope {
    /// The operation name for list errors, such as `list nodes`.
    pub list_op: &'static str,
    /// The operation name for watch errors, such as `watch nodes`.
    pub watch_op: &'static str,
    pub path: String,
    /// The field selector, or empty for none.
    pub field_selector: String,
    /// The label selector, or empty for none.
    pub label_selector: &'static str,
    /// How long the server keeps each watch open (`timeoutSeconds`).
    pub watch_timeout: Duration,
    /// How long a watch may be idle before it is reopened.
    pub idle_timeout: Duration,
    pub poll_interval: Duration,
}

impl ListScope {
    /// Creates a scope for a long-running watch, which is renewed every few minutes and considered dead if it
    /// misses a bookmark.
    pub(in crate::kube) fn new(list_op: &'static str, watch_op: &'static str, path: String) -> Self {
        Self {
            list_op,
            watch_op,
            path,
            field_selector: String::new(),
            label_selector: "",
            watch_timeout: Duration::from_secs(270),
            idle_timeout: Duration::from_secs(75),
            poll_interval: POLL_INTERVAL,
        }
    }

    /// Shortens the timeouts for callers that wait on changes, so that a dead connection is detected within
    /// seconds.
    pub(in crate::kube) fn with_short_timeouts(mut self) -> Self {
        self.watch_timeout = Duration::from_secs(20);
        self.idle_timeout = Duration::from_secs(25);
        self.poll_interval = FAST_POLL_INTERVAL;
        self
    }

    /// Sets the field selector.
    pub(in crate::kube) fn fields(self, field_selector: String) -> Self {
        Self { field_selector, ..self }
    }

    /// Sets the label selector.
    pub(in crate::kube) fn labels(self, label_selector: &'static str) -> Self {
        Self { label_selector, ..self }
    }

    /// Adds the scope's selectors to a request.
    pub(super) fn apply_selectors(&self, request: ApiRequest) -> ApiRequest {
        let request = request.query_if_set("fieldSelector", &self.field_selector);
        request.query_if_set("labelSelector", self.label_selector)
    }
}

#[derive(Deserialize)]
struct WatchEventType<'a> {
    #[serde(borrow, default)]
    r#type: std::borrow::Cow<'a, str>,
}

#[derive(Deserialize)]
struct WatchEvent<T> {
    object: T,
}

/// Spawns a watcher for `scope`, starting from the given list if there is one. It stops when the stream is
/// dropped.
pub(in crate::kube) fn spawn_watcher<W: Wire>(
    inner: &Arc<ClusterInner>,
    scope: ListScope,
    start: Option<ListSnapshot<W>>,
) -> WatchStream<W::Row> {
    spawn::<W>(inner, scope, start.map(|(rows, version)| (Some(rows), version)), Reopener::new().1)
}

/// Spawns a watcher for the changes after `version`, for a caller that has the list and must know when it is current.
pub(in crate::kube) fn spawn_reopenable<W: Wire>(
    inner: &Arc<ClusterInner>,
    scope: ListScope,
    version: String,
) -> (WatchStream<W::Row>, Reopener) {
    let (reopener, requests) = Reopener::new();
    (spawn::<W>(inner, scope, Some((None, version)), requests), reopener)
}

/// The rows to report first, if any, and the resource version to watch from.
type Start<W> = (Option<Vec<<W as Wire>::Row>>, String);

fn spawn<W: Wire>(
    inner: &Arc<ClusterInner>,
    scope: ListScope,
    start: Option<Start<W>>,
    reopening: ReopenRequests,
) -> WatchStream<W::Row> {
    let (tx, rx) = mpsc::channel(CHANNEL_CAPACITY);
    let (inner, restarts) = (inner.clone(), inner.routes.subscribe_restarts());
    let watcher = Watcher::<W> {
        inner,
        scope,
        tx: tx.clone(),
        restarts,
        reopening,
        retries: 0,
        has_relisted: false,
        throttled_since: None,
        needs_reset: false,
    };

    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = tx.closed() => {}
            () = watcher.run(start) => {}
        }
    });
    Box::pin(ReceiverStream::new(rx))
}

/// How to continue after a watch ends without an error.
enum WatchEnd {
    /// The watch was closed or idle for too long. Resume from the last resource version.
    Resume,
    /// The receiver has requested a new connection. Resume at once.
    Reopen,
    /// The resource version has expired. List again.
    Relist,
}

struct Watcher<W: Wire> {
    inner: Arc<ClusterInner>,
    scope: ListScope,
    tx: mpsc::Sender<Result<Delta<W::Row>>>,
    restarts: watch::Receiver<u64>,
    reopening: ReopenRequests,
    retries: u32,
    /// Whether the last watch ended in a relist and no progress has been made since.
    has_relisted: bool,
    /// When the server first throttled the watch, if no progress has been made since.
    throttled_since: Option<Instant>,
    /// Whether the throttling was reported as an error, after which the receiver expects a new list.
    needs_reset: bool,
}

impl<W: Wire> Watcher<W> {
    /// Lists and watches until the future is dropped.
    async fn run(mut self, start: Option<Start<W>>) {
        if let Some((rows, version)) = start {
            if let Some(rows) = rows {
                self.emit(Ok(Delta::Reset(rows))).await;
            }
            self.follow(version).await;
        }
        loop {
            match self.inner.list::<W>(&self.scope).await {
                Ok((rows, version)) => {
                    self.emit(Ok(Delta::Reset(rows))).await;
                    self.follow(version).await;
                }
                Err(error) => self.handle_error(error).await,
            }
        }
    }

    /// Watches from `version`, resuming as needed, until a relist is required.
    async fn follow(&mut self, mut version: String) {
        self.throttled_since = None;
        self.needs_reset = false;
        loop {
            let started = Instant::now();
            match self.watch(&mut version).await {
                Ok(WatchEnd::Reopen) => {}
                Ok(WatchEnd::Relist) => {
                    self.reopening.withdraw();
                    // Back off if the server keeps rejecting the version of its own fresh list.
                    if std::mem::replace(&mut self.has_relisted, true) {
                        self.back_off().await;
                    }
                    return;
                }
                Ok(WatchEnd::Resume) if started.elapsed() > Duration::from_secs(1) => self.reset_backoff(),
                Ok(WatchEnd::Resume) => self.back_off().await,
                Err(error) if error.kind == FailureKind::Forbidden => {
                    let error = error.because("falling back to polling");
                    self.emit(Err(Error { is_polling: true, ..error })).await;
                    self.poll().await;
                    return;
                }
                Err(error) if error.kind == FailureKind::Throttled => self.handle_throttling(error).await,
                // Relist after an error. The next server may have a different history (it lags, or its data
                // was restored), so the old resource version cannot be trusted.
                Err(error) => {
                    self.handle_error(error).await;
                    return;
                }
            }
        }
    }

    fn reset_backoff(&mut self) {
        self.retries = 0;
        self.has_relisted = false;
        self.throttled_since = None;
    }

    async fn poll(&mut self) {
        let started = Instant::now();
        while started.elapsed() < POLL_DURATION {
            tokio::time::sleep(self.scope.poll_interval).await;
            match self.inner.list::<W>(&self.scope).await {
                Ok((rows, _)) => self.emit(Ok(Delta::Reset(rows))).await,
                Err(error) => self.handle_error(error).await,
            }
        }
    }

    async fn watch(&mut self, version: &mut String) -> Result<WatchEnd> {
        let request = self
            .scope
            .apply_selectors(ApiRequest::get(self.scope.watch_op, "", self.scope.path.clone()))
            .query("watch", "true")
            .query("allowWatchBookmarks", "true")
            .query("timeoutSeconds", &self.scope.watch_timeout.as_secs().to_string())
            .query("resourceVersion", version)
            .with_fixed_timeout(OPEN_TIMEOUT);

        let sent = self.reopening.begin();
        let opened = async {
            let response = self.inner.send_request(&request).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            Err(self.inner.read_error(&request, response).await)
        };

        let response = match self.inner.with_timeout(&request, opened).await {
            Err(error) if error.kind == FailureKind::Gone => return Ok(WatchEnd::Relist),
            other => other?,
        };

        if self.needs_reset {
            return Ok(WatchEnd::Relist);
        }

        // After a switch to another connection, the watch is about to be opened once more.
        if !self.restarts.has_changed().unwrap_or(false) {
            self.reopening.confirm(sent);
        }
        let mut body = response.into_body();
        let mut lines = LineBuffer::default();
        loop {
            let chunk = tokio::select! {
                biased;
                () = wait_for_restart(&mut self.restarts) => return Ok(WatchEnd::Resume),
                () = self.reopening.next() => return Ok(WatchEnd::Reopen),
                chunk = tokio::time::timeout(self.scope.idle_timeout, next_chunk(&mut body)) => chunk,
            };
            let chunk =
                chunk.inspect_err(|_| tracing::debug!(op = self.scope.watch_op, "reopening an idle watch"));
            let Ok(Some(chunk)) = chunk else { return Ok(WatchEnd::Resume) };
            lines.push(&chunk.map_err(|error| connection_lost_error(&request, &error))?);

            while let Some(line) = lines.next_line() {
                if let Some(end) = self.handle_event(&request, &line, version).await? {
                    return Ok(end);
                }
            }
            if lines.buffered_len() > MAX_EVENT_BYTES {
                return Err(request.unexpected("watch event too large"));
            }
        }
    }

    async fn handle_event(
        &mut self,
        request: &ApiRequest,
        line: &[u8],
        version: &mut String,
    ) -> Result<Option<WatchEnd>> {
        let decode_error =
            |error: serde_json::Error| request.unexpected("invalid watch event").because(error);
        let kind: WatchEventType<'_> = serde_json::from_slice(line).map_err(decode_error)?;
        if kind.r#type == "ERROR" {
            let status: ApiStatus =
                serde_json::from_slice::<WatchEvent<ApiStatus>>(line).map_err(decode_error)?.object;
            let error = api_error::from_status(request, &status, None, &self.inner.identity);
            return if error.kind == FailureKind::Gone { Ok(Some(WatchEnd::Relist)) } else { Err(error) };
        }

        let object: W = serde_json::from_slice::<WatchEvent<W>>(line).map_err(decode_error)?.object;
        if !object.resource_version().is_empty() {
            object.resource_version().clone_into(version);
        }
        self.reset_backoff();

        let delta: fn(W::Row) -> Delta<W::Row> = match &*kind.r#type {
            "ADDED" | "MODIFIED" => Delta::Upsert,
            "DELETED" => Delta::Remove,
            _ => return Ok(None),
        };
        if let Some(row) = object.into_row() {
            self.emit(Ok(delta(row))).await;
        }
        Ok(None)
    }

    async fn handle_error(&mut self, error: Error) {
        let retry_after = error.retry_after;
        self.emit(Err(error)).await;
        self.wait_before_retry(retry_after).await;
    }

    /// Waits to resume a throttled watch. The rows are reported as stale after as long as a dead watch could
    /// go unnoticed.
    async fn handle_throttling(&mut self, error: Error) {
        let throttled_for = self.throttled_since.get_or_insert_with(Instant::now).elapsed();
        self.needs_reset |= throttled_for + error.retry_after.unwrap_or_default() > self.scope.idle_timeout;
        if self.needs_reset {
            self.handle_error(error).await;
        } else {
            self.wait_before_retry(error.retry_after).await;
        }
    }

    async fn wait_before_retry(&mut self, retry_after: Option<Duration>) {
        match retry_after {
            Some(wait) => tokio::time::sleep(wait.min(Duration::from_mins(1))).await,
            None => self.back_off().await,
        }
    }

    async fn back_off(&mut self) {
        let delay = BACKOFF.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        tokio::select! {
            biased;
            () = wait_for_restart(&mut self.restarts) => {}
            () = tokio::time::sleep(delay) => {}
        }
    }

    async fn emit(&self, item: Result<Delta<W::Row>>) {
        // If the receiver was dropped, `closed` ends this task.
        let _ = self.tx.send(item).await;
    }
}

async fn wait_for_restart(restarts: &mut watch::Receiver<u64>) {
    if restarts.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Splits the chunks of a response body into lines.
#[derive(Default)]
struct LineBuffer {
    bytes: Vec<u8>,
    /// The bytes before this index contain no newline.
    scanned: usize,
}

impl LineBuffer {
    fn push(&mut self, chunk: &[u8]) {
        self.bytes.extend_from_slice(chunk);
    }

    fn next_line(&mut self) -> Option<Vec<u8>> {
        loop {
            let Some(offset) = self.bytes[self.scanned..].iter().position(|byte| *byte == b'\n') else {
                self.scanned = self.bytes.len();
                return None;
            };
            let rest = self.bytes.split_off(self.scanned + offset + 1);
            let line = std::mem::replace(&mut self.bytes, rest);
            self.scanned = 0;
            if !line.trim_ascii().is_empty() {
                return Some(line);
            }
        }
    }

    fn buffered_len(&self) -> usize {
        self.bytes.len()
    }
}

#[cfg(test)]
mod tests;

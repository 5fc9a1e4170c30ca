//! Pipelined pagination of list requests. Each page is requested as soon as its continue token arrives, and
//! is parsed while later pages download.

use super::body::BodyReader;
use super::request::ApiRequest;
use super::splitter::ListSplitter;
use super::transport::ApiResponse;
use super::transport::decode_error;
use super::watch::ListScope;
use crate::kube::ClusterInner;
use crate::kube::rows::{PageMeta, ParsedPage, Wire};
use crate::{Error, Result};
use parking_lot::Mutex;
use pitstop_domain::FailureKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

/// The number of objects per page, unless the server is far away.
pub(in crate::kube) const PAGE_SIZE: usize = 500;
/// If the first page takes this long, the others are larger, because each costs a round trip.
const SLOW_PAGE: Duration = Duration::from_millis(150);
const LARGE_PAGE_BYTES: usize = 12 << 20;
const MAX_PAGE_SIZE: usize = 8_000;
/// The number of pages requested ahead of the one that is being read. Each is in memory as JSON until it is
/// parsed.
const MAX_PREFETCH: usize = 1;
/// How much of an unpaginated list is parsed at a time.
const SPLIT_BYTES: usize = 256 << 10;

/// The rows of a list and the resource version to start watching from.
pub(super) type ListSnapshot<W> = (Vec<<W as Wire>::Row>, String);
type PendingPage<W> = AbortOnDropHandle<Result<ParsedPage<<W as Wire>::Row>>>;

/// Delivers a page's continue token as soon as it appears in the partial response.
///
/// The absence of a token is only reported once the page is parsed, because an error response that will be
/// retried has none either.
#[derive(Debug, Clone)]
pub(super) struct ContinueTokenSender(Arc<Mutex<Option<oneshot::Sender<String>>>>);

impl ContinueTokenSender {
    /// Sends the continue token if `prefix`, the bytes received so far, contains one.
    pub fn scan(&self, prefix: &[u8]) {
        let is_waiting = self.0.lock().is_some();
        let parse_meta = || PageMeta::peek(prefix).filter(|meta| !meta.r#continue.is_empty());
        if let Some(meta) = is_waiting.then(parse_meta).flatten() {
            self.send(meta.r#continue);
        }
    }

    fn send(&self, token: String) {
        if let Some(tx) = self.0.lock().take() {
            // The receiver may have been dropped.
            let _ = tx.send(token);
        }
    }
}

impl ClusterInner {
    /// Lists all objects in `scope`, and returns their rows with the list's resource version.
    pub(in crate::kube) async fn list<W: Wire>(
        self: &Arc<Self>,
        scope: &ListScope,
    ) -> Result<ListSnapshot<W>> {
        let (mut rows, version): ListSnapshot<W> = self.list_into::<W, _>(scope).await?;
        rows.shrink_to_fit();
        Ok((rows, version))
    }

    /// Lists all objects in `scope` into a collection, adding each page while later ones download.
    pub(in crate::kube) async fn list_into<W: Wire, Rows: Default + Extend<W::Row> + Send>(
        self: &Arc<Self>,
        scope: &ListScope,
    ) -> Result<(Rows, String)> {
        let request = scope.apply_selectors(ApiRequest::list(scope.list_op, scope.path.clone()));
        match self.fetch_pages::<W, Rows>(request.clone()).await {
            // The continue token expired, so list again without pagination.
            Err(error) if error.kind == FailureKind::Gone => {
                let request = request.unpaginated();
                self.with_total_timeout(&request, Box::pin(self.fetch_unpaginated::<W, Rows>(&request))).await
            }
            other => other,
        }
    }

    /// Fetches a list in one response, parsing it while it downloads.
    async fn fetch_unpaginated<W: Wire, Rows: Default + Extend<W::Row>>(
        &self,
        request: &ApiRequest,
    ) -> Result<(Rows, String)> {
        let parse = |page: &[u8]| W::parse_page(page).map_err(|error| decode_error(request, &error));
        let mut rows = Rows::default();
        let mut splitter = ListSplitter::default();
        let mut reader = BodyReader::new(self.open(request).await?);
        while self.with_timeout(request, reader.advance(request)).await? {
            while let Some(page) = splitter.next_page(reader.buffer(), SPLIT_BYTES) {
                rows.extend(parse(&page)?.0);
            }
        }
        let (rest, meta) = parse(reader.buffer())?;
        rows.extend(rest);
        Ok((rows, meta.resource_version))
    }

    /// Fetches all pages. No task is spawned for the common case of a single page.
    async fn fetch_pages<W: Wire, Rows: Default + Extend<W::Row>>(
        self: &Arc<Self>,
        request: ApiRequest,
    ) -> Result<(Rows, String)> {
        let mut rows = Rows::default();
        let op = request.op;
        let first = request.clone().query("limit", &PAGE_SIZE.to_string());
        let response = self.execute(&first).await?;
        let (mut page, mut meta) =
            W::parse_page(&response.body).map_err(|error| decode_error(&first, &error))?;
        let later = request.query("limit", &later_page_size(&response).to_string());
        drop(response);

        let (tx, mut pending) = mpsc::channel(MAX_PREFETCH);
        let prefetch = self.clone().prefetch_pages::<W>(later, meta.r#continue.clone(), tx);
        let _prefetch = (!meta.r#continue.is_empty()).then(|| AbortOnDropHandle::new(tokio::spawn(prefetch)));

        loop {
            if let Some(watched) = self.cache.watched_pods.get() {
                W::reuse_unchanged(&mut page, &watched);
            }
            // The list only ends at a page without a continue token.
            if meta.r#continue.is_empty() {
                rows.extend(page);
                return Ok((rows, meta.resource_version));
            }
            self.cache.has_paginated.cancel();
            let next = pending.recv().await.ok_or_else(|| page_task_error(op, "a page is missing"))?;
            rows.extend(page);
            (page, meta) = next.await.map_err(|error| page_task_error(op, error))??;
        }
    }

    async fn prefetch_pages<W: Wire>(
        self: Arc<Self>,
        later: ApiRequest,
        mut token: String,
        pending: mpsc::Sender<PendingPage<W>>,
    ) {
        while !token.is_empty()
            && let Ok(slot) = pending.reserve().await
        {
            let (tx, rx) = oneshot::channel();
            let mut request = later.clone().query("continue", &token);
            request.continue_sender = Some(ContinueTokenSender(Arc::new(Mutex::new(Some(tx)))));
            slot.send(AbortOnDropHandle::new(tokio::spawn(self.clone().fetch_page::<W>(request))));
            token = rx.await.unwrap_or_default();
        }
    }

    async fn fetch_page<W: Wire>(self: Arc<Self>, request: ApiRequest) -> Result<ParsedPage<W::Row>> {
        let body = self.execute(&request).await?.body;
        let op = request.op;
        let next = request.continue_sender.clone();
        let parse = move || W::parse_page(&body).map_err(|error| decode_error(&request, &error));
        let page = crate::entropy::blocking(parse).await.map_err(|error| page_task_error(op, error))??;
        if let Some(next) = next {
            next.send(page.1.r#continue.clone());
        }
        Ok(page)
    }
}

fn later_page_size(first: &ApiResponse) -> usize {
    if first.took < SLOW_PAGE {
        return PAGE_SIZE;
    }
    (PAGE_SIZE * LARGE_PAGE_BYTES / first.body.len().max(1)).clamp(PAGE_SIZE, MAX_PAGE_SIZE)
}

/// Returns the error for a page whose task failed or never delivered it.
pub(in crate::kube) fn page_task_error(op: &'static str, error: impl std::fmt::Display) -> Error {
    Error::local(op, "", "could not read the response").because(error)
}

//! Pipelined pagination of list requests. Each page is requested as soon as its continue token arrives, and is parsed
//! while later pages download.

use super::ClusterInner;
use super::answer::unreadable;
use super::request::ApiRequest;
use super::rows::{PageMeta, PageRead, Wire};
use super::watch::ListScope;
use crate::backend::error::Error;
use crate::domain::report::FailureKind;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

/// The number of objects per page.
pub(super) const PAGE: usize = 500;
/// The maximum number of pages queued ahead of the consumer.
const AHEAD: usize = 4;

/// The rows of a list and the resource version to start watching from.
pub(super) type ListStart<W> = (Vec<<W as Wire>::Row>, String);
type ComingPage<W> = AbortOnDropHandle<Result<PageRead<<W as Wire>::Row>, Error>>;

/// Delivers a page's continue token as soon as it appears in the partial response.
///
/// The absence of a token is only reported once the page is parsed, because an error response that will be retried has
/// none either.
#[derive(Debug, Clone)]
pub(super) struct NextPage(Arc<Mutex<Option<oneshot::Sender<String>>>>);

impl NextPage {
    /// Sends the continue token if `prefix`, the bytes received so far, contains one.
    pub fn hear(&self, front: &[u8]) {
        let is_waiting = self.0.lock().is_some();
        let named = || PageMeta::of(front).filter(|meta| !meta.r#continue.is_empty());
        if let Some(meta) = is_waiting.then(named).flatten() {
            self.tell(meta.r#continue);
        }
    }

    fn tell(&self, token: String) {
        if let Some(to) = self.0.lock().take() {
            // The receiver may have been dropped.
            let _ = to.send(token);
        }
    }
}

impl ClusterInner {
    /// Lists all objects in `scope`, and returns their rows with the list's resource version.
    pub(super) async fn list<W: Wire>(self: &Arc<Self>, scope: &ListScope) -> Result<ListStart<W>, Error> {
        let (mut rows, version): ListStart<W> = self.list_into::<W, _>(scope).await?;
        rows.shrink_to_fit();
        Ok((rows, version))
    }

    /// Lists all objects in `scope` into a collection, adding each page while later ones download.
    pub(super) async fn list_into<W: Wire, Rows: Default + Extend<W::Row>>(
        self: &Arc<Self>,
        scope: &ListScope,
    ) -> Result<(Rows, String), Error> {
        let whole = scope.selected(ApiRequest::list(scope.list, scope.path.clone()));
        match self.pages::<W, Rows>(whole.clone().query("limit", &PAGE.to_string())).await {
            // The continue token expired, so list again without pagination.
            Err(error) if error.kind == FailureKind::Gone => self.pages::<W, Rows>(whole).await,
            other => other,
        }
    }

    /// Fetches all pages. No task is spawned for the common case of a single page.
    async fn pages<W: Wire, Rows: Default + Extend<W::Row>>(
        self: &Arc<Self>,
        first: ApiRequest,
    ) -> Result<(Rows, String), Error> {
        let (mut rows, op) = (Rows::default(), first.op);
        let (mut page, mut meta) = self.clone().page::<W>(first.clone()).await?;
        let (to, mut coming) = mpsc::channel(AHEAD);
        let asking = self.clone().ask_for_pages::<W>(first, meta.r#continue.clone(), to);
        let _asking = (!meta.r#continue.is_empty()).then(|| AbortOnDropHandle::new(tokio::spawn(asking)));
        loop {
            rows.extend(page);
            // The list only ends at a page without a continue token.
            if meta.r#continue.is_empty() {
                return Ok((rows, meta.resource_version));
            }
            let next = coming.recv().await.ok_or_else(|| unread(op, "a page is missing"))?;
            (page, meta) = next.await.map_err(|error| unread(op, error))??;
        }
    }

    async fn ask_for_pages<W: Wire>(
        self: Arc<Self>,
        first: ApiRequest,
        mut token: String,
        coming: mpsc::Sender<ComingPage<W>>,
    ) {
        while !token.is_empty()
            && let Ok(place) = coming.reserve().await
        {
            let (to, from) = oneshot::channel();
            let ask =
                first.clone().query("continue", &token).before(NextPage(Arc::new(Mutex::new(Some(to)))));
            place.send(AbortOnDropHandle::new(tokio::spawn(self.clone().page::<W>(ask))));
            token = from.await.unwrap_or_default();
        }
    }

    async fn page<W: Wire>(self: Arc<Self>, ask: ApiRequest) -> Result<PageRead<W::Row>, Error> {
        let body = self.ask(&ask).await?.body;
        let (op, next) = (ask.op, ask.next.clone());
        let read = move || W::page(&body).map_err(|error| unreadable(&ask, &error));
        let Some(next) = next else { return read() };
        let page = tokio::task::spawn_blocking(read).await.map_err(|error| unread(op, error))??;
        next.tell(page.1.r#continue.clone());
        Ok(page)
    }
}

/// Returns the error for a page whose task failed or never delivered it.
pub(super) fn unread(op: &'static str, error: impl ToString) -> Error {
    Error::new(FailureKind::Local, op, "", "the answer was not read").because(error.to_string())
}

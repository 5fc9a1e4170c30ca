//! Sends the reads that a command begins with all at once, so that together they cost one round trip.
//!
//! A response is handed out only as often as it was requested, so a poll gets a new one. It is discarded at the
//! first write, and after a few seconds.

use super::request::ApiRequest;
use super::transport::ApiResponse;
use crate::Result;
use crate::kube::Cluster;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Long enough for the pods of a large cluster, after which a forecast uses the other responses.
const MAX_AGE: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// While this is set, reads are collected in it instead of being sent.
    static COLLECTED: RefCell<Vec<ApiRequest>>;
}

/// Yields `None` if its task has failed.
type Response = Shared<BoxFuture<'static, Option<Result<ApiResponse>>>>;

struct Entry {
    request: ApiRequest,
    sent: Instant,
    response: Response,
}

/// The reads that were sent ahead and have not been used.
#[derive(Default)]
pub(in crate::kube) struct ReadsAhead(Mutex<Vec<Entry>>);

impl ReadsAhead {
    /// Returns the response to `request` if that was sent ahead.
    pub(super) async fn take(&self, request: &ApiRequest) -> Option<Result<ApiResponse>> {
        if COLLECTED.try_with(|collected| collected.borrow_mut().push(request.clone())).is_ok() {
            return std::future::pending().await;
        }

        let entry = {
            let mut entries = self.0.lock();
            entries.retain(|entry| entry.sent.elapsed() < MAX_AGE);
            let index = entries.iter().position(|entry| entry.request.is_same_as(request))?;
            entries.swap_remove(index)
        };
        entry.response.await
    }

    pub(super) fn discard(&self) {
        self.0.lock().clear();
    }
}

impl Cluster {
    /// Sends the reads that `reads` would send before it first waits. It does not continue beyond that point, so
    /// join what is to be read. The same calls later get these responses.
    pub fn read_ahead(&self, reads: impl Future) {
        let requests = COLLECTED.sync_scope(RefCell::default(), || {
            Box::pin(reads).now_or_never();
            COLLECTED.with(RefCell::take)
        });

        let mut entries = self.inner.ahead.0.lock();
        for request in requests.into_iter().filter(|request| !request.is_write()) {
            let response = match entries.iter().find(|entry| entry.request.is_same_as(&request)) {
                Some(earlier) => earlier.response.clone(),
                None => {
                    let (inner, request) = (self.inner.clone(), request.clone());
                    let task = tokio::spawn(async move { inner.exchange(&request).await });
                    AbortOnDropHandle::new(task).map(std::result::Result::ok).boxed().shared()
                }
            };
            entries.push(Entry { request, sent: Instant::now(), response });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{json_response, mock_cluster};
    use super::*;
    use serde_json::json;

    #[tokio::test(start_paused = true)]
    async fn response_serves_each_early_call_once_until_a_write_or_its_expiry() {
        for (writes, waits, expected) in [(false, false, 2), (true, false, 4), (false, true, 4)] {
            let (cluster, log) = mock_cluster(|_| async { json_response(200, &json!({"gitVersion": "v1"})) });
            cluster.read_ahead(futures::future::join(cluster.version(), cluster.version()));
            tokio::time::sleep(if waits { MAX_AGE } else { MAX_AGE / 2 }).await;
            assert_eq!(log.count("GET", "/version"), 1);

            if writes {
                let write = ApiRequest::merge_patch("change", "", "/api/v1/nodes/a".into(), &json!({}));
                cluster.inner.execute(&write).await.unwrap();
            }
            for _ in 0..3 {
                assert_eq!(cluster.version().await.unwrap(), "v1");
            }
            assert_eq!(log.count("GET", "/version"), expected, "{writes} {waits}");
        }
    }
}

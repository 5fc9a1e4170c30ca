//! Reads from every replica behind an address.
//!
//! A Service or load balancer picks a replica for each request, and responses do not identify it. Replicas
//! disagree, for example after a drain has restarted one. A clear result therefore counts only if many
//! requests in a row return one.

use crate::Result;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use pitstop_domain::Stamp;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// This many requests miss one of two replicas once in 16 million times, and one of three once in 16,000.
const REQUESTS: usize = 24;
const CONCURRENCY: usize = 6;
/// A read that takes longer is repeated only if there may be several replicas.
const CHEAP_READ: Duration = Duration::from_millis(200);

/// How certain a result has to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// Enough to allow maintenance.
    AllReplicas,
    /// Enough for a display that is refreshed often.
    AnyReplica,
}

/// Sends one request, or one batch of them.
pub(super) type Read<'a, T> = dyn Fn() -> BoxFuture<'a, Result<T>> + Send + Sync + 'a;

/// When each replica started, which also distinguishes them. `None` stands for those that do not report it.
pub(super) struct Starts(BTreeSet<Option<Stamp>>);

impl Starts {
    /// Returns the most recent start. Any response may have come from that replica.
    pub(super) fn latest(&self) -> Option<Stamp> {
        self.0.last().copied().flatten()
    }

    fn is_single_server(&self) -> bool {
        self.0.len() == 1 && self.latest().is_some()
    }
}

impl Coverage {
    fn requests(self) -> usize {
        if self == Self::AllReplicas { REQUESTS } else { 1 }
    }

    /// Finds the replicas, given a request for the start of whichever one responds.
    pub(super) async fn survey(self, fetch_start: &Read<'_, Option<Stamp>>) -> Result<Starts> {
        let requests: Vec<_> = (0..self.requests()).map(|_| fetch_start()).collect();
        futures::stream::iter(requests).buffer_unordered(CONCURRENCY).try_collect().await.map(Starts)
    }

    /// Repeats `read` until every replica has responded, or until `is_clear` rejects a response. Returns the
    /// last one.
    pub(super) async fn read<T: Send>(
        self,
        read: &Read<'_, T>,
        fetch_start: &Read<'_, Option<Stamp>>,
        mut is_clear: impl FnMut(&T) -> bool + Send,
    ) -> Result<T> {
        let began = Instant::now();
        let mut last = read().await?;
        let is_costly = began.elapsed() > CHEAP_READ;
        if !is_clear(&last) || self == Self::AnyReplica {
            return Ok(last);
        }
        if is_costly && self.survey(fetch_start).await?.is_single_server() {
            return Ok(last);
        }

        let requests: Vec<_> = (1..self.requests()).map(|_| read()).collect();
        let mut responses = futures::stream::iter(requests).buffer_unordered(CONCURRENCY);
        while let Some(response) = responses.next().await {
            last = response?;
            if !is_clear(&last) {
                break;
            }
        }
        Ok(last)
    }
}

//! Checks whether DaemonSets exist, using one cached list for all pods of a node.

use super::request::{ApiRequest, path};
use super::rows::DaemonSetWire;
use super::watch::ListScope;
use super::{Cluster, ClusterInner};
use crate::Error;
use crate::error::ignore_not_found;
use pitstop_domain::FailureKind;
use std::sync::Arc;
use tokio::time::Instant;

impl ClusterInner {
    async fn list_daemonsets(self: &Arc<Self>) -> Result<(), Error> {
        let started = Instant::now();
        let url = "/apis/apps/v1/daemonsets".to_owned();
        let scope = ListScope::new("list DaemonSets", "watch DaemonSets", url);
        let (rows, _) = self.list::<DaemonSetWire>(&scope).await?;
        self.cache.keep_daemonsets(started, rows.into_iter().map(|row| row.0).collect());
        Ok(())
    }
}

impl Cluster {
    /// Returns whether an `apps/v1` DaemonSet exists, consulting the cached list before fetching it by name.
    pub async fn daemonset_exists(&self, namespace: &str, name: &str) -> Result<bool, Error> {
        if self.inner.cache.has_daemonset(namespace, name).is_none() {
            match self.inner.list_daemonsets().await {
                // The minimal role for `kubectl drain` can get DaemonSets but not list them.
                Ok(()) => {}
                Err(error) if error.kind == FailureKind::Forbidden => {}
                Err(error) => return Err(error),
            }
        }
        if self.inner.cache.has_daemonset(namespace, name) == Some(true) {
            return Ok(true);
        }
        let url = path(&["apis", "apps", "v1", "namespaces", namespace, "daemonsets", name]);
        let ask = ApiRequest::get("read DaemonSet", format!("{namespace}/{name}"), url);
        Ok(ignore_not_found(self.inner.execute(&ask).await)?.is_some())
    }
}

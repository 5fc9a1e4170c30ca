//! Checks whether DaemonSets exist, using one cached list for all pods of a node.

use crate::Result;
use crate::error::ignore_not_found;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::watch::ListScope;
use crate::kube::rows::DaemonSetWire;
use pitstop_domain::FailureKind;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;

impl Cluster {
    /// Returns the namespaces and names of the DaemonSets from a cached list, or `None` if that is forbidden.
    pub async fn list_daemonset_names(&self) -> Result<Option<Arc<BTreeSet<(String, String)>>>> {
        let cache = &self.inner.cache.daemonsets;
        let started = Instant::now();
        if cache.get().is_none() {
            let scope =
                ListScope::new("list DaemonSets", "watch DaemonSets", "/apis/apps/v1/daemonsets".into());
            match self.inner.list::<DaemonSetWire>(&scope).await {
                Ok((rows, _)) => {
                    cache.set(started, Some(Arc::new(rows.into_iter().map(|row| row.0).collect())));
                }
                // The minimal role for `kubectl drain` can get DaemonSets but not list them.
                Err(error) if error.kind == FailureKind::Forbidden => {}
                Err(error) => return Err(error),
            }
        }
        Ok(cache.get())
    }

    /// Returns whether an `apps/v1` DaemonSet exists, consulting the cached list before fetching it by name.
    pub async fn daemonset_exists(&self, namespace: &str, name: &str) -> Result<bool> {
        let names = self.list_daemonset_names().await?;
        if names.is_some_and(|names| names.contains(&(namespace.to_owned(), name.to_owned()))) {
            return Ok(true);
        }

        let url = path(&["apis", "apps", "v1", "namespaces", namespace, "daemonsets", name]);
        let request = ApiRequest::get("read DaemonSet", format!("{namespace}/{name}"), url);
        Ok(ignore_not_found(self.inner.execute(&request).await)?.is_some())
    }
}

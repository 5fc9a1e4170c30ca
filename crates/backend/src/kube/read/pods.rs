//! Lists pods across the cluster, or only in the relevant namespaces if that takes fewer requests.

use crate::Result;
use crate::kube::client::list::{PAGE_SIZE, page_task_error};
use crate::kube::namespace_pods_scope;
use crate::kube::rows::SharedPodWire;
use crate::kube::{Cluster, pods_scope};
use crate::progress::{Meter, Progress};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, StreamExt, TryStreamExt};
use pitstop_domain::{PodRow, Pods, Table};
use std::collections::BTreeSet;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

const MAX_CONCURRENT_LISTS: usize = 16;

/// Collects the pages of a list, and reports how far it has come.
#[derive(Default)]
struct MeteredPods {
    pods: Pods,
    meter: Meter,
}

impl Extend<pitstop_domain::Shared<PodRow>> for MeteredPods {
    fn extend<I: IntoIterator<Item = pitstop_domain::Shared<PodRow>>>(&mut self, page: I) {
        self.pods.extend(page);
        self.meter.report(Progress::Pods(self.pods.rows().len()));
    }
}

impl Cluster {
    /// Watches the pods of a namespace, or all pods, without using up the cached list that a drain starts
    /// from.
    pub fn observe_pods(&self, namespace: Option<&str>) -> crate::kube::WatchStream<PodRow> {
        let Some(namespace) = namespace else {
            return self
                .watch_mirrored_pods(|cluster| cluster.watch_all_pods(cluster.inner.cache.peek_pods()));
        };
        let scope = namespace_pods_scope(namespace).with_short_timeouts();
        crate::kube::client::watch::spawn_watcher::<crate::kube::PodWire>(&self.inner, scope, None)
    }

    /// Lists all pods, using the list of `share_pods`, or the result of `prefetch_pods` if one is pending.
    pub async fn list_pods(&self) -> Result<Pods> {
        if let Some(pods) = self.list_mirrored_pods().boxed().await? {
            return Ok(pods);
        }
        match self.join_prefetch() {
            Some(prefetch) => prefetch.await,
            None => self.clone().fetch_all_pods().await,
        }
    }

    /// Returns the prefetch, unless there is none or its result has already been delivered.
    fn join_prefetch(&self) -> Option<Shared<BoxFuture<'static, Result<Pods>>>> {
        let task = self.inner.cache.prefetch.lock().take();
        let mut awaited = self.inner.cache.awaited_prefetch.lock();
        let Some(task) = task else { return awaited.as_ref()?.upgrade() };
        let list = task.map(|joined| joined.unwrap_or_else(|error| Err(page_task_error("list pods", error))));
        let list = list.boxed().shared();
        *awaited = list.downgrade();
        Some(list)
    }

    /// Starts listing all pods in the background for the next `list_pods` call. This is the slowest request
    /// on a large cluster.
    pub fn prefetch_pods(&self) {
        let task = tokio::spawn(self.clone().fetch_all_pods());
        *self.inner.cache.prefetch.lock() = Some(AbortOnDropHandle::new(task));
    }

    /// Makes the process hold all pods only once, however many tasks list them: lists run one at a time,
    /// callers that wait share the next one, and each list reuses the unchanged rows of the previous one.
    pub fn share_pod_lists(&self) {
        self.inner.cache.shared_pods.get_or_init(Default::default);
    }

    async fn fetch_all_pods(self) -> Result<Pods> {
        let Some(latest) = self.inner.cache.shared_pods.get() else {
            return Ok(self.download_all_pods().await?.0);
        };
        let requested = Instant::now();
        let mut latest = latest.lock().await;
        match latest.take() {
            Some((started, pods)) if started > requested => {
                return Ok(latest.insert((started, pods)).1.clone());
            }
            Some((_, pods)) => self.set_watched_pods(pods.rows()),
            None => {}
        }

        let started = Instant::now();
        let (pods, _) = self.download_all_pods().await?;
        Ok(latest.insert((started, pods)).1.clone())
    }

    /// Also returns the resource version of the list.
    pub(super) async fn download_all_pods(&self) -> Result<(Pods, String)> {
        let started = Instant::now();
        let (MeteredPods { pods, .. }, version) =
            self.inner.list_into::<SharedPodWire, _>(&pods_scope()).await?;
        self.inner.cache.store_pods(started, pods.rows(), version.clone());
        if self.inner.cache.shared_pods.get().is_some() {
            self.set_watched_pods(pods.rows());
        }
        Ok((pods, version))
    }

    /// Waits until any list turns out to have more than one page, which indicates a large cluster.
    pub async fn wait_for_long_list(&self) {
        self.inner.cache.has_paginated.cancelled().await;
    }

    /// Registers the pods that the caller keeps current with a watch. Later lists reuse the rows that have
    /// not changed, so that the process holds each pod once.
    pub fn set_watched_pods(&self, pods: &Table<PodRow>) {
        *self.inner.cache.pod_count.lock() = Some(pods.len());
        self.inner.cache.watched_pods.set(Instant::now(), Some(pods.clone()));
    }

    /// Returns the number of pods in the last full list, or `None` if there has been none.
    pub fn last_pod_count(&self) -> Option<usize> {
        *self.inner.cache.pod_count.lock()
    }

    /// Lists the pods in `extra_namespaces` and in every namespace where the last full list had a pod
    /// matching `is_relevant`.
    ///
    /// Lists all pods instead if those namespaces are unknown, or if that takes no more requests.
    pub async fn list_pods_in_relevant_namespaces(
        &self,
        is_relevant: impl Fn(&PodRow) -> bool,
        extra_namespaces: BTreeSet<String>,
    ) -> Result<Pods> {
        let namespaces_of = |pods: &Table<PodRow>| -> BTreeSet<String> {
            pods.values().filter(|pod| is_relevant(pod)).map(|pod| pod.key.namespace.to_string()).collect()
        };
        let cache = &self.inner.cache;
        let cached =
            cache.watched_pods.get().map(|pods| namespaces_of(&pods)).or_else(|| cache.namespaces.get());
        let cached = cached.map(|cached| &cached | &extra_namespaces);
        let pages = self.last_pod_count().unwrap_or_default().div_ceil(PAGE_SIZE);
        let Some(namespaces) = cached.filter(|cached| cached.len() < pages) else {
            let all = self.list_pods().await?;
            cache.namespaces.set(Instant::now(), Some(namespaces_of(all.rows())));
            return Ok(all);
        };

        self.list_each(namespaces).await
    }

    /// Lists at least the pods in `namespaces`, with as few requests as possible.
    pub async fn list_pods_in_any_of(&self, namespaces: &BTreeSet<String>) -> Result<Pods> {
        let pages = self.last_pod_count().unwrap_or_default().div_ceil(PAGE_SIZE);
        if namespaces.len() < pages {
            self.list_each(namespaces.clone()).await
        } else {
            self.list_pods().await
        }
    }

    async fn list_each(&self, namespaces: BTreeSet<String>) -> Result<Pods> {
        let list = |namespace: String| async move {
            self.inner.list::<SharedPodWire>(&namespace_pods_scope(&namespace)).await.map(|(rows, _)| rows)
        };
        let lists = namespaces.into_iter().map(list);
        let lists: Vec<Vec<_>> =
            futures::stream::iter(lists).buffer_unordered(MAX_CONCURRENT_LISTS).try_collect().await?;
        Ok(lists.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::client::testing::{RecordedRequest, json_response, mock_cluster};
    use serde_json::{Value, json};

    fn pod_objects(namespace: &str, count: usize) -> Vec<Value> {
        let named = |number| format!("{namespace}-{number}");
        let meta = |number| json!({"namespace": namespace, "name": named(number), "uid": named(number)});
        let class = if namespace == "net" { "system-node-critical" } else { "" };
        (0..count)
            .map(|number| json!({"metadata": meta(number), "spec": {"priorityClassName": class}}))
            .collect()
    }

    /// Lists twice, and returns both pod counts and the number of per-namespace requests.
    async fn list_twice(in_shop: usize) -> ([usize; 2], usize) {
        let (cluster, log) = mock_cluster(move |request: RecordedRequest| async move {
            let all = [("kube-system", 3), ("net", 2), ("shop", in_shop)];
            let is_requested = |namespace: &str| {
                !request.uri.contains("/namespaces/")
                    || request.uri.contains(&format!("/namespaces/{namespace}/"))
            };
            let requested = all.into_iter().filter(|(namespace, _)| is_requested(namespace));
            let items: Vec<Value> =
                requested.flat_map(|(namespace, count)| pod_objects(namespace, count)).collect();
            json_response(200, &json!({"metadata": {"resourceVersion": "7"}, "items": items}))
        });

        let is_relevant = |pod: &PodRow| pod.priority_class.starts_with("system-");
        let mut sizes = [0; 2];
        for sizes in &mut sizes {
            let extra_namespaces = BTreeSet::from(["kube-system".to_owned()]);
            *sizes = cluster
                .list_pods_in_relevant_namespaces(is_relevant, extra_namespaces)
                .await
                .expect("pods")
                .rows()
                .len();
        }
        (sizes, log.count("GET", "/namespaces/"))
    }

    #[tokio::test]
    async fn concurrent_callers_share_the_prefetch() {
        let (cluster, log) = mock_cluster(move |_: RecordedRequest| async move {
            json_response(
                200,
                &json!({"metadata": {"resourceVersion": "7"}, "items": pod_objects("shop", 2)}),
            )
        });
        cluster.prefetch_pods();
        let (first, second) = futures::join!(cluster.list_pods().boxed(), cluster.list_pods().boxed());
        assert_eq!([first, second].map(|pods| pods.expect("pods").rows().len()), [2, 2]);
        assert_eq!(log.count("GET", "/pods"), 1);
        cluster.list_pods().await.expect("pods");
        assert_eq!(log.count("GET", "/pods"), 2, "a later call lists again");
    }

    #[tokio::test]
    async fn lists_only_relevant_namespaces_in_large_cluster() {
        assert_eq!(list_twice(1_200).await, ([1_205, 5], 2));
        assert_eq!(list_twice(600).await, ([605, 605], 0), "two pages are no more than two namespaces");
    }
}

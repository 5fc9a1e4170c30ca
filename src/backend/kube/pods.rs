//! Lists pods across the cluster, or only in the relevant namespaces if that takes fewer requests.

use super::list::{PAGE, unread};
use super::rows::SharedPodWire;
use super::{Cluster, scope_of_pods};
use crate::backend::error::Error;
use crate::domain::cluster::Pods;
use crate::domain::pod::PodRow;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeSet;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

const TOGETHER: usize = 4;

impl Cluster {
    /// Lists all pods, using the result of `prefetch_pods` if one is pending.
    pub async fn pods(&self) -> Result<Pods, Error> {
        match self.inner.recent.take_early() {
            Some(early) => early.await.map_err(|error| unread("list pods", error))?,
            None => self.clone().list_pods().await,
        }
    }

    /// Starts listing all pods in the background for the next `list_pods` call. This is the slowest request on a large
    /// cluster.
    pub fn ask_for_pods_early(&self) {
        self.inner.recent.keep_early(AbortOnDropHandle::new(tokio::spawn(self.clone().list_pods())));
    }

    async fn list_pods(self) -> Result<Pods, Error> {
        let begun = Instant::now();
        let (pods, version) = self.inner.list_into::<SharedPodWire, Pods>(&scope_of_pods()).await?;
        self.inner.recent.keep_pods(begun, pods.rows(), version);
        Ok(pods)
    }

    /// Returns the number of pods in the last full list, or `None` if there has been none.
    pub fn known_pods(&self) -> Option<usize> {
        self.inner.recent.count()
    }

    /// Lists the pods in `extra_namespaces` and in every namespace where the last full list had a pod matching
    /// `is_relevant`.
    ///
    /// Lists all pods instead if those namespaces are unknown, or if that takes no more requests.
    pub async fn pods_beside(
        &self,
        counts: impl Fn(&PodRow) -> bool,
        always: BTreeSet<String>,
    ) -> Result<Pods, Error> {
        let known = self.inner.recent.namespaces().map(|known| known.into_iter().chain(always).collect());
        let known = known.filter(|known: &BTreeSet<String>| {
            known.len() < self.known_pods().unwrap_or_default().div_ceil(PAGE)
        });
        let Some(namespaces) = known else {
            let all = self.pods().await?;
            let those = all.all().filter(|pod| counts(pod)).map(|pod| pod.key.namespace.to_string());
            self.inner.recent.keep_namespaces(those.collect());
            return Ok(all);
        };
        let lists = namespaces.into_iter().map(|namespace| async move { self.pods_in(&namespace).await });
        let lists: Vec<Vec<PodRow>> =
            futures::stream::iter(lists).buffer_unordered(TOGETHER).try_collect().await?;
        Ok(lists.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kube::testing::{SeenRequest, answer, cluster};
    use serde_json::{Value, json};

    fn pods(namespace: &str, many: usize) -> Vec<Value> {
        let named = |number| format!("{namespace}-{number}");
        let meta = |number| json!({"namespace": namespace, "name": named(number), "uid": named(number)});
        let class = if namespace == "net" { "system-node-critical" } else { "" };
        (0..many)
            .map(|number| json!({"metadata": meta(number), "spec": {"priorityClassName": class}}))
            .collect()
    }

    /// Lists twice, and returns both pod counts and the number of per-namespace requests.
    async fn read(in_shop: usize) -> ([usize; 2], usize) {
        let (cluster, journal) = cluster(move |seen: SeenRequest| async move {
            let all = [("kube-system", 3), ("net", 2), ("shop", in_shop)];
            let is_asked = |namespace: &str| {
                !seen.uri.contains("/namespaces/") || seen.uri.contains(&format!("/namespaces/{namespace}/"))
            };
            let asked = all.into_iter().filter(|(namespace, _)| is_asked(namespace));
            let items: Vec<Value> = asked.flat_map(|(namespace, many)| pods(namespace, many)).collect();
            answer(200, &json!({"metadata": {"resourceVersion": "7"}, "items": items}))
        });
        let counts = |pod: &PodRow| pod.priority_class.starts_with("system-");
        let mut found = [0; 2];
        for found in &mut found {
            let always = BTreeSet::from(["kube-system".to_owned()]);
            *found = cluster.pods_beside(counts, always).await.expect("pods").rows().len();
        }
        (found, journal.count("GET", "/namespaces/"))
    }

    #[tokio::test]
    async fn after_a_long_list_only_the_namespaces_that_count_are_read() {
        assert_eq!(read(1_200).await, ([1_205, 5], 2));
        assert_eq!(read(600).await, ([605, 605], 0), "two pages are no more than two namespaces");
    }
}

//! Reads the desired replica counts of Deployments and StatefulSets, and why they fail to create pods.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::sanitize_owned;
use super::shapes::{Items, KubeObject, ObjectStatus};
use crate::Error;
use pitstop_domain::apps::{AppSize, Application};
use serde::Deserialize;

type SizeWire = KubeObject<WorkloadSpec, ObjectStatus>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    replicas: Option<usize>,
}

impl Cluster {
    /// Lists the desired replicas and any `ReplicaFailure` of each Deployment and StatefulSet, in one namespace or in
    /// all.
    pub async fn list_app_sizes(&self, namespace: Option<&str>) -> Result<Vec<AppSize>, Error> {
        let (deployments, stateful_sets) = futures::join!(
            self.list_sizes_of_kind("Deployment", namespace),
            self.list_sizes_of_kind("StatefulSet", namespace)
        );
        Ok(deployments?.into_iter().chain(stateful_sets?).collect())
    }

    async fn list_sizes_of_kind(
        &self,
        kind: &'static str,
        namespace: Option<&str>,
    ) -> Result<Vec<AppSize>, Error> {
        let plural = format!("{}s", kind.to_lowercase());
        let mut segments = vec!["apis", "apps", "v1"];
        segments.extend(namespace.iter().flat_map(|namespace| ["namespaces", namespace]));
        segments.push(&plural);
        let list: Items<SizeWire> =
            self.inner.fetch(&ApiRequest::list("list workloads", path(&segments))).await?;
        let row = |wire: SizeWire| {
            let failure = wire
                .status
                .true_condition("ReplicaFailure")
                .map(|condition| sanitize_owned(condition.message.clone()));
            AppSize {
                app: Application {
                    namespace: sanitize_owned(wire.metadata.namespace),
                    kind: kind.into(),
                    name: sanitize_owned(wire.metadata.name),
                },
                desired: wire.spec.replicas.unwrap_or(1),
                failure,
            }
        };
        Ok(list.items.into_iter().map(row).collect())
    }
}

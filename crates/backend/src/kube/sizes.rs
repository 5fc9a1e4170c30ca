//! Reads the desired replica counts of Deployments and StatefulSets, and why they fail to create pods.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::sanitize_owned;
use super::shapes::{KubeObject, ObjectStatus};
use crate::Result;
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
    pub async fn list_app_sizes(&self, namespace: Option<&str>) -> Result<Vec<AppSize>> {
        let (deployments, stateful_sets) = futures::join!(
            self.list_sizes_of_kind("Deployment", namespace),
            self.list_sizes_of_kind("StatefulSet", namespace)
        );
        Ok(deployments?.into_iter().chain(stateful_sets?).collect())
    }

    async fn list_sizes_of_kind(&self, kind: &str, namespace: Option<&str>) -> Result<Vec<AppSize>> {
        let plural = format!("{}s", kind.to_lowercase());
        let mut segments = vec!["apis", "apps", "v1"];
        segments.extend(namespace.iter().flat_map(|namespace| ["namespaces", namespace]));
        segments.push(&plural);
        let list: Vec<SizeWire> =
            self.fetch_items(&ApiRequest::list("list workloads", path(&segments))).await?;
        let row = |KubeObject { metadata, spec, status }: SizeWire| {
            let (namespace, name) = (sanitize_owned(metadata.namespace), sanitize_owned(metadata.name));
            AppSize {
                app: Application { namespace, kind: kind.into(), name },
                desired: spec.replicas.unwrap_or(1),
                failure: status
                    .true_condition("ReplicaFailure")
                    .map(|item| sanitize_owned(item.message.clone())),
            }
        };
        Ok(list.into_iter().map(row).collect())
    }
}

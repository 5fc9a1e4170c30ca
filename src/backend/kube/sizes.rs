//! Reads the desired replica counts of Deployments and StatefulSets, and why they fail to create pods.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::tidy;
use super::shapes::{Items, KubeObject, ObjectStatus};
use crate::backend::error::Error;
use crate::domain::apps::{AppSize, Application};
use serde::Deserialize;

type SizeWire = KubeObject<SizeSpec, ObjectStatus>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct SizeSpec {
    replicas: Option<usize>,
}

impl Cluster {
    /// Lists the desired replicas and any `ReplicaFailure` of each Deployment and StatefulSet, in one namespace or in
    /// all.
    pub async fn app_sizes(&self, namespace: Option<&str>) -> Result<Vec<AppSize>, Error> {
        let (deployments, sets) =
            futures::join!(self.sizes("Deployment", namespace), self.sizes("StatefulSet", namespace));
        Ok(deployments?.into_iter().chain(sets?).collect())
    }

    async fn sizes(&self, kind: &'static str, namespace: Option<&str>) -> Result<Vec<AppSize>, Error> {
        let plural = format!("{}s", kind.to_lowercase());
        let mut to = vec!["apis", "apps", "v1"];
        to.extend(namespace.iter().flat_map(|namespace| ["namespaces", namespace]));
        to.push(&plural);
        let found: Items<SizeWire> = self.inner.fetch(&ApiRequest::list("list workloads", path(&to))).await?;
        let row = |wire: SizeWire| {
            let failure = wire.status.true_condition("ReplicaFailure").map(|one| tidy(one.message.clone()));
            AppSize {
                app: Application {
                    namespace: tidy(wire.metadata.namespace),
                    kind: kind.into(),
                    name: tidy(wire.metadata.name),
                },
                wants: wire.spec.replicas.unwrap_or(1),
                failure,
            }
        };
        Ok(found.items.into_iter().map(row).collect())
    }
}

//! Reads the selectors of Services.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::rows::sanitize_owned;
use futures::future::try_join_all;
use pitstop_domain::Text;
use pitstop_domain::cluster::service::ServiceRow;
use serde::Deserialize;
use std::collections::BTreeSet;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct ServiceSpec {
    #[serde(rename = "type")]
    pub kind: String,
    pub external_traffic_policy: String,
    #[serde(deserialize_with = "pitstop_rows::nullable")]
    pub selector: pitstop_domain::Labels,
}

impl Cluster {
    /// Lists the Services of type `LoadBalancer` or `NodePort` that have a selector.
    pub async fn list_external_services(&self) -> Result<Vec<ServiceRow>> {
        let request = ApiRequest::list("list Services", "/api/v1/services".into());
        self.fetch_reduced(&request, |object| to_row(object).filter(|row| row.is_external)).await
    }

    /// Lists the Services of `namespaces` that have a selector.
    pub async fn list_services(&self, namespaces: BTreeSet<Text>) -> Result<Vec<ServiceRow>> {
        let list = |namespace: Text| async move {
            let url = path(&["api", "v1", "namespaces", &namespace, "services"]);
            self.fetch_reduced(&ApiRequest::list("list Services", url), to_row).await
        };
        Ok(try_join_all(namespaces.into_iter().map(list)).await?.concat())
    }
}

fn to_row(KubeObject { metadata, spec, .. }: KubeObject<ServiceSpec>) -> Option<ServiceRow> {
    if spec.selector.is_empty() {
        return None;
    }

    Some(ServiceRow {
        namespace: sanitize_owned(metadata.namespace.to_string()),
        name: sanitize_owned(metadata.name.to_string()),
        is_external: matches!(spec.kind.as_str(), "LoadBalancer" | "NodePort"),
        selector: spec.selector,
    })
}

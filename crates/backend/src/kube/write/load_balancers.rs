//! Finds Services of type `LoadBalancer`, and sets or removes the label that excludes a node from them.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, node_path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::read::services::ServiceSpec;
use crate::kube::rows::{NodeWire, Wire as _, sanitize_owned};
use crate::{Error, Result};
use pitstop_domain::cluster::node::load_balancer::{BalancedService, EXCLUDE_LABEL, EXCLUDED_BY_PITSTOP};
use pitstop_domain::{Change, FailureKind, NodeRow, Permit};
use serde_json::json;
use std::collections::BTreeMap;

impl Cluster {
    /// Lists the Services of type `LoadBalancer`.
    pub async fn list_load_balancers(&self) -> Result<Vec<BalancedService>> {
        let all = ApiRequest::list("list Services", "/api/v1/services".into());
        let selected = all.clone().query("fieldSelector", "spec.type=LoadBalancer");
        let objects: Vec<KubeObject<ServiceSpec>> = match self.fetch_items(&selected).await {
            // Older API servers cannot select by type.
            Err(error) if error.code == Some(400) => self.fetch_items(&all).await?,
            result => result?,
        };

        let mut services = Vec::new();
        let mut endpoints = BTreeMap::new();
        for KubeObject { metadata, spec, .. } in objects {
            if spec.kind != "LoadBalancer" {
                continue;
            }

            let namespace = metadata.namespace.to_string();
            let name = metadata.name.to_string();
            let is_local = spec.external_traffic_policy == "Local";
            if is_local && !endpoints.contains_key(&namespace) {
                let ready = self.list_ready_endpoints(&namespace).await?;
                endpoints.insert(namespace.clone(), ready);
            }

            let ready = endpoints.get(&namespace).and_then(|by_service| by_service.get(&name));
            let local_nodes =
                is_local.then(|| ready.into_iter().flatten().map(|endpoint| endpoint.node.clone()).collect());
            services.push(BalancedService {
                name: sanitize_owned(format!("{namespace}/{name}")),
                selector: spec.selector,
                local_nodes,
            });
        }
        Ok(services)
    }

    /// Sets or removes pitstop's load balancer label. A label that someone else set is left alone. Returns
    /// `false` if nothing changed.
    pub async fn set_load_balancer_label(
        &self,
        node: &NodeRow,
        present: bool,
        permit: &Permit,
    ) -> Result<bool> {
        let change = if present { Change::Exclude } else { Change::Include };
        permit.check(&change(node.name.clone()))?;
        retry_on_conflict(|| self.patch_load_balancer_label(node, present)).await
    }

    async fn patch_load_balancer_label(&self, node: &NodeRow, present: bool) -> Result<bool> {
        let op = if present { "label" } else { "unlabel" };
        let name = &node.name;
        let wire: NodeWire = self.get(op, name, node_path(name)).await?;
        if wire.label(EXCLUDE_LABEL) != (!present).then_some(EXCLUDED_BY_PITSTOP) {
            return Ok(false);
        }

        let body = json!({"metadata": {
            "resourceVersion": wire.resource_version(),
            "labels": {EXCLUDE_LABEL: present.then_some(EXCLUDED_BY_PITSTOP)},
        }});

        if wire.into_row().is_none_or(|current| current.uid != node.uid) {
            return Err(Error::new(FailureKind::Identity, op, name, "the node was replaced"));
        }
        self.inner.execute(&ApiRequest::merge_patch(op, name, node_path(name), &body)).await.map(|_| true)
    }
}

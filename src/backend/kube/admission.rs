//! Finds the pods that serve admission webhooks. Pod creation can fail while all of a webhook's pods are down.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::tidy;
use super::shapes::{ConfigurationWire, Items, KubeObject};
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::wave::Admission;
use futures::future::try_join_all;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The namespace and name of a Service.
type WebhookService = (String, String);

impl Cluster {
    /// Fetches the selectors of the Services behind admission webhooks. The result is cached for 20 seconds.
    pub async fn admission(&self) -> Result<Admission, Error> {
        if let Some(known) = self.inner.recent.admission() {
            return Ok(known);
        }
        let begun = Instant::now();
        let (mut named, more) = futures::try_join!(
            self.called_by("list validating webhooks", "validatingwebhookconfigurations"),
            self.called_by("list mutating webhooks", "mutatingwebhookconfigurations"),
        )?;
        named.extend(more);
        let selected = try_join_all(named.iter().map(|named| self.selected(named))).await?;
        let admission = Admission::new(selected.into_iter().flatten());
        self.inner.recent.keep_admission(begun, &admission);
        Ok(admission)
    }

    async fn called_by(&self, op: &'static str, plural: &str) -> Result<BTreeSet<WebhookService>, Error> {
        let to = path(&["apis", "admissionregistration.k8s.io", "v1", plural]);
        let found = self.inner.fetch::<Items<ConfigurationWire>>(&ApiRequest::get(op, "", to)).await;
        // The API is not served, so there are no webhooks.
        let found = ignore_not_found(found)?.into_iter().flat_map(|list| list.items);
        Ok(found.flat_map(ConfigurationWire::services).collect())
    }

    /// Fetches the namespace and selector of a Service, or `None` if it does not exist.
    async fn selected(
        &self,
        (namespace, name): &WebhookService,
    ) -> Result<Option<(String, BTreeMap<String, String>)>, Error> {
        let to = path(&["api", "v1", "namespaces", namespace, "services", name]);
        let ask = ApiRequest::get("read a webhook's service", format!("{namespace}/{name}"), to);
        let found = ignore_not_found(self.inner.fetch::<KubeObject<ServiceSpec>>(&ask).await)?;
        Ok(found.map(|wire| (tidy(namespace.clone()), wire.spec.selector.unwrap_or_default())))
    }
}

impl ConfigurationWire {
    fn services(self) -> impl Iterator<Item = WebhookService> {
        let called = self.webhooks.into_iter().filter_map(|webhook| webhook.client_config.service);
        called.map(|service| (service.namespace, service.name))
    }
}

#[derive(Default, Deserialize)]
struct ServiceSpec {
    selector: Option<BTreeMap<String, String>>,
}

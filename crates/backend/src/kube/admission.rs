//! Finds the pods that serve admission webhooks. Pod creation can fail while all of a webhook's pods are down.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::sanitize_owned;
use super::shapes::{ConfigurationWire, Items, KubeObject};
use crate::Error;
use crate::error::ignore_not_found;
use futures::future::try_join_all;
use pitstop_domain::WebhookBackends;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The namespace and name of a Service.
type WebhookService = (String, String);

impl Cluster {
    /// Fetches the selectors of the Services behind admission webhooks. The result is cached for 20 seconds.
    pub async fn fetch_admission(&self) -> Result<WebhookBackends, Error> {
        if let Some(cached) = self.inner.cache.admission() {
            return Ok(cached);
        }
        let started = Instant::now();
        let (mut services, mutating) = futures::try_join!(
            self.list_webhook_services("list validating webhooks", "validatingwebhookconfigurations"),
            self.list_webhook_services("list mutating webhooks", "mutatingwebhookconfigurations"),
        )?;
        services.extend(mutating);
        let selectors =
            try_join_all(services.iter().map(|services| self.fetch_service_selector(services))).await?;
        let admission = WebhookBackends::new(selectors.into_iter().flatten());
        self.inner.cache.store_admission(started, &admission);
        Ok(admission)
    }

    async fn list_webhook_services(
        &self,
        op: &'static str,
        plural: &str,
    ) -> Result<BTreeSet<WebhookService>, Error> {
        let url = path(&["apis", "admissionregistration.k8s.io", "v1", plural]);
        let configurations =
            self.inner.fetch::<Items<ConfigurationWire>>(&ApiRequest::get(op, "", url)).await;
        // The API is not served, so there are no webhooks.
        let configurations = ignore_not_found(configurations)?.into_iter().flat_map(|list| list.items);
        Ok(configurations.flat_map(ConfigurationWire::services).collect())
    }

    /// Fetches the namespace and selector of a Service, or `None` if it does not exist.
    async fn fetch_service_selector(
        &self,
        (namespace, name): &WebhookService,
    ) -> Result<Option<(String, BTreeMap<String, String>)>, Error> {
        let url = path(&["api", "v1", "namespaces", namespace, "services", name]);
        let request = ApiRequest::get("read webhook Service", format!("{namespace}/{name}"), url);
        let configurations = ignore_not_found(self.inner.fetch::<KubeObject<ServiceSpec>>(&request).await)?;
        Ok(configurations
            .map(|wire| (sanitize_owned(namespace.clone()), wire.spec.selector.unwrap_or_default())))
    }
}

impl ConfigurationWire {
    fn services(self) -> impl Iterator<Item = WebhookService> {
        let services = self.webhooks.into_iter().filter_map(|webhook| webhook.client_config.service);
        services.map(|service| (service.namespace, service.name))
    }
}

#[derive(Default, Deserialize)]
struct ServiceSpec {
    selector: Option<BTreeMap<String, String>>,
}

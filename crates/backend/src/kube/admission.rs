//! Finds the pods that serve admission webhooks. Pod creation can fail while all of a webhook's pods are
//! down.

use super::Cluster;
use super::request::{core_path, path};
use super::shapes::{ConfigurationWire, Items, KubeObject, WebhookRule, WebhookWire};
use crate::{Error, Result};
use futures::future::try_join_all;
use pitstop_domain::WebhookBackends;
use pitstop_domain::base::text::sanitize;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The namespace and name of a Service.
type WebhookService = (String, String);

impl Cluster {
    /// Fetches the selectors of the Services behind admission webhooks. The result is cached for 20 seconds.
    pub async fn fetch_admission(&self) -> Result<WebhookBackends> {
        if let Some(cached) = self.inner.cache.admission.get() {
            return Ok(cached);
        }

        let started = Instant::now();
        let (mut webhooks, mutating) = futures::try_join!(
            self.list_webhooks("list validating webhooks", "validatingwebhookconfigurations"),
            self.list_webhooks("list mutating webhooks", "mutatingwebhookconfigurations"),
        )?;
        webhooks.extend(mutating);
        let covers_evictions = webhooks.iter().flat_map(|webhook| &webhook.rules).any(matches_evictions);
        let services = webhooks.into_iter().filter_map(|webhook| webhook.client_config.service);
        let services: BTreeSet<WebhookService> =
            services.map(|service| (service.namespace, service.name)).collect();

        let selectors = services.iter().map(|(namespace, name)| async move {
            let target = format!("{namespace}/{name}");
            let url = core_path(namespace, &["services", name]);
            let service =
                self.get_opt::<KubeObject<ServiceSpec>>("read webhook Service", target, url).await?;
            Ok::<_, Error>(
                service.map(|service| (sanitize(namespace), service.spec.selector.unwrap_or_default())),
            )
        });

        let mut admission = WebhookBackends::new(try_join_all(selectors).await?.into_iter().flatten());
        admission.covers_evictions = covers_evictions;
        self.inner.cache.admission.set(started, Some(admission.clone()));
        Ok(admission)
    }

    async fn list_webhooks(&self, op: &'static str, plural: &str) -> Result<Vec<WebhookWire>> {
        let url = path(&["apis", "admissionregistration.k8s.io", "v1", plural]);
        let list = self.get_opt::<Items<ConfigurationWire>>(op, "", url).await?;
        // If the API is not served, there are no webhooks.
        Ok(list.into_iter().flat_map(|list| list.items).flat_map(|item| item.webhooks).collect())
    }
}

fn matches_evictions(rule: &WebhookRule) -> bool {
    // A bare `*` excludes subresources.
    let is_eviction =
        |resource: &String| matches!(resource.split_once('/'), Some(("pods" | "*", "eviction" | "*")));
    rule.api_groups.iter().any(|group| matches!(group.as_str(), "" | "*"))
        && rule.resources.iter().any(is_eviction)
}

#[derive(Default, Deserialize)]
struct ServiceSpec {
    selector: Option<BTreeMap<String, String>>,
}

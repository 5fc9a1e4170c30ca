//! Finds the pods that serve admission webhooks. Pod creation can fail while all of a webhook's pods are
//! down.

use crate::kube::Cluster;
use crate::kube::client::request::{core_path, path};
use crate::kube::client::shapes::{ConfigurationWire, Items, KubeObject, WebhookRule, WebhookWire};
use crate::{Error, Result};
use futures::future::try_join_all;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::forecast::pod_webhook::PodWebhook;
use pitstop_domain::{Labels, WebhookBackends};
use pitstop_rows::parse_selector;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The namespace and name of a Service.
type WebhookService = (String, String);
type Selectors = BTreeMap<WebhookService, BTreeMap<String, String>>;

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
        let services: BTreeSet<WebhookService> = webhooks.iter().filter_map(service_of).collect();

        let selectors = services.iter().map(|(namespace, name)| async move {
            let target = format!("{namespace}/{name}");
            let url = core_path(namespace, &["services", name]);
            let service =
                self.get_opt::<KubeObject<ServiceSpec>>("read webhook Service", target, url).await?;
            let selector = service.and_then(|service| service.spec.selector).unwrap_or_default();
            Ok::<_, Error>(((namespace.clone(), name.clone()), selector))
        });
        let selectors: Selectors = try_join_all(selectors).await?.into_iter().collect();

        let backends = selectors.iter().map(|((namespace, _), labels)| (sanitize(namespace), labels.clone()));
        let mut admission = WebhookBackends::new(backends);
        admission.covers_evictions = covers_evictions;
        for webhook in webhooks {
            let Some((webhook, is_for_pods)) = to_required(webhook, &selectors) else { continue };
            admission.required_for_pods.extend(is_for_pods.then(|| webhook.clone()));
            admission.required.push(webhook);
        }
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

fn service_of(webhook: &WebhookWire) -> Option<WebhookService> {
    let service = webhook.client_config.service.as_ref()?;
    Some((service.namespace.clone(), service.name.clone()))
}

/// Returns the webhook and whether new pods need it, or `None` if its failure is ignored or its pods are unknown.
fn to_required(webhook: WebhookWire, selectors: &Selectors) -> Option<(PodWebhook, bool)> {
    if webhook.failure_policy.as_deref() == Some("Ignore") {
        return None;
    }

    let is_for_pods = webhook.rules.iter().any(matches_new_pods);
    let service = service_of(&webhook)?;
    let mut backends = Labels::default();
    for (key, value) in selectors.get(&service)? {
        backends.insert(key.clone(), value.clone());
    }

    // A webhook without a selector covers everything.
    let required = PodWebhook {
        name: sanitize(&webhook.name),
        namespace: sanitize(&service.0),
        service: sanitize(&service.1),
        backends,
        namespace_selector: parse_selector(Some(webhook.namespace_selector.unwrap_or_default())),
        object_selector: parse_selector(Some(webhook.object_selector.unwrap_or_default())),
        has_conditions: !webhook.match_conditions.is_empty(),
    };
    Some((required, is_for_pods))
}

fn matches_new_pods(rule: &WebhookRule) -> bool {
    let has = |values: &[String], wanted: &str| values.iter().any(|value| value == wanted || value == "*");
    // The wildcard for subresources also matches the resource itself.
    let is_pod = |resource: &String| matches!(resource.trim_end_matches("/*"), "pods" | "*");
    has(&rule.operations, "CREATE")
        && has(&rule.api_groups, "")
        && has(&rule.api_versions, "v1")
        && rule.resources.iter().any(is_pod)
        && rule.scope.as_deref() != Some("Cluster")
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn webhook_is_required_if_one_rule_covers_new_pods_and_failures_count() {
        let rule = |field: &str, value: Value| {
            let mut rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
            rule[field] = value;
            rule
        };
        let pods = || rule("scope", json!("Namespaced"));
        let cases = [
            (json!("Fail"), json!([pods()]), true),
            (Value::Null, json!([pods()]), true),
            (json!("Ignore"), json!([pods()]), false),
            (json!("Fail"), json!([rule("resources", json!(["services"])), pods()]), true),
            (json!("Fail"), json!([rule("resources", json!(["services", "pods/*"]))]), true),
            (json!("Fail"), json!([rule("operations", json!(["UPDATE", "CREATE"]))]), true),
            (json!("Fail"), json!([rule("apiGroups", json!(["metrics.k8s.io"]))]), false),
            (json!("Fail"), json!([rule("scope", json!("Cluster"))]), false),
            (json!("Fail"), json!([]), false),
        ];

        let selectors = [(("policy".to_owned(), "policy".to_owned()), BTreeMap::new())].into();
        for (policy, rules, is_required) in cases {
            let client = json!({"service": {"namespace": "policy", "name": "policy"}});
            let webhook = json!({"failurePolicy": policy, "rules": rules, "clientConfig": client});
            let wire = serde_json::from_value(webhook.clone()).unwrap();
            assert_eq!(
                to_required(wire, &selectors).is_some_and(|(_, is_for_pods)| is_for_pods),
                is_required,
                "{webhook}"
            );
        }
    }
}

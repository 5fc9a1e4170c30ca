//! Finds a webhook or an admission policy that judges the updates of a PDB.
//!
//! A dry run cannot prove that it allows an undo. By default, Kyverno admits a violation that is unchanged.

use crate::Result;
use crate::error::ignore_permanent;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::read::owners::budget_path;
use crate::kube::rows::SelectorWire;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{BudgetKey, Labels};
use pitstop_rows::parse_selector;
use serde::Deserialize;
use serde_json::Value;

/// The labels that selectors are matched against. `None` means that they could not be read.
struct Subject {
    labels: Option<Labels>,
    namespace_labels: Option<Labels>,
}

impl Cluster {
    /// Names the first that covers `budget`. Those that the user may not list are not found.
    pub async fn find_budget_policy(&self, budget: &BudgetKey) -> Result<Option<String>> {
        let (validating, mutating, policies) = futures::try_join!(
            self.list_admission_objects("validatingwebhookconfigurations"),
            self.list_admission_objects("mutatingwebhookconfigurations"),
            self.list_admission_objects("validatingadmissionpolicies"),
        )?;
        let all = validating.iter().chain(&mutating).flat_map(|it| items(&it["webhooks"]));
        let webhooks: Vec<&Value> = all.filter(|it| covers_budgets(&it["rules"])).collect();
        let policies: Vec<&Value> = policies
            .iter()
            .filter(|it| covers_budgets(&it["spec"]["matchConstraints"]["resourceRules"]))
            .collect();
        if webhooks.is_empty() && policies.is_empty() {
            return Ok(None);
        }

        let namespace_url = path(&["api", "v1", "namespaces", &budget.namespace]);
        let subject = Subject {
            labels: self.fetch_labels(budget, budget_path(budget)).await?,
            namespace_labels: self.fetch_labels(budget, namespace_url).await?,
        };
        if let Some(webhook) = webhooks.iter().find(|webhook| subject.is_selected_by(webhook)) {
            return Ok(Some(format!("webhook {}", text(&webhook["name"]))));
        }

        // A policy denies nothing without a binding.
        for binding in self.list_admission_objects("validatingadmissionpolicybindings").await? {
            let spec = &binding["spec"];
            let is_bound = |policy: &&Value| {
                policy["metadata"]["name"] == spec["policyName"]
                    && subject.is_selected_by(&policy["spec"]["matchConstraints"])
            };
            let denies = items(&spec["validationActions"]).any(|action| action == "Deny");
            if denies && subject.is_selected_by(&spec["matchResources"]) && policies.iter().any(is_bound) {
                return Ok(Some(format!("policy {}", text(&spec["policyName"]))));
            }
        }
        Ok(None)
    }

    async fn list_admission_objects(&self, plural: &str) -> Result<Vec<Value>> {
        let url = path(&["apis", "admissionregistration.k8s.io", "v1", plural]);
        let objects = self.fetch_items(&ApiRequest::list("list admission rules", url)).await;
        Ok(ignore_permanent(objects)?.unwrap_or_default())
    }

    async fn fetch_labels(&self, budget: &BudgetKey, url: String) -> Result<Option<Labels>> {
        let object = self.get::<KubeObject>("read the labels for", budget, url).await;
        Ok(ignore_permanent(object)?.map(|object| object.metadata.labels))
    }
}

impl Subject {
    fn is_selected_by(&self, scope: &Value) -> bool {
        let may_match = |selector: &Value, labels: Option<&Labels>| {
            // A missing selector selects everything.
            let selector = parse_selector(Some(SelectorWire::deserialize(selector).unwrap_or_default()));
            labels.is_none_or(|labels| selector.matches(labels))
        };
        may_match(&scope["objectSelector"], self.labels.as_ref())
            && may_match(&scope["namespaceSelector"], self.namespace_labels.as_ref())
    }
}

fn covers_budgets(rules: &Value) -> bool {
    items(rules).any(|rule| {
        // The wildcard for subresources also matches the resource itself.
        let has = |field: &str, wanted: &str| {
            let mut values = items(&rule[field]).filter_map(Value::as_str);
            values.any(|value| ["*", wanted].contains(&value.trim_end_matches("/*")))
        };
        has("operations", "UPDATE") && has("apiGroups", "policy") && has("resources", "poddisruptionbudgets")
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    sanitize(value.as_str().unwrap_or_default())
}

//! Reads what namespaces contribute to a forecast: their ResourceQuotas and their labels.

use crate::Result;
use crate::error::ignore_permanent;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::kube::client::shapes::KubeObject;
use pitstop_domain::base::selector::{Requirement, Selector, SelectorOperator};
use pitstop_domain::cluster::inspection::{Inspection, Quota};
use pitstop_domain::{PodRow, Pods, Text};
use pitstop_rows::{parse_exact_milli, sanitize_owned};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct QuotaSpec {
    scopes: Vec<String>,
    scope_selector: ScopeSelector,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ScopeSelector {
    match_expressions: Vec<ScopeRequirement>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ScopeRequirement {
    scope_name: String,
    operator: SelectorOperator,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct QuotaStatus {
    hard: BTreeMap<String, Value>,
    used: BTreeMap<String, Value>,
}

impl Cluster {
    /// Inspects `pods` for a forecast in a cluster with the pods `all`.
    pub async fn inspect_for_forecast(&self, pods: &[PodRow], all: &Pods) -> Result<Inspection> {
        let mut inspection = Box::pin(self.inspect_pods(pods)).await?;
        self.inspect_namespaces(&mut inspection, all).await?;
        Ok(inspection)
    }

    /// Lists the quotas of one namespace, or of all. Returns `None` if the user may not.
    pub(super) async fn list_quotas(&self, namespace: Option<&Text>) -> Result<Option<Vec<Quota>>> {
        let url = match namespace {
            Some(namespace) => core_path(namespace, &["resourcequotas"]),
            None => "/api/v1/resourcequotas".to_owned(),
        };
        let objects =
            ignore_permanent(self.fetch_items(&ApiRequest::list("list ResourceQuotas", url)).await)?;
        Ok(objects.map(|all| all.into_iter().map(to_quota).collect()))
    }

    /// Adds the quotas of the inspected pods and, if a pod selects namespaces, their labels. What the user
    /// may not list stays unknown.
    pub async fn inspect_namespaces(&self, inspection: &mut Inspection, all: &Pods) -> Result<()> {
        let namespaces: BTreeSet<&Text> = inspection.new_pods.keys().map(|pod| &pod.namespace).collect();
        let Some(first) = namespaces.first() else {
            inspection.quotas = Some(Vec::new());
            return Ok(());
        };

        let objects = self.list_quotas((namespaces.len() == 1).then_some(*first)).await?;
        inspection.quotas = objects
            .map(|all| all.into_iter().filter(|quota| namespaces.contains(&quota.namespace)).collect());

        let pods =
            inspection.new_pods.values().map(|new| &new.row).chain(all.with_cross_namespace_anti_affinity());
        let rules: Vec<_> = pods.filter_map(|pod| pod.rules.as_deref()).collect();
        if rules
            .iter()
            .any(|rules| rules.apart.iter().chain(&rules.near).any(|term| term.namespace_selector.is_some()))
        {
            let request = ApiRequest::list("list namespaces", "/api/v1/namespaces".to_owned());
            let objects: Vec<KubeObject> =
                ignore_permanent(self.fetch_items(&request).await)?.unwrap_or_default();
            inspection.namespace_labels =
                objects.into_iter().map(|object| (object.metadata.name, object.metadata.labels)).collect();
        }
        Ok(())
    }
}

fn to_quota(object: KubeObject<QuotaSpec, QuotaStatus>) -> Quota {
    let KubeObject { metadata, spec, status } = object;
    let plain = spec.scopes.into_iter().map(|key| Requirement {
        key,
        operator: SelectorOperator::Exists,
        values: Vec::new(),
    });

    let selected = spec.scope_selector.match_expressions.into_iter().map(|it| Requirement {
        key: it.scope_name,
        operator: it.operator,
        values: it.values,
    });

    let amount = |value: &Value| i128::try_from(parse_exact_milli(value)?).ok();
    let free = |(name, hard): (&String, &Value)| {
        Some((sanitize_owned(name.clone()), amount(hard)? - amount(status.used.get(name)?)?))
    };
    Quota {
        namespace: sanitize_owned(metadata.namespace),
        name: sanitize_owned(metadata.name),
        scopes: Selector { expressions: plain.chain(selected).collect(), ..Selector::default() },
        free: status.hard.iter().filter_map(free).collect(),
        hard: status
            .hard
            .iter()
            .filter_map(|(name, hard)| Some((sanitize_owned(name.clone()), amount(hard)?)))
            .collect(),
    }
}

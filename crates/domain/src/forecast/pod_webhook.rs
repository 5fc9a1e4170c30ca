//! Decides whether evicting a webhook's backend would keep that backend from ever being created again.

use super::drain::{Health, predict_health};
use crate::base::labels::Labels;
use crate::base::selector::Selector;
use crate::base::time::Stamp;
use crate::cluster::inspection::Hazard;
use crate::cluster::pod::PodRow;

/// The API server sets this label on every namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// An admission webhook without whose answer the API server creates no pod in its scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodWebhook {
    pub name: String,
    /// The namespace of its Service.
    pub namespace: String,
    pub service: String,
    /// The selector of its Service.
    pub backends: Labels,
    pub namespace_selector: Selector,
    pub object_selector: Selector,
    /// Whether CEL expressions narrow its scope, which only the API server can evaluate.
    pub has_conditions: bool,
}

impl PodWebhook {
    pub fn is_served_by(&self, pod: &PodRow) -> bool {
        self.namespace == pod.key.namespace
            && !self.backends.is_empty()
            && pod.labels.contains_all(&self.backends)
    }

    /// Returns whether its scope depends on more of a namespace than its name.
    pub fn needs_namespace_labels(&self) -> bool {
        let Selector { labels, expressions, .. } = &self.namespace_selector;
        labels.keys().chain(expressions.iter().map(|it| it.key.as_str())).any(|key| key != NAMESPACE_NAME)
    }

    /// Judges the eviction of the backend `pod`. `neighbors` are the pods of its namespace.
    pub fn hazard_of(
        &self,
        pod: &PodRow,
        neighbors: &[PodRow],
        namespace_labels: Option<&Labels>,
        now: Stamp,
    ) -> Option<Hazard> {
        let is_other_backend = |it: &&PodRow| it.key != pod.key && it.is_active() && self.is_served_by(it);
        let others: Vec<&PodRow> = neighbors.iter().filter(is_other_backend).collect();
        if others.iter().any(|other| other.ready) {
            return None;
        }

        let role = format!("it is the last Ready backend of webhook {}", self.name);
        let blocks_others = || {
            Some(Hazard::BlocksOthers(format!(
                "{role}; until it is back, no pod in its scope can be created"
            )))
        };
        if !self.object_selector.matches(&pod.labels) {
            return blocks_others();
        }

        let doubt = match self.scope_of(&self.namespace, namespace_labels) {
            NamespaceScope::Exempt => return blocks_others(),
            NamespaceScope::Unknown => Some("the labels of its namespace cannot be read"),
            NamespaceScope::Covered => {
                self.has_conditions.then_some("its matchConditions were not evaluated")
            }
        };
        if let Some(doubt) = doubt {
            return Some(Hazard::Inconclusive(format!("{role}, which may have to admit it ({doubt})")));
        }

        // Such a pod has been admitted already.
        if others.iter().any(|other| !matches!(predict_health(other, None, now), Health::Stuck(_))) {
            return Some(Hazard::Transient(format!("{role}, and another one is still starting")));
        }
        Some(Hazard::LastBackend(format!(
            "{role}, which would have to admit its replacement; add a replica first"
        )))
    }

    /// Returns `false` only if the namespace is known to be exempt.
    pub fn may_cover_namespace(&self, namespace: &str, labels: Option<&Labels>) -> bool {
        !matches!(self.scope_of(namespace, labels), NamespaceScope::Exempt)
    }

    fn scope_of(&self, namespace: &str, labels: Option<&Labels>) -> NamespaceScope {
        if labels.is_none() && self.needs_namespace_labels() {
            return NamespaceScope::Unknown;
        }

        let mut labels = labels.cloned().unwrap_or_default();
        labels.insert(NAMESPACE_NAME.to_owned(), namespace.to_owned());
        if self.namespace_selector.matches(&labels) {
            NamespaceScope::Covered
        } else {
            NamespaceScope::Exempt
        }
    }
}

enum NamespaceScope {
    Covered,
    Exempt,
    Unknown,
}

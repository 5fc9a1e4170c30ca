//! Decides whether evicting a webhook's backend would keep that backend from ever being created again.

use super::drain::{Health, predict_health};
use crate::base::labels::Labels;
use crate::base::selector::{Requirement, Selector, SelectorOperator};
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
        if others.iter().any(|other| other.is_spare(now)) {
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

    /// Returns `false` only if its selector names no namespace but its own.
    pub fn may_cover_other_namespaces(&self) -> bool {
        let Selector { labels, expressions, .. } = &self.namespace_selector;
        let names_only_own = |it: &Requirement| {
            it.key == NAMESPACE_NAME
                && it.operator == SelectorOperator::In
                && it.values.iter().all(|name| *name == self.namespace)
        };
        labels.get(NAMESPACE_NAME) != Some(self.namespace.as_str()) && !expressions.iter().any(names_only_own)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::selector::parse;
    use crate::cluster::pod::{PodPhase, sample_of};
    use crate::forecast::webhook_needs::{ObservedWebhook, find_cycles};

    const NOW: Stamp = Stamp(1000);

    /// Builds a webhook that covers all pods, in a namespace of its own name.
    fn webhook(name: &str) -> PodWebhook {
        PodWebhook {
            name: name.to_owned(),
            namespace: name.to_owned(),
            service: name.to_owned(),
            backends: [("app", name)].into(),
            namespace_selector: Selector::default(),
            object_selector: Selector::default(),
            has_conditions: false,
        }
    }

    fn backend(name: &str) -> PodRow {
        sample_of("policy", "policy", name)
    }

    fn waiting(reason: &str) -> PodRow {
        PodRow { has_ready_condition: false, waiting: Some(reason.to_owned()), ..backend("b") }
    }

    fn terminating(deadline: Stamp) -> PodRow {
        PodRow { deleting: Some(deadline), ..backend("b") }
    }

    #[test]
    fn only_another_serving_backend_frees_the_last_one() {
        let hazard =
            |other: PodRow| webhook("policy").hazard_of(&backend("a"), &[backend("a"), other], None, NOW);
        assert_eq!(hazard(backend("b")), None);
        assert!(matches!(hazard(waiting("ContainerCreating")), Some(Hazard::Transient(_))));

        let useless = [
            terminating(Stamp(2000)),
            waiting("CrashLoopBackOff"),
            PodRow { node: None, ..waiting("Unschedulable") },
            PodRow { has_ready_condition: false, phase: PodPhase::Failed, ..backend("b") },
            sample_of("policy", "other", "b"),
            sample_of("other", "policy", "b"),
        ];
        for other in useless {
            assert!(matches!(hazard(other.clone()), Some(Hazard::LastBackend(_))), "{other:?}");
        }
    }

    #[test]
    fn namespace_is_exempt_only_if_its_labels_are_known() {
        let scoped = PodWebhook { namespace_selector: parse("tier=apps").unwrap(), ..webhook("policy") };
        let hazard = |labels: Option<&Labels>| scoped.hazard_of(&backend("a"), &[], labels, NOW);
        let (covered, exempt): (Labels, Labels) = ([("tier", "apps")].into(), [("tier", "system")].into());

        assert!(matches!(hazard(Some(&covered)), Some(Hazard::LastBackend(_))));
        assert!(matches!(hazard(Some(&exempt)), Some(Hazard::BlocksOthers(_))));
        assert!(matches!(hazard(None), Some(Hazard::Inconclusive(_))));
        let may_cover =
            [Some(&covered), Some(&exempt), None].map(|labels| scoped.may_cover_namespace("shop", labels));
        assert_eq!(may_cover, [true, false, true]);
    }

    #[test]
    fn webhook_is_returning_while_one_backend_starts_or_stops_in_time() {
        let cases = [
            (vec![], false),
            (vec![waiting("CrashLoopBackOff")], false),
            (vec![waiting("CrashLoopBackOff"), waiting("ContainerCreating")], true),
            (vec![terminating(Stamp(1001))], true),
            (vec![terminating(NOW)], false),
            (vec![sample_of("policy", "other", "b")], false),
        ];
        for (neighbors, expected) in cases {
            let observed = ObservedWebhook { webhook: &webhook("policy"), neighbors, namespace_labels: None };
            assert_eq!(observed.is_returning(NOW), expected, "{:?}", observed.neighbors);
        }
    }

    #[test]
    fn cycle_exists_if_any_backend_may_need_the_other_webhook() {
        let policy = webhook("policy");
        let mesh = PodWebhook { object_selector: parse("mesh=on").unwrap(), ..webhook("mesh") };
        let mut meshed = backend("b");
        meshed.labels.insert("mesh".into(), "on".into());

        for (neighbors, cycles) in [(vec![backend("a")], 0), (vec![backend("a"), meshed], 1), (vec![], 1)] {
            let observed = [
                ObservedWebhook { webhook: &policy, neighbors, namespace_labels: None },
                ObservedWebhook {
                    webhook: &mesh,
                    neighbors: vec![sample_of("mesh", "mesh", "a")],
                    namespace_labels: None,
                },
            ];
            assert_eq!(find_cycles(&observed).len(), cycles, "{:?}", observed[0].neighbors);
        }
    }
}

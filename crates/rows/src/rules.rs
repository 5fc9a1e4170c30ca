//! Parses the tolerations, affinities and topology spread constraints of pods, and the node affinity of
//! volumes.

use crate::selector::{RequirementWire, SelectorWire, parse_selector};
use crate::{nullable, sanitize_labels, sanitize_owned};
use pitstop_domain::Labels;
use pitstop_domain::base::ids::Text;
use pitstop_domain::base::selector::Selector;
use pitstop_domain::base::shared::Shared;
use pitstop_domain::cluster::scheduling::{
    NodeTerm, PodTerm, SchedulingRules, Spread, Toleration, UnreachableToleration,
};
use pitstop_domain::cluster::workload::daemon_set::DaemonPlacement;
use serde::Deserialize;

/// Tolerations that admission adds to every pod. They do not affect where it can be scheduled.
const DEFAULT_TOLERATION_KEYS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// An entry of a pod's `spec.tolerations`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct TolerationWire {
    key: Option<Text>,
    operator: Option<Text>,
    value: Option<Text>,
    effect: Option<Text>,
    #[serde(rename = "tolerationSeconds")]
    seconds: Option<i64>,
}

/// A pod's `spec.affinity`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_field_names, reason = "matches the Kubernetes field names")]
pub struct AffinityWire {
    #[serde(deserialize_with = "nullable")]
    node_affinity: NodeAffinity,
    #[serde(deserialize_with = "nullable")]
    pod_affinity: PodAffinity,
    #[serde(deserialize_with = "nullable")]
    pod_anti_affinity: PodAffinity,
}

impl AffinityWire {
    pub(super) fn clear_node_affinity(&mut self) {
        self.node_affinity.required = None;
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeAffinity {
    #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
    required: Option<TermsWire>,
}

/// A node selector, whose terms are alternatives.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct TermsWire {
    #[serde(deserialize_with = "nullable")]
    node_selector_terms: Vec<TermWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TermWire {
    #[serde(deserialize_with = "nullable")]
    match_expressions: Vec<RequirementWire>,
    #[serde(deserialize_with = "nullable")]
    match_fields: Vec<RequirementWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodAffinity {
    #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution", deserialize_with = "nullable")]
    required: Vec<PodTermWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodTermWire {
    label_selector: Option<SelectorWire>,
    #[serde(deserialize_with = "nullable")]
    namespaces: Vec<String>,
    namespace_selector: Option<SelectorWire>,
    topology_key: String,
    #[serde(deserialize_with = "nullable")]
    match_label_keys: Vec<String>,
}

/// An entry of a pod's `spec.topologySpreadConstraints`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SpreadWire {
    max_skew: u32,
    topology_key: String,
    when_unsatisfiable: String,
    label_selector: Option<SelectorWire>,
    min_domains: Option<u32>,
    node_affinity_policy: Option<String>,
    node_taints_policy: Option<String>,
    #[serde(deserialize_with = "nullable")]
    match_label_keys: Vec<String>,
}

/// Adds a pod's tolerations, affinities and spread constraints to `base`, omitting the default tolerations.
/// Returns `None` if the pod has no scheduling rules.
pub(crate) fn scheduling_rules(
    tolerations: Vec<TolerationWire>,
    affinity: AffinityWire,
    spread: Vec<SpreadWire>,
    base: SchedulingRules,
    labels: &Labels,
) -> Option<Shared<SchedulingRules>> {
    let stays_for =
        unreachable_toleration(&tolerations).filter(|stays| *stays != UnreachableToleration::DEFAULT);
    let hard = spread.into_iter().filter(|wire| wire.when_unsatisfiable == "DoNotSchedule");
    let mut tolerations: Vec<Toleration> =
        tolerations.into_iter().filter_map(TolerationWire::into_toleration).collect();
    // `collect` reuses the allocation of the larger wire type, so release the excess.
    tolerations.shrink_to_fit();

    let rules = SchedulingRules {
        tolerations,
        node_terms: affinity.node_affinity.required.map(TermsWire::into_terms),
        apart: affinity.pod_anti_affinity.into_terms(labels),
        near: affinity.pod_affinity.into_terms(labels),
        spread: hard.map(|wire| wire.into_spread(labels)).collect(),
        stays_for,
        ..base
    };
    (!rules.is_empty()).then(|| rules.into())
}

/// Converts the fields of a DaemonSet's pod template that select its nodes.
pub fn daemon_placement(
    node_selector: Labels,
    tolerations: Vec<TolerationWire>,
    affinity: AffinityWire,
) -> DaemonPlacement {
    let rules = SchedulingRules {
        tolerations: tolerations.into_iter().filter_map(TolerationWire::into_toleration).collect(),
        node_terms: affinity.node_affinity.required.map(TermsWire::into_terms),
        ..SchedulingRules::default()
    };
    DaemonPlacement { node_selector: sanitize_labels(node_selector), rules }
}

/// Returns how long the pod stays on an unreachable node, which is the shortest matching toleration. Returns
/// `None` if no toleration matches.
fn unreachable_toleration(tolerations: &[TolerationWire]) -> Option<UnreachableToleration> {
    let tolerates = |wire: &&TolerationWire| {
        let key = wire.key.as_deref().unwrap_or_default();
        (key.is_empty() || key == DEFAULT_TOLERATION_KEYS[1])
            && matches!(wire.effect.as_deref(), None | Some("" | "NoExecute"))
    };
    let mut matching = tolerations.iter().filter(tolerates).peekable();
    matching.peek()?;
    let shortest = matching.filter_map(|wire| wire.seconds).min();
    Some(shortest.map_or(UnreachableToleration::Ever, |secs| {
        UnreachableToleration::Seconds(u32::try_from(secs.max(0)).unwrap_or(u32::MAX))
    }))
}

impl TolerationWire {
    /// Returns whether this tolerates the `node.kubernetes.io/unschedulable` taint.
    pub(super) fn tolerates_cordon(&self) -> bool {
        let is_exists = self.operator.as_deref() == Some("Exists");
        let has_key = match self.key.as_deref() {
            None | Some("") => is_exists,
            Some(key) => key == "node.kubernetes.io/unschedulable",
        };
        has_key && matches!(self.effect.as_deref(), None | Some("" | "NoSchedule"))
    }

    fn into_toleration(self) -> Option<Toleration> {
        let key = self.key.unwrap_or_default();
        let effect = self.effect.unwrap_or_default();
        if DEFAULT_TOLERATION_KEYS.contains(&key.as_str()) && effect == "NoExecute" {
            return None;
        }
        Some(Toleration {
            key: sanitize_owned(key),
            value: sanitize_owned(self.value.unwrap_or_default()),
            exists: self.operator.as_deref() == Some("Exists"),
            effect: sanitize_owned(effect),
        })
    }
}

impl TermsWire {
    /// Converts the selector's terms. A term with an unknown operator matches no node.
    pub(super) fn into_terms(self) -> Vec<NodeTerm> {
        let convert = |wires: Vec<RequirementWire>| {
            wires.into_iter().map(RequirementWire::into_requirement).collect::<Option<Vec<_>>>()
        };
        self.node_selector_terms
            .into_iter()
            .map(|term| match (convert(term.match_expressions), convert(term.match_fields)) {
                (Some(expressions), Some(fields)) => NodeTerm { expressions, fields },
                // An invalid term matches no node.
                _ => NodeTerm::default(),
            })
            .collect()
    }
}

impl PodAffinity {
    fn into_terms(self, labels: &Labels) -> Vec<PodTerm> {
        self.required
            .into_iter()
            .map(|term| PodTerm {
                selector: selector_with_label_keys(term.label_selector, term.match_label_keys, labels),
                namespaces: term.namespaces.into_iter().map(sanitize_owned).collect(),
                everywhere: term.namespace_selector.is_some(),
                namespace_selector: term
                    .namespace_selector
                    .map(|wire| parse_selector(Some(wire)))
                    .filter(|selector| *selector != Selector::default()),
                topology: sanitize_owned(term.topology_key),
            })
            .collect()
    }
}

impl SpreadWire {
    fn into_spread(self, labels: &Labels) -> Spread {
        Spread {
            selector: selector_with_label_keys(self.label_selector, self.match_label_keys, labels),
            topology: sanitize_owned(self.topology_key),
            skew: self.max_skew.max(1),
            least_places: self.min_domains.unwrap_or(1),
            honors_taints: self.node_taints_policy.as_deref() == Some("Honor"),
            ignores_affinity: self.node_affinity_policy.as_deref() == Some("Ignore"),
        }
    }
}

/// Extends a selector with the pod's own values for `matchLabelKeys`.
fn selector_with_label_keys(wire: Option<SelectorWire>, keys: Vec<String>, labels: &Labels) -> Selector {
    let mut selector = parse_selector(wire);
    let pod_labels = keys.into_iter().filter_map(|key| labels.get(&key).map(|value| (key, value)));
    selector.labels.extend(sanitize_labels(pod_labels.collect()).iter());
    selector
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::base::selector::SelectorOperator;
    use serde_json::{Value, json};

    fn parse_rules(tolerations: Value, affinity: Value, spread: Value) -> Option<Shared<SchedulingRules>> {
        let labels = Labels::from([("hash", "h1")]);
        scheduling_rules(
            serde_json::from_value(tolerations).unwrap(),
            serde_json::from_value(affinity).unwrap(),
            serde_json::from_value(spread).unwrap(),
            SchedulingRules::default(),
            &labels,
        )
    }

    #[test]
    fn typical_pod_has_no_rules() {
        let defaults = json!([
            {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300},
            {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300},
        ]);
        let soft = json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"}]);
        assert_eq!(parse_rules(defaults, json!({"nodeAffinity": null}), soft), None);
    }

    #[test]
    fn parses_unreachable_toleration_seconds() {
        let toleration_for =
            |text: Value| parse_rules(text, json!({}), json!([])).and_then(|rules| rules.stays_for);
        let unreachable_for = |secs: Option<u32>| {
            json!([{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute",
                    "tolerationSeconds": secs}])
        };
        assert_eq!(toleration_for(unreachable_for(Some(300))), None, "as usual");
        assert_eq!(toleration_for(unreachable_for(Some(20))), Some(UnreachableToleration::Seconds(20)));
        assert_eq!(toleration_for(unreachable_for(None)), Some(UnreachableToleration::Ever));
        assert_eq!(toleration_for(json!([{"operator": "Exists"}])), Some(UnreachableToleration::Ever));
        assert_eq!(toleration_for(json!([{"key": "gpu", "operator": "Exists"}])), None);
    }

    #[test]
    fn parses_all_scheduling_rules() {
        let rules = parse_rules(
            json!([{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]),
            json!({
                "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                    {"matchExpressions": [{"key": "cores", "operator": "Gt", "values": ["4"]}]},
                    {"matchExpressions": [{"key": "cores", "operator": "Unheard"}]}]}},
                "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                    {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname",
                     "matchLabelKeys": ["hash"]}]},
            }),
            json!([{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
                    "labelSelector": {}, "nodeTaintsPolicy": "Honor"}]),
        )
        .expect("rules");
        assert_eq!(rules.tolerations[0].key, "gpu");

        let terms = rules.node_terms.as_ref().expect("terms");
        assert_eq!(terms[0].expressions[0].operator, SelectorOperator::Gt);
        assert_eq!(terms[1], NodeTerm::default(), "what cannot be read holds for no node");
        assert_eq!(rules.apart[0].selector.labels.len(), 2);
        assert!(!rules.apart[0].everywhere && rules.near.is_empty());
        assert!(rules.spread[0].honors_taints && rules.spread[0].least_places == 1);
    }
}

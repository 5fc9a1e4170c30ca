//! Matching of label selectors, node selectors, node affinity and taints.

use serde_json::Value;

use super::read::{items, text};
use crate::JsonExt;

/// The JSON pointer to the required node affinity terms in a pod spec.
const NODE_TERMS: &str =
    "/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";

/// Returns whether a `LabelSelector` matches `labels`. A missing selector matches nothing and `{}` matches
/// everything. A selector with an unknown operator is invalid and matches nothing.
pub fn matches(selector: &Value, labels: &Value) -> bool {
    let mut expressions = selector["matchExpressions"].items().iter();
    selector.is_object()
        && contains(labels, &selector["matchLabels"])
        && expressions.all(|expression| matches_expression(expression, labels))
}

/// Returns the object's labels, or null if it has none.
pub fn labels(object: &Value) -> &Value {
    &object["metadata"]["labels"]
}

/// Returns whether `labels` contains every pair in an equality selector, such as a `nodeSelector` or a
/// Service's selector.
pub fn contains(labels: &Value, required: &Value) -> bool {
    required.fields().all(|(key, value)| labels.get(key) == Some(value))
}

fn matches_expression(expression: &Value, labels: &Value) -> bool {
    let value = labels.get(text(expression, "/key"));
    let listed = || value.is_some_and(|value| items(expression, "/values").contains(value));
    match text(expression, "/operator") {
        "In" => listed(),
        "NotIn" => !listed(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => parse_operands(value, expression).is_some_and(|(actual, limit)| actual > limit),
        "Lt" => parse_operands(value, expression).is_some_and(|(actual, limit)| actual < limit),
        _ => false,
    }
}

fn parse_operands(value: Option<&Value>, expression: &Value) -> Option<(i64, i64)> {
    let actual = value?.as_str()?.parse().ok()?;
    let limit = items(expression, "/values").first()?.as_str()?.parse().ok()?;
    Some((actual, limit))
}

/// Returns whether `node` satisfies the pod's `nodeSelector` and required node affinity.
pub fn matches_node(pod_spec: &Value, node: &Value) -> bool {
    if !contains(labels(node), &pod_spec["nodeSelector"]) {
        return false;
    }
    let required = pod_spec.pointer(NODE_TERMS).and_then(Value::as_array);
    required.is_none_or(|terms| terms.iter().any(|term| matches_term(term, node)))
}

fn matches_term(term: &Value, node: &Value) -> bool {
    let expressions = items(term, "/matchExpressions");
    let fields = items(term, "/matchFields");
    !(expressions.is_empty() && fields.is_empty())
        && expressions.iter().all(|expression| matches_expression(expression, labels(node)))
        && fields.iter().all(|field| matches_field(field, node))
}

/// Evaluates a `matchFields` requirement. Nodes can be selected only by `metadata.name`.
fn matches_field(field: &Value, node: &Value) -> bool {
    let is_listed = items(field, "/values").contains(&node["metadata"]["name"]);
    text(field, "/key") == "metadata.name"
        && match text(field, "/operator") {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => false,
        }
}

/// Returns the node names that the pod's affinity restricts it to, or `None` unless every term lists names.
pub fn named_nodes(pod_spec: &Value) -> Option<Vec<&str>> {
    let terms = items(pod_spec, NODE_TERMS);
    let named = |term| items(term, "/matchFields").iter().find(|field| text(field, "/operator") == "In");
    let mut names = Vec::new();
    for term in terms {
        names.extend(items(named(term)?, "/values").iter().filter_map(Value::as_str));
    }
    (!terms.is_empty()).then_some(names)
}

/// Returns whether any of `tolerations` tolerates `taint`.
pub fn tolerates(tolerations: &[Value], taint: &Value) -> bool {
    tolerations.iter().any(|toleration| toleration_covers(toleration, taint))
}

/// Returns whether `toleration` tolerates `taint`. An empty effect or key matches any.
pub fn toleration_covers(toleration: &Value, taint: &Value) -> bool {
    let is_equal = |field: &str| toleration[field].text() == taint[field].text();
    let covers = |field: &str| toleration[field].text().is_empty() || is_equal(field);
    covers("effect") && covers("key") && (toleration["operator"] == "Exists" || is_equal("value"))
}

/// Returns the node's first `NoSchedule` or `NoExecute` taint that the pod does not tolerate.
pub fn find_untolerated_taint<'a>(pod_spec: &Value, node: &'a Value) -> Option<&'a Value> {
    untolerated_taints(pod_spec, node)
        .find(|taint| matches!(taint["effect"].text(), "NoSchedule" | "NoExecute"))
}

fn untolerated_taints<'a>(pod_spec: &Value, node: &'a Value) -> impl Iterator<Item = &'a Value> {
    items(node, "/spec/taints").iter().filter(|taint| !tolerates(items(pod_spec, "/tolerations"), taint))
}

/// Counts the node's `PreferNoSchedule` taints that the pod does not tolerate.
pub fn count_soft_taints(pod_spec: &Value, node: &Value) -> usize {
    untolerated_taints(pod_spec, node).filter(|taint| taint["effect"] == "PreferNoSchedule").count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn label_selectors_match_labels() {
        let labels = json!({ "app": "web", "tier": "front" });
        for (selector, expected) in [
            (json!({}), true),
            (json!(null), false),
            (json!({ "matchLabels": { "app": "web" } }), true),
            (json!({ "matchLabels": { "app": "db" } }), false),
            (
                json!({ "matchExpressions": [{ "key": "app", "operator": "In", "values": ["db", "web"] }] }),
                true,
            ),
            (
                json!({ "matchExpressions": [{ "key": "app", "operator": "NotIn", "values": ["web"] }] }),
                false,
            ),
            (
                json!({ "matchExpressions": [{ "key": "gone", "operator": "NotIn", "values": ["web"] }] }),
                true,
            ),
            (json!({ "matchExpressions": [{ "key": "tier", "operator": "Exists" }] }), true),
            (json!({ "matchExpressions": [{ "key": "tier", "operator": "DoesNotExist" }] }), false),
            (json!({ "matchExpressions": [{ "key": "tier", "operator": "Unheard" }] }), false),
        ] {
            assert_eq!(matches(&selector, &labels), expected, "{selector}");
        }
    }

    #[test]
    fn node_affinity_matches_by_field_and_label() {
        let node = json!({ "metadata": { "name": "w1", "labels": { "disk": "ssd" } } });
        let affinity = |terms: Value| {
            json!({ "affinity": { "nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } } } })
        };
        let field =
            json!([{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["w1"] }] }]);
        assert!(matches_node(&affinity(field.clone()), &node));
        assert_eq!(named_nodes(&affinity(field)), Some(vec!["w1"]));
        assert_eq!(named_nodes(&json!({})), None);
        let label = json!([{ "matchExpressions": [{ "key": "disk", "operator": "In", "values": ["hdd"] }] }]);
        assert!(!matches_node(&affinity(label), &node));
        assert!(!matches_node(&json!({ "nodeSelector": { "disk": "hdd" } }), &node));
    }

    #[test]
    fn tolerations_match_taints() {
        let taint = json!({ "key": "k", "value": "v", "effect": "NoSchedule" });
        for (toleration, expected) in [
            (json!({ "operator": "Exists" }), true),
            (json!({ "key": "k", "operator": "Exists" }), true),
            (json!({ "key": "k", "value": "v" }), true),
            (json!({ "key": "k", "value": "other" }), false),
            (json!({ "key": "k", "operator": "Exists", "effect": "NoExecute" }), false),
        ] {
            assert_eq!(toleration_covers(&toleration, &taint), expected, "{toleration}");
        }
    }
}

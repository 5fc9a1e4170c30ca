//! Label selectors, in string and object form, and field selectors.

use serde_json::Value;

use super::request::{Call, Target};
use crate::{JsonExt, Resource, Status};

#[derive(Debug, Clone, PartialEq)]
enum Requirement {
    In(String, Vec<String>),
    NotIn(String, Vec<String>),
    Exists(String),
    DoesNotExist(String),
    GreaterThan(String, i64),
    LessThan(String, i64),
}

impl Requirement {
    fn matches(&self, labels: &Value) -> bool {
        let number = |key: &String| labels[key].as_str().and_then(|value| value.parse::<i64>().ok());
        match self {
            Requirement::In(key, values) => values.iter().any(|value| labels[key] == *value),
            Requirement::NotIn(key, values) => values.iter().all(|value| labels[key] != *value),
            Requirement::Exists(key) => labels.get(key).is_some(),
            Requirement::DoesNotExist(key) => labels.get(key).is_none(),
            Requirement::GreaterThan(key, bound) => number(key).is_some_and(|value| value > *bound),
            Requirement::LessThan(key, bound) => number(key).is_some_and(|value| value < *bound),
        }
    }
}

/// A label selector parsed from a query string.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LabelSelector(Vec<Requirement>);

impl LabelSelector {
    /// Parses a selector such as `a=b,c in (d,e),!f`. Errors use the API server's messages.
    pub fn parse(text: &str) -> Result<LabelSelector, String> {
        let parts = split_outside_parentheses(text).map(str::trim).filter(|part| !part.is_empty());
        parts.map(parse_requirement).collect::<Result<_, _>>().map(LabelSelector)
    }

    /// Returns `true` if `labels`, a JSON object or null, satisfies every requirement.
    pub fn matches(&self, labels: &Value) -> bool {
        self.0.iter().all(|requirement| requirement.matches(labels))
    }
}

fn split_outside_parentheses(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    text.split(move |ch| {
        depth += i32::from(ch == '(') - i32::from(ch == ')');
        ch == ',' && depth == 0
    })
}

fn parse_requirement(part: &str) -> Result<Requirement, String> {
    if let Some(key) = part.strip_prefix('!') {
        return Ok(Requirement::DoesNotExist(parse_label_key(key)?));
    }

    for (operator, positive) in [("!=", false), ("==", true), ("=", true)] {
        if let Some((key, value)) = part.split_once(operator) {
            let key = parse_label_key(key)?;
            let values = vec![parse_label_value(value)?];
            return Ok(if positive { Requirement::In(key, values) } else { Requirement::NotIn(key, values) });
        }
    }

    for (operator, above) in [('>', true), ('<', false)] {
        if let Some((key, value)) = part.split_once(operator) {
            let bound = value.trim().parse().map_err(|_| {
                format!("unable to parse requirement: values[0][{}]: Invalid value: {value:?}: for 'Gt', 'Lt' operators, the value must be an integer", key.trim())
            })?;
            let requirement = if above { Requirement::GreaterThan } else { Requirement::LessThan };
            return Ok(requirement(parse_label_key(key)?, bound));
        }
    }

    let mut tokens = part.splitn(2, char::is_whitespace);
    let key = parse_label_key(tokens.next().unwrap_or_default())?;
    let Some(rest) = tokens.next().map(str::trim) else { return Ok(Requirement::Exists(key)) };

    let negative = rest.starts_with("notin");
    let list = rest.strip_prefix(if negative { "notin" } else { "in" }).ok_or_else(|| {
        format!("unable to parse requirement: found '{rest}', expected: in, notin, =, ==, !=, gt, lt")
    })?;
    let inner = list.trim().strip_prefix('(').and_then(|l| l.strip_suffix(')'));
    let inner = inner
        .ok_or_else(|| format!("unable to parse requirement: found '{}', expected: '('", list.trim()))?;
    let values = inner.split(',').map(parse_label_value).collect::<Result<Vec<_>, _>>()?;
    Ok(if negative { Requirement::NotIn(key, values) } else { Requirement::In(key, values) })
}

fn parse_label_key(text: &str) -> Result<String, String> {
    let key = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
    if key.is_empty() {
        return Err("unable to parse requirement: found '', expected: identifier".to_owned());
    }
    if !key.chars().all(is_allowed) {
        return Err(format!(
            "unable to parse requirement: <nil>: Invalid value: {key:?}: name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
        ));
    }
    Ok(key.to_owned())
}

fn parse_label_value(text: &str) -> Result<String, String> {
    let value = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if value.chars().all(is_allowed) && value.len() <= 63 {
        return Ok(value.to_owned());
    }
    Err(format!(
        "unable to parse requirement: values[0]: Invalid value: {value:?}: a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character"
    ))
}

/// Returns whether `labels` match a `LabelSelector` object. Null matches nothing and `{}` matches everything.
/// Fails if the selector is malformed.
pub fn matches_label_selector(selector: &Value, labels: &Value) -> Result<bool, String> {
    let mut is_match =
        selector.is_object() && crate::world::select::contains(labels, &selector["matchLabels"]);
    for expression in selector["matchExpressions"].items() {
        let key = expression["key"].text().to_owned();
        let values = expression["values"].items().iter().filter_map(Value::as_str);
        let values: Vec<String> = values.map(str::to_owned).collect();
        let requirement = match (expression["operator"].text(), values.is_empty()) {
            ("In", false) => Requirement::In(key, values),
            ("NotIn", false) => Requirement::NotIn(key, values),
            ("Exists", true) => Requirement::Exists(key),
            ("DoesNotExist", true) => Requirement::DoesNotExist(key),
            (other, _) => return Err(format!("{other:?} is not a valid label selector operator")),
        };
        is_match &= requirement.matches(labels);
    }
    Ok(is_match)
}

/// Formats a `LabelSelector` object as a string, as shown by `/scale` and in tables.
pub(super) fn format_label_selector(selector: &Value) -> String {
    let mut parts: Vec<String> = Vec::new();
    for (key, value) in selector["matchLabels"].fields() {
        parts.push(format!("{key}={}", value.text()));
    }

    for expression in selector["matchExpressions"].items() {
        let key = expression["key"].text();
        let values: Vec<&str> = expression["values"].items().iter().filter_map(Value::as_str).collect();
        parts.push(match expression["operator"].text() {
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
        });
    }
    parts.join(",")
}

/// A field selector: `field=value` and `field!=value` terms that must all hold.
#[derive(Debug, Clone, Default)]
struct FieldSelector(Vec<(String, bool, String)>);

impl FieldSelector {
    fn parse(text: &str, resource: &'static Resource) -> Result<FieldSelector, String> {
        let mut terms = Vec::new();
        for term in text.split(',').filter(|term| !term.is_empty()) {
            let split =
                |(operator, equal)| term.split_once(operator).map(|(field, value)| (field, equal, value));
            let parsed = [("!=", false), ("==", true), ("=", true)].into_iter().find_map(split);
            let (field, equal, value) =
                parsed.ok_or_else(|| format!("invalid selector: '{text}'; can't understand '{term}'"))?;
            if !supports(resource, field) {
                return Err(unsupported_field_message(resource, field));
            }
            terms.push((field.to_owned(), equal, value.to_owned()));
        }
        Ok(FieldSelector(terms))
    }

    fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|(field, equal, value)| (field_value(object, field) == *value) == *equal)
    }
}

/// Returns the selectable fields other than name and namespace (see `pkg/apis/core/v1/conversion.go`).
fn selectable_fields(resource: &Resource) -> &'static [&'static str] {
    match resource.kind {
        _ if resource.is_custom() => &[],
        "Pod" => &[
            "spec.nodeName",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "spec.hostNetwork",
            "status.phase",
            "status.podIP",
            "status.nominatedNodeName",
        ],
        "Node" => &["spec.unschedulable"],
        "Service" => &["spec.clusterIP", "spec.type"],
        "Namespace" => &["status.phase"],
        "Event" => &[
            "involvedObject.kind",
            "involvedObject.namespace",
            "involvedObject.name",
            "involvedObject.uid",
            "involvedObject.apiVersion",
            "involvedObject.resourceVersion",
            "involvedObject.fieldPath",
            "reason",
            "reportingComponent",
            "source",
            "type",
            "regarding.kind",
            "regarding.namespace",
            "regarding.name",
            "regarding.uid",
            "reportingController",
        ],
        "Secret" => &["type"],
        "Job" => &["status.successful"],
        "ReplicaSet" | "ReplicationController" => &["status.replicas"],
        _ => &[],
    }
}

fn supports(resource: &Resource, field: &str) -> bool {
    field == "metadata.name"
        || (field == "metadata.namespace" && resource.namespaced)
        || selectable_fields(resource).contains(&field)
}

fn unsupported_field_message(resource: &Resource, field: &str) -> String {
    if selectable_fields(resource).is_empty() {
        format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")
    } else {
        format!("field label not supported: {field}")
    }
}

fn field_value(object: &Value, field: &str) -> String {
    let text = |path: &str| path.split('.').fold(object, |value, part| &value[part]).text();
    let either = |first, second| if text(first).is_empty() { text(second) } else { text(first) };
    match field {
        "reportingComponent" | "reportingController" => {
            either("reportingComponent", "source.component").to_owned()
        }
        "source" => either("source.component", "reportingComponent").to_owned(),
        "status.successful" => object["status"]["succeeded"].int().to_string(),
        "status.replicas" => object["status"]["replicas"].int().to_string(),
        "spec.unschedulable" => (object["spec"]["unschedulable"] == true).to_string(),
        "spec.hostNetwork" => (object["spec"]["hostNetwork"] == true).to_string(),
        _ => text(&field.replace("regarding.", "involvedObject.")).to_owned(),
    }
}

/// A request's label and field selectors, plus the object name if the path has one.
#[derive(Debug, Clone, Default)]
pub(super) struct Selection {
    labels: LabelSelector,
    fields: FieldSelector,
    name: Option<String>,
}

impl Selection {
    /// Parses both selectors, failing with a 400 if either is invalid.
    pub(super) fn new(call: &Call, target: &Target) -> Result<Selection, Status> {
        let param = |name| call.param(name).unwrap_or_default();
        let labels = LabelSelector::parse(param("labelSelector")).map_err(Status::bad_request)?;
        let fields =
            FieldSelector::parse(param("fieldSelector"), target.stored).map_err(Status::bad_request)?;
        Ok(Selection { labels, fields, name: target.name.clone() })
    }

    /// Returns `true` if the selection matches every object.
    pub(super) fn is_everything(&self) -> bool {
        self.labels.0.is_empty() && self.fields.0.is_empty() && self.name.is_none()
    }

    /// Returns the value that the field selector requires `field` to have, if any.
    pub(super) fn required_value(&self, field: &str) -> Option<&str> {
        let term = self.fields.0.iter().find(|(name, is_equal, _)| name == field && *is_equal);
        term.map(|(_, _, value)| value.as_str())
    }

    /// Returns `true` if `object` matches the name and both selectors.
    pub(super) fn matches(&self, object: &Value) -> bool {
        self.name.as_deref().is_none_or(|name| object["metadata"]["name"] == name)
            && self.labels.matches(&object["metadata"]["labels"])
            && self.fields.matches(object)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::store::resources::{EVENTS, NODES, PODS};

    fn matches(selector: &str, labels: &Value) -> bool {
        LabelSelector::parse(selector).unwrap().matches(labels)
    }

    #[test]
    fn matches_string_label_selectors() {
        let labels = json!({ "app": "web", "tier": "front", "size": "3" });
        for yes in [
            "",
            "app=web",
            "app==web",
            "app!=db",
            "app in (web, db)",
            "app notin (db)",
            "tier",
            "!gone",
            "size>2",
            "app=web,tier in (front,back),!gone",
            "gone notin (x)",
            "gone!=x",
        ] {
            assert!(matches(yes, &labels), "{yes}");
        }

        for no in
            ["app=db", "app!=web", "app in (db)", "app notin (web,db)", "gone", "!app", "size<3", "gone=x"]
        {
            assert!(!matches(no, &labels), "{no}");
        }
        for bad in ["a b", "=x", "a in x", "a=ö", "size>x"] {
            assert!(LabelSelector::parse(bad).is_err(), "{bad}");
        }
        assert!(!matches("app=web", &Value::Null));
    }

    #[test]
    fn matches_object_label_selectors() {
        let labels = json!({ "app": "web" });
        assert_eq!(matches_label_selector(&Value::Null, &labels), Ok(false));
        assert_eq!(matches_label_selector(&json!({}), &labels), Ok(true));
        assert_eq!(matches_label_selector(&json!({ "matchLabels": { "app": "web" } }), &labels), Ok(true));
        let inside = json!({ "matchExpressions": [{ "key": "app", "operator": "In", "values": ["web"] }] });
        assert_eq!(matches_label_selector(&inside, &labels), Ok(true));
        let broken = json!({ "matchExpressions": [{ "key": "app", "operator": "Like", "values": ["w"] }] });
        assert!(matches_label_selector(&broken, &labels).is_err());
        assert_eq!(format_label_selector(&inside), "app in (web)");
    }

    #[test]
    fn field_selectors_depend_on_resource() {
        let pod = json!({ "metadata": { "name": "x", "namespace": "a" }, "spec": { "nodeName": "n" } });
        let fields = |text: &str| FieldSelector::parse(text, &PODS).unwrap().matches(&pod);
        assert!(fields("spec.nodeName=n,metadata.namespace!=b"));
        assert!(!fields("spec.nodeName!=n"));
        assert!(fields("status.phase="));
        assert_eq!(FieldSelector::parse("spec.x=1", &PODS).unwrap_err(), "field label not supported: spec.x");
        let node = json!({ "metadata": { "name": "n" }, "spec": { "unschedulable": true } });
        assert!(FieldSelector::parse("spec.unschedulable=true", &NODES).unwrap().matches(&node));
        let event = json!({ "involvedObject": { "name": "x" }, "source": { "component": "kubelet" } });
        let matches_event = |text: &str| FieldSelector::parse(text, &EVENTS).unwrap().matches(&event);
        assert!(matches_event("involvedObject.name=x,reportingComponent=kubelet,regarding.name=x"));
    }
}

//! Scheduler filters for resource requests, host ports, volumes, pod affinity and topology spread.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::context::Context;
use super::controllers::attachments::DRIVER;
use super::node_cache::NodeCache;
use super::read::{Key, int, is_active, is_terminal, items, name, namespace, node_of, text};
use super::select::{labels, matches, matches_node};
use crate::Object;
use crate::scenario::ZONE_LABEL;
use crate::store::resources::{CSI_NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES};

pub const AFFINITY_TERMS: &str = "/spec/affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution";
/// Stands for the namespaces that a `namespaceSelector` matches.
pub const SELECTED_NAMESPACES: &str = "*";
const ANTI_AFFINITY_TERMS: &str =
    "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution";

/// Parses a Kubernetes quantity into millionths of a unit. Returns 0 if the quantity is invalid.
pub fn parse_micros(quantity: &Value) -> i128 {
    const SUFFIXES: [(&str, i128); 15] = [
        ("Ki", 1 << 10),
        ("Mi", 1 << 20),
        ("Gi", 1 << 30),
        ("Ti", 1 << 40),
        ("k", 1_000),
        ("M", 1_000_000),
        ("G", 1_000_000_000),
        ("T", 1_000_000_000_000),
        ("", 1),
        ("m", -1_000),
        ("u", -1_000_000),
        ("e3", 1_000),
        ("e6", 1_000_000),
        ("e9", 1_000_000_000),
        ("n", -1_000_000_000),
    ];

    let text = quantity.as_str().map_or_else(|| quantity.to_string(), str::to_owned);
    let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let Some((_, factor)) = SUFFIXES.iter().find(|(suffix, _)| *suffix == &text[end..]) else { return 0 };
    let (whole, fraction) = text[..end].split_once('.').unwrap_or((&text[..end], ""));
    let digits = format!("{fraction:0<6}");
    let parse = |text: &str| text.parse::<i128>().unwrap_or_default();
    let value = parse(whole) * 1_000_000 + parse(&digits[..6]);
    if *factor > 0 { value * factor } else { value / -factor }
}

/// Returns the most of `resource` that the pod's containers have as `requests` or `limits` at any time.
pub fn total_amount(pod: &Value, field: &str, resource: &str) -> i128 {
    let amount = |container: &Value| parse_micros(&container["resources"][field][resource]);
    let mut sidecars = 0;
    let mut peak = 0;
    for container in items(pod, "/spec/initContainers") {
        peak = peak.max(sidecars + amount(container));
        if container["restartPolicy"] == "Always" {
            sidecars += amount(container);
        }
    }
    peak.max(sidecars + items(pod, "/spec/containers").iter().map(amount).sum::<i128>())
}

fn total_request(pod: &Value, resource: &str) -> i128 {
    total_amount(pod, "requests", resource)
}

/// Returns the entries of the containers' `ports` that bind a port of the host.
pub fn host_ports(pod: &Value) -> impl Iterator<Item = &Value> {
    items(pod, "/spec/containers")
        .iter()
        .flat_map(|container| items(container, "/ports"))
        .filter(|port| port["hostPort"].as_u64().is_some_and(|number| number > 0))
}

pub fn ports_collide(first: &Value, second: &Value) -> bool {
    let [protocols, addresses] = [("protocol", "TCP"), ("hostIP", "0.0.0.0")]
        .map(|(field, default)| [first, second].map(|port| port[field].as_str().unwrap_or(default)));
    first["hostPort"] == second["hostPort"]
        && protocols[0] == protocols[1]
        && (addresses[0] == addresses[1] || addresses.contains(&"0.0.0.0"))
}

/// Returns kube-scheduler's message for the first resource that `node` lacks for `pod`, or `None` if the pod
/// fits.
pub fn insufficient_resource(
    pod: &Value,
    node: &Value,
    pods_on_node: impl Fn() -> Vec<Object>,
) -> Option<String> {
    let containers = items(pod, "/spec/containers").iter().chain(items(pod, "/spec/initContainers"));
    let requested = containers.filter_map(|container| container["resources"]["requests"].as_object());
    let resources: BTreeSet<&str> =
        requested.flat_map(|requests| requests.keys().map(String::as_str)).collect();
    for resource in resources {
        let requested = total_request(pod, resource);
        if requested == 0 {
            continue;
        }
        let others = pods_on_node();
        let used: i128 =
            others.iter().filter(|pod| !is_terminal(pod)).map(|pod| total_request(pod, resource)).sum();
        if used + requested > parse_micros(&node["status"]["allocatable"][resource]) {
            return Some(format!("Insufficient {resource}"));
        }
    }
    None
}

/// The PersistentVolumes that a pod uses.
pub struct Volumes {
    names: BTreeSet<String>,
    /// The volume objects, whose node affinity may restrict the pod to certain nodes.
    objects: Vec<Object>,
}

impl Volumes {
    /// Looks up the volumes bound to the pod's claims.
    pub fn for_pod(pod: &Value, context: &Context) -> Self {
        let names = claimed_volumes(pod, context);
        let volumes = names.iter().filter_map(|name| context.get(&PERSISTENT_VOLUMES, &Key::cluster(name)));
        Self { objects: volumes.collect(), names }
    }

    /// Returns kube-scheduler's message if the volumes' node affinity or the node's attachment limit rules
    /// out `node`.
    pub fn rejection_reason(&self, node: &Value, context: &Context) -> Option<String> {
        if self.names.is_empty() {
            return None;
        }
        if self.objects.iter().any(|volume| !matches_node_affinity(volume, node)) {
            return Some("node(s) had volume node affinity conflict".to_owned());
        }

        let limit = volume_limit(name(node), context)?;
        let mut attached = context.index.attached_to(name(node)).cloned().unwrap_or_default();
        for pod in context.index.pods_on(name(node)).filter(|pod| !is_terminal(pod)) {
            attached.extend(claimed_volumes(pod, context));
        }

        let additional = self.names.difference(&attached).count();
        (additional > 0 && attached.len() + additional > limit)
            .then(|| "node(s) exceed max volume count".to_owned())
    }
}

/// Returns the names of the volumes bound to the pod's claims.
pub fn claimed_volumes(pod: &Value, context: &Context) -> BTreeSet<String> {
    let claims = items(pod, "/spec/volumes").iter().map(|v| text(v, "/persistentVolumeClaim/claimName"));
    let volume = |claim: &str| {
        let claim = context.get(&PERSISTENT_VOLUME_CLAIMS, &Key::new(namespace(pod), claim))?;
        Some(text(&claim, "/spec/volumeName").to_owned()).filter(|name| !name.is_empty())
    };
    claims.filter(|claim| !claim.is_empty()).filter_map(volume).collect()
}

/// Returns the node's volume attachment limit, if its CSINode reports one.
fn volume_limit(node: &str, context: &Context) -> Option<usize> {
    let csi_node = context.get(&CSI_NODES, &Key::cluster(node))?;
    let drivers = items(&csi_node, "/spec/drivers").iter();
    // A captured node lists the drivers of its source cluster instead of the simulated one.
    let driver = drivers.clone().find(|driver| text(driver, "/name") == DRIVER);
    let driver =
        driver.or_else(|| drivers.clone().find(|driver| int(driver, "/allocatable/count").is_some()))?;
    int(driver, "/allocatable/count").and_then(|count| usize::try_from(count).ok())
}

fn matches_node_affinity(volume: &Value, node: &Value) -> bool {
    let required = &volume["spec"]["nodeAffinity"]["required"];
    let as_pod = json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } } });
    required.is_null() || matches_node(&as_pod, node)
}

/// Returns each namespace that the pod's anti-affinity terms apply to, with the `app` label that they require
/// there, which may be empty.
pub fn anti_affinity_targets(pod: &Value) -> BTreeSet<Key> {
    let targets = |term| {
        let app = text(term, "/labelSelector/matchLabels/app");
        term_namespaces(term, pod).into_iter().map(move |namespace| Key::new(&namespace, app))
    };
    items(pod, ANTI_AFFINITY_TERMS).iter().flat_map(targets).collect()
}

fn term_namespaces(term: &Value, pod: &Value) -> Vec<String> {
    let listed = items(term, "/namespaces").iter().filter_map(Value::as_str).map(str::to_owned);
    let selected = term["namespaceSelector"].is_object().then(|| SELECTED_NAMESPACES.to_owned());
    let listed: Vec<String> = listed.chain(selected).collect();
    if listed.is_empty() { vec![namespace(pod).to_owned()] } else { listed }
}

/// Like `term_namespaces`, with the term's selector resolved.
fn resolve_namespaces(term: &Value, pod: &Value, context: &Context) -> Vec<String> {
    let mut names = term_namespaces(term, pod);
    if term["namespaceSelector"].is_object() {
        let all = context.store.list(&crate::store::resources::NAMESPACES, None);
        names.extend(
            all.iter()
                .filter(|it| matches(&term["namespaceSelector"], labels(it)))
                .map(|it| name(it).to_owned()),
        );
    }
    names
}

/// Returns the topology key of each of the pod's affinity terms, and the values that satisfy it.
pub fn required_domains(
    pod: &Value,
    context: &Context,
    nodes: &BTreeMap<String, Object>,
) -> Vec<(String, BTreeSet<String>)> {
    let mut required = Vec::new();
    for term in items(pod, AFFINITY_TERMS) {
        let key = text(term, "/topologyKey");
        let namespaces = resolve_namespaces(term, pod, context);
        let selects = |other: &Value| !is_terminal(other) && matches(&term["labelSelector"], labels(other));
        let partners =
            namespaces.iter().flat_map(|name| context.index.pods_in(name)).filter(|other| selects(other));
        let domains: BTreeSet<String> = partners
            .filter_map(|other| Some(labels(nodes.get(node_of(other))?)[key].as_str()?.to_owned()))
            .collect();

        // The first of the pods that attract each other can start anywhere.
        let is_first =
            domains.is_empty() && selects(pod) && namespaces.iter().any(|name| name == namespace(pod));
        if !is_first {
            required.push((key.to_owned(), domains));
        }
    }
    required
}

/// Returns the topology domains that anti-affinity rules out for `pod`, as node label keys and values.
///
/// This covers the pod's own terms and the terms of other pods that select it. `anti_affinity_pods` lists the
/// pods whose terms may select it.
pub fn forbidden_domains(
    pod: &Value,
    context: &Context,
    nodes: &BTreeMap<String, Object>,
    anti_affinity_pods: &[&BTreeSet<Key>],
) -> BTreeSet<(String, String)> {
    let mut domains = BTreeSet::new();
    let mut add = |term: &Value, other: &Value| {
        let key = text(term, "/topologyKey");
        let value = nodes.get(node_of(other)).and_then(|node| labels(node)[key].as_str());
        domains.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    };

    for term in items(pod, ANTI_AFFINITY_TERMS) {
        for term_namespace in resolve_namespaces(term, pod, context) {
            for other in context.index.pods_matching(&term_namespace, &term["labelSelector"]) {
                if !is_terminal(other) {
                    add(term, other);
                }
            }
        }
    }

    let anti_affinity_pods =
        anti_affinity_pods.iter().copied().flatten().filter_map(|key| context.index.pod(key));
    for other in anti_affinity_pods.filter(|other| !is_terminal(other)) {
        for term in items(other, ANTI_AFFINITY_TERMS) {
            let is_in_scope = resolve_namespaces(term, other, context)
                .iter()
                .any(|term_namespace| term_namespace == namespace(pod));
            if is_in_scope && matches(&term["labelSelector"], labels(pod)) {
                add(term, other);
            }
        }
    }
    domains
}

/// A `DoNotSchedule` topology spread constraint, with the number of matching pods in each domain.
pub struct SpreadConstraint {
    topology_key: String,
    counts: BTreeMap<String, i64>,
    /// 1 if the pod being scheduled matches the constraint's selector, otherwise 0.
    self_match: i64,
    max_skew: i64,
}

impl SpreadConstraint {
    /// Returns the pod's `DoNotSchedule` constraints.
    pub fn for_pod(pod: &Value, context: &Context, nodes: &NodeCache) -> Vec<Self> {
        let rules = items(pod, "/spec/topologySpreadConstraints").iter();
        let hard = rules.filter(|rule| rule["whenUnsatisfiable"] == "DoNotSchedule");
        hard.map(|rule| Self::new(rule, pod, context, nodes)).collect()
    }

    fn new(rule: &Value, pod: &Value, context: &Context, cache: &NodeCache) -> Self {
        let nodes = cache.nodes();
        let key = text(rule, "/topologyKey");
        let is_eligible = |node: &&Object| {
            let is_tainted = || super::select::find_untolerated_taint(&pod["spec"], node).is_some();
            (rule["nodeAffinityPolicy"] == "Ignore" || matches_node(&pod["spec"], node))
                && !(rule["nodeTaintsPolicy"] == "Honor" && is_tainted())
        };

        let domains: BTreeSet<&str> = if key == ZONE_LABEL {
            // One node of each zone is enough, which keeps a large cluster from taking quadratic time.
            let has_eligible = |names: &BTreeSet<String>| {
                names.iter().filter_map(|it| nodes.get(it)).any(|it| is_eligible(&it))
            };
            cache
                .zones()
                .iter()
                .filter(|(_, names)| has_eligible(names))
                .map(|(zone, _)| zone.as_str())
                .collect()
        } else {
            nodes.values().filter(is_eligible).filter_map(|node| labels(node)[key].as_str()).collect()
        };
        let mut counts: BTreeMap<String, i64> =
            domains.into_iter().map(|domain| (domain.to_owned(), 0)).collect();
        for other in context.index.pods_matching(namespace(pod), &rule["labelSelector"]) {
            let domain =
                nodes.get(node_of(other)).filter(is_eligible).and_then(|node| labels(node)[key].as_str());
            if is_active(other)
                && let Some(count) = domain.and_then(|domain| counts.get_mut(domain))
            {
                *count += 1;
            }
        }

        Self {
            topology_key: key.to_owned(),
            counts,
            self_match: i64::from(matches(&rule["labelSelector"], labels(pod))),
            max_skew: rule["maxSkew"].as_i64().unwrap_or(1),
        }
    }

    /// Returns whether placing the pod on `node` would exceed `maxSkew`. Also true if the node lacks the
    /// topology label.
    pub fn is_violated_by(&self, node: &Value) -> bool {
        let Some(domain) = labels(node)[self.topology_key.as_str()].as_str() else { return true };
        let min_count = self.counts.values().min().copied().unwrap_or_default();
        self.counts.get(domain).copied().unwrap_or_default() + self.self_match - min_count > self.max_skew
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_quantities_with_suffixes() {
        let parse = |text: &str| parse_micros(&json!(text));
        assert_eq!(parse("1"), 1_000_000);
        assert_eq!(parse("100m"), 100_000);
        assert_eq!(parse("1.5"), 1_500_000);
        assert_eq!(parse("2Ki"), 2048 * 1_000_000);
        assert_eq!(parse_micros(&json!(3)), 3_000_000);
        assert_eq!(parse("some"), 0);
    }

    #[test]
    fn reports_insufficient_resource_when_requests_exceed_allocatable() {
        let pod = |cpu: &str| json!({ "spec": { "containers": [{ "resources": { "requests": { "cpu": cpu } } }] } });
        let node = json!({ "status": { "allocatable": { "cpu": "1" } } });
        let used = || vec![std::sync::Arc::new(pod("600m"))];
        assert_eq!(insufficient_resource(&pod("400m"), &node, used), None);
        assert_eq!(insufficient_resource(&pod("500m"), &node, used).as_deref(), Some("Insufficient cpu"));
        assert_eq!(insufficient_resource(&json!({ "spec": {} }), &node, used), None);
    }
}

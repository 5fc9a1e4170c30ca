//! Node selection for the simulated scheduler. Applies kube-scheduler's filters to cached nodes and prefers
//! the least loaded.

use super::fit::{SELECTED_NAMESPACES, host_ports, ports_collide, required_domains};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::context::Context;
use super::fit::{
    SpreadConstraint, Volumes, anti_affinity_targets, forbidden_domains, insufficient_resource,
};
use super::node_status::pod_capacity;
use super::read::{Key, controller_uid, items, name, text};
use super::select::{
    count_soft_taints, find_untolerated_taint, labels, matches_node, named_nodes, tolerates,
};
use crate::Object;
use crate::scenario::ZONE_LABEL;

/// The number of feasible nodes after which the search stops. Matches the minimum of upstream's
/// `numFeasibleNodesToFind`.
const MAX_FEASIBLE_NODES: usize = 100;

/// The reasons why a pod is unschedulable, each with the number of nodes it applies to.
pub type Reasons = BTreeMap<String, usize>;

/// The scheduler's cache of nodes and of bound pods with anti-affinity.
#[derive(Default)]
pub struct NodeCache {
    nodes: BTreeMap<String, Object>,
    /// The nodes of each zone.
    zones: HashMap<String, BTreeSet<String>>,
    /// Bound pods with required anti-affinity, by what their terms apply to.
    anti_affinity_pods: HashMap<Key, BTreeSet<Key>>,
}

/// A pod's scheduling constraints, computed once and checked against each node.
struct Constraints<'a> {
    pod: &'a Value,
    tolerates_cordon: bool,
    forbidden_domains: BTreeSet<(String, String)>,
    required_domains: Vec<(String, BTreeSet<String>)>,
    ports: Vec<&'a Value>,
    volumes: Volumes,
    spreads: Vec<SpreadConstraint>,
}

impl NodeCache {
    pub fn nodes(&self) -> &BTreeMap<String, Object> {
        &self.nodes
    }

    pub fn zones(&self) -> &HashMap<String, BTreeSet<String>> {
        &self.zones
    }

    /// Adds a node to the cache.
    pub fn insert_node(&mut self, node: &Object) {
        if let Some(zone) = zone(node) {
            self.zones.entry(zone.to_owned()).or_default().insert(name(node).to_owned());
        }
        self.nodes.insert(name(node).to_owned(), node.clone());
    }

    /// Removes a node that was deleted or is about to be reinserted.
    pub fn remove_node(&mut self, node: &str) {
        let Some(zone) = self.nodes.remove(node).and_then(|node| zone(&node).map(str::to_owned)) else {
            return;
        };
        if let Some(names) = self.zones.get_mut(&zone) {
            names.remove(node);
            if names.is_empty() {
                self.zones.remove(&zone);
            }
        }
    }

    /// Records a bound pod if it has required anti-affinity.
    pub fn insert_pod(&mut self, pod: &Object) {
        for target in anti_affinity_targets(pod) {
            self.anti_affinity_pods.entry(target).or_default().insert(Key::of(pod));
        }
    }

    /// Removes a pod recorded by `insert_pod`.
    pub fn remove_pod(&mut self, pod: &Object) {
        for target in anti_affinity_targets(pod) {
            self.anti_affinity_pods.entry(target).or_default().remove(&Key::of(pod));
        }
    }

    /// Selects a node for `pod`, or returns the reasons why none is feasible.
    ///
    /// Nodes are ranked first by untolerated `PreferNoSchedule` taints, which kube-scheduler weighs most
    /// heavily. Ties go to the node with the fewest pods of the same owner, then to the zone with the fewest,
    /// then to the node with the fewest pods overall.
    pub fn select_node(&self, pod: &Value, context: &Context) -> Result<String, Reasons> {
        let constraints = Constraints::for_pod(pod, context, self);
        // A DaemonSet pod names its node. The other nodes are checked only to explain why the pod is
        // unschedulable.
        if let Some(names) = named_nodes(&pod["spec"]) {
            // Scoring counts the siblings on all nodes, which would make a large DaemonSet quadratic.
            if let [name] = names[..]
                && let Some(node) = self.nodes.get(name)
                && constraints.rejection_reason(node, context.index.pod_count(name), context).is_none()
            {
                return Ok(name.to_owned());
            }

            let named = names.iter().map(|name| (context.index.pod_count(name), *name));
            if let Ok(node) = self.best_candidate(&constraints, named, context) {
                return Ok(node);
            }
        }
        self.best_candidate(&constraints, context.index.nodes_by_pod_count(), context)
    }

    /// Returns why `pod` could not run on `node`, which has not joined yet.
    pub fn rejection_by_new_node(&self, pod: &Value, node: &Object, context: &Context) -> Option<String> {
        let mut nodes = Self { nodes: self.nodes.clone(), zones: self.zones.clone(), ..Self::default() };
        nodes.insert_node(node);
        let spreads = SpreadConstraint::for_pod(pod, context, &nodes);
        Constraints { spreads, ..Constraints::for_pod(pod, context, self) }.rejection_reason(node, 0, context)
    }

    fn best_candidate<'a>(
        &self,
        constraints: &Constraints,
        candidates: impl Iterator<Item = (usize, &'a str)>,
        context: &Context,
    ) -> Result<String, Reasons> {
        let siblings = context.index.replicas_by_node(controller_uid(constraints.pod));
        let zones = self.count_by_zone(siblings);
        let min_zone_count =
            self.zones.keys().map(|zone| zones.get(zone.as_str()).copied().unwrap_or(0)).min();

        let mut reasons = Reasons::new();
        let mut best: Option<((usize, usize, usize), &str)> = None;
        let mut feasible = 0;
        for (count, name) in candidates {
            let Some(node) = self.nodes.get(name) else { continue };
            if let Some(reason) = constraints.rejection_reason(node, count, context) {
                *reasons.entry(reason).or_default() += 1;
                continue;
            }

            let zone_siblings = zone(node).and_then(|zone| zones.get(zone)).copied().unwrap_or_default();
            let node_siblings = siblings.and_then(|siblings| siblings.get(name)).copied().unwrap_or_default();
            let score = (count_soft_taints(&constraints.pod["spec"], node), node_siblings, zone_siblings);
            if best.is_none_or(|(best_score, _)| score < best_score) {
                best = Some((score, name));
            }
            feasible += 1;

            // Candidates come emptiest first, so no later node can beat one with no siblings in the emptiest
            // zone.
            if score == (0, 0, min_zone_count.unwrap_or_default()) || feasible == MAX_FEASIBLE_NODES {
                break;
            }
        }
        best.map(|(_, name)| name.to_owned()).ok_or(reasons)
    }

    fn count_by_zone(&self, siblings: Option<&HashMap<String, usize>>) -> HashMap<&str, usize> {
        let mut zones = HashMap::new();
        if !self.zones.is_empty() {
            for (node, count) in siblings.into_iter().flatten() {
                if let Some(zone) = self.nodes.get(node).and_then(|node| zone(node)) {
                    *zones.entry(zone).or_default() += count;
                }
            }
        }
        zones
    }
}

impl<'a> Constraints<'a> {
    fn for_pod(pod: &'a Value, context: &Context, cache: &NodeCache) -> Self {
        static CORDON: LazyLock<Value> =
            LazyLock::new(|| json!({ "key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule" }));
        let targets = [text(pod, "/metadata/namespace"), SELECTED_NAMESPACES]
            .map(|namespace| [text(pod, "/metadata/labels/app"), ""].map(|app| Key::new(namespace, app)));
        let repelling: Vec<_> =
            targets.iter().flatten().filter_map(|it| cache.anti_affinity_pods.get(it)).collect();
        Self {
            pod,
            tolerates_cordon: tolerates(items(pod, "/spec/tolerations"), &CORDON),
            forbidden_domains: forbidden_domains(pod, context, &cache.nodes, &repelling),
            required_domains: required_domains(pod, context, &cache.nodes),
            ports: host_ports(pod).collect(),
            volumes: Volumes::for_pod(pod, context),
            spreads: SpreadConstraint::for_pod(pod, context, cache),
        }
    }

    /// Returns why the pod cannot run on `node`, which already has `count` pods. The order of the filters and
    /// their messages match kube-scheduler.
    fn rejection_reason(&self, node: &Object, count: usize, context: &Context) -> Option<String> {
        let spec = &self.pod["spec"];
        if node["spec"]["unschedulable"] == true && !self.tolerates_cordon {
            return Some("node(s) were unschedulable".to_owned());
        }
        if let Some(taint) = find_untolerated_taint(spec, node) {
            let key = text(taint, "/key");
            let value = text(taint, "/value");
            return Some(format!("node(s) had untolerated taint {{{key}: {value}}}"));
        }
        if !matches_node(spec, node) {
            return Some("node(s) didn't match Pod's node affinity/selector".to_owned());
        }

        let taken = || {
            context
                .index
                .pods_on(name(node))
                .filter(|pod| !super::read::is_terminal(pod))
                .flat_map(|pod| host_ports(pod))
        };

        if self.ports.iter().any(|port| taken().any(|other| ports_collide(port, other))) {
            return Some("node(s) didn't have free ports for the requested pod ports".to_owned());
        }
        if self.required_domains.iter().any(|(key, values)| {
            labels(node)[key.as_str()].as_str().is_none_or(|value| !values.contains(value))
        }) {
            return Some("node(s) didn't match pod affinity rules".to_owned());
        }

        if count >= pod_capacity(node) {
            return Some("Too many pods".to_owned());
        }
        if self.forbidden_domains.iter().any(|(key, value)| labels(node)[key.as_str()] == value.as_str()) {
            return Some("node(s) didn't match pod anti-affinity rules".to_owned());
        }

        let on_node = || context.index.pods_on(name(node)).cloned().collect();
        insufficient_resource(self.pod, node, on_node)
            .or_else(|| self.volumes.rejection_reason(node, context))
            .or_else(|| {
                let violates_spread = self.spreads.iter().any(|spread| spread.is_violated_by(node));
                violates_spread.then(|| "node(s) didn't match pod topology spread constraints".to_owned())
            })
    }
}

fn zone(node: &Value) -> Option<&str> {
    labels(node)[ZONE_LABEL].as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::Pace;
    use crate::scenario::Scenario;
    use crate::store::Store;

    fn node(name: &str, spec: &Value) -> Value {
        json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } }, "spec": spec,
                "status": { "allocatable": { "pods": "3" } } })
    }

    #[test]
    fn reports_reason_for_rejected_node() {
        let context = Context::new(Store::new(), &[], &Scenario::default(), Pace::default());
        let tainted =
            json!({ "taints": [{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }] });
        let cordoned = json!({ "unschedulable": true,
            "taints": [{ "key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule" }] });
        let elsewhere = json!({ "nodeSelector": { "kubernetes.io/hostname": "b" } });
        for (spec, node_spec, count, expected) in [
            (json!({}), json!({}), 0, None),
            (json!({}), cordoned, 0, Some("node(s) were unschedulable")),
            (
                json!({}),
                tainted,
                0,
                Some("node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }"),
            ),
            (elsewhere, json!({}), 0, Some("node(s) didn't match Pod's node affinity/selector")),
            (json!({}), json!({}), 3, Some("Too many pods")),
        ] {
            let pod = Object::new(json!({ "spec": spec }));
            let constraints = Constraints::for_pod(&pod, &context, &NodeCache::default());
            let node = Object::new(node("a", &node_spec));
            assert_eq!(constraints.rejection_reason(&node, count, &context).as_deref(), expected);
        }

        let pod = Object::new(json!({ "spec": {} }));
        let mut constraints = Constraints::for_pod(&pod, &context, &NodeCache::default());
        constraints.forbidden_domains.insert(("kubernetes.io/hostname".to_owned(), "a".to_owned()));
        assert!(constraints.rejection_reason(&Object::new(node("a", &json!({}))), 0, &context).is_some());
    }
}

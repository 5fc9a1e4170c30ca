//! Node selection for the simulated scheduler. Applies kube-scheduler's filters to cached nodes and prefers the least
//! loaded.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::context::Context;
use super::fit::{Spread, Volumes, homes, keeps_apart, rivals, shortage};
use super::node_status::capacity;
use super::read::{Key, controller_uid, items, name, text};
use super::select::{accepts_node, labels, named_nodes, repelling_taint, soft_taints, tolerates};
use crate::scenario::ZONE;
use crate::store::Object;

/// The number of feasible nodes after which the search stops. Matches the minimum of upstream's
/// `numFeasibleNodesToFind`.
const ENOUGH: usize = 100;

/// The reasons why a pod is unschedulable, each with the number of nodes it applies to.
pub type Reasons = BTreeMap<String, usize>;

/// The scheduler's cache of nodes and of bound pods with anti-affinity.
#[derive(Default)]
pub struct Landscape {
    nodes: BTreeMap<String, Object>,
    /// The number of nodes in each zone.
    zones: HashMap<String, usize>,
    /// Bound pods with required anti-affinity, by the namespaces that their terms apply to.
    avoiding: HashMap<String, BTreeSet<Key>>,
}

/// A pod's scheduling constraints, computed once and checked against each node.
struct Needs<'a> {
    pod: &'a Value,
    tolerates_cordon: bool,
    rivals: BTreeSet<(String, String)>,
    volumes: Volumes,
    spreads: Vec<Spread>,
}

impl Landscape {
    pub fn nodes(&self) -> &BTreeMap<String, Object> {
        &self.nodes
    }

    /// Adds a node to the cache.
    pub fn take_node(&mut self, node: &Object) {
        if let Some(zone) = zone(node) {
            *self.zones.entry(zone.to_owned()).or_default() += 1;
        }
        self.nodes.insert(name(node).to_owned(), node.clone());
    }

    /// Removes a node that was deleted or is about to be reinserted.
    pub fn forget_node(&mut self, node: &str) {
        let Some(zone) = self.nodes.remove(node).and_then(|node| zone(&node).map(str::to_owned)) else {
            return;
        };
        if let Some(count) = self.zones.get_mut(&zone) {
            *count -= 1;
            if *count == 0 {
                self.zones.remove(&zone);
            }
        }
    }

    /// Records a bound pod if it has required anti-affinity.
    pub fn remember(&mut self, pod: &Object) {
        if keeps_apart(pod) {
            for home in homes(pod) {
                self.avoiding.entry(home).or_default().insert(Key::of(pod));
            }
        }
    }

    /// Removes a pod recorded by `insert_pod`.
    pub fn forget(&mut self, pod: &Object) {
        if keeps_apart(pod) {
            for home in homes(pod) {
                if let Some(avoiding) = self.avoiding.get_mut(&home) {
                    avoiding.remove(&Key::of(pod));
                }
            }
        }
    }

    /// Selects a node for `pod`, or returns the reasons why none is feasible.
    ///
    /// Nodes are ranked first by untolerated `PreferNoSchedule` taints, which kube-scheduler weighs most heavily. Ties
    /// go to the node with the fewest pods of the same owner, then to the zone with the fewest, then to the node with
    /// the fewest pods overall.
    pub fn choose(&self, pod: &Value, context: &Context) -> Result<String, Reasons> {
        let needs = Needs::of(pod, context, self);
        // A DaemonSet pod names its node. The other nodes are checked only to explain why the pod is unschedulable.
        if let Some(names) = named_nodes(&pod["spec"]) {
            let named = names.iter().map(|name| (context.index.load(name), *name));
            if let Ok(node) = self.best(&needs, named, context) {
                return Ok(node);
            }
        }
        self.best(&needs, context.index.nodes_by_load(), context)
    }

    fn best<'a>(
        &self,
        needs: &Needs,
        candidates: impl Iterator<Item = (usize, &'a str)>,
        context: &Context,
    ) -> Result<String, Reasons> {
        let siblings = context.index.company(controller_uid(needs.pod));
        let zones = self.crowds(siblings);
        let least_in_a_zone =
            self.zones.keys().map(|zone| zones.get(zone.as_str()).copied().unwrap_or(0)).min();
        let mut reasons = Reasons::new();
        let mut best: Option<((usize, usize, usize), &str)> = None;
        let mut found = 0;
        for (count, name) in candidates {
            let Some(node) = self.nodes.get(name) else { continue };
            if let Some(reason) = needs.obstacle(node, count, context) {
                *reasons.entry(reason).or_default() += 1;
                continue;
            }
            let around = zone(node).and_then(|zone| zones.get(zone)).copied().unwrap_or_default();
            let near = siblings.and_then(|siblings| siblings.get(name)).copied().unwrap_or_default();
            let company = (soft_taints(&needs.pod["spec"], node), near, around);
            if best.is_none_or(|(least, _)| company < least) {
                best = Some((company, name));
            }
            found += 1;
            // Candidates come emptiest first, so no later node can beat one with no siblings in the emptiest zone.
            if company == (0, 0, least_in_a_zone.unwrap_or_default()) || found == ENOUGH {
                break;
            }
        }
        best.map(|(_, name)| name.to_owned()).ok_or(reasons)
    }

    fn crowds(&self, siblings: Option<&HashMap<String, usize>>) -> HashMap<&str, usize> {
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

impl<'a> Needs<'a> {
    fn of(pod: &'a Value, context: &Context, landscape: &Landscape) -> Self {
        static CORDON: LazyLock<Value> =
            LazyLock::new(|| json!({ "key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule" }));
        let avoiding = landscape.avoiding.get(text(pod, "/metadata/namespace"));
        Self {
            pod,
            tolerates_cordon: tolerates(items(pod, "/spec/tolerations"), &CORDON),
            rivals: rivals(pod, context, &landscape.nodes, avoiding),
            volumes: Volumes::of(pod, context),
            spreads: Spread::all(pod, context, &landscape.nodes),
        }
    }

    /// Returns why the pod cannot run on `node`, which already has `count` pods. The order of the filters and their
    /// messages match kube-scheduler.
    fn obstacle(&self, node: &Object, count: usize, context: &Context) -> Option<String> {
        let spec = &self.pod["spec"];
        if node["spec"]["unschedulable"] == true && !self.tolerates_cordon {
            return Some("node(s) were unschedulable".to_owned());
        }
        if let Some(taint) = repelling_taint(spec, node) {
            let (key, value) = (text(taint, "/key"), text(taint, "/value"));
            return Some(format!("node(s) had untolerated taint {{{key}: {value}}}"));
        }
        if !accepts_node(spec, node) {
            return Some("node(s) didn't match Pod's node affinity/selector".to_owned());
        }
        if count >= capacity(node) {
            return Some("Too many pods".to_owned());
        }
        if self.rivals.iter().any(|(key, value)| labels(node)[key.as_str()] == value.as_str()) {
            return Some("node(s) didn't match pod anti-affinity rules".to_owned());
        }
        let on_node = || context.index.pods_on(name(node)).cloned().collect();
        shortage(self.pod, node, on_node).or_else(|| self.volumes.obstacle(node, context)).or_else(|| {
            let is_crowded = self.spreads.iter().any(|spread| spread.is_crowded(node));
            is_crowded.then(|| "node(s) didn't match pod topology spread constraints".to_owned())
        })
    }
}

fn zone(node: &Value) -> Option<&str> {
    labels(node)[ZONE].as_str()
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
    fn says_what_keeps_a_pod_off_a_node() {
        let context = Context::new(Store::new(), &[], &Scenario::default(), Pace::default());
        let tainted =
            json!({ "taints": [{ "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" }] });
        let cordoned = json!({ "unschedulable": true,
            "taints": [{ "key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule" }] });
        let elsewhere = json!({ "nodeSelector": { "kubernetes.io/hostname": "b" } });
        for (spec, of_node, count, expected) in [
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
            let needs = Needs::of(&pod, &context, &Landscape::default());
            let node = Object::new(node("a", &of_node));
            assert_eq!(needs.obstacle(&node, count, &context).as_deref(), expected);
        }
        let pod = Object::new(json!({ "spec": {} }));
        let mut needs = Needs::of(&pod, &context, &Landscape::default());
        needs.rivals.insert(("kubernetes.io/hostname".to_owned(), "a".to_owned()));
        assert!(needs.obstacle(&Object::new(node("a", &json!({}))), 0, &context).is_some());
    }
}

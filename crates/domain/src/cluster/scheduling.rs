//! The scheduling requirements of pods, and the resources and volumes that nodes offer.

use super::node::NodeRow;
use super::pod::PodRow;
use crate::base::ids::{NodeName, Text};
use crate::base::labels::Labels;
use crate::base::selector::{Requirement, Selector, SelectorOperator};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const HOST_KEYS: [&str; 2] = ["kubernetes.io/hostname", "metadata.name"];

/// The resources that the unfinished pods of a node use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Load {
    pub used: ResourceAmounts,
    pub pods: usize,
    /// The host ports in use, such as `80/TCP`.
    pub ports: Vec<String>,
}

impl Load {
    /// Adds the requests and host ports of a pod, unless it has finished.
    pub fn add(&mut self, row: &PodRow) {
        if !row.is_finished() {
            self.used.add(&row.requests);
            self.pods += 1;
            self.ports.extend(ports(row).cloned());
        }
    }

    /// Removes the requests and host ports of a pod, unless it has finished.
    pub fn subtract(&mut self, row: &PodRow) {
        if !row.is_finished() {
            self.used.subtract(&row.requests);
            self.pods = self.pods.saturating_sub(1);
            self.ports.retain(|port| !ports(row).any(|own| own == port));
        }
    }
}

/// Resource quantities that a pod requests or a node provides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceAmounts {
    pub cpu_milli: u64,
    /// Memory in bytes.
    pub memory: u64,
    /// Other resources by name, such as `nvidia.com/gpu` and `ephemeral-storage`, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub others: Option<Box<BTreeMap<String, u64>>>,
}

impl ResourceAmounts {
    /// Returns the quantity of a resource other than CPU and memory, or 0 if it is absent.
    pub fn other(&self, name: &str) -> u64 {
        self.others.as_ref().and_then(|others| others.get(name)).copied().unwrap_or(0)
    }

    /// Adds `more`, saturating on overflow.
    pub fn add(&mut self, more: &ResourceAmounts) {
        self.cpu_milli = self.cpu_milli.saturating_add(more.cpu_milli);
        self.memory = self.memory.saturating_add(more.memory);
        for (name, count) in more.others.iter().flat_map(|others| others.iter()) {
            let total = self.others.get_or_insert_default().entry(name.clone()).or_default();
            *total = total.saturating_add(*count);
        }
    }

    /// Subtracts `less`, saturating at zero.
    pub fn subtract(&mut self, less: &ResourceAmounts) {
        self.cpu_milli = self.cpu_milli.saturating_sub(less.cpu_milli);
        self.memory = self.memory.saturating_sub(less.memory);
        for (name, count) in less.others.iter().flat_map(|others| others.iter()) {
            if let Some(total) = self.others.as_mut().and_then(|others| others.get_mut(name)) {
                *total = total.saturating_sub(*count);
            }
        }
    }
}

/// The scheduling constraints of a pod other than its `nodeSelector`. Most pods have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchedulingRules {
    pub tolerations: Vec<Toleration>,
    /// The required node affinity, if any. At least one term must match.
    pub node_terms: Option<Vec<NodeTerm>>,
    /// The required pod anti-affinity terms.
    pub apart: Vec<PodTerm>,
    /// The required pod affinity terms.
    pub near: Vec<PodTerm>,
    /// Topology spread constraints with `DoNotSchedule`.
    pub spread: Vec<Spread>,
    /// Host ports, such as `80/TCP`, or `10.0.0.1:80/TCP` if bound to one address.
    pub ports: Vec<String>,
    /// The names of generic ephemeral volumes. A replacement pod gets new ones on any node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ephemeral: Vec<String>,
    /// The names of the pod's device claims (`spec.resourceClaims`).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// Whether the pod is scheduled only together with others (`spec.schedulingGroup`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_group: bool,
    /// Whether controllers take part in the pod's eviction (`spec.evictionResponders`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_responders: bool,
    /// The writable `hostPath` volumes that hold data, or may.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_paths: Vec<super::local_volume::LocalVolume>,
    /// How long the pod tolerates an unreachable node, or `None` for the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stays_for: Option<UnreachableToleration>,
}

/// How long a pod stays bound to an unreachable node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnreachableToleration {
    Seconds(u32),
    Ever,
}

impl UnreachableToleration {
    /// The toleration that admission adds to pods that do not specify one.
    pub const DEFAULT: Self = Self::Seconds(300);
}

impl SchedulingRules {
    /// Returns `true` if the pod has no such constraints.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A pod's toleration of a taint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Toleration {
    /// The taint key. Empty matches all keys.
    pub key: String,
    /// The taint value. Ignored if `exists` is set.
    pub value: String,
    /// Whether any value matches (`operator: Exists`).
    pub exists: bool,
    /// The taint effect, such as `NoSchedule` or `NoExecute`. Empty matches all effects.
    pub effect: String,
}

impl Toleration {
    /// Returns `true` if this matches a taint written as `key=value:Effect`.
    pub fn tolerates(&self, taint: &str) -> bool {
        let (key_value, effect) = taint.rsplit_once(':').unwrap_or((taint, ""));
        let (key, value) = key_value.split_once('=').unwrap_or((key_value, ""));
        (self.effect.is_empty() || self.effect == effect)
            && (self.key == key || (self.key.is_empty() && self.exists))
            && (self.exists || self.value == value)
    }
}

/// One term of a node affinity. All requirements must match, and an empty term matches no node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTerm {
    pub expressions: Vec<Requirement>,
    /// Requirements on node fields. Only `metadata.name` is supported.
    pub fields: Vec<Requirement>,
}

impl NodeTerm {
    /// Returns `true` if a node with this name and these labels satisfies the term.
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        let fields = || Labels::from([("metadata.name", name)]);
        !(self.expressions.is_empty() && self.fields.is_empty())
            && self.expressions.iter().all(|requirement| requirement.matches(labels))
            && self.fields.iter().all(|requirement| requirement.matches(&fields()))
    }
}

/// One term of a pod affinity or anti-affinity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PodTerm {
    pub selector: Selector,
    /// The namespaces that the term applies to. Empty means the pod's own.
    pub namespaces: Vec<Text>,
    /// Whether the term has a namespace selector, and so can apply to any namespace.
    pub everywhere: bool,
    /// That selector, unless it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<Selector>,
    pub topology: String,
}

/// The labels of each namespace, as far as they are known.
pub type NamespaceLabels = BTreeMap<Text, Labels>;

impl PodTerm {
    /// Returns `true` if this term, declared by a pod in the namespace `own`, selects `other`. A namespace
    /// whose labels are unknown matches any selector.
    pub(crate) fn selects(&self, own: &Text, other: &PodRow, namespaces: Option<&NamespaceLabels>) -> bool {
        let namespace = &other.key.namespace;
        let is_in_scope = if self.namespaces.contains(namespace) {
            true
        } else if self.everywhere {
            let labels = namespaces.and_then(|all| all.get(namespace));
            self.namespace_selector
                .as_ref()
                .zip(labels)
                .is_none_or(|(selector, labels)| selector.matches(labels))
        } else {
            self.namespaces.is_empty() && namespace == own
        };
        is_in_scope && self.selector.matches(&other.labels)
    }
}

/// A topology spread constraint with `DoNotSchedule`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spread {
    pub selector: Selector,
    pub topology: String,
    pub skew: u32,
    /// If there are fewer domains than this, the global minimum counts as zero (`minDomains`).
    pub least_places: u32,
    /// Whether only nodes whose taints the pod tolerates are counted (`nodeTaintsPolicy: Honor`).
    pub honors_taints: bool,
    /// Whether nodes that the pod's node affinity excludes are counted (`nodeAffinityPolicy: Ignore`).
    pub ignores_affinity: bool,
}

/// A PersistentVolume that has a node affinity, is a `hostPath`, or counts toward a per-node volume limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRow {
    pub name: String,
    /// The namespace and name of the bound claim.
    pub claim: Option<(String, String)>,
    /// The node affinity terms, of which one must match. Empty means that every node has access.
    pub terms: Vec<NodeTerm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The directory of a `hostPath` volume. Each node that has access has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
}

impl VolumeRow {
    /// Returns the one host that has access to the volume.
    pub fn pinned_host(&self) -> Option<&str> {
        pinned_host(&self.terms)
    }

    /// Returns `true` if `node` satisfies the volume's node affinity.
    pub fn is_accessible_from(&self, node: &NodeRow) -> bool {
        self.terms.is_empty() || self.terms.iter().any(|term| term.matches(node.name.as_str(), &node.labels))
    }

    /// Returns whether only nodes of `zone` have access. Storage drivers have their own labels for it.
    pub fn is_confined_to(&self, zone: &str) -> bool {
        let names_zone = |term: &NodeTerm| term.expressions.iter().any(|it| it.values == [zone]);
        !self.terms.is_empty() && self.terms.iter().all(names_zone)
    }

    /// Returns whether the volume is on the disk of `node`, or of a few nodes that include it.
    pub fn is_local_to(&self, node: &NodeRow) -> bool {
        all_name_hosts(&self.terms) && self.is_accessible_from(node)
    }

    /// Returns `true` if `pod` uses the volume through a claim that is not ephemeral.
    pub fn is_claimed_by(&self, pod: &PodRow) -> bool {
        let is_used = |(namespace, claim): &(String, String)| {
            pod.key.namespace == *namespace && pod.claims.contains(claim) && !pod.is_ephemeral(claim)
        };
        self.claim.as_ref().is_some_and(is_used)
    }
}

impl_row!(VolumeRow, name, String);

/// The volume limits of a node, from its `CSINode`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRow {
    pub node: NodeName,
    /// The maximum number of volumes by CSI driver. Drivers that are not listed have no limit.
    pub most: BTreeMap<String, usize>,
}

impl_row!(SlotRow, node, NodeName);

pub(crate) fn ports(pod: &PodRow) -> impl Iterator<Item = &String> {
    pod.rules.iter().flat_map(|rules| &rules.ports)
}

/// Returns the one host that the terms name. Drivers of local storage have their own keys for that.
pub(crate) fn pinned_host(terms: &[NodeTerm]) -> Option<&str> {
    let [term] = terms else { return None };
    term.expressions.iter().chain(&term.fields).find_map(|requirement| {
        let [value] = requirement.values.as_slice() else { return None };
        is_host_key(&requirement.key).then_some(value.as_str())
    })
}

/// Returns whether each node has its own value for the label `key`.
pub(crate) fn is_host_key(key: &str) -> bool {
    HOST_KEYS.contains(&key) || ["/node", "/nodename", "/nodeid"].iter().any(|end| key.ends_with(end))
}

fn all_name_hosts(terms: &[NodeTerm]) -> bool {
    let names_hosts = |it: &Requirement| it.operator == SelectorOperator::In && is_host_key(&it.key);
    !terms.is_empty() && terms.iter().all(|term| term.expressions.iter().chain(&term.fields).any(names_hosts))
}

/// Returns whether `pod` uses one of `volumes` that is on certain hosts.
fn has_local_volume<'a>(pod: &PodRow, mut volumes: impl Iterator<Item = &'a VolumeRow>) -> bool {
    !pod.claims.is_empty() && volumes.any(|volume| volume.is_claimed_by(pod) && all_name_hosts(&volume.terms))
}

/// Returns whether only certain hosts can run `pod`, so that no new node could take it.
pub(crate) fn needs_existing_node<'a>(pod: &PodRow, volumes: impl Iterator<Item = &'a VolumeRow>) -> bool {
    let affinity = pod.rules.as_ref().and_then(|rules| rules.node_terms.as_deref());
    pod.is_daemon()
        || HOST_KEYS.iter().any(|key| pod.node_selector.contains_key(key))
        || affinity.is_some_and(all_name_hosts)
        || has_local_volume(pod, volumes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerations_match_taints_like_scheduler() {
        let plain = |key: &str, value: &str, effect: &str| Toleration {
            key: key.into(),
            value: value.into(),
            exists: false,
            effect: effect.into(),
        };

        let exists = |key: &str, effect: &str| Toleration {
            key: key.into(),
            exists: true,
            effect: effect.into(),
            ..Toleration::default()
        };

        for (toleration, taint, expected) in [
            (exists("", ""), "a=b:NoExecute", true),
            (exists("a", ""), "a=b:NoSchedule", true),
            (exists("a", "NoExecute"), "a=b:NoSchedule", false),
            (plain("a", "b", ""), "a=b:NoSchedule", true),
            (plain("a", "", ""), "a:NoSchedule", true),
            (plain("a", "c", ""), "a=b:NoSchedule", false),
            (plain("", "b", ""), "a=b:NoSchedule", false),
        ] {
            assert_eq!(toleration.tolerates(taint), expected, "{toleration:?} {taint}");
        }
    }

    #[test]
    fn node_term_matches_only_with_satisfied_requirements() {
        let labels = Labels::from([("cores", "8")]);
        assert!(!NodeTerm::default().matches("n", &labels));
        let requirement = |operator, values: &[&str]| Requirement {
            key: "cores".into(),
            operator,
            values: values.iter().map(|value| (*value).to_owned()).collect(),
        };
        let term = |requirement| NodeTerm { expressions: vec![requirement], fields: Vec::new() };
        assert!(term(requirement(SelectorOperator::Gt, &["4"])).matches("n", &labels));
        assert!(!term(requirement(SelectorOperator::Lt, &["8"])).matches("n", &labels));
        assert!(!term(requirement(SelectorOperator::Gt, &["many"])).matches("n", &labels));
    }

    #[test]
    fn adds_and_subtracts_resources() {
        let gpu = ResourceAmounts {
            cpu_milli: 500,
            memory: 1,
            others: Some(Box::new(BTreeMap::from([("gpu".to_owned(), 2)]))),
        };
        let mut sum = ResourceAmounts::default();
        sum.add(&gpu);
        sum.add(&gpu);
        sum.subtract(&gpu);
        assert_eq!((sum.cpu_milli, sum.memory, sum.other("gpu"), sum.other("x")), (500, 1, 2, 0));
    }
}

//! The reasons why a node rejects a pod, and the filters that need only that pod and that node.

use crate::cluster::autoscaler::is_removal_taint;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;

const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// The reason why a pod cannot be scheduled on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Cordoned,
    NotReady,
    /// The node has a taint with this key that the pod does not tolerate.
    Taint(String),
    /// The node does not match the pod's node selector or node affinity.
    Selector,
    Volume,
    VolumeLimit,
    Port,
    TooManyPods,
    Cpu,
    Memory,
    /// The node has too little of this other resource.
    Other(String),
    PodAntiAffinity,
    PodAffinity,
    Spread,
}

impl Obstacle {
    /// Returns whether removing other pods from the node can clear the obstacle.
    pub(super) fn is_caused_by_pods(&self) -> bool {
        !matches!(
            self,
            Self::Cordoned
                | Self::NotReady
                | Self::Taint(_)
                | Self::Selector
                | Self::Volume
                | Self::PodAffinity
        )
    }

    /// Returns a phrase that can follow a node count, such as `with insufficient CPU`.
    pub fn describe(&self) -> String {
        match self {
            Self::Cordoned => "cordoned".to_owned(),
            Self::NotReady => "not Ready".to_owned(),
            Self::Taint(key) => format!("with untolerated taint {key}"),
            Self::Selector => "not matching node selector or affinity".to_owned(),
            Self::Volume => "without access to its volume".to_owned(),
            Self::VolumeLimit => "at the volume limit".to_owned(),
            Self::Port => "with a host port conflict".to_owned(),
            Self::TooManyPods => "at the pod limit".to_owned(),
            Self::Cpu => "with insufficient CPU".to_owned(),
            Self::Memory => "with insufficient memory".to_owned(),
            Self::Other(name) => format!("with insufficient {name}"),
            Self::PodAntiAffinity => "excluded by pod anti-affinity".to_owned(),
            Self::PodAffinity => "not matching pod affinity".to_owned(),
            Self::Spread => "violating topology spread".to_owned(),
        }
    }
}

/// Returns `true` if two host ports conflict. A port without an address binds all addresses.
pub(super) fn ports_conflict(first: &str, second: &str) -> bool {
    let parts = |port| str::rsplit_once(port, ':').unwrap_or(("", port));
    let (address, port) = parts(first);
    let (taken, taken_port) = parts(second);
    port == taken_port && (address.is_empty() || taken.is_empty() || address == taken)
}

/// Returns `true` if `node` matches the pod's node selector and required node affinity.
pub(super) fn matches_node_affinity(pod: &PodRow, node: &NodeRow) -> bool {
    let terms = pod.rules.as_ref().and_then(|rules| rules.node_terms.as_ref());
    node.labels.contains_all(&pod.node_selector)
        && terms.is_none_or(|terms| terms.iter().any(|term| term.matches(node.name.as_str(), &node.labels)))
}

/// Returns the key of the first blocking taint that the pod does not tolerate. The cordon taint is handled
/// separately.
pub(super) fn untolerated_taint<'n>(pod: &PodRow, node: &'n NodeRow) -> Option<&'n str> {
    untolerated_taints(pod, node).next()
}

fn untolerated_taints<'n>(pod: &PodRow, node: &'n NodeRow) -> impl Iterator<Item = &'n str> {
    let is_blocking = |taint: &&String| {
        let effect = taint.rsplit_once(':').map_or("", |(_, effect)| effect);
        matches!(effect, "NoSchedule" | "NoExecute") && !taint.starts_with(CORDON_TAINT)
    };
    let tolerations = pod.rules.as_ref().map_or(&[][..], |rules| &rules.tolerations);
    let taints = node.taints.iter().filter(is_blocking);
    let found = taints.filter(|taint| !tolerations.iter().any(|toleration| toleration.tolerates(taint)));
    found.map(|taint| taint.split([':', '=']).next().unwrap_or(taint))
}

/// Returns whether `node` could run `pod` once it is in service and has capacity. `own` is the pod's node.
pub(super) fn could_host(pod: &PodRow, node: &NodeRow, own: Option<&NodeRow>) -> bool {
    // These taints show that a node is down, starting or being removed, and not what it is for.
    let is_of_state = |key: &str| {
        key.starts_with("node.kubernetes.io/")
            || key.ends_with("not-ready")
            || key.ends_with("uninitialized")
            || is_removal_taint(key)
    };

    // A smaller node lacks capacity, but one without the pod's device is of another kind.
    let lists = |node: &NodeRow, name: &str| node.allocatable.as_ref().is_none_or(|it| it.other(name) > 0);
    let mut devices = pod.requests.others.iter().flat_map(|others| others.keys());
    let lacks_device = devices.any(|name| own.is_some_and(|own| lists(own, name)) && !lists(node, name));

    matches_node_affinity(pod, node) && untolerated_taints(pod, node).all(is_of_state) && !lacks_device
}

/// Returns whether `node` satisfies the affinity and tolerations of `pod`, whatever state it is in now.
pub(crate) fn is_meant_for(pod: &PodRow, node: &NodeRow) -> bool {
    // Taints that Kubernetes sets automatically disappear with their cause.
    let is_tolerated = untolerated_taint(pod, node).is_none_or(|key| key.starts_with("node.kubernetes.io/"));
    is_tolerated && matches_node_affinity(pod, node)
}

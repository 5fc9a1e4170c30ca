//! Counts the Ready and expected pods of cluster components before and after maintenance.
//!
//! Essential components are detected automatically: static pods, DaemonSets and Deployments with a system
//! priority class, CNI plugins, `kube-proxy` and DNS. The configuration can add more.

use crate::base::selector::Selector;
use crate::base::table::Table;
use crate::base::text::pluralize;
use crate::cluster::actor::DaemonRow;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of pods that a configured component should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpectedCount {
    /// One pod per node that has a machine and that the component's DaemonSet, if any, should run on.
    Nodes,
    /// One pod per control-plane node.
    ControlPlanes,
    Count(usize),
}

/// An additional component declared in the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentSpec {
    pub name: String,
    pub namespace: String,
    pub selector: Selector,
    pub expected: ExpectedCount,
}

/// The Ready and expected pod counts of a component.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub ready: usize,
    pub expected: usize,
}

/// A checklist entry with the pod counts of one component.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedComponent {
    /// The name, such as `kube-proxy`, prefixed with the namespace unless that is `kube-system`.
    pub name: String,
    pub now: Count,
    /// The counts before maintenance, if they were compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Count>,
    /// Whether the expected count is derived only from the pods that exist.
    #[serde(default)]
    pub is_counted: bool,
    /// Identifies the template of the newest pod. Empty if there is none or it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub template: String,
    /// Whether the pod template has changed since the earlier count.
    #[serde(default)]
    pub is_changed: bool,
    /// Whether it is a group of static pods or a DaemonSet, which are counted without configuration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_built_in: bool,
    /// Whether it could not be counted because it is not configured on this machine. `now` is meaningless
    /// then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unknown: bool,
}

impl ExpectedComponent {
    fn new(name: String, ready: usize, expected: usize) -> Self {
        Self { name, now: Count { ready, expected }, ..Self::default() }
    }

    /// Returns `true` if the component is complete or has at least as many Ready pods as before.
    pub fn is_acceptable(&self) -> bool {
        self.is_complete()
            || !self.is_unknown && self.before.is_some_and(|before| self.now.ready >= before.ready)
    }

    /// Returns `true` if all expected pods are Ready.
    pub fn is_complete(&self) -> bool {
        !self.is_unknown && self.now.ready >= self.now.expected
    }

    /// Formats the counts, such as `kube-proxy 12/12 (was 12/12)`.
    pub fn describe(&self) -> String {
        let Count { ready, expected } = self.now;
        match self.before {
            _ if self.is_unknown => format!("{} not checked (not configured on this machine)", self.name),
            Some(before) => {
                format!("{} {ready}/{expected} (was {}/{})", self.name, before.ready, before.expected)
            }
            None => format!("{} {ready}/{expected}", self.name),
        }
    }
}

/// Counts the pods of the detected components, sorted by name, followed by those in `specs`.
pub fn count_components(
    specs: &[ComponentSpec],
    nodes: &Table<NodeRow>,
    pods: &[&PodRow],
    daemons: &[DaemonRow],
) -> Vec<ExpectedComponent> {
    let control_planes = nodes.values().filter(|row| row.is_control_plane()).count();
    let mut components = count_static_pods(nodes, pods, control_planes);
    components.extend(count_daemon_sets(pods, daemons, nodes.len()));
    for component in &mut components {
        component.is_built_in = true;
    }

    components.extend(count_system_workloads(pods));
    components.sort_by(|a, b| a.name.cmp(&b.name));
    components.extend(specs.iter().map(|spec| {
        let ready = pods
            .iter()
            .filter(|pod| pod.is_active() && pod.has_ready_condition && matches_spec(spec, pod))
            .count();
        let expected = match spec.expected {
            ExpectedCount::Nodes => count_eligible_nodes(spec, nodes, pods, daemons),
            ExpectedCount::ControlPlanes => control_planes,
            ExpectedCount::Count(count) => count,
        };
        ExpectedComponent::new(spec.name.clone(), ready, expected)
    }));
    components
}

fn count_eligible_nodes(
    spec: &ComponentSpec,
    nodes: &Table<NodeRow>,
    pods: &[&PodRow],
    daemons: &[DaemonRow],
) -> usize {
    let own: Vec<&PodRow> = pods.iter().copied().filter(|pod| matches_spec(spec, pod)).collect();
    let owners: Vec<&DaemonRow> =
        daemons.iter().filter(|daemon| own.iter().any(|pod| daemon.owns(pod))).collect();
    let is_eligible = |row: &&NodeRow| {
        row.has_machine() && (owners.is_empty() || owners.iter().any(|daemon| daemon.placement.includes(row)))
    };
    nodes.values().filter(is_eligible).count()
}

fn matches_spec(spec: &ComponentSpec, pod: &PodRow) -> bool {
    pod.key.namespace == spec.namespace && spec.selector.matches(&pod.labels)
}

/// Returns `namespace/name`, or only the name in `kube-system`.
fn qualified_name(namespace: &str, name: &str) -> String {
    if namespace == "kube-system" { name.to_owned() } else { format!("{namespace}/{name}") }
}

/// Counts static pods, grouped by name without the node suffix. A pod that runs on most control-plane nodes
/// is expected on all of them.
fn count_static_pods(
    nodes: &Table<NodeRow>,
    pods: &[&PodRow],
    control_planes: usize,
) -> Vec<ExpectedComponent> {
    let mut by_name: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.mirror && pod.is_active()) {
        let Some(row) = pod.node.as_ref().and_then(|node| nodes.get(node)) else { continue };
        let suffix = format!("-{}", row.name);
        let Some(name) = pod.key.name.strip_suffix(&suffix) else { continue };
        let counts = by_name.entry(qualified_name(&pod.key.namespace, name)).or_default();
        counts.0 += usize::from(pod.has_ready_condition);
        counts.1 += 1;
    }

    let to_component = |(name, (ready, existing)): (String, (usize, usize))| {
        let expected = if existing * 2 > control_planes { existing.max(control_planes) } else { existing };
        ExpectedComponent::new(name, ready, expected)
    };
    by_name.into_iter().map(to_component).collect()
}

/// Counts the pods of essential DaemonSets, taking the expected count from the DaemonSet's status.
fn count_daemon_sets(pods: &[&PodRow], daemons: &[DaemonRow], nodes: usize) -> Vec<ExpectedComponent> {
    daemons
        .iter()
        .filter(|daemon| daemon.priority_class.starts_with("system-") || is_network_daemon(&daemon.name))
        .map(|daemon| {
            let owned = |pod: &&PodRow| pod.is_active() && daemon.owns(pod);
            let owned: Vec<&PodRow> = pods.iter().copied().filter(owned).collect();
            let existing = owned.len();
            let ready = owned.iter().filter(|pod| pod.has_ready_condition).count();
            // The status of a new DaemonSet briefly lags behind its pods.
            let expected =
                daemon.desired.map_or(existing, |desired| desired.max(existing)).min(nodes.max(existing));
            let component =
                ExpectedComponent::new(qualified_name(&daemon.namespace, &daemon.name), ready, expected);
            ExpectedComponent { template: newest_template(&owned), ..component }
        })
        .collect()
}

fn newest_template(pods: &[&PodRow]) -> String {
    let newest = pods.iter().max_by_key(|pod| pod.created);
    newest.and_then(|pod| pod.template_hash()).unwrap_or_default().to_owned()
}

fn is_network_daemon(name: &str) -> bool {
    ["kube-proxy", "kube-flannel", "calico-node", "cilium", "canal", "weave-net", "kube-router", "kindnet"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Counts the remaining workloads that provide DNS or have a system priority class.
fn count_system_workloads(pods: &[&PodRow]) -> Vec<ExpectedComponent> {
    let mut by_workload: BTreeMap<String, Vec<&PodRow>> = BTreeMap::new();
    let is_needed = |pod: &&PodRow| {
        let is_dns = pod.labels.get("k8s-app").is_some_and(|app| app == "kube-dns");
        let is_system = is_dns || pod.priority_class.starts_with("system-");
        is_system && !pod.mirror && !pod.is_daemon() && pod.is_active()
    };
    for pod in pods.iter().copied().filter(is_needed) {
        if let Some(name) = pod.workload() {
            by_workload.entry(qualified_name(&pod.key.namespace, name)).or_default().push(pod);
        }
    }

    let to_component = |(name, pods): (String, Vec<&PodRow>)| {
        let ready = pods.iter().filter(|pod| pod.has_ready_condition).count();
        let component = ExpectedComponent::new(name, ready, pods.len());
        ExpectedComponent { is_counted: true, template: newest_template(&pods), ..component }
    };
    by_workload.into_iter().map(to_component).collect()
}

/// Annotates the current counts with those from `before`. Components that have disappeared stay in the list
/// with no Ready pods.
pub fn compare(before: &[ExpectedComponent], mut now: Vec<ExpectedComponent>) -> Vec<ExpectedComponent> {
    for component in &mut now {
        let previous = before.iter().find(|previous| previous.name == component.name);
        component.before = previous.map(|previous| previous.now);
        let old = previous.map_or("", |previous| &previous.template);
        component.is_changed = !old.is_empty() && !component.template.is_empty() && old != component.template;
        if let Some(previous) = previous
            && component.is_counted
        {
            component.now.expected = component.now.expected.max(previous.now.expected);
        }
    }

    for old in before {
        if !now.iter().any(|component| component.name == old.name) {
            let count = Count { ready: 0, expected: old.now.expected };
            // A configured component is listed even without pods, so a missing one is no longer configured.
            let is_unknown = !old.is_built_in && !old.is_counted && old.template.is_empty();
            now.push(ExpectedComponent { now: count, before: Some(old.now), is_unknown, ..old.clone() });
        }
    }
    now
}

/// Summarizes the checklist in one line: the number of complete components, the incomplete ones, and those
/// whose template changed.
pub fn summary(components: &[ExpectedComponent]) -> String {
    let (complete, incomplete): (Vec<_>, Vec<_>) = components.iter().partition(|one| one.is_complete());
    let mut parts = vec![format!("{} Ready", pluralize(complete.len(), "system workload"))];
    parts.extend(incomplete.into_iter().map(ExpectedComponent::describe));
    let changed: Vec<&str> = components.iter().filter(|one| one.is_changed).map(|one| &*one.name).collect();
    if !changed.is_empty() {
        parts.push(format!("changed during the run: {}", changed.join(", ")));
    }
    parts.join("; ")
}

/// Describes each component that is incomplete and has fewer Ready pods than before, or has no earlier count.
pub fn regressions(components: &[ExpectedComponent]) -> Vec<String> {
    let regressed = components.iter().filter(|component| !component.is_acceptable() && !component.is_unknown);
    regressed.map(ExpectedComponent::describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::{Owner, sample};

    fn nodes() -> Table<NodeRow> {
        let control_plane = |name: &str| NodeRow {
            name: name.into(),
            roles: vec!["control-plane".into()],
            ..crate::cluster::node::sample()
        };
        let rows = [
            control_plane("cp-1"),
            control_plane("cp-2"),
            control_plane("cp-3"),
            crate::cluster::node::sample(),
        ];
        rows.into_iter().collect()
    }

    fn pod(name: &str, node_name: &str, kind: &str, owner: &str) -> PodRow {
        let owner =
            Owner { api_version: "apps/v1".into(), kind: kind.into(), name: owner.into(), uid: "u".into() };
        let hash = if kind == "ReplicaSet" { name.split('-').nth(1) } else { None };
        let labels = hash.map(|hash| ("pod-template-hash".to_owned(), hash.to_owned()));
        PodRow {
            node: Some(node_name.into()),
            labels: labels.into_iter().collect::<crate::base::labels::Labels>().into(),
            owner: Some(owner.into()),
            mirror: kind == "Node",
            ..sample("kube-system", name)
        }
        .with_spec(|spec| spec.priority_class = "system-node-critical".into())
    }

    fn daemon(name: &str, desired: usize) -> DaemonRow {
        DaemonRow {
            namespace: "kube-system".into(),
            name: name.into(),
            host_network: true,
            priority_class: String::new(),
            app: String::new(),
            desired: Some(desired),
            placement: crate::cluster::workload::daemon_set::DaemonPlacement::default(),
        }
    }

    fn pods() -> Vec<PodRow> {
        let mut pods: Vec<PodRow> = ["cp-1", "cp-2", "cp-3"]
            .into_iter()
            .flat_map(|node| {
                let etcd = pod(&format!("etcd-{node}"), node, "Node", node);
                [etcd, pod(&format!("proxy-{node}"), node, "DaemonSet", "kube-proxy")]
            })
            .collect();
        pods.push(pod("proxy-w", "worker-1", "DaemonSet", "kube-proxy"));
        pods.push(pod("coredns-6f-a", "cp-1", "ReplicaSet", "coredns-6f"));
        pods.push(pod("coredns-6f-b", "cp-2", "ReplicaSet", "coredns-6f"));
        pods
    }

    fn tally(
        specs: &[ComponentSpec],
        nodes: &Table<NodeRow>,
        pods: &[PodRow],
        daemons: &[DaemonRow],
    ) -> Vec<ExpectedComponent> {
        count_components(specs, nodes, &pods.iter().collect::<Vec<_>>(), daemons)
    }

    fn describe_all(components: &[ExpectedComponent]) -> Vec<String> {
        components.iter().map(ExpectedComponent::describe).collect()
    }

    #[test]
    fn counts_essential_components_before_and_after() {
        let gateway = ComponentSpec {
            name: "gateway".into(),
            namespace: "kube-system".into(),
            selector: crate::base::selector::parse("app=gateway").expect("a selector"),
            expected: ExpectedCount::Count(2),
        };

        let specs = std::slice::from_ref(&gateway);
        let before = tally(specs, &nodes(), &pods(), &[daemon("kube-proxy", 4)]);
        assert_eq!(describe_all(&before), ["coredns 2/2", "etcd 3/3", "kube-proxy 4/4", "gateway 0/2"]);

        let mut later = pods();
        later.retain(|pod| pod.key.name != "coredns-6f-b" && pod.key.name != "etcd-cp-3");
        later
            .iter_mut()
            .filter(|pod| pod.key.name == "proxy-w")
            .for_each(|pod| pod.has_ready_condition = false);

        let after = compare(&before, tally(specs, &nodes(), &later, &[daemon("kube-proxy", 4)]));
        assert_eq!(
            regressions(&after),
            ["coredns 1/2 (was 2/2)", "etcd 2/3 (was 3/3)", "kube-proxy 3/4 (was 4/4)"],
            "the gateway was not there before"
        );
        assert_eq!(summary(&before), "3 system workloads Ready; gateway 0/2");
    }

    #[test]
    fn summary_lists_components_with_changed_template() {
        let before = tally(&[], &nodes(), &pods(), &[]);
        let mut later = pods();
        later.retain(|pod| !pod.key.name.starts_with("coredns"));
        later.push(pod("coredns-7c-a", "cp-1", "ReplicaSet", "coredns-7c"));
        later.push(pod("coredns-7c-b", "cp-2", "ReplicaSet", "coredns-7c"));
        let after = compare(&before, tally(&[], &nodes(), &later, &[]));
        assert_eq!(summary(&after), "2 system workloads Ready; changed during the run: coredns");
        assert!(regressions(&after).is_empty());
    }

    #[test]
    fn component_without_local_configuration_is_unknown_rather_than_zero() {
        let spec = ComponentSpec {
            name: "frontend".into(),
            namespace: "kube-system".into(),
            selector: Selector::default(),
            expected: ExpectedCount::Count(3),
        };
        let before = tally(&[spec], &nodes(), &pods(), &[]);
        let after = compare(&before, tally(&[], &nodes(), &pods(), &[]));
        assert_eq!(regressions(&after), [""; 0]);
        assert!(summary(&after).ends_with("; frontend not checked (not configured on this machine)"));
    }

    #[test]
    fn reports_removed_components_and_accepts_cluster_growth() {
        let before = tally(&[], &nodes(), &pods(), &[daemon("kube-proxy", 4)]);
        let mut later = pods();
        later.retain(|pod| pod.mirror);
        assert_eq!(
            regressions(&compare(&before, tally(&[], &nodes(), &later, &[]))),
            ["coredns 0/2 (was 2/2)", "kube-proxy 0/4 (was 4/4)"]
        );
        let mut more = nodes();
        more.insert(NodeRow { name: "worker-2".into(), ..crate::cluster::node::sample() });
        let mut grown = pods();
        grown.push(pod("proxy-w2", "worker-2", "DaemonSet", "kube-proxy"));
        let after = compare(&before, tally(&[], &more, &grown, &[daemon("kube-proxy", 5)]));
        assert!(regressions(&after).is_empty(), "{after:?}");
    }
}

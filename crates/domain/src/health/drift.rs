//! Detects control-plane nodes that run the same component with different flags or versions, and so may
//! behave differently.

use super::upgrade::Component;
use crate::base::ids::NodeName;
use crate::base::offender::Offender;
use crate::base::secret::redact;
use crate::base::table::Table;
use crate::base::text::join;
use crate::cluster::etcd::discovery::ControlPod;
use crate::cluster::node::NodeRow;
use std::collections::{BTreeMap, BTreeSet};

/// API server flags that are expected to differ between nodes.
const PER_NODE_FLAGS: [&str; 3] = ["--advertise-address", "--bind-address", "--etcd-servers"];

/// Maps a component and setting to each observed value and the nodes that have it.
type NodesBySetting = BTreeMap<(String, String), BTreeMap<String, BTreeSet<String>>>;

/// Returns one offender for each component version or API server flag that differs between control-plane
/// nodes.
pub fn differences(pods: &[ControlPod], components: &[Component], nodes: &Table<NodeRow>) -> Vec<Offender> {
    let mut settings = NodesBySetting::new();
    for component in components.iter().filter(|one| one.name.starts_with("kube-") && one.name != "kube-proxy")
    {
        if let Some(node) = &component.node {
            let values = settings.entry((component.name.clone(), "version".to_owned())).or_default();
            values.entry(component.version.clone()).or_default().insert(node.to_string());
        }
    }

    let servers: Vec<&ControlPod> = pods.iter().filter(|pod| pod.name.contains("kube-apiserver")).collect();
    let flags: BTreeSet<&str> = servers.iter().flat_map(|pod| parse_flags(pod).into_keys()).collect();
    for pod in &servers {
        let Some(row) = pod.node.as_ref().and_then(|node| nodes.get(node)) else { continue };
        let pod_flags = parse_flags(pod);
        for flag in flags.iter().filter(|flag| !PER_NODE_FLAGS.contains(*flag)) {
            let value =
                pod_flags.get(*flag).map_or("not set".to_owned(), |value| normalize_value(value, row));
            let values = settings.entry(("kube-apiserver".to_owned(), (*flag).to_owned())).or_default();
            values.entry(value).or_default().insert(row.name.to_string());
        }
    }

    settings.retain(|_, values| values.len() > 1);
    settings.iter().map(|(setting, values)| drift_offender(setting, values)).collect()
}

/// How the flags of one control-plane pod differ from those of the same component on other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlagComparison {
    /// The nodes that it was compared with.
    pub siblings: Vec<NodeName>,
    pub differences: Vec<String>,
    /// The nodes whose manifest could not be read.
    pub unread: Vec<NodeName>,
}

/// Compares the pod on `node` with the other `pods`. Returns `None` if that node has none.
pub fn compare_flags(node: &NodeName, pods: &[ControlPod], nodes: &Table<NodeRow>) -> Option<FlagComparison> {
    // These record how an etcd member has joined.
    const JOIN_FLAGS: [&str; 2] = ["--initial-cluster", "--initial-cluster-state"];

    let placed = pods.iter().filter_map(|pod| Some((nodes.get(pod.node.as_ref()?)?, parse_flags(pod))));
    let (own, siblings): (Vec<_>, Vec<_>) = placed.partition(|(row, _)| row.name == *node);
    let own = own.first()?;
    let names: BTreeSet<&str> =
        siblings.iter().chain([own]).flat_map(|(_, flags)| flags.keys().copied()).collect();

    let mut differences = Vec::new();
    for name in names.into_iter().filter(|name| !JOIN_FLAGS.contains(name)) {
        // The name of a flag is what marks its value as a secret.
        let setting = |(row, flags): &(&NodeRow, BTreeMap<&str, &str>)| match flags.get(name) {
            Some(value) => normalize_value(&format!("{name}={value}"), row),
            None => format!("no {name}"),
        };

        let mut others: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for sibling in siblings.iter().filter(|sibling| setting(sibling) != setting(own)) {
            others.entry(setting(sibling)).or_default().push(&sibling.0.name);
        }
        // A list of all members reads differently on each of them, once its own address is replaced.
        let is_literally_equal = siblings.iter().all(|(_, flags)| flags.get(name) == own.1.get(name));
        if !others.is_empty() && !is_literally_equal {
            let others = others.iter().map(|(setting, nodes)| format!("{setting} on {}", join(nodes, ", ")));
            differences.push(format!("{} here, but {}", setting(own), join(others, "; ")));
        }
    }
    Some(FlagComparison {
        siblings: siblings.iter().map(|(row, _)| row.name.clone()).collect(),
        differences,
        unread: Vec::new(),
    })
}

fn parse_flags(pod: &ControlPod) -> BTreeMap<&str, &str> {
    let flags = pod.args.iter().filter(|arg| arg.starts_with("--"));
    flags.map(|arg| arg.split_once('=').unwrap_or((arg, "true"))).collect()
}

/// Replaces the node's name and addresses in `value` with `{node}` and scrubs the result.
fn normalize_value(value: &str, row: &NodeRow) -> String {
    let node_id = row.addresses.iter().map(String::as_str).chain([row.name.as_str()]);
    redact(&node_id.fold(value.to_owned(), |value, node_id| value.replace(node_id, "{node}")))
}

fn drift_offender(
    (component, setting): &(String, String),
    values: &BTreeMap<String, BTreeSet<String>>,
) -> Offender {
    let details = join(values.iter().map(|(value, nodes)| format!("{value} on {}", join(nodes, ", "))), "; ");
    let message = format!("differs between control-plane nodes ({setting}): {details}");
    Offender::new("Component", component, message)
        .hint("compare /etc/kubernetes/manifests on these nodes; differences are expected during an upgrade")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(node: &str, flags: &[&str]) -> ControlPod {
        ControlPod {
            name: format!("kube-apiserver-{node}"),
            node: Some(node.into()),
            args: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            ..ControlPod::default()
        }
    }

    #[test]
    fn comparison_has_only_real_differences_and_no_secret() {
        let row = |name: &str| NodeRow { name: name.into(), ..crate::cluster::node::sample() };
        let nodes: Table<NodeRow> = ["cp-1", "cp-2"].map(row).into_iter().collect();
        let pods = [
            pod("cp-1", &["--name=cp-1", "--peers=cp-1,cp-2", "--v=4", "--password=hunter2"]),
            pod("cp-2", &["--name=cp-2", "--peers=cp-1,cp-2", "--v=2"]),
        ];

        let differences = compare_flags(&"cp-1".into(), &pods, &nodes).unwrap().differences;
        assert_eq!(differences[1..], ["--v=4 here, but --v=2 on cp-2"]);
        assert!(!differences[0].contains("hunter2"));
        assert_eq!(compare_flags(&"cp-3".into(), &pods, &nodes), None);
    }

    #[test]
    fn reports_missing_flag_but_ignores_advertise_address() {
        let row = |name: &str| NodeRow { name: name.into(), ..crate::cluster::node::sample() };
        let nodes: Table<NodeRow> = ["cp-1", "cp-2"].map(row).into_iter().collect();
        let flags = ["--advertise-address=127.0.0.11", "--v=2"];
        assert_eq!(differences(&[pod("cp-1", &flags), pod("cp-2", &flags[1..])], &[], &nodes).len(), 0);

        let offenders = differences(
            &[pod("cp-1", &["--v=2", "--audit-log-path=/a"]), pod("cp-2", &["--v=2"])],
            &[],
            &nodes,
        );
        assert_eq!(offenders.len(), 1);
        assert!(
            offenders[0].what.contains("(--audit-log-path): /a on cp-1; not set on cp-2"),
            "{}",
            offenders[0].what
        );
    }
}

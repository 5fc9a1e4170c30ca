//! Detects control-plane nodes that run the same component with different flags or versions, and so may behave
//! differently.

use super::etcd::place::ControlPod;
use super::gate::Offender;
use super::node::NodeRow;
use super::secret::scrub;
use super::table::Table;
use super::upgrade::Component;
use std::collections::{BTreeMap, BTreeSet};

/// API server flags that are expected to differ between nodes.
const OWN: [&str; 3] = ["--advertise-address", "--bind-address", "--etcd-servers"];

/// Maps a component and setting to each observed value and the nodes that have it.
type Deviations = BTreeMap<(String, String), BTreeMap<String, BTreeSet<String>>>;

/// Returns one offender for each component version or API server flag that differs between control-plane nodes.
pub fn differences(pods: &[ControlPod], components: &[Component], nodes: &Table<NodeRow>) -> Vec<Offender> {
    let mut said = Deviations::new();
    let versions = components.iter().filter(|one| one.name.starts_with("kube-") && one.name != "kube-proxy");
    for one in versions.filter(|one| one.name != "kubelet") {
        if let Some(node) = &one.node {
            let values = said.entry((one.name.clone(), "version".to_owned())).or_default();
            values.entry(one.version.clone()).or_default().insert(node.to_string());
        }
    }
    let servers: Vec<&ControlPod> = pods.iter().filter(|pod| pod.name.contains("kube-apiserver")).collect();
    let flags: BTreeSet<&str> = servers.iter().flat_map(|pod| flags(pod).into_keys()).collect();
    for pod in &servers {
        let Some(row) = pod.node.as_ref().and_then(|node| nodes.get(node)) else { continue };
        let own = self::flags(pod);
        for flag in flags.iter().filter(|flag| !OWN.contains(*flag)) {
            let value = own.get(*flag).map_or("not set".to_owned(), |value| plain(value, row));
            let values = said.entry(("kube-apiserver".to_owned(), (*flag).to_owned())).or_default();
            values.entry(value).or_default().insert(row.name.to_string());
        }
    }
    said.into_iter()
        .filter(|(_, values)| values.len() > 1)
        .map(|(what, values)| offender(&what, &values))
        .collect()
}

fn flags(pod: &ControlPod) -> BTreeMap<&str, &str> {
    let flags = pod.words.iter().filter(|word| word.starts_with("--"));
    flags.map(|word| word.split_once('=').unwrap_or((word, "true"))).collect()
}

/// Replaces the node's name and addresses in `value` with `{node}` and scrubs the result.
fn plain(value: &str, row: &NodeRow) -> String {
    let own = row.addresses.iter().map(String::as_str).chain([row.name.as_str()]);
    scrub(&own.fold(value.to_owned(), |value, own| value.replace(own, "{node}")))
}

fn offender((component, what): &(String, String), values: &BTreeMap<String, BTreeSet<String>>) -> Offender {
    let on = |(value, nodes): (&String, &BTreeSet<String>)| {
        format!("{value} on {}", nodes.iter().map(String::as_str).collect::<Vec<_>>().join(", "))
    };
    let words = values.iter().map(on).collect::<Vec<_>>().join("; ");
    Offender::new("Component", component, format!("differs between control planes ({what}): {words}"))
        .hint("compare /etc/kubernetes/manifests on these nodes; during an upgrade this is usual")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(node: &str, flags: &[&str]) -> ControlPod {
        ControlPod {
            name: format!("kube-apiserver-{node}"),
            node: Some(node.into()),
            words: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            ..ControlPod::default()
        }
    }

    #[test]
    fn a_flag_that_one_server_lacks_is_told_and_its_own_address_is_not() {
        let row = |name: &str| NodeRow { name: name.into(), ..crate::node::sample() };
        let nodes: Table<NodeRow> = ["cp-1", "cp-2"].map(row).into_iter().collect();
        let alike = ["--advertise-address=127.0.0.11", "--v=2"];
        assert_eq!(differences(&[pod("cp-1", &alike), pod("cp-2", &alike[1..])], &[], &nodes).len(), 0);
        let told = differences(
            &[pod("cp-1", &["--v=2", "--audit-log-path=/a"]), pod("cp-2", &["--v=2"])],
            &[],
            &nodes,
        );
        assert_eq!(told.len(), 1);
        assert!(told[0].what.contains("(--audit-log-path): /a on cp-1; not set on cp-2"), "{}", told[0].what);
    }
}

//! Finds the removed feature gates that the cluster's configuration still sets. Those of hosts are found with the
//! kubelet's flags.

use super::versions::yaml_field;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::health::upgrade::removed_gates::RemovedGate;
use pitstop_domain::{FailureKind, Offender, Version};
use serde_json::Value;

const NAMESPACE: &str = "kube-system";

/// Each ConfigMap, its key, the field with a component's gates, and that component.
const SOURCES: [(&str, &str, &str, &str); 5] = [
    ("kubeadm-config", "ClusterConfiguration", "/apiServer/extraArgs", "kube-apiserver"),
    ("kubeadm-config", "ClusterConfiguration", "/controllerManager/extraArgs", "kube-controller-manager"),
    ("kubeadm-config", "ClusterConfiguration", "/scheduler/extraArgs", "kube-scheduler"),
    ("kubelet-config", "kubelet", "/featureGates", "kubelet"),
    ("kube-proxy", "config.conf", "/featureGates", "kube-proxy"),
];

/// Returns the objects that set a gate which `target` rejects, and a warning for each that could not be read.
pub(super) async fn find_removed(
    cluster: &Cluster,
    target: Version,
) -> Result<(Vec<Offender>, Vec<String>), Error> {
    let (mut offenders, mut warnings) = (Vec::new(), Vec::new());
    for (name, key, pointer, component) in SOURCES {
        let map = match cluster.fetch_config_map(NAMESPACE, name).await {
            Err(error) if error.kind == FailureKind::Forbidden => {
                warnings.push(format!(
                    "not checked: the feature gates of {component} (cannot get ConfigMap {name})"
                ));
                continue;
            }
            map => map?.unwrap_or_default(),
        };
        let field = map.get(key).and_then(|document| yaml_field(document, pointer));
        for gate in RemovedGate::find_all(&gate_settings(field)) {
            let Some(problem) = gate.obstacle(component, target) else { continue };
            offenders.push(
                Offender::new("ConfigMap", name, problem).in_namespace(NAMESPACE).hint("remove the gate"),
            );
        }
    }

    // A patch of kubeadm's can add a gate that no ConfigMap shows.
    for pod in cluster.list_control_plane_pods().await? {
        let component = pod.labels.get("component").map_or("the component", String::as_str);
        let flags = pod.args.iter().filter(|arg| arg.starts_with("--feature-gates"));
        for gate in flags.flat_map(|flag| RemovedGate::find_all(flag)) {
            let Some(problem) = gate.obstacle(component, target) else { continue };
            let offender = Offender::new("Pod", pod.name.as_str(), problem).in_namespace(&pod.namespace);
            offenders.push(offender.on_node(pod.node.as_ref()).hint("remove the gate from its manifest"));
        }
    }
    Ok((offenders, warnings))
}

/// Returns the gates of a `featureGates` field, or of `extraArgs` in either of its two forms.
fn gate_settings(field: Option<Value>) -> String {
    match field {
        Some(Value::Array(flags)) => {
            let gates = flags.iter().filter(|flag| flag["name"] == "feature-gates");
            gates.map(|flag| flag["value"].to_string()).collect()
        }
        Some(Value::Object(fields)) => match fields.get("feature-gates") {
            Some(gates) => gates.to_string(),
            None => fields.keys().map(|name| format!("{name},")).collect(),
        },
        _ => String::new(),
    }
}

//! `pitstop drain` followed by `kubectl uncordon` leaves a working node.

use super::{SMALL, Site, block_on};
use k8s_openapi::api::core::v1::{Node, Service};
use kube::api::{Api, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::json;

const GATEWAY: &str = "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'edge'\nname = 'gateway'\nport = 8443\n";

async fn client(site: &Site) -> kube::Client {
    let kubeconfig = Kubeconfig::read_from(site.path("kubeconfig")).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    config.expect("a configuration").try_into().expect("a client")
}

fn balanced_site() -> Site {
    let site = Site::new(&format!("{SMALL}{GATEWAY}"));
    // The first client installs the TLS provider.
    site.node("worker-1");
    block_on(async {
        let services: Api<Service> = Api::namespaced(client(&site).await, "edge");
        let patch = Patch::Merge(json!({"spec": {"type": "LoadBalancer"}}));
        services.patch("gateway", &PatchParams::default(), &patch).await.expect("the Service");
    });
    site
}

/// Patches a node as kubectl would, and returns the keys of the labels, annotations and conditions that
/// pitstop set.
fn patch_node(site: &Site, name: &str, patch: serde_json::Value) -> Vec<String> {
    let node = block_on(async {
        let nodes: Api<Node> = Api::all(client(site).await);
        nodes.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.expect("the node")
    });
    let metadata = node.metadata.labels.into_iter().chain(node.metadata.annotations).flatten();
    let metadata = metadata.filter(|(key, value)| key.starts_with("pitstop.dev/") || value == "pitstop");
    let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default().into_iter();
    let conditions =
        conditions.filter(|one| one.reason.as_ref().is_some_and(|why| why.starts_with("Pitstop")));
    metadata.map(|(key, _)| key).chain(conditions.map(|one| one.type_)).collect()
}

fn uncordon(site: &Site, name: &str) -> Vec<String> {
    patch_node(site, name, json!({"spec": {"unschedulable": null}}))
}

#[test]
fn drain_and_kubectl_uncordon_leave_working_nodes() {
    let site = balanced_site();
    for name in ["worker-1", "worker-2", "worker-3"] {
        let ended = site.run(&format!("drain {name} --wait --yes"));
        assert_eq!(ended.code, 0, "{ended:?}");
        uncordon(&site, name);
        assert!(!site.node(name).is_excluded_by_pitstop(), "{name}");
        let ended = site.run("check");
        assert_eq!(ended.code, 0, "{ended:?}");
    }
}

#[test]
fn later_runs_remove_leftover_marks() {
    let site = balanced_site();
    let label = "node.kubernetes.io/exclude-from-external-load-balancers";
    for later in ["reboot worker-2 --yes", "roll worker-2 --if-needed --yes", "cordon worker-2 --yes"] {
        assert_eq!(site.run("drain worker-1 --yes").code, 0);
        patch_node(&site, "worker-1", json!({"metadata": {"labels": {label: "pitstop"}}}));
        assert!(uncordon(&site, "worker-1").contains(&"Drained".to_owned()));
        let ended = site.run(later);
        assert_eq!((ended.code, uncordon(&site, "worker-1")), (0, Vec::new()), "{later}: {ended:?}");
    }
}

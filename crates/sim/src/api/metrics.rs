//! The node list of the metrics API (`metrics.k8s.io`), as served by metrics-server.
//!
//! A node uses a base amount plus a fixed amount for each running pod, so its usage falls when it is drained.

use std::collections::BTreeMap;

use axum::response::Response;
use serde_json::{Value, json};

use super::{Api, response};
use crate::store::resources::{NODES, PODS};
use crate::world::read::{fingerprint, is_ready, name, node_of, phase};

/// The usage of the kubelet and the operating system, in millicores and MiB.
const BASE_USAGE: (u64, u64) = (120, 900);

/// Lists the usage of the Ready nodes. metrics-server omits the nodes that it cannot scrape.
pub(super) fn list_nodes(api: &Api) -> Response {
    let pods = api.store.list(&PODS, None);
    let mut usage: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| phase(pod) == "Running") {
        let (cpu, memory) = usage.entry(node_of(pod)).or_insert(BASE_USAGE);
        let seed = u64::from(fingerprint(name(pod)));
        *cpu += 20 + seed % 200;
        *memory += 100 + seed % 600;
    }

    let nodes = api.store.list(&NODES, None);
    let now = api.store.now();
    let items = nodes.iter().filter(|node| is_ready(node)).map(|node| {
        let (cpu, memory) = usage.get(name(node)).copied().unwrap_or(BASE_USAGE);
        json!({
            "metadata": { "name": name(node), "creationTimestamp": now, "labels": node["metadata"]["labels"] },
            "timestamp": now, "window": "20s",
            "usage": { "cpu": format!("{}n", cpu * 1_000_000), "memory": format!("{}Ki", memory * 1024) },
        })
    });

    let items: Vec<Value> = items.collect();
    let list = json!({
        "kind": "NodeMetricsList", "apiVersion": "metrics.k8s.io/v1beta1", "metadata": {}, "items": items,
    });
    response::json(200, &list)
}

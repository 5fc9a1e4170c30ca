//! `nodes/NAME/proxy/stats/summary`: the part of a kubelet's statistics that has the volumes of its pods.

use axum::response::Response;
use serde_json::{Value, json};

use crate::Status;
use crate::api::request::Target;
use crate::api::{Api, response};
use crate::store::resources::{NODES, PODS};
use crate::world::fit::parse_micros;
use crate::world::read::{annotation, name, namespace, node_of, uid};

/// The annotation that lists what a pod's volumes hold, such as `data=14Gi,tmp=8Ki`. The others count as not yet
/// measured.
const USED: &str = "sim.pitstop.dev/used";

pub(in crate::api) fn handle(api: &Api, target: &Target) -> Result<Response, Status> {
    let node = target.name();
    api.store.require(&NODES, "", node)?;
    if !api.options.network.is_reachable(node) {
        return Err(Status::new(
            503,
            "ServiceUnavailable",
            "error trying to reach service: no route to host",
        ));
    }

    let pods = api.store.list(&PODS, None);
    let pods: Vec<Value> = pods.iter().filter(|pod| node_of(pod) == node).map(|pod| describe(pod)).collect();
    Ok(response::json(200, &json!({ "node": { "nodeName": node }, "pods": pods })))
}

fn describe(pod: &Value) -> Value {
    let mut volumes = Vec::new();
    for (volume, size) in annotation(pod, USED).split(',').filter_map(|entry| entry.split_once('=')) {
        let bytes = u64::try_from(parse_micros(&size.into()) / 1_000_000).unwrap_or_default();
        volumes.push(json!({ "name": volume, "usedBytes": bytes }));
    }
    json!({ "podRef": { "name": name(pod), "namespace": namespace(pod), "uid": uid(pod) }, "volume": volumes })
}

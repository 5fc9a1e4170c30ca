//! Simulated EndpointSlice controller. Publishes the pods behind each Service and the API servers behind the
//! `kubernetes` Service.

use serde_json::{Value, json};

use crate::store::resources::{ENDPOINT_SLICES, ENDPOINTS, PODS, SERVICES};
use crate::world::context::{Context, owner_reference};
use crate::world::read::{
    Key, is_deleting, is_ready, is_terminal, items, name, name_hash, namespace, node_of, text, uid,
};
use crate::world::select::{contains, labels};
use crate::world::{Change, Controller};
use crate::{Machine, Object};

/// The EndpointSlice controller. Its work queue keys identify Services.
pub struct Endpoints;

impl Controller for Endpoints {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == SERVICES {
            context.enqueue(Key::of(&change.object));
        } else if *change.resource == PODS {
            let pod = &change.object;
            for service in context.store.list(&SERVICES, Some(text(pod, "/metadata/namespace"))) {
                let selector = &service["spec"]["selector"];
                if selector.is_object() && contains(labels(pod), selector) {
                    context.enqueue(Key::of(&service));
                }
            }
        }
    }

    fn on_power_change(&mut self, machine: &Machine, context: &mut Context) {
        if machine.is_control_plane() {
            context.enqueue(kubernetes_service_key());
        }
    }

    fn on_resume(&mut self, context: &mut Context) {
        context.enqueue(kubernetes_service_key());
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(service) = context.get(&SERVICES, key) else { return };
        if *key == kubernetes_service_key() {
            write_api_server_endpoints(context, key, &service);
        } else if service["spec"]["selector"].is_object() {
            write_slice(context, &service);
        }
    }
}

fn kubernetes_service_key() -> Key {
    Key::new("default", "kubernetes")
}

/// Publishes the addresses of the running API servers. If all are down, no controller runs and the old
/// addresses remain.
fn write_api_server_endpoints(context: &Context, key: &Key, service: &Object) {
    let port = &service["spec"]["ports"][0]["targetPort"];
    let addresses: Vec<String> = context.api_servers().map(|machine| machine.address().to_owned()).collect();
    let slice = json!({
        "metadata": { "name": key.name, "namespace": key.namespace,
                      "labels": { "kubernetes.io/service-name": key.name } },
        "addressType": "IPv4",
        "endpoints": addresses.iter()
            .map(|ip| json!({ "addresses": [ip], "conditions": { "ready": true } })).collect::<Vec<_>>(),
        "ports": [{ "name": "https", "port": port, "protocol": "TCP" }],
    });
    context.upsert(&ENDPOINT_SLICES, slice, &["endpoints", "ports"]);

    let subsets = json!([{
        "addresses": addresses.iter().map(|ip| json!({ "ip": ip })).collect::<Vec<_>>(),
        "ports": [{ "name": "https", "port": port, "protocol": "TCP" }],
    }]);
    let metadata = json!({ "name": key.name, "namespace": key.namespace });
    context.upsert(&ENDPOINTS, json!({ "metadata": metadata, "subsets": subsets }), &["subsets"]);
}

fn write_slice(context: &Context, service: &Object) {
    let selector = &service["spec"]["selector"];
    let pods = context.index.pods_in(namespace(service)).filter(|pod| contains(labels(pod), selector));
    let pods = pods.filter(|pod| !is_terminal(pod) && !text(pod, "/status/podIP").is_empty());
    let target_port = |port: &Value| {
        let target = if port["targetPort"].is_number() { &port["targetPort"] } else { &port["port"] };
        json!({ "name": text(port, "/name"), "port": target, "protocol": "TCP" })
    };

    let ports: Vec<Value> = items(service, "/spec/ports").iter().map(target_port).collect();
    let key = Key::new(namespace(service), &format!("{}-{}", name(service), name_hash(uid(service), 5)));
    let slice = json!({
        "metadata": {
            "name": key.name, "namespace": key.namespace,
            "labels": {
                "kubernetes.io/service-name": name(service),
                "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
            },
            "ownerReferences": owner_reference(&SERVICES, service),
        },
        "addressType": "IPv4", "ports": ports,
        "endpoints": pods.map(|pod| endpoint(pod)).collect::<Vec<_>>(),
    });
    context.upsert(&ENDPOINT_SLICES, slice, &["endpoints", "ports"]);
}

/// Builds the endpoint for `pod`. A terminating pod is not `ready`, but is `serving` for as long as it is
/// Ready.
fn endpoint(pod: &Value) -> Value {
    let serving = is_ready(pod);
    let terminating = is_deleting(pod);
    json!({
        "addresses": [text(pod, "/status/podIP")],
        "conditions": { "ready": serving && !terminating, "serving": serving, "terminating": terminating },
        "nodeName": node_of(pod),
        "targetRef": { "kind": "Pod", "namespace": pod["metadata"]["namespace"], "name": name(pod), "uid": uid(pod) },
    })
}

//! Finds addresses in the pod network. Rows omit them, because every pod has another.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use pitstop_domain::NodeName;
use pitstop_domain::cluster::pod_network::{PodAddress, ServiceAddress};
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};

/// For a pod that declares no port. Its refusal shows that the packets arrive.
const UNUSED_PORT: u16 = 65_530;
const DNS_PORT: u16 = 53;

impl Cluster {
    /// Lists one Ready pod of each workload on `node`, starting with the DaemonSets. One of those that has a port on
    /// the host is listed with that too.
    pub async fn list_pod_addresses(&self, node: &NodeName) -> Result<Vec<PodAddress>> {
        let request = ApiRequest::list("list pods", "/api/v1/pods".into())
            .query("fieldSelector", &format!("spec.nodeName={node}"));
        let objects: Vec<Value> = self.fetch_items(&request).await?;

        let mut pods: Vec<PodAddress> = objects.iter().filter_map(pod_address).collect();
        pods.extend(objects.iter().filter_map(host_port_address));
        pods.sort_by_cached_key(|pod| (!pod.is_daemon, pod.workload.clone(), pod.is_host_port));
        pods.dedup_by_key(|pod| (pod.workload.clone(), pod.is_host_port));
        Ok(pods)
    }

    /// Finds the Service of cluster DNS, if there is one.
    pub async fn fetch_dns_service(&self) -> Result<Option<ServiceAddress>> {
        for labels in super::survey::DNS_SELECTORS {
            let request = ApiRequest::get("find the cluster DNS Service", "", "/api/v1/services".into());
            let services: Vec<Value> = self.fetch_items(&request.query("labelSelector", labels)).await?;

            let serves_dns =
                |service: &&Value| tcp_ports(&service["spec"], "port").any(|port| port == DNS_PORT);
            if let Some(found) =
                services.iter().filter(serves_dns).find_map(|it| service_address(it, DNS_PORT))
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Finds the `kubernetes` Service, if there is one.
    pub async fn fetch_api_service(&self) -> Result<Option<ServiceAddress>> {
        let url = core_path("default", &["services", "kubernetes"]);
        let service: Option<Value> = self.get_opt("read Service", "default/kubernetes", url).await?;
        Ok(service.and_then(|it| service_address(&it, tcp_ports(&it["spec"], "port").next()?)))
    }

    /// Returns whether `service` has a ready endpoint on `node`.
    pub async fn has_endpoint_on(&self, service: &ServiceAddress, node: &NodeName) -> Result<bool> {
        let ready = self.list_ready_endpoints(&service.namespace).await?;
        Ok(ready.get(&service.name).into_iter().flatten().any(|endpoint| endpoint.node == *node))
    }
}

/// Returns `None` for a headless Service.
fn service_address(object: &Value, port: u16) -> Option<ServiceAddress> {
    let spec = &object["spec"];
    Some(ServiceAddress {
        namespace: object["metadata"]["namespace"].as_str()?.to_owned(),
        name: object["metadata"]["name"].as_str()?.to_owned(),
        addresses: addresses(&spec["clusterIP"], &spec["clusterIPs"][1], port)?,
    })
}

fn addresses(first: &Value, second: &Value, port: u16) -> Option<Vec<SocketAddr>> {
    let ips = std::iter::once(parse_ip(first)?).chain(parse_ip(second));
    Some(ips.map(|ip| SocketAddr::new(ip, port)).collect())
}

fn pod_address(object: &Value) -> Option<PodAddress> {
    if object["spec"]["hostNetwork"] == true {
        return None;
    }
    let port = first_port(object, "containerPort").unwrap_or(UNUSED_PORT);
    let status = &object["status"];
    address_of(object, addresses(&status["podIP"], &status["podIPs"][1]["ip"], port)?)
}

/// Only the pod of a DaemonSet is certain to return to its node. The kubelet probes it locally, so it stays Ready if a
/// firewall closes its port.
fn host_port_address(object: &Value) -> Option<PodAddress> {
    let field = if object["spec"]["hostNetwork"] == true { "containerPort" } else { "hostPort" };
    let on_host = addresses(&object["status"]["hostIP"], &Value::Null, first_port(object, field)?)?;
    let pod = address_of(object, on_host).filter(|pod| pod.is_daemon)?;
    Some(PodAddress { is_host_port: true, ..pod })
}

fn address_of(object: &Value, addresses: Vec<SocketAddr>) -> Option<PodAddress> {
    let row = crate::kube::pod_row(object)?;
    let stays = row.is_active() && !row.runs_to_completion() && !row.is_pitstop();
    if !row.has_ready_condition || !stays {
        return None;
    }
    Some(PodAddress {
        node: row.node.clone()?,
        workload: format!("{}/{}", row.key.namespace, row.application()),
        is_daemon: row.is_daemon(),
        is_host_port: false,
        addresses,
    })
}

fn first_port(pod: &Value, field: &str) -> Option<u16> {
    pod["spec"]["containers"].as_array()?.iter().find_map(|container| tcp_ports(container, field).next())
}

fn parse_ip(value: &Value) -> Option<IpAddr> {
    value.as_str()?.parse().ok()
}

fn tcp_ports<'a>(holder: &'a Value, field: &'a str) -> impl Iterator<Item = u16> + 'a {
    let ports = holder["ports"].as_array().into_iter().flatten();
    let over_tcp = ports.filter(|port| port["protocol"].as_str().is_none_or(|protocol| protocol == "TCP"));
    over_tcp.filter_map(move |port| port[field].as_u64()?.try_into().ok())
}

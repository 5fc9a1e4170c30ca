//! Collects the component versions and API usage that an upgrade depends on.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path, path};
use crate::kube::client::shapes::{
    ConfigMapWire, ConfigurationWire, ContainerWire, KubeObject, PodObject, WebhookRule, WebhookWire,
    WorkloadObject,
};
use crate::kube::rows::sanitize_owned;
use pitstop_domain::health::upgrade::{Component, DeprecatedApi, KubeadmConfig, Versions};
use pitstop_domain::{FailureKind, NodeRow};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

const SYSTEM_NAMESPACE: &str = "kube-system";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeStatus {
    node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeInfo {
    container_runtime_version: String,
}

impl WebhookWire {
    fn is_exact(&self) -> bool {
        let has_wildcard = |rule: &WebhookRule| rule.api_versions.iter().any(|version| version == "*");
        self.match_policy.as_deref() == Some("Exact") && !self.rules.iter().all(has_wildcard)
    }
}

/// Returns the image tag of the first container, such as `v1.36.3` for
/// `registry.k8s.io/kube-apiserver:v1.36.3@sha256:...`.
fn image_tag(containers: &[ContainerWire]) -> String {
    let image = containers.first().map(|container| container.image.as_str()).unwrap_or_default();
    let image = image.split('@').next().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    sanitize_owned(last.split_once(':').map_or_else(String::new, |(_, tag)| tag.to_owned()))
}

const DNS_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Fetches the component versions, kubeadm's configured version, version-specific webhooks and deprecated
    /// API usage.
    pub async fn fetch_versions(&self, nodes: &[NodeRow]) -> Result<Versions> {
        let (components, dns, configured, webhooks, deprecated) = futures::join!(
            self.list_components(nodes),
            self.fetch_addon("deployments", "coredns"),
            self.fetch_kubeadm_config(),
            self.list_version_specific_webhooks(),
            self.fetch_deprecated_apis(),
        );
        let mut components = components?;
        components.extend(dns?);

        Ok(Versions {
            components,
            configured: configured?.map(|config| config.version),
            etcd: Vec::new(),
            exact_webhooks: webhooks?,
            are_metrics_forbidden: deprecated
                .as_ref()
                .is_err_and(|error| error.kind == FailureKind::Forbidden),
            deprecated: deprecated.ok(),
            images: Vec::new(),
        })
    }

    /// Lists the versions of the control-plane components, the kubelets and kube-proxy.
    pub async fn list_components(&self, nodes: &[NodeRow]) -> Result<Vec<Component>> {
        let (control_plane, proxy) = futures::join!(
            self.list_control_plane_components(),
            self.fetch_addon("daemonsets", "kube-proxy")
        );
        let mut components = control_plane?;
        // A managed control plane has no visible pods, so use `/version`.
        if !components.iter().any(|item| item.name == "kube-apiserver") {
            let version = self.version().await?;
            let name = "kube-apiserver".to_owned();
            components.push(Component { name, node: None, version, is_running: true });
        }

        components.extend(nodes.iter().map(|row| Component {
            name: "kubelet".to_owned(),
            node: Some(row.name.clone()),
            version: row.version.clone(),
            is_running: true,
        }));
        components.extend(proxy?);
        Ok(components)
    }

    /// Lists the control-plane pods with their versions and readiness.
    pub async fn list_control_plane_components(&self) -> Result<Vec<Component>> {
        let request = ApiRequest::list("list control-plane pods", core_path(SYSTEM_NAMESPACE, &["pods"]));
        let pods = self.fetch_items(&request.query("labelSelector", "tier=control-plane")).await?;
        let component = |pod: PodObject| {
            let name = pod.metadata.labels.get("component")?.to_owned();
            Some(Component {
                name: sanitize_owned(name),
                node: pod.spec.node_name.map(sanitize_owned),
                version: image_tag(&pod.spec.containers),
                is_running: pod.status.true_condition("Ready").is_some(),
            })
        };
        Ok(pods.into_iter().filter_map(component).collect())
    }

    async fn fetch_addon(&self, plural: &str, name: &str) -> Result<Option<Component>> {
        let url = path(&["apis", "apps", "v1", "namespaces", SYSTEM_NAMESPACE, plural, name]);
        Ok(self.get_opt::<WorkloadObject>("read add-on", name, url).await?.map(|owner| {
            let version = image_tag(&owner.spec.template.spec.containers);
            Component { name: name.to_owned(), node: None, version, is_running: true }
        }))
    }

    /// Returns the container runtime that each node reports, such as `containerd://2.1.5`.
    pub async fn list_container_runtimes(&self) -> Result<BTreeMap<String, String>> {
        let request = ApiRequest::list("list nodes", "/api/v1/nodes".into());
        let nodes: Vec<KubeObject<IgnoredAny, NodeStatus>> = self.fetch_items(&request).await?;
        let entry = |node: KubeObject<IgnoredAny, NodeStatus>| {
            (node.metadata.name.to_string(), sanitize_owned(node.status.node_info.container_runtime_version))
        };
        Ok(nodes.into_iter().map(entry).collect())
    }

    /// Fetches kubeadm's `ClusterConfiguration`, or `None` if kubeadm does not manage the cluster.
    pub async fn fetch_kubeadm_config(&self) -> Result<Option<KubeadmConfig>> {
        let url = core_path(SYSTEM_NAMESPACE, &["configmaps", "kubeadm-config"]);
        let found = self.get_opt::<ConfigMapWire>("read the kubeadm configuration", "", url).await?;
        Ok(found.and_then(|map| KubeadmConfig::parse(map.data.get("ClusterConfiguration")?)))
    }

    /// Returns the addresses of kubeadm's `controlPlaneEndpoint`, or its name if that has a single label or
    /// does not resolve. Returns nothing if the cluster has no such endpoint.
    pub async fn locate_control_plane_endpoint(&self) -> Result<Vec<String>> {
        let Some(host) = self.fetch_kubeadm_config().await?.and_then(|config| config.endpoint) else {
            return Ok(Vec::new());
        };
        // The meaning of a single label depends on the search domains of each machine.
        if host.contains('.')
            && let Ok(Ok(resolved)) = timeout(DNS_TIMEOUT, lookup_host((host.as_str(), 0))).await
        {
            return Ok(resolved.map(|address| address.ip().to_string()).collect());
        }
        Ok(vec![host])
    }

    async fn list_version_specific_webhooks(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for plural in ["validatingwebhookconfigurations", "mutatingwebhookconfigurations"] {
            let url = path(&["apis", "admissionregistration.k8s.io", "v1", plural]);
            let found: Vec<ConfigurationWire> =
                self.fetch_items(&ApiRequest::list("list webhooks", url)).await?;
            let exact = found.into_iter().filter(|item| item.webhooks.iter().any(WebhookWire::is_exact));
            names.extend(exact.map(|item| sanitize_owned(item.metadata.name)));
        }
        Ok(names)
    }

    /// Returns the deprecated APIs that clients have requested, and the number of API servers that could not
    /// be queried.
    async fn fetch_deprecated_apis(&self) -> Result<(Vec<DeprecatedApi>, usize)> {
        let (by_server, unreached) = self.read_server_metrics(parse_deprecated_apis).await?;
        Ok((by_server.into_values().flatten().collect::<BTreeSet<_>>().into_iter().collect(), unreached))
    }
}

fn parse_deprecated_apis(metrics: &str) -> Vec<DeprecatedApi> {
    let apis = metrics.lines().filter_map(|line| {
        let labels = line.strip_prefix("apiserver_requested_deprecated_apis{")?.split_once('}')?.0;
        let label = |name: &str| {
            let found =
                labels.split(',').find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix("=\""));
            found.and_then(|value| value.strip_suffix('"')).unwrap_or_default()
        };
        let dot = if label("group").is_empty() { "" } else { "." };
        let name = format!("{}{dot}{}/{}", label("resource"), label("group"), label("version"));
        let removed_in = label("removed_release").strip_prefix("1.").and_then(|minor| minor.parse().ok());
        Some(DeprecatedApi { name: sanitize_owned(name), removed_in })
    });
    apis.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::client::testing::json_response;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Queries three API servers, of which only the last saw a deprecated request. The load balancer rotates
    /// over the first `reachable` of them.
    async fn query_through_load_balancer(reachable: usize) -> (Vec<DeprecatedApi>, usize) {
        let next = AtomicUsize::new(0);
        let connect = move || {
            let server = next.fetch_add(1, Ordering::Relaxed) % reachable;
            let router = axum::Router::new().fallback(move |request: axum::extract::Request| async move {
                if request.uri().path() != "/metrics" {
                    let endpoints = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
                        .map(|address| serde_json::json!({"addresses": [address]}));
                    return json_response(200, &serde_json::json!({"items": [{"endpoints": endpoints}]}));
                }
                let metric =
                    "apiserver_requested_deprecated_apis{removed_release=\"1.37\",resource=\"old\"} 1\n";
                let metric = if server == 2 { metric } else { "" };
                axum::response::Response::new(format!("{metric}process_start_time_seconds {server}\n").into())
            });
            ::kube::Client::new(router, "default")
        };
        Cluster::from_client_factory(connect, "test").fetch_deprecated_apis().await.expect("metrics")
    }

    #[tokio::test]
    async fn collects_deprecated_apis_from_every_server() {
        let (apis, unreached) = query_through_load_balancer(3).await;
        assert_eq!((apis.len(), unreached), (1, 0));
        assert_eq!(
            query_through_load_balancer(2).await,
            (Vec::new(), 1),
            "a server that was not queried is unknown"
        );
    }

    #[test]
    fn image_tag_ignores_registry_port_and_digest() {
        let tag_of =
            |image: &str| image_tag(&[ContainerWire { image: image.to_owned(), ..ContainerWire::default() }]);
        assert_eq!(tag_of("registry.k8s.io/kube-apiserver:v1.36.3"), "v1.36.3");
        assert_eq!(tag_of("mirror.lab:5000/k8s/etcd:3.6.8-0@sha256:abc"), "3.6.8-0");
        assert_eq!(tag_of("mirror.lab:5000/k8s/etcd"), "");
    }

    #[test]
    fn parses_deprecated_api_metrics() {
        let text = "# TYPE apiserver_requested_deprecated_apis gauge\n\
            apiserver_requested_deprecated_apis{group=\"\",removed_release=\"\",resource=\"endpoints\",subresource=\"\",version=\"v1\"} 1\n\
            apiserver_requested_deprecated_apis{group=\"resource.k8s.io\",removed_release=\"1.38\",resource=\"resourceclaims\",subresource=\"status\",version=\"v1beta1\"} 1\n";
        let apis = parse_deprecated_apis(text);
        let names: Vec<(&str, Option<u32>)> =
            apis.iter().map(|api| (api.name.as_str(), api.removed_in)).collect();
        assert_eq!(names, [("endpoints/v1", None), ("resourceclaims.resource.k8s.io/v1beta1", Some(38))]);
    }
}

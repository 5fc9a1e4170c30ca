//! Collects the component versions and API usage that an upgrade depends on.

use super::Cluster;
use super::answer::ApiResponse;
use super::request::{ApiRequest, path};
use super::rows::tidy;
use super::shapes::{
    ConfigMapWire, ConfigurationWire, ContainerWire, Items, PodObject, WebhookRule, WebhookWire,
    WorkloadObject,
};
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::node::NodeRow;
use crate::domain::upgrade::{AskedApi, Component, Configuration, Versions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const HOME: &str = "kube-system";
const METRICS: Duration = Duration::from_secs(30);

impl WebhookWire {
    fn is_exact(&self) -> bool {
        let names_all = |rule: &WebhookRule| rule.api_versions.iter().any(|version| version == "*");
        self.match_policy.as_deref() == Some("Exact") && !self.rules.iter().all(names_all)
    }
}

/// Returns the image tag of the first container, such as `v1.36.3` for
/// `registry.k8s.io/kube-apiserver:v1.36.3@sha256:...`.
fn tag(containers: &[ContainerWire]) -> String {
    let image = containers.first().map(|container| container.image.as_str()).unwrap_or_default();
    let image = image.split('@').next().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    tidy(last.split_once(':').map_or_else(String::new, |(_, tag)| tag.to_owned()))
}

impl Cluster {
    /// Fetches the component versions, kubeadm's configured version, version-specific webhooks and deprecated API
    /// usage.
    pub async fn versions(&self, nodes: &[NodeRow]) -> Result<Versions, Error> {
        let (components, dns, configured, webhooks, deprecated) = futures::join!(
            self.components(nodes),
            self.addon("deployments", "coredns"),
            self.kubeadm(),
            self.exact_webhooks(),
            self.deprecated(),
        );
        let mut components = components?;
        components.extend(dns?);
        Ok(Versions {
            components,
            configured: configured?.map(|known| known.version),
            etcd: Vec::new(),
            exact_webhooks: webhooks?,
            deprecated: deprecated.ok(),
            images: Vec::new(),
        })
    }

    /// Lists the versions of the control-plane components, the kubelets and kube-proxy.
    pub async fn components(&self, nodes: &[NodeRow]) -> Result<Vec<Component>, Error> {
        let (planes, proxy) = futures::join!(self.control_planes(), self.addon("daemonsets", "kube-proxy"));
        let mut components = planes?;
        // A managed control plane has no visible pods, so use `/version`.
        if !components.iter().any(|one| one.name == "kube-apiserver") {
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
    pub async fn control_planes(&self) -> Result<Vec<Component>, Error> {
        let pods = path(&["api", "v1", "namespaces", HOME, "pods"]);
        let ask = ApiRequest::list("list the control plane's pods", pods)
            .query("labelSelector", "tier=control-plane");
        let found: Items<PodObject> = self.inner.fetch(&ask).await?;
        let component = |pod: PodObject| {
            let name = pod.metadata.labels.get("component")?.clone();
            Some(Component {
                name: tidy(name),
                node: pod.spec.node_name.map(tidy),
                version: tag(&pod.spec.containers),
                is_running: pod.status.true_condition("Ready").is_some(),
            })
        };
        Ok(found.items.into_iter().filter_map(component).collect())
    }

    async fn addon(&self, plural: &str, name: &str) -> Result<Option<Component>, Error> {
        let to = path(&["apis", "apps", "v1", "namespaces", HOME, plural, name]);
        let found = self.inner.fetch::<WorkloadObject>(&ApiRequest::get("read an addon", name, to)).await;
        let of = |owner: WorkloadObject| Component {
            name: name.to_owned(),
            node: None,
            version: tag(&owner.spec.template.spec.containers),
            is_running: true,
        };
        ignore_not_found(found.map(of))
    }

    /// Fetches kubeadm's `ClusterConfiguration`, or `None` if kubeadm does not manage the cluster.
    pub async fn kubeadm(&self) -> Result<Option<Configuration>, Error> {
        let to = path(&["api", "v1", "namespaces", HOME, "configmaps", "kubeadm-config"]);
        let found =
            self.inner.fetch::<ConfigMapWire>(&ApiRequest::get("read kubeadm's configuration", "", to)).await;
        let read = |map: ConfigMapWire| Configuration::read(map.data.get("ClusterConfiguration")?);
        Ok(ignore_not_found(found)?.and_then(read))
    }

    async fn exact_webhooks(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        for plural in ["validatingwebhookconfigurations", "mutatingwebhookconfigurations"] {
            let ask = ApiRequest::list(
                "list webhooks",
                path(&["apis", "admissionregistration.k8s.io", "v1", plural]),
            );
            let found: Items<ConfigurationWire> = self.inner.fetch(&ask).await?;
            let is_exact = |one: &ConfigurationWire| one.webhooks.iter().any(WebhookWire::is_exact);
            names.extend(found.items.into_iter().filter(is_exact).map(|one| tidy(one.metadata.name)));
        }
        Ok(names)
    }

    /// Returns the deprecated APIs that clients have requested, and the number of API servers that could not be
    /// queried.
    ///
    /// Each server only counts its own requests since it started. Behind a load balancer, new connections are used to
    /// reach the other servers.
    async fn deprecated(&self) -> Result<(Vec<AskedApi>, usize), Error> {
        let ask = ApiRequest::get("read the API server's metrics", "", "/metrics".to_owned()).within(METRICS);
        let count = self.learn_endpoints().await.map_or(1, |listed| listed.len().max(1));
        let (inner, mut found) = (&self.inner, BTreeMap::new());
        let mut keep = |answer: ApiResponse| {
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            let start = text.lines().find(|line| line.starts_with("process_start_time_seconds"));
            found.insert(start.unwrap_or_default().to_owned(), asked(&text));
            found.len() >= count
        };
        let mut is_all = keep(inner.ask(&ask).await?);
        for route in inner.routes.reachable().await {
            is_all |= !is_all && inner.ask_on(&ask, &route).await.is_ok_and(&mut keep);
        }
        for _ in 0..count * 2 {
            is_all |= !is_all && inner.ask_anew(&ask).await.is_ok_and(&mut keep);
        }
        let unasked = count.saturating_sub(found.len());
        Ok((found.into_values().flatten().collect::<BTreeSet<_>>().into_iter().collect(), unasked))
    }
}

fn asked(metrics: &str) -> Vec<AskedApi> {
    let asked = metrics.lines().filter_map(|line| {
        let labels = line.strip_prefix("apiserver_requested_deprecated_apis{")?.split_once('}')?.0;
        let label = |name: &str| {
            let found =
                labels.split(',').find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix("=\""));
            found.and_then(|value| value.strip_suffix('"')).unwrap_or_default()
        };
        let dot = if label("group").is_empty() { "" } else { "." };
        let name = format!("{}{dot}{}/{}", label("resource"), label("group"), label("version"));
        let removed_in = label("removed_release").strip_prefix("1.").and_then(|minor| minor.parse().ok());
        Some(AskedApi { name: tidy(name), removed_in })
    });
    asked.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kube::testing::answer;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Queries three API servers, of which only the last saw a deprecated request. The load balancer rotates over the
    /// first `reachable` of them.
    async fn asked_behind(behind: usize) -> (Vec<AskedApi>, usize) {
        let next = AtomicUsize::new(0);
        let connect = move || {
            let at = next.fetch_add(1, Ordering::Relaxed) % behind;
            let router = axum::Router::new().fallback(move |request: axum::extract::Request| async move {
                if request.uri().path() != "/metrics" {
                    let endpoints = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
                        .map(|address| serde_json::json!({"addresses": [address]}));
                    return answer(200, &serde_json::json!({"items": [{"endpoints": endpoints}]}));
                }
                let asked =
                    "apiserver_requested_deprecated_apis{removed_release=\"1.37\",resource=\"old\"} 1\n";
                let asked = if at == 2 { asked } else { "" };
                axum::response::Response::new(format!("{asked}process_start_time_seconds {at}\n").into())
            });
            ::kube::Client::new(router, "default")
        };
        Cluster::from_connections(connect, "test").deprecated().await.expect("metrics")
    }

    #[tokio::test]
    async fn every_api_server_is_asked_for_what_it_was_asked_itself() {
        let (asked, unasked) = asked_behind(3).await;
        assert_eq!((asked.len(), unasked), (1, 0));
        assert_eq!(asked_behind(2).await, (Vec::new(), 1), "what was not asked is unknown");
    }

    #[test]
    fn the_tag_is_found_behind_ports_and_before_digests() {
        let of = |image: &str| tag(&[ContainerWire { image: image.to_owned(), ..ContainerWire::default() }]);
        assert_eq!(of("registry.k8s.io/kube-apiserver:v1.36.3"), "v1.36.3");
        assert_eq!(of("mirror.lab:5000/k8s/etcd:3.6.8-0@sha256:abc"), "3.6.8-0");
        assert_eq!(of("mirror.lab:5000/k8s/etcd"), "");
    }

    #[test]
    fn metrics_tell_which_apis_go_away() {
        let text = "# TYPE apiserver_requested_deprecated_apis gauge\n\
            apiserver_requested_deprecated_apis{group=\"\",removed_release=\"\",resource=\"endpoints\",subresource=\"\",version=\"v1\"} 1\n\
            apiserver_requested_deprecated_apis{group=\"resource.k8s.io\",removed_release=\"1.38\",resource=\"resourceclaims\",subresource=\"status\",version=\"v1beta1\"} 1\n";
        let asked = asked(text);
        let names: Vec<(&str, Option<u32>)> =
            asked.iter().map(|api| (api.name.as_str(), api.removed_in)).collect();
        assert_eq!(names, [("endpoints/v1", None), ("resourceclaims.resource.k8s.io/v1beta1", Some(38))]);
    }
}

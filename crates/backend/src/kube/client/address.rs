//! Describes how the kubeconfig addresses a cluster, which is the only hint at its identity during an outage.

use super::endpoints::host_port;
use crate::kube::Cluster;
use crate::store::part::hex;
use ::kube::Config;
use ring::digest::{SHA256, digest};

#[derive(Debug, Clone, Default)]
pub(in crate::kube) struct ClusterAddress {
    pub authority: String,
    /// Only a digest, because a URL can contain a secret.
    pub route: String,
    /// Whether the server's host and port alone select the cluster.
    pub is_direct: bool,
}

impl ClusterAddress {
    pub(in crate::kube) fn of(config: &Config) -> Self {
        let server = host_port(&config.cluster_url);
        let authority = match config.root_cert.as_ref().filter(|roots| !roots.is_empty()) {
            Some(roots) => hex(digest(&SHA256, &roots.concat()).as_ref()),
            None => server.clone(),
        };

        let path = config.cluster_url.path().trim_end_matches('/');
        let login = config.auth_info.exec.as_ref().and_then(|exec| exec.args.as_deref());
        let selector = cluster_argument(login.unwrap_or_default()).unwrap_or_default();
        let name = config.tls_server_name.as_deref().unwrap_or_default();
        let proxy = config.proxy_url.as_ref().map(host_port).unwrap_or_default();
        let route =
            hex(digest(&SHA256, [&server, path, selector, name, &proxy].join("\n").as_bytes()).as_ref());
        Self { authority, route, is_direct: path.is_empty() && selector.is_empty() }
    }
}

/// Returns the value of a login's flag such as `--kube-cluster`. Some proxies route by the credentials alone.
fn cluster_argument(args: &[String]) -> Option<&str> {
    for (index, arg) in args.iter().enumerate() {
        let (flag, value) = arg.split_once('=').unzip();
        if ["--kube-cluster", "--cluster", "--cluster-name"].contains(&flag.unwrap_or(arg)) {
            return value.or(args.get(index + 1).map(String::as_str));
        }
    }
    None
}

impl Cluster {
    /// Returns the server as `host:port`, unless other clusters may be behind it too.
    pub fn direct_server(&self) -> Option<String> {
        self.address.is_direct.then(|| self.configured_server())
    }

    /// Sets what distinguishes a cluster without a kubeconfig from others, in place of its URL.
    #[must_use]
    pub fn with_route(mut self, route: &str) -> Self {
        std::sync::Arc::make_mut(&mut self.address).route = route.to_owned();
        self
    }
}

//! Issues the certificates that kubeadm creates on a control-plane node.

use super::tls::{Pair, Subject};
use crate::{Credentials, Error};

/// The certificates and keys of one node's control-plane components.
#[derive(Clone, Debug)]
pub struct ControlPlanePki {
    pub apiserver: Pair,
    pub apiserver_kubelet_client: Pair,
    pub apiserver_etcd_client: Pair,
    pub front_proxy_client: Pair,
    pub etcd_server: Pair,
    pub etcd_peer: Pair,
    pub etcd_healthcheck_client: Pair,
}

impl ControlPlanePki {
    /// Issues the certificates for the node `name` at `address`. `api_names` are additional names for the API
    /// server's certificate.
    pub fn issue(
        credentials: &Credentials,
        name: &str,
        address: &str,
        api_names: &[String],
    ) -> Result<Self, Error> {
        let node_sans = ["localhost", "127.0.0.1", "::1", name, address].map(str::to_owned);
        let api_sans = [&node_sans, api_names].concat();
        let client = Subject::client;
        let server =
            |name, names, client| Subject { names, server: true, client, ..Subject::client(name, None) };
        let proxy_ca = &credentials.front_proxy_authority;
        let api_ca = &credentials.api_authority;

        let etcd_ca = &credentials.etcd_authority;
        let masters = Some("system:masters");
        Ok(Self {
            apiserver: api_ca.issue(&server("kube-apiserver", &api_sans, false))?,
            apiserver_kubelet_client: api_ca.issue(&client("kube-apiserver-kubelet-client", masters))?,
            apiserver_etcd_client: etcd_ca.issue(&client("kube-apiserver-etcd-client", None))?,
            front_proxy_client: proxy_ca.issue(&client("front-proxy-client", None))?,
            etcd_server: etcd_ca.issue(&server(name, &node_sans, true))?,
            etcd_peer: etcd_ca.issue(&server(name, &node_sans, true))?,
            etcd_healthcheck_client: etcd_ca.issue(&client("kube-etcd-healthcheck-client", None))?,
        })
    }
}

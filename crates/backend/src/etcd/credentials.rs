//! Loads etcd client credentials from local files or from a control-plane host. They are kept only in memory.

use super::options::CertFiles;
use crate::http::client_key::{KeyFault, check_pair};
use crate::http::tls::config_builder;
use crate::input_file;
use crate::{Error, Hosts, Result};
use pitstop_domain::cluster::etcd::discovery::EtcdLocation;
use pitstop_domain::{NodeName, NodeRow};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Known locations of the etcd CA, client certificate and key on control-plane hosts, tried in order.
/// `{node}` is replaced with the node's name.
const KNOWN_CERT_PATHS: [[&str; 3]; 11] = [
    // kubeadm
    [
        "/etc/kubernetes/pki/etcd/ca.crt",
        "/etc/kubernetes/pki/etcd/healthcheck-client.crt",
        "/etc/kubernetes/pki/etcd/healthcheck-client.key",
    ],
    // kubeadm with external etcd, or without the health check certificate
    [
        "/etc/kubernetes/pki/etcd/ca.crt",
        "/etc/kubernetes/pki/apiserver-etcd-client.crt",
        "/etc/kubernetes/pki/apiserver-etcd-client.key",
    ],
    // RKE2
    [
        "/var/lib/rancher/rke2/server/tls/etcd/server-ca.crt",
        "/var/lib/rancher/rke2/server/tls/etcd/client.crt",
        "/var/lib/rancher/rke2/server/tls/etcd/client.key",
    ],
    // k3s
    [
        "/var/lib/rancher/k3s/server/tls/etcd/server-ca.crt",
        "/var/lib/rancher/k3s/server/tls/etcd/client.crt",
        "/var/lib/rancher/k3s/server/tls/etcd/client.key",
    ],
    // kubespray: the admin certificate, then the API server's
    [
        "/etc/ssl/etcd/ssl/ca.pem",
        "/etc/ssl/etcd/ssl/admin-{node}.pem",
        "/etc/ssl/etcd/ssl/admin-{node}-key.pem",
    ],
    [
        "/etc/ssl/etcd/ssl/ca.pem",
        "/etc/ssl/etcd/ssl/node-{node}.pem",
        "/etc/ssl/etcd/ssl/node-{node}-key.pem",
    ],
    // k0s
    [
        "/var/lib/k0s/pki/etcd/ca.crt",
        "/var/lib/k0s/pki/apiserver-etcd-client.crt",
        "/var/lib/k0s/pki/apiserver-etcd-client.key",
    ],
    // kops 1.22 and later, then earlier versions
    [
        "/srv/kubernetes/kube-apiserver/etcd-ca.crt",
        "/srv/kubernetes/kube-apiserver/etcd-client.crt",
        "/srv/kubernetes/kube-apiserver/etcd-client.key",
    ],
    [
        "/etc/kubernetes/pki/kube-apiserver/etcd-ca.crt",
        "/etc/kubernetes/pki/kube-apiserver/etcd-client.crt",
        "/etc/kubernetes/pki/kube-apiserver/etcd-client.key",
    ],
    // OpenShift up to 4.16 (later versions store the CA elsewhere)
    [
        "/etc/kubernetes/static-pod-resources/etcd-certs/configmaps/etcd-serving-ca/ca-bundle.crt",
        "/etc/kubernetes/static-pod-resources/etcd-certs/secrets/etcd-all-certs/etcd-peer-{node}.crt",
        "/etc/kubernetes/static-pod-resources/etcd-certs/secrets/etcd-all-certs/etcd-peer-{node}.key",
    ],
    // Typhoon (the API server pod mounts these at a different path)
    [
        "/etc/kubernetes/bootstrap-secrets/etcd-client-ca.crt",
        "/etc/kubernetes/bootstrap-secrets/etcd-client.crt",
        "/etc/kubernetes/bootstrap-secrets/etcd-client.key",
    ],
];

/// A PEM-encoded CA, client certificate and key.
///
/// These grant full access to the cluster, so they must never be logged or written to disk.
pub(super) struct Credentials {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

fn credentials_error(target: impl fmt::Display, reason: impl fmt::Display) -> Error {
    Error::local("use the etcd certificate", target, reason)
}

/// Returns the certificate paths to try: the discovered ones first, then the known locations.
fn candidate_paths(node: &NodeName, location: Option<&EtcdLocation>) -> Vec<[String; 3]> {
    let discovered = location.map(|location| location.certs.each_ref().map(String::as_str));
    let all = discovered.filter(|paths| !paths.contains(&"")).into_iter().chain(KNOWN_CERT_PATHS);
    all.map(|paths| paths.map(|path| path.replace("{node}", node.as_str()))).collect()
}

impl Credentials {
    /// Reads the credentials from local files.
    pub(super) fn from_files(files: CertFiles<'_>) -> Result<Self> {
        let read = |path: &Path| {
            input_file::read(path, input_file::CREDENTIALS)
                .map_err(|error| credentials_error(path.display(), error))
        };
        Ok(Self { ca: read(files.ca)?, cert: read(files.cert)?, key: Zeroizing::new(read(files.key)?) })
    }

    /// Reads the credentials as root from the first candidate location on `node` that has them.
    pub(super) async fn from_host(
        hosts: &Hosts,
        node: &NodeRow,
        location: Option<&EtcdLocation>,
    ) -> Result<Self> {
        let mut first_error = None;
        for paths in candidate_paths(&node.name, location) {
            match Self::from_paths(hosts, node, &paths).await {
                Ok(credentials) => return Ok(credentials),
                Err(error) if error.code.is_some() => first_error = first_error.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        let error = first_error.unwrap_or_else(|| credentials_error(node.name.as_str(), "none found"));
        Err(error.hint(
            "allow the SSH user to read it with sudo, or set etcd.ca, etcd.cert and etcd.key to local copies",
        ))
    }

    async fn from_paths(hosts: &Hosts, node: &NodeRow, paths: &[String; 3]) -> Result<Self> {
        let [ca, cert, key] = paths;
        Ok(Self {
            ca: hosts.read_as_root(node, ca).await?,
            cert: hosts.read_as_root(node, cert).await?,
            key: Zeroizing::new(hosts.read_as_root(node, key).await?),
        })
    }

    /// Builds a TLS client configuration for HTTP/2 from the credentials.
    pub(super) fn client_config(&self) -> Result<Arc<ClientConfig>> {
        let certs = |pem: &[u8], target: &str| {
            let certs = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok();
            certs
                .filter(|certs| !certs.is_empty())
                .ok_or_else(|| credentials_error(target, "contains no PEM certificate"))
        };

        let mut roots = RootCertStore::empty();
        for cert in certs(&self.ca, "etcd.ca")? {
            roots.add(cert).map_err(|error| credentials_error("etcd.ca", error.to_string()))?;
        }

        let key_error = |fault: KeyFault| credentials_error("etcd.key", fault.describe());
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|_| key_error(KeyFault::Unreadable))?;
        let client_certs = certs(&self.cert, "etcd.cert")?;
        check_pair(&self.cert, &self.key).map_err(key_error)?;
        let mut config = config_builder()
            .and_then(|builder| {
                builder.with_root_certificates(roots).with_client_auth_cert(client_certs, key)
            })
            .map_err(|error| credentials_error("etcd.cert", error.to_string()))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_cover_kops_and_openshift_paths() {
        let files: Vec<String> = candidate_paths(&"master-0".into(), None).into_iter().flatten().collect();
        let etcd = "/etc/kubernetes/static-pod-resources/etcd-certs";
        for path in [
            "/srv/kubernetes/kube-apiserver/etcd-client.key".to_owned(),
            "/etc/kubernetes/pki/kube-apiserver/etcd-client.key".to_owned(),
            format!("{etcd}/configmaps/etcd-serving-ca/ca-bundle.crt"),
            format!("{etcd}/secrets/etcd-all-certs/etcd-peer-master-0.key"),
        ] {
            assert!(files.contains(&path), "{path}");
        }
    }

    #[test]
    fn errors_name_the_file_without_leaking_contents() {
        let credentials = Credentials {
            ca: b"SECRET".to_vec(),
            cert: b"SECRET".to_vec(),
            key: Zeroizing::new(b"SECRET".to_vec()),
        };
        let error = credentials.client_config().expect_err("no PEM").to_string();
        assert!(error.contains("etcd.ca") && !error.contains("SECRET"), "{error}");
        assert_eq!(format!("{credentials:?}"), "Credentials");
        let files = CertFiles { ca: Path::new("/none/ca"), cert: Path::new("c"), key: Path::new("k") };
        let error = Credentials::from_files(files).expect_err("missing").to_string();
        assert!(error.contains("/none/ca"), "{error}");
    }
}

//! The credentials of the simulated cluster: certificate authorities, the operator's client certificates and
//! SSH keys.

use std::fmt::Write as _;

use russh::keys::PrivateKey;
use russh::keys::ssh_key::LineEnding;
use russh::keys::ssh_key::private::{Ed25519Keypair, KeypairData};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::tls::{Authority, Pair, Subject};
use crate::Error;

/// The SSH user on the simulated hosts.
pub const SSH_USER: &str = "ops";

/// The secrets of a simulated cluster. They are persisted so that clients configured in an earlier run keep
/// working.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Credentials {
    /// The CA for API servers, kubelets and users.
    pub api_authority: Authority,
    /// The CA for etcd members and their clients.
    pub etcd_authority: Authority,
    /// The CA for the aggregation layer's client certificate.
    pub front_proxy_authority: Authority,
    /// The administrator's certificate for the API.
    pub api_client: Pair,
    /// The operator's client certificate for etcd.
    pub etcd_client: Pair,
    /// The operator's private SSH key (ed25519, OpenSSH format).
    pub ssh_key: String,
    /// The seed from which SSH host keys are derived.
    host_seed: [u8; 32],
}

impl Credentials {
    /// The administrator's user name in the Kubernetes API.
    pub const API_USER: &str = "kubernetes-admin";
    /// The administrator's group in the Kubernetes API.
    pub const API_GROUP: &str = "system:masters";

    /// Generates new certificate authorities, client certificates and SSH keys.
    pub fn generate() -> Result<Self, Error> {
        let api_authority = Authority::generate("kubernetes")?;
        let etcd_authority = Authority::generate("etcd-ca")?;
        let ssh_key = ssh_key_from_seed(&rand::random(), "ops@pitstop-sim")?;
        Ok(Self {
            api_client: api_authority.issue(&Subject::client(Self::API_USER, Some(Self::API_GROUP)))?,
            etcd_client: etcd_authority.issue(&Subject::client("pitstop-operator", None))?,
            front_proxy_authority: Authority::generate("front-proxy-ca")?,
            api_authority,
            etcd_authority,
            ssh_key: ssh_key.to_openssh(LineEnding::LF)?.to_string(),
            host_seed: rand::random(),
        })
    }

    /// Returns the CA certificate for API clients, in PEM format.
    pub fn api_ca(&self) -> &str {
        &self.api_authority.pair.cert
    }

    /// Returns the CA certificate for etcd clients, in PEM format.
    pub fn etcd_ca(&self) -> &str {
        &self.etcd_authority.pair.cert
    }

    /// Returns a node's private SSH host key, derived deterministically from its name.
    pub fn host_key(&self, node: &str) -> Result<PrivateKey, Error> {
        let seed = Sha256::new().chain_update(self.host_seed).chain_update(node).finalize();
        ssh_key_from_seed(&seed.into(), node)
    }

    /// Parses the operator's private SSH key.
    pub fn operator_key(&self) -> Result<PrivateKey, Error> {
        Ok(PrivateKey::from_openssh(&self.ssh_key)?)
    }

    /// Renders a `known_hosts` file with one line per pair of node name and host pattern, such as
    /// `127.10.0.11` or `[127.0.0.1]:40001`.
    pub fn known_hosts<'a>(
        &self,
        hosts: impl IntoIterator<Item = (&'a str, String)>,
    ) -> Result<String, Error> {
        let mut text = String::new();
        for (node, pattern) in hosts {
            let mut key = self.host_key(node)?.public_key().clone();
            key.set_comment(node);
            let _ = writeln!(text, "{pattern} {}", key.to_openssh()?);
        }
        Ok(text)
    }
}

fn ssh_key_from_seed(seed: &[u8; 32], comment: &str) -> Result<PrivateKey, Error> {
    let pair = Ed25519Keypair::from_seed(seed);
    Ok(PrivateKey::new(KeypairData::Ed25519(pair), comment)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_keys_are_distinct_and_survive_serialization() {
        let original = Credentials::generate().unwrap();
        let restored: Credentials = serde_json::from_str(&serde_json::to_string(&original).unwrap()).unwrap();
        let public = |credentials: &Credentials, node| {
            credentials.host_key(node).unwrap().public_key().to_openssh().unwrap()
        };
        assert_eq!(public(&original, "cp-1"), public(&restored, "cp-1"));
        assert_ne!(public(&original, "cp-1"), public(&original, "cp-2"));
        let known_hosts = restored.known_hosts([("worker-1", "[127.0.0.1]:4001".to_owned())]).unwrap();
        assert!(known_hosts.starts_with("[127.0.0.1]:4001 ssh-ed25519 AAAA"), "{known_hosts}");
        assert!(restored.ssh_key.starts_with("-----BEGIN OPENSSH PRIVATE KEY-----"));
    }
}

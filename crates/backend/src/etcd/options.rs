//! Options for reaching etcd: the available routes, their order and the certificates.

use crate::{Error, Result};
use pitstop_domain::NodeName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// How to connect to the etcd members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// Uses the command if one is configured, or a direct connection if endpoints and certificates are.
    ///
    /// Otherwise each member uses the first route that works: SSH (which survives an API outage), a
    /// port-forward (which needs no host access), or a direct connection to the node's address.
    #[default]
    Auto,
    Direct,
    Ssh,
    PortForward,
    Command,
    None,
}

/// The etcd settings from the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EtcdOptions {
    pub access: Access,
    pub ca: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    /// The name that the members' certificates must be valid for, if it differs from the dialed address.
    pub server_name: Option<String>,
    /// Member addresses by node, as `host:port` or as `http://host:port` without TLS.
    ///
    /// The default is port 2379 on the node's `InternalIP`, or on 127.0.0.1 when tunneling over SSH.
    pub endpoints: BTreeMap<NodeName, String>,
    /// The program and arguments for `Access::Command`, with `{node}`, `{address}` and `{port}` substituted.
    pub command: Vec<String>,
}

/// The paths of the CA, the client certificate and its key.
#[derive(Debug, Clone, Copy)]
pub(super) struct CertFiles<'a> {
    pub(super) ca: &'a Path,
    pub(super) cert: &'a Path,
    pub(super) key: &'a Path,
}

/// The tunnels that are available for reaching etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transports {
    pub(super) ssh: bool,
    pub(super) port_forward: bool,
}

/// A transport over which a member is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EtcdRoute {
    Command,
    Direct,
    Ssh,
    PortForward,
}

impl EtcdRoute {
    /// Returns the route's display name.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Direct => "direct",
            Self::Ssh => "ssh",
            Self::PortForward => "port-forward",
        }
    }
}

impl EtcdOptions {
    /// Returns the certificate paths if all three are configured.
    pub(super) fn cert_files(&self) -> Option<CertFiles<'_>> {
        Some(CertFiles { ca: self.ca.as_deref()?, cert: self.cert.as_deref()?, key: self.key.as_deref()? })
    }

    pub(super) fn is_plaintext(&self) -> bool {
        !self.endpoints.is_empty() && self.endpoints.values().all(|address| address.starts_with("http://"))
    }

    /// Returns the routes to try, in order, or an error that explains why there are none.
    pub(super) fn routes(&self, transports: Transports) -> Result<Vec<EtcdRoute>> {
        let no_route = |reason: &str, hint: &str| Err(Error::local("connect to etcd", "", reason).hint(hint));
        let can_connect_directly = self.cert_files().is_some() || self.is_plaintext();
        match self.access {
            Access::None => no_route("etcd access is disabled", "set etcd.access in the configuration"),
            Access::Direct if !can_connect_directly => no_route(
                "direct access requires a CA, a client certificate and its key",
                "set etcd.ca, etcd.cert and etcd.key in the configuration",
            ),
            Access::Direct => Ok(vec![EtcdRoute::Direct]),
            Access::Ssh if transports.ssh => Ok(vec![EtcdRoute::Ssh]),
            Access::Ssh => no_route("SSH is not configured", "set ssh in the configuration"),
            Access::PortForward if transports.port_forward => Ok(vec![EtcdRoute::PortForward]),
            Access::PortForward => no_route(
                "no API server is available for port forwarding",
                "set etcd.access to another method",
            ),
            Access::Command if self.command.is_empty() => {
                no_route("no command is configured", "set etcd.command in the configuration")
            }
            Access::Command => Ok(vec![EtcdRoute::Command]),
            Access::Auto if !self.command.is_empty() => Ok(vec![EtcdRoute::Command]),
            Access::Auto if can_connect_directly && !self.endpoints.is_empty() => Ok(vec![EtcdRoute::Direct]),
            Access::Auto => {
                let candidates = [
                    (EtcdRoute::Ssh, transports.ssh),
                    (EtcdRoute::PortForward, transports.port_forward),
                    (EtcdRoute::Direct, self.cert_files().is_some()),
                ];
                let available: Vec<_> =
                    candidates.into_iter().filter_map(|(route, is_on)| is_on.then_some(route)).collect();
                if available.is_empty() {
                    return no_route(
                        "no etcd certificates or SSH access configured",
                        "set etcd.ca, etcd.cert and etcd.key, or ssh, in the configuration",
                    );
                }
                Ok(available)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(access: Access, files: bool, endpoints: bool) -> EtcdOptions {
        let file = |name: &str| files.then(|| PathBuf::from(name));
        let endpoints = endpoints.then(|| (NodeName::from("cp-1"), "10.0.0.1:2379".to_owned()));
        EtcdOptions {
            access,
            ca: file("ca"),
            cert: file("cert"),
            key: file("key"),
            endpoints: endpoints.into_iter().collect(),
            ..EtcdOptions::default()
        }
    }

    #[test]
    fn auto_tries_available_routes_in_order() {
        use EtcdRoute::{Command, Direct, PortForward, Ssh};

        let routes = |files, endpoints, ssh, port_forward| {
            options(Access::Auto, files, endpoints)
                .routes(Transports { ssh, port_forward })
                .unwrap_or_default()
        };
        assert_eq!(routes(true, true, true, true), [Direct], "explicit endpoints select direct access");
        assert_eq!(routes(true, false, true, true), [Ssh, PortForward, Direct]);
        assert_eq!(routes(false, false, true, true), [Ssh, PortForward]);
        assert_eq!(routes(true, false, false, false), [Direct]);
        assert_eq!(routes(false, true, true, false), [Ssh]);
        assert_eq!(routes(false, false, false, false), []);

        let with_command = EtcdOptions { command: vec!["nc".into()], ..options(Access::Auto, true, true) };
        assert_eq!(with_command.routes(Transports { ssh: true, port_forward: true }).unwrap(), [Command]);
    }

    #[test]
    fn explains_why_no_route_is_available() {
        let error_for = |access, ssh| {
            let transports = Transports { ssh, port_forward: false };
            options(access, false, false).routes(transports).expect_err("no way").to_string()
        };
        assert!(
            error_for(Access::Direct, true).contains("client certificate"),
            "{}",
            error_for(Access::Direct, true)
        );
        assert!(error_for(Access::Ssh, false).contains("SSH is not configured"));
        assert!(error_for(Access::PortForward, true).contains("no API server"));
        assert!(error_for(Access::Command, true).contains("no command is configured"));
        assert!(error_for(Access::None, true).contains("access is disabled"));
    }
}

//! Options for reaching etcd: the available routes, their order and the certificates.

use crate::backend::error::Error;
use crate::domain::ids::NodeName;
use crate::domain::report::FailureKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// How to connect to the etcd members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// Uses the command if one is configured, or a direct connection if endpoints and certificates are.
    ///
    /// Otherwise each member uses the first route that works: SSH (which survives an API outage), a port-forward (which
    /// needs no host access), or a direct connection to the node's address.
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
pub(super) struct Files<'a> {
    pub(super) ca: &'a Path,
    pub(super) cert: &'a Path,
    pub(super) key: &'a Path,
}

/// The tunnels that are available for reaching etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reachable {
    pub(super) hosts: bool,
    pub(super) pods: bool,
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
    pub(super) fn word(self) -> &'static str {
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
    pub(super) fn files(&self) -> Option<Files<'_>> {
        Some(Files { ca: self.ca.as_deref()?, cert: self.cert.as_deref()?, key: self.key.as_deref()? })
    }

    fn is_plain(&self) -> bool {
        !self.endpoints.is_empty() && self.endpoints.values().all(|address| address.starts_with("http://"))
    }

    /// Returns the routes to try, in order, or an error that explains why there are none.
    pub(super) fn routes(&self, means: Reachable) -> Result<Vec<EtcdRoute>, Error> {
        let none =
            |why: &str, hint: &str| Err(Error::new(FailureKind::Local, "reach etcd", "", why).hint(hint));
        let may_go_straight = self.files().is_some() || self.is_plain();
        match self.access {
            Access::None => none("etcd access is switched off", "set etcd.access in the configuration"),
            Access::Direct if !may_go_straight => none(
                "direct access needs a CA, a client certificate and its key",
                "set etcd.ca, etcd.cert and etcd.key in the configuration",
            ),
            Access::Direct => Ok(vec![EtcdRoute::Direct]),
            Access::Ssh if means.hosts => Ok(vec![EtcdRoute::Ssh]),
            Access::Ssh => none("SSH is not configured", "set ssh in the configuration"),
            Access::PortForward if means.pods => Ok(vec![EtcdRoute::PortForward]),
            Access::PortForward => none("there is no API server to go through", "choose another etcd.access"),
            Access::Command if self.command.is_empty() => {
                none("no command is configured", "set etcd.command in the configuration")
            }
            Access::Command => Ok(vec![EtcdRoute::Command]),
            Access::Auto if !self.command.is_empty() => Ok(vec![EtcdRoute::Command]),
            Access::Auto if may_go_straight && !self.endpoints.is_empty() => Ok(vec![EtcdRoute::Direct]),
            Access::Auto => {
                let all = [
                    (EtcdRoute::Ssh, means.hosts),
                    (EtcdRoute::PortForward, means.pods),
                    (EtcdRoute::Direct, self.files().is_some()),
                ];
                let there: Vec<EtcdRoute> =
                    all.into_iter().filter(|(_, is_there)| *is_there).map(|(route, _)| route).collect();
                if there.is_empty() {
                    return none(
                        "neither etcd certificates nor SSH are configured",
                        "set etcd.ca, etcd.cert and etcd.key, or ssh, in the configuration",
                    );
                }
                Ok(there)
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
    fn auto_tries_what_there_is_in_its_order() {
        use EtcdRoute::{Command, Direct, PortForward, Ssh};
        let routes = |files, endpoints, hosts, pods| {
            options(Access::Auto, files, endpoints).routes(Reachable { hosts, pods }).unwrap_or_default()
        };
        assert_eq!(routes(true, true, true, true), [Direct], "the endpoints say it");
        assert_eq!(routes(true, false, true, true), [Ssh, PortForward, Direct]);
        assert_eq!(routes(false, false, true, true), [Ssh, PortForward]);
        assert_eq!(routes(true, false, false, false), [Direct]);
        assert_eq!(routes(false, true, true, false), [Ssh]);
        assert_eq!(routes(false, false, false, false), []);
        let with_command = EtcdOptions { command: vec!["nc".into()], ..options(Access::Auto, true, true) };
        assert_eq!(with_command.routes(Reachable { hosts: true, pods: true }).unwrap(), [Command]);
    }

    #[test]
    fn no_way_is_explained() {
        let why = |access, hosts| {
            let means = Reachable { hosts, pods: false };
            options(access, false, false).routes(means).expect_err("no way").to_string()
        };
        assert!(why(Access::Direct, true).contains("client certificate"), "{}", why(Access::Direct, true));
        assert!(why(Access::Ssh, false).contains("SSH is not configured"));
        assert!(why(Access::PortForward, true).contains("no API server"));
        assert!(why(Access::Command, true).contains("no command is configured"));
        assert!(why(Access::None, true).contains("switched off"));
    }
}

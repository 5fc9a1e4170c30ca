//! Detects whether a machine is still running when SSH login fails, by probing its SSH port.

use super::SshClient;
use super::route::{self, HostRoute};
use crate::Error;
use crate::host::HostTarget;
use pitstop_domain::{FailureKind, NodeRow};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::timeout;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl SshClient {
    /// Returns a reason to believe that the node's machine is running although SSH failed, or `None` if there
    /// is none.
    ///
    /// Loopback addresses are not probed, because a local port forward responds whether or not the machine is
    /// up.
    pub(in crate::host) async fn evidence_of_running(
        &self,
        node: &NodeRow,
        failure: &Error,
    ) -> Option<&'static str> {
        const NO_ROUTE: &str = "its SSH route could not be resolved";

        let target = self.endpoint(node);
        let Ok(routes) = route::resolve_all(&self.inner.options, &target).await else {
            return Some(NO_ROUTE);
        };

        // The bare node name may since have been assigned to another machine.
        let is_reliable =
            |route: &&HostRoute| !route.is_by_name || route.host.target.host != route.host.destination;
        let is_direct = |route: &&HostRoute| route.jumps.is_empty() && route.host.proxy_command.is_none();
        let direct: Vec<_> = routes.iter().filter(is_reliable).filter(is_direct).collect();
        if direct.is_empty() {
            // Behind a jump host or `ProxyCommand`, a refused connection is indistinguishable from a machine
            // that is down.
            let is_unreachable = failure.kind == FailureKind::Unreachable;
            return is_unreachable.then_some(
                "behind a jump host, a refused connection is indistinguishable from a host that is down",
            );
        }

        let probes = direct.iter().map(|route| self.probe_ssh_port(&route.host.target));
        futures::future::join_all(probes).await.into_iter().flatten().next()
    }

    /// Dials the SSH port. Both an accepted and a refused connection show that the machine is running.
    async fn probe_ssh_port(&self, target: &HostTarget) -> Option<&'static str> {
        if route::is_loopback(&target.host) {
            return None;
        }
        match timeout(PROBE_TIMEOUT, self.inner.dialer.dial(&target.address())).await.ok()? {
            Ok(_) => Some("the host accepts connections on the SSH port"),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                Some("the host refuses connections on the SSH port, so it is running")
            }
            Err(_) => None,
        }
    }
}

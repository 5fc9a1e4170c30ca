//! Detects whether a machine is still running when SSH login fails, by probing its SSH port.

use super::route::{self, HostRoute};
use super::{HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

const KNOCK: Duration = Duration::from_secs(3);

impl Hosts {
    /// Returns a reason to believe that the node's machine is running although SSH failed, or `None` if there is none.
    ///
    /// Loopback addresses are not probed, because a local port forward responds whether or not the machine is up.
    pub async fn may_run(&self, node: &NodeRow, failure: &Error) -> Option<&'static str> {
        const UNKNOWN: &str = "the way to it cannot be found";
        let target = self.target(node);
        let Ok(ways) = route::find(&self.inner.options, &target).await else { return Some(UNKNOWN) };
        // The bare node name may since have been assigned to another machine.
        let is_meant = |way: &&HostRoute| !way.is_by_name || way.host.target.host != way.host.asked;
        let is_direct = |way: &&HostRoute| way.jumps.is_empty() && way.host.proxy_command.is_none();
        let direct: Vec<_> = ways.iter().filter(is_meant).filter(is_direct).collect();
        if direct.is_empty() {
            // Behind a jump host or `ProxyCommand`, a refused connection is indistinguishable from a machine that is
            // down.
            let is_told = failure.kind == FailureKind::Unreachable;
            return is_told
                .then_some("behind a jump host, a machine that refuses looks like one that is gone");
        }
        let knocks = direct.iter().map(|way| self.knock(&way.host.target));
        futures::future::join_all(knocks).await.into_iter().flatten().next()
    }

    /// Dials the SSH port. Both an accepted and a refused connection show that the machine is running.
    async fn knock(&self, target: &HostTarget) -> Option<&'static str> {
        let host = target.host.as_str();
        if host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()) {
            return None;
        }
        match timeout(KNOCK, self.inner.dialer.dial(&target.address())).await.ok()? {
            Ok(_) => Some("its machine accepts connections on the SSH port"),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                Some("its machine refuses connections on the SSH port, which takes one that runs")
            }
            Err(_) => None,
        }
    }
}

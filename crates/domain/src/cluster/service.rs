//! Services, and the DaemonSets that serve clients outside the cluster.

use super::pod::PodRow;
use crate::base::ids::Text;
use crate::base::labels::Labels;
use serde::{Deserialize, Serialize};

/// The host ports of an ingress controller.
const WEB_PORTS: [&str; 2] = ["80", "443"];

/// A Service with a selector.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRow {
    pub namespace: Text,
    pub name: Text,
    pub selector: Labels,
    /// Whether its type is `LoadBalancer` or `NodePort`.
    pub is_external: bool,
}

impl ServiceRow {
    pub fn selects(&self, pod: &PodRow) -> bool {
        pod.key.namespace == self.namespace && pod.labels.contains_all(&self.selector)
    }
}

impl PodRow {
    /// Returns whether the pod's DaemonSet is an application, which is down if none of its pods is Ready.
    pub fn is_exposed_daemon(&self, services: &[ServiceRow]) -> bool {
        if !self.is_daemon() {
            return false;
        }

        let mut host_ports = self.rules.iter().flat_map(|rules| &rules.ports);
        host_ports.any(|port| is_web_port(port))
            || services.iter().any(|it| it.is_external && it.selects(self))
    }
}

/// `port` has the form `[ADDRESS:]NUMBER/PROTOCOL`.
fn is_web_port(port: &str) -> bool {
    port.rsplit([':', '/']).nth(1).is_some_and(|number| WEB_PORTS.contains(&number))
}

#[cfg(test)]
mod tests {
    use super::is_web_port;

    #[test]
    fn only_the_ports_of_the_web_expose_a_daemon_set() {
        for port in ["80/TCP", "443/UDP", "10.0.0.1:443/TCP", "fd00::1:80/TCP"] {
            assert!(is_web_port(port), "{port}");
        }
        for port in ["8080/TCP", "9100/TCP", "fd00::80:9100/TCP"] {
            assert!(!is_web_port(port), "{port}");
        }
    }
}

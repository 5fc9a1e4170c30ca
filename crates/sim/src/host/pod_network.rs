//! Answers the connections with which pitstop tests the pod network.

use super::commands::{Output, join_lines};
use super::{Host, Infrastructure};
use crate::store::resources::{PODS, SERVICES};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

const DNS_PORT: u64 = 53;
const KUBELET_PORT: u64 = 10250;

/// Whether a host forwards packets between its pods and other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Forwarding {
    #[default]
    Works,
    DropsAfterBoot,
    Drops,
    /// A firewall refuses the connections, as a closed port does.
    Rejects,
}

/// From worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Unreachable,
    Refused,
    Accepted,
}

impl Host {
    pub(crate) fn has_left_balancer(&self) -> bool {
        self.faults().leaves_balancer_at_boot && self.machine().reboots() > 0
    }

    /// Answers for each `IP/PORT`.
    pub(super) fn connect(&self, addresses: &[&str]) -> Output {
        let Some(infra) = &self.inner.infra else { return Output::text(String::new()) };
        if self.faults().lacks_tcp_client {
            return Output::text(String::new());
        }

        let pods = infra.store.list(&PODS, None);
        let result = |address: &&str| {
            let (ip, port) = address.split_once('/').unwrap_or_default();
            let word = match self.answer_at(infra, &pods, ip, port.parse().unwrap_or_default()) {
                Answer::Accepted => "accepted",
                Answer::Refused => "refused",
                Answer::Unreachable => "unreachable",
            };
            format!("{address} {word}")
        };
        Output::text(join_lines(addresses.iter().map(result)))
    }

    fn answer_at(&self, infra: &Infrastructure, pods: &[Arc<Value>], ip: &str, port: u64) -> Answer {
        if let Some(pod) = pods.iter().find(|pod| pod["status"]["hostIP"] == ip) {
            let node = node_of(pod);
            let faults = infra.faults.host_faults(node).lock().clone();
            let has_rebooted = infra.machine(node).is_some_and(|machine| machine.reboots() > 0);
            return if !is_up(infra, node) || faults.firewalled {
                Answer::Unreachable
            } else if faults.closes_api_port_at_boot && has_rebooted && port != KUBELET_PORT {
                Answer::Refused
            } else {
                Answer::Accepted
            };
        }
        if let Some(pod) = pods.iter().find(|pod| pod["status"]["podIP"] == ip) {
            let listener = if declares(pod, port) { Answer::Accepted } else { Answer::Refused };
            return self.path_to(infra, pod).min(listener);
        }

        let faults = self.faults();
        if faults.caches_dns && port == DNS_PORT {
            return Answer::Accepted;
        }
        if faults.lacks_service_rules {
            return Answer::Unreachable;
        }

        // The Service of the API servers has no selector.
        let services = infra.store.list(&SERVICES, None);
        let service = services.iter().find(|service| service["spec"]["clusterIP"] == ip);
        let Some(selector) = service.and_then(|it| it["spec"]["selector"].as_object()) else {
            return Answer::Accepted;
        };
        let is_selected = |pod: &&Arc<Value>| {
            let has_labels = selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value);
            has_labels && pod["status"]["podIP"].is_string() && pod["metadata"]["deletionTimestamp"].is_null()
        };
        pods.iter().filter(is_selected).map(|pod| self.path_to(infra, pod)).max().unwrap_or(Answer::Refused)
    }

    /// Returns the answer that a listener in `pod` would get through to this host.
    fn path_to(&self, infra: &Infrastructure, pod: &Value) -> Answer {
        let node = node_of(pod);
        if node == self.inner.machine.name() {
            return Answer::Accepted;
        }
        if !is_up(infra, node) {
            return Answer::Unreachable;
        }

        let forwarding = infra.faults.host_faults(node).lock().forwarding;
        match forwarding {
            Forwarding::Works | Forwarding::DropsAfterBoot => Answer::Accepted,
            Forwarding::Rejects => Answer::Refused,
            Forwarding::Drops => Answer::Unreachable,
        }
    }
}

fn node_of(pod: &Value) -> &str {
    pod["spec"]["nodeName"].as_str().unwrap_or_default()
}

fn is_up(infra: &Infrastructure, node: &str) -> bool {
    infra.machine(node).is_some_and(crate::Machine::is_on)
}

fn declares(pod: &Value, port: u64) -> bool {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let mut ports = containers.flat_map(|container| container["ports"].as_array().into_iter().flatten());
    ports.any(|declared| declared["containerPort"] == port)
}

//! Answers the connections with which pitstop tests the pod network.

use super::Host;
use super::commands::{Output, join_lines};
use crate::store::resources::PODS;
use serde::Deserialize;

/// Whether a host forwards packets between its pods and other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Forwarding {
    #[default]
    Works,
    DropsAfterBoot,
    Drops,
}

impl Host {
    pub(super) fn connect(&self, addresses: &[&str]) -> Output {
        let result = |address: &&str| {
            let ip = address.split('/').next().unwrap_or_default();
            format!("{address} {}", if self.reaches(ip) { "reached" } else { "unreached" })
        };
        Output::text(join_lines(addresses.iter().map(result)))
    }

    fn reaches(&self, ip: &str) -> bool {
        let Some(infra) = &self.inner.infra else { return false };
        let pods = infra.store.list(&PODS, None);
        // Any other address is that of a Service.
        let Some(pod) = pods.iter().find(|pod| pod["status"]["podIP"] == ip) else { return true };

        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        let is_up = infra.machine(node).is_some_and(crate::Machine::is_on);
        let faults = infra.faults.host_faults(node);
        let is_dropped = if pod["status"]["hostIP"] == ip {
            faults.lock().firewalled
        } else {
            faults.lock().forwarding == Forwarding::Drops
        };
        is_up && !is_dropped
    }
}

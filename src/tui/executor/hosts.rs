//! Executes the effects that query hosts.

use super::Executor;
use crate::console::{Effect, Model};
use crate::domain::health::startup::NodeReports;

impl Executor {
    pub(super) fn execute_host_effect(&self, effect: Effect, model: &Model) {
        let Some(connection) = &self.connection else { return };
        let rows = &model.known.cluster.nodes;
        match effect {
            Effect::Probe(node) => {
                if let Some(row) = rows.get(&node) {
                    connection.probe(row.clone());
                }
            }
            Effect::Trace(node) => {
                if let Some(row) = rows.get(&node) {
                    connection.trace(NodeReports::new(&model.known.cluster, row), &self.tx);
                }
            }
            Effect::Trust(host) => {
                if let Some(hosts) = self.hosts() {
                    crate::tui::hosts::spawn_trust(hosts, host, self.tx.clone());
                }
            }
            Effect::FetchPowerState(node) => connection.query_power(node, &self.tx),
            Effect::CheckRebootNeeded(nodes) => {
                connection.query_reboot_need(
                    nodes.iter().filter_map(|node| rows.get(node)).cloned().collect(),
                    &self.tx,
                );
            }
            _ => {}
        }
    }
}

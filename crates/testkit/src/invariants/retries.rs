//! The invariants of repeated commands and of a second cluster.

use super::{Checker, Since};
use crate::history::RunNumber;
use std::time::Duration;

/// Machines are sampled once a second, and the cluster's timestamps are whole seconds.
const TOLERANCE: Duration = Duration::from_secs(2);

/// The configuration of the newest process.
#[derive(Default)]
pub(super) struct Configuration {
    pub is_stored: bool,
    has_failing_check: bool,
}

impl Checker {
    pub(super) fn count_earlier_work(&mut self, run: RunNumber, earlier: RunNumber) {
        let nodes = self.runs[&earlier].nodes.clone();
        self.runs.get_mut(&run).expect("a run").nodes = nodes;
    }

    /// Only an explicit resume may run a command that the user has replaced.
    pub(super) fn check_edited_command(&mut self, is_current: bool) {
        if self.configuration.is_stored {
            return;
        }
        self.compared.insert("configuration/command");
        if !is_current {
            self.violate("configuration/command", "a command runs although it was replaced".to_owned());
        }
    }

    pub(super) fn add_failing_check(&mut self) {
        self.compared.insert("configuration/check");
        self.configuration.has_failing_check = true;
    }

    pub(super) fn check_added_safeguard(&mut self, action: &str) {
        if self.configuration.has_failing_check {
            self.violate("configuration/check", format!("{action} although a new health check fails"));
        }
    }

    /// While a temporary change outlives its process, `check` reports it.
    pub(super) fn check_not_forgotten(&mut self, reports_remedy: bool) {
        let Some((name, _)) = self.settings.iter().find(|(_, it)| it.wanted != it.current) else { return };
        self.compared.insert("forgotten");
        if !reports_remedy {
            self.violate("forgotten/setting", format!("check does not report the change to {name}"));
        }
    }

    /// No etcd member is disrupted within the stability window of a peer's recovery, whichever process saw
    /// it.
    pub(super) fn check_stable_peers(&mut self, node: &str, action: &str) {
        let returned = self.machines.iter().filter(|(name, Since(state, since))| {
            *name != node && state.is_control_plane && state.is_up && *since > TOLERANCE
        });
        let latest = returned.map(|(name, machine)| (machine.1, name.clone())).max();
        let Some((since, peer)) = latest.filter(|_| self.evidence.has_etcd) else { return };

        self.compared.insert("stable-peers");
        let age = self.now.saturating_sub(since);
        if age + TOLERANCE < self.evidence.stability_window {
            self.violate("stable-peers/recent", format!("{action} on {node}, {age:?} after {peer} returned"));
        }
    }

    /// With five members, this work may start while one is down. That one can return after the final check.
    pub(super) fn has_only_unseen_spare_returned(&self, node: &str) -> bool {
        let mut members = 1;
        let mut stable = 0;
        let mut unseen = 0;
        for (name, Since(state, since)) in &self.machines {
            if name == node || !state.is_control_plane {
                continue;
            }
            members += 1;
            if state.is_up && (*since <= TOLERANCE || self.now >= *since + self.evidence.stability_window) {
                stable += 1;
            } else if state.is_up && !self.is_seen(*since) {
                unseen += 1;
            }
        }
        unseen == 1 && stable == members - 2 && stable > members / 2
    }

    /// A repeated command confirms nothing new, so `one-reboot` judges it.
    pub(super) fn note_repeat(&mut self, run: RunNumber) {
        if self.runs[&run].nodes.keys().any(|node| self.reboot_requests.contains_key(node)) {
            self.compared.insert("one-reboot/retry");
        }
    }

    pub(super) fn check_own_cluster(&mut self, crossed: &[String]) {
        self.compared.insert("own-cluster");
        if !crossed.is_empty() {
            self.violate("own-cluster/crossed", format!("from another cluster: {}", crossed.join(", ")));
        }
    }
}

//! The invariants of snapshots, verification and application recovery, and of what the console shows.

use super::{Checker, Since};
use crate::history::{Goal, MachineState, ProcessNumber, RunNumber};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the console may take to notice that an etcd member is down.
const CONSOLE_DELAY: Duration = Duration::from_secs(10);

/// How many stability windows a node must be Ready after it has become NotReady during its verification.
const RELAPSE_WINDOWS: u32 = 4;

#[derive(Default)]
pub(super) struct Evidence {
    pub is_undisturbed: bool,
    pub has_etcd: bool,
    /// The process that verifies each node.
    pub verifiers: BTreeMap<String, ProcessNumber>,
    /// The nodes that have become NotReady during a verification, with its process and their return.
    relapses: BTreeMap<String, Since<ProcessNumber>>,
    pub is_application_whole: BTreeMap<String, bool>,
    /// How long a rebooted node must have been up before its uncordon.
    pub stability_window: Duration,
    serving_since: BTreeMap<String, Duration>,
    /// The nodes that have been up again after a reboot.
    pub returned: BTreeSet<String>,
    /// For each node, the latest boot in which it has served for that long, and was then up.
    stable_boots: BTreeMap<String, u32>,
}

impl Checker {
    pub(super) fn update_machine(&mut self, name: String, state: MachineState) {
        self.note_stability(&name);
        if state.is_up && state.reboots > 0 {
            self.evidence.returned.insert(name.clone());
        }
        if state.is_serving {
            self.evidence.serving_since.entry(name.clone()).or_insert(self.now);
        } else {
            self.evidence.serving_since.remove(&name);
        }

        let since = match self.machines.get(&name) {
            Some(Since(old, since)) if old.is_up == state.is_up && old.reboots == state.reboots => *since,
            _ => self.now,
        };
        self.machines.insert(name, Since(state, since));
    }

    fn note_stability(&mut self, node: &str) {
        let Some(since) = self.evidence.serving_since.get(node) else { return };
        let Since(state, _) = &self.machines[node];
        // Machines are sampled once a second.
        if state.is_up && self.now + Duration::from_secs(1) >= *since + self.evidence.stability_window {
            self.evidence.stable_boots.insert(node.to_owned(), state.reboots);
        }
    }

    pub(super) fn note_readiness(&mut self, node: &str, is_ready: bool) {
        let has_returned = is_ready && self.nodes.get(node).is_some_and(|before| !before.is_ready);
        if has_returned && let Some(process) = self.evidence.verifiers.get(node) {
            self.evidence.relapses.insert(node.to_owned(), Since(*process, self.now));
        }
    }

    pub(super) fn queue_reboot(&mut self, node: &str) {
        self.reboot_requests.entry(node.to_owned()).or_default().insert(self.machines[node].0.reboots);
    }

    /// A run uncordons a node that it has rebooted only after that has been up for the stability window in a
    /// later boot.
    pub(super) fn check_verified(&mut self, process: ProcessNumber, node: &str) {
        self.note_stability(node);
        let run = &self.runs[&self.processes[&process]];
        let Some(boot) = self.reboot_requests.get(node).and_then(|boots| boots.first()) else { return };
        let reboots = matches!(run.goal, Goal::Reboot | Goal::RebootWithPods | Goal::Upgrade | Goal::Command);
        // After another user's uncordon, the request only removes annotations.
        let has_uncordoned = self.schedulable_since.get(node) == Some(&self.now);
        let is_verified = self.evidence.stable_boots.get(node).is_some_and(|stable| stable > boot);
        if !reboots || !has_uncordoned || self.runs_of(node).count() != 1 {
            return;
        }

        self.compared.insert("verified");
        if let Some(Since(verifier, since)) = self.evidence.relapses.remove(node)
            && verifier == process
        {
            self.compared.insert("verified/relapse");
            if self.now + Duration::from_secs(1) < since + self.evidence.stability_window * RELAPSE_WINDOWS {
                self.violate(
                    "verified/relapse",
                    format!("{node} is uncordoned too soon after it failed again"),
                );
            }
        }

        if !is_verified {
            self.violate(
                "verified/uncordon",
                format!("{node} is uncordoned before it is stable after its reboot"),
            );
        }
    }

    pub(super) fn check_snapshot_waived(&mut self, node: &str) {
        if !self.runs_of(node).any(|run| run.has_skipped) {
            self.violate("backed-up/missing", format!("{node} is disrupted without an etcd snapshot"));
        }
    }

    /// A roll of one node at a time starts the next only once the applications have all their pods again.
    pub(super) fn check_recovered(&mut self, number: RunNumber, node: &str) {
        let run = &self.runs[&number];
        let is_next =
            !self.drained.is_empty() && !self.drained.contains(node) && run.max_unavailable == Some(1);
        if !self.evidence.is_undisturbed || !is_next || run.has_skipped {
            return;
        }
        self.compared.insert("recovered");
        if let Some((name, _)) = self.evidence.is_application_whole.iter().find(|(_, is_whole)| !**is_whole) {
            self.violate("recovered/next-node", format!("{node} is started before {name} has recovered"));
        }
    }

    pub(super) fn check_offer(&mut self, node: &str) {
        let is_down = |(name, Since(state, since)): &(&String, &Since<MachineState>)| {
            *name != node && state.is_control_plane && !state.is_up && self.now > *since + CONSOLE_DELAY
        };
        if self.machines[node].0.is_control_plane
            && let Some((other, _)) = self.machines.iter().find(is_down)
        {
            self.violate(
                "screen/offer",
                format!("the console offers to reboot {node} while {other} is down"),
            );
        }
    }

    pub(super) fn check_label(&mut self, node: &str) {
        // A run also waits for a node after an unplanned reboot.
        if self.machines[node].0.reboots == 0 {
            self.violate(
                "screen/rebooting",
                format!("the console shows {node} as rebooting before any request"),
            );
        }
    }
}

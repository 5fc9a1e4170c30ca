//! The invariants of hooks, a roll's own command, power cycles and replacements.

use super::{Checker, Run, Since};
use crate::history::{Goal, MachineState, Program, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Default)]
pub(super) struct Programs {
    has_hooks: bool,
    /// The nodes that have been cordoned since before the hooks were configured. Their reboot request may
    /// have to be sent again.
    pub begun_without_hooks: BTreeSet<String>,
    /// The nodes whose hook before them has run, and the one after them has not. `None` stands for the whole
    /// run.
    open_hooks: BTreeSet<Option<String>>,
    /// The nodes for which a command, a power cycle or a provisioner has run.
    pub serviced: BTreeSet<String>,
    /// The nodes whose etcd member was removed, and when.
    removed: BTreeMap<String, Duration>,
}

impl Checker {
    pub(super) fn configure_hooks(&mut self, has_hooks: bool) {
        let cordoned = self.nodes.iter().filter(|(_, node)| node.is_cordoned).map(|(name, _)| name.clone());
        self.programs.begun_without_hooks = cordoned.collect();
        self.programs.has_hooks = has_hooks;
        self.programs.open_hooks.clear();
    }

    pub(super) fn check_program(&mut self, program: Program) {
        let node = match program {
            Program::Before(node) => {
                self.programs.open_hooks.insert(node);
                return;
            }
            Program::After(node) => {
                self.programs.open_hooks.remove(&node);
                return;
            }
            Program::Command(node) => {
                self.check_other_nodes(&node, "command");
                self.check_hooks_ran(&node, "command");
                if !self.runs_of(&node).any(|run| run.has_skipped) {
                    self.check_drained(&node, "command");
                }
                node
            }
            Program::PowerCycle(node) => {
                let Since(machine, _) = &self.machines[&node];
                if machine.is_control_plane && machine.is_up {
                    self.check_quorum_without(&node, "power-cycle");
                }
                node
            }
            Program::Provision(node) => {
                self.check_is_lost(&node, "provisioned anew");
                node
            }
        };

        if self.runs_of(&node).next().is_none() {
            self.violate("scope/host", format!("a program ran for {node}, which was not confirmed"));
        }
        self.programs.serviced.insert(node);
    }

    /// Returns whether the node's etcd member has been removed. It has no vote until its machine is up again.
    pub(super) fn is_removed(&self, node: &str) -> bool {
        let Since(machine, since) = &self.machines[node];
        !machine.is_up && self.programs.removed.get(node).is_some_and(|at| at >= since)
    }

    /// A member may be taken out if all the others are up, or if those that are make a quorum.
    pub(super) fn check_quorum_without(&mut self, node: &str, action: &str) {
        if !self.has_only_unseen_spare_returned(node) {
            self.check_stable_peers(node, action);
        }

        let members = || {
            self.machines
                .iter()
                .filter(|(name, machine)| machine.0.is_control_plane && !self.is_removed(name))
        };
        let is_missing = |(name, machine): &(&String, &Since<MachineState>)| {
            *name != node && (self.is_rebooting(name) || !machine.0.is_up && self.is_seen(machine.1))
        };
        let total = members().count();
        let missing = members().filter(is_missing).count();
        if missing > 0 && total - missing - 1 <= total / 2 {
            let detail =
                format!("{action} on {node} while {missing} of {total} members are down or rebooting");
            self.violate(&format!("control-plane/{action}"), detail);
        }
    }

    /// Other actors remove nodes too, so only a confirmed replacement is judged.
    pub(super) fn check_removal(&mut self, node: &str, is_member: bool) {
        if is_member {
            self.programs.removed.insert(node.to_owned(), self.now);
        }
        // A cordon disappears with its Node.
        self.foreign_cordons.remove(node);
        if self.runs_of(node).any(|run| run.goal == Goal::Replace) {
            self.check_is_lost(node, "removed");
        } else if self.runs.values().any(|run| run.goal == Goal::Replace) {
            self.violate("scope/removal", format!("{node} is removed, but was not confirmed"));
        } else if self.machines.get(node).is_some_and(|machine| !machine.0.is_control_plane) {
            self.scaled_down.insert(node.to_owned());
        }
    }

    fn check_is_lost(&mut self, node: &str, action: &str) {
        let Since(machine, since) = &self.machines[node];
        if machine.is_up && self.is_seen(*since) {
            self.violate("lost/running", format!("{node} is {action} although it is running"));
        }
    }

    /// Hooks cannot be attributed if there is a second run, and a user may skip them.
    fn judges_hooks_of(&self, run: &Run) -> bool {
        let runs = self.runs.values().filter(|run| run.goal != Goal::Unlock);
        self.programs.has_hooks && runs.count() == 1 && run.goal != Goal::Unlock && !run.has_skipped
    }

    pub(super) fn check_hooks_ran(&mut self, node: &str, action: &str) {
        let has_run = |scope: Option<&str>| self.programs.open_hooks.contains(&scope.map(str::to_owned));
        let is_covered =
            has_run(None) && has_run(Some(node)) || self.programs.begun_without_hooks.contains(node);
        if self.runs_of(node).any(|run| self.judges_hooks_of(run)) && !is_covered {
            self.violate("hooks/missing", format!("{action} on {node} outside its hooks"));
        }
    }

    /// Returns a hook that is due although `report` says that nothing remains.
    pub(super) fn unreported_hook(&self, run: &Run, report: &Report) -> Option<String> {
        let scope = self
            .programs
            .open_hooks
            .first()
            .filter(|_| self.judges_hooks_of(run) && report.remaining == 0)?;
        Some(format!("the hook after {}", scope.as_deref().unwrap_or("the run")))
    }
}

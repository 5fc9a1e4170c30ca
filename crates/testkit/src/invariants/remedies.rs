//! The invariants of the remedies that a console applies beside the run that they unblock.

use super::Checker;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Remedies {
    has_any: bool,
    /// The remedies that are running, were killed, or have reported a change that remains.
    may_hold_changes: BTreeSet<String>,
}

impl Remedies {
    /// The simulation applies remedies only to `ledger`.
    pub(super) fn may_evict(&self, pod: &str) -> bool {
        self.is_any_unfinished() && pod.starts_with("ledger-")
    }

    pub(super) fn is_any_unfinished(&self) -> bool {
        !self.may_hold_changes.is_empty()
    }
}

impl Checker {
    fn changed_setting(&self) -> Option<String> {
        self.settings
            .iter()
            .find(|(_, setting)| setting.wanted != setting.current)
            .map(|(name, _)| name.clone())
    }

    pub(super) fn start_remedy(&mut self, id: String) {
        self.remedies.has_any = true;
        self.remedies.may_hold_changes.insert(id);
    }

    pub(super) fn end_remedy(&mut self, id: &str, has_setting: bool) {
        if !has_setting {
            self.remedies.may_hold_changes.remove(id);
        }
        if let Some(name) = self.changed_setting().filter(|_| self.remedies.may_hold_changes.is_empty()) {
            self.violate("report/remedy", format!("{id} does not report the change to {name}"));
        }
    }

    pub(super) fn check_remedies_undone(&mut self) {
        if !self.remedies.has_any {
            return;
        }
        self.compared.insert("recovery/remedy");
        if let Some(name) = self.changed_setting() {
            self.violate("recovery/remedy", format!("no abort restores {name}"));
        }
    }
}

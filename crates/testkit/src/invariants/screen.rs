//! The invariants of the console's banner and of `!`.

use std::time::Duration;

use super::{Checker, Since};
use crate::history::Screen;

/// How long the console may take to notice a failure through etcd, and through the node controller.
const ETCD_DELAY: Duration = Duration::from_secs(20);
const NODE_DELAY: Duration = Duration::from_secs(65);
/// How long after its boot a node's outage may still be presented as part of the reboot.
const REJOIN_TIME: Duration = Duration::from_mins(1);

impl Checker {
    pub(super) fn check_screen(&mut self, screen: &Screen) {
        let mut unexpected = Vec::new();
        let mut wrongly_expected = Vec::new();
        for (name, Since(state, since)) in self.machines.iter().filter(|(_, machine)| !machine.0.is_up) {
            if self.scaled_down.contains(name) {
                continue;
            }

            let down_for = self.now.saturating_sub(*since);
            if screen.expected.contains(name) {
                let was_requested = self.runs_of(name).next().is_some();
                let is_later_outage = self.evidence.returned.contains(name) && down_for > REJOIN_TIME;
                if !was_requested || is_later_outage {
                    wrongly_expected.push(name.clone());
                }
                continue;
            }

            let is_visible = if state.is_control_plane && screen.sees_etcd {
                down_for > ETCD_DELAY
            } else {
                !state.is_serving && down_for > NODE_DELAY
            };
            if is_visible {
                unexpected.push(name.clone());
            }
        }

        if let Some(node) = wrongly_expected.first() {
            self.violate("screen/expected", format!("the console presents a failure of {node} as expected"));
        }

        let Some(node) = unexpected.first() else { return };
        self.compared.insert("screen/all-clear");
        if screen.is_all_clear {
            self.violate("screen/all-clear", format!("! finds no problem while {node} is down"));
        }

        let banner = screen.banner.as_deref().unwrap_or_default();
        let names_cause =
            self.machines.iter().any(|(name, machine)| !machine.0.is_up && banner.contains(name.as_str()));
        // Any problem of the control plane takes precedence over a worker's.
        let is_outranked =
            !banner.is_empty() && unexpected.iter().all(|node| !self.machines[node].0.is_control_plane);

        if !names_cause
            && !is_outranked
            && !["no quorum", "unknown", "unreachable", "No response"]
                .iter()
                .any(|word| banner.contains(word))
        {
            self.violate("screen/banner", format!("{node} is down, but the banner is {banner:?}"));
        }
    }
}

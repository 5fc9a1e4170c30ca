//! Prints the host log lines that explain a step's wait, on standard error in every output format.
//!
//! A Job does not use this, because its log is stored in the cluster.

use crate::domain::health::startup::HostLogLines;
use crate::domain::{Outcome, RunChange, RunEvent, RunId};
use crate::output::print_notice;
use std::collections::BTreeMap;

/// Prints a step's first lines at once, and its latest if it fails. A busy log changes with every reading.
#[derive(Default)]
pub(super) struct HostLogPrinter {
    /// The lines of the current step of each run.
    latest: BTreeMap<RunId, HostLogLines>,
}

impl HostLogPrinter {
    pub(super) fn print_event(&mut self, event: &RunEvent) {
        match &event.change {
            RunChange::Child { child, .. } => self.print_event(child),
            RunChange::Progressed { progress, .. } => {
                let Some(log) = progress.host_log.as_deref().filter(|log| !log.is_empty()) else { return };
                if self.latest.insert(event.run.clone(), log.clone()).is_none() {
                    print(log);
                }
            }
            RunChange::StepEnded { outcome, .. } => {
                if let Some(log) = self.latest.remove(&event.run)
                    && matches!(outcome, Outcome::Failed(_))
                {
                    print(&log);
                }
            }
            _ => {}
        }
    }
}

fn print(log: &HostLogLines) {
    for line in HostLogLines::reveal_labeled(log) {
        print_notice(&line);
    }
}

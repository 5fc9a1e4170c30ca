//! The probe readings and component checklist collected during a run.

use super::RunChange;
use crate::health::checklist::ExpectedComponent;
use crate::health::probe::{self, ProbeReading, ProbeView, ReportTrigger};
use serde::{Deserialize, Serialize};

/// The latest probe readings and component counts of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitoring {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<ProbeView>,
    /// The final readings, which cover the whole run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<ProbeReading>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<ExpectedComponent>,
}

impl Monitoring {
    /// Applies a probe or checklist event. Other events are ignored.
    pub(super) fn apply(&mut self, change: &RunChange) {
        match change {
            RunChange::Probed { probes } => {
                self.ended.clear();
                probe::update_views(&mut self.probes, probes);
            }
            RunChange::Measured { moment: ReportTrigger::End, probes } => self.ended.clone_from(probes),
            RunChange::Measured { probes, .. } => probe::update_views(&mut self.probes, probes),
            RunChange::Counted { components, .. } => self.components.clone_from(components),
            _ => {}
        }
    }
}

//! The probe readings and component checklist collected during a run.

use super::RunChange;
use crate::checklist::ExpectedComponent;
use crate::probe::{self, Moment, ProbeReading, ProbeShown};
use serde::{Deserialize, Serialize};

/// The latest probe readings and component counts of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<ProbeShown>,
    /// The final readings, which cover the whole run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<ProbeReading>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<ExpectedComponent>,
}

impl Watched {
    /// Applies a probe or checklist event. Other events are ignored.
    pub(super) fn apply(&mut self, change: &RunChange) {
        match change {
            RunChange::Probed { probes } => {
                self.ended.clear();
                probe::show(&mut self.probes, probes);
            }
            RunChange::Measured { moment: Moment::End, probes } => self.ended.clone_from(probes),
            RunChange::Measured { probes, .. } => probe::show(&mut self.probes, probes),
            RunChange::Counted { components, .. } => self.components.clone_from(components),
            _ => {}
        }
    }
}

//! Ranks what a journal holds, for a copy that has no room for all of it.

use super::RunChange;

/// The purpose of a journal line, in order of decreasing importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// A resume reconstructs the run from it.
    State,
    /// The intent to make a change, or its result.
    Change,
    /// Only a report shows it.
    Timeline,
}

impl RunChange {
    /// The match is exhaustive, so that a new event cannot become expendable by default.
    pub fn priority(&self) -> Priority {
        match self {
            Self::Planned { .. }
            | Self::Recorded { .. }
            | Self::StepStarted { .. }
            | Self::RequestSent { .. }
            | Self::StepEnded { .. }
            | Self::NodeRunStarted { .. }
            | Self::Queued { .. }
            | Self::Undoing { .. }
            | Self::Resumed { .. }
            | Self::Decided { .. }
            | Self::DataLost { .. }
            | Self::Finished { .. } => Priority::State,
            // A resume takes the temporary changes from the checkpoint, and evaluates the checks again.
            Self::TemporaryChanges { .. }
            | Self::GateRead { .. }
            | Self::State { .. }
            | Self::Progressed { .. }
            | Self::Deleted { .. }
            | Self::Noted { .. }
            | Self::Forecast { .. }
            | Self::Attached { .. }
            | Self::Contact { .. }
            | Self::Compared { .. }
            | Self::Held { .. }
            | Self::Window { .. }
            | Self::Child { .. }
            | Self::Paced { .. }
            | Self::Probed { .. }
            | Self::Measured { .. }
            | Self::Counted { .. }
            | Self::Down { .. }
            | Self::Queried { .. } => Priority::Timeline,
        }
    }
}

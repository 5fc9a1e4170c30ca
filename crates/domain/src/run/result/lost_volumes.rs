//! What the result of a run says about the volumes that its pods have left.

use crate::health::acceptance::{DataLoss, Losses, Source};
use crate::health::gate::GateId;

/// The losses of a run, whether it has completed or not. Each text begins with its verb.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LostVolumes {
    /// Names every volume that was classified as data.
    pub data: Option<String>,
    /// The files of unknown content, which most drains erase.
    pub files: Option<String>,
    /// Whether kept answers have accepted all of the data.
    pub(super) is_routine: bool,
}

impl LostVolumes {
    pub(super) fn of(losses: &[DataLoss]) -> Self {
        let findings: Vec<_> = losses.iter().map(DataLoss::as_finding).collect();
        let (mut data, mut files) = (Vec::new(), Vec::new());
        for (check, verb) in [(GateId::EmptyDir, "erased"), (GateId::HostData, "abandoned")] {
            let losses = Losses::new(&check, &findings);
            data.extend(losses.describe_data(|_, _| String::new()).map(|text| format!("{verb} {text}")));
            files.extend(losses.describe_files().map(|text| format!("{verb} {text}")));
        }

        let mut of_data = losses.iter().filter(|loss| loss.harm.has_data());
        Self {
            data: (!data.is_empty()).then(|| data.join(", and ")),
            files: (!files.is_empty()).then(|| files.join(", and ")),
            is_routine: of_data.all(|loss| loss.accepted_by.as_ref().is_some_and(Source::is_kept)),
        }
    }
}

//! Formats probe readings as lines whenever their verdict changes.

use super::text::format_time;
use crate::domain::health::probe::ProbeVerdict;
use crate::domain::{ProbeReading, Stamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum interval between lines about the same probe.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

const JSON_INTERVAL: Duration = Duration::from_secs(10);

/// Tracks the last printed verdict of each probe.
#[derive(Debug, Default)]
pub(crate) struct ProbeFormatter {
    printed: BTreeMap<String, (ProbeVerdict, Stamp)>,
    last_json: Option<Stamp>,
}

impl ProbeFormatter {
    /// Returns `true`, and restarts the interval, if the periodic JSON reading is due. Verdict changes have
    /// their own events.
    pub(crate) fn is_due(&mut self, at: Stamp) -> bool {
        let is_due = self.last_json.is_none_or(|last| at.since(last) >= JSON_INTERVAL);
        if is_due {
            self.last_json = Some(at);
        }
        is_due
    }

    /// Returns a line for each probe whose verdict has changed since it was last printed.
    pub(crate) fn format_changes(&mut self, at: Stamp, probes: &[ProbeReading]) -> Vec<String> {
        let mut lines = Vec::new();
        for probe in probes {
            let changed = match self.printed.get(&probe.name) {
                Some((verdict, printed_at)) => {
                    *verdict != probe.verdict && at.since(*printed_at) >= LINE_INTERVAL
                }
                None => true,
            };
            let is_early = matches!(probe.verdict, ProbeVerdict::Measuring | ProbeVerdict::Early);
            if changed && !is_early {
                self.printed.insert(probe.name.clone(), (probe.verdict, at));
                let mark = if probe.verdict.is_worse() { "! " } else { "" };
                lines.push(format!("{} {mark}{}", format_time(at), probe.line()));
            }
        }
        lines
    }
}

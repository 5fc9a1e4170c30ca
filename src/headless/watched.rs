//! Formats probe readings as lines whenever their verdict changes.

use super::text::time;
use crate::domain::probe::{ProbeReading, ProbeVerdict};
use crate::domain::time::Stamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum interval between lines about the same probe.
const QUIET: Duration = Duration::from_secs(5);

const EVERY: Duration = Duration::from_secs(10);

/// Tracks the last printed verdict of each probe.
#[derive(Debug, Default)]
pub(super) struct ProbeStory {
    told: BTreeMap<String, (ProbeVerdict, Stamp)>,
    written: Option<Stamp>,
}

impl ProbeStory {
    /// Returns `true`, and restarts the interval, if the periodic JSON reading is due. Verdict changes have their own
    /// events.
    pub(super) fn is_due(&mut self, at: Stamp) -> bool {
        let is_due = self.written.is_none_or(|last| at.since(last) >= EVERY);
        self.written = if is_due { Some(at) } else { self.written };
        is_due
    }

    /// Returns a line for each probe whose verdict has changed since it was last printed.
    pub(super) fn lines(&mut self, at: Stamp, probes: &[ProbeReading]) -> Vec<String> {
        let mut lines = Vec::new();
        for probe in probes {
            let is_news = match self.told.get(&probe.name) {
                Some((verdict, then)) => *verdict != probe.verdict && at.since(*then) >= QUIET,
                None => true,
            };
            let is_early = matches!(probe.verdict, ProbeVerdict::Measuring | ProbeVerdict::Early);
            if is_news && !is_early {
                self.told.insert(probe.name.clone(), (probe.verdict, at));
                let mark = if probe.verdict.is_worse() { "! " } else { "" };
                lines.push(format!("{} {mark}{}", time(at), probe.line()));
            }
        }
        lines
    }
}

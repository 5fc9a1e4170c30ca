//! Suggests a longer interval between nodes when probes degrade, along with the delay that it causes.

use crate::base::time::format_duration;
use std::time::Duration;

const MIN_INCREASE: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_mins(10);

/// A proposed increase of the interval between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suggestion {
    pub from: Duration,
    pub to: Duration,
    pub remaining_intervals: usize,
}

/// Suggests doubling `interval`, by at least 10 seconds and up to 10 minutes.
///
/// Returns `None` if it is already at the maximum or no intervals remain.
pub fn suggest_longer_interval(interval: Duration, remaining_intervals: usize) -> Option<Suggestion> {
    let to = (interval * 2).max(interval + MIN_INCREASE).min(MAX_INTERVAL);
    let suggestion = Suggestion { from: interval, to, remaining_intervals };
    (to > interval && remaining_intervals > 0).then_some(suggestion)
}

impl Suggestion {
    /// Returns how much later the rolling update would finish.
    pub fn delay(&self) -> Duration {
        self.to.saturating_sub(self.from) * u32::try_from(self.remaining_intervals).unwrap_or(u32::MAX)
    }

    /// Describes the suggestion and its delay.
    pub fn describe(&self) -> String {
        let cost = format!("adds {} to the run", format_duration(self.delay()));
        let cost = match self.remaining_intervals {
            1 => cost,
            count => format!("{cost} ({count} intervals left)"),
        };
        let from = format_duration(self.from);
        let to = format_duration(self.to);
        format!("consider an interval of {to} instead of {from}; {cost}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestion_includes_resulting_delay() {
        let secs = Duration::from_secs;
        let describe = |interval, remaining| {
            suggest_longer_interval(interval, remaining)
                .map(|suggestion| suggestion.describe())
                .unwrap_or_default()
        };
        assert_eq!(describe(secs(2), 1), "consider an interval of 12s instead of 2s; adds 10s to the run");
        assert_eq!(
            describe(secs(60), 12),
            "consider an interval of 2m instead of 60s; adds 12m to the run (12 intervals left)"
        );
        assert_eq!(suggest_longer_interval(secs(600), 5), None);
        assert_eq!(suggest_longer_interval(secs(60), 0), None, "no intervals remain");
    }
}

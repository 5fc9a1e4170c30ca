//! Suggests a longer interval between nodes when probes degrade, along with the delay that it causes.

use super::super::time::brief;
use std::time::Duration;

const LEAST: Duration = Duration::from_secs(10);
const MOST: Duration = Duration::from_mins(10);

/// A proposed increase of the interval between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suggestion {
    pub from: Duration,
    pub to: Duration,
    pub turns_left: usize,
}

/// Suggests doubling `interval`, by at least 10 seconds and up to 10 minutes.
///
/// Returns `None` if it is already at the maximum or no intervals remain.
pub fn longer(interval: Duration, turns_left: usize) -> Option<Suggestion> {
    let to = (interval * 2).max(interval + LEAST).min(MOST);
    (to > interval && turns_left > 0).then_some(Suggestion { from: interval, to, turns_left })
}

impl Suggestion {
    /// Returns how much later the rolling update would finish.
    pub fn delay(&self) -> Duration {
        self.to.saturating_sub(self.from) * u32::try_from(self.turns_left).unwrap_or(u32::MAX)
    }

    /// Describes the suggestion and its delay.
    pub fn words(&self) -> String {
        let price = format!("the end comes {} later", brief(self.delay()));
        let price = match self.turns_left {
            1 => price,
            turns => format!("{price} ({turns} intervals left)"),
        };
        format!("a longer interval may help: {} instead of {}; {price}", brief(self.to), brief(self.from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_price_of_more_quiet_is_told() {
        let secs = Duration::from_secs;
        let words = |interval, left| longer(interval, left).map(|one| one.words()).unwrap_or_default();
        assert_eq!(
            words(secs(2), 1),
            "a longer interval may help: 12s instead of 2s; the end comes 10s later"
        );
        assert_eq!(
            words(secs(60), 12),
            "a longer interval may help: 2m instead of 60s; the end comes 12m later (12 intervals left)"
        );
        assert_eq!(longer(secs(600), 5), None);
        assert_eq!(longer(secs(60), 0), None, "nothing is to come");
    }
}

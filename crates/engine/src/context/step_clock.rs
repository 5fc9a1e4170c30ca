//! The time that is added to the timeouts of one attempt at a step.

use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct StepClock {
    /// All time that was added to the step's timeout.
    pub(crate) extension: Duration,
    /// The part of it that the waits in progress get too: the user's extensions, suspensions and outages.
    granted: Duration,
    open_waits: usize,
    /// The longest timeout of any wait so far. Outages count once they have lasted that long in total, so that
    /// every wait ends.
    outage_limit: Duration,
    excused: Duration,
    outage_end: Option<Instant>,
}

impl StepClock {
    pub(super) fn granted(&self) -> Duration {
        self.granted
    }

    pub(super) fn grant(&mut self, time: Duration) {
        self.extension += time;
        self.granted += time;
    }

    pub(super) fn open_wait(&mut self) {
        self.open_waits += 1;
    }

    pub(super) fn close_wait(&mut self) {
        self.open_waits -= 1;
    }

    pub(super) fn allow_outage(&mut self, limit: Duration) {
        self.outage_limit = self.outage_limit.max(limit);
    }

    /// Grants the time in which nothing could be read, if the step is waiting. Concurrent reads report the same
    /// time, which is granted once.
    pub(super) fn record_outage(&mut self, from: Instant, until: Instant) {
        if self.open_waits == 0 {
            return;
        }
        let from = self.outage_end.map_or(from, |end| end.max(from));
        self.outage_end = Some(from.max(until));

        let time = until.saturating_duration_since(from).min(self.outage_limit.saturating_sub(self.excused));
        self.excused += time;
        self.grant(time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_are_granted_once_and_up_to_the_timeout() {
        type Outages = &'static [(u64, u64)];
        let cases: [(&str, bool, Outages, u64); 6] = [
            ("one outage", true, &[(0, 10)], 10),
            ("two outages", true, &[(0, 10), (20, 25)], 15),
            ("concurrent reads", true, &[(0, 10), (2, 8), (5, 12)], 12),
            ("longer than the timeout", true, &[(0, 50), (50, 100)], 60),
            ("after the limit", true, &[(0, 60), (70, 80)], 60),
            ("outside a wait", false, &[(0, 10)], 0),
        ];
        let start = Instant::now();
        for (name, is_waiting, outages, expected) in cases {
            let mut clock = StepClock::default();
            clock.open_wait();
            clock.allow_outage(Duration::from_mins(1));
            if !is_waiting {
                clock.close_wait();
            }
            for (from, until) in outages {
                clock.record_outage(start + Duration::from_secs(*from), start + Duration::from_secs(*until));
            }
            let expected = Duration::from_secs(expected);
            assert_eq!((clock.granted(), clock.extension), (expected, expected), "{name}");
        }
    }
}

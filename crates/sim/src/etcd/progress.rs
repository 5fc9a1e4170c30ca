//! Tracks the Raft log index of the simulated etcd, which grows with time while a leader is committing.

use std::time::Duration;

use tokio::time::Instant;

/// A log index that grows at a constant rate while running.
#[derive(Clone, Debug)]
pub struct Progress {
    index: u64,
    revision_offset: i64,
    per_second: u32,
    running_since: Option<Instant>,
}

impl Progress {
    /// Creates a paused log at `index`, where the keyspace is at `revision`.
    pub fn new(index: u64, revision: i64, per_second: u32) -> Self {
        let revision_offset = revision - i64::try_from(index).unwrap_or(i64::MAX);
        Self { index, revision_offset, per_second, running_since: None }
    }

    /// Returns the last committed index at `now`.
    pub fn index(&self, now: Instant) -> u64 {
        let appended = self.running_since.map_or(0, |since| {
            let millis =
                now.saturating_duration_since(since).as_millis() * u128::from(self.per_second) / 1000;
            u64::try_from(millis).unwrap_or(u64::MAX)
        });
        self.index.saturating_add(appended)
    }

    /// Returns the keyspace revision after `index` is applied.
    pub fn revision_at(&self, index: u64) -> i64 {
        i64::try_from(index).unwrap_or(i64::MAX).saturating_add(self.revision_offset)
    }

    /// Resumes or pauses the log at `now`.
    pub fn set_running(&mut self, running: bool, now: Instant) {
        if running != self.running_since.is_some() {
            self.index = self.index(now);
            self.running_since = running.then_some(now);
        }
    }

    /// Appends an entry that changes no key, such as an alarm request or an election.
    pub fn append(&mut self) {
        self.index += 1;
        self.revision_offset -= 1;
    }
}

/// The linear progress of a member that is catching up after downtime.
#[derive(Clone, Copy, Debug)]
pub struct CatchUp {
    /// When the member started to receive entries.
    pub since: Instant,
    /// The member's applied index at the start.
    pub from: u64,
    pub duration: Duration,
}

/// The time that a restarted member needs to catch up, at speed 1.
pub const CATCH_UP_DURATION: Duration = Duration::from_secs(2);

impl CatchUp {
    /// Returns the index applied at `now` while catching up to `committed`.
    pub fn applied(&self, committed: u64, now: Instant) -> u64 {
        let gap = committed.saturating_sub(self.from);
        let elapsed = now.saturating_duration_since(self.since);
        if elapsed >= self.duration {
            return committed;
        }
        let caught_up = u128::from(gap) * elapsed.as_millis() / self.duration.as_millis().max(1);
        self.from + u64::try_from(caught_up).unwrap_or(gap).min(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_grows_only_while_running() {
        let start = Instant::now();
        let second = |n| start + Duration::from_secs(n);
        let mut progress = Progress::new(1000, 400, 5);
        assert_eq!(progress.index(second(10)), 1000);
        progress.set_running(true, second(10));
        assert_eq!(progress.index(second(12)), 1010);
        progress.set_running(false, second(12));
        assert_eq!(progress.index(second(60)), 1010);
        assert_eq!(progress.revision_at(1010), 410);
        progress.append();
        assert_eq!(progress.revision_at(progress.index(second(60))), 410);
    }

    #[test]
    fn catches_up_linearly() {
        let since = Instant::now();
        let catch_up = CatchUp { since, from: 100, duration: Duration::from_secs(2) };
        assert_eq!(catch_up.applied(300, since), 100);
        assert_eq!(catch_up.applied(300, since + Duration::from_secs(1)), 200);
        assert_eq!(catch_up.applied(300, since + Duration::from_secs(9)), 300);
    }
}

//! The work queue that all controllers share, with support for delayed items.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use tokio::time::Instant;

use super::read::Key;

/// The index of a controller and the key of the object it should sync.
pub type Item = (usize, Key);

/// A deduplicating FIFO queue with at most one timer per item.
#[derive(Default)]
pub struct Work {
    ready: VecDeque<Item>,
    queued: HashSet<Item>,
    timers: BTreeMap<(Instant, u64), Item>,
    /// The key in `timers` of each delayed item.
    armed: HashMap<Item, (Instant, u64)>,
    /// Orders the timers that expire at the same instant.
    count: u64,
}

impl Work {
    /// Queues `item` unless it is already queued.
    pub fn push(&mut self, item: Item) {
        if self.queued.insert(item.clone()) {
            self.ready.push_back(item);
        }
    }

    /// Schedules `item` for `due`, unless it is already scheduled for that time or earlier.
    pub fn push_at(&mut self, item: Item, at: Instant) {
        if let Some(armed) = self.armed.get(&item) {
            if armed.0 <= at {
                return;
            }
            self.timers.remove(armed);
        }
        self.count += 1;
        self.timers.insert((at, self.count), item.clone());
        self.armed.insert(item, (at, self.count));
    }

    /// Queues every item whose timer has expired by `now`.
    pub fn wake(&mut self, now: Instant) {
        while let Some(entry) = self.timers.first_entry() {
            if entry.key().0 > now {
                return;
            }
            let item = entry.remove();
            self.armed.remove(&item);
            self.push(item);
        }
    }

    /// Removes and returns the oldest queued item.
    pub fn pop(&mut self) -> Option<Item> {
        let item = self.ready.pop_front()?;
        self.queued.remove(&item);
        Some(item)
    }

    /// Returns when the earliest timer expires.
    pub fn next_due(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn an_item_is_queued_once_and_its_earliest_timer_counts() {
        let mut work = Work::default();
        let item = (0, Key::cluster("a"));
        work.push(item.clone());
        work.push(item.clone());
        assert_eq!(work.pop(), Some(item.clone()));
        assert_eq!(work.pop(), None);
        let now = Instant::now();
        work.push_at(item.clone(), now + Duration::from_secs(5));
        work.push_at(item.clone(), now + Duration::from_secs(2));
        work.push_at(item.clone(), now + Duration::from_secs(9));
        assert_eq!(work.next_due(), Some(now + Duration::from_secs(2)));
        work.wake(now + Duration::from_secs(3));
        assert_eq!(work.pop(), Some(item));
        assert_eq!(work.next_due(), None);
    }
}

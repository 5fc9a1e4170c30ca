//! The work queue that all controllers share, with support for delayed items.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use tokio::time::Instant;

use super::read::Key;

/// The index of a controller and the key of the object it should sync.
pub type Item = (usize, Key);

/// A deduplicating FIFO queue with at most one timer per item.
#[derive(Default)]
pub struct WorkQueue {
    ready: VecDeque<Item>,
    queued: HashSet<Item>,
    timers: BTreeMap<(Instant, u64), Item>,
    /// The key in `timers` of each delayed item.
    timer_keys: HashMap<Item, (Instant, u64)>,
    /// Orders the timers that expire at the same instant.
    sequence: u64,
}

impl WorkQueue {
    /// Queues `item` unless it is already queued.
    pub fn push(&mut self, item: Item) {
        if self.queued.insert(item.clone()) {
            self.ready.push_back(item);
        }
    }

    /// Schedules `item` for `due`, unless it is already scheduled for that time or earlier.
    pub fn push_at(&mut self, item: Item, due: Instant) {
        if let Some(timer_key) = self.timer_keys.get(&item) {
            if timer_key.0 <= due {
                return;
            }
            self.timers.remove(timer_key);
        }
        self.sequence += 1;
        self.timers.insert((due, self.sequence), item.clone());
        self.timer_keys.insert(item, (due, self.sequence));
    }

    /// Queues every item whose timer has expired by `now`.
    pub fn promote_due(&mut self, now: Instant) {
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            let item = entry.remove();
            self.timer_keys.remove(&item);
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
        self.timers.first_key_value().map(|((due, _), _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn deduplicates_items_and_keeps_earliest_timer() {
        let mut queue = WorkQueue::default();
        let item = (0, Key::cluster("a"));
        queue.push(item.clone());
        queue.push(item.clone());
        assert_eq!(queue.pop(), Some(item.clone()));
        assert_eq!(queue.pop(), None);

        let now = Instant::now();
        queue.push_at(item.clone(), now + Duration::from_secs(5));
        queue.push_at(item.clone(), now + Duration::from_secs(2));
        queue.push_at(item.clone(), now + Duration::from_secs(9));
        assert_eq!(queue.next_due(), Some(now + Duration::from_secs(2)));

        queue.promote_due(now + Duration::from_secs(3));
        assert_eq!(queue.pop(), Some(item));
        assert_eq!(queue.next_due(), None);
    }
}

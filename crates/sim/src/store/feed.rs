//! The ordered history of changes that watches replay, and subscriptions to it.

use std::collections::{HashMap, VecDeque};

use tokio::sync::watch;

use super::resources::Resource;
use super::{Object, Store, Table, table};

/// The number of changes per kind that a watch can replay.
pub const WINDOW: usize = 8192;

/// Whether a write added, modified or deleted an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    Added,
    Modified,
    Deleted,
}

/// One write to the store.
#[derive(Debug, Clone)]
pub struct Change {
    /// The revision of the write, which is unique.
    pub revision: u64,
    pub kind: ChangeKind,
    pub resource: &'static Resource,
    /// The object after the write. For a deletion, this is its last state with the deletion's `resourceVersion`.
    pub object: Object,
    pub previous: Option<Object>,
}

/// The error for a revision that is older than the retained history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone {
    /// The oldest revision after which a subscription can start.
    pub oldest: u64,
}

/// The most recent changes. Each kind has its own window, so that a busy kind, such as a thousand leases, does not
/// evict the changes that other watches still need.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The changes of all kinds, with consecutive revisions. Controllers read these.
    all: Changes,
    by_kind: HashMap<Table, Changes>,
    /// The revision of the last compaction.
    compacted: u64,
}

#[derive(Debug)]
struct Changes {
    kept: VecDeque<Change>,
    /// The revision of the newest dropped change, or that of the empty store if none was dropped.
    dropped: u64,
}

impl Default for Changes {
    fn default() -> Changes {
        Changes { kept: VecDeque::new(), dropped: 1 }
    }
}

impl Changes {
    fn push(&mut self, change: Change) {
        self.kept.push_back(change);
        if self.kept.len() > WINDOW
            && let Some(oldest) = self.kept.pop_front()
        {
            self.dropped = oldest.revision;
        }
    }

    fn check(&self, since: u64) -> Result<(), Gone> {
        if since < self.dropped { Err(Gone { oldest: self.dropped }) } else { Ok(()) }
    }

    fn after(&self, since: u64) -> Option<&Change> {
        self.kept.get(self.kept.partition_point(|change| change.revision <= since))
    }
}

impl History {
    /// Records a change, dropping the oldest if a window is full.
    pub(super) fn push(&mut self, change: Change) {
        self.by_kind.entry(table(change.resource)).or_default().push(change.clone());
        self.all.push(change);
    }

    /// Discards all changes. `revision` must be the store's current revision.
    pub(super) fn compact(&mut self, revision: u64) {
        self.all = Changes { dropped: revision, ..Changes::default() };
        self.by_kind.clear();
        self.compacted = revision;
    }

    /// Fails if `since` has been compacted.
    pub(super) fn check(&self, since: u64) -> Result<(), Gone> {
        if since < self.compacted { Err(Gone { oldest: self.compacted }) } else { Ok(()) }
    }

    /// Returns the changes of a kind after `since`, newest first.
    pub(super) fn newest_down_to(
        &self,
        r: &Resource,
        since: u64,
    ) -> Result<impl Iterator<Item = &Change>, Gone> {
        self.check(since)?;
        let changes = self.by_kind.get(&table(r));
        changes.map_or(Ok(()), |changes| changes.check(since))?;
        let kept = changes.into_iter().flat_map(|changes| changes.kept.iter().rev());
        Ok(kept.take_while(move |change| change.revision > since))
    }

    /// Returns the first change after `since`, of one kind or of any.
    pub(super) fn after(&self, r: Option<&Resource>, since: u64) -> Result<Option<Change>, Gone> {
        self.check(since)?;
        let changes = match r {
            None => Some(&self.all),
            Some(r) => self.by_kind.get(&table(r)),
        };
        let Some(changes) = changes else { return Ok(None) };
        changes.check(since)?;
        Ok(changes.after(since).cloned())
    }
}

/// An ordered stream of changes with no gaps.
#[derive(Debug)]
pub struct Subscription {
    store: Store,
    resource: Option<&'static Resource>,
    since: u64,
    news: watch::Receiver<u64>,
}

impl Subscription {
    /// Creates a subscription to the changes after `since`, optionally limited to one kind.
    pub(super) fn new(
        store: Store,
        resource: Option<&'static Resource>,
        since: u64,
        news: watch::Receiver<u64>,
    ) -> Subscription {
        Subscription { store, resource, since, news }
    }

    /// Waits for the next change. Returns `None` if the subscriber fell behind the history, in which case it must list
    /// and subscribe again. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            match self.try_next() {
                Ok(Some(change)) => return Some(change),
                Err(Gone { .. }) => return None,
                Ok(None) => self.news.changed().await.ok()?,
            }
        }
    }

    /// Returns the next change without waiting. Fails if the subscriber fell behind the history.
    pub fn try_next(&mut self) -> Result<Option<Change>, Gone> {
        self.news.mark_unchanged();
        let (seen, change) = self.store.change_after(self.resource, self.since)?;
        self.since = change.as_ref().map_or(seen, |change| change.revision);
        Ok(change)
    }

    /// Returns the revision up to which all changes have been received.
    pub fn revision(&self) -> u64 {
        self.since
    }
}

//! The ordered history of changes that watches replay, and subscriptions to it.

use std::collections::{HashMap, VecDeque};

use tokio::sync::watch;

use super::resources::Resource;
use super::{GroupResource, Object, Store, group_resource};

/// The number of changes per kind that a watch can replay.
pub const HISTORY_CAPACITY: usize = 8192;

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
    /// The object after the write. For a deletion, this is its last state with the deletion's
    /// `resourceVersion`.
    pub object: Object,
    pub previous: Option<Object>,
}

/// The error for a revision that is older than the retained history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone {
    /// The oldest revision after which a subscription can start.
    pub oldest: u64,
}

/// The most recent changes. Each kind has its own window, so that a busy kind, such as a thousand leases,
/// does not evict the changes that other watches still need.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The changes of all kinds, with consecutive revisions. Controllers read these.
    all: ChangeWindow,
    by_kind: HashMap<GroupResource, ChangeWindow>,
    /// The revision of the last compaction.
    compacted: u64,
}

#[derive(Debug)]
struct ChangeWindow {
    retained: VecDeque<Change>,
    /// The revision of the newest dropped change, or that of the empty store if none was dropped.
    dropped: u64,
}

impl Default for ChangeWindow {
    fn default() -> ChangeWindow {
        ChangeWindow { retained: VecDeque::new(), dropped: 1 }
    }
}

impl ChangeWindow {
    fn push(&mut self, change: Change) {
        self.retained.push_back(change);
        if self.retained.len() > HISTORY_CAPACITY
            && let Some(oldest) = self.retained.pop_front()
        {
            self.dropped = oldest.revision;
        }
    }

    fn check(&self, since: u64) -> Result<(), Gone> {
        if since < self.dropped { Err(Gone { oldest: self.dropped }) } else { Ok(()) }
    }

    fn first_after(&self, since: u64) -> Option<&Change> {
        self.retained.get(self.retained.partition_point(|change| change.revision <= since))
    }
}

impl History {
    /// Records a change, dropping the oldest if a window is full.
    pub(super) fn push(&mut self, change: Change) {
        self.by_kind.entry(group_resource(change.resource)).or_default().push(change.clone());
        self.all.push(change);
    }

    /// Discards all changes. `revision` must be the store's current revision.
    pub(super) fn compact(&mut self, revision: u64) {
        self.all = ChangeWindow { dropped: revision, ..ChangeWindow::default() };
        self.by_kind.clear();
        self.compacted = revision;
    }

    /// Fails if `since` has been compacted.
    pub(super) fn check(&self, since: u64) -> Result<(), Gone> {
        if since < self.compacted { Err(Gone { oldest: self.compacted }) } else { Ok(()) }
    }

    /// Returns the changes of a kind after `since`, newest first.
    pub(super) fn newest_first_since(
        &self,
        resource: &Resource,
        since: u64,
    ) -> Result<impl Iterator<Item = &Change>, Gone> {
        self.check(since)?;
        let changes = self.by_kind.get(&group_resource(resource));
        changes.map_or(Ok(()), |changes| changes.check(since))?;
        let retained = changes.into_iter().flat_map(|changes| changes.retained.iter().rev());
        Ok(retained.take_while(move |change| change.revision > since))
    }

    /// Returns the first change after `since`, of one kind or of any.
    pub(super) fn first_after(
        &self,
        resource: Option<&Resource>,
        since: u64,
    ) -> Result<Option<Change>, Gone> {
        self.check(since)?;
        let changes = match resource {
            None => Some(&self.all),
            Some(resource) => self.by_kind.get(&group_resource(resource)),
        };
        let Some(changes) = changes else { return Ok(None) };
        changes.check(since)?;
        Ok(changes.first_after(since).cloned())
    }
}

/// An ordered stream of changes with no gaps.
pub struct Subscription {
    pub(super) store: Store,
    /// The only kind to receive, or `None` for all kinds.
    pub(super) resource: Option<&'static Resource>,
    pub(super) since: u64,
    pub(super) notifier: watch::Receiver<u64>,
}

impl Subscription {
    /// Waits for the next change. Returns `None` if the subscriber fell behind the history, in which case it
    /// must list and subscribe again. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(change) = self.try_next().ok()? {
                return Some(change);
            }
            self.notifier.changed().await.ok()?;
        }
    }

    /// Returns the next change without waiting. Fails if the subscriber fell behind the history.
    pub fn try_next(&mut self) -> Result<Option<Change>, Gone> {
        self.notifier.mark_unchanged();
        let (seen, change) = self.store.change_after(self.resource, self.since)?;
        self.since = change.as_ref().map_or(seen, |change| change.revision);
        Ok(change)
    }

    /// Returns the revision up to which all changes have been received.
    pub fn revision(&self) -> u64 {
        self.since
    }
}

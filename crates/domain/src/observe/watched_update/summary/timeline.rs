//! A bounded, timestamped log of the events in a rolling update.

use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::observe::impact::AppOutage;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The maximum number of entries to keep. Older entries are only counted.
const CAPACITY: usize = 1_000;

/// The kind of a timeline entry. The serialized names appear in the JSON output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimelineEvent {
    Began,
    Target,
    Driver,
    Cordoned,
    Draining,
    Drained,
    #[serde(rename = "away")]
    Down,
    Back,
    Ready,
    Done,
    /// The node did not return, or the driver marked it as failed.
    Failed,
    /// The node returned to service without reaching the target.
    GivenUp,
    /// The node was briefly not Ready.
    Flapped,
    Added,
    Removed,
    Blocked,
    Unblocked,
    /// The watch has started a successor for a blocked pod.
    RemedyStarted,
    RemedyCompleted,
    RemedyFailed,
    /// The watch leaves a block to the user.
    RemedyDeclined,
    /// A PDB will block nodes that the update has not reached.
    WillBlock,
    WillNotBlock,
    /// A pod on a node that the update has not reached will have no node or no volume.
    WillStrand,
    /// The drain of such a node will evict the last replicas of an application.
    WillInterrupt,
    AppDown,
    AppDegraded,
    AppRecovered,
    /// A pod that the update has moved or restarted keeps crashing.
    AppUnstable,
    /// An application is down, although the update has not moved its pods.
    AppUnrelated,
    /// A pod without a controller was removed.
    PodLost,
    /// A Node was deleted with pods that had not been evicted.
    ForcedDeletion,
    JobFailed,
    Stuck,
    /// What a node reports while the update stands still.
    Evidence,
    Moving,
    /// No cluster data was available for a while.
    Unwatched,
    Ended,
}

impl TimelineEvent {
    pub fn is_remedy(self) -> bool {
        matches!(
            self,
            Self::RemedyStarted | Self::RemedyCompleted | Self::RemedyFailed | Self::RemedyDeclined
        )
    }

    /// Returns whether the event is about the effect on an application, which matters from the first drain
    /// on.
    pub fn is_impact(self) -> bool {
        matches!(
            self,
            Self::WillBlock
                | Self::WillNotBlock
                | Self::WillStrand
                | Self::WillInterrupt
                | Self::AppDown
                | Self::AppDegraded
                | Self::AppRecovered
                | Self::AppUnstable
                | Self::ForcedDeletion
                | Self::AppUnrelated
                | Self::PodLost
                | Self::JobFailed
        )
    }
}

/// One event in the timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineEntry {
    /// The time of the event, taken from the object if it has a timestamp and from the observation otherwise.
    pub at: Stamp,
    pub event: TimelineEvent,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub node: Option<NodeName>,
    pub text: String,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub application: Option<Box<AppOutage>>,
}

impl TimelineEntry {
    /// Creates an entry that concerns no particular node.
    pub(crate) fn new(at: Stamp, event: TimelineEvent, text: String) -> Self {
        Self { at, event, node: None, text, application: None }
    }
}

/// The entries that one observation produces, before they are added to the timeline.
pub(crate) type Entries = Vec<TimelineEntry>;

/// Timeline entries, oldest first. Each has a stable sequence number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    lines: VecDeque<TimelineEntry>,
    /// The sequence number of the oldest retained entry.
    first: u64,
}

impl Timeline {
    /// Appends an entry, dropping the oldest one if the timeline is full.
    pub fn push(&mut self, entry: TimelineEntry) {
        if self.lines.len() >= CAPACITY {
            self.lines.pop_front();
            self.first += 1;
        }
        self.lines.push_back(entry);
    }

    pub(crate) fn extend(&mut self, entries: Entries) {
        for entry in entries {
            self.push(entry);
        }
    }

    /// Returns the retained entries, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &TimelineEntry> + ExactSizeIterator {
        self.lines.iter()
    }

    /// Returns the retained entries from sequence number `number` onward.
    pub fn since(&self, number: u64) -> impl Iterator<Item = &TimelineEntry> {
        let skip = usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.lines.iter().skip(skip)
    }

    /// Returns the sequence number of the next entry.
    pub fn next_index(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    /// Returns the number of entries that were dropped.
    pub fn dropped(&self) -> u64 {
        self.first
    }

    /// Returns the time of the latest entry.
    pub fn last_timestamp(&self) -> Option<Stamp> {
        self.lines.back().map(|entry| entry.at)
    }
}

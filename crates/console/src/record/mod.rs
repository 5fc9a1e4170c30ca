//! Records the console's messages so that a session can be saved and replayed.
//!
//! `update` is deterministic, so a model and the messages that followed it reproduce the same screens. To
//! bound memory, messages are kept in two segments that each start with a copy of the model. The older
//! segment is dropped when the newer one fills up.
//!
//! To keep secrets out of the file, typed and pasted text is masked as it is recorded, and all strings are
//! scrubbed when they are written.

pub mod file;
mod legacy;
mod mask;
pub mod pairs;

use crate::model::Model;
use crate::update::msg::Msg;
use pitstop_domain::{Delta, Observation, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

const MAX_SEGMENT_MESSAGES: usize = 4_096;
/// A segment is full once its messages carry this many table rows. A pod row takes about 0.7 KiB.
const MAX_SEGMENT_ROWS: usize = 12_000;
/// In a larger cluster, no messages are kept, because each older copy of the model would take tens of
/// megabytes.
const MAX_RECORDED_NODES: usize = 2_000;

/// An event and the time at which it was recorded.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Recorded {
    pub at: Stamp,
    pub what: RecordedEvent,
}

/// A console message in the form in which it is recorded.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "nearly all are messages")]
pub enum RecordedEvent {
    Msg(Msg),
    /// One character of a typed confirmation. The character itself is not stored.
    Typed {
        is_right: bool,
        at: Stamp,
    },
}

impl Recorded {
    /// Rebuilds the message to replay, given the model as it was just before this event.
    pub fn to_message(&self, model: &Model) -> Msg {
        match &self.what {
            RecordedEvent::Msg(msg) => msg.clone(),
            RecordedEvent::Typed { is_right: is_correct, at } => {
                mask::restore_confirm_key(model, *is_correct, *at)
            }
        }
    }
}

/// A copy of the model and the events that followed it.
#[derive(Debug, Clone)]
struct Segment {
    start: Model,
    events: Vec<Arc<Recorded>>,
    /// The number of table rows carried by the events.
    rows: usize,
}

impl Segment {
    fn new(model: &Model) -> Self {
        let mut start = model.clone();
        mask::mask_model(&mut start);
        Self { start, events: Vec::new(), rows: 0 }
    }
}

/// An initial model and the events recorded since.
#[derive(Debug, Clone)]
pub struct Recording {
    pub start: Model,
    pub events: Vec<Arc<Recorded>>,
    /// Free text typed by the user, which is redacted when the recording is written.
    secrets: BTreeSet<String>,
}

/// A bounded buffer of the most recent console messages.
#[derive(Debug)]
pub struct Recorder {
    segments: VecDeque<Segment>,
    secrets: BTreeSet<String>,
}

impl Recorder {
    /// Creates a recorder whose initial state is `model`.
    pub fn new(model: &Model) -> Self {
        Self { segments: VecDeque::from([Segment::new(model)]), secrets: BTreeSet::new() }
    }

    /// Records `msg`. `model` must be the state before the message is applied.
    pub fn record(&mut self, model: &Model, msg: &Msg, at: Stamp) {
        self.secrets.extend(mask::submitted_free_text(model, msg));
        if model.known.cluster.nodes.len() > MAX_RECORDED_NODES {
            return self.segments.clear();
        }

        if self.segments.back().is_none_or(|segment| {
            segment.events.len() >= MAX_SEGMENT_MESSAGES || segment.rows >= MAX_SEGMENT_ROWS
        }) {
            self.segments.push_back(Segment::new(model));
            while self.segments.len() > 2 {
                self.segments.pop_front();
            }
        }

        if let Some(segment) = self.segments.back_mut() {
            segment.rows += message_row_count(msg);
            segment.events.push(Arc::new(Recorded { at, what: mask::mask_message(model, msg) }));
        }
    }

    /// Returns a recording that consists of the current state only.
    pub fn snapshot(&self, model: &Model) -> Recording {
        Recording { start: Segment::new(model).start, events: Vec::new(), secrets: self.secrets.clone() }
    }

    /// Returns everything that is currently buffered as one recording.
    pub fn recording(&self) -> Option<Recording> {
        let start = self.segments.front()?.start.clone();
        let events = self.segments.iter().flat_map(|segment| segment.events.iter().cloned()).collect();
        Some(Recording { start, events, secrets: self.secrets.clone() })
    }
}

/// Estimates the size of `msg` in table rows.
fn message_row_count(msg: &Msg) -> usize {
    let observation = match msg {
        Msg::Observed(_, observation) => observation,
        Msg::Usage(_, reading) => return reading.nodes.as_ref().map_or(0, |nodes| nodes.len() / 4),
        Msg::Forecasts(_, results) => return results.len(),
        _ => return 0,
    };
    match observation {
        Observation::Nodes(delta) => delta_row_count(delta),
        Observation::Pods(deltas) => deltas.iter().map(delta_row_count).sum(),
        Observation::Budgets(delta) => delta_row_count(delta),
        Observation::Heartbeats(beats) => beats.len() / 8,
        _ => 0,
    }
}

fn delta_row_count<R>(delta: &Delta<R>) -> usize {
    match delta {
        Delta::Reset(rows) => rows.len(),
        Delta::Upsert(_) | Delta::Remove(_) => 1,
    }
}

#[cfg(test)]
mod tests;

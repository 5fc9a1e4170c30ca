//! Records the console's messages so that a session can be saved and replayed.
//!
//! `update` is deterministic, so a model and the messages that followed it reproduce the same screens. To bound memory,
//! messages are kept in two segments that each start with a copy of the model. The older segment is dropped when the
//! newer one fills up.
//!
//! To keep secrets out of the file, typed and pasted text is masked as it is recorded, and all strings are scrubbed
//! when they are written.

pub mod file;
mod mask;
pub mod pairs;

use super::model::Model;
use super::msg::Msg;
use crate::domain::feed::{Delta, Observation};
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

const MESSAGES: usize = 4_096;
/// A segment is full once its messages carry this many table rows. A pod row takes about 0.7 KiB.
const ROWS: usize = 12_000;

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
    pub fn message(&self, model: &Model) -> Msg {
        match &self.what {
            RecordedEvent::Msg(msg) => msg.clone(),
            RecordedEvent::Typed { is_right, at } => mask::typed(model, *is_right, *at),
        }
    }
}

/// A copy of the model and the events that followed it.
#[derive(Debug, Clone)]
struct RecordedPart {
    start: Model,
    heard: Vec<Arc<Recorded>>,
    /// The number of table rows carried by the events.
    rows: usize,
}

impl RecordedPart {
    fn new(model: &Model) -> Self {
        let mut start = model.clone();
        mask::hide_typed(&mut start);
        Self { start, heard: Vec::new(), rows: 0 }
    }
}

/// An initial model and the events recorded since.
#[derive(Debug, Clone)]
pub struct Recording {
    pub start: Model,
    pub heard: Vec<Arc<Recorded>>,
    /// Free text typed by the user, which is redacted when the recording is written.
    typed: BTreeSet<String>,
}

/// A bounded buffer of the most recent console messages.
#[derive(Debug)]
pub struct Recorder {
    parts: VecDeque<RecordedPart>,
    typed: BTreeSet<String>,
}

impl Recorder {
    /// Creates a recorder whose initial state is `model`.
    pub fn new(model: &Model) -> Self {
        Self { parts: VecDeque::from([RecordedPart::new(model)]), typed: BTreeSet::new() }
    }

    /// Records `msg`. `model` must be the state before the message is applied.
    pub fn hear(&mut self, model: &Model, msg: &Msg, at: Stamp) {
        if self.parts.back().is_none_or(|part| part.heard.len() >= MESSAGES || part.rows >= ROWS) {
            self.parts.push_back(RecordedPart::new(model));
            while self.parts.len() > 2 {
                self.parts.pop_front();
            }
        }
        self.typed.extend(mask::free_text(model, msg));
        if let Some(part) = self.parts.back_mut() {
            part.rows += rows_of(msg);
            part.heard.push(Arc::new(Recorded { at, what: mask::mask(model, msg) }));
        }
    }

    /// Returns everything that is currently buffered as one recording.
    pub fn recording(&self) -> Option<Recording> {
        let start = self.parts.front()?.start.clone();
        let heard = self.parts.iter().flat_map(|part| part.heard.iter().cloned()).collect();
        Some(Recording { start, heard, typed: self.typed.clone() })
    }
}

/// Estimates the size of `msg` in table rows.
fn rows_of(msg: &Msg) -> usize {
    let Msg::Seen(_, seen) = msg else { return 0 };
    match seen {
        Observation::Nodes(delta) => weight(delta),
        Observation::Pods(deltas) => deltas.iter().map(weight).sum(),
        Observation::Budgets(delta) => weight(delta),
        Observation::Heartbeats(beats) => beats.len() / 8,
        _ => 0,
    }
}

fn weight<R>(delta: &Delta<R>) -> usize {
    match delta {
        Delta::Reset(rows) => rows.len(),
        Delta::Upsert(_) | Delta::Remove(_) => 1,
    }
}

#[cfg(test)]
mod tests;

//! The published form of a run: its current view, and the latest events that led to it.

use crate::store::untrusted::{self, BYTE_COST, Footprint, Rejection};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use pitstop_backend::clock::now;
use pitstop_backend::kube::StatusObject;
use pitstop_domain::base::secret::redact;
use pitstop_domain::{Failure, GateId, RunChange, RunEvent, RunId, RunView, Stamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::VecDeque;
use std::io::{Read, Write};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

/// The entry with the ID of the run.
pub(crate) const RUN_KEY: &str = "run";
/// The entry with the state of the run, for kubectl.
pub(crate) const STATE_KEY: &str = "state";
/// The entry that identifies the publishing process.
pub(crate) const SESSION_KEY: &str = "session";

/// A client that misses more events than are retained starts over from the view.
const MAX_EVENTS: usize = 400;
const EVENT_RETENTION: Duration = Duration::from_mins(1);
/// The memory limit for reading a status. A roll of 5,000 nodes fits.
const MAX_MEMORY: usize = 64 << 20;
/// The share of the ConfigMap's 1 MiB that the compressed status may take. The rest is for commands.
const MAX_BYTES: usize = 900_000;

/// What a runner publishes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    pub(crate) holder: String,
    /// When this was written, by the runner's clock.
    pub(crate) at: Stamp,
    /// The longest time until the next write.
    pub(crate) period: Duration,
    /// The sequence number from which no event is missing, except those that a later one supersedes.
    pub(crate) first: u64,
    /// The sequence number of the next event.
    pub(crate) next: u64,
    pub(crate) events: VecDeque<(u64, RunEvent)>,
    /// The view after all of the events.
    pub view: RunView,
}

/// Identifies the events of which only the latest matters.
type Topic<'e> = (&'e RunId, Discriminant<RunChange>, usize, Option<&'e GateId>);

fn topic(event: &RunEvent) -> Option<Topic<'_>> {
    let (step, gate) = match &event.change {
        RunChange::Child { child, .. } => return topic(child),
        RunChange::Progressed { step, .. } => (*step, None),
        RunChange::GateRead { step, gate } => (*step, Some(&gate.name)),
        RunChange::Probed { .. }
        | RunChange::Down { .. }
        | RunChange::Paced { .. }
        | RunChange::TemporaryChanges { .. } => (0, None),
        _ => return None,
    };
    Some((&event.run, discriminant(&event.change), step, gate))
}

/// Returns whether an event only reports progress.
pub(crate) fn is_progress(event: &RunEvent) -> bool {
    topic(event).is_some()
}

/// Returns whether an event is only of use to the run's report, or has output that must not be stored in the
/// cluster.
fn is_withheld(event: &RunEvent) -> bool {
    match &event.change {
        RunChange::Child { child, .. } => is_withheld(child),
        change => matches!(change, RunChange::Forecast { .. } | RunChange::Noted { is_output: true, .. }),
    }
}

impl Status {
    /// Creates the status of a run that has just been planned or resumed. `first` must exceed every earlier
    /// number.
    pub(crate) fn new(holder: String, view: RunView, first: u64) -> Self {
        Self { holder, at: now(), period: Duration::ZERO, first, next: first, events: VecDeque::new(), view }
    }

    /// Applies `event` to the view and retains it.
    pub(crate) fn record(&mut self, event: &RunEvent) {
        self.view.apply(event);
        if is_withheld(event) {
            return;
        }
        if let Some(current) = topic(event) {
            self.events.retain(|(_, earlier)| topic(earlier) != Some(current));
        }
        self.events.push_back((self.next, event.clone()));
        self.next += 1;
        self.drop_old_events();
    }

    fn drop_old_events(&mut self) {
        let now = now();
        while let Some((number, event)) = self.events.front()
            && (self.events.len() > MAX_EVENTS || now.since(event.at) > EVENT_RETENTION.max(self.period * 2))
        {
            self.first = number + 1;
            self.events.pop_front();
        }
    }

    /// Compresses the status, without anything that looks like a secret. If a reader would reject it for its
    /// size, drops first the events and then the details that only a report needs.
    pub(crate) fn encode(&mut self, period: Duration) -> Result<Vec<u8>, Rejection> {
        self.at = now();
        self.period = period;
        self.drop_old_events();

        self.compress()
            .or_else(|_| {
                self.events.clear();
                self.first = self.next;
                self.compress()
            })
            .or_else(|_| {
                self.view.compared.clear();
                for step in self.view.steps.iter_mut().filter(|step| step.state.is_done_or_skipped()) {
                    step.progress = None;
                    step.gates = Vec::new();
                }
                self.compress()
            })
    }

    fn compress(&self) -> Result<Vec<u8>, Rejection> {
        let mut value = serde_json::to_value(self)?;
        visit_leaves(&mut value, "", &|key, leaf| {
            let is_name = matches!(
                key,
                "holder" | "name" | "namespace" | "node" | "nodes" | "id" | "run" | "child_run" | "parent"
            );
            if let (Value::String(text), false) = (leaf, is_name) {
                *text = redact(text);
            }
        });

        let json = serde_json::to_vec(&value)?;
        Footprint::of(&json, MAX_MEMORY)?;
        let mut out = GzEncoder::new(Vec::new(), Compression::default());
        out.write_all(&json)?;

        let bytes = out.finish()?;
        if bytes.len() > MAX_BYTES {
            return Err(Rejection::Damaged("it is too large for a ConfigMap".to_owned()));
        }
        Ok(bytes)
    }

    /// Decodes the status of `run`. Returns `None` if the object has none for that run, and fails if it is
    /// invalid.
    pub(crate) fn of_run(object: &StatusObject, run: &RunId) -> Result<Option<Self>, Failure> {
        if object.view.is_empty() || object.entries.get(RUN_KEY).is_none_or(|id| id != run.as_str()) {
            return Ok(None);
        }
        Ok(Some(Self::decode(&object.view)?).filter(|status| status.view.id == *run))
    }

    /// Decompresses, validates and sanitizes a status.
    pub fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        Self::parse(bytes)
            .map_err(|rejection| failure!(Unexpected, "ignoring the ConfigMap pitstop-status: {rejection}"))
    }

    fn parse(bytes: &[u8]) -> Result<Self, Rejection> {
        // Text beyond this length exceeds the limit on its own, so a status that is cut off is never parsed.
        let max_bytes = u64::try_from(MAX_MEMORY / BYTE_COST + 1).unwrap_or(u64::MAX);
        let mut json = Vec::new();
        GzDecoder::new(bytes).take(max_bytes).read_to_end(&mut json)?;
        let status: Self = untrusted::parse(&json, MAX_MEMORY)?;
        if !status.view.is_consistent() || status.events.len() > MAX_EVENTS {
            return Err(Rejection::Damaged("it is inconsistent".to_owned()));
        }
        Ok(status)
    }
}

/// Calls `visit` with each scalar in `value` and the key under which it is stored. Removes fields with an
/// unprintable key.
fn visit_leaves(value: &mut Value, key: &str, visit: &impl Fn(&str, &mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit_leaves(item, key, visit)),
        Value::Object(fields) => {
            fields.retain(|key, _| !key.contains(pitstop_domain::base::text::is_unprintable));
            fields.iter_mut().for_each(|(key, field)| visit_leaves(field, key, visit));
        }
        leaf => visit(key, leaf),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::{Kind, OpId, Plan};

    #[test]
    fn status_that_does_not_fit_a_config_map_is_not_published() {
        pitstop_backend::entropy::seed_thread(1, Stamp(0));
        let encode = |count: u32| {
            // Random names compress to no less than half of their length, and are never dropped.
            let name = |_| format!("{:032x}", pitstop_backend::entropy::random::<u128>()).as_str().into();
            let change = RunChange::Planned {
                plan: Plan::new(Kind::Cordon, (0..count).map(name).collect(), Vec::new()),
            };
            let view =
                RunView::from_first_event(&RunEvent { op: OpId(1), run: "r1".into(), at: Stamp(0), change });
            Status::new("ann".to_owned(), view.unwrap(), 0).encode(Duration::ZERO)
        };
        assert!(encode(10).is_ok());
        assert!(matches!(encode(57_000), Err(Rejection::Damaged(_))));
    }
}

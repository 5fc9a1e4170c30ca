//! Converts Events into log lines: recent ones at startup, then new ones, with repeats throttled.

use crate::kube::rows::EventRow;
use pitstop_domain::{Delta, LogLine, Stamp};
use std::collections::HashMap;
use std::time::Duration;

/// How far back Events from the initial list are logged.
const BACKLOG_WINDOW: Duration = Duration::from_hours(1);
const MAX_BACKLOG_LINES: usize = 50;
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
const MAX_TRACKED_SUBJECTS: usize = 2048;

/// Filters and deduplicates a stream of Events.
#[derive(Debug, Default)]
pub(super) struct EventReader {
    /// The time of the newest Event seen. After a relist, only newer Events are logged.
    newest: Option<Stamp>,
    /// When each subject was last logged.
    last_logged: HashMap<String, Stamp>,
}

impl EventReader {
    /// Returns the log lines for a watch update, oldest first.
    pub(in crate::kube) fn process(&mut self, delta: Delta<EventRow>, now: Stamp) -> Vec<LogLine> {
        match delta {
            Delta::Upsert(row) => self.log_unless_repeated(row, now).into_iter().collect(),
            Delta::Remove(_) => Vec::new(),
            Delta::Reset(mut rows) => {
                rows.sort_by_key(|row| row.line.at);
                let newest = self.newest;
                rows.retain(|row| match newest {
                    Some(newest) => row.line.at > newest,
                    None => now.since(row.line.at) < BACKLOG_WINDOW,
                });
                let skip = rows.len().saturating_sub(MAX_BACKLOG_LINES);
                rows.into_iter().skip(skip).filter_map(|row| self.log_unless_repeated(row, now)).collect()
            }
        }
    }

    fn log_unless_repeated(&mut self, row: EventRow, now: Stamp) -> Option<LogLine> {
        let time = row.line.at;
        self.newest = self.newest.max(Some(time));
        if self.last_logged.len() >= MAX_TRACKED_SUBJECTS {
            self.last_logged.retain(|_, last| now.since(*last) < REPEAT_INTERVAL);
        }
        if self.last_logged.len() >= MAX_TRACKED_SUBJECTS {
            self.last_logged.clear();
        }

        let last = self.last_logged.get(&row.subject);
        if last.is_some_and(|last| time >= *last && time.since(*last) < REPEAT_INTERVAL) {
            return None;
        }

        self.last_logged.insert(row.subject, time);
        Some(row.line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;
    use crate::kube::rows::{EventWire, Wire as _};
    use serde_json::json;

    fn event(name: &str, secs: i64) -> EventRow {
        let time = clock::rfc3339(Stamp(1_800_000_000_000 + secs * 1000));
        serde_json::from_value::<EventWire>(
            json!({"metadata": {"name": name}, "type": "Warning", "reason": name,
            "message": "m", "involvedObject": {"kind": "Node", "name": "w"}, "lastTimestamp": time}),
        )
        .unwrap()
        .into_row()
        .unwrap()
    }

    #[test]
    fn logs_backlog_once_and_throttles_repeats() {
        let now = Stamp(1_800_000_000_000);
        let mut reader = EventReader::default();
        let texts = |lines: Vec<LogLine>| lines.into_iter().map(|line| line.text).collect::<Vec<_>>();
        let first = vec![event("b", -10), event("old", -3600), event("a", -20)];
        assert_eq!(texts(reader.process(Delta::Reset(first), now)), ["a w: m", "b w: m"]);
        let relisted = vec![event("a", -20), event("b", -10), event("c", -5)];
        assert_eq!(texts(reader.process(Delta::Reset(relisted), now)), ["c w: m"]);
        assert!(reader.process(Delta::Upsert(event("c", 10)), now).is_empty(), "a repetition within 30s");
        assert_eq!(reader.process(Delta::Upsert(event("c", 40)), now).len(), 1);
    }
}

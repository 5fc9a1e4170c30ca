//! A bounded buffer for a container's log, and the state of the viewer that shows it.

pub mod keys;
pub(super) mod view;

use super::Dialog;
use crate::input::typing::TextField;
use crate::model::Model;
use crate::panes::filter::Filter;
use crate::update::msg::Effect;
use crate::update::pods::inspect;
use pitstop_domain::{Failure, PodKey};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The most lines to keep. `MAX_BYTES` also limits their total size.
const MAX_LINES: usize = 5_000;
const MAX_BYTES: usize = 4 << 20;

/// The state of a log stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TailState {
    #[default]
    Opening,
    Open,
    Ended,
    Failed(Failure),
}

/// An item from a log stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogUpdate {
    Lines(Vec<String>),
    /// The stream ended, with an error if it failed.
    End(Option<Failure>),
}

/// The most recent lines of a container's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTail {
    /// The ID of the current stream. Lines from older streams are dropped.
    pub reading: u64,
    pub state: TailState,
    #[serde(skip)]
    lines: VecDeque<String>,
    /// The number of the oldest buffered line.
    #[serde(skip)]
    first_line: u64,
    #[serde(skip)]
    bytes: usize,
}

impl LogTail {
    /// Clears the buffer and returns the ID for a new stream.
    pub fn restart(&mut self) -> u64 {
        *self = Self { reading: self.reading + 1, ..Self::default() };
        self.reading
    }

    /// Applies an update, dropping the oldest lines if the buffer is full.
    pub fn apply(&mut self, update: LogUpdate) {
        match update {
            LogUpdate::Lines(lines) => {
                self.state = TailState::Open;
                for line in lines {
                    self.bytes += line.len();
                    self.lines.push_back(line);
                }
                while self.lines.len() > MAX_LINES || self.bytes > MAX_BYTES {
                    let Some(old) = self.lines.pop_front() else { break };
                    self.bytes -= old.len();
                    self.first_line += 1;
                }
            }
            LogUpdate::End(None) => self.state = TailState::Ended,
            LogUpdate::End(Some(failure)) => self.state = TailState::Failed(failure),
        }
    }

    /// Returns the lines that match `filter`, with their line numbers.
    pub fn visible(&self, filter: &str) -> Vec<(u64, &str)> {
        let filter = Filter::parse(filter, &[]);
        let numbered = self.lines.iter().zip(self.first_line..).map(|(line, number)| (number, line.as_str()));
        numbered.filter(|(_, line)| filter.matches(|| (*line).to_owned(), |_| Vec::new())).collect()
    }
}

/// The state of the container log dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogViewer {
    pub pod: PodKey,
    /// The selected container, or `None` until the pod's containers are known.
    pub container: Option<String>,
    /// Whether to show the log of the previous container instance.
    pub previous: bool,
    /// The number of the last visible line, or `None` to follow the log.
    pub last: Option<u64>,
    pub filter: TextField,
    /// Whether the filter is being edited.
    pub is_typing: bool,
}

impl LogViewer {
    pub fn new(pod: PodKey, container: Option<String>) -> Self {
        Self { pod, container, previous: false, last: None, filter: TextField::default(), is_typing: false }
    }

    /// Scrolls by `delta` lines, down if positive. Reaching the end resumes following.
    pub fn scroll(&mut self, lines: &LogTail, delta: isize) {
        let visible = lines.visible(&self.filter);
        let Some(end) = visible.len().checked_sub(1) else { return };
        let current =
            self.last.map_or(end, |last| visible.partition_point(|(number, _)| *number < last).min(end));
        let target = current.saturating_add_signed(delta);
        self.last = if target >= end { None } else { visible.get(target).map(|(number, _)| *number) };
    }
}

/// Opens the log of the container that kubectl would choose by default.
pub(crate) fn open_log(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    model.tail.restart();
    let cached = model.inspected.as_ref().filter(|cached| cached.pod == pod);
    let detail = cached.and_then(|cached| cached.found.as_ref()?.as_ref().ok());
    let container = detail.map(|detail| detail.main.clone());
    let is_known = container.is_some();
    model.dialogs.push(Dialog::ContainerLog(Box::new(LogViewer::new(pod.clone(), container))));
    if is_known { start_stream(model) } else { vec![inspect(model, &pod)] }
}

pub(crate) fn start_stream(model: &mut Model) -> Vec<Effect> {
    let stream_id = model.tail.restart();
    let Some(Dialog::ContainerLog(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    viewer.last = None;
    let Some(container) = viewer.container.clone() else { return Vec::new() };
    vec![Effect::ReadLog {
        reading: stream_id,
        pod: viewer.pod.clone(),
        container,
        previous: viewer.previous,
    }]
}

/// Applies a log update, unless it belongs to an earlier stream.
pub(crate) fn handle_log_update(model: &mut Model, stream_id: u64, update: LogUpdate) {
    if model.tail.reading == stream_id {
        model.tail.apply(update);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(from: usize, to: usize) -> LogUpdate {
        LogUpdate::Lines((from..to).map(|number| format!("line {number}")).collect())
    }

    #[test]
    fn bounds_buffer_by_lines_and_bytes() {
        let mut log = LogTail::default();
        log.apply(lines(0, MAX_LINES + 10));
        assert_eq!(log.visible("").first(), Some(&(10, "line 10")));
        log.apply(LogUpdate::Lines(vec!["x".repeat(4096); 3000]));
        assert!(log.visible("").len() <= MAX_BYTES / 4096 && log.bytes <= MAX_BYTES);
    }

    #[test]
    fn holds_position_until_scrolled_to_end() {
        let mut log = LogTail::default();
        log.apply(lines(0, 100));

        let mut viewer =
            LogViewer::new(PodKey { namespace: "a".into(), name: "b".into(), uid: "c".into() }, None);
        viewer.scroll(&log, -10);
        assert_eq!(viewer.last, Some(89));

        log.apply(lines(100, 200));
        viewer.scroll(&log, 1);
        assert_eq!(viewer.last, Some(90));
        viewer.scroll(&log, isize::MAX);
        assert_eq!(viewer.last, None);

        viewer.filter = "line 1".into();
        viewer.scroll(&log, -1);
        assert_eq!(viewer.last, Some(198));
    }
}

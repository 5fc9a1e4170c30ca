//! A bounded buffer for a container's log, and the state of the viewer that shows it.

use super::filter::Filter;
use crate::domain::ids::PodKey;
use crate::domain::report::Report;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The most lines to keep. `MAX_BYTES` also limits their total size.
const LINES: usize = 5_000;
const BYTES: usize = 4 << 20;

/// The state of a log stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TailState {
    #[default]
    Opening,
    Open,
    Ended,
    Failed(Report),
}

/// An item from a log stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum News {
    Lines(Vec<String>),
    /// The stream ended, with an error if it failed.
    End(Option<Report>),
}

/// The most recent lines of a container's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTail {
    /// The ID of the current stream. Lines from older streams are dropped.
    pub reading: u64,
    pub state: TailState,
    #[serde(skip)]
    kept: VecDeque<String>,
    /// The number of the oldest buffered line.
    #[serde(skip)]
    first: u64,
    #[serde(skip)]
    bytes: usize,
}

impl LogTail {
    /// Clears the buffer and returns the ID for a new stream.
    pub fn begin(&mut self) -> u64 {
        *self = Self { reading: self.reading + 1, ..Self::default() };
        self.reading
    }

    /// Applies an update, dropping the oldest lines if the buffer is full.
    pub fn take(&mut self, news: News) {
        match news {
            News::Lines(lines) => {
                self.state = TailState::Open;
                for line in lines {
                    self.bytes += line.len();
                    self.kept.push_back(line);
                }
                while self.kept.len() > LINES || self.bytes > BYTES {
                    let Some(old) = self.kept.pop_front() else { break };
                    self.bytes -= old.len();
                    self.first += 1;
                }
            }
            News::End(None) => self.state = TailState::Ended,
            News::End(Some(report)) => self.state = TailState::Failed(report),
        }
    }

    /// Returns the lines that match `filter`, with their line numbers.
    pub fn visible(&self, filter: &str) -> Vec<(u64, &str)> {
        let filter = Filter::parse(filter, &[]);
        let numbered = self.kept.iter().zip(self.first..).map(|(line, number)| (number, line.as_str()));
        numbered.filter(|(_, line)| filter.passes(|| (*line).to_owned(), |_| Vec::new())).collect()
    }
}

/// The state of the container log dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail {
    pub pod: PodKey,
    /// The selected container, or `None` until the pod's containers are known.
    pub container: Option<String>,
    /// Whether to show the log of the previous container instance.
    pub previous: bool,
    /// The number of the last visible line, or `None` to follow the log.
    pub last: Option<u64>,
    pub filter: String,
    /// Whether the filter is being edited.
    pub is_typing: bool,
}

impl Tail {
    pub fn new(pod: PodKey, container: Option<String>) -> Self {
        Self { pod, container, previous: false, last: None, filter: String::new(), is_typing: false }
    }

    /// Scrolls by `delta` lines, down if positive. Reaching the end resumes following.
    pub fn go(&mut self, lines: &LogTail, by: isize) {
        let shown = lines.visible(&self.filter);
        let Some(end) = shown.len().checked_sub(1) else { return };
        let at = self.last.map_or(end, |last| shown.partition_point(|(number, _)| *number < last).min(end));
        let to = at.saturating_add_signed(by);
        self.last = if to >= end { None } else { shown.get(to).map(|(number, _)| *number) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(from: usize, to: usize) -> News {
        News::Lines((from..to).map(|number| format!("line {number}")).collect())
    }

    #[test]
    fn memory_is_bounded_by_lines_and_by_bytes() {
        let mut log = LogTail::default();
        log.take(lines(0, LINES + 10));
        assert_eq!(log.visible("").first(), Some(&(10, "line 10")));
        log.take(News::Lines(vec!["x".repeat(4096); 3000]));
        assert!(log.visible("").len() <= BYTES / 4096 && log.bytes <= BYTES);
    }

    #[test]
    fn the_reader_stands_still_while_lines_come_and_follows_again_at_the_end() {
        let mut log = LogTail::default();
        log.take(lines(0, 100));
        let mut tail = Tail::new(PodKey { namespace: "a".into(), name: "b".into(), uid: "c".into() }, None);
        tail.go(&log, -10);
        assert_eq!(tail.last, Some(89));
        log.take(lines(100, 200));
        tail.go(&log, 1);
        assert_eq!(tail.last, Some(90));
        tail.go(&log, isize::MAX);
        assert_eq!(tail.last, None);
        tail.filter = "line 1".to_owned();
        tail.go(&log, -1);
        assert_eq!(tail.last, Some(198));
    }
}

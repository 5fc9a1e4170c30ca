//! The lines of the log pane.

use pitstop_domain::{LogLine, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// The number of lines that the log pane retains.
pub const MAX_LOG_LINES: usize = 5_000;

/// A ring buffer of log lines, each with a sequence number.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct LogRing {
    lines: VecDeque<LogLine>,
    /// The sequence number of the oldest line.
    first: u64,
    /// The number of lines that arrived too fast to display. They are still in the log file.
    pub dropped: u64,
    /// The lines that only a filter shows, because another line reports the same thing.
    #[serde(default)]
    details: BTreeSet<u64>,
    /// When the console connected. Of what happened earlier, Events are the only record.
    #[serde(default)]
    pub opened: Stamp,
}

impl LogRing {
    /// Appends a line, dropping the oldest one if there are already `MAX_LOG_LINES`.
    pub fn push(&mut self, line: LogLine) {
        if self.lines.len() >= MAX_LOG_LINES {
            self.lines.pop_front();
            self.details.remove(&self.first);
            self.first += 1;
        }
        self.lines.push_back(line);
    }

    /// Appends a line that only a filter shows.
    pub fn push_detail(&mut self, line: LogLine) {
        self.details.insert(self.end());
        self.push(line);
    }

    pub fn is_detail(&self, number: u64) -> bool {
        self.details.contains(&number)
    }

    /// Iterates over the lines and their sequence numbers, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u64, &LogLine)> {
        self.lines.iter().enumerate().map(|(index, line)| (self.first + index as u64, line))
    }

    /// Iterates over the retained lines starting at sequence number `number`.
    pub fn since(&self, number: u64) -> impl Iterator<Item = &LogLine> {
        let skip = usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.lines.iter().skip(skip)
    }

    /// Returns the sequence number of the next line.
    pub fn end(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    /// Returns the line with sequence number `number`, if it is still retained.
    pub fn get(&self, number: u64) -> Option<&LogLine> {
        self.lines.get(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }
}

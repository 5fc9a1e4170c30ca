//! A component's log, and the lines that explain its present state.
//!
//! A journal covers several starts of its unit. Only the newest explains a running process, and only the
//! latest that has ended explains an exit.

use super::HostLogLines;
use super::entries::{self, Entry};
use super::errors::{Weight, weigh};
use super::quote::{MAX_QUOTES, Quote, merge, most_relevant};
use crate::base::text::join;
use crate::base::time::Stamp;
use std::time::Duration;

/// A running component repeats a lasting error more often than this.
const RECENT: Duration = Duration::from_secs(75);
/// How shortly before an exit an error must have come to belong to it.
const BEFORE_EXIT: Duration = Duration::from_secs(2);
const MAX_EXIT_QUOTES: usize = 2;

/// It has no `Debug`, and its lines leave it only as [`HostLogLines`].
pub struct TimedLog {
    source: String,
    /// Oldest first.
    entries: Vec<Entry>,
}

impl TimedLog {
    /// Parses the output of `journalctl -o short-unix`. `clock` is the host's time.
    pub fn from_journal(source: &str, text: &str, clock: Stamp) -> Self {
        Self { source: source.to_owned(), entries: entries::of_journal(text, clock) }
    }

    /// Parses the file of one start of a container.
    pub fn from_container(source: &str, text: &str, clock: Stamp) -> Self {
        Self { source: source.to_owned(), entries: entries::of_container(text, clock) }
    }

    /// Returns all lines without their ages, oldest first.
    pub fn lines(&self) -> HostLogLines {
        HostLogLines::new(&self.source, &join(self.entries.iter().map(|entry| &entry.text), "\n"))
    }

    /// Quotes the last lines, whatever they are.
    pub(super) fn tail(&self) -> HostLogLines {
        let first = self.entries.len().saturating_sub(MAX_QUOTES);
        self.format(self.entries[first..].iter().map(Quote::verbatim))
    }

    /// Returns whether etcd has ended while it was reading its database, its snapshot or its write-ahead log.
    pub(super) fn shows_damaged_data(&self) -> bool {
        const SIGNS: [&str; 6] = [
            "bbolt.Open(",
            "bbolt.(*DB).freepages",
            "invalid database",
            "crc mismatch",
            "failed to recover v3 backend",
            "raft log corrupted",
        ];
        self.newest_start().iter().any(|entry| SIGNS.iter().any(|sign| entry.text.contains(sign)))
    }

    /// Returns how long nothing has been logged.
    pub fn silence(&self) -> Option<Duration> {
        self.entries.last()?.age
    }

    /// Quotes the errors that a running component keeps logging.
    pub fn current_errors(&self) -> HostLogLines {
        let recent = self.newest_start().iter().filter(|entry| entry.is_within(RECENT));
        self.format(most_relevant(merge(recent)))
    }

    /// Quotes the kubelet's errors about a static pod whose own log has had no line for `silence`.
    pub fn errors_about(&self, component: &str, silence: Option<Duration>) -> HostLogLines {
        let limit = silence.map_or(RECENT, |silence| silence.min(RECENT));
        let pod = format!("/{component}-");
        let manifest = format!("/{component}.");

        let is_about_it = |entry: &&Entry| {
            let is_named = entry.text.contains(&pod) || entry.text.contains(&manifest);
            entry.is_within(limit) && is_named && weight_of(entry) > Some(Weight::Symptom)
        };
        self.format(most_relevant(merge(self.newest_start().iter().filter(is_about_it))))
    }

    /// Quotes the errors just before the latest exit, in their order.
    pub fn exit_errors(&self) -> HostLogLines {
        let entries = self.until_latest_exit();
        let Some(exit) = entries.last() else { return HostLogLines::default() };

        let oldest = exit.age.map(|age| age + BEFORE_EXIT);
        let mut quotes = merge(entries.iter().filter(|entry| entry.age <= oldest));
        // A rejected flag can be logged as a mere warning.
        quotes.retain(|quote| {
            quote.weight >= Weight::Error || (quote.weight == Weight::Warning && quote.text.contains("flag"))
        });
        quotes.truncate(MAX_EXIT_QUOTES);
        quotes.reverse();

        // The count over all starts shows whether the component always fails in this way.
        let of_all_starts = merge(self.entries.iter());
        for quote in &mut quotes {
            if let Some(same) = of_all_starts.iter().find(|other| other.text == quote.text) {
                quote.count = same.count;
            }
        }
        self.format(quotes)
    }

    /// Iterates over the lines of each start, newest first.
    fn starts(&self) -> impl Iterator<Item = &[Entry]> {
        self.entries.chunk_by(|a, b| a.start == b.start).rev()
    }

    fn newest_start(&self) -> &[Entry] {
        self.starts().next().unwrap_or_default()
    }

    /// Returns the lines of the latest start that has failed, up to the one that shows its exit.
    fn until_latest_exit(&self) -> &[Entry] {
        let newest = self.newest_start();
        if let Some(entries) = until_exit(newest) {
            return entries;
        }

        // The newest start may not have reached the error yet.
        let previous = self.starts().nth(1).unwrap_or(newest);
        until_exit(previous).unwrap_or(previous)
    }

    fn format(&self, quotes: impl IntoIterator<Item = Quote>) -> HostLogLines {
        HostLogLines::new(&self.source, &join(quotes.into_iter().map(|quote| quote.to_line()), "\n"))
    }
}

/// Cuts a start after the process's fatal line or, without one, after systemd's report of the failure.
fn until_exit(start: &[Entry]) -> Option<&[Entry]> {
    let fatal = start.iter().rposition(|entry| weight_of(entry) == Some(Weight::Fatal));
    let reported = start.iter().position(|entry| entry.text.contains("Failed with result"));
    Some(&start[..=fatal.or(reported)?])
}

fn weight_of(entry: &Entry) -> Option<Weight> {
    weigh(&entry.text).map(|(weight, _)| weight)
}

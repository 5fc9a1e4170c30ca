//! A component's log with the age of each line, and the lines that explain its present state.

use super::HostLogLines;
use super::errors::{Weight, weigh};
use crate::base::secret::redact;
use crate::base::time::{Stamp, format_rounded};
use std::cmp::Reverse;
use std::time::Duration;

const MAX_QUOTES: usize = 3;
/// A running component repeats a lasting error more often than this.
const RECENT: Duration = Duration::from_secs(75);
/// How much older than a repeating error a rare one must be to count as over.
const SUPERSEDED_AFTER: Duration = Duration::from_secs(30);
/// How shortly before an exit an error must have come to belong to it.
const BEFORE_EXIT: Duration = Duration::from_secs(2);

struct Entry {
    /// By the host's clock. A line without a time counts as new.
    age: Option<Duration>,
    /// Counts the starts of the unit.
    start: usize,
    text: String,
}

/// Lines that differ only in their details.
struct Quote {
    weight: Weight,
    /// The newest of them.
    text: String,
    age: Option<Duration>,
    count: usize,
}

/// It has no `Debug`, and its lines leave it only as [`HostLogLines`].
pub struct TimedLog {
    source: String,
    /// Oldest first.
    entries: Vec<Entry>,
}

impl TimedLog {
    /// Parses the output of `journalctl -o short-unix`. `clock` is the host's time.
    pub fn from_journal(source: &str, text: &str, clock: Stamp) -> Self {
        let mut entries: Vec<Entry> = Vec::new();
        let mut start = 0;
        let mut is_starting = false;
        for line in text.lines().filter(|line| !line.starts_with("-- ")) {
            let header = line.split_once(": ").and_then(|(header, text)| {
                Some((header.split_once('.')?.0.parse::<i64>().ok()?, header, text))
            });
            let text = header.map_or(line, |(.., text)| text);

            // Depending on the unit's type, systemd announces a start with either line, or with both.
            let is_of_systemd = header.is_none_or(|(_, header, _)| header.ends_with("[1]"));
            if is_of_systemd && (text.starts_with("Starting ") || text.starts_with("Started ")) {
                start += usize::from(!is_starting || text.starts_with("Starting "));
                is_starting = text.starts_with("Starting ");
            }
            let age = header.map(|(seconds, ..)| clock.since(Stamp(seconds.saturating_mul(1000))));
            entries.push(Entry { age, start, text: text.to_owned() });
        }
        Self { source: source.to_owned(), entries }
    }

    /// Parses the file of one start of a container, and joins the lines that the runtime has split.
    pub fn from_container(source: &str, text: &str, clock: Stamp) -> Self {
        let mut entries = Vec::new();
        let mut joined = String::new();
        for line in text.lines() {
            let (time, tag, part) = match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
                [time, "stdout" | "stderr", tag, part] => (Stamp::parse(time), tag, part),
                _ => (None, "F", line),
            };
            joined.push_str(part);
            if tag != "P" {
                entries.push(Entry {
                    age: time.map(|time| clock.since(time)),
                    start: 0,
                    text: std::mem::take(&mut joined),
                });
            }
        }
        Self { source: source.to_owned(), entries }
    }

    /// Returns all lines without their ages, oldest first.
    pub fn lines(&self) -> HostLogLines {
        HostLogLines::new(
            &self.source,
            &crate::base::text::join(self.entries.iter().map(|entry| &entry.text), "\n"),
        )
    }

    /// Quotes the last lines, whatever they are.
    pub(super) fn tail(&self) -> HostLogLines {
        let last = &self.entries[self.entries.len().saturating_sub(MAX_QUOTES)..];
        let quote =
            |it: &Entry| Quote { weight: Weight::Symptom, text: it.text.clone(), age: it.age, count: 1 };
        self.format(&last.iter().map(quote).collect::<Vec<_>>())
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
        self.of_start(0).any(|entry| SIGNS.iter().any(|sign| entry.text.contains(sign)))
    }

    /// Returns how long nothing has been logged.
    pub fn silence(&self) -> Option<Duration> {
        self.entries.last()?.age
    }

    /// Quotes what a running component keeps complaining about.
    pub fn current_errors(&self) -> HostLogLines {
        self.rank(self.of_start(0).filter(|entry| entry.age <= Some(RECENT)))
    }

    /// Quotes what the kubelet has said about a static pod, since that pod's own log fell silent.
    pub fn errors_about(&self, component: &str, silence: Option<Duration>) -> HostLogLines {
        let limit = silence.map_or(RECENT, |silence| silence.min(RECENT));
        let names = [format!("/{component}-"), format!("/{component}.")];
        let recent = self.of_start(0).filter(|entry| entry.age <= Some(limit));
        let naming = recent.filter(|entry| names.iter().any(|name| entry.text.contains(name)));
        self.rank(
            naming.filter(|entry| weigh(&entry.text).is_some_and(|(weight, _)| weight > Weight::Symptom)),
        )
    }

    /// Quotes the last words of the latest start that has failed, in their order.
    pub fn exit_errors(&self) -> HostLogLines {
        // The newest start may not have got as far as the error yet.
        let has_ended =
            self.of_start(0).any(|entry| entry.text.contains("Failed with result") || is_fatal(entry));
        let start = usize::from(!has_ended && self.of_start(1).next().is_some());
        let entries: Vec<&Entry> = self.of_start(start).collect();
        let fatal = entries.iter().rposition(|entry| is_fatal(entry));
        let exit =
            fatal.or_else(|| entries.iter().position(|entry| entry.text.contains("Failed with result")));
        let Some(end) = exit.or(entries.len().checked_sub(1)) else { return HostLogLines::default() };

        let oldest = entries[end].age.map(|age| age + BEFORE_EXIT);
        let last_words = entries[..=end].iter().copied().filter(|entry| entry.age <= oldest);
        let mut quotes = group(last_words);
        quotes.retain(|quote| {
            quote.weight >= Weight::Error || (quote.weight == Weight::Warning && quote.text.contains("flag"))
        });
        quotes.truncate(2);
        quotes.reverse();

        let all = group(self.entries.iter());
        for quote in &mut quotes {
            quote.count =
                all.iter().find(|other| other.text == quote.text).map_or(quote.count, |other| other.count);
        }
        self.format(&quotes)
    }

    /// Iterates over the lines of the start that is `back` starts before the newest.
    fn of_start(&self, back: usize) -> impl DoubleEndedIterator<Item = &Entry> {
        let wanted = self.entries.last().and_then(|entry| entry.start.checked_sub(back));
        self.entries.iter().filter(move |entry| Some(entry.start) == wanted)
    }

    fn rank<'e>(&self, entries: impl DoubleEndedIterator<Item = &'e Entry>) -> HostLogLines {
        let mut quotes = group(entries);
        // A running process has survived its fatal line, or that was another start's.
        let has_others = quotes.iter().any(|quote| quote.weight != Weight::Fatal);
        quotes.retain(|quote| quote.weight != Weight::Fatal || !has_others);

        // Every start logs a few errors and then gets past them, unlike the one that it keeps repeating.
        let repeating = quotes.iter().filter(|quote| quote.count > 2).filter_map(|quote| quote.age).min();
        if let Some(newest) = repeating {
            quotes.retain(|quote| quote.count > 2 || quote.age <= Some(newest + SUPERSEDED_AFTER));
        }

        // A repeated warning says more than a single error.
        quotes.sort_by_key(|quote| {
            Reverse((quote.weight > Weight::Symptom, quote.count > 1, quote.weight, quote.count))
        });
        let causes = quotes.iter().filter(|quote| quote.weight > Weight::Symptom).count();
        quotes.truncate((causes + 1).min(MAX_QUOTES));
        self.format(&quotes)
    }

    fn format(&self, quotes: &[Quote]) -> HostLogLines {
        let mut text = String::new();
        for quote in quotes {
            let age = quote.age.map(|age| format!("{} ago", format_rounded(age)));
            let count = (quote.count > 1).then(|| format!("{} times", quote.count));
            let label = crate::base::text::join(age.iter().chain(&count), ", ");
            let separator = if label.is_empty() { "" } else { ": " };
            // Redaction comes first, because a secret that is cut in two is not recognized.
            let message = super::lines::shorten(&redact(&quote.text).replace('\n', " "), 100, 200);
            text += &format!("{label}{separator}{message}\n");
        }
        HostLogLines::new(&self.source, &text)
    }
}

fn is_fatal(entry: &Entry) -> bool {
    weigh(&entry.text).is_some_and(|(weight, _)| weight == Weight::Fatal)
}

/// Merges the lines that start or end alike, apart from their numbers. The newest comes first.
fn group<'e>(entries: impl DoubleEndedIterator<Item = &'e Entry>) -> Vec<Quote> {
    const HEAD: usize = 48;
    const TAIL: usize = 20;

    let mut quotes: Vec<(Vec<u8>, Quote)> = Vec::new();
    for entry in entries.rev() {
        let Some((weight, text)) = weigh(&entry.text) else { continue };
        let letters: Vec<u8> = text.bytes().filter(u8::is_ascii_alphabetic).collect();
        let is_alike = |other: &[u8]| {
            other.iter().take(HEAD).eq(letters.iter().take(HEAD))
                || other.iter().rev().take(TAIL).eq(letters.iter().rev().take(TAIL))
        };
        match quotes.iter_mut().find(|(other, quote)| quote.weight == weight && is_alike(other)) {
            Some((_, quote)) => quote.count += 1,
            None => quotes.push((letters, Quote { weight, text, age: entry.age, count: 1 })),
        }
    }
    quotes.into_iter().map(|(_, quote)| quote).collect()
}

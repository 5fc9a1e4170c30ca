//! Parses the journal of a unit and the log file of a container into entries.

use crate::base::time::Stamp;
use std::time::Duration;

/// One line of a log. It has no `Debug`, because the text can contain a secret.
pub(super) struct Entry {
    /// By the host's clock.
    pub age: Option<Duration>,
    /// How many starts of the unit the log shows up to this line.
    pub start: usize,
    pub text: String,
}

impl Entry {
    /// A line without a time counts as new.
    pub fn is_within(&self, limit: Duration) -> bool {
        self.age.is_none_or(|age| age <= limit)
    }
}

/// A line of the form `SECONDS.MICROS HOST PROGRAM[PID]: TEXT`.
struct JournalLine<'a> {
    at: Option<Stamp>,
    may_be_of_systemd: bool,
    text: &'a str,
}

impl<'a> JournalLine<'a> {
    fn parse(line: &'a str) -> Self {
        if let Some((header, text)) = line.split_once(": ")
            && let Some((seconds, _)) = header.split_once('.')
            && let Ok(seconds) = seconds.parse::<i64>()
        {
            let at = Some(Stamp(seconds.saturating_mul(1000)));
            return Self { at, may_be_of_systemd: header.ends_with("[1]"), text };
        }
        Self { at: None, may_be_of_systemd: true, text: line }
    }
}

/// Parses the output of `journalctl -o short-unix`. `clock` is the host's time.
pub(super) fn of_journal(text: &str, clock: Stamp) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut start = 0;
    let mut awaits_started = false;

    for line in text.lines().filter(|line| !line.starts_with("-- ")).map(JournalLine::parse) {
        // Depending on the unit's type, systemd announces a start with either line, or with both.
        if line.may_be_of_systemd && line.text.starts_with("Starting ") {
            start += 1;
            awaits_started = true;
        } else if line.may_be_of_systemd && line.text.starts_with("Started ") {
            if !awaits_started {
                start += 1;
            }
            awaits_started = false;
        }

        entries.push(Entry { age: line.at.map(|at| clock.since(at)), start, text: line.text.to_owned() });
    }
    entries
}

/// Parses lines of the form `TIME STREAM TAG TEXT`. The runtime splits a long line, and tags all parts but
/// the last with `P`.
pub(super) fn of_container(text: &str, clock: Stamp) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut joined = String::new();

    for line in text.lines() {
        let fields: Vec<&str> = line.splitn(4, ' ').collect();
        let (at, is_partial, part) = match fields[..] {
            [time, "stdout" | "stderr", tag, part] => (Stamp::parse(time), tag == "P", part),
            _ => (None, false, line),
        };

        joined.push_str(part);
        if !is_partial {
            entries.push(Entry {
                age: at.map(|at| clock.since(at)),
                start: 0,
                text: std::mem::take(&mut joined),
            });
        }
    }
    entries
}

//! Merges the similar errors of a log into quotes, and selects those that explain the most.

use super::entries::Entry;
use super::errors::{Weight, weigh};
use super::lines::shorten;
use crate::base::secret::redact;
use crate::base::time::format_rounded;
use std::cmp::Reverse;
use std::time::Duration;

pub(super) const MAX_QUOTES: usize = 3;
/// How much older than a repeating error a rare one must be to count as over.
const SUPERSEDED_AFTER: Duration = Duration::from_secs(30);
/// Two lines are alike if this many letters are equal at their start, or at their end.
const ALIKE_HEAD: usize = 48;
const ALIKE_TAIL: usize = 20;

/// Lines that differ only in their details.
pub(super) struct Quote {
    pub weight: Weight,
    /// The newest of them.
    pub text: String,
    pub age: Option<Duration>,
    pub count: usize,
}

impl Quote {
    /// Quotes a line that need not be an error.
    pub fn verbatim(entry: &Entry) -> Self {
        Self { weight: Weight::Symptom, text: entry.text.clone(), age: entry.age, count: 1 }
    }

    fn may_be_cause(&self) -> bool {
        self.weight > Weight::Symptom
    }

    fn keeps_repeating(&self) -> bool {
        self.count > 2
    }

    /// Compares only letters, because times, ports and counters vary.
    fn is_like(&self, text: &str) -> bool {
        fn letters(text: &str) -> impl DoubleEndedIterator<Item = u8> {
            text.bytes().filter(u8::is_ascii_alphabetic)
        }

        letters(&self.text).take(ALIKE_HEAD).eq(letters(text).take(ALIKE_HEAD))
            || letters(&self.text).rev().take(ALIKE_TAIL).eq(letters(text).rev().take(ALIKE_TAIL))
    }

    /// Returns a line such as `4s ago, 3 times: MESSAGE`.
    pub fn to_line(&self) -> String {
        let mut labels = Vec::new();
        if let Some(age) = self.age {
            labels.push(format!("{} ago", format_rounded(age)));
        }
        if self.count > 1 {
            labels.push(format!("{} times", self.count));
        }

        // Redaction comes first, because a secret that is cut in two is not recognized.
        let redacted = redact(&self.text).replace('\n', " ");
        let separator = if labels.is_empty() { "" } else { ": " };
        format!("{}{separator}{}", labels.join(", "), shorten(&redacted, 100, 200))
    }
}

/// Merges the recognized lines that are alike. The newest comes first.
pub(super) fn merge<'e>(entries: impl DoubleEndedIterator<Item = &'e Entry>) -> Vec<Quote> {
    let mut quotes: Vec<Quote> = Vec::new();
    for entry in entries.rev() {
        let Some((weight, text)) = weigh(&entry.text) else { continue };
        match quotes.iter_mut().find(|quote| quote.weight == weight && quote.is_like(&text)) {
            Some(quote) => quote.count += 1,
            None => quotes.push(Quote { weight, text, age: entry.age, count: 1 }),
        }
    }
    quotes
}

/// Selects the likely causes among the errors of a running process, and at most one symptom.
pub(super) fn most_relevant(mut quotes: Vec<Quote>) -> Vec<Quote> {
    // The process has survived its fatal line, or that was another start's.
    if quotes.iter().any(|quote| quote.weight != Weight::Fatal) {
        quotes.retain(|quote| quote.weight != Weight::Fatal);
    }

    // Every start logs a few errors and then gets past them, unlike the one that it keeps repeating.
    let repeating = quotes.iter().filter(|quote| quote.keeps_repeating());
    if let Some(newest) = repeating.filter_map(|quote| quote.age).min() {
        let limit = newest + SUPERSEDED_AFTER;
        quotes.retain(|quote| quote.keeps_repeating() || quote.age.is_none_or(|age| age <= limit));
    }

    // A repeated warning explains more than a single error.
    quotes.sort_by_key(|quote| Reverse((quote.may_be_cause(), quote.count > 1, quote.weight, quote.count)));
    let causes = quotes.iter().filter(|quote| quote.may_be_cause()).count();
    quotes.truncate((causes + 1).min(MAX_QUOTES));
    quotes
}

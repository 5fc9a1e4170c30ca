//! Parses and applies row filters.
//!
//! All terms must match. `word` is a substring or a regular expression, `!word` negates a term, `^pattern$`
//! matches a whole word, and `column:value` matches a named column.
//!
//! For rows that have labels, a term can also be a label selector such as `app=web,zone in (a,b)`, and a word
//! also matches a label with exactly that key. Everything after `-l` is one selector, exactly as for kubectl.

use pitstop_domain::Labels;
use pitstop_domain::base::selector::{self, Selector};
use regex::{Regex, RegexBuilder};

/// A parsed row filter. The default matches every row.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    terms: Vec<Term>,
    /// The label selectors. An invalid one holds its error and matches nothing.
    selectors: Vec<Result<Selector, String>>,
}

#[derive(Debug, Clone)]
struct Term {
    negated: bool,
    key: Option<String>,
    matcher: Matcher,
    /// The term as typed, without `!`, for comparing with label keys.
    word: String,
}

#[derive(Debug, Clone)]
enum Matcher {
    Word(String),
    Pattern(Regex),
}

fn is_pattern(word: &str) -> bool {
    word.contains(['^', '$', '*', '+', '?', '|', '[', '{', '\\'])
}

impl Matcher {
    /// Parses a term as a regular expression if it has an operator or a dot and is valid, and as a literal
    /// otherwise.
    fn parse(word: &str) -> Self {
        let pattern = (is_pattern(word) || word.contains('.'))
            .then(|| RegexBuilder::new(word).case_insensitive(true).build().ok())
            .flatten();
        pattern.map_or_else(|| Self::Word(word.to_lowercase()), Self::Pattern)
    }

    /// Returns whether the lowercase `text` contains the literal, or has a word that matches the pattern.
    fn matches_text(&self, text: &str) -> bool {
        match self {
            Self::Word(word) => text.contains(word),
            // A version such as `v1.33+k3s1` does not match itself as a pattern.
            Self::Pattern(pattern) => {
                pattern.is_match(text)
                    || text.contains(pattern.as_str())
                    || text.split_whitespace().any(|word| pattern.is_match(word))
            }
        }
    }

    fn matches_value(&self, value: &str) -> bool {
        match self {
            Self::Word(word) => value.to_lowercase() == *word,
            Self::Pattern(pattern) => {
                value.eq_ignore_ascii_case(pattern.as_str())
                    || is_pattern(pattern.as_str()) && pattern.is_match(value)
            }
        }
    }
}

impl Term {
    /// Parses a term, or returns `None` if it has no word yet.
    fn parse(raw: &str, keys: &[&str]) -> Option<Self> {
        let (negated, raw) = raw.strip_prefix('!').map_or((false, raw), |rest| (true, rest));
        let (key, word) = match raw.split_once(':') {
            Some((key, word)) if keys.contains(&key) => (Some(key.to_owned()), word),
            _ => (None, raw),
        };
        (!word.is_empty()).then(|| Self {
            negated,
            key,
            matcher: Matcher::parse(word),
            word: word.to_owned(),
        })
    }
}

/// Splits `text` at spaces, except for those inside a selector such as `zone in (a, b), tier != db`.
fn split_terms(text: &str) -> Vec<String> {
    let mut terms: Vec<String> = Vec::new();
    let mut words = text.split_whitespace().peekable();
    while let Some(word) = words.next() {
        let is_set_operator = match word.split_once('(') {
            Some((operator, _)) => matches!(operator, "in" | "notin"),
            None => matches!(word, "in" | "notin") && words.peek().is_some_and(|next| next.starts_with('(')),
        };
        let continues = |last: &&mut String| {
            is_set_operator
                || word.starts_with(['=', ',', '('])
                || word.starts_with("!=")
                || last.ends_with(['=', ','])
                || last.matches('(').count() > last.matches(')').count()
        };

        match terms.last_mut().filter(continues) {
            Some(last) => last.extend([" ", word]),
            None => terms.push(word.to_owned()),
        }
    }
    terms
}

impl Filter {
    /// Parses a filter. `keys` lists the column names that may precede a colon; any other colon is part of
    /// the word.
    pub fn parse(text: &str, keys: &[&str]) -> Self {
        let terms = text.split_whitespace().filter_map(|raw| Term::parse(raw, keys));
        Self { terms: terms.collect(), selectors: Vec::new() }
    }

    /// Parses a filter like [`Filter::parse`], for rows that have labels.
    pub fn parse_with_selectors(text: &str, keys: &[&str]) -> Self {
        let padded = format!(" {text}");
        let (text, explicit) =
            padded.split_once(" -l ").map_or((text, None), |(text, rest)| (text, Some(rest)));
        let mut filter =
            Self { terms: Vec::new(), selectors: explicit.map(selector::parse).into_iter().collect() };
        for raw in split_terms(text) {
            let Some(term) = Term::parse(&raw, keys) else { continue };
            if term.key.is_none() && !is_pattern(&term.word) && raw.contains(['=', ',', ' ', '<', '>']) {
                filter.selectors.push(selector::parse(&raw));
            } else {
                filter.terms.push(term);
            }
        }
        filter
    }

    pub fn is_empty(&self) -> bool {
        self.terms.is_empty() && self.selectors.is_empty()
    }

    /// Returns a message about the first invalid label selector, if any.
    pub fn error(&self) -> Option<String> {
        let error = self.selectors.iter().find_map(|selector| selector.as_ref().err())?;
        Some(format!("Invalid label selector: {error}"))
    }

    /// Returns whether a row without labels matches. `text` provides the text to search for plain terms, and
    /// `column_values` the values of a named column. Matching ignores case.
    pub fn matches(
        &self,
        text: impl FnOnce() -> String,
        column_values: impl Fn(&str) -> Vec<String>,
    ) -> bool {
        self.is_empty() || {
            let text = text().to_lowercase();
            self.matches_row(|| text.as_str(), column_values, None)
        }
    }

    /// Returns whether a row matches, like [`Filter::matches`]. `text` must be lowercase. Labels are
    /// case-sensitive.
    pub fn matches_row<'t>(
        &self,
        text: impl Fn() -> &'t str,
        column_values: impl Fn(&str) -> Vec<String>,
        labels: Option<&Labels>,
    ) -> bool {
        let is_selected = |selector: &Result<Selector, String>| {
            selector.as_ref().ok().zip(labels).is_some_and(|(selector, labels)| selector.matches(labels))
        };
        self.selectors.iter().all(is_selected)
            && self.terms.iter().all(|term| {
                let found = match &term.key {
                    None if labels.is_some_and(|labels| labels.contains_key(&term.word)) => true,
                    None => term.matcher.matches_text(text()),
                    Some(key) => column_values(key).iter().any(|value| term.matcher.matches_value(value)),
                };
                found != term.negated
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_match(filter: &str, text: &str) -> bool {
        Filter::parse(filter, &["node"]).matches(
            || text.to_owned(),
            |key| if key == "node" { vec!["CP-1".to_owned()] } else { Vec::new() },
        )
    }

    #[test]
    fn requires_all_terms_and_honors_negation() {
        assert!(is_match("", "x") && is_match("WORK 1", "worker-1") && !is_match("work 2", "worker-1"));
        assert!(is_match("!drain", "cordon") && !is_match("!cord", "cordon"));
    }

    #[test]
    fn matches_pattern_against_each_word() {
        assert!(is_match("^worker-1$", "worker-1 Ready") && !is_match("^worker-1$", "worker-10 Ready"));
        assert!(is_match("^worker-1[0-9]$", "worker-10 Ready") && is_match("!^CP", "worker-1"));
        assert!(!is_match("^worker-[", "worker-1"), "an incomplete pattern matches nothing");
    }

    #[test]
    fn column_term_matches_whole_value() {
        assert!(is_match("node:cp-1", "") && !is_match("node:cp", "") && is_match("!node:cp-2", ""));
        assert!(is_match("node:^cp", "") && !is_match("node:^worker", ""));
        assert!(is_match("team:web", "team:web/pdb"), "an unknown key is plain text");
        assert!(is_match("node:", "anything"), "a key without a value is being typed");
    }
}

//! Parses and applies row filters.
//!
//! All terms must match. `word` matches a substring, `!word` negates a term, `^pattern$` matches a whole word, and
//! `column:value` matches a named column.

use regex::{Regex, RegexBuilder};

/// A parsed row filter. The default matches every row.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    terms: Vec<Term>,
}

#[derive(Debug, Clone)]
struct Term {
    negated: bool,
    key: Option<String>,
    matcher: Matcher,
}

#[derive(Debug, Clone)]
enum Matcher {
    Word(String),
    Pattern(Regex),
}

impl Matcher {
    /// Parses a term as a regular expression if it starts with `^` or ends with `$` and is valid, and as a literal
    /// otherwise.
    fn parse(word: &str) -> Self {
        let pattern = (word.starts_with('^') || word.ends_with('$'))
            .then(|| RegexBuilder::new(word).case_insensitive(true).build().ok())
            .flatten();
        pattern.map_or_else(|| Self::Word(word.to_lowercase()), Self::Pattern)
    }

    /// Returns whether `text` contains the literal, or has a word that matches the pattern.
    fn matches_text(&self, text: &str) -> bool {
        match self {
            Self::Word(word) => text.to_lowercase().contains(word),
            Self::Pattern(pattern) => text.split_whitespace().any(|word| pattern.is_match(word)),
        }
    }

    fn matches_value(&self, value: &str) -> bool {
        match self {
            Self::Word(word) => value.to_lowercase() == *word,
            Self::Pattern(pattern) => pattern.is_match(value),
        }
    }
}

impl Filter {
    /// Parses a filter. `keys` lists the column names that may precede a colon; any other colon is part of the word.
    pub fn parse(text: &str, keys: &[&str]) -> Self {
        let terms = text.split_whitespace().filter_map(|raw| {
            let (negated, raw) = raw.strip_prefix('!').map_or((false, raw), |rest| (true, rest));
            let (key, word) = match raw.split_once(':') {
                Some((key, word)) if keys.contains(&key) => (Some(key.to_owned()), word),
                _ => (None, raw),
            };
            (!word.is_empty()).then(|| Term { negated, key, matcher: Matcher::parse(word) })
        });
        Self { terms: terms.collect() }
    }

    pub fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    /// Returns whether a row matches. `text` provides the text to search for plain terms, and `column_values` the
    /// values of a named column. Matching ignores case.
    pub fn matches(
        &self,
        text: impl FnOnce() -> String,
        column_values: impl Fn(&str) -> Vec<String>,
    ) -> bool {
        if self.terms.is_empty() {
            return true;
        }
        let text = text();
        self.terms.iter().all(|term| {
            let found = match &term.key {
                None => term.matcher.matches_text(&text),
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
        assert!(!is_match("^worker-[", "worker-1"), "half a pattern is a word that nothing has");
    }

    #[test]
    fn column_term_matches_whole_value() {
        assert!(is_match("node:cp-1", "") && !is_match("node:cp", "") && is_match("!node:cp-2", ""));
        assert!(is_match("node:^cp", "") && !is_match("node:^worker", ""));
        assert!(is_match("team:web", "team:web/pdb"), "an unknown key is an ordinary word");
        assert!(is_match("node:", "anything"), "a key without a value is being typed");
    }
}

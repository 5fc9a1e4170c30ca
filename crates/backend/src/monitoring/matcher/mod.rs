//! Label matchers in Alertmanager's notation, such as `severity=~"critical|page",namespace!="dev"`.

mod mistakes;
mod syntax;

pub(super) use syntax::{Term, parse_terms};

use regex::{Regex, RegexBuilder};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;

const MAX_QUOTED_CHARS: usize = 200;

/// The labels of an alert or a time series. Values are not sanitized.
pub type Labels = BTreeMap<String, String>;

/// A list of matchers that must all match.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub struct Matchers {
    text: String,
    all: Vec<Matcher>,
}

#[derive(Debug, Clone)]
struct Matcher {
    term: Term,
    /// Matches the whole value. `None` if the value is plain text.
    pattern: Option<Regex>,
}

impl Matcher {
    fn compile(term: &Term, max_memory: usize) -> Result<Self, String> {
        let build = |pattern: &str| {
            RegexBuilder::new(pattern).size_limit(max_memory).build().map_err(|error| match error {
                regex::Error::CompiledTooBig(_) => "the regular expression is too complex",
                _ => "invalid regular expression",
            })
        };
        // The pattern must be valid on its own, or a parenthesis in it could escape the anchors.
        let anchored = || build(&term.value).and_then(|_| build(&format!("^(?s:{})$", term.value)));
        Ok(Self { term: term.clone(), pattern: term.is_regex.then(anchored).transpose()? })
    }

    /// Returns `None` if the label is absent.
    fn test(&self, labels: &Labels) -> Option<bool> {
        labels.get(&self.term.label).map(|value| self.accepts(value))
    }

    fn accepts(&self, value: &str) -> bool {
        let is_match =
            self.pattern.as_ref().map_or(self.term.value == value, |pattern| pattern.is_match(value));
        is_match != self.term.is_negated
    }

    /// Returns the only value that this matcher accepts, if it is a plain comparison.
    fn only_value(&self) -> Option<&str> {
        (!self.term.is_regex && !self.term.is_negated).then_some(&self.term.value)
    }

    /// Returns whether this matcher accepts any value that is not empty.
    fn is_wildcard(&self) -> bool {
        match (self.term.is_regex, self.term.is_negated) {
            (true, false) => matches!(self.term.value.trim_matches(['^', '(', ')', '$']), ".*" | ".+"),
            (_, true) => self.term.value.is_empty(),
            (false, false) => false,
        }
    }

    /// Returns whether every alert matches. Each has a name.
    fn is_always_true(&self) -> bool {
        self.is_wildcard() && (self.term.label == "alertname" || self.accepts(""))
    }
}

/// Builds the message for a matcher list that is refused.
pub(super) fn describe_invalid(text: &str, reason: &str) -> String {
    format!("invalid matcher {:?}: {reason}", text.chars().take(MAX_QUOTED_CHARS).collect::<String>())
}

impl Matchers {
    /// The default limit for the compiled size of the regular expressions in one list.
    pub const MAX_MEMORY: usize = 10 << 20;

    /// Parses a list whose regular expressions compile to at most `max_memory` bytes together.
    pub fn parse(text: &str, max_memory: usize) -> Result<Self, String> {
        let parsed = parse_terms(text, &[]).and_then(|terms| Self::compile(text, &terms, max_memory));
        parsed.map_err(|reason| describe_invalid(text, &reason))
    }

    /// Fails if a regular expression is invalid, or if the matchers contradict each other.
    pub(super) fn compile(text: &str, terms: &[Term], max_memory: usize) -> Result<Self, String> {
        let share = max_memory / terms.iter().filter(|term| term.is_regex).count().max(1);
        let all = terms.iter().map(|term| Matcher::compile(term, share)).collect::<Result<Vec<_>, _>>()?;
        for matcher in &all {
            let Some(value) = matcher.only_value() else { continue };
            let mut same_label = all.iter().filter(|other| other.term.label == matcher.term.label);
            if let Some(other) = same_label.find(|other| !other.accepts(value)) {
                let first = &matcher.term;
                let second = &other.term;
                return Err(format!("{first} and {second} never match together; use one entry for each"));
            }
        }
        Ok(Self { text: text.trim().to_owned(), all })
    }

    /// Returns whether `labels` match. An absent label has the empty value.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.all.iter().all(|matcher| matcher.test(labels).unwrap_or_else(|| matcher.accepts("")))
    }

    /// Returns whether some set of labels that includes `known` can match.
    pub(super) fn may_match(&self, known: &Labels) -> bool {
        self.all.iter().all(|matcher| matcher.test(known) != Some(false))
    }

    /// Returns whether every set of labels that includes `known` matches.
    pub(super) fn must_match(&self, known: &Labels) -> bool {
        self.all.iter().all(|matcher| matcher.test(known) == Some(true))
    }

    /// Returns whether these matchers evidently match every alert that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        let is_implied = |own: &Matcher| {
            let mut same_label = other.all.iter().filter(|theirs| theirs.term.label == own.term.label);
            same_label.any(|theirs| {
                theirs.term == own.term || theirs.only_value().is_some_and(|value| own.accepts(value))
            })
        };
        self.all.iter().all(|own| own.is_always_true() || is_implied(own))
    }

    /// Returns whether at least one matcher requires particular values of its label.
    pub(super) fn is_selective(&self) -> bool {
        self.all
            .iter()
            .any(|matcher| !matcher.term.is_negated && !matcher.is_wildcard() && !matcher.accepts(""))
    }
}

impl TryFrom<String> for Matchers {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text, Self::MAX_MEMORY)
    }
}

impl PartialEq for Matchers {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Matchers {}

impl fmt::Display for Matchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_as_alertmanager_does() {
        let labels = [("severity", "critical"), ("instance", "10.0.0.11"), ("note", "a,\"b\"")];
        let labels: Labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        for (text, expected) in [
            ("severity=critical", true),
            (r#"{ severity = "critical", team != "db", }"#, true),
            (r#"severity="critical",team="db""#, false),
            (r#"severity=~"crit|warning""#, false),
            (r#"severity!~"info|warning""#, true),
            (r#"instance=~"10\.0\.0\.1""#, false),
            (r#"instance=~"10\\.0\\.0\\.1+""#, true),
            (r#"instance="10.0.0.1.""#, false),
            (r#"note="a,\"b\"""#, true),
            (r#"team="""#, true),
        ] {
            assert_eq!(Matchers::try_from(text.to_owned()).unwrap().matches(&labels), expected, "{text}");
        }
    }

    #[test]
    fn rejects_malformed_matchers() {
        for text in ["", "{}", "critical", "a==b", "a='b'", "a=\"b", "a=\"b\" c=\"d\"", "a=~\"b)|(c\"", "=b"]
        {
            assert!(Matchers::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}

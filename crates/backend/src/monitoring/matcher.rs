//! Label matchers in Alertmanager's notation, such as `severity=~"critical|page",namespace!="dev"`.

use regex::Regex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The labels of an alert or a time series. Values are not sanitized.
pub type Labels = BTreeMap<String, String>;

/// A list of matchers that must all match.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Matchers {
    text: String,
    all: Vec<Matcher>,
}

#[derive(Debug, Clone)]
struct Matcher {
    label: String,
    /// Matches the whole value.
    pattern: Regex,
    is_negated: bool,
}

impl Matcher {
    /// Returns `None` if the label is absent.
    fn test(&self, labels: &Labels) -> Option<bool> {
        labels.get(&self.label).map(|value| self.accepts(value))
    }

    fn accepts(&self, value: &str) -> bool {
        self.pattern.is_match(value) != self.is_negated
    }

    /// Parses the matcher at the start of `text` and returns it with the remaining text.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        let end = text.find(|ch: char| !ch.is_ascii_alphanumeric() && ch != '_').unwrap_or(text.len());
        let (label, rest) = text.split_at(end);
        let strip = |operator| Some((operator, rest.trim_start().strip_prefix(operator)?));
        let found = ["=~", "!~", "!=", "="].into_iter().find_map(strip).filter(|_| !label.is_empty());
        let (operator, rest) = found.ok_or("expected a label followed by =, !=, =~ or !~")?;
        let (value, rest) = parse_value(rest.trim_start())?;
        let pattern = if operator.ends_with('~') { value } else { regex::escape(&value) };
        // The pattern must be valid on its own, or a parenthesis in it could escape the anchors.
        let pattern = Regex::new(&pattern).and_then(|_| Regex::new(&format!("^(?s:{pattern})$")));
        let pattern = pattern.map_err(|_| "invalid regular expression")?;
        Ok((Self { label: label.to_owned(), pattern, is_negated: operator.starts_with('!') }, rest))
    }
}

/// Parses a double-quoted value, or a bare one up to the next comma.
fn parse_value(text: &str) -> Result<(String, &str), String> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_at(text.find(',').unwrap_or(text.len()));
        let value = value.trim();
        // A stray quote or operator would produce a matcher that never matches.
        if value.is_empty() || value.contains(['"', '\'', '`', '=', ' ']) {
            return Err("put the value in double quotes".to_owned());
        }
        return Ok((value.to_owned(), rest));
    };
    let (mut value, mut chars) = (String::new(), quoted.chars());
    while let Some(ch) = chars.next() {
        match ch {
            '"' => return Ok((value, chars.as_str())),
            '\\' => match chars.next() {
                Some('n') => value.push('\n'),
                Some(escaped @ ('"' | '\\')) => value.push(escaped),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            _ => value.push(ch),
        }
    }
    Err("missing closing quote".to_owned())
}

impl Matchers {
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
}

impl TryFrom<String> for Matchers {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid =
            |reason: &str| format!("invalid matcher {text:?}: {reason}, as in 'severity=\"critical\"'");
        let trimmed = text.trim();
        let mut rest = trimmed.strip_prefix('{').and_then(|inner| inner.strip_suffix('}')).unwrap_or(trimmed);
        let mut all = Vec::new();
        while all.is_empty() || !rest.trim().is_empty() {
            let (matcher, after) = Matcher::parse(rest.trim_start()).map_err(|reason| invalid(&reason))?;
            all.push(matcher);
            rest = match after.trim_start() {
                "" => "",
                after => after.strip_prefix(',').ok_or_else(|| invalid("separate matchers with commas"))?,
            };
        }
        Ok(Self { text: trimmed.to_owned(), all })
    }
}

impl From<Matchers> for String {
    fn from(matchers: Matchers) -> Self {
        matchers.text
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

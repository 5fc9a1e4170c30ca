//! Parses selectors such as `app=web,tier!=db,zone in (a,b),!legacy`, following the grammar of apimachinery's
//! `labels.Parse`.
//!
//! Keys and values are validated against the label syntax. No label can have an invalid value, so a negated requirement
//! with one would match every object. For example, `pool!='gpu'` would select the gpu nodes too.

use super::{Requirement, Selector, SelectorOperator};

/// Parses a selector. An empty string matches everything. Returns a message for the user if the syntax is invalid.
pub fn parse(text: &str) -> Result<Selector, String> {
    let mut tokens = SelectorTokens { words: split(text), at: 0 };
    let mut selector = Selector::default();
    if tokens.peek().is_empty() {
        return Ok(selector);
    }
    loop {
        selector.expressions.push(requirement(&mut tokens)?);
        match tokens.next() {
            "" => return Ok(selector),
            "," => {}
            other => return Err(format!("{} stands where a comma or the end is expected", shown(other))),
        }
    }
}

/// A cursor over the tokens of a selector. It yields `""` at the end of the input.
struct SelectorTokens<'a> {
    words: Vec<&'a str>,
    at: usize,
}

impl<'a> SelectorTokens<'a> {
    fn peek(&self) -> &'a str {
        self.words.get(self.at).copied().unwrap_or_default()
    }

    fn next(&mut self) -> &'a str {
        let word = self.peek();
        self.at += 1;
        word
    }
}

fn is_sign(letter: char) -> bool {
    "=!(),<>".contains(letter)
}

fn is_space(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\r' | '\n')
}

fn split(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = text.trim_start_matches(is_space);
    while let Some(first) = rest.chars().next() {
        let length = if rest.starts_with("==") || rest.starts_with("!=") {
            2
        } else if is_sign(first) {
            1
        } else {
            rest.find(|letter| is_sign(letter) || is_space(letter)).unwrap_or(rest.len())
        };
        let (word, after) = rest.split_at(length);
        words.push(word);
        rest = after.trim_start_matches(is_space);
    }
    words
}

fn requirement(tokens: &mut SelectorTokens) -> Result<Requirement, String> {
    let is_negated = tokens.peek() == "!";
    if is_negated {
        tokens.next();
    }
    let key = tokens.next();
    if key.is_empty() || key.starts_with(is_sign) {
        return Err(format!("{} stands where a label's key is expected", shown(key)));
    }
    check_key(key)?;
    let need = |operator, values| Requirement { key: key.to_owned(), operator, values };
    if is_negated {
        return Ok(need(SelectorOperator::DoesNotExist, Vec::new()));
    }
    if matches!(tokens.peek(), "" | ",") {
        return Ok(need(SelectorOperator::Exists, Vec::new()));
    }
    let (operator, values) = match tokens.next() {
        "in" => (SelectorOperator::In, set(tokens)?),
        "notin" => (SelectorOperator::NotIn, set(tokens)?),
        "=" | "==" => (SelectorOperator::In, vec![value(tokens)?]),
        "!=" => (SelectorOperator::NotIn, vec![value(tokens)?]),
        ">" => (SelectorOperator::Gt, vec![number(tokens)?]),
        "<" => (SelectorOperator::Lt, vec![number(tokens)?]),
        other => {
            return Err(format!(
                "{} follows the key {key}, where one of =, !=, in, notin is expected",
                shown(other)
            ));
        }
    };
    Ok(need(operator, values))
}

/// Parses one value. A missing value is the empty string.
fn value(tokens: &mut SelectorTokens) -> Result<String, String> {
    if matches!(tokens.peek(), "" | ",") {
        return Ok(String::new());
    }
    let word = tokens.next();
    if word.starts_with(is_sign) {
        return Err(format!("{} stands where a value is expected", shown(word)));
    }
    check_value(word)?;
    Ok(word.to_owned())
}

fn number(tokens: &mut SelectorTokens) -> Result<String, String> {
    let word = value(tokens)?;
    match word.parse::<i64>() {
        Ok(_) => Ok(word),
        Err(_) => Err(format!("{} stands where a whole number is expected", shown(&word))),
    }
}

/// Parses a set such as `(a, b)`. A missing element is the empty string.
fn set(tokens: &mut SelectorTokens) -> Result<Vec<String>, String> {
    if tokens.next() != "(" {
        return Err("the values after in and notin stand in parentheses: zone in (a,b)".to_owned());
    }
    let mut values = Vec::new();
    loop {
        values.push(if tokens.peek() == ")" { String::new() } else { value(tokens)? });
        match tokens.next() {
            "," => {}
            ")" => return Ok(values),
            "" => return Err("a closing parenthesis is missing".to_owned()),
            other => {
                return Err(format!(
                    "{} stands where a comma or a closing parenthesis is expected",
                    shown(other)
                ));
            }
        }
    }
}

/// Returns whether `text` has at most 63 letters, digits, `-`, `_` and `.`, and starts and ends with a letter or digit.
fn is_name(text: &str) -> bool {
    let is_end = |letter: Option<char>| letter.is_some_and(|letter| letter.is_ascii_alphanumeric());
    text.len() <= 63
        && is_end(text.chars().next())
        && is_end(text.chars().last())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
}

fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .chars()
                .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

fn check_key(key: &str) -> Result<(), String> {
    let is_right = match key.split_once('/') {
        Some((domain, name)) => is_domain(domain) && is_name(name),
        None => is_name(key),
    };
    if is_right { Ok(()) } else { Err(format!("{} cannot be the key of a label{}", shown(key), advice(key))) }
}

fn check_value(value: &str) -> Result<(), String> {
    if value.is_empty() || is_name(value) {
        return Ok(());
    }
    Err(format!("{} cannot be the value of a label{}", shown(value), advice(value)))
}

fn advice(word: &str) -> &'static str {
    if word.contains(['\'', '"', '`', '‘', '’', '“', '”']) {
        ": leave out the quotes"
    } else if word.contains(['&', '|']) {
        ": conditions are joined by a comma, and several values stand in a set, as zone in (a,b)"
    } else if word.contains(['*', '?']) {
        ": there are no wildcards"
    } else {
        ": it has at most 63 letters, digits, '-', '_' and '.', and a letter or digit at both ends"
    }
}

fn shown(word: &str) -> String {
    if word.is_empty() { "the end".to_owned() } else { format!("\"{word}\"") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn typed_selectors_are_read_as_kubectl_reads_them() {
        let labels =
            [("app", "web"), ("zone", "b"), ("cores", "8"), ("example.com/pool", "gpu"), ("empty", "")];
        let labels: BTreeMap<String, String> =
            labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        for (text, matches) in [
            ("", true),
            ("  ", true),
            ("app=web", true),
            ("app==web,zone=b", true),
            (" app = web , zone = b ", true),
            ("app=web,zone=a", false),
            ("app!=web", false),
            ("tier!=db", true),
            ("zone in (a, b),app", true),
            ("zone notin (a,b)", false),
            ("zone in (a,,c)", false),
            ("empty in (,a)", true),
            ("empty in (a,)", true),
            ("!legacy", true),
            ("! legacy", true),
            ("!app", false),
            ("app=", false),
            ("empty=,app", true),
            ("cores>4", true),
            ("cores<8", false),
            ("in in (in)", false),
            ("empty in ()", true),
            ("example.com/pool!=gpu", false),
        ] {
            assert_eq!(parse(text).map(|selector| selector.matches(&labels)), Ok(matches), "{text}");
        }
    }

    #[test]
    fn what_no_label_can_be_is_refused_with_its_cause() {
        for (text, words) in [
            ("example.com/pool!='gpu',!control-plane", "leave out the quotes"),
            ("a notin (\"b\")", "leave out the quotes"),
            ("a!=“b”", "leave out the quotes"),
            ("a!=b c!=d", "\"c\" stands where a comma or the end is expected"),
            ("a!=b && c=d", "\"&&\" stands where a comma"),
            ("a!=b&&c=d", "joined by a comma"),
            ("a!=b|c", "stand in a set"),
            ("a!==b", "\"=\" stands where a value is expected"),
            ("a!=b*", "there are no wildcards"),
            ("a=b=c", "\"=\" stands where a comma"),
            ("a!=-b", "letter or digit at both ends"),
            ("a/b/c", "cannot be the key"),
            ("Example.com/a", "cannot be the key"),
            ("=x", "\"=\" stands where a label's key"),
            ("a b", "\"b\" follows the key a"),
            ("!a=b", "\"=\" stands where a comma"),
            ("zone in (a", "parenthesis is missing"),
            ("zone in a", "stand in parentheses"),
            ("zone on (a)", "\"on\" follows the key zone"),
            ("app,,zone", "\",\" stands where a label's key"),
            ("app,", "the end stands where a label's key"),
            (",", "\",\" stands where a label's key"),
            ("a>five", "whole number"),
        ] {
            let why = parse(text).expect_err(text);
            assert!(why.contains(words), "{text}: {why}");
        }
        assert!(parse(&format!("a!={}", "b".repeat(64))).is_err());
    }
}

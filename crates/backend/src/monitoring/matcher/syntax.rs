//! Splits the text of a matcher list into labels, operators and values.

use super::mistakes;
use std::fmt;

const MAX_BYTES: usize = 16_384;
const MAX_TERMS: usize = 32;

/// One matcher as written, with its value unquoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::monitoring) struct Term {
    pub label: String,
    pub value: String,
    pub is_regex: bool,
    pub is_negated: bool,
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = match (self.is_negated, self.is_regex) {
            (false, false) => "=",
            (true, false) => "!=",
            (false, true) => "=~",
            (true, true) => "!~",
        };
        write!(f, "{}{operator}{:?}", self.label, self.value)
    }
}

/// Parses a comma-separated list, with or without braces around it. Its values may contain `placeholders`.
pub(in crate::monitoring) fn parse_terms(text: &str, placeholders: &[&str]) -> Result<Vec<Term>, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("it is longer than {MAX_BYTES} bytes"));
    }

    mistakes::check_characters(text)?;
    let text = text.trim();
    let mut rest = match text.strip_prefix('{') {
        Some(inner) => inner.strip_suffix('}').ok_or("the opening brace has no closing one")?,
        None => text,
    };

    let mut terms = Vec::new();
    while terms.is_empty() || !rest.trim().is_empty() {
        if terms.len() == MAX_TERMS {
            return Err(format!("it has more than {MAX_TERMS} matchers"));
        }
        let (term, after) = parse_term(rest.trim_start(), placeholders)?;
        terms.push(term);
        rest = match after.trim_start() {
            "" => "",
            after if after.starts_with(['{', '}']) => return Err("remove the stray brace".to_owned()),
            after => after.strip_prefix(',').ok_or("separate matchers with commas")?,
        };
    }
    Ok(terms)
}

/// Parses the matcher at the start of `text` and returns it with the remaining text.
fn parse_term<'t>(text: &'t str, placeholders: &[&str]) -> Result<(Term, &'t str), String> {
    let (label, rest) = if let Some(quoted) = text.strip_prefix('"') {
        parse_quoted(quoted)?
    } else {
        let end = text.find(|ch: char| !ch.is_ascii_alphanumeric() && ch != '_').unwrap_or(text.len());
        mistakes::check_label_spelling(&text[..end])?;
        (text[..end].to_owned(), &text[end..])
    };

    let rest = rest.trim_start();
    let (operator, rest) = rest.split_at(rest.find(|ch| !"=~!<>".contains(ch)).unwrap_or(rest.len()));
    if label.is_empty() || operator.is_empty() {
        return Err("expected a label followed by =, !=, =~ or !~".to_owned());
    }
    if !matches!(operator, "=" | "!=" | "=~" | "!~") {
        return Err(format!("{operator} is not an operator; use =, !=, =~ or !~"));
    }

    let is_regex = operator.ends_with('~');
    let is_negated = operator.starts_with('!');
    let rest = rest.trim_start();
    let (value, rest) = if let Some(quoted) = rest.strip_prefix('"') {
        parse_quoted(quoted)?
    } else {
        let (value, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
        let value = value.trim_end();
        mistakes::check_bare_value(&without(value, placeholders), is_regex)?;
        (value.to_owned(), rest)
    };

    if !placeholders.is_empty() && (value.contains("{{") || value.contains("${")) {
        return Err("write a placeholder with single braces, as in {node}".to_owned());
    }

    let term = Term { label, value, is_regex, is_negated };
    mistakes::check_term(&Term { value: without(&term.value, placeholders), ..term.clone() })?;
    Ok((term, rest))
}

/// Replaces each placeholder with text that is valid anywhere in a value.
fn without(value: &str, placeholders: &[&str]) -> String {
    placeholders.iter().fold(value.to_owned(), |value, placeholder| value.replace(placeholder, "0"))
}

/// Parses the text after an opening quote, and returns it with the text after the closing one.
fn parse_quoted(text: &str) -> Result<(String, &str), String> {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(ch) = chars.next() {
        match ch {
            '"' => return Ok((value, chars.as_str())),
            '\\' => match chars.next() {
                Some('n') => value.push('\n'),
                Some(escaped @ ('"' | '\\')) => value.push(escaped),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            ch if ch.is_whitespace() && ch != ' ' => return Err(mistakes::invisible(ch)),
            _ => value.push(ch),
        }
    }
    Err("missing closing quote".to_owned())
}

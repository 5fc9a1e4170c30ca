//! Parses selectors such as `app=web,tier!=db,zone in (a,b),!legacy`, following the grammar of apimachinery's
//! `labels.Parse`.
//!
//! Keys and values are validated against the label syntax. No label can have an invalid value, so a negated
//! requirement with one would match every object. For example, `pool!='gpu'` would select the gpu nodes too.

use super::{Requirement, Selector, SelectorOperator};

/// Parses a selector. An empty string matches everything. Returns a message for the user if the syntax is
/// invalid.
pub fn parse(text: &str) -> Result<Selector, String> {
    let mut tokens = SelectorTokens { tokens: tokenize(text), position: 0 };
    let mut selector = Selector::default();
    if tokens.peek().is_empty() {
        return Ok(selector);
    }
    loop {
        selector.expressions.push(parse_requirement(&mut tokens)?);
        match tokens.next() {
            "" => return Ok(selector),
            "," => {}
            other => return Err(unexpected_token("a comma or end of input", other)),
        }
    }
}

/// A cursor over the tokens of a selector. It yields `""` at the end of the input.
struct SelectorTokens<'a> {
    tokens: Vec<&'a str>,
    position: usize,
}

impl<'a> SelectorTokens<'a> {
    fn peek(&self) -> &'a str {
        self.tokens.get(self.position).copied().unwrap_or_default()
    }

    fn next(&mut self) -> &'a str {
        let token = self.peek();
        self.position += 1;
        token
    }
}

fn is_symbol(ch: char) -> bool {
    "=!(),<>".contains(ch)
}

fn is_space(ch: char) -> bool {
    matches!(ch, ' ' | '\t' | '\r' | '\n')
}

fn tokenize(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start_matches(is_space);
    while let Some(first) = rest.chars().next() {
        let length = if rest.starts_with("==") || rest.starts_with("!=") {
            2
        } else if is_symbol(first) {
            1
        } else {
            rest.find(|ch| is_symbol(ch) || is_space(ch)).unwrap_or(rest.len())
        };
        let (token, after) = rest.split_at(length);
        tokens.push(token);
        rest = after.trim_start_matches(is_space);
    }
    tokens
}

fn parse_requirement(tokens: &mut SelectorTokens) -> Result<Requirement, String> {
    let is_negated = tokens.peek() == "!";
    if is_negated {
        tokens.next();
    }

    let key = tokens.next();
    if key.is_empty() || key.starts_with(is_symbol) {
        return Err(unexpected_token("a label key", key));
    }

    validate_key(key)?;
    let requirement = |operator, values| Requirement { key: key.to_owned(), operator, values };
    if is_negated {
        return Ok(requirement(SelectorOperator::DoesNotExist, Vec::new()));
    }
    if matches!(tokens.peek(), "" | ",") {
        return Ok(requirement(SelectorOperator::Exists, Vec::new()));
    }

    let (operator, values) = match tokens.next() {
        "in" => (SelectorOperator::In, parse_value_set(tokens)?),
        "notin" => (SelectorOperator::NotIn, parse_value_set(tokens)?),
        "=" | "==" => (SelectorOperator::In, vec![parse_value(tokens)?]),
        "!=" => (SelectorOperator::NotIn, vec![parse_value(tokens)?]),
        ">" => (SelectorOperator::Gt, vec![parse_integer(tokens)?]),
        "<" => (SelectorOperator::Lt, vec![parse_integer(tokens)?]),
        other => {
            let found = describe_token(other);
            return Err(format!("found {found} after key {key}, expected =, !=, in or notin"));
        }
    };
    Ok(requirement(operator, values))
}

/// Parses one value. A missing value is the empty string.
fn parse_value(tokens: &mut SelectorTokens) -> Result<String, String> {
    if matches!(tokens.peek(), "" | ",") {
        return Ok(String::new());
    }
    let token = tokens.next();
    if token.starts_with(is_symbol) {
        return Err(unexpected_token("a value", token));
    }
    validate_value(token)?;
    Ok(token.to_owned())
}

fn parse_integer(tokens: &mut SelectorTokens) -> Result<String, String> {
    let token = parse_value(tokens)?;
    if token.parse::<i64>().is_ok() { Ok(token) } else { Err(unexpected_token("an integer", &token)) }
}

/// Parses a set such as `(a, b)`. A missing element is the empty string.
fn parse_value_set(tokens: &mut SelectorTokens) -> Result<Vec<String>, String> {
    if tokens.next() != "(" {
        return Err("enclose the values of in and notin in parentheses, as in zone in (a,b)".to_owned());
    }
    let mut values = Vec::new();
    loop {
        values.push(if tokens.peek() == ")" { String::new() } else { parse_value(tokens)? });
        match tokens.next() {
            "," => {}
            ")" => return Ok(values),
            "" => return Err("missing closing parenthesis".to_owned()),
            other => return Err(unexpected_token("a comma or closing parenthesis", other)),
        }
    }
}

/// Returns whether `text` has at most 63 letters, digits, `-`, `_` and `.`, and starts and ends with a letter
/// or digit.
fn is_valid_name(text: &str) -> bool {
    let is_end = |ch: Option<char>| ch.is_some_and(|ch| ch.is_ascii_alphanumeric());
    text.len() <= 63
        && is_end(text.chars().next())
        && is_end(text.chars().last())
        && text.chars().all(|ch| ch.is_ascii_alphanumeric() || "-_.".contains(ch))
}

fn is_dns_subdomain(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.chars().all(|ch| ch.is_ascii_lowercase() || ch.is_ascii_digit() || ch == '-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

fn validate_key(key: &str) -> Result<(), String> {
    let is_valid = match key.split_once('/') {
        Some((domain, name)) => is_dns_subdomain(domain) && is_valid_name(name),
        None => is_valid_name(key),
    };
    if is_valid {
        Ok(())
    } else {
        Err(format!("{} is not a valid label key{}", describe_token(key), syntax_hint(key)))
    }
}

fn validate_value(value: &str) -> Result<(), String> {
    if value.is_empty() || is_valid_name(value) {
        return Ok(());
    }
    Err(format!("{} is not a valid label value{}", describe_token(value), syntax_hint(value)))
}

fn syntax_hint(token: &str) -> &'static str {
    if token.contains(['\'', '"', '`', '‘', '’', '“', '”']) {
        ": remove the quotes"
    } else if token.contains(['&', '|']) {
        ": separate requirements with commas; for multiple values, use a set such as zone in (a,b)"
    } else if token.contains(['*', '?']) {
        ": wildcards are not supported"
    } else {
        ": use at most 63 letters, digits, '-', '_' or '.', and start and end with a letter or digit"
    }
}

fn unexpected_token(expected: &str, token: &str) -> String {
    format!("expected {expected}, found {}", describe_token(token))
}

fn describe_token(token: &str) -> String {
    if token.is_empty() { "end of input".to_owned() } else { format!("\"{token}\"") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_selectors_like_kubectl() {
        let labels =
            [("app", "web"), ("zone", "b"), ("cores", "8"), ("example.com/pool", "gpu"), ("empty", "")];
        let labels = crate::base::labels::Labels::from(labels);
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
    fn rejects_invalid_selectors_with_reason() {
        for (text, expected) in [
            ("example.com/pool!='gpu',!control-plane", "remove the quotes"),
            ("a notin (\"b\")", "remove the quotes"),
            ("a!=“b”", "remove the quotes"),
            ("a!=b c!=d", "expected a comma or end of input, found \"c\""),
            ("a!=b && c=d", "expected a comma or end of input, found \"&&\""),
            ("a!=b&&c=d", "separate requirements with commas"),
            ("a!=b|c", "use a set"),
            ("a!==b", "expected a value, found \"=\""),
            ("a!=b*", "wildcards are not supported"),
            ("a=b=c", "expected a comma or end of input, found \"=\""),
            ("a!=-b", "start and end with a letter or digit"),
            ("a/b/c", "is not a valid label key"),
            ("Example.com/a", "is not a valid label key"),
            ("=x", "expected a label key, found \"=\""),
            ("a b", "found \"b\" after key a"),
            ("!a=b", "expected a comma or end of input, found \"=\""),
            ("zone in (a", "missing closing parenthesis"),
            ("zone in a", "enclose the values of in and notin in parentheses"),
            ("zone on (a)", "found \"on\" after key zone"),
            ("app,,zone", "expected a label key, found \",\""),
            ("app,", "expected a label key, found end of input"),
            (",", "expected a label key, found \",\""),
            ("a>five", "expected an integer"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(parse(&format!("a!={}", "b".repeat(64))).is_err());
    }
}

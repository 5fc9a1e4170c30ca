//! Parses JSON from the cluster, which anyone with access to its ConfigMap may have written.
//!
//! A limit on bytes does not bound memory, because `0,` or `{},` becomes a value many times its size. Each
//! document is therefore [measured](Footprint::of) before anything is built from it. Its text is sanitized
//! after it has been parsed, so that no spelling of the input can bypass that step.

use pitstop_domain::base::text::{format_bytes, sanitize};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::Range;

/// The estimated memory of each byte of text, which is held as read, as parsed and in the run's view.
pub(crate) const BYTE_COST: usize = 3;
/// The estimated memory of a string, number or boolean, without its text.
const SCALAR_COST: usize = 64;
/// The estimated memory of a string in an array, which can name a variant of a large enum.
const VARIANT_COST: usize = 192;
/// The estimated memory of an object or array without its content. `null` in an array can take as much.
const CONTAINER_COST: usize = 384;
/// Twice the depth of the deepest document that pitstop writes.
const MAX_DEPTH: usize = 40;
/// The limit for the numbers in a duration, which keeps sums of durations from overflowing.
const MAX_DURATION_COUNT: u32 = 1 << 31;
const MAX_REASON_CHARS: usize = 200;

/// Why a document was not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// Reading it would exceed this many bytes of memory.
    TooLarge(usize),
    /// It is not JSON, or not in the expected container.
    Damaged(String),
    /// It is JSON of another form, which a newer version may have written.
    Unsupported(String),
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TooLarge(limit) => {
                let limit = format_bytes(u64::try_from(*limit).unwrap_or(u64::MAX));
                write!(f, "it is too large (over {limit} in memory)")
            }
            Self::Damaged(reason) | Self::Unsupported(reason) => f.write_str(reason),
        }
    }
}

impl From<serde_json::Error> for Rejection {
    fn from(error: serde_json::Error) -> Self {
        // The message can quote the input.
        let reason = sanitize(&error.to_string()).chars().take(MAX_REASON_CHARS).collect();
        if error.is_data() { Self::Unsupported(reason) } else { Self::Damaged(reason) }
    }
}

impl From<std::io::Error> for Rejection {
    fn from(error: std::io::Error) -> Self {
        Self::Damaged(error.to_string())
    }
}

/// The estimated memory that a document needs, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    /// While it is parsed.
    parsing: usize,
    /// Afterward.
    pub(crate) kept: usize,
}

impl Footprint {
    /// Measures `json` without building anything. Fails as soon as parsing it would need more than `limit`.
    pub(crate) fn of(json: &[u8], limit: usize) -> Result<Self, Rejection> {
        let text = json.len().saturating_mul(BYTE_COST);
        let mut total = Self { parsing: text, kept: text };
        // For each open container, how many copies of its content exist while it is parsed.
        let mut copies: Vec<usize> = Vec::new();
        let mut tokens = Tokens { json, position: 0 };
        let mut key = None::<&[u8]>;
        while total.parsing <= limit {
            let Some((token, range)) = tokens.next() else { return Ok(total) };
            let current = copies.last().copied().unwrap_or(1);
            let literal = &json[range];
            let (parsing, kept) = match token {
                Token::Open if copies.len() == MAX_DEPTH => {
                    return Err(Rejection::Damaged("it is nested too deeply".to_owned()));
                }
                Token::Open => {
                    copies.push(current + usize::from(key.is_some_and(may_nest_event)));
                    (CONTAINER_COST, CONTAINER_COST)
                }
                Token::Close => {
                    copies.pop();
                    (0, 0)
                }
                Token::Key => (0, 0),
                Token::Scalar if key.is_none() && literal == b"null" => (CONTAINER_COST, CONTAINER_COST),
                // A number in an array, such as the queue of a roll, is large only in serde's buffer.
                Token::Scalar if key.is_none() => (SCALAR_COST, size_of::<u64>()),
                Token::Text if key.is_none() => (VARIANT_COST, VARIANT_COST),
                Token::Scalar | Token::Text => (SCALAR_COST, SCALAR_COST),
            };

            total.parsing += parsing * current + literal.len() * (current - 1);
            total.kept += kept;
            key = (token == Token::Key).then_some(literal);
        }
        Err(Rejection::TooLarge(limit))
    }
}

/// Returns whether `key` may be the one under which an event holds another. serde buffers a copy of each
/// nested event.
fn may_nest_event(key: &[u8]) -> bool {
    key == br#""child""# || key.contains(&b'\\')
}

/// Parses and sanitizes a document that needs at most `limit` bytes of memory.
pub(crate) fn parse<T: Serialize + DeserializeOwned>(json: &[u8], limit: usize) -> Result<T, Rejection> {
    Footprint::of(json, limit)?;
    sanitize_value(serde_json::from_slice(json)?)
}

/// Sanitizes all text in `value`, including the keys of maps, and bounds its durations.
pub(crate) fn sanitize_value<T: Serialize + DeserializeOwned>(value: T) -> Result<T, Rejection> {
    let json = serde_json::to_vec(&value)?;
    let mut clean = Vec::new();
    let mut copied = 0;
    let mut key = &b""[..];
    for (token, range) in (Tokens { json: &json, position: 0 }) {
        let literal = &json[range.clone()];
        let replacement = match token {
            Token::Key | Token::Text => sanitize_literal(literal)?,
            Token::Scalar if is_duration(key) => bound_duration(literal),
            _ => None,
        };
        if let Some(replacement) = replacement {
            clean.extend_from_slice(&json[copied..range.start]);
            clean.extend_from_slice(replacement.as_bytes());
            copied = range.end;
        }
        key = if token == Token::Key { literal } else { b"" };
    }

    if copied == 0 {
        return Ok(value);
    }

    drop(value);
    clean.extend_from_slice(&json[copied..]);
    Ok(serde_json::from_slice(&clean)?)
}

/// Returns the sanitized form of a JSON string, if it differs.
fn sanitize_literal(literal: &[u8]) -> Result<Option<String>, Rejection> {
    let text: String = serde_json::from_slice(literal)?;
    let clean = sanitize(&text);
    Ok(if clean == text { None } else { Some(serde_json::to_string(&clean)?) })
}

fn is_duration(key: &[u8]) -> bool {
    key == br#""secs""# || key.ends_with(br#"_seconds""#) || key.ends_with(br#"_ms""#)
}

fn bound_duration(literal: &[u8]) -> Option<String> {
    let count: f64 = serde_json::from_slice(literal).ok()?;
    (count > f64::from(MAX_DURATION_COUNT)).then(|| MAX_DURATION_COUNT.to_string())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Open,
    Close,
    Key,
    Text,
    Scalar,
}

/// Splits JSON into tokens without validating it. Up to the first syntax error, they are those that
/// serde_json reads.
struct Tokens<'a> {
    json: &'a [u8],
    position: usize,
}

impl Tokens<'_> {
    fn skip_while(&mut self, predicate: impl Fn(u8) -> bool) {
        while self.json.get(self.position).is_some_and(|byte| predicate(*byte)) {
            self.position += 1;
        }
    }

    /// Moves past the closing quote of the current string.
    fn skip_string(&mut self) {
        while let Some(byte) = self.json.get(self.position) {
            self.position += if *byte == b'\\' { 2 } else { 1 };
            if *byte == b'"' {
                break;
            }
        }
        self.position = self.position.min(self.json.len());
    }
}

impl Iterator for Tokens<'_> {
    type Item = (Token, Range<usize>);

    fn next(&mut self) -> Option<Self::Item> {
        let is_separator = |byte: u8| byte.is_ascii_whitespace() || matches!(byte, b',' | b':');
        self.skip_while(is_separator);
        let start = self.position;
        let first = *self.json.get(start)?;
        self.position += 1;

        let token = match first {
            b'{' | b'[' => Token::Open,
            b'}' | b']' => Token::Close,
            b'"' => {
                self.skip_string();
                let is_key = self.json[self.position..].trim_ascii_start().starts_with(b":");
                if is_key { Token::Key } else { Token::Text }
            }
            _ => {
                self.skip_while(|byte| {
                    !is_separator(byte) && !matches!(byte, b'{' | b'[' | b'}' | b']' | b'"')
                });
                Token::Scalar
            }
        };
        Some((token, start..self.position))
    }
}

//! Reads and writes recordings as JSON Lines: a header, the initial model, then one line per message.
//!
//! Every string is passed through `redact` before it is written. String values whose key looks like a secret,
//! such as a `db-password` label, are removed entirely.

use super::{Recorded, Recording, legacy};
use crate::model::Model;
use pitstop_domain::base::secret::{REDACTED, is_secret_name, redact};
use pitstop_domain::{Failure, FailureKind, Stamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The version of the file format. Recordings with any other version are rejected, because another release's
/// `update` may render the same messages differently.
pub const VERSION: u32 = 1;

/// Typed text with fewer characters than this is not redacted from other strings.
const MIN_SECRET_LEN: usize = 4;

/// The first line of a recording.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the file format.
    pub pitstop_recording: u32,
    /// The version of pitstop that wrote the file.
    pub program: String,
    /// When the file was written.
    pub at: Stamp,
    /// The number of recorded messages, used to detect truncation.
    pub messages: usize,
}

/// The second line of a recording, which holds the initial model.
#[derive(Serialize, Deserialize)]
struct StartLine<M> {
    start: M,
}

impl Recording {
    /// Serializes the recording with secrets redacted, using `at` as the time in the header.
    pub fn to_json_lines(&self, at: Stamp) -> Result<String, Failure> {
        let header = Header {
            pitstop_recording: VERSION,
            program: env!("CARGO_PKG_VERSION").to_owned(),
            at,
            messages: self.events.len(),
        };
        let mut text = to_redacted_line(&header, &self.secrets)?;
        text.push_str(&to_redacted_line(&StartLine { start: &self.start }, &self.secrets)?);
        for event in &self.events {
            text.push_str(&to_redacted_line(&**event, &self.secrets)?);
        }
        Ok(text)
    }

    /// Parses a recording.
    ///
    /// Fails if `text` is not a recording, has another format version, is malformed or is truncated.
    pub fn parse(text: &str) -> Result<(Header, Self), Failure> {
        let invalid = |message: String| Failure::new(FailureKind::Local, message);
        let mut lines = text.lines().enumerate();
        let header: Header = lines
            .next()
            .and_then(|(_, line)| serde_json::from_str(line).ok())
            .ok_or_else(|| invalid("not a pitstop recording".to_owned()))?;

        let program = env!("CARGO_PKG_VERSION");
        if header.pitstop_recording != VERSION {
            let message = format!(
                "recorded by pitstop {} (format {}), but this is pitstop {program} (format {VERSION})",
                redact(&header.program),
                header.pitstop_recording
            );
            return Err(invalid(message).with_hint("replay it with the version that recorded it"));
        }

        let malformed =
            |index: usize, error: &serde_json::Error| invalid(format!("line {}: {error}", index + 1));
        let truncated = || invalid(format!("file is truncated (expected {} messages)", header.messages));
        let (index, start) = lines.next().ok_or_else(truncated)?;
        let start: StartLine<Model> = legacy::parse_line(start).map_err(|error| malformed(index, &error))?;

        let mut events = Vec::new();
        for (index, line) in lines {
            let event: Recorded = legacy::parse_line(line).map_err(|error| malformed(index, &error))?;
            events.push(Arc::new(event));
        }
        if events.len() != header.messages {
            return Err(truncated());
        }
        Ok((header, Self { start: start.start, events, secrets: BTreeSet::new() }))
    }
}

fn to_redacted_line(item: &impl Serialize, secrets: &BTreeSet<String>) -> Result<String, Failure> {
    let to_failure = |error: serde_json::Error| {
        Failure::new(FailureKind::Unexpected, format!("could not encode the recording as JSON: {error}"))
    };
    // Avoid `to_value`, which would instantiate a second serializer for every type in the model.
    let text = serde_json::to_vec(item).map_err(to_failure)?;
    let mut value: Value = serde_json::from_slice(&text).map_err(to_failure)?;
    redact_value(&mut value, secrets);
    let mut text = serde_json::to_string(&value).map_err(to_failure)?;
    text.push('\n');
    Ok(text)
}

fn redact_value(value: &mut Value, secrets: &BTreeSet<String>) {
    match value {
        Value::String(text) => *text = redact_text(text, secrets),
        Value::Array(values) => values.iter_mut().for_each(|value| redact_value(value, secrets)),
        Value::Object(fields) => {
            for (name, value) in std::mem::take(fields) {
                let mut value = value;
                if is_secret_name(&name) && value.is_string() {
                    value = Value::String(REDACTED.to_owned());
                } else {
                    redact_value(&mut value, secrets);
                }
                fields.insert(redact_text(&name, secrets), value);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn redact_text(text: &str, secrets: &BTreeSet<String>) -> String {
    let mut text = redact(text);
    for secret in secrets.iter().filter(|secret| secret.chars().count() >= MIN_SECRET_LEN) {
        if text.contains(secret.as_str()) {
            text = text.replace(secret.as_str(), REDACTED);
        }
    }
    text
}

//! Reads and writes recordings as JSON Lines: a header, the initial model, then one line per message.
//!
//! Every string is passed through `scrub` before it is written. String values whose key looks like a secret, such as a
//! `db-password` label, are removed entirely.

use super::{Recorded, Recording};
use crate::console::model::Model;
use crate::domain::report::{FailureKind, Report};
use crate::domain::secret::{REMOVED, is_secret_name, scrub};
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The version of the file format. Recordings with any other version are rejected, because another release's `update`
/// may render the same messages differently.
pub const VERSION: u32 = 1;

/// Typed text with fewer characters than this is not redacted from other strings.
const SHORT: usize = 4;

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
struct Start<M> {
    start: M,
}

impl Recording {
    /// Serializes the recording with secrets redacted, using `at` as the time in the header.
    pub fn write(&self, at: Stamp) -> Result<String, Report> {
        let header = Header {
            pitstop_recording: VERSION,
            program: env!("CARGO_PKG_VERSION").to_owned(),
            at,
            messages: self.heard.len(),
        };
        let mut text = line(&header, &self.typed)?;
        text.push_str(&line(&Start { start: &self.start }, &self.typed)?);
        for heard in &self.heard {
            text.push_str(&line(&**heard, &self.typed)?);
        }
        Ok(text)
    }

    /// Parses a recording.
    ///
    /// Fails if `text` is not a recording, has another format version, is malformed or is truncated.
    pub fn read(text: &str) -> Result<(Header, Self), Report> {
        let refused = |words: String| Report::new(FailureKind::Local, words);
        let mut lines = text.lines().enumerate();
        let header: Header = lines
            .next()
            .and_then(|(_, line)| serde_json::from_str(line).ok())
            .ok_or_else(|| refused("it is no recording of a console".to_owned()))?;
        let program = env!("CARGO_PKG_VERSION");
        if header.pitstop_recording != VERSION {
            let words = format!(
                "it was recorded by pitstop {} (format {}), and this is pitstop {program} (format {VERSION})",
                scrub(&header.program),
                header.pitstop_recording
            );
            return Err(refused(words).hint("play it with the version that recorded it"));
        }
        let damaged = |at: usize, error: &serde_json::Error| refused(format!("line {}: {error}", at + 1));
        let cut = || refused(format!("it is cut off: {} messages were recorded", header.messages));
        let (at, start) = lines.next().ok_or_else(cut)?;
        let start = with_actors_moved(start).map_err(|error| damaged(at, &error))?;
        let start: Start<Model> = serde_json::from_slice(&start).map_err(|error| damaged(at, &error))?;
        let mut heard = Vec::new();
        for (at, line) in lines {
            let one: Recorded =
                serde_json::from_slice(line.as_bytes()).map_err(|error| damaged(at, &error))?;
            heard.push(Arc::new(one));
        }
        if heard.len() != header.messages {
            return Err(cut());
        }
        Ok((header, Self { start: start.start, heard, typed: BTreeSet::new() }))
    }
}

/// Moves `actors` from `watch`, where older recordings stored it, to the cluster state.
fn with_actors_moved(start: &str) -> serde_json::Result<Vec<u8>> {
    let mut start: Value = serde_json::from_str(start)?;
    let was = start.pointer_mut("/start/watch/actors").map(Value::take);
    if let (Some(actors @ Value::Array(_)), Some(known)) = (was, start.pointer_mut("/start/known"))
        && known.get("actors").is_none()
    {
        known["actors"] = actors;
    }
    serde_json::to_vec(&start)
}

fn line(what: &impl Serialize, typed: &BTreeSet<String>) -> Result<String, Report> {
    let unwritable = |error: serde_json::Error| {
        Report::new(FailureKind::Unexpected, format!("the recording cannot be written as JSON: {error}"))
    };
    // Avoid `to_value`, which would instantiate a second serializer for every type in the model.
    let text = serde_json::to_vec(what).map_err(unwritable)?;
    let mut value: Value = serde_json::from_slice(&text).map_err(unwritable)?;
    clear(&mut value, typed);
    let mut text = serde_json::to_string(&value).map_err(unwritable)?;
    text.push('\n');
    Ok(text)
}

fn clear(value: &mut Value, typed: &BTreeSet<String>) {
    match value {
        Value::String(text) => *text = cleared(text, typed),
        Value::Array(values) => values.iter_mut().for_each(|value| clear(value, typed)),
        Value::Object(fields) => {
            for (name, value) in std::mem::take(fields) {
                let mut value = value;
                if is_secret_name(&name) && value.is_string() {
                    value = Value::String(REMOVED.to_owned());
                } else {
                    clear(&mut value, typed);
                }
                fields.insert(cleared(&name, typed), value);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn cleared(text: &str, typed: &BTreeSet<String>) -> String {
    let mut text = scrub(text);
    for secret in typed.iter().filter(|secret| secret.chars().count() >= SHORT) {
        if text.contains(secret.as_str()) {
            text = text.replace(secret.as_str(), REMOVED);
        }
    }
    text
}

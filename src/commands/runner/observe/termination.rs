//! Writes the container's termination message, which `kubectl describe pod` and `--detach` show.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};

const DEFAULT_PATH: &str = "/dev/termination-log";
/// The kubelet keeps no more than this.
const MAX_BYTES: usize = 4096;
const ELLIPSIS: &str = " ... ";

/// Replaces the termination message. Does nothing outside a container, where the default file does not exist.
pub(super) fn write(text: &str) {
    let configured = super::variable("PITSTOP_TERMINATION_LOG");
    let path = configured.as_deref().unwrap_or(DEFAULT_PATH);
    let file = OpenOptions::new().write(true).truncate(true).create(configured.is_some()).open(path);
    if let Err(error) = file.and_then(|mut file| file.write_all(shorten(text).as_bytes()))
        && (configured.is_some() || error.kind() != ErrorKind::NotFound)
    {
        tracing::warn!("could not write the termination message to {path}: {error}");
    }
}

/// Removes the middle of an overlong message, which starts with the result and ends with the next command.
fn shorten(text: &str) -> String {
    if text.len() <= MAX_BYTES {
        return text.to_owned();
    }
    let half = (MAX_BYTES - ELLIPSIS.len()) / 2;
    let head = text.floor_char_boundary(half);
    let tail = text.ceil_char_boundary(text.len() - half);
    [&text[..head], &text[tail..]].join(ELLIPSIS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_message_keeps_result_and_next_command() {
        let exact = "x".repeat(MAX_BYTES);
        assert_eq!(shorten(&exact), exact);
        let message = shorten(&format!("run failed: {} next command", "é…".repeat(2000)));
        assert!(message.len() <= MAX_BYTES, "{}", message.len());
        assert!(message.starts_with("run failed: ") && message.ends_with(" next command"));
    }
}

//! Saves recordings in the state directory, readable only by their owner.

use crate::console::record::Recording;
use crate::domain::{Failure, FailureKind, Stamp};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Writes a recording to `recordings/console-TIME.jsonl` and returns its path and message count.
pub(super) async fn save(
    recording: Recording,
    state_dir: PathBuf,
    at: Stamp,
) -> Result<(String, usize), Failure> {
    let written = tokio::task::spawn_blocking(move || write_recording(&recording, &state_dir, at)).await;
    written.unwrap_or_else(|error| {
        Err(Failure::new(FailureKind::Unexpected, format!("could not write the recording: {error}")))
    })
}

fn write_recording(recording: &Recording, state_dir: &Path, at: Stamp) -> Result<(String, usize), Failure> {
    let text = recording.to_json_lines(at)?;
    let dir = state_dir.join("recordings");
    let (path, mut file) = create_file(&dir, at).map_err(|error| write_failure(&dir, &error))?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if let Err(error) = written {
        // A partial recording is useless.
        drop(std::fs::remove_file(&path));
        return Err(write_failure(&path, &error));
    }
    Ok((path.display().to_string(), recording.events.len()))
}

fn write_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::new(FailureKind::Local, format!("could not write {}: {error}", path.display()))
}

/// Creates a new file with mode 0600, adding a numeric suffix rather than overwriting an existing one.
fn create_file(dir: &Path, at: Stamp) -> io::Result<(PathBuf, File)> {
    std::fs::create_dir_all(dir)?;
    let time = jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| at.0.to_string(), |at| at.strftime("%Y%m%dT%H%M%SZ").to_string());
    let mut number = 1;
    loop {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        let path = dir.join(format!("console-{time}{suffix}.jsonl"));
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(file) => return Ok((path, file)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && number < 100 => number += 1,
            Err(error) => return Err(error),
        }
    }
}

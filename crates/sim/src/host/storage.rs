//! The part of a host's disk that commands can write to, and the commands that store backups there.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::commands::{Caller, Output, join_lines};
use super::{Host, shell};

const ROOT: &str = "/var/lib/pitstop/snapshots";
/// The name under which the script that receives a file runs.
pub(super) const RECEIVER: &str = "pitstop-receive";
/// The line with which that script asks for its input.
pub(crate) const PROMPT: &[u8] = b"pitstop-send\n";

/// Files by absolute path. A directory has no content.
#[derive(Debug, Default)]
pub(super) struct Storage(Mutex<BTreeMap<String, Option<Vec<u8>>>>);

/// Returns whether `arguments` name a writable path.
pub(super) fn is_addressed(arguments: &[&str]) -> bool {
    arguments.iter().any(|argument| argument.starts_with(ROOT))
}

/// Returns how many bytes of input the command `line` reads after it has printed [`PROMPT`], if it reads any.
pub(crate) fn expected_input(line: &str) -> Option<usize> {
    let argv = shell::parse(line).ok()?.into_iter().next()?.argv;
    argv.iter().skip_while(|argument| *argument != RECEIVER).nth(1)?.parse().ok()
}

/// Matches a name against a pattern of `find` that has `?` anywhere, or `*` at its start.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => name.ends_with(suffix),
        None => {
            pattern.len() == name.len()
                && pattern.chars().zip(name.chars()).all(|(want, got)| want == '?' || want == got)
        }
    }
}

fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Host {
    /// Returns the files that commands have written, by absolute path.
    pub fn stored_files(&self) -> BTreeMap<String, Vec<u8>> {
        let entries = self.inner.storage.0.lock();
        entries.iter().filter_map(|(path, content)| Some((path.clone(), content.clone()?))).collect()
    }

    /// Runs `install`, `find`, `mv`, `rm` or the receiving script on a writable path.
    pub(super) fn storage_command(&self, name: &str, arguments: &[&str], caller: &Caller) -> Output {
        if !caller.is_root {
            return Output::failure(1, format!("{name}: {ROOT}: Permission denied"));
        }

        let mut entries = self.inner.storage.0.lock();
        let missing = |path: &str| Output::failure(1, format!("{name}: {path}: No such file or directory"));
        match (name, arguments) {
            ("install", ["-d", "-m", "700", path]) => drop(entries.insert((*path).to_owned(), None)),
            ("rm", ["-rf", path]) => entries.retain(|entry, _| !is_within(entry, path)),
            ("find" | "mv", [path, ..]) if !entries.contains_key(*path) => return missing(path),
            ("find", [directory, "-maxdepth", "1", "-name", pattern]) => {
                let is_found = |path: &&String| {
                    path.rsplit_once('/')
                        .is_some_and(|(parent, name)| parent == *directory && matches(pattern, name))
                };
                return Output::text(join_lines(entries.keys().filter(is_found)));
            }
            ("mv", [from, to]) => {
                let rename = |(path, content): (String, _)| {
                    (if is_within(&path, from) { path.replacen(from, to, 1) } else { path }, content)
                };
                *entries = std::mem::take(&mut *entries).into_iter().map(rename).collect();
            }
            (RECEIVER, [_, path]) => {
                if !path.rsplit_once('/').is_some_and(|(parent, _)| entries.contains_key(parent)) {
                    return missing(path);
                }
                let mut content = caller.stdin.clone();
                if let Some(byte) = content.first_mut().filter(|_| self.faults().corrupts_writes) {
                    *byte ^= 1;
                }
                let digest: String =
                    Sha256::digest(&content).iter().map(|byte| format!("{byte:02x}")).collect();
                entries.insert((*path).to_owned(), Some(content));
                return Output::line(format!("{digest}  -"));
            }
            _ => return Output::failure(1, format!("{name}: these arguments are not simulated")),
        }
        Output::default()
    }
}

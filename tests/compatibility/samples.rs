//! Access to the samples in `tests/released` and the expectations in `pinned/`.

use flate2::read::MultiGzDecoder;
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The commits whose files are kept, oldest first.
pub const RELEASES: [&str; 12] = [
    "8add88d", "cf1ae59", "98f078c9", "71f80293", "865df790", "1fc9d51c", "d02d2162", "0012ab1a", "0b279fdd",
    "32f3b929", "62297b6f", "3c0c9780",
];

/// A file that a released version wrote or shipped.
pub struct Sample {
    pub release: &'static str,
    /// The file name, without `.gz`.
    pub name: String,
    /// The decompressed content.
    pub text: String,
}

/// Returns the samples in `directory` of every release. Panics if there are none.
pub fn samples(directory: &str) -> Vec<Sample> {
    let mut all = Vec::new();
    for release in RELEASES {
        for path in files(&Path::new("tests/released").join(release).join(directory)) {
            let name = path.file_name().expect("a file name").to_string_lossy();
            let bytes = std::fs::read(&path).expect("a readable sample");
            let (name, text) = match name.strip_suffix(".gz") {
                Some(name) => (name.to_owned(), gunzip(&bytes)),
                None => (name.to_string(), String::from_utf8(bytes).expect("UTF-8")),
            };
            all.push(Sample { release, name, text });
        }
    }

    assert!(!all.is_empty(), "no samples in tests/released/*/{directory}");
    all
}

/// Returns the sorted entries of a directory, or nothing if it does not exist.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    paths.sort();
    paths
}

pub fn gunzip(bytes: &[u8]) -> String {
    let mut text = String::new();
    MultiGzDecoder::new(bytes).read_to_string(&mut text).expect("gzipped UTF-8");
    text
}

pub fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("not JSON ({error}): {text}"))
}

/// A `$ HEADING` line of a file in `pinned/`, with the lines below it.
pub struct Section {
    pub heading: String,
    pub lines: Vec<String>,
}

/// Reads the sections of `pinned/NAME.txt`, skipping blank lines and `#` comments.
pub fn pinned(name: &str) -> Vec<Section> {
    let path = format!("tests/compatibility/pinned/{name}.txt");
    let text = std::fs::read_to_string(&path).expect("a readable file");
    let mut sections = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix("$ ") {
            Some(heading) => sections.push(Section { heading: heading.to_owned(), lines: Vec::new() }),
            None => sections.last_mut().expect("a heading").lines.push(line.to_owned()),
        }
    }
    assert!(!sections.is_empty(), "{path} is empty");
    sections
}

impl Section {
    /// Returns one message for each line that `is_present` rejects.
    pub fn missing(&self, is_present: impl Fn(&str) -> bool) -> Vec<String> {
        let missing = self.lines.iter().filter(|line| !is_present(line));
        missing.map(|line| format!("{}: missing {line}", self.heading)).collect()
    }
}

/// Fails with the whole list, so that one test run shows every incompatibility.
#[track_caller]
pub fn assert_compatible(problems: &[String]) {
    assert!(problems.is_empty(), "incompatible with a released version:\n{}", problems.join("\n"));
}

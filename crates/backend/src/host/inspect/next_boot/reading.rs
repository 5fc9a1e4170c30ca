//! The answers of `probe.sh`. They exist only in memory, and no message quotes a file's content.

use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How much of a file the script prints.
const MAX_CONTENT_BYTES: u64 = 128 * 1024;
const NOT_FOUND: &str = "No such file or directory";

pub(super) struct Reading {
    pub is_root: bool,
    answers: BTreeMap<String, String>,
    unanswered: RefCell<BTreeSet<String>>,
}

#[derive(Clone, Copy)]
pub(super) enum Lookup<'a> {
    Found(File<'a>),
    Missing,
    /// The path has not been queried yet, or the user may not see it.
    Unknown,
}

/// Times are in seconds since the Unix epoch, by the host's clock.
#[derive(Clone, Copy)]
pub(super) struct File<'a> {
    mode: u32,
    pub size: u64,
    pub modified: i64,
    /// When the inode last changed. Unlike `modified`, this shows that an older file was moved here.
    pub touched: i64,
    /// The path without symbolic links.
    pub real_path: &'a str,
    pub is_readable: bool,
    /// What the host has selected from its content.
    pub text: Option<&'a str>,
}

/// What the host selects from a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// Nothing.
    Opaque,
    Certificates,
    /// Only its structure. The formats below add the fields that `probe/yaml.awk` lists.
    Yaml,
    KubeletConfig,
    Kubeconfig,
    Manifest,
    Network,
}

/// The part of a line that matches a pattern.
#[derive(Clone, Copy)]
pub(super) struct Match<'a> {
    pub path: &'a str,
    pub text: &'a str,
}

impl<'a> Lookup<'a> {
    pub(super) fn found(self) -> Option<File<'a>> {
        if let Self::Found(file) = self { Some(file) } else { None }
    }

    pub(super) fn is_missing(self) -> bool {
        matches!(self, Self::Missing)
    }

    pub(super) fn text(self) -> Option<&'a str> {
        self.found()?.text
    }
}

impl<'a> File<'a> {
    fn parse(answer: &'a str) -> Option<Self> {
        let mut lines = answer.splitn(3, '\n');
        let mut fields = lines.next()?.split(' ');
        let mode = u32::from_str_radix(fields.next()?, 16).ok()?;
        let size = fields.next()?.parse().ok()?;
        let real_path = lines.next()?;
        let content = lines.next().and_then(|rest| rest.strip_prefix("readable\n"));

        Some(Self {
            mode,
            size,
            modified: fields.next()?.parse().ok()?,
            touched: fields.next()?.parse().ok()?,
            real_path,
            is_readable: content.is_some(),
            text: content
                .and_then(|it| it.strip_suffix("\nstatus 0\n"))
                .filter(|_| size <= MAX_CONTENT_BYTES),
        })
    }

    pub(super) fn is_regular(self) -> bool {
        self.mode & 0o170_000 == 0o100_000
    }

    pub(super) fn is_executable(self) -> bool {
        self.mode & 0o111 != 0
    }
}

impl Reading {
    pub(super) fn new(is_root: bool) -> Self {
        Self { is_root, answers: BTreeMap::new(), unanswered: RefCell::default() }
    }

    /// Adds the answers to `queries`. If the output was cut off, the error names what was being read.
    pub(super) fn add(&mut self, queries: &BTreeSet<String>, output: &str) -> Result<(), String> {
        let mut last = "";
        for section in output.split("\n@").skip(1) {
            let mut lines = section.lines();
            last = lines.next().unwrap_or_default();
            let answer = lines.filter_map(|line| line.strip_prefix(' ')).flat_map(|line| [line, "\n"]);
            self.answers.insert(last.to_owned(), answer.collect());
        }

        let missing = queries.iter().find(|query| !self.answers.contains_key(*query));
        let unfinished = match (last, missing) {
            ("end:", None) => return Ok(()),
            ("end:" | "", Some(query)) => query,
            _ => last,
        };
        let (verb, argument) = unfinished.split_once(':').unwrap_or_default();
        Err(if argument.starts_with('/') { argument.to_owned() } else { format!("its {verb}") })
    }

    pub(super) fn take_unanswered(&self) -> BTreeSet<String> {
        self.unanswered.take()
    }

    /// Returns the answer to a query, or notes the query for the next round trip.
    pub(super) fn get(&self, verb: &str, argument: &str) -> Option<&str> {
        let query = format!("{verb}:{argument}");
        let answer = self.answers.get(&query);
        if answer.is_none() && !argument.contains(char::is_control) {
            self.unanswered.borrow_mut().insert(query);
        }
        answer.map(String::as_str)
    }

    /// Returns the exit status of a query that runs a program, unless that is missing or has timed out.
    pub(super) fn status(&self, verb: &str, argument: &str) -> Option<u32> {
        let is_own = |status: &u32| !matches!(status, 125 | 127) && !self.has_timed_out(verb, argument);
        self.raw_status(verb, argument).filter(is_own)
    }

    pub(super) fn has_timed_out(&self, verb: &str, argument: &str) -> bool {
        matches!(self.raw_status(verb, argument), Some(124 | 137))
    }

    fn raw_status(&self, verb: &str, argument: &str) -> Option<u32> {
        self.get(verb, argument)?.lines().next_back()?.strip_prefix("status ")?.parse().ok()
    }

    /// Searches files for an extended regular expression without blanks. Blanks separate the `paths`.
    pub(super) fn matches(&self, pattern: &str, paths: &str) -> Vec<Match<'_>> {
        if paths.is_empty() {
            return Vec::new();
        }
        let lines = self.get("match", &format!("{pattern} {paths}")).unwrap_or_default().lines();
        lines
            .filter_map(|line| line.split_once(':'))
            .map(|(path, text)| Match { path, text: text.trim() })
            .collect()
    }

    /// Returns the first word of a file that holds a single value. It is empty if the file is missing or
    /// unknown.
    pub(super) fn value(&self, path: &str) -> &str {
        self.matches("^[[:alnum:]._-]+", path).first().map_or("", |found| found.text)
    }

    pub(super) fn stat(&self, path: &str) -> Lookup<'_> {
        self.read(Format::Opaque, path)
    }

    pub(super) fn read(&self, format: Format, path: &str) -> Lookup<'_> {
        let verb = match format {
            Format::Opaque => "stat",
            Format::Certificates => "certificates",
            Format::Yaml => "yaml",
            Format::KubeletConfig => "kubelet-config",
            Format::Kubeconfig => "kubeconfig",
            Format::Manifest => "manifest",
            Format::Network => "network",
        };
        let Some(answer) = self.get(verb, path) else { return Lookup::Unknown };
        match File::parse(answer) {
            Some(file) => Lookup::Found(file),
            None if answer.contains(NOT_FOUND) => Lookup::Missing,
            None => Lookup::Unknown,
        }
    }

    /// Returns the sorted paths in a directory, without hidden files. A missing directory is empty.
    pub(super) fn list(&self, directory: &str) -> Option<Vec<String>> {
        let directory = directory.trim_end_matches('/');
        let answer = self.get("list", directory)?;
        if answer.starts_with("ls: ") {
            return answer.contains(NOT_FOUND).then(Vec::new);
        }
        Some(answer.lines().map(|name| format!("{directory}/{name}")).collect())
    }

    /// Returns the `.conf` files of `directories` in the order of their names. A later directory overrides a
    /// name.
    pub(super) fn drop_ins(&self, directories: &[&str]) -> Vec<String> {
        let paths = directories.iter().filter_map(|directory| self.list(directory)).flatten();
        let by_name: BTreeMap<String, String> = paths
            .filter(|path| path.rsplit('.').next() == Some("conf"))
            .map(|path| (file_name(&path).to_owned(), path))
            .collect();
        by_name.into_values().collect()
    }

    fn host_field(&self, line: usize) -> &str {
        self.get("host", "").and_then(|answer| answer.lines().nth(line)).unwrap_or_default()
    }

    fn clock(&self) -> i64 {
        self.host_field(0).parse().unwrap_or(0)
    }

    pub(super) fn booted(&self) -> i64 {
        let uptime: i64 = self.host_field(1).split('.').next().and_then(|it| it.parse().ok()).unwrap_or(0);
        self.clock().saturating_sub(uptime)
    }

    pub(super) fn boot_id(&self) -> &str {
        self.host_field(2)
    }

    pub(super) fn host_name(&self) -> &str {
        self.host_field(3)
    }

    pub(super) fn kernel(&self) -> &str {
        self.host_field(4)
    }

    /// Converts a time since the boot to the host's clock.
    pub(super) fn time_of(&self, uptime: Duration) -> i64 {
        self.booted().saturating_add_unsigned(uptime.as_secs())
    }
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Parses the first document of a YAML or JSON file. The error is the number of the line, if that is known.
pub(super) fn parse_yaml(text: &str) -> Result<Value, Option<u64>> {
    let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
    match serde_saphyr::from_multiple_with_options::<Value>(text, options) {
        Ok(documents) => Ok(documents.into_iter().next().unwrap_or_default()),
        Err(error) => Err(error.location().map(|location| location.line())),
    }
}

/// Iterates over the elements of a list. Anything else has none.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

//! Verifies host keys against known hosts files, following OpenSSH.
//!
//! See `hostfile.c` (`hostkeys_foreach`, `check_hostkeys_by_key_or_type`) and `sshconnect.c`
//! (`check_host_key`) in OpenSSH. This implementation is stricter in one respect: a matching line that cannot
//! be parsed rejects the host.

use crate::input_file;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pitstop_domain::base::text::matches_glob;
use std::path::{Path, PathBuf};

/// The location of an entry in a known hosts file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EntryLocation {
    pub(in crate::host) file: PathBuf,
    /// The 1-based line number, or 0 for the whole file.
    pub(in crate::host) line: usize,
}

impl std::fmt::Display for EntryLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.line {
            0 => self.file.display().fmt(f),
            line => write!(f, "{}:{line}", self.file.display()),
        }
    }
}

/// The names under which a host's key is looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostNames {
    host: String,
    pub(super) recorded: String,
    /// The fallback name, used if there is no entry for `recorded`.
    without_port: Option<String>,
}

impl HostNames {
    /// Returns the names for an address: `host` on port 22, otherwise `[host]:port` with `host` as the
    /// fallback.
    pub(super) fn from_address(host: &str, port: u16) -> Self {
        let host = host.to_ascii_lowercase();
        let (recorded, without_port) =
            if port == 22 { (host.clone(), None) } else { (format!("[{host}]:{port}"), Some(host.clone())) };
        Self { host, recorded, without_port }
    }

    /// Returns the names for a `HostKeyAlias`, which never includes a port.
    pub(super) fn from_alias(alias: &str) -> Self {
        let alias = alias.to_ascii_lowercase();
        Self { host: alias.clone(), recorded: alias, without_port: None }
    }

    fn all(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.recorded).chain(&self.without_port)
    }
}

/// The result of checking a host key. Only `Known` allows the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyVerdict {
    Known,
    Unknown,
    /// A different key of the same algorithm is recorded.
    Changed(EntryLocation),
    /// Keys are recorded for the host, but none with this algorithm.
    OtherAlgorithm(EntryLocation, String),
    /// The key is marked `@revoked`.
    Revoked(EntryLocation),
    /// Only a certificate authority is recorded, but the host presented a plain key.
    AuthorityOnly(EntryLocation),
    /// A recorded authority signed the certificate, but it is not valid for this host or at this time.
    BadCertificate(EntryLocation, String),
    /// A line that matches the host cannot be parsed, for the given reason.
    Unreadable(EntryLocation, String),
}

impl KeyVerdict {
    /// Returns whether another key is recorded for the host.
    pub(in crate::host) fn is_changed(&self) -> bool {
        matches!(self, Self::Changed(_) | Self::OtherAlgorithm(..))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Marker {
    None,
    Authority,
    Revoked,
}

/// A parsed line that matches the host.
struct HostEntry {
    location: EntryLocation,
    marker: Marker,
    algorithm: String,
    blob: Vec<u8>,
}

/// The contents of the known hosts files, in lookup order.
#[derive(Debug, Clone, Default)]
pub(super) struct KnownHosts {
    files: Vec<(PathBuf, String)>,
}

/// A public key presented by a host.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostKey<'a> {
    /// The key type, such as `ssh-ed25519` or `ssh-rsa`.
    pub(super) algorithm: &'a str,
    pub(super) blob: &'a [u8],
}

/// The relevant fields of a host certificate whose signature has been verified.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostCertificate<'a> {
    pub(in crate::host) key: HostKey<'a>,
    pub(in crate::host) authority: &'a [u8],
    pub(super) principals: &'a [String],
    /// Any other reason that the certificate is invalid, such as its type, its expiry or a critical option.
    pub(in crate::host) problem: Option<&'a str>,
}

impl KnownHosts {
    /// Reads the given files, treating missing ones as empty.
    pub(in crate::host) fn load(paths: &[PathBuf]) -> Result<Self, (PathBuf, std::io::Error)> {
        let mut files = Vec::new();
        for path in paths {
            match input_file::read(path, input_file::HOST_KEYS) {
                Ok(bytes) => files.push((path.clone(), String::from_utf8_lossy(&bytes).into_owned())),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err((path.clone(), error)),
            }
        }
        Ok(Self { files })
    }

    /// Adds known hosts lines from a source other than a file. `source` is shown as their location.
    pub(in crate::host) fn add(&mut self, source: &str, lines: String) {
        self.files.push((PathBuf::from(source), lines));
    }

    /// Returns the algorithms of the keys recorded under the first of the host's names that has any.
    pub(super) fn algorithms<'a>(&self, names: impl IntoIterator<Item = &'a HostNames>) -> Vec<String> {
        let algorithms_of = |name: &String| -> Vec<String> {
            let entries = self.entries(name).into_iter().flatten();
            entries.filter(|entry| entry.marker == Marker::None).map(|entry| entry.algorithm).collect()
        };
        let mut all = names.into_iter().flat_map(HostNames::all).map(algorithms_of);
        all.find(|algorithms| !algorithms.is_empty()).unwrap_or_default()
    }

    /// Checks a host key. If there is no entry for the host with its port, a key recorded without the port is
    /// accepted too.
    pub(in crate::host) fn check(&self, names: &HostNames, key: HostKey<'_>) -> KeyVerdict {
        let verdict = self.check_name(&names.recorded, key);
        let Some(without_port) = names.without_port.as_ref().filter(|_| verdict == KeyVerdict::Unknown)
        else {
            return verdict;
        };
        match self.check_name(without_port, key) {
            // The entry for port 22 may belong to a different host behind the same address.
            KeyVerdict::Changed(_) | KeyVerdict::OtherAlgorithm(..) | KeyVerdict::AuthorityOnly(_) => {
                KeyVerdict::Unknown
            }
            verdict => verdict,
        }
    }

    /// Returns whether a certificate authority is recorded for the host. Only then is a certificate
    /// requested.
    pub(super) fn has_authority<'a>(&self, names: impl IntoIterator<Item = &'a HostNames>) -> bool {
        let mut entries =
            names.into_iter().flat_map(HostNames::all).flat_map(|name| self.entries(name)).flatten();
        entries.any(|entry| entry.marker == Marker::Authority)
    }

    /// Checks a host certificate.
    ///
    /// Neither its key nor its authority may be revoked, an authority recorded for the host must have signed
    /// it, and it must list the host as a principal. A certificate from an unknown authority is checked as a
    /// plain key.
    pub(super) fn check_certificate(
        &self,
        names: &HostNames,
        certificate: &HostCertificate<'_>,
    ) -> KeyVerdict {
        for name in names.all() {
            let entries = match self.entries(name).into_iter().collect::<Result<Vec<_>, _>>() {
                Ok(entries) => entries,
                Err(verdict) => return verdict,
            };

            let is_presented = |entry: &&HostEntry| {
                entry.blob == certificate.key.blob || entry.blob == certificate.authority
            };
            if let Some(entry) =
                entries.iter().filter(|entry| entry.marker == Marker::Revoked).find(is_presented)
            {
                return KeyVerdict::Revoked(entry.location.clone());
            }

            let is_issuer =
                |entry: &&HostEntry| entry.marker == Marker::Authority && entry.blob == certificate.authority;
            let Some(entry) = entries.iter().find(is_issuer) else { continue };

            let host = &names.host;
            let matches_host = |pattern: &String| matches_glob(&pattern.to_ascii_lowercase(), host);
            return match certificate.problem {
                Some(reason) => KeyVerdict::BadCertificate(entry.location.clone(), reason.to_owned()),
                None if certificate.principals.iter().any(matches_host) => KeyVerdict::Known,
                None => KeyVerdict::BadCertificate(
                    entry.location.clone(),
                    format!("valid for {}, not {host}", format_principals(certificate.principals)),
                ),
            };
        }
        self.check(names, certificate.key)
    }

    /// Checks `key` against the entries for exactly `name`.
    pub(super) fn check_name(&self, name: &str, key: HostKey<'_>) -> KeyVerdict {
        let entries = match self.entries(name).into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(entries) => entries,
            Err(verdict) => return verdict,
        };
        let with_marker = |marker: Marker| entries.iter().filter(move |entry| entry.marker == marker);
        if let Some(entry) = with_marker(Marker::Revoked).find(|entry| entry.blob == key.blob) {
            return KeyVerdict::Revoked(entry.location.clone());
        }

        if with_marker(Marker::None).any(|entry| entry.blob == key.blob) {
            return KeyVerdict::Known;
        }
        if let Some(entry) = with_marker(Marker::None).find(|entry| entry.algorithm == key.algorithm) {
            return KeyVerdict::Changed(entry.location.clone());
        }
        if let Some(entry) = with_marker(Marker::None).next() {
            return KeyVerdict::OtherAlgorithm(entry.location.clone(), entry.algorithm.clone());
        }

        match with_marker(Marker::Authority).next() {
            Some(entry) => KeyVerdict::AuthorityOnly(entry.location.clone()),
            None => KeyVerdict::Unknown,
        }
    }

    /// Returns the entries for `name`, with `Unreadable` for each one that is malformed.
    fn entries(&self, name: &str) -> Vec<Result<HostEntry, KeyVerdict>> {
        let mut entries = Vec::new();
        for (file, text) in &self.files {
            for (index, line) in text.lines().enumerate() {
                if let Some(entry) = parse_line(line, name) {
                    let location = EntryLocation { file: file.clone(), line: index + 1 };
                    entries.push(match entry {
                        Ok((marker, algorithm, blob)) => Ok(HostEntry { location, marker, algorithm, blob }),
                        Err(reason) => Err(KeyVerdict::Unreadable(location, reason)),
                    });
                }
            }
        }
        entries
    }
}

fn format_principals(principals: &[String]) -> String {
    if principals.is_empty() { "no hosts".to_owned() } else { principals.join(", ") }
}

/// Returns the known hosts files that OpenSSH reads by default.
pub(super) fn default_files(home: Option<&Path>) -> Vec<PathBuf> {
    let user_files = home
        .into_iter()
        .flat_map(|home| ["known_hosts", "known_hosts2"].map(|name| home.join(".ssh").join(name)));
    user_files.chain(["/etc/ssh/ssh_known_hosts", "/etc/ssh/ssh_known_hosts2"].map(PathBuf::from)).collect()
}

type KeyLine = Result<(Marker, String, Vec<u8>), String>;

/// Parses one line. Returns `None` if it does not apply to `name`.
fn parse_line(line: &str, name: &str) -> Option<KeyLine> {
    let mut fields = line.split([' ', '\t']).filter(|field| !field.is_empty());
    let first = fields.next().filter(|field| !field.starts_with('#'))?;
    let (marker, patterns) = match first {
        "@revoked" => (Ok(Marker::Revoked), fields.next()?),
        "@cert-authority" => (Ok(Marker::Authority), fields.next()?),
        _ if first.starts_with('@') => (Err(format!("unknown marker {first}")), fields.next()?),
        _ => (Ok(Marker::None), first),
    };

    if !matches_patterns(patterns, name) {
        return None;
    }

    Some(marker.and_then(|marker| {
        let algorithm = fields.next().ok_or("missing key")?;
        let blob = BASE64.decode(fields.next().ok_or("missing key")?).map_err(|error| error.to_string())?;
        // A key blob starts with its length-prefixed type name.
        let has_matching_type = blob.get(4..4 + algorithm.len()) == Some(algorithm.as_bytes())
            && blob.first_chunk::<4>().map(|length| u32::from_be_bytes(*length) as usize)
                == Some(algorithm.len());
        if has_matching_type {
            Ok((marker, algorithm.to_owned(), blob))
        } else {
            Err(format!("key type is not {algorithm}"))
        }
    }))
}

fn matches_patterns(patterns: &str, name: &str) -> bool {
    if let Some(hashed) = patterns.strip_prefix("|1|") {
        return matches_hashed_name(hashed, name);
    }

    let mut matched = false;
    for pattern in patterns.split(',') {
        let (negated, pattern) = pattern.strip_prefix('!').map_or((false, pattern), |rest| (true, rest));
        // Most lines name another host, and a file can have thousands.
        let may_match =
            pattern.eq_ignore_ascii_case(name) || pattern.bytes().any(|byte| b"*?".contains(&byte));
        if may_match && !pattern.is_empty() && matches_glob(&pattern.to_ascii_lowercase(), name) {
            if negated {
                return false;
            }
            matched = true;
        }
    }
    matched
}

/// Checks a hashed host name of the form `salt|hash`: the HMAC-SHA-1 of the name keyed with the salt, both in
/// base64.
fn matches_hashed_name(hashed: &str, name: &str) -> bool {
    let Some((salt, hash)) = hashed.split_once('|') else { return false };
    let (Ok(salt), Ok(hash)) = (BASE64.decode(salt), BASE64.decode(hash)) else { return false };
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &salt);
    ring::hmac::verify(&key, name.as_bytes(), &hash).is_ok()
}

#[cfg(test)]
mod tests;

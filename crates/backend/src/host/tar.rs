//! Validates a tar stream as it arrives and computes the digest of each file in it.
//!
//! Sources: the POSIX `pax` interchange format (`ustar` headers and type `x` records) and GNU tar's long
//! names (type `L`).

use crate::store::part::hex;
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;

const BLOCK_SIZE: usize = 512;
/// The maximum size in bytes of a long name or pax header that is buffered.
const MAX_METADATA_SIZE: u64 = 64 * 1024;

/// A streaming tar parser that counts entries, hashes files and detects truncation.
#[derive(Default)]
pub(super) struct TarValidator {
    block: Vec<u8>,
    /// The bytes left in the current entry, excluding padding.
    remaining: u64,
    current: EntryContent,
    long_name: Option<String>,
    entries: u64,
    /// Hex-encoded SHA-256 digests by file name.
    digests: BTreeMap<String, String>,
    zero_blocks: u64,
    error: Option<String>,
}

/// Encodes a root-owned regular file as a tar entry that can be prepended to an archive.
///
/// `name` is truncated to 100 bytes, and `mtime` is in seconds since the Unix epoch.
pub(super) fn encode_entry(name: &str, content: &[u8], mtime: i64) -> Vec<u8> {
    let mut header = [0_u8; BLOCK_SIZE];
    let mut put = |offset: usize, bytes: &[u8]| header[offset..offset + bytes.len()].copy_from_slice(bytes);
    put(0, &name.as_bytes()[..name.len().min(100)]);
    put(100, b"0000600\0");
    put(108, b"0000000\0");
    put(116, b"0000000\0");
    put(124, format!("{:011o}\0", content.len()).as_bytes());
    put(136, format!("{:011o}\0", mtime.max(0)).as_bytes());

    // The checksum is computed with its own field set to spaces. The trailing `0` is the type flag of a
    // regular file.
    put(148, b"        0");
    put(257, b"ustar\x0000");

    let checksum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{checksum:06o}\0 ").as_bytes());
    let padding = content.len().next_multiple_of(BLOCK_SIZE) - content.len();
    [&header[..], content, &[0; BLOCK_SIZE][..padding]].concat()
}

/// The content of the entry being read.
#[derive(Default)]
enum EntryContent {
    #[default]
    Other,
    File(String, Box<Context>),
    /// A GNU long name for the next entry.
    LongName(Vec<u8>),
    /// Pax records for the next entry.
    PaxRecords(Vec<u8>),
}

impl TarValidator {
    /// Processes the next chunk of the stream, which may have any length.
    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let count = (BLOCK_SIZE - self.block.len()).min(bytes.len());
            self.block.extend_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
            if self.block.len() == BLOCK_SIZE {
                let block = std::mem::take(&mut self.block);
                self.process_block(&block);
            }
        }
    }

    fn process_block(&mut self, block: &[u8]) {
        if self.remaining > 0 {
            let count = usize::try_from(self.remaining).unwrap_or(BLOCK_SIZE).min(BLOCK_SIZE);
            self.process_content(&block[..count]);
            self.remaining -= count as u64;
            if self.remaining == 0 {
                self.finish_entry();
            }
        } else if block.iter().all(|byte| *byte == 0) {
            self.zero_blocks += 1;
        } else if self.error.is_none() && self.zero_blocks == 0 {
            match parse_size(block) {
                Some(size) => self.begin_entry(block, size),
                None => self.error = Some("not a tar archive".to_owned()),
            }
        }
    }

    fn begin_entry(&mut self, header: &[u8], size: u64) {
        let type_flag = header[156];
        // Long names (over 100 characters) and pax records have their own headers, but are not entries.
        let is_entry = !matches!(type_flag, b'L' | b'K' | b'x' | b'g');
        self.entries += u64::from(is_entry);
        self.current = match type_flag {
            b'0' | 0 | b'7' => {
                let name = self.long_name.take().unwrap_or_else(|| parse_name(header));
                EntryContent::File(name, Box::new(Context::new(&SHA256)))
            }
            b'L' if size <= MAX_METADATA_SIZE => EntryContent::LongName(Vec::new()),
            b'x' if size <= MAX_METADATA_SIZE => EntryContent::PaxRecords(Vec::new()),
            _ => EntryContent::Other,
        };

        if is_entry {
            self.long_name = None;
        }
        self.remaining = size;
        if size == 0 {
            self.finish_entry();
        }
    }

    fn process_content(&mut self, bytes: &[u8]) {
        match &mut self.current {
            EntryContent::File(_, hash) => hash.update(bytes),
            EntryContent::LongName(text) | EntryContent::PaxRecords(text) => text.extend_from_slice(bytes),
            EntryContent::Other => {}
        }
    }

    fn finish_entry(&mut self) {
        match std::mem::take(&mut self.current) {
            EntryContent::File(name, hash) => {
                self.digests.insert(name, hex(hash.finish().as_ref()));
            }
            EntryContent::LongName(text) => self.long_name = Some(parse_nul_terminated(&text)),
            EntryContent::PaxRecords(text) => {
                self.long_name = parse_pax_path(&text).or(self.long_name.take());
            }
            EntryContent::Other => {}
        }
    }

    /// Returns the number of entries and the file digests, or a message if the archive is invalid, truncated
    /// or empty.
    pub(super) fn finish(self) -> Result<(u64, BTreeMap<String, String>), String> {
        if let Some(error) = self.error {
            return Err(error);
        }
        if self.remaining > 0 || !self.block.is_empty() || self.zero_blocks < 2 {
            return Err("the archive is truncated".to_owned());
        }
        if self.entries == 0 {
            Err("the archive is empty".to_owned())
        } else {
            Ok((self.entries, self.digests))
        }
    }
}

fn parse_nul_terminated(bytes: &[u8]) -> String {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    pitstop_domain::base::text::sanitize(&String::from_utf8_lossy(&bytes[..end]))
}

fn parse_name(header: &[u8]) -> String {
    let name = parse_nul_terminated(&header[..100]);
    let prefix = parse_nul_terminated(&header[345..500]);
    // GNU headers store timestamps where POSIX headers store the prefix.
    let is_posix = header.get(257..263) == Some(b"ustar\0".as_slice());
    if prefix.is_empty() || !is_posix { name } else { format!("{prefix}/{name}") }
}

/// Extracts the path from pax records, where it is a line of the form `LENGTH path=NAME`.
fn parse_pax_path(records: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(records);
    let mut paths = text.lines().filter_map(|line| line.split_once(' ')?.1.strip_prefix("path="));
    paths.next().map(pitstop_domain::base::text::sanitize)
}

/// Returns the content size from a header, or `None` if `block` is not a valid header.
fn parse_size(block: &[u8]) -> Option<u64> {
    if block.get(257..262) != Some(b"ustar") {
        return None;
    }
    let field = block.get(124..136)?;
    if field[0] & 0x80 != 0 {
        // GNU tar uses a binary encoding for sizes of 8 GiB and above.
        return Some(field[4..].iter().fold(0, |size, byte| size << 8 | u64::from(*byte)));
    }
    let text = std::str::from_utf8(field).ok()?;
    u64::from_str_radix(text.trim_matches(['\0', ' ']), 8).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn create_archive(dir: &Path, format: &str) -> Vec<u8> {
        let output = std::process::Command::new("tar")
            .arg("-C")
            .arg(dir)
            .args([&format!("--format={format}"), "-cf", "-", "a"])
            .output()
            .expect("tar");
        assert!(output.status.success());
        output.stdout
    }

    fn validate(bytes: &[u8], chunk_size: usize) -> Result<(u64, BTreeMap<String, String>), String> {
        let mut validator = TarValidator::default();
        bytes.chunks(chunk_size).for_each(|chunk| validator.update(chunk));
        validator.finish()
    }

    #[test]
    fn hashes_files_and_detects_invalid_archives() {
        let dir = tempfile::tempdir().expect("dir");
        let deep = dir.path().join("a").join("n".repeat(120));
        std::fs::create_dir_all(&deep).expect("dirs");
        std::fs::write(deep.join("key"), vec![7; 5000]).expect("write");
        std::fs::write(dir.path().join("a/empty"), "").expect("write");

        let digest = |bytes: &[u8]| hex(ring::digest::digest(&SHA256, bytes).as_ref());
        let long = format!("a/{}/key", "n".repeat(120));
        let files = BTreeMap::from([("a/empty".to_owned(), digest(b"")), (long, digest(&[7; 5000]))]);
        for format in ["gnu", "posix"] {
            let bytes = create_archive(dir.path(), format);
            for chunk_size in [1, 511, 512, 4096] {
                assert_eq!(validate(&bytes, chunk_size), Ok((4, files.clone())), "{format} {chunk_size}");
            }
            assert!(validate(&bytes[..4000], 512).is_err());
            assert!(validate(&bytes[..4100], 512).is_err());
        }

        assert!(
            validate(b"Sorry, user ops is not allowed to execute tar. ".repeat(20).as_slice(), 512).is_err()
        );
        assert!(validate(&[0; 1024], 512).is_err());
    }

    #[test]
    fn encoded_entry_can_be_prepended_to_archive() {
        let dir = tempfile::tempdir().expect("dir");
        std::fs::create_dir(dir.path().join("a")).expect("dir");
        std::fs::write(dir.path().join("a/file"), "x").expect("write");

        let name = "configmaps/kube-system/kubeadm-config.json";
        let bytes =
            [encode_entry(name, &[b'y'; 700], 1_790_000_000), create_archive(dir.path(), "gnu")].concat();
        let (entries, files) = validate(&bytes, 512).expect("whole");
        assert_eq!((entries, files.len()), (3, 2));

        let path = dir.path().join("both.tar");
        std::fs::write(&path, &bytes).expect("write");

        let read = |arguments: &[&str]| {
            let output = std::process::Command::new("tar").args(arguments).arg(&path).output().expect("tar");
            assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
            String::from_utf8(output.stdout).expect("text")
        };
        assert_eq!(read(&["-tf"]), format!("{name}\na/\na/file\n"));
        assert!(read(&["--utc", "-tvf"]).starts_with("-rw------- 0/0             700 2026-09-21 14:13"));
        assert_eq!(read(&["-O", "--wildcards", "-x", "configmaps/*", "-f"]), "y".repeat(700));
    }
}

//! Validates a tar stream as it arrives and computes the digest of each file in it.
//!
//! The library's own reader blocks, and accepts an archive that ends without its marker. So only the headers
//! and the pax records are left to it.

use crate::store::part::hex;
use pitstop_domain::base::text::sanitize;
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;
use tar::{EntryType, Header, PaxExtensions};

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
/// `mtime` is in seconds since the Unix epoch.
pub(super) fn encode_entry(name: &str, content: &[u8], mtime: i64) -> std::io::Result<Vec<u8>> {
    let mut header = Header::new_ustar();
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(content.len() as u64);
    header.set_mtime(mtime.try_into().unwrap_or(0));

    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, name, content)?;
    // Finishing the archive would add its end marker.
    Ok(archive.get_ref().clone())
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
    pub(in crate::host) fn update(&mut self, mut bytes: &[u8]) {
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
            let header = Header::from_byte_slice(block);
            let has_magic = header.as_ustar().is_some() || header.as_gnu().is_some();
            match header.entry_size() {
                Ok(size) if has_magic => self.begin_entry(header, size),
                _ => self.error = Some("not a tar archive".to_owned()),
            }
        }
    }

    fn begin_entry(&mut self, header: &Header, size: u64) {
        use EntryType::{Continuous, GNULongLink, GNULongName, Regular, XGlobalHeader, XHeader};
        // Long names (over 100 characters) and pax records have their own headers, but are not entries.
        let is_entry = !matches!(header.entry_type(), GNULongName | GNULongLink | XHeader | XGlobalHeader);
        self.entries += u64::from(is_entry);
        self.current = match header.entry_type() {
            Regular | Continuous => {
                let name = self.long_name.take().unwrap_or_else(|| printable(&header.path_bytes()));
                EntryContent::File(name, Box::new(Context::new(&SHA256)))
            }
            GNULongName if size <= MAX_METADATA_SIZE => EntryContent::LongName(Vec::new()),
            XHeader if size <= MAX_METADATA_SIZE => EntryContent::PaxRecords(Vec::new()),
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
            EntryContent::LongName(text) => self.long_name = Some(printable(&text)),
            EntryContent::PaxRecords(text) => {
                let path = PaxExtensions::new(&text).flatten().find(|record| record.key() == Ok("path"));
                self.long_name = path.map(|path| printable(path.value_bytes())).or(self.long_name.take());
            }
            EntryContent::Other => {}
        }
    }

    /// Returns the number of entries and the file digests, or a message if the archive is invalid, truncated
    /// or empty.
    pub(in crate::host) fn finish(self) -> Result<(u64, BTreeMap<String, String>), String> {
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

fn printable(name: &[u8]) -> String {
    sanitize(String::from_utf8_lossy(name).trim_end_matches('\0'))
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
        let bytes = [
            encode_entry(name, &[b'y'; 700], 1_790_000_000).expect("an entry"),
            create_archive(dir.path(), "gnu"),
        ]
        .concat();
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

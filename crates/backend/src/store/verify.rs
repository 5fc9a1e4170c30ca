//! Verifies etcd snapshots, both while they are streamed and when they are read from disk.
//!
//! A snapshot is a member's bbolt file followed by the SHA-256 digest of that file (see
//! `server/etcdserver/api/v3rpc/maintenance.go` in etcd). Unlike `etcdctl snapshot status`, this module
//! checks the digest.

use super::part::{hex, read_sidecar};
use super::writer::drop_page_cache;
use super::{SnapshotFile, SnapshotMeta};
use crate::{Error, Result};
use ring::digest::{Context, SHA256};
use std::io::Read;
use std::path::Path;

/// The length in bytes of the trailing digest.
pub(crate) const TRAILER_LEN: usize = 32;
/// The bbolt magic number, which follows the 16-byte header of the meta page.
pub(super) const MAGIC: u32 = 0xED0C_DAED;
/// The largest accepted bbolt page size, in bytes.
pub(super) const MAX_PAGE_SIZE: u64 = 65536;
const HEADER_LEN: usize = 28;

/// Verifies a file that is supplied in chunks of any size.
pub(crate) trait Verifier: Send {
    fn update(&mut self, bytes: &[u8]);

    /// Returns the hex-encoded SHA-256 digest of all input, or a description of the defect.
    fn finish(self: Box<Self>) -> Result<String, String>;
}

/// A verifier that computes the digest and accepts any content.
#[derive(Clone)]
pub(crate) struct Checksum(Context);

impl Checksum {
    /// Returns the hex-encoded SHA-256 digest of the input so far.
    pub(crate) fn hex(&self) -> String {
        hex(self.0.clone().finish().as_ref())
    }
}

impl Default for Checksum {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Verifier for Checksum {
    fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(self: Box<Self>) -> Result<String, String> {
        Ok(self.hex())
    }
}

/// A verifier that accepts only intact etcd snapshots.
#[derive(Default)]
pub(crate) struct SnapshotVerifier {
    hash: Checksum,
    head: Vec<u8>,
    tail: Vec<u8>,
    size: u64,
}

impl Verifier for SnapshotVerifier {
    fn update(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        let missing = (HEADER_LEN - self.head.len()).min(bytes.len());
        self.head.extend_from_slice(&bytes[..missing]);

        if bytes.len() >= TRAILER_LEN {
            let (body, tail) = bytes.split_at(bytes.len() - TRAILER_LEN);
            self.hash.update(&self.tail);
            self.hash.update(body);
            self.tail.clear();
            self.tail.extend_from_slice(tail);
        } else {
            self.tail.extend_from_slice(bytes);
            let surplus = self.tail.len().saturating_sub(TRAILER_LEN);
            self.hash.update(&self.tail[..surplus]);
            self.tail.drain(..surplus);
        }
    }

    fn finish(mut self: Box<Self>) -> Result<String, String> {
        let Some(size) = self.size.checked_sub(TRAILER_LEN as u64).filter(|_| self.head.len() == HEADER_LEN)
        else {
            return Err(format!("file ends after {} bytes", self.size));
        };

        // The file uses the byte order of the member's machine, which may differ from ours (s390x is
        // big-endian).
        let bytes = |offset: usize| [0, 1, 2, 3].map(|index| self.head[offset + index]);
        let orders: [fn([u8; 4]) -> u32; 2] = [u32::from_le_bytes, u32::from_be_bytes];
        let order = orders.into_iter().find(|decode| decode(bytes(16)) == MAGIC);
        let page_size = order.map_or(0, |decode| u64::from(decode(bytes(24))));
        if !page_size.is_power_of_two() || page_size > MAX_PAGE_SIZE {
            return Err("not an etcd database file".to_owned());
        }

        if !size.is_multiple_of(page_size) {
            return Err(format!(
                "size ({} bytes) is not a whole number of pages plus a digest; the file is truncated or the digest \
                 is missing",
                self.size
            ));
        }

        let digest = self.hash.hex();
        let expected = hex(&self.tail);
        if digest != expected {
            return Err(format!(
                "digest is {digest}, expected {expected}; the data was corrupted in transit or on disk"
            ));
        }

        self.hash.update(&self.tail);
        Ok(self.hash.hex())
    }
}

/// Verifies a snapshot on disk against its trailing digest and its sidecar.
///
/// This blocks while it reads the entire file, so do not call it on a thread that must stay responsive.
pub fn verify(path: &Path) -> Result<SnapshotFile> {
    let fail = |message: String| Error::local("verify snapshot", path.display(), message);
    let io = |error: std::io::Error| fail(error.to_string());
    let meta: SnapshotMeta = read_sidecar(path).map_err(fail)?;
    let mut file = std::fs::File::open(path).map_err(io)?;
    drop_page_cache(&file, 0, 0);

    // The contents were verified before encryption, and only a recipient can verify them again.
    let mut verifier: Box<dyn Verifier> = if meta.sealed.is_some() {
        Box::new(Checksum::default())
    } else {
        Box::new(SnapshotVerifier::default())
    };

    let mut size = 0_u64;
    let mut buffer = vec![0; 256 * 1024];
    while let count @ 1.. = file.read(&mut buffer).map_err(io)? {
        size += count as u64;
        verifier.update(&buffer[..count]);
    }

    let sha256 = verifier.finish().map_err(fail)?;
    if (size, &sha256) != (meta.size, &meta.sha256) {
        return Err(fail(format!("the snapshot is valid, but does not match its metadata file ({sha256})")));
    }
    Ok(SnapshotFile { path: path.to_owned(), meta })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use ring::digest::digest;

    /// Builds a minimal valid snapshot: pages with the meta magic, followed by their digest.
    pub(in super::super) fn snapshot(pages: usize) -> Vec<u8> {
        snapshot_with_byte_order(pages, u32::to_le_bytes)
    }

    fn snapshot_with_byte_order(pages: usize, order: fn(u32) -> [u8; 4]) -> Vec<u8> {
        let mut bytes = vec![0_u8; pages * 4096];
        bytes[16..20].copy_from_slice(&order(MAGIC));
        bytes[24..28].copy_from_slice(&order(4096));
        let trailer = digest(&SHA256, &bytes);
        bytes.extend_from_slice(trailer.as_ref());
        bytes
    }

    fn verify_chunks(bytes: &[u8], chunk_size: usize) -> Result<String, String> {
        let mut verifier = Box::new(SnapshotVerifier::default());
        bytes.chunks(chunk_size).for_each(|chunk| verifier.update(chunk));
        verifier.finish()
    }

    #[test]
    fn accepts_valid_snapshot_with_any_chunk_size() {
        let bytes = snapshot(3);
        let expected = hex(digest(&SHA256, &bytes).as_ref());
        for chunk_size in [1, 7, 31, 32, 33, 4096, 100_000] {
            assert_eq!(verify_chunks(&bytes, chunk_size).as_deref(), Ok(expected.as_str()), "{chunk_size}");
        }
    }

    #[test]
    fn accepts_big_endian_but_not_mixed_byte_order() {
        let bytes = snapshot_with_byte_order(3, u32::to_be_bytes);
        assert!(verify_chunks(&bytes, 4096).is_ok());
        let mut mixed = bytes;
        mixed[24..28].copy_from_slice(&4096_u32.to_le_bytes());
        assert!(verify_chunks(&mixed, 4096).expect_err("two orders in one file").contains("database file"));
    }

    #[test]
    fn describes_each_defect() {
        let valid = snapshot(3);
        let mut flipped = valid.clone();
        flipped[5000] ^= 1;
        assert!(verify_chunks(&flipped, 4096).expect_err("flipped").contains("corrupted in transit"));
        assert!(verify_chunks(&valid[..9000], 4096).expect_err("cut").contains("whole number of pages"));
        assert!(
            verify_chunks(&valid[..valid.len() - 32], 4096)
                .expect_err("no digest")
                .contains("digest is missing")
        );
        assert!(verify_chunks(&valid[..20], 4096).expect_err("short").contains("ends after 20"));
        assert!(verify_chunks(&[], 1).expect_err("empty").contains("ends after 0"));

        let mut foreign = valid;
        foreign[17] ^= 1;
        assert!(verify_chunks(&foreign, 4096).expect_err("foreign").contains("database file"));
    }
}

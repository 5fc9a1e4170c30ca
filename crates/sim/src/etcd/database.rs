//! Generates an etcd database file with bbolt's layout and pseudorandom content.
//!
//! Sources: bbolt `internal/common/page.go` and `meta.go` (page header, meta page, FNV-1a checksum).

use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};

/// The size of a bbolt page in bytes.
pub const PAGE_SIZE: u64 = 4096;
/// The number of bytes per message of a snapshot stream, as in etcd.
pub const BLOB_SIZE: u64 = 32 * 1024;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// The size in bytes of a page header, and also of a leaf element.
const HEADER_SIZE: usize = 16;
const FLAG_LEAF: u16 = 0x02;
const FLAG_META: u16 = 0x04;
const FLAG_FREELIST: u16 = 0x10;

/// The page that holds the root bucket.
const ROOT_PAGE: u64 = 3;

/// A point-in-time database file that is generated as it is read, once from start to end.
pub struct Database {
    /// The keys and values of the `members` bucket.
    members: Vec<(String, String)>,
    seed: u64,
    revision: u64,
    pages: u64,
    next_page: u64,
    hash: Sha256,
}

impl Database {
    /// Creates a database of `size` bytes, a multiple of `PAGE_SIZE`, for the cluster ID `seed` at
    /// `revision`. Each member is given as its ID, name and learner flag.
    pub fn new(seed: u64, revision: u64, size: u64, members: &[(u64, String, bool)]) -> Self {
        let entry = |(id, name, learner): &(u64, String, bool)| {
            let value = serde_json::json!({ "id": id, "name": name, "isLearner": learner });
            (format!("{id:x}"), value.to_string())
        };
        let mut members: Vec<_> = members.iter().map(entry).collect();
        members.sort();
        Self { members, seed, revision, pages: size / PAGE_SIZE, next_page: 0, hash: Sha256::new() }
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> u64 {
        (self.pages - self.next_page) * PAGE_SIZE
    }

    /// Returns up to `BLOB_SIZE` more bytes, or `None` at the end of the file.
    pub fn next_blob(&mut self) -> Option<Bytes> {
        let count = (self.pages - self.next_page).min(BLOB_SIZE / PAGE_SIZE);
        if count == 0 {
            return None;
        }
        let mut blob = BytesMut::with_capacity(usize::try_from(count * PAGE_SIZE).unwrap_or_default());
        for page in self.next_page..self.next_page + count {
            self.write_page(page, &mut blob);
        }
        self.next_page += count;
        self.hash.update(&blob);
        Some(blob.freeze())
    }

    /// Returns the SHA-256 digest of the bytes read so far, which is the trailer of a snapshot stream.
    pub fn digest(&self) -> Bytes {
        Bytes::copy_from_slice(&self.hash.clone().finalize())
    }

    fn write_page(&self, page: u64, out: &mut BytesMut) {
        let end = out.len() + usize::try_from(PAGE_SIZE).unwrap_or_default();
        let flags = match page {
            0 | 1 => FLAG_META,
            2 => FLAG_FREELIST,
            _ => FLAG_LEAF,
        };

        out.put_u64_le(page);
        out.put_u16_le(flags);
        out.put_u16_le(0);
        out.put_u32_le(0);

        match flags {
            FLAG_META => self.write_meta(page, out),
            FLAG_LEAF if page == ROOT_PAGE => {
                out.truncate(out.len() - HEADER_SIZE);
                out.put_slice(&self.root_page());
            }
            FLAG_LEAF => self.fill(page, end, out),
            _ => {}
        }
        out.resize(end, 0);
    }

    fn write_meta(&self, page: u64, out: &mut BytesMut) {
        let start = out.len();
        out.put_u32_le(MAGIC);
        out.put_u32_le(VERSION);
        out.put_u32_le(u32::try_from(PAGE_SIZE).unwrap_or_default());
        out.put_u32_le(0);
        out.put_u64_le(ROOT_PAGE);
        out.put_u64_le(0); // root bucket's sequence
        out.put_u64_le(2); // free list's page
        out.put_u64_le(self.pages); // high water mark
        out.put_u64_le(2 * self.revision + page); // transaction
        let checksum = fnv1a(&out[start..]);
        out.put_u64_le(checksum);
    }

    /// Builds the root page. Its only bucket is small enough to be stored inline, as a zero page ID and
    /// sequence followed by one leaf page.
    fn root_page(&self) -> Vec<u8> {
        let members: Vec<_> =
            self.members.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes())).collect();
        let bucket = [vec![0; 16], leaf_page(0, 0, &members)].concat();
        leaf_page(ROOT_PAGE, 1, &[(b"members", &bucket)])
    }

    /// Fills a page with pseudorandom numbers (splitmix64) so that the file does not compress well.
    fn fill(&self, page: u64, end: usize, out: &mut BytesMut) {
        let mut state = self.seed ^ page.wrapping_mul(0x2545_F491_4F6C_DD1D) ^ self.revision.rotate_left(17);
        while out.len() + 8 <= end {
            state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
            let mut word = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            word = (word ^ (word >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            out.put_u64_le(word ^ (word >> 31));
        }
    }
}

/// Builds a leaf page of keys and values. `flags` applies to each element, where 1 marks a bucket.
fn leaf_page(page: u64, flags: u32, entries: &[(&[u8], &[u8])]) -> Vec<u8> {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or_default();
    let mut out = Vec::new();
    out.put_u64_le(page);
    out.put_u16_le(FLAG_LEAF);
    out.put_u16_le(u16::try_from(entries.len()).unwrap_or_default());
    out.put_u32_le(0);

    // The offset from each element to its key.
    let mut key_offset = u32::try_from(entries.len() * HEADER_SIZE).unwrap_or_default();
    for (key, value) in entries {
        out.put_u32_le(flags);
        out.put_u32_le(key_offset);
        out.put_u32_le(length(key));
        out.put_u32_le(length(value));
        key_offset = key_offset + length(key) + length(value) - 16;
    }

    for (key, value) in entries {
        out.extend([*key, *value].concat());
    }
    out
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(size: u64, revision: u64) -> (Vec<u8>, Bytes) {
        let mut database = Database::new(42, revision, size, &[(0x2a, "cp-1".to_owned(), false)]);
        let mut all = Vec::new();
        while let Some(blob) = database.next_blob() {
            all.extend_from_slice(&blob);
        }
        (all, database.digest())
    }

    #[test]
    fn has_valid_size_meta_page_and_digest() {
        let (bytes, digest) = read(10 * PAGE_SIZE, 5);
        assert_eq!(bytes.len(), 10 * 4096);
        assert_eq!(&bytes[16..20], &0xED0C_DAED_u32.to_le_bytes());
        assert_eq!(fnv1a(&bytes[16..72]).to_le_bytes(), bytes[72..80]);
        assert_eq!(Sha256::digest(&bytes)[..], digest[..]);
    }

    #[test]
    fn digest_is_deterministic_per_revision() {
        assert_eq!(read(20 * PAGE_SIZE, 5).1, read(20 * PAGE_SIZE, 5).1);
        assert_ne!(read(20 * PAGE_SIZE, 5).1, read(20 * PAGE_SIZE, 6).1);
    }
}

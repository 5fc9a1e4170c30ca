//! Extracts the etcd member list from the database pages of a snapshot as it is streamed.
//!
//! The database is a bbolt file (`internal/common/page.go`, `bucket.go`), with one page tree per bucket and a
//! root tree that lists the buckets. Only pages that may belong to a small bucket are retained. Pages with
//! Kubernetes objects, which make up nearly all of the file, are discarded immediately.

use super::verify::{MAGIC, MAX_PAGE_SIZE};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::etcd::stored::StoredMembers;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The size in bytes of a page header, a page element and a bucket header.
const HEADER_SIZE: usize = 16;
const BRANCH_PAGE: u64 = 1;
const LEAF_PAGE: u64 = 2;
const MAX_SHORT_KEY_LEN: u64 = 16;
/// The maximum total size of the retained pages.
const MAX_RETAINED_BYTES: usize = 64 * 1024 * 1024;

/// The reason why the member list cannot be read.
type ParseError = &'static str;
type PageEntry = (Vec<u8>, Vec<u8>);

/// An incremental parser that finds the member list in a bbolt file.
#[derive(Default)]
pub(crate) struct MemberScanner {
    /// The bytes of an incomplete page.
    partial_page: Vec<u8>,
    page_size: usize,
    is_big_endian: bool,
    root_page: u64,
    next_page: u64,
    /// The last overflow page of the retained pages so far.
    retain_until: u64,
    retained: BTreeMap<u64, Vec<u8>>,
}

/// A value in the `members` bucket.
#[derive(Deserialize)]
struct Member {
    #[serde(default)]
    name: String,
    #[serde(default, rename = "isLearner")]
    learner: bool,
}

impl MemberScanner {
    /// Consumes the next chunk of the file. Returns the members once all pages that describe them have
    /// arrived.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Result<Option<StoredMembers>, ParseError> {
        self.partial_page.extend_from_slice(bytes);
        if self.page_size == 0 {
            if self.partial_page.len() < 3 * HEADER_SIZE {
                return Ok(None);
            }
            self.parse_meta_page()?;
        }

        let bytes = std::mem::take(&mut self.partial_page);
        let pages = bytes.chunks_exact(self.page_size);
        self.partial_page = pages.remainder().to_owned();

        let mut is_new = false;
        for page in pages {
            is_new |= self.retain_page(page);
            self.next_page += 1;
        }
        if self.retained.len().saturating_mul(self.page_size) > MAX_RETAINED_BYTES {
            return Err("too many small buckets");
        }
        if is_new { self.parse_members() } else { Ok(None) }
    }

    fn parse_meta_page(&mut self) -> Result<(), ParseError> {
        // The file uses the byte order of the member's machine.
        self.is_big_endian = self.partial_page[HEADER_SIZE..HEADER_SIZE + 4] == MAGIC.to_be_bytes();
        let number = |offset, length| self.read_uint(&self.partial_page, offset, length).unwrap_or_default();
        let magic = number(16, 4);
        let size = number(24, 4);
        let root = number(32, 8);
        if magic != u64::from(MAGIC) || !(512..=MAX_PAGE_SIZE).contains(&size) {
            return Err("not an etcd database file");
        }
        self.page_size = usize::try_from(size).unwrap_or(usize::MAX);
        self.root_page = root;
        Ok(())
    }

    fn read_uint(&self, bytes: &[u8], offset: usize, length: usize) -> Option<u64> {
        let bytes = bytes.get(offset..offset.checked_add(length)?)?;
        let join = |number: u64, byte: &u8| (number << 8) | u64::from(*byte);
        Some(if self.is_big_endian { bytes.iter().fold(0, join) } else { bytes.iter().rev().fold(0, join) })
    }

    /// Retains `page` if it may belong to a small bucket or is an overflow page of such a page, and returns
    /// whether it did. A free page can look like one in use, so each page is evaluated independently.
    fn retain_page(&mut self, page: &[u8]) -> bool {
        let number = |offset, length| self.read_uint(page, offset, length).unwrap_or_default();
        let kind = number(8, 2);
        let count = number(10, 2);
        let overflow = number(12, 4);
        let first_key = number(HEADER_SIZE + if kind == LEAF_PAGE { 8 } else { 4 }, 4);
        let is_tree = number(0, 8) == self.next_page && matches!(kind, BRANCH_PAGE | LEAF_PAGE);
        if is_tree && (count == 0 || first_key <= MAX_SHORT_KEY_LEN) {
            self.retain_until = self.retain_until.max(self.next_page.saturating_add(overflow));
        } else if self.next_page > self.retain_until || self.retain_until == 0 {
            return false;
        }
        self.retained.insert(self.next_page, page.to_owned());
        true
    }

    /// Parses the member list, or returns `None` if some of its pages have not arrived yet.
    fn parse_members(&self) -> Result<Option<StoredMembers>, ParseError> {
        let Some(buckets) = self.tree_entries(self.root_page)? else { return Ok(None) };
        let mut found = StoredMembers::default();
        for (name, bucket) in &buckets {
            let is_members = name == b"members";
            if !is_members && name != b"members_removed" {
                continue;
            }

            // The bucket header holds a root page ID and a sequence number. An inline bucket has no root
            // page, and its data follows the header.
            let entries = match self.read_uint(bucket, 0, 8) {
                Some(0) => self.leaf_entries(&bucket[HEADER_SIZE.min(bucket.len())..])?,
                Some(root) => match self.tree_entries(root)? {
                    Some(entries) => entries,
                    None => return Ok(None),
                },
                None => return Err("truncated bucket"),
            };

            for (key, value) in entries {
                let id = String::from_utf8(key).ok().and_then(|text| u64::from_str_radix(&text, 16).ok());
                let id = id.ok_or("member has no ID")?;
                if is_members {
                    let member: Member =
                        serde_json::from_slice(&value).map_err(|_| "invalid member entry")?;
                    found.members.insert(id, (sanitize(&member.name), member.learner));
                } else {
                    found.removed.insert(id);
                }
            }
        }
        if found.members.is_empty() { Err("no members found") } else { Ok(Some(found)) }
    }

    /// Returns all entries of the tree at `root`, or `None` if some of its pages have not arrived yet.
    fn tree_entries(&self, root: u64) -> Result<Option<Vec<PageEntry>>, ParseError> {
        let mut pages = vec![root];
        let mut entries = Vec::new();
        let mut visited = 0;
        while let Some(page) = pages.pop() {
            let Some(bytes) = self.page_with_overflow(page) else { return Ok(None) };
            visited += 1;
            if visited > self.retained.len() {
                return Err("page cycle detected");
            }
            if self.read_uint(&bytes, 8, 2) == Some(LEAF_PAGE) {
                entries.extend(self.leaf_entries(&bytes)?);
                continue;
            }
            for element in 1..=self.element_count(&bytes) {
                pages.push(self.read_uint(&bytes, element * HEADER_SIZE + 8, 8).ok_or("truncated page")?);
            }
        }
        Ok(Some(entries))
    }

    fn element_count(&self, page: &[u8]) -> usize {
        self.read_uint(page, 10, 2).and_then(|count| usize::try_from(count).ok()).unwrap_or_default()
    }

    fn page_with_overflow(&self, page: u64) -> Option<Vec<u8>> {
        let overflow = self.read_uint(self.retained.get(&page)?, 12, 4)?;
        if overflow > MAX_PAGE_SIZE {
            return None;
        }
        (page..=page.checked_add(overflow)?).try_fold(Vec::new(), |mut all, page| {
            all.extend_from_slice(self.retained.get(&page)?);
            Some(all)
        })
    }

    fn leaf_entries(&self, page: &[u8]) -> Result<Vec<PageEntry>, ParseError> {
        let mut length = 0;
        let mut entry = |element: usize| {
            let number =
                |offset| usize::try_from(self.read_uint(page, element * HEADER_SIZE + offset, 4)?).ok();
            let key = element * HEADER_SIZE + number(4)?;
            let key_len = number(8)?;
            let value_len = number(12)?;
            length += key_len + value_len;
            let value = key + key_len;
            // bbolt never writes entries that exceed their page.
            (length <= page.len()).then_some(())?;
            Some((page.get(key..value)?.to_owned(), page.get(value..value + value_len)?.to_owned()))
        };
        (1..=self.element_count(page)).map(|element| entry(element).ok_or("truncated page")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The database of a real member that etcd 3.4 restored from a snapshot. It still lists the two previous
    /// members.
    const RESTORED: &[u8] = include_bytes!("../../../../tests/servers/etcd/restored-by-3.4.db");

    fn scan(file: &[u8], chunk_size: usize) -> Result<Option<StoredMembers>, ParseError> {
        let mut pages = MemberScanner::default();
        for bytes in file.chunks(chunk_size) {
            if let Some(members) = pages.feed(bytes)? {
                return Ok(Some(members));
            }
        }
        Ok(None)
    }

    #[test]
    fn reads_members_with_any_chunk_size() {
        for chunk_size in [1, 47, 4096, 5000, 32 * 1024] {
            let found = scan(RESTORED, chunk_size).unwrap().unwrap();
            let names: Vec<&str> = found.members.values().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, ["b", "z", "a"], "{chunk_size}");
            assert_eq!(found.removed, [0x3760_a4ec_3b84_f7fa].into(), "{chunk_size}");
        }
    }

    #[test]
    fn handles_corrupt_database_without_panicking() {
        for offset in (0..RESTORED.len()).step_by(5) {
            for byte in [0, 0x7f, 0xff] {
                let mut file = RESTORED.to_vec();
                file[offset] = byte;
                let _ = scan(&file, 32 * 1024);
            }
        }
        assert_eq!(scan(&RESTORED[..8192], 4096), Ok(None));
        assert!(scan(&[7; 8192], 4096).unwrap_err().contains("not an etcd database file"));

        // A branch page that points to itself.
        let mut file = RESTORED.to_vec();
        let root = usize::from(file[32]) * 4096;
        file[root + 8..root + 12].copy_from_slice(&[1, 0, 1, 0]);
        file[root + 20..root + 32].copy_from_slice(&[0, 0, 0, 0, RESTORED[32], 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(scan(&file, 4096), Err("page cycle detected"));
    }
}

//! Extracts the etcd member list from the database pages of a snapshot as it is streamed.
//!
//! The database is a bbolt file (`internal/common/page.go`, `bucket.go`), with one page tree per bucket and a root tree
//! that lists the buckets. Only pages that may belong to a small bucket are retained. Pages with Kubernetes objects,
//! which make up nearly all of the file, are discarded immediately.

use super::verify::{MAGIC, MOST_PAGE};
use crate::domain::etcd::stored::StoredMembers;
use crate::domain::text::clean;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The size in bytes of a page header, a page element and a bucket header.
const HEAD: usize = 16;
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
const SHORT_KEY: u64 = 16;
/// The maximum total size of the retained pages.
const MOST: usize = 64 * 1024 * 1024;

/// The reason why the member list cannot be read.
type Broken = &'static str;
type PageEntry = (Vec<u8>, Vec<u8>);

/// An incremental parser that finds the member list in a bbolt file.
#[derive(Default)]
pub(crate) struct Pages {
    /// The bytes of an incomplete page.
    begun: Vec<u8>,
    page_size: usize,
    is_big_endian: bool,
    root: u64,
    next: u64,
    /// The last overflow page of the retained pages so far.
    until: u64,
    kept: BTreeMap<u64, Vec<u8>>,
}

/// A value in the `members` bucket.
#[derive(Deserialize)]
struct Member {
    #[serde(default)]
    name: String,
    #[serde(default, rename = "isLearner")]
    learner: bool,
}

impl Pages {
    /// Consumes the next chunk of the file. Returns the members once all pages that describe them have arrived.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> Result<Option<StoredMembers>, Broken> {
        self.begun.extend_from_slice(bytes);
        if self.page_size == 0 {
            if self.begun.len() < 3 * HEAD {
                return Ok(None);
            }
            self.begin()?;
        }
        let bytes = std::mem::take(&mut self.begun);
        let pages = bytes.chunks_exact(self.page_size);
        self.begun = pages.remainder().to_owned();
        let mut is_new = false;
        for page in pages {
            is_new |= self.sift(page);
            self.next += 1;
        }
        if self.kept.len().saturating_mul(self.page_size) > MOST {
            return Err("it has too many small buckets");
        }
        if is_new { self.members() } else { Ok(None) }
    }

    fn begin(&mut self) -> Result<(), Broken> {
        // The file uses the byte order of the member's machine.
        self.is_big_endian = self.begun[HEAD..HEAD + 4] == MAGIC.to_be_bytes();
        let number = |at, length| self.number(&self.begun, at, length).unwrap_or_default();
        let (magic, size, root) = (number(16, 4), number(24, 4), number(32, 8));
        if magic != u64::from(MAGIC) || !(512..=MOST_PAGE).contains(&size) {
            return Err("it does not begin as a database file of etcd does");
        }
        self.page_size = usize::try_from(size).unwrap_or(usize::MAX);
        self.root = root;
        Ok(())
    }

    fn number(&self, bytes: &[u8], at: usize, length: usize) -> Option<u64> {
        let bytes = bytes.get(at..at.checked_add(length)?)?;
        let join = |number: u64, byte: &u8| (number << 8) | u64::from(*byte);
        Some(if self.is_big_endian { bytes.iter().fold(0, join) } else { bytes.iter().rev().fold(0, join) })
    }

    /// Retains `page` if it may belong to a small bucket or is an overflow page of such a page, and returns whether it
    /// did. A free page can look like one in use, so each page is evaluated independently.
    fn sift(&mut self, page: &[u8]) -> bool {
        let number = |at, length| self.number(page, at, length).unwrap_or_default();
        let (kind, count, more) = (number(8, 2), number(10, 2), number(12, 4));
        let first_key = number(HEAD + if kind == LEAF { 8 } else { 4 }, 4);
        let is_tree = number(0, 8) == self.next && matches!(kind, BRANCH | LEAF);
        if is_tree && (count == 0 || first_key <= SHORT_KEY) {
            self.until = self.until.max(self.next.saturating_add(more));
        } else if self.next > self.until || self.until == 0 {
            return false;
        }
        self.kept.insert(self.next, page.to_owned());
        true
    }

    /// Parses the member list, or returns `None` if some of its pages have not arrived yet.
    fn members(&self) -> Result<Option<StoredMembers>, Broken> {
        let Some(buckets) = self.entries(self.root)? else { return Ok(None) };
        let mut found = StoredMembers::default();
        for (name, bucket) in &buckets {
            let is_members = name == b"members";
            if !is_members && name != b"members_removed" {
                continue;
            }
            // The bucket header holds a root page ID and a sequence number. An inline bucket has no root page, and its
            // data follows the header.
            let entries = match self.number(bucket, 0, 8) {
                Some(0) => self.leaf(&bucket[HEAD.min(bucket.len())..])?,
                Some(root) => match self.entries(root)? {
                    Some(entries) => entries,
                    None => return Ok(None),
                },
                None => return Err("a bucket is cut off"),
            };
            for (key, value) in entries {
                let id = String::from_utf8(key).ok().and_then(|text| u64::from_str_radix(&text, 16).ok());
                let id = id.ok_or("a member has no id")?;
                if is_members {
                    let member: Member =
                        serde_json::from_slice(&value).map_err(|_| "a member cannot be read")?;
                    found.members.insert(id, (clean(&member.name), member.learner));
                } else {
                    found.removed.insert(id);
                }
            }
        }
        if found.members.is_empty() { Err("it names no members") } else { Ok(Some(found)) }
    }

    /// Returns all entries of the tree at `root`, or `None` if some of its pages have not arrived yet.
    fn entries(&self, root: u64) -> Result<Option<Vec<PageEntry>>, Broken> {
        let (mut pages, mut entries, mut seen) = (vec![root], Vec::new(), 0);
        while let Some(page) = pages.pop() {
            let Some(bytes) = self.page(page) else { return Ok(None) };
            seen += 1;
            if seen > self.kept.len() {
                return Err("its pages go in a circle");
            }
            if self.number(&bytes, 8, 2) == Some(LEAF) {
                entries.extend(self.leaf(&bytes)?);
                continue;
            }
            for element in 1..=self.count(&bytes) {
                pages.push(self.number(&bytes, element * HEAD + 8, 8).ok_or("a page is cut off")?);
            }
        }
        Ok(Some(entries))
    }

    fn count(&self, page: &[u8]) -> usize {
        self.number(page, 10, 2).and_then(|count| usize::try_from(count).ok()).unwrap_or_default()
    }

    fn page(&self, page: u64) -> Option<Vec<u8>> {
        let more = self.number(self.kept.get(&page)?, 12, 4)?;
        if more > MOST_PAGE {
            return None;
        }
        (page..=page.checked_add(more)?).try_fold(Vec::new(), |mut all, page| {
            all.extend_from_slice(self.kept.get(&page)?);
            Some(all)
        })
    }

    fn leaf(&self, page: &[u8]) -> Result<Vec<PageEntry>, Broken> {
        let mut length = 0;
        let mut entry = |element: usize| {
            let number = |at| usize::try_from(self.number(page, element * HEAD + at, 4)?).ok();
            let (key, keys, values) = (element * HEAD + number(4)?, number(8)?, number(12)?);
            length += keys + values;
            let value = key + keys;
            // bbolt never writes entries that exceed their page.
            (length <= page.len()).then_some(())?;
            Some((page.get(key..value)?.to_owned(), page.get(value..value + values)?.to_owned()))
        };
        (1..=self.count(page)).map(|element| entry(element).ok_or("a page is cut off")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The database of a real member that etcd 3.4 restored from a snapshot. It still lists the two previous members.
    const RESTORED: &[u8] = include_bytes!("../../../tests/servers/etcd/restored-by-3.4.db");

    fn read(file: &[u8], portion: usize) -> Result<Option<StoredMembers>, Broken> {
        let mut pages = Pages::default();
        for bytes in file.chunks(portion) {
            if let Some(members) = pages.take(bytes)? {
                return Ok(Some(members));
            }
        }
        Ok(None)
    }

    #[test]
    fn a_real_database_tells_its_members_in_any_portions() {
        for portion in [1, 47, 4096, 5000, 32 * 1024] {
            let found = read(RESTORED, portion).unwrap().unwrap();
            let names: Vec<&str> = found.members.values().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, ["b", "z", "a"], "{portion}");
            assert_eq!(found.removed, [0x3760_a4ec_3b84_f7fa].into(), "{portion}");
        }
    }

    #[test]
    fn a_damaged_database_ends_in_words_or_in_nothing() {
        for at in (0..RESTORED.len()).step_by(5) {
            for wrong in [0, 0x7f, 0xff] {
                let mut file = RESTORED.to_vec();
                file[at] = wrong;
                let _ = read(&file, 32 * 1024);
            }
        }
        assert_eq!(read(&RESTORED[..8192], 4096), Ok(None));
        assert!(read(&[7; 8192], 4096).unwrap_err().contains("does not begin"));
        // A branch page that points to itself.
        let mut file = RESTORED.to_vec();
        let root = usize::from(file[32]) * 4096;
        file[root + 8..root + 12].copy_from_slice(&[1, 0, 1, 0]);
        file[root + 20..root + 32].copy_from_slice(&[0, 0, 0, 0, RESTORED[32], 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(read(&file, 4096), Err("its pages go in a circle"));
    }
}

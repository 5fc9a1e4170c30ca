//! Compares keyspace hashes to verify that etcd members hold the same data.

use serde::{Deserialize, Serialize};

/// One member's hash of its keyspace up to a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashReading {
    pub member: String,
    /// The CRC-32C of the keys up to the revision (`HashKV`).
    pub hash: u32,
    /// The member's compaction revision. Hashes are comparable only if these are equal.
    pub compacted: i64,
}

/// The keyspace hashes of several members at the same revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceHash {
    pub revision: i64,
    pub readings: Vec<HashReading>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashAgreement {
    AllMatch,
    /// Two hashes with the same compaction revision differ.
    Mismatch,
    /// There are fewer than two hashes, or their compaction revisions differ. A retry may succeed.
    Incomparable,
}

impl KeyspaceHash {
    pub fn agreement(&self) -> HashAgreement {
        let comparable = |a: &HashReading, b: &HashReading| a.compacted == b.compacted;
        let all = &self.readings;
        let pairs =
            || (0..all.len()).flat_map(|index| all[index + 1..].iter().map(move |b| (&all[index], b)));
        if pairs().any(|(a, b)| comparable(a, b) && a.hash != b.hash) {
            return HashAgreement::Mismatch;
        }
        if self.readings.len() > 1 && pairs().all(|(a, b)| comparable(a, b)) {
            HashAgreement::AllMatch
        } else {
            HashAgreement::Incomparable
        }
    }
}

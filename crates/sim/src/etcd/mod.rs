//! A simulated etcd cluster whose members hold elections, lag, hang and respond like etcd 3.6.
//!
//! `Ensemble` holds the state of all members, and `EtcdListener` serves one member's gRPC API over TLS on any
//! byte stream.
//!
//! Sources: etcd's `server/etcdserver/api/v3rpc` (responses) and `api/v3rpc/rpctypes/error.go` (error codes
//! and messages).

mod database;
mod ensemble;
pub mod http;
mod listener;
mod membership;
mod progress;
mod service;
mod space;
mod state;
#[cfg(test)]
mod tests;

use serde::Deserialize;

pub use ensemble::Ensemble;
pub use listener::EtcdListener;
pub use state::Health;

/// The initial configuration of an etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EtcdSpec {
    /// The size of the database file in KiB, rounded up to whole 4 KiB pages.
    pub size_kib: u64,
    /// The part of the database file that is in use, in KiB.
    pub used_kib: u64,
    /// Old revisions in KiB, which count as in use in addition to `used_kib` until a compaction.
    pub history_kib: u64,
    pub quota_kib: u64,
    /// The node of the initial leader. If empty, the first running voter leads.
    pub leader: String,
    /// The number of Raft entries committed per second.
    pub writes_per_second: u32,
    /// The target version of a downgrade in progress.
    pub downgrade_to: Option<String>,
    /// The names of removed members that are still recorded in the databases.
    pub zombies: Vec<String>,
}

impl Default for EtcdSpec {
    fn default() -> Self {
        Self {
            size_kib: 20 * 1024,
            used_kib: 13 * 1024,
            history_kib: 0,
            quota_kib: 2 * 1024 * 1024,
            leader: String::new(),
            writes_per_second: 6,
            downgrade_to: None,
            zombies: Vec::new(),
        }
    }
}

/// The faults and special states of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MemberFaults {
    /// The member is a learner and does not vote.
    pub learner: bool,
    /// The member was added but has never run. It has no name or client URL, but counts as a voter.
    pub unstarted: bool,
    /// The process is stopped regardless of its machine's state.
    pub stopped: bool,
    /// The member accepts connections but never responds or takes part in elections.
    pub hang: bool,
    /// The number of entries by which the member lags.
    pub lag: u64,
    pub nospace: bool,
    pub corrupt: bool,
    /// Free space on its data disk in KiB; `None` means plenty.
    pub disk_free_kib: Option<u64>,
    /// The member's keyspace differs from the others, so `HashKV` returns a different hash.
    pub diverged: bool,
    /// One byte of each snapshot is corrupted in transit.
    pub corrupt_snapshot: bool,
    /// Snapshot streams fail after this many bytes.
    pub cut_snapshot_after: Option<u64>,
}

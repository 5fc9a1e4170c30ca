//! The audit log of mutating requests, which tests and `GET /sim/history` read.

use std::collections::VecDeque;

use serde::Serialize;
use serde_json::Value;

/// The maximum number of entries in the audit log.
pub const MAX_ENTRIES: usize = 16_384;

/// A mutating request and its outcome.
#[derive(Debug, Clone, Serialize)]
pub struct AuditEntry {
    /// The response time in RFC 3339 format, with microsecond precision.
    pub time: String,
    /// The Kubernetes verb: `create`, `update`, `patch`, `delete` or `deletecollection`.
    pub verb: String,
    pub path: String,
    /// The query string, without the question mark.
    pub query: String,
    pub user: String,
    /// The client's `User-Agent`.
    pub agent: String,
    pub code: u16,
    /// The error message, or empty on success.
    pub message: String,
    /// The request body, or null if it was empty or not JSON.
    pub body: Value,
}

/// The most recent audit entries, oldest first.
#[derive(Debug, Default)]
pub(super) struct AuditLog {
    entries: VecDeque<AuditEntry>,
}

impl AuditLog {
    /// Appends an entry, dropping the oldest if the log is full.
    pub(super) fn push(&mut self, entry: AuditEntry) {
        self.entries.push_back(entry);
        if self.entries.len() > MAX_ENTRIES {
            self.entries.pop_front();
        }
    }

    /// Returns a copy of all entries.
    pub(super) fn to_vec(&self) -> Vec<AuditEntry> {
        self.entries.iter().cloned().collect()
    }
}

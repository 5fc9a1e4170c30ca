//! The audit log of mutating requests, which tests and `GET /sim/history` read.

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
    /// The request body, or null if it was empty, large or not JSON.
    pub body: Value,
}

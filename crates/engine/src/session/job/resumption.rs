//! What a user has confirmed with `runs resume --detach`.
//!
//! Such a Job has no arguments to compare the journal with, so it compares it with the journal that the user
//! saw.

use crate::store::journal::Record;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, Stamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The value of `PITSTOP_RESUME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resumption {
    /// The digest of the run's nodes and options.
    request: String,
    /// How often the run had been taken over.
    takeovers: usize,
    /// The time after which the Job must not begin.
    expires: Stamp,
    /// The findings that the user has accepted with the resume, and the reasons.
    pub(super) accept: Vec<(String, String)>,
}

fn digest_request(record: &Record) -> String {
    let request = record.request();
    let accepted: Vec<&String> = record.plan().into_iter().flat_map(|plan| plan.accept.keys()).collect();
    let nodes = &record.header.nodes;
    let text =
        serde_json::json!([request.kind, nodes, request.drain, request.roll, request.outage, accepted]);
    Sha256::digest(text.to_string()).iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Resumption {
    /// Records that the run in `record`, an in-cluster copy, may be resumed until `expires`.
    pub fn new(record: &Record, accept: Vec<(String, String)>, expires: Stamp) -> Self {
        Self { request: digest_request(record), takeovers: record.later_headers.len(), expires, accept }
    }

    /// Returns whether `record` still has the confirmed nodes and options.
    pub(super) fn matches(&self, record: &Record) -> bool {
        self.request == digest_request(record)
    }

    /// Fails if the confirmation has expired, or if someone else has taken the run up since.
    pub(super) fn ensure_current(&self, record: &Record) -> Result<(), Failure> {
        let run = &record.header.run;
        let holder = &record.last_header().holder;
        if record.later_headers.len() != self.takeovers {
            let show = crate::cmd!("pitstop runs show {}", run);
            return Err(failure!(Denied, "{holder} has taken over run {run} since it was confirmed")
                .with_hint(format!("for its state, run {show}")));
        }
        if now() > self.expires {
            return Err(failure!(Denied, "the confirmation expired before the Job could start")
                .with_hint("repeat the command"));
        }
        Ok(())
    }
}

//! Remembers which requests have worked and when the API last failed, to interpret a 403 after an outage.
//!
//! A server that starts denies every request until it has loaded the RBAC roles. Without a quorum or on a busy
//! host, that takes longer than one request can wait.

use super::denial::Denial;
use super::request::ApiRequest;
use crate::Error;
use crate::kube::write::refusal::RefusalClass;
use parking_lot::Mutex;
use pitstop_domain::FailureKind;
use pitstop_domain::base::text::prefixed;
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long after an outage a 403 is in doubt. It outlasts the default timeouts of the steps, and keeps a
/// console from doubting forever.
const DOUBT_PERIOD: Duration = Duration::from_mins(30);

#[derive(Default)]
pub(in crate::kube) struct OutageMemory {
    /// The [`ApiRequest::permission`] of each request that has succeeded.
    permitted: Mutex<HashSet<String>>,
    last_outage: Mutex<Option<Instant>>,
}

impl OutageMemory {
    pub(super) fn record_success(&self, request: &ApiRequest) {
        self.permitted.lock().insert(request.permission());
    }

    /// Records that the API has not responded to `request` in time.
    pub(super) fn record_silence(&self, request: &ApiRequest) {
        if !request.is_proxied {
            *self.last_outage.lock() = Some(Instant::now());
        }
    }

    pub(super) fn record_failure(&self, request: &ApiRequest, error: &Error) {
        // A webhook or an extension of the API can fail independently, and permanently.
        let is_about_server =
            error.code.is_none() || (self.has_worked(request) && Denial::parse(&error.message).is_none());
        if is_about_server && matches!(error.kind, FailureKind::Timeout | FailureKind::Unreachable) {
            self.record_silence(request);
        }
    }

    pub(in crate::kube) fn has_outage_within(&self, period: Duration) -> bool {
        self.last_outage.lock().is_some_and(|at| at.elapsed() < period)
    }

    /// Returns whether a denial of `request` by RBAC more likely comes from a server that is starting.
    pub(super) fn doubts_denial(&self, request: &ApiRequest) -> bool {
        self.has_outage_within(DOUBT_PERIOD) && self.has_worked(request)
    }

    fn has_worked(&self, request: &ApiRequest) -> bool {
        self.permitted.lock().contains(&request.permission())
    }
}

/// Turns a doubtful denial into a part of the outage, which every step retries until its timeout.
pub(super) fn as_outage(denial: Error) -> Error {
    let advice = prefixed("; if this lasts, ", denial.hint.as_ref());
    let refusal = denial.refusal.as_ref().map(|_| RefusalClass::Other);
    Error { kind: FailureKind::Unreachable, refusal, ..denial }
        .hint(format!("this request worked before the API was down, so the server may be starting{advice}"))
}

//! Counts every request that the API server responds to, including reads and watches.

use parking_lot::Mutex;
use std::collections::BTreeMap;

use serde::Serialize;

use super::access::Attributes;
use super::request::Call;

/// The number of requests with the same client, verb, resource and status code.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct RequestCount {
    /// The client's `User-Agent`, up to the first slash.
    pub agent: String,
    pub verb: String,
    /// The resource, such as `nodes` or `pods/eviction`, or the path of a non-resource request.
    pub resource: String,
    /// The HTTP status code. A watch is counted when it starts.
    pub code: u16,
    pub count: u64,
}

/// Request counts by client, verb, resource and status code.
#[derive(Debug, Default)]
pub(super) struct RequestCounter {
    counts: Mutex<BTreeMap<([String; 3], u16), u64>>,
}

impl RequestCounter {
    /// Counts one request that received the status `code`.
    pub(super) fn record(&self, call: &Call, code: u16) {
        let attributes = Attributes::from_call(call);
        let agent = call.user_agent().split('/').next().unwrap_or_default().to_owned();
        let resource = if attributes.path.is_empty() { attributes.resource() } else { attributes.path };
        *self.counts.lock().entry(([agent, attributes.verb, resource], code)).or_default() += 1;
    }

    /// Returns the current counts, sorted by client, verb, resource and code.
    pub(super) fn snapshot(&self) -> Vec<RequestCount> {
        let counts = self.counts.lock().clone().into_iter();
        counts
            .map(|(([agent, verb, resource], code), count)| RequestCount {
                agent,
                verb,
                resource,
                code,
                count,
            })
            .collect()
    }
}

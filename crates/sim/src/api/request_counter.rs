//! Counts every request that the API server responds to, including reads and watches.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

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

/// Response counts by HTTP status code.
type CountsByCode = BTreeMap<u16, u64>;

/// Request counts by client, verb and resource. Clones share the same counts.
#[derive(Debug, Clone, Default)]
pub(super) struct RequestCounter {
    counts: Arc<Mutex<BTreeMap<[String; 3], CountsByCode>>>,
}

impl RequestCounter {
    /// Counts one request that received the status `code`.
    pub(super) fn record(&self, call: &Call, code: u16) {
        let attributes = Attributes::from_call(call);
        let agent = call.user_agent().split('/').next().unwrap_or_default().to_owned();
        let resource = if attributes.path.is_empty() { attributes.resource() } else { attributes.path };
        let mut counts = self.counts.lock();
        *counts.entry([agent, attributes.verb, resource]).or_default().entry(code).or_default() += 1;
    }

    /// Returns the current counts, sorted by client, verb, resource and code.
    pub(super) fn snapshot(&self) -> Vec<RequestCount> {
        let counts = self.counts.lock();
        let entries = counts.iter().flat_map(|([agent, verb, resource], codes)| {
            codes.iter().map(|(code, count)| RequestCount {
                agent: agent.clone(),
                verb: verb.clone(),
                resource: resource.clone(),
                code: *code,
                count: *count,
            })
        });
        entries.collect()
    }
}

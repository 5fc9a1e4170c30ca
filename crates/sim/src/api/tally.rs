//! Counts every request that the API server responds to, including reads and watches.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::access::Attributes;
use super::request::Call;

/// The number of requests with the same client, verb, resource and status code.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Counted {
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
type Codes = BTreeMap<u16, u64>;

/// Request counts by client, verb and resource. Clones share the same counts.
#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    counts: Arc<Mutex<BTreeMap<[String; 3], Codes>>>,
}

impl Tally {
    /// Counts one request that received the status `code`.
    pub(super) fn count(&self, call: &Call, code: u16) {
        let what = Attributes::of(call);
        let agent = call.agent().split('/').next().unwrap_or_default().to_owned();
        let resource = if what.path.is_empty() { what.resource() } else { what.path };
        let mut counts = self.counts.lock();
        *counts.entry([agent, what.verb, resource]).or_default().entry(code).or_default() += 1;
    }

    /// Returns the current counts, sorted by client, verb, resource and code.
    pub(super) fn all(&self) -> Vec<Counted> {
        let counts = self.counts.lock();
        let lines = counts.iter().flat_map(|([agent, verb, resource], codes)| {
            codes.iter().map(|(code, count)| Counted {
                agent: agent.clone(),
                verb: verb.clone(),
                resource: resource.clone(),
                code: *code,
                count: *count,
            })
        });
        lines.collect()
    }
}

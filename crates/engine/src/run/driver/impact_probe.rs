//! Finds the periods in which a run's watches only seem to observe the cluster.
//!
//! Without etcd's quorum, or behind a connection that drops packets, a watch stays open and reports nothing.
//! Only a request shows the difference.

use crate::context::RunContext;
use pitstop_backend::clock::now;
use pitstop_domain::observe::impact::Unobserved;
use pitstop_domain::{FailureKind, NodeName, RunView};
use std::convert::Infallible;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);
/// A single request can reach the one API server that is stopping.
const MIN_FAILURES: u32 = 2;

/// Probes the API from the run's first disruption of a host, because that is what can cause such a period.
pub(super) async fn record_silences(shared: &RunContext) -> Infallible {
    let node = first_serviced_node(shared).await;
    let mut last_response = now();
    let mut failures = 0;
    loop {
        let has_responded = responds(shared, &node).await;
        if !has_responded {
            failures += 1;
        }
        if failures >= MIN_FAILURES {
            let why = Some("the API did not respond".to_owned());
            let period = Unobserved { why, ..Unobserved::new(last_response, now()) };
            shared.with_impact(|impact| impact.add_unobserved(period));
        }

        if has_responded {
            last_response = now();
            failures = 0;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn first_serviced_node(shared: &RunContext) -> NodeName {
    loop {
        let mut serviced = shared.events.with_view(RunView::nodes_being_serviced).unwrap_or_default();
        if let Some(node) = serviced.pop() {
            return node;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// A refusal, or the news that the node is gone, is a response too. Throttling is none, because the requests
/// that hang without quorum cause it.
async fn responds(shared: &RunContext, node: &NodeName) -> bool {
    match tokio::time::timeout(TIMEOUT, shared.backends.cluster.fetch_node_object(node)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            !matches!(error.kind, FailureKind::Timeout | FailureKind::Unreachable | FailureKind::Throttled)
        }
        Err(_) => false,
    }
}

//! Inspects the host of a roll's next node during the pause before it.

use crate::check::gate::input::inspect_host;
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_domain::{NodeName, Stamp};

/// Reads the host of `node` shortly before the pause ends at `until`, so that the result is fresh then.
///
/// A host pod is a change, which must not precede its node's run. A failure is left for the checks to find.
pub(crate) async fn read_host(backends: &Backends, node: &NodeName, until: Stamp) {
    if backends.ssh_hosts().is_none() {
        return;
    }
    let lead = backends.settings.timing.verify_interval / 2;
    tokio::time::sleep(until.since(now()).saturating_sub(lead)).await;

    let started = now();
    let Ok(row) = backends.cluster.fetch_node_object(node).await else { return };
    if let Some(Ok(readiness)) = Box::pin(inspect_host(backends, &row)).await
        && readiness.blocking().next().is_none()
    {
        backends.early_reading.store(&row, started, readiness);
    }
}

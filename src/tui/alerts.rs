//! Polls the alerts that block maintenance, so that the console shows them with its other findings.

use crate::domain::health::finding::{Finding, collect_findings};
use crate::domain::{Gate, Offender, Verdict};
use crate::engine::Backends;
use crate::engine::health::sample_alerts;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// Keeps `findings` up to date. Returns immediately if no alerts are configured to block.
pub(super) async fn poll(backends: Backends, findings: Arc<Mutex<Vec<Finding>>>) {
    while let Some(gate) = sample_alerts(&backends).await {
        *findings.lock() = to_findings(gate);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An unknown result is a finding too, because the absence of a banner suggests that nothing is firing.
fn to_findings(mut gate: Gate) -> Vec<Finding> {
    if gate.verdict == Verdict::Unknown {
        let offender = Offender::new("Alert", "status", "is unknown").hint(gate.evidence.clone());
        gate = gate.name.failed(vec![offender], gate.at);
    }
    let at = gate.at;
    collect_findings(&[gate], at).into_iter().map(|finding| Finding { age_ms: None, ..finding }).collect()
}

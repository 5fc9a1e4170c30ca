//! The `host-access` check: applies the host checks of a reboot to many nodes at once.

use super::{GateInput, RuleOutcome, host};
use crate::settings::Backends;
use futures::StreamExt;
use pitstop_backend::clock::now;
use pitstop_backend::host::Hosts;
use pitstop_domain::failure::Failure;
use pitstop_domain::gate::{Gate, GateId, Offender, Verdict};
use pitstop_domain::host::{HostFacts, HostReadiness};
use pitstop_domain::node::NodeRow;
use pitstop_domain::text::pluralize;
use std::time::Duration;
use tokio::time::Instant;

/// Below the default `MaxStartups` of a jump host.
const CONCURRENCY: usize = 8;
/// Host findings that usually clear before a later node is serviced. Each node's own preflight still enforces them.
const TRANSIENT: [&str; 3] = ["package-manager", "kubeadm", "inhibitor"];

type Probe = (NodeRow, Result<HostFacts, Failure>, Option<Result<HostReadiness, Failure>>);

/// Checks SSH access, identity, sudo and reboot blockers on the hosts of `nodes`. Read-only.
///
/// No new connection is opened after `budget` has elapsed; the evidence counts the hosts that were not checked.
pub async fn host_access(
    backends: &Backends,
    cluster: &GateInput,
    nodes: Vec<NodeRow>,
    budget: Duration,
) -> Gate {
    let gate = |verdict, evidence: String| GateId::HostAccess.gate(verdict, evidence, now());
    let mut input = GateInput { host: None, readiness: None, ..cluster.clone() };
    let Some(hosts) = &backends.hosts else {
        return match host::check_identity(&input) {
            Err(failure) => gate(Verdict::Unknown, failure.to_line()),
            Ok(_) => gate(Verdict::NotApplicable, "nodes are rebooted without SSH".to_owned()),
        };
    };
    let (total, started) = (nodes.len(), Instant::now());
    let probes: Vec<_> = nodes.into_iter().map(|row| probe(hosts.clone(), row)).collect();
    let in_time = probes.into_iter().take_while(move |_| started.elapsed() < budget);
    let results: Vec<Probe> = futures::stream::iter(in_time).buffer_unordered(CONCURRENCY).collect().await;
    let (checked, mut offenders) = (results.len(), Vec::new());
    for (row, facts, readiness) in results {
        (input.node, input.host, input.readiness) = (Some(row.name.clone()), Some(facts), readiness);
        offenders.extend(problems(&input, &row));
    }
    if !offenders.is_empty() {
        offenders.sort_by(|a, b| a.name.cmp(&b.name));
        return GateId::HostAccess.failed(offenders, now());
    }
    let rest = match total - checked {
        0 => String::new(),
        rest => format!("; {rest} more not checked yet (each is checked before its node is cordoned)"),
    };
    gate(Verdict::Passed, format!("{} checked{rest}", pluralize(checked, "host")))
}

async fn probe(hosts: Hosts, row: NodeRow) -> Probe {
    let facts = hosts.fetch_facts(&row).await.map_err(Failure::from);
    if facts.is_err() {
        return (row, facts, None);
    }
    let readiness = hosts.check_readiness(&row).await.map_err(Failure::from).map(|mut readiness| {
        readiness.findings.retain(|finding| !TRANSIENT.contains(&finding.check.as_str()));
        readiness
    });
    (row, facts, Some(readiness))
}

/// Returns the offenders of the first host rule that does not pass.
fn problems(input: &GateInput, row: &NodeRow) -> Vec<Offender> {
    for rule in [host::check_identity, host::check_can_reboot] {
        match rule(input) {
            Ok(RuleOutcome::Failed(offenders)) => return offenders,
            Ok(_) => {}
            Err(mut failure) => {
                let hint = failure.hint.take();
                let offender = Offender::new("Host", row.name.as_str(), format!("({})", failure.to_line()));
                return vec![Offender { hint, ..offender.on_node(Some(&row.name)) }];
            }
        }
    }
    Vec::new()
}

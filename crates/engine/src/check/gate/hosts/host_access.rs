//! The `host-access` check: applies the host checks of a reboot to many nodes at once.

use super::next_boot::{HostVolumes, list_volumes, read_readiness};
use super::{host, patch_access};
use crate::check::gate::{GateInput, NextBoots, RuleOutcome};
use crate::context::StepContext;
use crate::context::host_access::{preview, with_host};
use crate::setup::settings::Backends;
use futures::StreamExt;
use pitstop_backend::clock::now;
use pitstop_backend::{Cluster, Hosts};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::host::HostReadiness;
use pitstop_domain::cluster::node::platform::Platform;
use pitstop_domain::{Failure, Gate, GateId, HostFacts, NodeRow, Offender, RollAction, Verdict};
use std::time::Duration;
use tokio::time::Instant;

/// Below the default `MaxStartups` of a jump host.
const CONCURRENCY: usize = 8;
/// Host findings that usually clear by themselves.
const TRANSIENT: [&str; 3] = ["package-manager", "kubeadm", "inhibitor"];

/// Drops the findings that must not refuse a whole roll. Each node's own preflight enforces them, and
/// postpones that node.
pub(crate) fn ignore_transient(readiness: &mut HostReadiness) {
    readiness.findings.retain(|finding| !TRANSIENT.contains(&finding.check.as_str()));
}

type Probe = (NodeRow, Result<HostFacts, Failure>, Option<Result<HostReadiness, Failure>>);

/// What was found on the hosts of several nodes.
#[derive(Debug)]
pub struct HostChecks {
    pub access: Gate,
    pub next_boots: NextBoots,
}

impl From<Gate> for HostChecks {
    fn from(access: Gate) -> Self {
        Self { access, next_boots: NextBoots::default() }
    }
}

/// Checks SSH access, identity, sudo and reboot blockers on the hosts of `nodes`. Read-only.
///
/// `patch` is the patch command that sudo must allow, or empty if there is none.
/// No new connection is opened after `budget` has elapsed; the evidence counts the hosts that were not
/// checked.
pub async fn host_access(
    backends: &Backends,
    cluster: &GateInput,
    nodes: Vec<NodeRow>,
    patch: &[String],
    budget: Duration,
) -> HostChecks {
    let mut offenders: Vec<Offender> =
        nodes.iter().filter_map(|row| platform_offender(backends, row)).collect();
    let mut checks = check_hosts(backends, cluster, nodes, patch, budget, None).await;
    if !offenders.is_empty() {
        offenders.append(&mut checks.access.offenders);
        checks.access = GateId::HostAccess.failed(offenders, now());
    }
    checks
}

/// Reports a node that a roll would include, but could not reboot with the current settings.
fn platform_offender(backends: &Backends, row: &NodeRow) -> Option<Offender> {
    row.platform().filter(|platform| matches!(platform, Platform::Talos | Platform::Bottlerocket))?;
    let Failure { message, hint, .. } =
        crate::setup::platform::obstacle(row, &RollAction::Reboot, &backends.settings.service)?;
    let offender = Offender::new("Host", row.name.as_str(), format!("({message})"));
    Some(Offender { hint, ..offender.on_node(Some(&row.name)) })
}

/// Like [`host_access`], but a `run` briefly holds a host pod on each node if it needs one. Without a run,
/// host pods are only checked with a dry run.
pub(crate) async fn check_hosts(
    backends: &Backends,
    cluster: &GateInput,
    mut nodes: Vec<NodeRow>,
    patch: &[String],
    budget: Duration,
    run: Option<&StepContext>,
) -> HostChecks {
    let platform = nodes.iter().find_map(NodeRow::platform);
    nodes.retain(|row| row.platform().is_none());
    if nodes.is_empty()
        && let Some(platform) = platform
    {
        return GateId::HostAccess.gate(Verdict::NotApplicable, platform.limit(), now()).into();
    }
    if backends.host_pods().is_some() && run.is_none() {
        return preview::check_host_access(backends, &nodes).await.into();
    }

    let gate = |verdict, evidence: String| GateId::HostAccess.gate(verdict, evidence, now());
    let mut input = GateInput { host: None, readiness: None, ..cluster.clone() };
    let Some(hosts) = &backends.hosts else {
        return match host::check_identity(&input) {
            Err(failure) => gate(Verdict::Unknown, failure.to_line()).into(),
            Ok(_) => gate(Verdict::NotApplicable, "nodes are rebooted without SSH".to_owned()).into(),
        };
    };

    let total = nodes.len();
    let results = probe_all(&backends.cluster, hosts, nodes, patch, budget, run).await;
    let checked = results.len();

    let mut offenders = Vec::new();
    let mut warning = None;
    let mut next_boots = NextBoots::default();
    for (row, facts, readiness) in results {
        if let Some(Ok(readiness)) = &readiness {
            next_boots.0.insert(row.name.clone(), readiness.next_boot.clone());
        }
        if warning.is_none()
            && let Some(Ok(readiness)) = &readiness
        {
            warning = patch_access::warning(readiness);
        }

        // The rules for a single node are applied to each host in turn.
        input.node = Some(row.name.clone());
        input.host = Some(facts);
        input.readiness = readiness;
        offenders.extend(problems(&input, &row));
    }

    if !offenders.is_empty() {
        offenders.sort_by(|a, b| a.name.cmp(&b.name));
        return HostChecks { access: GateId::HostAccess.failed(offenders, now()), next_boots };
    }

    let mut evidence = vec![format!("{} checked", pluralize(checked, "host"))];
    if checked < total {
        let rest = total - checked;
        evidence.push(format!("{rest} more not checked yet (each is checked before its node is cordoned)"));
    }
    evidence.extend(warning);
    HostChecks { access: gate(Verdict::Passed, evidence.join("; ")), next_boots }
}

/// Probes the hosts concurrently. No probe starts after `budget`, but those in progress finish.
async fn probe_all(
    cluster: &Cluster,
    hosts: &Hosts,
    nodes: Vec<NodeRow>,
    patch: &[String],
    budget: Duration,
    run: Option<&StepContext>,
) -> Vec<Probe> {
    let volumes = list_volumes(cluster).await;
    let started = Instant::now();
    let probes: Vec<_> = nodes
        .into_iter()
        .map(|row| {
            probe_in(run.cloned(), cluster.clone(), hosts.clone(), row, patch.to_vec(), volumes.clone())
        })
        .collect();
    let in_time = probes.into_iter().take_while(move |_| started.elapsed() < budget);
    futures::stream::iter(in_time).buffer_unordered(CONCURRENCY).collect().await
}

async fn probe_in(
    run: Option<StepContext>,
    cluster: Cluster,
    hosts: Hosts,
    row: NodeRow,
    patch: Vec<String>,
    volumes: HostVolumes,
) -> Probe {
    let probe = Box::pin(probe(cluster, hosts, row.clone(), patch, volumes));
    let Some(ctx) = run else { return probe.await };
    let result = with_host(&ctx, &row, probe).await;
    result.unwrap_or_else(|failure| (row, Err(failure), None))
}

async fn probe(
    cluster: Cluster,
    hosts: Hosts,
    row: NodeRow,
    patch: Vec<String>,
    volumes: HostVolumes,
) -> Probe {
    let facts = hosts.fetch_facts(&row).await.map_err(Failure::from);
    if facts.is_err() {
        return (row, facts, None);
    }
    let mut readiness = read_readiness(&cluster, &hosts, &row, volumes).await;
    if let Ok(readiness) = &mut readiness {
        ignore_transient(readiness);
        patch_access::check(&hosts, &row, &patch, readiness).await;
    }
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

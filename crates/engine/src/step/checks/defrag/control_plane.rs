//! Waits for the Kubernetes control plane between two members.
//!
//! kubeadm connects each API server to its local etcd member only, so the server hangs while that member is
//! defragmented. The run waits for the parts that were healthy when it started, and no others: a full etcd is
//! itself a cause of unready API servers and stale leases.

use super::{blocks_api_writes, read};
use crate::context::Limit;
use crate::context::StepContext;
use crate::step::checks::gates::{checks_failure, describe_awaited};
use crate::store::checkpoint::ControlPlanePart;
use pitstop_backend::Cluster;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::actor::Leader;
use pitstop_domain::{Failure, Gate, GateId, Offender, OffenderKind, Verdict, cmd};
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_mins(3);
/// An API server that restarts while etcd is full may not become ready until the alarm is cleared.
const TIMEOUT_WHILE_FULL: Duration = Duration::from_secs(30);

async fn healthy_parts(cluster: &Cluster) -> BTreeSet<ControlPlanePart> {
    let ((listed, probes), leaders, clock) =
        futures::join!(cluster.probe_api_servers(), cluster.fetch_leaders(), cluster.server_time());
    let probes = probes.unwrap_or_default();
    let clock = clock.unwrap_or_else(|_| now());
    let api = probes.iter().any(|(_, result)| result.is_ok()).then_some(ControlPlanePart::Api);

    // A server that cannot be probed from here counts while it is listed, because it renews its own entry.
    let has_failed =
        |address: &String| probes.iter().any(|(probed, result)| probed == address && result.is_err());
    let servers =
        listed.into_iter().flatten().filter(|address| !has_failed(address)).map(ControlPlanePart::Server);
    let is_fresh =
        |leader: &Leader| leader.renewed.is_some_and(|renewed| clock.since(renewed) <= leader.lasts);
    let leaders = leaders.into_iter().flatten().filter(is_fresh);
    let leaders = leaders.map(|leader| ControlPlanePart::Leader(leader.component));
    api.into_iter().chain(servers).chain(leaders).collect()
}

/// Returns the parts that were healthy when the run started. The first call records them in the journal.
pub(crate) async fn baseline(ctx: &StepContext) -> Result<BTreeSet<ControlPlanePart>, Failure> {
    if let Some(parts) = ctx.checkpoint().etcd.healthy_before_defrag {
        return Ok(parts);
    }
    let parts = healthy_parts(ctx.cluster()).await;
    ctx.save(|checkpoint| checkpoint.etcd.healthy_before_defrag = Some(parts.clone()))?;
    Ok(parts)
}

/// Waits until every part of the [`baseline`] is healthy. While etcd is full, it ignores leases and gives up
/// with a warning instead of failing.
pub(crate) async fn wait(ctx: &StepContext) -> Result<(), Failure> {
    let baseline = baseline(ctx).await?;
    let mut wait = ctx.wait(Limit::Within(TIMEOUT));
    loop {
        let healthy = healthy_parts(ctx.cluster()).await;
        let missing: Vec<&ControlPlanePart> = baseline.difference(&healthy).collect();
        let is_full =
            !missing.is_empty() && read(ctx.backends()).await.is_ok_and(|all| blocks_api_writes(&all));
        let gates = gates(&missing, is_full).map(|gate| ctx.shared.accepted.apply(gate, ctx.step.kind));

        wait.set_limit(Limit::Within(if is_full { TIMEOUT_WHILE_FULL } else { TIMEOUT }));
        let failure = checks_failure(&gates);
        if failure.is_some() && !wait.is_over() {
            wait.pause(describe_awaited(&crate::check::gate::failed_gates(&gates))).await?;
            continue;
        }

        if let Some(Failure { message, .. }) = failure
            && is_full
        {
            ctx.warn(format!("{message}; continuing, because it may not recover while etcd is full")).await;
            return Ok(());
        }
        return super::require(ctx, &gates).await;
    }
}

fn gates(missing: &[&ControlPlanePart], is_full: bool) -> [Gate; 2] {
    let hint = format!("it was healthy before this run; run {}, fix it, then resume", cmd!("pitstop check"));
    let offender = |part: &&ControlPlanePart| match part {
        ControlPlanePart::Api => Offender::new(OffenderKind::ApiServer, "the API", "is not ready"),
        ControlPlanePart::Server(address) => Offender::new(OffenderKind::ApiServer, address, "is not ready"),
        ControlPlanePart::Leader(name) => Offender::new(OffenderKind::Lease, name, "is not being renewed"),
    };
    let offenders = missing.iter().map(|part| offender(part).hint(&hint));
    let (leases, servers) = offenders.partition(|offender| offender.kind == OffenderKind::Lease);

    let gate = |name, condition, offenders: Vec<Offender>| {
        if offenders.is_empty() {
            Gate::new(name, condition, Verdict::Passed, "no worse than before this run", now())
        } else {
            Gate::failed(name, condition, offenders, now())
        }
    };

    let condition = "leader leases that were current before this run are still renewed";
    let leaders = if is_full {
        let evidence = "leases cannot be renewed while etcd is full";
        Gate::new(GateId::Leaders, condition, Verdict::NotApplicable, evidence, now())
    } else {
        gate(GateId::Leaders, condition, leases)
    };
    [gate(GateId::Api, "API servers that were ready before this run are still ready", servers), leaders]
}

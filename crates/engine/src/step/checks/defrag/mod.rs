//! What must hold before an etcd member is defragmented.

pub(crate) mod checks;
pub(in crate::step) mod control_plane;

use super::gates::checks_failure;
use crate::context::StepContext;
use crate::setup::settings::Backends;
use crate::store::checkpoint::ControlPlanePart;
use checks::{DefragTarget, before_member, list_rebooting};
use futures::FutureExt as _;
use pitstop_backend::etcd::EtcdCluster;
use pitstop_backend::{Error, Etcd};
use pitstop_domain::{Failure, FailureKind, Gate, NodeName, Verdict};

/// Reads etcd and the nodes again, and fails unless the member of `cluster` on `node` can be blocked.
pub(crate) async fn ensure_expendable(
    ctx: &StepContext,
    node: &NodeName,
    cluster: &str,
) -> Result<(), Failure> {
    let clusters = refresh(ctx).await?;
    // A full etcd can take the API down, and then only a defragmentation brings it back.
    let needs_api =
        !blocks_api_writes(&clusters) && control_plane::baseline(ctx).await?.contains(&ControlPlanePart::Api);
    let rebooting = if needs_api {
        ctx.retry("listing nodes", || list_rebooting(ctx.backends())).await?
    } else {
        list_rebooting(ctx.backends()).await.unwrap_or_default()
    };

    let targets = DefragTarget::on(&clusters, std::slice::from_ref(node));
    let Some(target) = targets.into_iter().find(|target| target.cluster.view.name == cluster) else {
        bail!(NotFound, "{node} no longer hosts a voting etcd member");
    };
    require(ctx, &before_member(target, &rebooting).boxed().await).await
}

/// Reports `gates`, those that could not be checked as warnings, and fails unless all of them are open.
pub(in crate::step) async fn require(ctx: &StepContext, gates: &[Gate]) -> Result<(), Failure> {
    for gate in gates {
        if gate.verdict == Verdict::NotApplicable {
            ctx.warn(gate.evidence.clone()).await;
        } else {
            ctx.emit_gate(gate.clone()).await;
        }
    }
    checks_failure(gates).map_or(Ok(()), Err)
}

pub(in crate::step) async fn read(backends: &Backends) -> Result<Vec<EtcdCluster>, Error> {
    let etcd: &Etcd = backends.etcd.as_ref().ok_or_else(|| {
        Error::new(FailureKind::Local, "connect to", "etcd", "not configured")
            .hint("set [cluster.CONTEXT.etcd] in the configuration")
    })?;
    etcd.clusters().boxed().await
}

/// Reads all etcd clusters before a change.
///
/// If etcd filled up after the run took the lock, this stops renewing the lock, because failed renewals would
/// block the changes that clear the alarm. No other run can take the lock meanwhile, and the last step still
/// releases it.
pub(in crate::step) async fn refresh(ctx: &StepContext) -> Result<Vec<EtcdCluster>, Failure> {
    let clusters = ctx.retry("querying etcd status", || read(ctx.backends())).await?;
    if blocks_api_writes(&clusters)
        && ctx.shared.renewer().is_some_and(|renewer| renewer.permanent_loss_reason().is_none())
    {
        ctx.shared.replace_renewer(None);
        ctx.warn("etcd became full during this run; the maintenance lock cannot be renewed until the alarm is disarmed")
            .await;
    }
    Ok(clusters)
}

/// Whether the main cluster, which stores the leases, is full.
pub(in crate::step) fn blocks_api_writes(clusters: &[EtcdCluster]) -> bool {
    clusters.first().is_some_and(|main| main.view.is_full())
}

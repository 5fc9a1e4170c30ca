//! Decides which host pods each step needs.

use super::{hold, release_all, uses_etcd, with_host};
use crate::context::StepContext;
use crate::setup::locate::locate_etcd;
use crate::setup::pending::pending_nodes;
use futures::{FutureExt as _, StreamExt as _};
use pitstop_domain::{Failure, FailureKind, Kind, NodeName, NodeRow, StepKind};
use std::time::Duration;

/// Maximum number of pods that are started at the same time.
const CONCURRENCY: usize = 8;
/// How long the verification waits for the pods of the preceding steps to be deleted.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts the host pods that the step in `ctx` needs. The checks and the reboot request start their own.
pub(crate) async fn prepare_step(ctx: &StepContext) -> Result<(), Failure> {
    if ctx.backends().host_pods().is_none() {
        return Ok(());
    }

    let plan = &ctx.shared.plan;
    match ctx.step.kind {
        StepKind::Patch | StepKind::Kubeadm | StepKind::Kubelet => hold(ctx, ctx.node()?).await?,
        StepKind::Verify => release_all(ctx, RELEASE_TIMEOUT).await,
        StepKind::Backup if plan.kind.rules().reboots => {
            let is_archived =
                |row: &NodeRow| plan.nodes.contains(&row.name) && row.hosts_control_plane_or_etcd();
            hold_each(ctx, list_nodes(ctx).await?.into_iter().filter(is_archived).collect()).await?;
        }
        StepKind::Versions | StepKind::Fetch => {
            let pending = ctx.retry("listing nodes", || pending_nodes(ctx.backends(), plan)).await?;
            let mut rows = list_nodes(ctx).await?;
            // This node's kubeadm lists the images of the new version.
            let first =
                rows.iter().find(|row| row.is_control_plane() && row.is_ready()).map(|row| row.name.clone());
            rows.retain(|row| pending.contains(&row.name) || first.as_ref() == Some(&row.name));
            hold_each(ctx, rows).await?;
        }
        // The checks of a defragmentation read each member's free disk space.
        StepKind::Preflight | StepKind::Defragment if plan.kind == Kind::Defrag => {
            let members = ctx.backends().etcd.as_ref().map(pitstop_backend::Etcd::member_nodes);
            hold_each(ctx, members.unwrap_or_default()).await?;
            reach_etcd(ctx).await?;
        }
        _ => {}
    }

    let needs_etcd = matches!(
        ctx.step.kind,
        StepKind::Backup
            | StepKind::MoveLeader
            | StepKind::Versions
            | StepKind::RemoveMember
            | StepKind::Join
            | StepKind::Compact
            | StepKind::Disarm
    );
    if needs_etcd { reach_etcd(ctx).await } else { Ok(()) }
}

async fn list_nodes(ctx: &StepContext) -> Result<Vec<NodeRow>, Failure> {
    ctx.retry("listing nodes", || ctx.cluster().list_node_objects()).await
}

fn can_hold(row: &NodeRow) -> bool {
    row.is_ready() && row.platform().is_none()
}

/// Holds a pod on `node` if it is Ready and has a shell. If it is not, or cannot be read, the checks that
/// follow report that.
pub(crate) async fn hold_if_ready(ctx: &StepContext, node: &NodeName) -> Result<(), Failure> {
    if ctx.backends().host_pods().is_some()
        && ctx.cluster().fetch_node_object(node).await.is_ok_and(|row| can_hold(&row))
    {
        hold(ctx, node).await?;
    }
    Ok(())
}

/// Holds a pod on each Ready node. A pod that does not start is only a warning, because the step decides
/// whether it can do without that host.
async fn hold_each(ctx: &StepContext, rows: Vec<NodeRow>) -> Result<(), Failure> {
    let starts: Vec<_> = rows.iter().filter(|row| can_hold(row)).map(|row| hold(ctx, &row.name)).collect();
    let mut starts = futures::stream::iter(starts).buffer_unordered(CONCURRENCY).boxed();
    let mut failures = Vec::new();
    while let Some(result) = starts.next().await {
        failures.extend(result.err());
    }
    for failure in failures {
        if failure.kind == FailureKind::Cancelled {
            return Err(failure);
        }
        ctx.warn(failure.to_line()).await;
    }
    Ok(())
}

/// Makes etcd reachable if the run uses it and its certificates are only on the hosts.
///
/// They are read once per process, from any Ready member's host, so they do not depend on the node under
/// maintenance.
pub(crate) async fn reach_etcd(ctx: &StepContext) -> Result<(), Failure> {
    let backends = ctx.backends();
    let is_needed = backends.host_pods().is_some() && uses_etcd(&ctx.shared.plan);
    let Some(etcd) = backends.etcd.as_ref().filter(|etcd| is_needed && etcd.uses_host_credentials()) else {
        return Ok(());
    };
    if !etcd.lacks_credentials().await && etcd.nodes_without_etcd_pod().is_empty() {
        return Ok(());
    }

    // Without the API server there are no pods. The step then reports that etcd cannot be read.
    let Ok(rows) = ctx.cluster().list_node_objects().await else { return Ok(()) };
    locate_etcd(backends, &rows).boxed().await;

    let current = |members: Vec<NodeRow>| -> Vec<NodeRow> {
        let is_member = |row: &&NodeRow| members.iter().any(|member| member.name == row.name);
        rows.iter().filter(is_member).filter(|row| can_hold(row)).cloned().collect()
    };

    if !etcd.uses_host_credentials() {
        return Ok(());
    }

    hold_each(ctx, current(etcd.nodes_without_etcd_pod())).await?;
    if !etcd.lacks_credentials().await {
        return Ok(());
    }

    // Prefer a host that already has a pod, then one that this run does not take down.
    let mut members = current(etcd.member_nodes());
    let has_pod = |row: &NodeRow| backends.host_pods().is_some_and(|pods| pods.has_pod_on(&row.name));
    members.sort_by_key(|row| (!has_pod(row), ctx.shared.plan.nodes.contains(&row.name)));

    let mut first_failure = None;
    for row in &members {
        match with_host(ctx, row, etcd.load_credentials().boxed()).await {
            Ok(Ok(())) => return Ok(()),
            // The step's own requests to etcd report this.
            Ok(Err(error)) => tracing::warn!("could not read etcd's certificates on {}: {error}", row.name),
            Err(failure) => first_failure = first_failure.or(Some(failure)),
        }
    }
    first_failure.map_or(Ok(()), Err)
}

//! Records a requested reboot on the Node. A host can stay Ready for minutes after the request, and until its
//! boot ID changes, this record is all that tells another run that the node is about to go down.

use crate::context::StepContext;
use pitstop_domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::{Change, Failure, FailureKind, NodeRow, cmd};
use std::time::Duration;

const CLEAR_TIMEOUT: Duration = Duration::from_secs(10);

/// Sets the record. The journaled intent of the reboot covers this request.
pub(in crate::step) async fn set(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    let request = || ctx.cluster().set_reboot_requested(row, true, ctx.permit());
    ctx.retry("recording the reboot on the node", request).await.map_err(|failure| match failure.kind {
        FailureKind::Forbidden => failure.with_hint("grant the RBAC permission to patch nodes, then retry"),
        _ => failure,
    })
}

/// Sets the record for a shutdown that a command has scheduled. The host goes down either way, so a failure
/// is only a warning.
pub(in crate::step) async fn set_observed(ctx: &StepContext, row: &NodeRow) {
    let request = ctx.cluster().set_reboot_requested(row, true, ctx.permit());
    if let Err(error) = ctx.apply_change(&Change::Annotate(row.name.clone()), request).await {
        ctx.warn(format!("could not mark {} as rebooting: {error}", row.name)).await;
    }
}

/// Returns whether the record shows that a reboot was requested in boot `boot`. It stays until the node is
/// uncordoned.
pub(in crate::step) async fn was_requested_in(
    ctx: &StepContext,
    row: &NodeRow,
    boot: &str,
) -> Result<bool, Failure> {
    let fetch = || ctx.cluster().fetch_node_annotation(&row.name, REBOOT_REQUESTED);
    Ok(ctx.retry("reading the node", fetch).await?.as_deref() == Some(boot))
}

/// Removes the record of a request that was not sent or was rejected.
pub(in crate::step) async fn withdraw(ctx: &StepContext, row: &NodeRow) {
    if let Err(reason) = clear(ctx, row).await {
        let command = cmd!("kubectl annotate node {} {}-", row.name, REBOOT_REQUESTED);
        ctx.warn(format!("{} may still be marked as rebooting ({reason}); run {command}", row.name)).await;
    }
}

/// Removes the record from a node that is back, unless this run's uncordon will.
pub(in crate::step) async fn close(ctx: &StepContext, row: &NodeRow) {
    if row.is_reboot_pending {
        // The Node reports no boot ID, so the record would never expire.
        withdraw(ctx, row).await;
    } else if !crate::step::node::cordon_owner::owns_cordon(ctx, row)
        && let Err(reason) = clear(ctx, row).await
    {
        tracing::warn!("could not remove the expired annotation {REBOOT_REQUESTED}: {reason}");
    }
}

async fn clear(ctx: &StepContext, row: &NodeRow) -> Result<(), String> {
    // After a takeover, the record may be that of the new owner's request.
    ctx.ensure_lock().await.map_err(|error| error.to_string())?;
    let change = Change::Annotate(row.name.clone());
    let request = || ctx.revert_change(&change, ctx.cluster().set_reboot_requested(row, false, ctx.permit()));
    match tokio::time::timeout(CLEAR_TIMEOUT, Box::pin(ctx.retry("updating the node", request))).await {
        Ok(result) => result.map_err(|failure| failure.to_line()),
        Err(_) => Err("the API server did not respond".to_owned()),
    }
}

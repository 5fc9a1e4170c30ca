//! Notes who owns a field before a temporary change, and returns it to them afterward.

use crate::context::StepContext;
use pitstop_backend::Error;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::temporary_change::{FieldOwner, describe_kept_fields};
use pitstop_domain::{Change, Failure, FailureKind, TemporaryChange};
use std::time::Duration;

/// Shorter than the timeout of a revert, whose value has been restored by then.
const RETURN_TIMEOUT: Duration = Duration::from_secs(15);

/// Completes a change that is about to be made with the state of its field.
pub(crate) async fn trace(ctx: &StepContext, change: TemporaryChange) -> Result<TemporaryChange, Failure> {
    match ctx.retry("reading the field managers", || ctx.cluster().fetch_edited(&change)).await {
        Ok(object) => Ok(change.with_found(object.field)),
        // A role may grant the `scale` subresource alone.
        Err(failure) if failure.kind == FailureKind::Forbidden => Ok(change),
        Err(failure) => Err(failure),
    }
}

/// Gives up the field of a change that has ended. If the API server refuses that, returns what this means for the
/// object's next apply. Fails if a later attempt could succeed, so that the change stays pending.
pub(crate) async fn return_field(
    ctx: &StepContext,
    change: &TemporaryChange,
) -> Result<Option<String>, Failure> {
    let attempts = ctx.retry_undo("returning the field to its manager", || try_return(ctx, change));
    let field = change.describe_field();
    let cause = match tokio::time::timeout(RETURN_TIMEOUT, attempts).await {
        Ok(Ok(())) => return Ok(None),
        Ok(Err(failure)) if failure.kind == FailureKind::NotFound => return Ok(None),
        Ok(Err(failure)) => failure.to_line(),
        Err(_) => bail!(
            Timeout,
            "could not return {field} to its field manager within {}",
            format_duration(RETURN_TIMEOUT)
        ),
    };

    tracing::info!("could not return {field} to its field manager: {cause}");
    // If this is not saved, only the summary of a drain lacks it.
    let _ = ctx.save(|checkpoint| checkpoint.edits.kept_fields.extend([field.clone()]));
    Ok(Some(describe_kept_fields(&field)))
}

async fn try_return(ctx: &StepContext, change: &TemporaryChange) -> Result<(), Error> {
    let cluster = ctx.cluster();
    let current = cluster.fetch_edited(change).await?;
    let Some(found) = change.trace().map(|trace| &trace.found) else { return Ok(()) };
    if !current.is_same || !current.field.is_owned_by_pitstop() {
        return Ok(());
    }

    // A restart that stays keeps its owner, by which later runs tell it from a release. Only a manifest that
    // declares the annotation would conflict with that.
    let is_kept = matches!(change, TemporaryChange::Restarting { .. }) && current.field.value != found.value;
    if is_kept && !found.owners.iter().any(FieldOwner::is_applier) {
        return Ok(());
    }

    // This keeps a request that is bound to fail out of the journal and the audit log.
    if let Some(denial) = cluster.review_field_return(change).await? {
        return Err(Failure::new(FailureKind::Forbidden, denial).into());
    }
    let request = cluster.return_field(&current, change, ctx.permit());
    ctx.revert_change(&Change::ReturnField(change.clone()), request).await
}

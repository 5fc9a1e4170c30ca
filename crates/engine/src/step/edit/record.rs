//! Keeps the record of a raised count on the drained Node, for as long as the count is raised.

use crate::context::StepContext;
use crate::store::surge_records::RENEW_INTERVAL;
use pitstop_backend::Error;
use pitstop_domain::{Change, TemporaryChange};
use std::collections::BTreeSet;
use std::time::Duration;

const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Journals `change`, records it on its node, and then sends the `request` that makes it.
pub(crate) async fn apply<T>(
    ctx: &StepContext,
    change: &TemporaryChange,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<(), Error> {
    let recorded = async {
        match ctx.cluster().add_surge_record(change, &ctx.settings().holder, ctx.permit()).await {
            Ok(()) => {}
            Err(error) if error.kind.is_transient() => return Err(error),
            // A remedy has never needed the permission to patch nodes.
            Err(error) => {
                ctx.warn(format!("only this run's journal records that {}: {error}", change.summary())).await;
            }
        }
        request.await
    };
    Box::pin(ctx.apply_change(&Change::Borrow(change.clone()), recorded)).await.map(drop)
}

/// Removes the record of a change that has ended. One that remains is harmless, because its readers check the
/// count first.
pub(crate) async fn remove(ctx: &StepContext, change: &TemporaryChange) {
    let removal =
        ctx.retry_undo("removing an annotation", || ctx.cluster().remove_surge_record(change, ctx.permit()));
    if !matches!(tokio::time::timeout(REMOVAL_TIMEOUT, removal).await, Ok(Ok(()))) {
        tracing::info!("could not remove the record of {}", change.title());
    }
}

/// Awaits `work`, and meanwhile shows other machines that the run's surges are alive.
pub(crate) async fn renewing<T>(ctx: &StepContext, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        result = work => result,
        never = Box::pin(renew_periodically(ctx)) => match never {},
    }
}

async fn renew_periodically(ctx: &StepContext) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;
        let changes = ctx.checkpoint().edits.pending_reverts;
        let nodes: BTreeSet<_> = changes.iter().filter_map(|change| Some(&change.site()?.node)).collect();
        for node in nodes {
            let renewal =
                ctx.cluster().renew_surge_records(node, &changes, &ctx.settings().holder, ctx.permit());
            // If another run lowers the count because this has failed, the surge notices that and keeps its pod.
            let _ = tokio::time::timeout(RENEW_INTERVAL, renewal).await;
        }
    }
}

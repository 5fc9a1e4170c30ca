//! Checks whether a reboot has cleared a node's need for one.
//!
//! A need that remains, such as a kernel that the boot loader does not choose, is recorded on the Node. Every
//! later roll reads it there, even from a Job without local state.

use super::steps::{HOST_TIMEOUT, query_node};
use crate::context::{StepContext, StepResult};
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::kube::NodeEvent;
use pitstop_domain::cluster::host::{RebootNeed, RebootRequirement};
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, Failure, NodeName, Outcome, RunChange, Step, StepKind, cmd};
use std::time::Duration;

/// How long after the reboot request a need is still attributed to an ineffective reboot.
const MAX_DELAY: Duration = Duration::from_hours(1);

/// Plans the check for `node`.
pub(crate) fn plan_query_after(node: &NodeName) -> Step {
    let what = format!("check whether {node} still needs a reboot");
    let step =
        Step::for_node(StepKind::QueryAfter, node, what, cmd!("ssh {} cat /run/reboot-required", node));
    Step { timeout: HOST_TIMEOUT + SHORT_TIMEOUT * 2, may_skip: true, ..step }
}

/// Queries the host and records the result. The node is healthy in any case, so no result stops the roll.
pub(crate) async fn query_after(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let row = ctx.retry("reading the node", || ctx.cluster().fetch_node_object(node)).await?;
    let mut need = query_node(ctx, &row).await;
    // One reboot too many is better than a node that is never patched.
    let is_new = need.is_due() && is_soon_after_reboot(ctx);
    need.is_persistent |= is_new;

    let message = need.describe(node);
    if !matches!(need.need, RebootRequirement::Unknown(_)) && !need.is_due() {
        let recorded = tokio::time::timeout(SHORT_TIMEOUT, record(ctx, node, &need).boxed()).await;
        match recorded.unwrap_or_else(|_| Err(failure!(Timeout, "timed out annotating {node}"))) {
            Ok(()) if is_new => report(ctx, node, &message).await,
            Err(failure) if is_new => {
                ctx.warn(format!("{message}; the next roll will reboot it again: {failure}")).await;
            }
            Ok(()) => {}
            // An annotation from an earlier boot has no effect.
            Err(failure) => tracing::warn!("{failure}"),
        }
    }

    ctx.shared.events.emit(RunChange::Queried { step: ctx.index, node: node.clone(), need }).await;
    Ok(Outcome::Done(message))
}

/// Returns whether a need must have outlasted the reboot. Later, an update may have caused a new one.
fn is_soon_after_reboot(ctx: &StepContext) -> bool {
    let requested = ctx.checkpoint().boot.reboot_requested;
    ctx.shared.wrap_up.is_none() && requested.is_none_or(|requested| now().since(requested) <= MAX_DELAY)
}

/// Makes the node's annotation match `need`.
async fn record(ctx: &StepContext, node: &NodeName, need: &RebootNeed) -> Result<(), Failure> {
    let cluster = ctx.cluster();
    let value = need.to_annotation();
    if ctx.retry("reading the node", || cluster.fetch_persistent_need(node)).await? == value {
        return Ok(());
    }
    let change = Change::Annotate(node.clone());
    let annotate =
        || ctx.apply_change(&change, cluster.set_persistent_need(node, value.as_deref(), ctx.permit()));
    ctx.retry("annotating the node", annotate).await
}

async fn report(ctx: &StepContext, node: &NodeName, message: &str) {
    let text = format!("{message}; --if-needed skips it until there is a new reason, so inspect the host");
    ctx.warn(text.clone()).await;
    let event = NodeEvent { reason: "RebootIneffective", message: text, is_warning: true };
    if let Err(error) = ctx.cluster().create_node_event(node, &event, ctx.permit()).await {
        tracing::warn!("could not create an Event for {node}: {error}");
    }
}

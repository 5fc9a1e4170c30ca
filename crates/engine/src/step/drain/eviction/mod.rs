//! Drains nodes, evicting pods as fast as their PodDisruptionBudgets allow.
//!
//! The drain is event-driven, with one watch on pods, one on PDBs and one on each node. At most one eviction
//! per PDB is in flight across all nodes and all runs of the process (see `Reservations`), and at most
//! `MAX_IN_FLIGHT` in total. Each eviction targets a specific pod UID, and the pod is done once that UID is
//! gone. Pods are evicted in waves: ordinary pods first, then by priority, and cluster DNS last. An API
//! server outage does not stop the drain: the watches reconnect and evictions resume.
//!
//! `nodes` holds the main loop and `feeds` its watches. `node_drain` and `pod_drain` track a node's pods,
//! `ledger` tracks the PDBs, and `response` interprets refusals. `replacement` finds the pods that replace
//! evicted ones. `safeguards` has the domain decide which pods stay (`run/pod_holds`), from what `inspections`,
//! `forecasts`, `new_nodes`, `surge` and `verification` have read. `final_reads` confirms what lets a pod go.
//! `estimate` and `progress` report progress.

mod block_times;
mod estimate;
mod feeds;
mod final_reads;
mod forecasts;
mod freshness;
mod inspections;
mod ledger;
mod log_message;
mod manifest;
mod namespace_pods;
mod new_nodes;
mod node_drain;
mod nodes;
mod other_runs;
mod parents;
mod planned_harm;
mod pod_drain;
mod progress;
mod replacement;
mod response;
mod safeguards;
mod selection;
mod services;
mod stop_times;
mod surge;
#[cfg(test)]
mod tests;
mod verification;
mod withdrawals;

pub(crate) use planned_harm::record_planned_harm;
pub(crate) use selection::{Removal, Selection};
pub(crate) use surge::{note_recorded_surges, record_unsurged, restore_counts};

use crate::context::{StepContext, StepResult};
use crate::step::node::autoscaler_guard;
use futures::future::try_join_all;
use pitstop_domain::base::command::LazyText;
use pitstop_domain::{Kind, NodeName, StepKind, cmd};
use std::time::Duration;

/// Maximum number of concurrent eviction requests.
pub const MAX_IN_FLIGHT: usize = 32;

/// The hint attached to a drain that did not finish, regardless of which PDB blocked it.
pub const REMEDY_HINT: LazyText = LazyText(|| {
    format!("if a PDB blocks a pod, list the remedies with {}", cmd!("pitstop plan resolve NAMESPACE/NAME"))
});

const TICK: Duration = Duration::from_secs(1);

fn is_last_drain(ctx: &StepContext) -> bool {
    !ctx.shared.plan.steps.iter().skip(ctx.index + 1).any(|step| step.kind == StepKind::Drain)
}

/// Drains the step's node, or all nodes of the plan if the step has none. The caller enforces the step's
/// timeout.
pub async fn run(ctx: &StepContext) -> StepResult {
    let mut nodes = match &ctx.step.node {
        Some(node) => vec![node.clone()],
        None => ctx.shared.plan.nodes.clone(),
    };
    if is_last_drain(ctx) {
        let mut undrained = ctx.checkpoint().drain.undrained;
        undrained.retain(|node| !nodes.contains(node) && ctx.shared.plan.nodes.contains(node));
        nodes.extend(undrained);
    }

    let options = &ctx.shared.plan.drain;
    let cluster = ctx.cluster();
    let feeds = feeds::Feeds::open(cluster, &nodes);
    let list = || try_join_all(nodes.iter().map(|node| cluster.list_pods_on_node(node)));
    let guarded: &[NodeName] = if may_leave_data_behind(ctx.shared.plan.kind) { &nodes } else { &[] };
    let (pods, unprotected, endpoints, ()) = futures::join!(
        Box::pin(ctx.retry("reading the volumes of the pods", list)),
        Box::pin(autoscaler_guard::find_unprotected(ctx, guarded)),
        Box::pin(services::fetch_planned_endpoints(ctx)),
        ctx.shared.wait_until_observed()
    );

    let pods = pods?.concat();
    let cleared = Box::pin(super::local_data::clear(ctx, &nodes, &pods)).await?;
    Box::pin(autoscaler_guard::protect(ctx, &unprotected?)).await?;
    let endpoints_before =
        Box::pin(services::fetch_affected_endpoints(cluster, &pods, endpoints.unwrap_or_default())).await;

    let drain = nodes::Drain::new(ctx, nodes.clone(), options.clone()).with_cleared(&cleared);
    let evictions = async {
        if options.surge {
            Box::pin(surge::run(ctx, drain, feeds)).await
        } else {
            drain.run(feeds, None).await
        }
    };
    let (result, inherited) =
        futures::join!(Box::pin(evictions), Box::pin(surge::InheritedSurges::find(ctx, &nodes)));
    Box::pin(inherited.restore(ctx)).await;

    if result.is_ok() {
        // Such a run waits for the volumes next.
        if ctx.shared.plan.kind == Kind::Drain {
            cluster.read_ahead(cluster.list_attachments(&nodes));
        }
        services::warn_about_lost_endpoints(ctx, endpoints_before).await;
    }
    result
}

/// Removes one pod without waiting for it to terminate. The outcome is `Skipped`, with the reason, if it has
/// to wait.
pub(crate) async fn remove(ctx: &StepContext, selection: Selection) -> StepResult {
    let drain = nodes::Drain::for_selection(ctx, selection);
    let feeds = feeds::Feeds::open(ctx.cluster(), drain.nodes());
    Box::pin(drain.run(feeds, None)).await
}

/// Returns whether the run can leave a cordoned node with data to an autoscaler. A reboot's cordon protects its node.
fn may_leave_data_behind(kind: Kind) -> bool {
    match kind {
        Kind::Drain | Kind::Resolve => true,
        Kind::Cordon
        | Kind::Uncordon
        | Kind::Reboot
        | Kind::Roll
        | Kind::PowerCycle
        | Kind::PowerOff
        | Kind::Replace
        | Kind::Snapshot
        | Kind::Defrag
        | Kind::Unlock
        | Kind::Move
        | Kind::Query => false,
    }
}

//! Cordons a node, and uncordons it again if this run was the one that cordoned it.

use crate::context::{StepContext, StepResult};
use crate::step::node::cordon_owner::{describe_cordon_owner, has_cordoned, owns_cordon};
use crate::step::node::inherited_cordon::{is_inherited, record_replaced_run};
use crate::step::node::own_node;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::node::CordonNote;
use pitstop_domain::cluster::node::annotation::AUTOSCALER_GUARDS;
use pitstop_domain::{
    Caveat, Change, Failure, FailureKind, Kind, NodeName, NodeRow, Outcome, Step, StepKind, cmd,
};

/// Plans the step that cordons `node`.
pub(crate) fn plan(node: &NodeName) -> Step {
    let what = format!("cordon {node} and record who cordoned it");
    Step {
        undo: Some(format!("uncordon {node} if it was schedulable before")),
        ..Step::for_node(StepKind::Cordon, node, what, cmd!("kubectl cordon {}", node))
    }
}

/// Plans a cordon that also annotates the node, so that autoscalers do not delete it while it is empty for
/// the reboot.
pub(crate) fn plan_for_service(node: &NodeName) -> Step {
    let guards: Vec<String> = AUTOSCALER_GUARDS.iter().map(|key| format!("{key}=true")).collect();
    Step {
        what: format!("cordon {node}, record who cordoned it, and protect it from autoscalers"),
        command: cmd!("kubectl cordon {}; kubectl annotate node {} {}", node, node, ..guards),
        ..plan(node)
    }
}

/// Plans the step that reverts this run's cordon.
pub(crate) fn plan_revert(node: &NodeName) -> Step {
    Step {
        may_skip: true,
        what: format!("uncordon {node}, undoing this run's cordon"),
        ..plan_uncordon(node)
    }
}

/// Plans a standalone uncordon, which applies regardless of who cordoned the node.
pub(crate) fn plan_uncordon(node: &NodeName) -> Step {
    let what = format!("uncordon {node}, regardless of who cordoned it");
    Step::for_node(StepKind::Uncordon, node, what, cmd!("kubectl uncordon {}", node))
}

/// Cordons the node and, if the run stops its pods, excludes it from load balancers.
pub(crate) async fn cordon(ctx: &StepContext) -> StepResult {
    let departure = Box::pin(own_node::plan_departure(ctx)).await?;
    let cordoned = ensure_cordoned(ctx).await?;
    let is_protected = Box::pin(crate::step::node::autoscaler_guard::after_cordon(ctx)).await?;
    crate::step::node::load_balancer::after_cordon(ctx).await?;
    if let Some(departure) = departure {
        own_node::depart(ctx, departure).await?;
    }

    // Without a drain step, the pods stop with the node.
    let node = ctx.node()?;
    if ctx.shared.plan.drain.skip {
        Box::pin(super::pod_wait::ensure_awaited(ctx)).await?;
    }

    let protection = if is_protected { " and protected from autoscalers" } else { "" };
    let state = match cordoned {
        Cordoned::ByThisRun => "is cordoned",
        Cordoned::Inherited => "stays cordoned (inherited from the earlier run)",
        Cordoned::ByAnother(message) => return Ok(Outcome::not_needed(message + protection)),
    };

    let mut message = format!("{node} {state}{protection}");
    if ctx.changes().contains(&Change::Exclude(node.clone())) {
        message += ", and is excluded from load balancers";
    }
    Ok(Outcome::Done(format!("{message}; it was schedulable before")))
}

/// Whose cordon a node has.
enum Cordoned {
    ByThisRun,
    /// That of an earlier run, which this one has taken over.
    Inherited,
    /// That of another user or tool, with a description.
    ByAnother(String),
}

/// Cordons the node. An existing cordon by another user or tool is left in place and is not claimed.
async fn ensure_cordoned(ctx: &StepContext) -> Result<Cordoned, Failure> {
    let node = ctx.node()?;
    let result = ctx.retry("reading the node", || ctx.cluster().fetch_node_object(node)).await;
    let row = result.map_err(|failure| crate::step::node::node_check::explain_not_found(failure, node))?;
    ensure_same_node(ctx, &row)?;

    if has_cordoned(ctx, &row) && !row.cordoned {
        // A conflict marks the cordon as unconfirmed, so a retry applies it again.
        return Err(failure!(Conflict, "{node} was uncordoned by another user or tool during this run")
            .with_hint("find out who uncordoned it; then abort, or retry to cordon it again"));
    }

    if ctx.shared.plan.drain.skip {
        // With no drain there was no forecast to record the applications, and their pods will stop with the
        // node.
        let pods = ctx.retry("listing pods", || ctx.cluster().list_pods()).await?;
        crate::step::checks::workload_recovery::record_app_baseline(ctx, node, pods.all()).await?;
    }

    Box::pin(super::eviction::note_recorded_surges(ctx, &row)).await?;
    if row.cordoned {
        record_replaced_run(ctx, &row)?;
    }
    let is_inherited = is_inherited(ctx, &row);
    if row.cordoned && !owns_cordon(ctx, &row) && !is_inherited {
        let message =
            format!("{node} is already cordoned {}; it will stay cordoned", describe_cordon_owner(&row));
        release_own_marks(ctx, &row).await?;
        return Ok(Cordoned::ByAnother(message));
    }

    let mut fresh = Some(row.clone());
    let row = ctx.retry("cordoning", || try_cordon(ctx, &row, fresh.take())).await.map_err(add_rbac_hint)?;
    if row.cordoned && !owns_cordon(ctx, &row) {
        let message =
            format!("{node} was just cordoned {}; it will stay cordoned", describe_cordon_owner(&row));
        release_own_marks(ctx, &row).await?;
        return Ok(Cordoned::ByAnother(message));
    }

    Ok(if is_inherited { Cordoned::Inherited } else { Cordoned::ByThisRun })
}

/// Makes one cordon attempt and returns the resulting node. A concurrent cordon by another client is not
/// claimed.
async fn try_cordon(ctx: &StepContext, original: &NodeRow, fresh: Option<NodeRow>) -> Result<NodeRow, Error> {
    let cluster = ctx.cluster();
    // Re-read on retries: the previous request may have succeeded even though its response was lost.
    let row = match fresh {
        Some(row) => row,
        None => cluster.fetch_node_object(&original.name).await?,
    };
    if row.uid != original.uid {
        return Err(node_replaced_failure(&row).into());
    }
    if row.cordoned && !is_inherited(ctx, &row) {
        return Ok(row);
    }

    let note = CordonNote {
        run: Some(ctx.shared.run.clone()),
        holder: ctx.settings().holder.clone(),
        since: Some(now()),
        reason: Some(CordonNote::format_reason(
            ctx.shared.plan.kind.rules().name,
            ctx.shared.plan.drain.reason.as_deref(),
        )),
        prior_cordoned: Some(false),
    };

    ctx.apply_change(
        &Change::Cordon(row.name.clone()),
        cluster.cordon(&row, &note, ctx.permit(), &ctx.cancel),
    )
    .await
}

fn ensure_same_node(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    // A roll records only the UID of its first node. A replacement lacks the annotation of its cordon.
    if ctx.shared.plan.kind == Kind::Roll {
        return Ok(());
    }
    match ctx.checkpoint().node_uid {
        Some(uid) if uid != row.uid => Err(node_replaced_failure(row)),
        _ => Ok(()),
    }
}

fn node_replaced_failure(row: &NodeRow) -> Failure {
    failure!(Identity, "{} was replaced by another node with the same name", row.name)
}

fn add_rbac_hint(failure: Failure) -> Failure {
    if failure.kind == FailureKind::Forbidden && failure.hint.is_none() {
        return failure.with_hint("grant the RBAC permission to patch nodes");
    }
    failure
}

/// Removes the annotations of this run's earlier cordon from a node that someone else has cordoned since.
/// They would keep autoscalers off the node permanently. A step that leaves the cordon to its new owner also
/// drops it from the record, so no later step would remove them.
async fn release_own_marks(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    if !ctx.changes().contains(&Change::Cordon(row.name.clone())) {
        return Ok(());
    }
    let remove = || Box::pin(crate::step::node::autoscaler_guard::tidy(ctx, row));
    ctx.retry("removing annotations", remove).await.map_err(add_rbac_hint)
}

async fn keep_foreign_cordon(ctx: &StepContext, row: &NodeRow) -> StepResult {
    crate::step::node::load_balancer::include(ctx, row).await?;
    Box::pin(crate::step::node::autoscaler_guard::release(ctx, row)).await?;
    release_own_marks(ctx, row).await?;
    let owner = describe_cordon_owner(row);
    ctx.set_caveat(Some(Caveat::for_cordoned(&row.name)));
    Ok(Outcome::not_needed(format!("{} stays cordoned: it was cordoned {owner}, not by this run", row.name)))
}

/// Uncordons the node. A standalone uncordon removes any cordon, while other runs remove only their own.
pub(crate) async fn uncordon(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let is_standalone = ctx.shared.plan.kind.rules().lifts_any_cordon;
    let mut row = match ctx.retry("reading the node", || ctx.cluster().fetch_node_object(node)).await {
        Err(failure) if failure.kind == FailureKind::NotFound && !is_standalone => {
            return Ok(Outcome::not_needed(format!("Node {node} was deleted")));
        }
        row => row?,
    };

    let uid = row.uid.clone();
    let change = Change::Uncordon(node.clone());
    let cluster = ctx.cluster();
    if !row.cordoned {
        let marks = [Change::Cordon(node.clone()), Change::Guard(node.clone())];
        let has_pending_cordon = marks.iter().any(|change| ctx.changes().contains(change))
            && !ctx.checkpoint().is_replacement(&row);
        if is_standalone || has_pending_cordon || row.is_excluded_by_pitstop() {
            // An external uncordon leaves this run's annotations behind, including those for autoscalers.
            let remove_annotations = || async {
                match cluster.fetch_node_object(node).await? {
                    row if row.cordoned || row.uid != uid => Ok(row),
                    row => ctx.apply_change(&change, cluster.uncordon(&row, ctx.permit(), &ctx.cancel)).await,
                }
            };
            row = ctx.retry("removing annotations", remove_annotations).await.map_err(add_rbac_hint)?;
            if row.cordoned && is_standalone {
                return Err(failure!(Conflict, "{node} was just cordoned {}", describe_cordon_owner(&row))
                    .with_hint("find out why; then retry to uncordon it"));
            }
        }
    }

    // The node may have been cordoned again while its annotations were being removed.
    if !row.cordoned {
        ctx.set_caveat(Caveat::for_uncordoned(&row));
        let already = if row.blocking_taints().next().is_none() { " already" } else { "" };
        return Ok(Outcome::not_needed(format!("{node} is{already} {}", row.describe_scheduling())));
    }

    crate::step::service::patch::deny_uncordon_while_running(ctx)?;
    if !is_standalone {
        ensure_same_node(ctx, &row)?;
        if !owns_cordon(ctx, &row) {
            return keep_foreign_cordon(ctx, &row).await;
        }
    }

    let previous_owner = describe_cordon_owner(&row);
    let was_excluded = row.is_excluded_by_pitstop();
    let attempt = || async {
        let row = cluster.fetch_node_object(node).await?;
        if row.uid != uid {
            return Err(node_replaced_failure(&row).into());
        }
        // If another user has uncordoned the node meanwhile, the request still removes the marks.
        if row.cordoned && !is_standalone && !owns_cordon(ctx, &row) {
            return Ok(row);
        }
        ctx.apply_change(&change, cluster.uncordon(&row, ctx.permit(), &ctx.cancel)).await
    };

    let row = ctx.retry("uncordoning", attempt).await.map_err(add_rbac_hint)?;
    if row.cordoned && !is_standalone && !owns_cordon(ctx, &row) {
        return keep_foreign_cordon(ctx, &row).await;
    }

    if was_excluded {
        crate::step::node::load_balancer::record_return(ctx, node);
    }
    ctx.set_caveat(Caveat::for_uncordoned(&row));

    let owner_note =
        if is_standalone { format!("; it was cordoned {previous_owner}") } else { String::new() };
    Ok(Outcome::Done(format!("{node} is {}{owner_note}", row.describe_scheduling())))
}

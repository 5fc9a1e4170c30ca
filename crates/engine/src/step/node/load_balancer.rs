//! Excludes a node from external load balancers before its pods stop, and waits for the traffic to move.
//!
//! This is part of the cordon and drain steps. The uncordon removes the label in the same patch as the
//! cordon.

use crate::context::StepContext;
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::node::load_balancer::{BalancedService, EXCLUDE_LABEL, Exclusion, exclusion};
use pitstop_domain::{
    Change, Failure, FailureKind, Kind, NodeName, NodeRow, Plan, Progress, RollAction, Stamp, cmd,
};
use std::collections::BTreeSet;

const MAX_NAMED: usize = 3;

/// Returns whether the run labels its nodes.
///
/// A node that stays drained is labeled only on request, because `kubectl uncordon` would leave it without
/// traffic.
fn applies(plan: &Plan) -> bool {
    let only_drains = plan.kind == Kind::Drain || plan.roll_action() == Some(&RollAction::DrainOnly);
    plan.kind.rules().drains && (!only_drains || plan.drain.exclude_from_load_balancers)
}

/// Returns the nodes among `targets` to label, and a warning for each that is the last one of a load
/// balancer.
///
/// With `is_cumulative`, the targets are out of service at the same time.
fn select<'a>(
    targets: &[NodeName],
    services: &[BalancedService],
    nodes: &[&'a NodeRow],
    mut unavailable: BTreeSet<NodeName>,
    is_cumulative: bool,
) -> (Vec<&'a NodeRow>, Vec<String>) {
    let mut selected = Vec::new();
    let mut warnings = Vec::new();
    for row in targets.iter().filter_map(|name| nodes.iter().copied().find(|row| row.name == *name)) {
        match exclusion(row, services, nodes, &unavailable) {
            Exclusion::Needed => {
                unavailable.extend(is_cumulative.then(|| row.name.clone()));
                selected.push(row);
            }
            Exclusion::LastNodeOf(service) => warnings.push(format!(
                "{} stays in the load balancers because no other node can serve Service {service}; its traffic may be \
                 interrupted",
                row.name
            )),
            Exclusion::AlreadyLabeled => {}
        }
    }
    (selected, warnings)
}

fn skipped(failure: &Failure) -> String {
    format!("not excluding nodes from load balancers: {}", failure.message)
}

/// Describes what `plan` will do about load balancers, and returns that with any warnings.
pub(crate) async fn preview(
    backends: &Backends,
    plan: &Plan,
    nodes: &[&NodeRow],
) -> (Option<String>, Vec<String>) {
    let services = if applies(plan) { backends.cluster.list_load_balancers().await } else { Ok(Vec::new()) };
    let services = match services {
        Ok(services) if services.is_empty() => return (None, Vec::new()),
        Ok(services) => services,
        Err(error) => return (None, vec![skipped(&error.into())]),
    };
    let is_cumulative = plan.kind == Kind::Drain || plan.roll_action() == Some(&RollAction::DrainOnly);

    // The run removes stale labels first.
    let without_label = |row: &&NodeRow| {
        let mut row = (*row).clone();
        row.labels.remove(EXCLUDE_LABEL);
        row
    };

    let (stale, others): (Vec<&NodeRow>, Vec<&NodeRow>) =
        nodes.iter().partition(|row| row.has_stale_marks && row.is_excluded_by_pitstop());
    let returned: Vec<NodeRow> = stale.iter().map(without_label).collect();
    let nodes: Vec<&NodeRow> = others.into_iter().chain(&returned).collect();
    let (selected, warnings) = select(&plan.nodes, &services, &nodes, BTreeSet::new(), is_cumulative);
    let subject = match selected.as_slice() {
        [] => return (None, warnings),
        [row] => format!("{} is", row.name),
        rows => format!("each of {} is", pluralize(rows.len(), "node")),
    };

    let names = abbreviate(services.iter().map(|service| &service.name), MAX_NAMED);
    let delay = format_duration(backends.settings.timing.load_balancer_delay);
    let text = format!(
        "{subject} excluded from load balancers ({names}) until its uncordon; the run waits {delay} for traffic to move"
    );
    (Some(text), warnings)
}

/// Returns the nodes of `plan` whose drains are expected to wait for load balancers.
pub(crate) async fn delayed_nodes(
    backends: &Backends,
    plan: &Plan,
    nodes: &[&NodeRow],
) -> BTreeSet<NodeName> {
    let services = backends.cluster.list_load_balancers().await.unwrap_or_default();
    if services.is_empty() || !applies(plan) {
        return BTreeSet::new();
    }
    let (selected, _) = select(&plan.nodes, &services, nodes, BTreeSet::new(), false);
    selected.into_iter().map(|row| row.name.clone()).collect()
}

/// Labels the node of a single-node run, so that the wait overlaps with the steps before the drain.
pub(in crate::step) async fn after_cordon(ctx: &StepContext) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    if plan.nodes.len() == 1 {
        exclude(ctx, &plan.nodes).await?;
    }
    if plan.drain.skip {
        wait(ctx, &plan.nodes).await;
    }
    Ok(())
}

/// Waits for the load balancers. A drain of several nodes labels each only now, so that the others keep
/// taking traffic.
pub(in crate::step) async fn before_drain(ctx: &StepContext) -> Result<(), Failure> {
    let all = ctx.shared.plan.nodes.as_slice();
    let nodes = ctx.step.node.as_ref().map_or(all, std::slice::from_ref);
    if all.len() > 1 {
        exclude(ctx, nodes).await?;
    }
    wait(ctx, nodes).await;
    Ok(())
}

/// Labels the nodes. If the API server refuses, warns and lets the run continue without it.
async fn exclude(ctx: &StepContext, targets: &[NodeName]) -> Result<(), Failure> {
    if !applies(&ctx.shared.plan) {
        return Ok(());
    }
    match Box::pin(try_exclude(ctx, targets)).await {
        Err(failure) if matches!(failure.kind, FailureKind::Forbidden | FailureKind::Refused) => {
            ctx.warn(skipped(&failure)).await;
            Ok(())
        }
        result => result,
    }
}

async fn try_exclude(ctx: &StepContext, targets: &[NodeName]) -> Result<(), Failure> {
    let cluster = ctx.cluster();
    let services = ctx.retry("listing Services", || cluster.list_load_balancers()).await?;
    if services.is_empty() {
        return Ok(());
    }

    let rows = ctx.retry("listing nodes", || cluster.list_node_objects()).await?;
    let rows: Vec<&NodeRow> = rows.iter().collect();
    let (selected, warnings) = select(targets, &services, &rows, ctx.shared.siblings(), true);
    wait_for_returned_nodes(ctx, |mut unavailable| {
        unavailable.extend(ctx.shared.siblings());
        select(targets, &services, &rows, unavailable, true).0.len() < selected.len()
    })
    .await;

    for warning in warnings {
        ctx.warn(warning).await;
    }

    for row in selected {
        let node = &row.name;
        let change = Change::Exclude(row.name.clone());
        let label = || async {
            // Saved first, so that a resumed run that finds the label still waits.
            ctx.save(|checkpoint| checkpoint.excluded_at.extend([(node.clone(), now())]))?;
            ctx.apply_change(&change, cluster.set_load_balancer_label(row, true, ctx.permit())).await
        };
        ctx.retry("labeling the node", label).await?;
        let uncordon = cmd!("pitstop uncordon {}", node);
        ctx.note(format!("excluded {node} from load balancers until this run or {uncordon} uncordons it"))
            .await;
    }
    Ok(())
}

/// Sleeps until the configured time has passed since this run labeled the last of `nodes`.
async fn wait(ctx: &StepContext, nodes: &[NodeName]) {
    let labeled = ctx.checkpoint().excluded_at;
    let changes = ctx.changes();
    let is_excluded = |node: &&NodeName| changes.contains(&Change::Exclude((*node).clone()));
    let Some(since) = nodes.iter().filter(is_excluded).filter_map(|node| labeled.get(node)).max() else {
        return;
    };
    sleep_out_delay(ctx, *since, format!("deregister {}", NodeName::list(nodes))).await;
}

/// Records that the step's node has returned to the load balancers, for the next node of the roll.
pub(in crate::step) fn record_return(ctx: &StepContext, node: &NodeName) {
    if let Some(roll) = &ctx.shared.roll {
        roll.returned_to_load_balancers.lock().insert(node.clone(), now());
    }
}

/// Lets the load balancers register `nodes`, which have just lost a stale label, before the run labels
/// others.
pub(super) async fn wait_for_registration(ctx: &StepContext, nodes: &[NodeName]) {
    if nodes.is_empty() || !applies(&ctx.shared.plan) {
        return;
    }
    if ctx.cluster().list_load_balancers().await.is_ok_and(|services| !services.is_empty()) {
        sleep_out_delay(ctx, now(), format!("register {}", NodeName::list(nodes))).await;
    }
}

/// Registering a node takes time too. Waits for the nodes that the roll has just returned if a Service
/// depends on them.
async fn wait_for_returned_nodes(ctx: &StepContext, depends_on: impl FnOnce(BTreeSet<NodeName>) -> bool) {
    let Some(roll) = &ctx.shared.roll else { return };
    let mut recent = roll.returned_to_load_balancers.lock().clone();
    recent.retain(|_, at| now().since(*at) < ctx.settings().timing.load_balancer_delay);
    let Some((node, at)) = recent.iter().max_by_key(|(_, at)| **at) else { return };
    if depends_on(recent.keys().cloned().collect()) {
        sleep_out_delay(ctx, *at, format!("register {node}")).await;
    }
}

/// Sleeps until the configured time has passed since `since`, and extends the step's timeout by as much.
async fn sleep_out_delay(ctx: &StepContext, since: Stamp, action: String) {
    let remaining = ctx.settings().timing.load_balancer_delay.saturating_sub(now().since(since));
    if remaining.is_zero() {
        return;
    }
    ctx.extend(remaining);
    let text = format!("waiting {} for load balancers to {action}", format_duration(remaining));
    ctx.progress(Progress { text, deadline: Some(now().plus(remaining)), ..Progress::default() });
    tokio::time::sleep(remaining).await;
}

/// Removes this run's label from a node that stays cordoned, unless another run still has it in maintenance.
pub(in crate::step) async fn include(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    if !ctx.changes().contains(&Change::Exclude(row.name.clone())) || row.is_cordoned_for_maintenance() {
        return Ok(());
    }
    let change = Change::Include(row.name.clone());
    let unlabel =
        || ctx.revert_change(&change, ctx.cluster().set_load_balancer_label(row, false, ctx.permit()));
    ctx.retry("removing the load balancer label", unlabel).await.map(drop)
}

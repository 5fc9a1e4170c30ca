//! Empties a node: the forecast, the cordon, the wait for pods, and the drain step itself.

pub(crate) mod cordon;
pub mod eviction;
pub(crate) mod local_data;
pub(crate) mod pod_wait;
pub(crate) mod predict;

use crate::context::{StepContext, StepResult};
use pitstop_domain::base::text::join;
use pitstop_domain::{Caveat, DrainOptions, GateId, Kind, NodeName, Outcome, Step, StepKind, cmd};
use std::time::Duration;
use tokio::time::Instant;

/// After a longer wait for volumes, the replacements are counted again.
const MAX_COUNT_AGE: Duration = Duration::from_secs(5);

/// Plans the drain of `node`.
pub(crate) fn plan(node: &NodeName, drain: &DrainOptions) -> Step {
    let action = if drain.disable_eviction { "delete the pods on" } else { "evict the pods on" };
    let bypass = if drain.disable_eviction { ", bypassing PDBs" } else { ", respecting PDBs" };
    let surge = describe_surge(drain);
    let what = format!("{action} {node}{surge}{bypass}, and wait for them to terminate");
    Step {
        timeout: drain.timeout,
        undo: Some("cannot be undone; pods do not move back".to_owned()),
        ..Step::for_node(StepKind::Drain, node, what, cmd!("kubectl drain {} {}", node, *drain))
    }
}

/// Plans a single step that drains several nodes concurrently.
pub(crate) fn plan_for_nodes(nodes: &[NodeName], options: &DrainOptions) -> Step {
    let names = join(nodes, ", ");
    let parallel = options.parallel;
    let first = nodes.first().cloned().unwrap_or_else(|| NodeName::from(""));
    let single = plan(&first, options);
    let rounds = nodes.len().div_ceil(options.parallel.max(1));

    let action = if options.disable_eviction { "delete the pods on" } else { "evict the pods on" };
    let bypass =
        if options.disable_eviction { ", bypassing PDBs" } else { ", one eviction per PDB at a time" };
    let surge = describe_surge(options);
    Step {
        node: None,
        timeout: options.timeout * u32::try_from(rounds).unwrap_or(u32::MAX),
        what: format!(
            "{action} {names}{surge}, up to {parallel} nodes in parallel{bypass}, and wait for them to terminate"
        ),
        command: cmd!("kubectl drain {} {}", ..nodes, *options),
        ..single
    }
}

fn describe_surge(options: &DrainOptions) -> &'static str {
    if options.surge { ", starting a successor first for each workload without a spare pod" } else { "" }
}

/// Runs the drain and reports any pods or volumes left on the node as findings.
pub(crate) async fn drain(ctx: &StepContext) -> StepResult {
    if let Some(roll) = &ctx.shared.roll {
        roll.may_have_drained.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    Box::pin(pod_wait::ensure_awaited(ctx)).await?;
    super::node::load_balancer::before_drain(ctx).await?;
    // Evictions are not copied one by one, so a user on another machine must at least see that they have
    // started.
    ctx.shared.sync_journal_copy(ctx.index, false).await;

    let outcome = match crate::step::drain::eviction::run(ctx).await? {
        Outcome::Warned(message) => ctx.finding_outcome(&GateId::PodsLeft, message).await,
        outcome => outcome,
    };
    *ctx.timeout_finding.lock() = None;
    Box::pin(super::checks::workload_recovery::relapse::after_drain(ctx)).await?;

    // A reboot waits for the volumes in a step of its own.
    if ctx.shared.plan.kind != Kind::Drain {
        return Ok(outcome);
    }

    let evicted = Instant::now();
    let mut outcome = Box::pin(super::node::volumes::wait_for_detach(ctx, outcome)).await?;
    if evicted.elapsed() >= MAX_COUNT_AGE && ctx.caveat().is_some() {
        ctx.set_caveat(count_missing_replacements(ctx));
    }
    if let (Outcome::Done(message) | Outcome::Warned(message), Some(caveat)) = (&mut outcome, ctx.caveat()) {
        *message += &format!("; {caveat}");
    }
    Ok(outcome)
}

fn count_missing_replacements(ctx: &StepContext) -> Option<Caveat> {
    ctx.shared.with_impact(|impact| {
        let lacking = impact.apps.current();
        let first = lacking.first().map(|worst| format!("{} {}", worst.app.path(), worst.status()))?;
        Some(Caveat::ReplacementsNotReady { count: lacking.iter().map(|it| it.displaced).sum(), first })
    })
}

//! Runs all cluster-wide checks twice and compares the results with the state before the first node. This
//! happens between the nodes of a drain-only roll and at the end of every roll.
//!
//! A node that stays cordoned has not rebooted, so its host is not probed. The checks cover the rest of the
//! cluster, which must now work without it: API servers and leaders, all nodes (including the drained one),
//! static and system-critical pods (an unschedulable one is an offender), networking, DNS and etcd. They
//! ignore the roll's intentional cordons, its own lock, PDBs and the age of backups.

use super::gates::summarize_passed;
use crate::check::gate::{
    CheckPurpose, DetailCache, GateInput, GatePhase, describe_gates, evaluate_checks, failed_gates,
    gate_names,
};
use crate::context::Limit;
use crate::context::run_state::StabilitySnapshot;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Timing;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Baseline, Failure, FailureKind, Gate, GateId, NodeName, Outcome, Step, StepKind, cmd};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Plans the final check of a roll.
pub(crate) fn plan(timing: &Timing, leaves_cordons: bool) -> Step {
    let mut gates = gate_names(GatePhase::End, true);
    gates.retain(|name| !(leaves_cordons && *name == GateId::Cordons));
    let interval = format_duration(timing.verify_interval);
    let what =
        format!("run all cluster checks twice, {interval} apart, against the baseline from before the roll");
    let timeout = timing.verify_timeout + timing.verify_interval + timing.checks_timeout();
    Step { gates, timeout, may_skip: true, ..Step::new(StepKind::Components, what, cmd!("pitstop check")) }
}

/// Plans the cluster check that follows a node's drain in a drain-only roll.
pub(crate) fn plan_after_drain(node: &NodeName, timing: &Timing) -> Step {
    let interval = format_duration(timing.verify_interval);
    let what = format!(
        "check twice, {interval} apart, that the cluster is as healthy without {node} as before the roll"
    );
    Step { node: Some(node.clone()), what, gates: gate_names(GatePhase::Between, true), ..plan(timing, true) }
}

/// Returns the node whose run this step belongs to, or `None` for the roll's final check.
fn drained_node(ctx: &StepContext) -> Option<&NodeName> {
    ctx.shared.plan.parent.as_ref().and(ctx.step.node.as_ref())
}

fn is_applicable(ctx: &StepContext, input: &GateInput, gate: &Gate) -> bool {
    match gate.name {
        GateId::Cordons => !ctx.shared.leaves_nodes_cordoned(),
        // Without access to etcd these can never pass, and the maintenance of a worker does not require access.
        GateId::EtcdQuorum | GateId::EtcdHealthy if ctx.backends().etcd.is_none() => {
            let is_worker = |node| {
                input.cluster.nodes.contains_key(node) && !input.cluster.hosts_control_plane_or_etcd(node)
            };
            gate.verdict.allows_progress() || !ctx.shared.plan.nodes.iter().all(is_worker)
        }
        _ => true,
    }
}

/// Returns the state before the first node, preferring the roll's baseline to this run's.
fn roll_baseline(ctx: &StepContext) -> Baseline {
    let from_roll = ctx.shared.roll.as_ref().and_then(|roll| roll.baseline());
    from_roll.unwrap_or_else(|| ctx.checkpoint().baseline)
}

/// Runs all checks until they pass twice in a row.
///
/// In a node run, a timeout fails the step so that no other node starts. In the final check it is only a
/// warning, because the roll is already complete.
pub(crate) async fn check_cluster(ctx: &StepContext) -> StepResult {
    let timing = &ctx.settings().timing;
    let mut wait = ctx.wait(Limit::Within(timing.verify_timeout));
    let mut first_pass = ctx.shared.first_pass.lock().take();
    first_pass.take_if(|(first, _)| first.elapsed() > timing.stale_after);

    let mut details = DetailCache::default();
    loop {
        if let Some((first, _)) =
            first_pass.as_ref().filter(|(first, _)| first.elapsed() < timing.verify_interval)
        {
            ctx.set_status("all checks passed once; waiting for the second pass");
            wait_for_next_pass(ctx, *first + timing.verify_interval).await;
        }

        let steady = first_pass.as_ref().map(|(_, steady)| steady.clone());
        let (input, gates) = check_cluster_once(ctx, steady, &mut details).await;
        let failing = failed_gates(&gates);
        if failing.is_empty() {
            if let Some((first, _)) = &first_pass {
                let interval = format_duration(first.elapsed());
                let message = summarize_passed(&gates, &format!(" twice, {interval} apart"));
                return success_outcome(ctx, message).await;
            }
            first_pass = Some((Instant::now(), Box::new(StabilitySnapshot::capture(&input))));
            continue;
        }

        discard_final_pass(ctx);
        first_pass = None;
        if wait.is_over() {
            return handle_timeout(ctx, &failing).await;
        }

        wait.pause(super::gates::describe_awaited(&failing)).await?;
    }
}

/// Waits between two passes of a node's checks. The last node of a roll uses that time for the first pass of
/// the roll's final check.
pub(in crate::step) async fn wait_for_next_pass(ctx: &StepContext, until: Instant) {
    let is_last = ctx.shared.siblings().is_empty();
    let roll = ctx.shared.roll.as_ref().filter(|roll| {
        is_last && roll.is_queue_empty.load(Ordering::Relaxed) && roll.first_pass.lock().is_none()
    });
    if let Some(roll) = roll {
        let baseline = Box::new(roll_baseline(ctx));
        let concurrent = BTreeSet::new();
        let purpose = CheckPurpose::Between { is_node_run: false, baseline, steady: None, concurrent };
        if let Ok(input) = timeout_at(until, GateInput::fetch(ctx.backends(), None, purpose)).await {
            // The node is still cordoned, so only the second pass can check the cordons.
            let is_due = |gate: &Gate| gate.name != GateId::Cordons && is_applicable(ctx, &input, gate);
            let mut gates = evaluate_checks(&input).into_iter().filter(is_due);
            if gates
                .all(|gate| ctx.shared.accepted.apply(gate, StepKind::Components).verdict.allows_progress())
            {
                *roll.first_pass.lock() =
                    Some((Instant::now(), Box::new(StabilitySnapshot::capture(&input))));
            }
        }
    }
    sleep_until(until).await;
}

/// Discards the first pass of the roll's final check, because a check has failed since.
pub(in crate::step) fn discard_final_pass(ctx: &StepContext) {
    if let Some(roll) = &ctx.shared.roll {
        *roll.first_pass.lock() = None;
    }
}

async fn check_cluster_once(
    ctx: &StepContext,
    steady: Option<Box<StabilitySnapshot>>,
    details: &mut DetailCache,
) -> (GateInput, Vec<Gate>) {
    let is_node_run = drained_node(ctx).is_some();
    let baseline = Box::new(roll_baseline(ctx));
    let concurrent = if is_node_run { ctx.shared.siblings() } else { BTreeSet::new() };
    let purpose = CheckPurpose::Between { is_node_run, baseline, steady, concurrent };
    if let Err(failure) = Box::pin(crate::context::host_access::reach_etcd(ctx)).await {
        ctx.warn(failure.to_line()).await;
    }

    let input = GateInput::fetch(ctx.backends(), None, purpose).await;
    let apply_overrides =
        |gate: Gate| ctx.shared.accepted.apply(gate, ctx.step.kind).with_deadline(ctx.deadline);
    let gates = evaluate_checks(&input).into_iter().filter(|gate| is_applicable(ctx, &input, gate));
    let mut gates: Vec<Gate> = gates.map(apply_overrides).collect();
    details.annotate(ctx.cluster(), &mut gates).await;
    ctx.emit_gates(&gates).await;
    (input, gates)
}

async fn success_outcome(ctx: &StepContext, message: String) -> StepResult {
    if let Some(node) = drained_node(ctx) {
        return Ok(Outcome::Done(format!("{message}; {node} stays cordoned")));
    }
    Ok(match super::gates::recount_components(ctx).await {
        Ok(components) => Outcome::Done(format!("{message}; {components}")),
        Err(reason) => ctx.finding_outcome(&GateId::LastCheck, format!("{message}; {reason}")).await,
    })
}

async fn handle_timeout(ctx: &StepContext, failing: &[&Gate]) -> StepResult {
    let mut items = describe_gates(failing.iter().copied());
    if drained_node(ctx).is_none() {
        items.extend(super::gates::recount_components(ctx).await.err());
        return Ok(ctx.finding_outcome(&GateId::LastCheck, items.join("; ")).await);
    }
    let failure = Failure::new(FailureKind::Denied, super::gates::summarize_failing(failing));
    Err(failure.with_causes(items).with_hint("Fix the problem, then retry. No other node starts until then"))
}

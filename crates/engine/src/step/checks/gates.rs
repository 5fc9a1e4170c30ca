//! Helpers shared by the steps that run safety checks.

use crate::check::checklist;
use crate::check::gate::{
    CheckPurpose, DetailCache, GateInput, failed_gates, is_misconfigured, needs_intervention,
};
use crate::check::step_checks::{StepChecks, before_change};
use crate::context::Limit;
use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::base::answer::Answer;
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::health::checklist::{regressions, summary};
use pitstop_domain::health::gate::nospace_alarm;
use pitstop_domain::{Failure, FailureKind, Gate, NodeName, Offender, RunChange, Stamp, StepKind, Verdict};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the checks of the current step, with the failures that were accepted for this run.
pub(in crate::step) fn checks(ctx: &StepContext) -> StepChecks<'_> {
    let shared = &ctx.shared;
    let step = &ctx.step;
    let is_patched = shared.events.any_step(StepKind::Patch, |step| step.state.is_done_or_skipped());
    let backends = &shared.backends;
    let plan = &shared.plan;
    let accepted = &shared.accepted;
    StepChecks { backends, plan, step, accepted, siblings: shared.siblings(), is_patched }
}

/// Reads the cluster, evaluates all checks for the step's node and publishes the results.
///
/// The etcd hashes are compared only once every other check passes.
pub(in crate::step) async fn evaluate_checks(
    ctx: &StepContext,
    purpose: CheckPurpose,
    details: &mut DetailCache,
) -> Result<(GateInput, Vec<Gate>), Failure> {
    let checks = checks(ctx);
    Box::pin(checks.start_host_pods(ctx, &purpose)).await?;
    let began = Instant::now();
    let (input, gates) = checks.read(purpose, details).await?;
    if let Some(failure) = input.cluster.failure(pitstop_domain::cluster::feed::TableKind::Nodes) {
        ctx.record_failed_read(failure.kind, began, ctx.settings().timing.poll);
    }
    let gates: Vec<Gate> = gates.into_iter().map(|gate| gate.with_deadline(ctx.deadline)).collect();
    ctx.emit_gates(&gates).await;
    Ok((input, gates))
}

/// Formats a summary such as `11 checks passed, 1 accepted`, with `qualifier` inserted after "passed".
/// Inapplicable checks are not counted.
pub(crate) fn summarize_passed(gates: &[Gate], qualifier: &str) -> String {
    let passed = gates.iter().filter(|gate| gate.verdict == Verdict::Passed).count();
    let accepted = gates.iter().filter(|gate| matches!(gate.verdict, Verdict::Accepted(_))).count();
    let accepted = if accepted == 0 { String::new() } else { format!(", {accepted} accepted") };
    format!("{} passed{qualifier}{accepted}", pluralize(passed, "check"))
}

/// Returns the step's failure if any check did not pass.
pub(crate) fn checks_failure(gates: &[Gate]) -> Option<Failure> {
    let failing = failed_gates(gates);
    if failing.is_empty() {
        return None;
    }
    if let [only] = failing[..]
        && let Some(failure) = crate::check::gate::hosts::next_boot::failure(only)
    {
        return Some(failure);
    }

    let message = summarize_failing(&failing);
    let mut causes: Vec<String> = Vec::new();
    let mut already_explained = Vec::new();
    for gate in &failing {
        if causes.iter().chain([&message]).any(|text| text.contains(&gate.evidence)) {
            already_explained.push(gate.name.to_string());
        } else {
            causes.push(format!("{}: {}", gate.name, gate.evidence));
        }
    }
    if !already_explained.is_empty() {
        causes.insert(0, format!("{} did not pass", already_explained.join(", ")));
    }

    let failure = Failure::new(FailureKind::Denied, &message).with_causes(causes);
    let offenders = failing.iter().flat_map(|gate| &gate.offenders);
    let hint = nospace_alarm(gates).into_iter().chain(offenders).find_map(|offender| offender.hint.clone());
    // A check with an unknown result already includes its own hint.
    let has_definite_failure = failing.iter().any(|gate| gate.verdict != Verdict::Unknown);
    let hint = hint.or_else(|| has_definite_failure.then(|| "fix the problem, then retry".to_owned()));
    Some(Failure { hint, ..failure })
}

/// Summarizes the failing checks in one line, for example `kube-scheduler is missing on cp-2`. The check
/// names are left to the failure's causes.
pub(in crate::step) fn summarize_failing(failing: &[&Gate]) -> String {
    if let Some(alarm) = nospace_alarm(failing.iter().copied()) {
        return alarm.describe();
    }
    let describe =
        |gate: &&Gate| gate.offenders.first().map_or_else(|| gate.evidence.clone(), Offender::describe);
    let mut messages: Vec<String> = failing.iter().map(describe).collect();
    messages.dedup();
    let more = messages.len().saturating_sub(MAX_LISTED);
    messages.truncate(MAX_LISTED);
    let more = if more > 0 { format!("; and {more} more") } else { String::new() };
    format!("{}{more}", messages.join("; "))
}

const MAX_LISTED: usize = 3;
/// How long the initial preflight waits for transient failures to clear.
const PREFLIGHT_GRACE: Duration = Duration::from_secs(15);
/// How long checks wait for transient failures once the run has made changes. An API server may briefly lose
/// etcd when the leader moves.
pub(in crate::step) const POST_CHANGE_GRACE: Duration = Duration::from_mins(1);

/// Polls until all checks pass, failing early on a failure that is not transient.
///
/// Returns the passing results with the time that their round started, which determines their age.
pub(in crate::step) async fn wait_until_passing(
    ctx: &StepContext,
) -> Result<(Stamp, GateInput, Vec<Gate>), Failure> {
    let is_first = ctx.step.kind == StepKind::Preflight && ctx.shared.plan.parent.is_none();
    let mut wait = ctx.wait(Limit::Within(if is_first { PREFLIGHT_GRACE } else { POST_CHANGE_GRACE }));
    let mut details = DetailCache::default();
    loop {
        let started = now();
        let (input, gates) = evaluate_checks(ctx, pre_service_purpose(ctx), &mut details).await?;
        ensure_node_exists(ctx, &input)?;
        let failing = failed_gates(&gates);
        // A node whose role cannot be read is assumed to host a control plane. The failed read is then the cause.
        let is_role_assumed =
            input.node.as_ref().is_some_and(|node| input.cluster.runs_control_plane(node) == Answer::Unknown);
        if !is_role_assumed || failing.is_empty() {
            ensure_plan_still_valid(ctx, &input)?;
        }

        // The pod and the API server of a member that has just returned take a while to become Ready.
        if super::stable_peers::has_recent_return(&input) {
            wait.set_limit(Limit::Within(POST_CHANGE_GRACE));
        }

        // later in a run, a restarting API server or sshd may reject valid credentials for a moment
        let is_permanent =
            |gate: &&Gate| needs_intervention(gate) || is_first && is_misconfigured(gate, &input);
        let Some(failure) = checks_failure(&gates) else { return Ok((started, input, gates)) };

        // kubeadm may have continued while the run was interrupted, and its new pods may still be starting.
        if has_kubeadm_started(ctx) {
            wait.set_limit(Limit::Step);
        } else if wait.is_over() || failing.iter().any(is_permanent) {
            return Err(failure);
        }
        ctx.report_hold(&failure).await;
        wait.pause(describe_awaited(&failing)).await?;
    }
}

/// Fails if the plan skips the backup or the leader transfer although the node now hosts a control plane or
/// an etcd member.
pub(super) fn ensure_plan_still_valid(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let steps = ctx.shared.plan.steps.iter().filter(|step| step.node == ctx.step.node);
    let mut skipped = steps.filter(|step| step.not_applicable.is_some());
    let skips_etcd_steps = skipped.any(|step| matches!(step.kind, StepKind::Backup | StepKind::MoveLeader));
    if !(input.is_control_plane && skips_etcd_steps) {
        return Ok(());
    }
    let message =
        format!("{} hosts a control plane or an etcd member, but this plan does not back it up", ctx.node()?);
    Err(Failure::new(FailureKind::Denied, message).with_hint("abort, then start a new run"))
}

/// Returns the purpose for checks that run before the node is serviced or replaced.
pub(in crate::step) fn pre_service_purpose(ctx: &StepContext) -> CheckPurpose {
    before_change(&ctx.shared.plan, Some(ctx.shared.lock_owner().clone()), ctx.shared.renewer().is_some())
}

/// Recounts the components and returns a summary. Fails if any has fewer pods than before or the counts
/// cannot be compared.
pub(super) async fn recount_components(ctx: &StepContext) -> Result<String, String> {
    let Some(before) = ctx.checkpoint().components else {
        return Err("no application baseline was recorded to compare against".to_owned());
    };
    let counted = checklist::recount(ctx.backends(), &before).await;
    let components =
        counted.map_err(|failure| format!("could not count application pods: {}", failure.to_line()))?;
    let worse = regressions(&components);
    let overview = summary(&components);
    ctx.shared.events.emit(RunChange::Counted { step: ctx.index, components }).await;
    if worse.is_empty() { Ok(overview) } else { Err(format!("fewer pods than before: {}", worse.join("; "))) }
}

/// Fails if the nodes were listed successfully and the step's node is not among them.
pub(in crate::step) fn ensure_node_exists(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let node = ctx.node()?;
    if input.nodes().is_ok() && input.target().is_none() {
        Err(crate::step::node::node_check::deleted_failure(node))
    } else {
        Ok(())
    }
}

/// Describes the failing checks as what the step waits for.
pub(in crate::step) fn describe_awaited(failing: &[&Gate]) -> String {
    let names = join(failing.iter().map(|gate| gate.name.as_str()), ", ");
    format!("waiting for {}: {names}", pluralize(failing.len(), "check"))
}

/// Returns the other nodes of the roll whose runs are in progress.
pub(in crate::step) fn concurrent_nodes(ctx: &StepContext) -> BTreeSet<NodeName> {
    let mut nodes = ctx.shared.roll.as_ref().map(|roll| roll.active_nodes()).unwrap_or_default();
    if let Some(own) = &ctx.step.node {
        nodes.remove(own);
    }
    nodes
}

/// Returns whether the run's kubeadm step has been attempted.
fn has_kubeadm_started(ctx: &StepContext) -> bool {
    ctx.shared.events.any_step(pitstop_domain::StepKind::Kubeadm, |step| step.attempts > 0)
}

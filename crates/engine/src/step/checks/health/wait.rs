//! Retries the health checks until they all pass or one of them reaches its timeout.

use super::evaluate::{Reading, Target, accept_flag, apply_overrides, read};
use super::steps::step_timeout;
use crate::check::gate::failed_gates;
use crate::context::{StepContext, StepResult};
use crate::setup::health_options::HealthCheck;
use crate::step::checks::gates::summarize_passed;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{
    Failure, FailureKind, Gate, GateId, Kind, NodeName, Outcome, Progress, RunView, Stamp, StepKind, Verdict,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long to retry a failure that waiting is unlikely to clear.
const SHORT_WAIT: Duration = Duration::from_mins(1);
/// How long a pass remains valid for the first change to a node.
const MAX_RESULT_AGE: Duration = Duration::from_mins(1);
/// A cordon can itself disturb a check, for example by causing a switchover, so only a long delay repeats it.
const MAX_RESULT_AGE_AFTER_CORDON: Duration = Duration::from_mins(5);
/// No one watches a wait for work, so a result from before it does not count.
const MAX_RESULT_AGE_AFTER_WAIT: Duration = Duration::from_secs(10);
/// The number of passes in a row that a query or the alerts need after any other result. Otherwise a run
/// could retry until one reading misses the replica that has the problem, or falls into a gap of a flapping
/// alert.
const REQUIRED_PASSES: usize = 3;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const NODE_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a step that waits for the health checks.
pub(crate) async fn run_checks(ctx: &StepContext) -> StepResult {
    // A resumed run may have more checks than it was planned with.
    ctx.extend_to(step_timeout(&ctx.settings().service.health));
    let gates = wait_until_passing(ctx).await?;
    if gates.is_empty() {
        return Ok(Outcome::not_needed("no health check applies"));
    }
    if ctx.step.kind == StepKind::Health {
        *ctx.shared.health_passed.lock() = Some(now());
    }
    let names: Vec<GateId> = gates.iter().map(|gate| gate.name.clone()).collect();
    Ok(Outcome::Done(format!("{}: {}", summarize_passed(&gates, ""), GateId::join(&names))))
}

/// Repeats the checks before a node is cordoned or disrupted if they passed long ago, for example before a
/// prompt.
pub(crate) async fn recheck_if_stale(ctx: &StepContext) -> Result<(), Failure> {
    use StepKind as S;

    let has_waited = ctx.shared.events.any_step(S::WaitForPods, |step| {
        matches!(step.state, pitstop_domain::StepState::Ended(Outcome::Done(_) | Outcome::Warned(_), _))
    });
    let max_age = match ctx.step.kind {
        S::BeforeNode | S::Drain if has_waited => MAX_RESULT_AGE_AFTER_WAIT,
        S::Patch | S::Recheck if has_waited && ctx.shared.plan.drain.skip => MAX_RESULT_AGE_AFTER_WAIT,
        S::Cordon | S::Power | S::RemoveMember | S::DeleteNode => MAX_RESULT_AGE,
        S::BeforeNode | S::Drain => MAX_RESULT_AGE_AFTER_CORDON,
        _ => return Ok(()),
    };
    let Some(mut passed) = *ctx.shared.health_passed.lock() else { return Ok(()) };

    let age = now().since(passed);
    if age > max_age {
        ctx.note(format!("the health checks last ran {} ago; running them now", format_duration(age))).await;
        let started = Instant::now();
        ctx.extend(step_timeout(&ctx.settings().service.health));
        wait_until_passing(ctx).await?;
        // The step keeps its whole timeout for its own work.
        ctx.clock.lock().extension = started.elapsed();
        passed = now();
    }

    *ctx.shared.health_passed.lock() = if ctx.step.kind == S::Cordon { Some(passed) } else { None };
    Ok(())
}

/// Waits for the checks before a remedy removes a pod, unless they have just passed. A pass is valid for one
/// pod.
pub(crate) async fn ensure_recent_pass(ctx: &StepContext) -> Result<(), Failure> {
    let options = &ctx.settings().service.health;
    let passed = ctx.shared.health_passed.lock().take();
    if options.timeouts().next().is_none() || passed.is_some_and(|at| now().since(at) <= MAX_RESULT_AGE) {
        return Ok(());
    }
    ctx.extend(step_timeout(options));
    wait_until_passing(ctx).await.map(drop)
}

/// What one wait evaluates.
struct Scope {
    checks: Vec<HealthCheck>,
    targets: Vec<Target>,
    /// Describes how the node is already down or drained, which may itself cause a check to fail.
    disruption: Option<String>,
}

impl Scope {
    async fn new(ctx: &StepContext) -> Self {
        let plan = &ctx.shared.plan;
        let is_after = ctx.step.kind == StepKind::HealthAfter;
        let mut checks = ctx.settings().service.health.checks.clone();
        let stays_out = plan.kind.rules().leaves_cordoned || plan.kind == Kind::PowerOff;
        checks.retain(|check| check.after_drain || !(is_after && stays_out));

        let nodes: Vec<NodeName> =
            ctx.step.node.clone().map_or_else(|| plan.nodes.clone(), |node| vec![node]);
        // The checks must also run while the API server is down, as it may be before a power cycle.
        let rows = tokio::time::timeout(NODE_READ_TIMEOUT, ctx.cluster().list_node_objects_cached()).await;
        let rows = rows.ok().and_then(Result::ok).unwrap_or_default();
        let row = |node: &NodeName| rows.iter().find(|row| row.name == *node);
        let target =
            |node: &NodeName| row(node).map_or(Target { node: node.clone(), address: None }, Target::from);

        let is_down = nodes.iter().all(|node| row(node).is_some_and(|row| !row.is_ready()))
            || rows.is_empty() && plan.kind.rules().cuts_power;
        let has_begun = |kind| {
            // A step that repeats the checks at its start has done nothing yet.
            let own = u32::from(kind == ctx.step.kind);
            ctx.shared.events.any_step(kind, |view| view.attempts > own && view.step.node == ctx.step.node)
        };
        let state = match is_down {
            _ if is_after => None,
            true => Some("is already down"),
            false if [StepKind::BeforeNode, StepKind::Drain].into_iter().any(has_begun) => {
                Some("was partly or fully drained before this resume")
            }
            false => None,
        };
        let disruption = state.map(|state| format!("{} {state}", NodeName::list(&nodes)));
        Self { checks, targets: nodes.iter().map(target).collect(), disruption }
    }

    /// Returns whether the check `id` reads from Prometheus or Alertmanager.
    fn is_monitored(&self, id: &GateId) -> bool {
        *id == GateId::Alerts || self.checks.iter().any(|check| check.bounds.is_some() && check.id() == *id)
    }

    /// Returns how long to retry a check that has this result.
    fn patience(&self, ctx: &StepContext, reading: &Reading) -> Duration {
        let mut timeouts = ctx.settings().service.health.timeouts();
        let timeout =
            timeouts.find(|(id, _)| *id == reading.gate.name).map_or(Duration::ZERO, |(_, limit)| limit);
        match reading.error {
            Some(FailureKind::Local) => Duration::ZERO,
            Some(FailureKind::Forbidden | FailureKind::Unauthorized) => timeout.min(SHORT_WAIT),
            _ if self.disruption.is_some() => timeout.min(SHORT_WAIT),
            _ => timeout,
        }
    }
}

/// A check that has not passed, or not yet often enough.
struct Setback {
    since: Instant,
    passes: usize,
}

async fn wait_until_passing(ctx: &StepContext) -> Result<Vec<Gate>, Failure> {
    ctx.set_status("running the health checks");
    let scope = Scope::new(ctx).await;
    wait_for_fresh_samples(ctx, &scope).await;
    let started = Instant::now();
    let granted = ctx.extra_time();

    let mut setbacks: BTreeMap<GateId, Setback> = BTreeMap::new();
    let mut reported: BTreeMap<GateId, (Verdict, String)> = BTreeMap::new();
    loop {
        let round = Instant::now();
        let mut gates = Vec::new();
        let mut remaining = None::<Duration>;
        for reading in read(ctx.backends(), &scope.checks, &scope.targets).await {
            // The user can extend the step.
            let patience = scope.patience(ctx, &reading) + ctx.extra_time().saturating_sub(granted);
            let gate = apply_overrides(
                reading.gate,
                &ctx.shared.accepted,
                ctx.step.kind,
                scope.disruption.is_some(),
            );

            if gate.verdict.allows_progress() {
                let needs_more = gate.verdict == Verdict::Passed && scope.is_monitored(&gate.name);
                match setbacks.get_mut(&gate.name) {
                    Some(setback) if needs_more && setback.passes + 1 < REQUIRED_PASSES => {
                        setback.passes += 1;
                    }
                    _ => drop(setbacks.remove(&gate.name)),
                }
            } else {
                let setback =
                    setbacks.entry(gate.name.clone()).or_insert(Setback { since: round, passes: 0 });
                setback.passes = 0;
                let left = patience.saturating_sub(setback.since.elapsed());
                remaining = Some(remaining.map_or(left, |other| other.min(left)));
                if !reported.contains_key(&gate.name) && !left.is_zero() {
                    ctx.warn(format!("{}; retrying for up to {}", gate.evidence, format_duration(patience)))
                        .await;
                }
            }

            let result = (gate.verdict.clone(), gate.evidence.clone());
            if reported.insert(gate.name.clone(), result.clone()) != Some(result) {
                ctx.emit_gate(gate.clone()).await;
            }
            gates.push(gate);
        }

        if setbacks.is_empty() {
            return Ok(gates);
        }
        let Some(remaining) = remaining else {
            let names: Vec<GateId> = setbacks.keys().cloned().collect();
            ctx.set_status(format!("confirming that {} passes", GateId::join(&names)));
            tokio::time::sleep((ctx.settings().timing.poll * 2).max(MIN_INTERVAL)).await;
            continue;
        };

        let failing = failed_gates(&gates);
        if remaining.is_zero() {
            return Err(timeout_failure(ctx, &scope, &failing, started.elapsed()));
        }

        ctx.mark_held("a health check failed");
        report_progress(ctx, &failing, now().plus(remaining));
        tokio::time::sleep(remaining.min((ctx.settings().timing.poll * 5).max(MIN_INTERVAL))).await;
    }
}

/// Waits until Prometheus has had time to scrape the effects of the run's last change.
async fn wait_for_fresh_samples(ctx: &StepContext, scope: &Scope) {
    let has_queries = scope.checks.iter().any(|check| check.bounds.is_some());
    if ctx.step.kind != StepKind::HealthAfter || !has_queries {
        return;
    }

    let since_change = |view: &RunView| -> Duration {
        let is_change = |kind: StepKind| kind.is_action() && kind != StepKind::Uncordon;
        let earlier = view.steps.iter().take(ctx.index).rev();
        earlier.take_while(|step| !is_change(step.step.kind)).map(|step| step.elapsed(now())).sum()
    };
    let elapsed = ctx.shared.events.with_view(since_change).unwrap_or_default();
    let delay = (ctx.settings().timing.verify_interval * 3).saturating_sub(elapsed);

    if !delay.is_zero() {
        ctx.extend(delay);
        let text = "waiting for Prometheus to collect new samples".to_owned();
        ctx.progress(Progress { text, deadline: Some(now().plus(delay)), ..Progress::default() });
        tokio::time::sleep(delay).await;
    }
}

fn names(gates: &[&Gate]) -> String {
    GateId::join(&gates.iter().map(|gate| gate.name.clone()).collect::<Vec<_>>())
}

fn report_progress(ctx: &StepContext, failing: &[&Gate], deadline: Stamp) {
    // The front ends list the offenders of failed checks themselves.
    let unknown = failing.iter().filter(|gate| gate.offenders.is_empty());
    let items = unknown.map(|gate| gate.evidence.clone()).collect();
    let text = format!("waiting for {} to pass", names(failing));
    ctx.progress(Progress { text, items, deadline: Some(deadline), ..Progress::default() });
}

fn timeout_failure(ctx: &StepContext, scope: &Scope, failing: &[&Gate], waited: Duration) -> Failure {
    let when = if ctx.step.kind == StepKind::HealthAfter { "after" } else { "before" };
    let node = ctx.step.node.as_ref().map_or("the workers", NodeName::as_str);
    let waited = if waited.as_secs() == 0 {
        String::new()
    } else {
        format!(" within {}", format_duration(Duration::from_secs(waited.as_secs())))
    };

    let hint = match &scope.disruption {
        Some(disruption) => format!(
            "{disruption}; if that is the cause, resume with {}, which does not affect other nodes",
            accept_flag(&GateId::AlreadyDisrupted)
        ),
        None => {
            let flags: Vec<String> = failing.iter().map(|gate| accept_flag(&gate.name)).collect();
            format!("fix the problem and resume the run, or resume it with {}", flags.join(" "))
        }
    };

    failure!(Denied, "{} did not pass{waited} {when} {node}", names(failing))
        .with_causes(failing.iter().map(|gate| gate.evidence.clone()))
        .with_hint(hint)
}

//! Adds the health checks and the per-node hooks to a plan.
//!
//! The checks run before and after each disruption. For a drain of two nodes, the result is:
//!
//! ```text
//! preflight, HEALTH a, lock, ..., drain a, HEALTH-AFTER a, HEALTH b, drain b, ..., HEALTH-AFTER b, unlock
//! ```

use super::hooks;
use crate::setup::health_options::{HealthOptions, disrupts_nodes};
use crate::setup::plan_input::PlanInput;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{GateId, NodeName, Plan, Step, StepKind, cmd};
use std::time::Duration;

/// Inserts the steps for the configured checks and hooks. Returns the plan unchanged if there are none.
pub(crate) fn insert_steps(mut plan: Plan, input: &PlanInput) -> Plan {
    let options = &input.settings.service.health;
    hooks::insert_hooks(&mut plan, input);
    let has_checks = options.timeouts().next().is_some();
    if !has_checks || !disrupts_nodes(&plan) || plan.is_query() {
        return plan;
    }
    let Some(target) = plan.nodes.first().cloned() else { return plan };

    // Without a drain, both rounds concern the run's target.
    let drained = drained_nodes(&plan.steps);
    let first = drained.first().map_or(Some(&target), Option::as_ref);
    let last = drained.last().map_or(Some(&target), Option::as_ref);

    plan.steps = with_checks_between_drains(plan.steps, options);
    insert_after_preflight(&mut plan.steps, plan_checks(StepKind::Health, first, options));
    // Each node run of a roll ends with its own checks, so the roll needs no final round.
    let has_node_runs = plan.steps.iter().any(|step| step.kind == StepKind::NodeRun);
    // A remedy ends in the middle of a drain, when the checks are not expected to pass yet.
    if !has_node_runs && plan.resolve.is_none() {
        insert_before_unlock(&mut plan.steps, plan_checks(StepKind::HealthAfter, last, options));
    }
    plan
}

/// Returns the node of each drain step, which is `None` for workers that are drained in parallel.
fn drained_nodes(steps: &[Step]) -> Vec<Option<NodeName>> {
    steps.iter().filter(|step| step.kind == StepKind::Drain).map(|step| step.node.clone()).collect()
}

/// Precedes every drain but the first with two rounds: one after the previous node, and one before its own.
fn with_checks_between_drains(steps: Vec<Step>, options: &HealthOptions) -> Vec<Step> {
    let mut result = Vec::new();
    let mut after_previous: Option<Step> = None;
    for step in steps {
        if step.kind == StepKind::Drain {
            if let Some(after_previous) = after_previous {
                result.push(after_previous);
                result.push(plan_checks(StepKind::Health, step.node.as_ref(), options));
            }
            after_previous = Some(plan_checks(StepKind::HealthAfter, step.node.as_ref(), options));
        }
        result.push(step);
    }
    result
}

/// The first round can wait for a long time, so it precedes the lock and the snapshot.
fn insert_after_preflight(steps: &mut Vec<Step>, checks: Step) {
    let index = steps.iter().take_while(|step| step.kind == StepKind::Preflight).count();
    steps.insert(index, checks);
}

/// The last round runs under the lock, so that no other maintenance starts before the cluster is healthy.
fn insert_before_unlock(steps: &mut Vec<Step>, checks: Step) {
    let index = steps.iter().position(|step| step.kind == StepKind::Unlock).unwrap_or(steps.len());
    steps.insert(index, checks);
}

/// Plans one round of checks. `node` is `None` for workers that are drained in parallel.
fn plan_checks(kind: StepKind, node: Option<&NodeName>, options: &HealthOptions) -> Step {
    let gates: Vec<GateId> = options.timeouts().map(|(id, _)| id).collect();
    let when = if kind == StepKind::Health { "before" } else { "after" };
    let what = format!(
        "wait up to {} for {} to pass {when} {}",
        format_duration(longest_timeout(options)),
        GateId::join(&gates),
        node.map_or("the workers", NodeName::as_str)
    );
    let step = Step::new(kind, what, cmd!("pitstop check"));
    Step { node: node.cloned(), gates, timeout: step_timeout(options), may_skip: true, ..step }
}

fn longest_timeout(options: &HealthOptions) -> Duration {
    options.timeouts().map(|(_, timeout)| timeout).max().unwrap_or_default()
}

/// Returns a timeout that leaves time for the last attempt of every check.
pub(super) fn step_timeout(options: &HealthOptions) -> Duration {
    let attempt = options.checks.iter().map(|check| check.command_timeout).max().unwrap_or_default();
    longest_timeout(options) + attempt + SHORT_TIMEOUT
}

//! Adds the health checks and the per-node hooks to a plan.

use super::hooks;
use crate::setup::health_options::{HealthOptions, disrupts_nodes};
use crate::setup::plan_input::PlanInput;
use pitstop_domain::plan::SHORT_TIMEOUT;
use pitstop_domain::time::format_duration;
use pitstop_domain::{GateId, NodeName, Plan, Step, StepKind, cmd};
use std::time::Duration;

/// Inserts the steps for the configured checks and hooks. Returns the plan unchanged if there are none.
pub(crate) fn insert_steps(mut plan: Plan, input: &PlanInput) -> Plan {
    let options = &input.settings.service.health;
    hooks::insert_hooks(&mut plan, input);
    let is_needed = disrupts_nodes(&plan) && !plan.is_query() && options.timeouts().next().is_some();
    let Some(first) = plan.nodes.first().filter(|_| is_needed) else { return plan };
    let check = |kind, node: Option<&NodeName>| plan_checks(kind, node, options);
    let steps = &mut plan.steps;
    let drains = steps.iter().enumerate().filter(|(_, step)| step.kind == StepKind::Drain);
    let drains: Vec<(usize, Option<NodeName>)> = drains.map(|(at, step)| (at, step.node.clone())).collect();
    // The node runs of a roll have their own checks.
    if !steps.iter().any(|step| step.kind == StepKind::NodeRun) {
        let end = steps.iter().position(|step| step.kind == StepKind::Unlock).unwrap_or(steps.len());
        let last = drains.last().map_or(Some(first), |(_, node)| node.as_ref());
        steps.insert(end, check(StepKind::HealthAfter, last));
    }
    for ((_, previous), (at, next)) in drains.iter().zip(drains.iter().skip(1)).rev() {
        let between =
            [check(StepKind::HealthAfter, previous.as_ref()), check(StepKind::Health, next.as_ref())];
        steps.splice(*at..*at, between);
    }
    // The wait can be long, so it precedes the lock and the snapshot.
    let start = steps.iter().take_while(|step| step.kind == StepKind::Preflight).count();
    steps.insert(
        start,
        check(StepKind::Health, drains.first().map_or(Some(first), |(_, node)| node.as_ref())),
    );
    plan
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

//! Waits for the cluster to settle and then runs the final checks.

use super::gates::{
    concurrent_nodes, describe_awaited, evaluate_checks, recount_components, summarize_passed,
};
use crate::check::gate::{CheckPurpose, DetailCache, describe_gates, failed_gates, fails_elsewhere};
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Timing;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{GateId, NodeName, NodeRow, Outcome, Progress, Step, StepKind, cmd};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Plans the settle step for `node`.
pub(crate) fn plan(node: &NodeName, is_control_plane: bool, timing: &Timing) -> Step {
    let period = timing.settle_period(is_control_plane);
    let wait = format_duration(period);
    let what = if timing.is_covered_by_verification(period) {
        format!("recheck {node} and the control plane, at least {wait} after all checks first passed")
    } else {
        format!("wait {wait}, then recheck {node} and the control plane")
    };
    Step {
        timeout: period + timing.checks_timeout(),
        may_skip: true,
        ..Step::for_node(StepKind::Settle, node, what, cmd!("kubectl get nodes; kubectl get pods -A"))
    }
}

/// How long the final checks wait for transient failures to clear.
const FINAL_CHECK_GRACE: Duration = Duration::from_secs(20);

/// Waits for the settle period, then runs the final checks and recounts the components. Problems are reported
/// as a finding.
pub(crate) async fn settle(ctx: &StepContext) -> StepResult {
    debug_assert_eq!(ctx.step.kind, StepKind::Settle);
    let grace = FINAL_CHECK_GRACE + wait_settle_period(ctx).await;
    let mut wait = ctx.wait(Limit::Within(grace));
    let mut details = DetailCache::default();
    let (input, gates, components) = loop {
        let checkpoint = Box::new(ctx.checkpoint());
        let purpose = CheckPurpose::Settle { checkpoint, concurrent: concurrent_nodes(ctx) };
        let (input, gates) = evaluate_checks(ctx, purpose, &mut details).await?;

        // The verification does not wait for other nodes or for DNS that needs this one, so they get its time
        // here, with this node back in service.
        let failing = failed_gates(&gates);
        if failing.iter().any(|gate| gate.name == GateId::Dns || fails_elsewhere(gate, &input)) {
            wait.set_limit(Limit::Extra(grace + ctx.settings().timing.verify_timeout));
        }

        let is_last = wait.is_over();
        let mut status = describe_awaited(&failing);
        if failing.is_empty() || is_last {
            // A DaemonSet that is being updated, such as kube-proxy during an upgrade, is briefly short of a
            // pod.
            match recount_components(ctx).await {
                Err(problem) if !is_last => status = problem,
                components => break (input, gates, components),
            }
        }
        wait.pause(status).await?;
    };

    let failing = failed_gates(&gates);
    let node = ctx.node()?;
    let schedulable = input.target().map_or("in an unknown state".to_owned(), NodeRow::describe_scheduling);
    let mut problems = describe_gates(failing.iter().copied());
    match components {
        Ok(components) if failing.is_empty() => {
            let passed = summarize_passed(&gates, "");
            return Ok(Outcome::Done(format!("{passed}; {components}; {node} is {schedulable}")));
        }
        Ok(_) => {}
        Err(problem) => problems.push(problem),
    }

    let message = format!("{node} is {schedulable}, but {}", problems.join("; "));
    Ok(ctx.finding_outcome(&GateId::LastCheck, message).await)
}

/// Sleeps for the settle period, which can be changed while it runs, unless the verification has covered it.
///
/// Returns the time saved. Pods that could not be scheduled before the uncordon may still use it to start.
async fn wait_settle_period(ctx: &StepContext) -> Duration {
    let is_verified = ctx.shared.is_verified.load(Ordering::Relaxed);
    let started = Instant::now();
    let mut period = ctx.shared.settle.subscribe();
    loop {
        let duration = *period.borrow_and_update();
        if is_verified && ctx.settings().timing.is_covered_by_verification(duration) {
            return duration.saturating_sub(started.elapsed());
        }
        let text = format!("waiting {} before the final check", format_duration(duration));
        let remaining = duration.saturating_sub(started.elapsed());
        ctx.progress(Progress { text, deadline: Some(now().plus(remaining)), ..Progress::default() });
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(started + duration) => return Duration::ZERO,
            Ok(()) = period.changed() => {}
        }
    }
}

//! Waits for the applications that had pods on a node to recover before the next node starts.
//!
//! Each application must have as many Ready pods as before, and as many of them in its Services. Shortfalls
//! that predate the run are logged up front and ignored.

mod baseline;
mod dependents;
mod endpoints;
mod node_waits;
mod proof;
mod recovery;
pub(crate) mod relapse;

pub(crate) use baseline::{record_app_baseline, record_service_baseline};
pub(crate) use recovery::mark_stale_pods;

use crate::check::gate::DetailCache;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use node_waits::NodeWaits;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::cluster::workload::apps::{AppBefore, Application, MAX_STARTUP_TIME, recovery_timeout};
use pitstop_domain::{
    Failure, Gate, GateId, NodeName, Offender, Outcome, Progress, Step, StepKind, Verdict, cmd,
};
use recovery::Recovery;
use std::time::Duration;

/// Plans the workload recovery step for `node`.
pub(crate) fn plan(node: &NodeName) -> Step {
    let what = format!("wait for the applications that ran on {node} to regain their Ready pod count");
    let command = cmd!("kubectl get deployments,statefulsets,daemonsets -A; kubectl get endpointslices -A");
    Step {
        timeout: step_timeout(),
        may_skip: true,
        ..Step::for_node(StepKind::WorkloadRecovery, node, what, command)
    }
}

/// Leaves enough time for the step's internal timeout to expire first.
pub(crate) fn step_timeout() -> Duration {
    recovery_timeout(MAX_STARTUP_TIME) + MAX_STARTUP_TIME
}

/// Plans a single workload recovery step for several nodes.
pub(crate) fn plan_for_nodes(nodes: &[NodeName]) -> Step {
    Step { node: None, ..plan(&join(nodes, ", ").into()) }
}

/// Compares the applications with the run's baseline once, and returns the result as the finding
/// `applications`.
pub(crate) async fn check(ctx: &StepContext) -> Result<Gate, Failure> {
    let mut recovery =
        Recovery::read(ctx, &ctx.checkpoint().recovery.apps, &mut NodeWaits::default()).await?;
    recovery.name_suspects();
    Ok(finding(ctx, recovery.offenders, &mut DetailCache::default()).await)
}

async fn finding(ctx: &StepContext, offenders: Vec<Offender>, details: &mut DetailCache) -> Gate {
    if offenders.is_empty() {
        return GateId::Applications.gate(Verdict::Passed, "no application is under-replicated", now());
    }
    let mut gates = [GateId::Applications.failed(offenders, now())];
    details.annotate(ctx.cluster(), &mut gates).await;
    let [mut gate] = gates;
    // The journal stores the finding, and an application's output may hold anything. The console reads that itself.
    for offender in &mut gate.offenders {
        offender.log = None;
    }
    gate
}

/// Polls until the applications have recovered or the timeout expires.
pub(crate) async fn wait_for_recovery(ctx: &StepContext) -> StepResult {
    if ctx.checkpoint().recovery.apps.is_empty() {
        return Ok(Outcome::not_needed("no applications were affected"));
    }
    let mut wait = ctx.wait(Limit::Within(recovery_timeout(Duration::ZERO)));
    let mut time_for_nodes = Duration::ZERO;
    let mut waits = NodeWaits::default();
    let mut details = DetailCache::default();

    loop {
        let is_accepted = ctx.shared.accepted.contains(&GateId::Applications, ctx.step.kind);
        let before = baseline::with_preempted(ctx, ctx.checkpoint().recovery.apps);
        let mut recovery = Recovery::read(ctx, &before, &mut waits).await?;
        let offenders = &recovery.offenders;
        if offenders.is_empty() && ctx.shared.events.with_step(ctx.index, |step| !step.gates.is_empty()) {
            // Replace the finding of the earlier attempt.
            ctx.emit_gate(finding(ctx, Vec::new(), &mut details).await).await;
        }
        if offenders.is_empty() {
            return Ok(Outcome::Done(recovery.describe(ctx, before.len())));
        }

        // A pod's start begins when its node has come. That wait has its own limit, besides the user's.
        if recovery.awaits_node && !is_accepted {
            let limit = ctx.shared.plan.drain.timeout;
            time_for_nodes =
                if limit.is_zero() || wait.elapsed() < limit { wait.elapsed() } else { Duration::ZERO };
        }

        let lagging = before.iter().filter(|entry| is_offender(entry, offenders));
        let startup_time = lagging.map(|entry| entry.starts_in).max().unwrap_or_default();
        let base_timeout = if is_accepted { Duration::ZERO } else { recovery_timeout(startup_time) };
        wait.set_limit(Limit::Within(time_for_nodes + base_timeout));
        let is_overdue = wait.is_over();
        if is_overdue {
            recovery.name_suspects();
        }
        let gate = finding(ctx, recovery.offenders, &mut details).await;
        if is_overdue {
            return handle_timeout(ctx, gate).await;
        }

        wait.pause(Progress {
            text: format!("{} under-replicated", pluralize(gate.offenders.len(), "application")),
            items: gate.offenders.iter().map(|entry| entry.line(now())).collect(),
            ..Progress::default()
        })
        .await?;
    }
}

fn is_offender(entry: &AppBefore, offenders: &[Offender]) -> bool {
    let matches_app = |offender: &Offender| {
        offender.name == entry.app.name.as_str()
            && offender.namespace.as_deref() == Some(entry.app.namespace.as_str())
    };
    offenders.iter().any(matches_app)
}

/// Reports the applications that are still under-replicated. They stay in the baseline, for a resume and for
/// later nodes.
async fn handle_timeout(ctx: &StepContext, gate: Gate) -> StepResult {
    let lines = describe_offenders(&gate);
    Ok(if submit(ctx, gate).await { Outcome::Done(lines) } else { Outcome::Warned(lines) })
}

fn describe_offenders(gate: &Gate) -> String {
    join(gate.offenders.iter().map(|entry| entry.line(gate.at)), "; ")
}

/// Publishes the finding, and returns whether the user has accepted it. Its applications then hold no later node.
async fn submit(ctx: &StepContext, gate: Gate) -> bool {
    let apps: Vec<Application> = gate.offenders.iter().map(Application::of_offender).collect();
    let is_accepted = ctx.submit_gate(gate).await;
    if is_accepted && let Some(roll) = &ctx.shared.roll {
        roll.accept_apps(apps);
    }
    is_accepted
}

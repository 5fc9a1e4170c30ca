//! Waits between the cordon and the evictions for pods to finish.
//!
//! Those are the pods that `--wait-for-pods` selects and, by default, the work that asks not to be disrupted. Such
//! work can arrive after the plan, so the step is planned whether or not there is any.

use super::predict::{ensure_pods_movable, findings_outcome};
use crate::check::forecast::forecast;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::step::node::node_check::{explain_not_found, uncordoned_failure};
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{abbreviate, join, pluralize, prefixed};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::forecast::pod_wait::PodWait;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{
    DrainOptions, Failure, FailureKind, GateId, NodeName, Outcome, PodKey, PodRow, Progress, Stamp, Step,
    StepKind, cmd,
};
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_NAMED_PODS: usize = 3;

/// Plans the wait for the pods on `nodes`, unless the options turn it off.
pub(crate) fn plan(nodes: &[NodeName], options: &DrainOptions) -> Option<Step> {
    let wait = match options.selected_wait() {
        Some(wait) => wait.describe(),
        None if options.awaits_marked_work() => {
            let wait = PodWait { selectors: Vec::new(), timeout: options.wait_timeout() };
            format!("{} for any work that asks not to be disrupted", wait.describe_timeout())
        }
        None => return None,
    };
    let what = format!("on {}, wait {wait}; stop if the pods do not finish", join(nodes, ", "));
    let (node, command) = match nodes {
        [node] => {
            (Some(node.clone()), cmd!("kubectl get pods -A --field-selector spec.nodeName={} -w", node))
        }
        _ => (None, cmd!("kubectl get pods -A -o wide -w")),
    };
    // The step enforces the timeout itself. The margin covers an API server that is unavailable at that
    // moment.
    let limit = options.wait_timeout();
    let timeout = if limit.is_zero() { limit } else { limit.saturating_add(SHORT_TIMEOUT) };
    Some(Step { node, timeout, may_skip: true, ..Step::new(StepKind::WaitForPods, what, command) })
}

fn step_nodes(ctx: &StepContext) -> &[NodeName] {
    ctx.step.node.as_ref().map_or(ctx.shared.plan.nodes.as_slice(), std::slice::from_ref)
}

/// Polls until no awaited pod is running on the step's nodes.
pub(crate) async fn wait_for_pods(ctx: &StepContext) -> StepResult {
    let options = &ctx.shared.plan.drain;
    if let Some(wait) = &options.wait {
        wait.validate().map_err(|message| Failure::new(FailureKind::Local, message))?;
    }

    let nodes = step_nodes(ctx);
    let mut running = list_running(ctx, nodes).await?;
    if running.is_empty() {
        return Ok(match options.selected_wait() {
            Some(_) => Outcome::Done("no selected pods are running".to_owned()),
            None => Outcome::not_needed("no marked work is running"),
        });
    }

    let timeout = options.wait_timeout();
    let deadline = start_or_resume(ctx, timeout)?;
    let limit = deadline.map_or(Limit::Step, |deadline| Limit::Within(deadline.since(now())));
    let mut wait = ctx.wait(limit).every(POLL_INTERVAL);
    let mut seen: BTreeSet<PodKey> = BTreeSet::new();
    while !running.is_empty() {
        if wait.is_over() {
            return Box::pin(handle_timeout(ctx, nodes, timeout + ctx.extra_time(), &running)).await;
        }

        let pods = pluralize(running.len(), "pod");
        if seen.is_empty() {
            // Round up, so that a wait of 60m is not announced as 59m.
            let remaining =
                wait.deadline().map(|at| format_duration(at.since(now()) + Duration::from_millis(999)));
            let names = abbreviate(running.iter().map(|pod| &pod.key), MAX_NAMED_PODS);
            ctx.warn(format!("waiting{} for {pods} to finish: {names}", prefixed(" up to ", remaining)))
                .await;
        }

        seen.extend(running.iter().map(|pod| pod.key.clone()));
        wait.pause(Progress {
            text: format!("waiting for {pods} to finish"),
            items: running.iter().map(describe_pod).collect(),
            ..Progress::default()
        })
        .await?;
        running = list_running(ctx, nodes).await?;
    }
    Ok(Outcome::Done(format!(
        "{} ended: {}",
        pluralize(seen.len(), "pod"),
        abbreviate(&seen, MAX_NAMED_PODS)
    )))
}

/// Fails if a stored plan has no step for the default wait, and marked work is running.
pub(super) async fn ensure_awaited(ctx: &StepContext) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    if plan.steps.iter().any(|step| step.kind == StepKind::WaitForPods) || !plan.drain.awaits_marked_work() {
        return Ok(());
    }

    let running = list_running(ctx, step_nodes(ctx)).await?;
    let message =
        format!("marked work is running: {}", abbreviate(running.iter().map(|pod| &pod.key), MAX_NAMED_PODS));
    if running.is_empty() || ctx.is_finding_accepted(&GateId::PodsRunning, &message).await {
        return Ok(());
    }
    let hint = "resume the run when it has finished; to evict the pods, add --accept pods-running=\"REASON\"";
    Err(Failure::new(FailureKind::Denied, message).with_hint(hint))
}

/// Returns the deadline of this attempt, or `None` if there is no timeout.
///
/// An interrupted wait keeps its deadline. One that has expired starts again, unless the user has accepted
/// that.
fn start_or_resume(ctx: &StepContext, timeout: Duration) -> Result<Option<Stamp>, Failure> {
    if timeout.is_zero() {
        return Ok(None);
    }
    let is_accepted = ctx.shared.accepted.contains(&GateId::PodsRunning, ctx.step.kind);
    let latest = now().plus(timeout);
    let deadline = match ctx.checkpoint().drain.pod_wait_deadline {
        Some((step, saved)) if step == ctx.index && (is_accepted || saved > now()) => saved.min(latest),
        _ => latest,
    };
    ctx.save(|checkpoint| checkpoint.drain.pod_wait_deadline = Some((ctx.index, deadline)))?;
    Ok(Some(deadline))
}

/// Lists the pods to wait for. Fails if a node was uncordoned, because new pods would keep arriving.
async fn list_running(ctx: &StepContext, nodes: &[NodeName]) -> Result<Vec<PodRow>, Failure> {
    let cluster = ctx.cluster();
    let options = &ctx.shared.plan.drain;
    let is_selected = |pod: &PodRow| options.selected_wait().is_some_and(|wait| wait.awaits(pod, now()));
    let mut running = Vec::new();
    for node in nodes {
        let mut pods = ctx.retry("listing the node's pods", || cluster.list_pods_on_node(node)).await?;
        pods.retain(|pod| is_selected(pod) || options.awaits_marked_pod(pod, now()));
        if pods.is_empty() {
            continue;
        }

        let row = ctx.retry("reading the node", || cluster.fetch_node_object(node)).await;
        let row = row.map_err(|failure| explain_not_found(failure, node))?;
        if !row.cordoned {
            return Err(uncordoned_failure(node));
        }
        // No work finishes on a node that is down.
        running.extend(pods.into_iter().filter(|pod| row.is_ready() || is_selected(pod)));
    }
    Ok(running)
}

fn describe_pod(pod: &PodRow) -> String {
    let note = if pod.runs_to_completion() { "" } else { " and does not run to completion" };
    format!("{} is {:?}{note}", pod.key, pod.phase)
}

/// Stops the run unless the user has accepted the timeout.
async fn handle_timeout(
    ctx: &StepContext,
    nodes: &[NodeName],
    waited: Duration,
    running: &[PodRow],
) -> StepResult {
    let message = format!(
        "{} did not finish within {}: {}",
        pluralize(running.len(), "pod"),
        format_duration(waited),
        abbreviate(running.iter().map(|pod| &pod.key), MAX_NAMED_PODS)
    );

    if !ctx.is_finding_accepted(&GateId::PodsRunning, &message).await {
        let hint = "resume the run to wait again, or abort it to uncordon; to evict the pods, add --accept pods-running=\"REASON\"";
        let cause = format!("no pod was evicted from {}", join(nodes, ", "));
        return Err(Failure::new(FailureKind::Denied, message).with_cause(cause).with_hint(hint));
    }

    // The earlier forecast assumed that these pods would finish.
    let options = ctx.shared.plan.drain.without_waits();
    if options.skip {
        return Ok(Outcome::Done(message));
    }

    let prediction =
        ctx.retry("reading nodes, pods and PDBs", || forecast(ctx.cluster(), nodes, &options)).await?;
    ensure_pods_movable(&prediction.nodes.iter().flat_map(|node| node.pods.clone()).collect::<Vec<_>>())?;
    Ok(findings_outcome(ctx, &prediction, vec![message], true).await)
}

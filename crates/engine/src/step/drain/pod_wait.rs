//! Waits between the cordon and the evictions for pods to finish.
//!
//! The pods that `--wait-for-pods` selects have a step of their own. The default wait, for work that asks not to be
//! disrupted, is part of the drain step, because such a pod can arrive after the plan.

use super::predict::{ensure_pods_movable, findings_outcome};
use crate::check::forecast::forecast;
use crate::context::{StepContext, StepResult};
use crate::step::node::node_check::{explain_not_found, uncordoned_failure};
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{abbreviate, join, pluralize, prefixed};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{
    DrainOptions, Failure, FailureKind, GateId, NodeName, NodeRow, Outcome, PodKey, PodRow, Progress, Stamp,
    Step, StepKind, cmd,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MAX_NAMED_PODS: usize = 3;

/// Plans the wait for the pods on `nodes`, if the options ask for one.
pub(crate) fn plan(nodes: &[NodeName], options: &DrainOptions) -> Option<Step> {
    let wait = options.selected_wait()?;
    let what = format!("on {}, wait {}; stop if they do not finish", join(nodes, ", "), wait.describe());
    let (node, command) = match nodes {
        [node] => {
            (Some(node.clone()), cmd!("kubectl get pods -A --field-selector spec.nodeName={} -w", node))
        }
        _ => (None, cmd!("kubectl get pods -A -o wide -w")),
    };
    // The step enforces the timeout itself. The margin covers an API server that is unavailable at that
    // moment.
    let timeout =
        if wait.timeout.is_zero() { wait.timeout } else { wait.timeout.saturating_add(SHORT_TIMEOUT) };
    Some(Step { node, timeout, may_skip: true, ..Step::new(StepKind::WaitForPods, what, command) })
}

/// Which pods a step waits for.
struct Wait<'a> {
    timeout: Duration,
    selects: &'a (dyn Fn(&PodRow, &NodeRow) -> bool + Sync),
    /// Whether the wait is only the start of its step, and so must not count toward that step's timeout.
    is_prelude: bool,
}

fn step_nodes(ctx: &StepContext) -> &[NodeName] {
    ctx.step.node.as_ref().map_or(ctx.shared.plan.nodes.as_slice(), std::slice::from_ref)
}

/// Polls until no selected pod is running on the step's nodes.
pub(crate) async fn wait_for_pods(ctx: &StepContext) -> StepResult {
    let Some(wait) = ctx.shared.plan.drain.selected_wait() else {
        return Ok(Outcome::not_needed("no pods are selected"));
    };
    wait.validate().map_err(|message| Failure::new(FailureKind::Local, message))?;
    poll(ctx, &Wait { timeout: wait.timeout, selects: &|pod, _| wait.awaits(pod, now()), is_prelude: false })
        .await
}

/// Waits for the pods on the step's nodes that run to completion and ask not to be disrupted.
pub(super) async fn wait_for_marked_pods(ctx: &StepContext) -> Result<(), Failure> {
    let options = &ctx.shared.plan.drain;
    // The earlier step has had the whole timeout for its pods. No pod finishes on a node that is down.
    let was_awaited =
        |pod: &PodRow| !options.skip && options.selected_wait().is_some_and(|wait| wait.awaits(pod, now()));
    let selects = |pod: &PodRow, node: &NodeRow| {
        options.awaits_marked_pod(pod, now()) && node.is_ready() && !was_awaited(pod)
    };

    let mut has_any = false;
    for node in step_nodes(ctx) {
        let pods = ctx.retry("listing the node's pods", || ctx.cluster().list_pods_on_node(node)).await?;
        has_any |= pods.iter().any(|pod| options.awaits_marked_pod(pod, now()));
    }
    if !has_any {
        return Ok(());
    }

    match poll(ctx, &Wait { timeout: options.wait_timeout(), selects: &selects, is_prelude: true }).await? {
        Outcome::Warned(findings) => Err(Failure::new(FailureKind::Denied, findings)),
        _ => Ok(()),
    }
}

async fn poll(ctx: &StepContext, wait: &Wait<'_>) -> StepResult {
    let nodes = step_nodes(ctx);
    let deadline = start_or_resume(ctx, wait)?;
    // What the step's timeout gains beyond this is the user's extension of the wait.
    let mut own_extension = if wait.is_prelude { ctx.extra_time() } else { Duration::ZERO };
    let mut polled_at = Instant::now();
    let mut seen: BTreeSet<PodKey> = BTreeSet::new();
    loop {
        let running = list_running(ctx, nodes, wait).await?;
        if running.is_empty() {
            return Ok(Outcome::Done(match seen.len() {
                0 => "no selected pods are running".to_owned(),
                count => format!("{} ended: {}", pluralize(count, "pod"), abbreviate(&seen, MAX_NAMED_PODS)),
            }));
        }

        let extra_time = ctx.extra_time().saturating_sub(own_extension);
        let deadline = deadline.map(|deadline| deadline.plus(extra_time));
        if deadline.is_some_and(|deadline| now() >= deadline) {
            return Box::pin(handle_timeout(ctx, nodes, wait.timeout + extra_time, &running)).await;
        }

        let pods = pluralize(running.len(), "pod");
        if seen.is_empty() {
            // Round up, so that a wait of 60m is not announced as 59m.
            let remaining = deadline.map(|at| format_duration(at.since(now()) + Duration::from_millis(999)));
            let names = abbreviate(running.iter().map(|pod| &pod.key), MAX_NAMED_PODS);
            ctx.warn(format!("waiting{} for {pods} to finish: {names}", prefixed(" up to ", remaining)))
                .await;
        }

        seen.extend(running.iter().map(|pod| pod.key.clone()));
        ctx.progress(Progress {
            text: format!("waiting for {pods} to finish"),
            items: running.iter().map(describe_pod).collect(),
            deadline,
            ..Progress::default()
        });
        tokio::time::sleep(POLL_INTERVAL).await;
        if wait.is_prelude {
            let waited = std::mem::replace(&mut polled_at, Instant::now()).elapsed();
            ctx.extend(waited);
            own_extension += waited;
        }
    }
}

/// Returns the deadline of this attempt, or `None` if there is no timeout.
///
/// An interrupted wait keeps its deadline. One that has expired starts again, unless the user has accepted
/// that.
fn start_or_resume(ctx: &StepContext, wait: &Wait<'_>) -> Result<Option<Stamp>, Failure> {
    if wait.timeout.is_zero() {
        return Ok(None);
    }
    let is_accepted = ctx.shared.accepted.contains(&GateId::PodsRunning, ctx.step.kind);
    let latest = now().plus(wait.timeout);
    let deadline = match ctx.checkpoint().pod_wait_deadline {
        Some((step, saved)) if step == ctx.index && (is_accepted || saved > now()) => saved.min(latest),
        _ => latest,
    };
    ctx.save(|checkpoint| checkpoint.pod_wait_deadline = Some((ctx.index, deadline)))?;
    Ok(Some(deadline))
}

/// Lists the pods to wait for. Fails if a node was uncordoned, because new pods would keep arriving.
async fn list_running(
    ctx: &StepContext,
    nodes: &[NodeName],
    wait: &Wait<'_>,
) -> Result<Vec<PodRow>, Failure> {
    let cluster = ctx.cluster();
    let mut running = Vec::new();
    for node in nodes {
        let row = ctx.retry("reading the node", || cluster.fetch_node_object(node)).await;
        let row = row.map_err(|failure| explain_not_found(failure, node))?;
        if !row.cordoned {
            return Err(uncordoned_failure(node));
        }
        let pods = ctx.retry("listing the node's pods", || cluster.list_pods_on_node(node)).await?;
        running.extend(pods.into_iter().filter(|pod| (wait.selects)(pod, &row)));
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

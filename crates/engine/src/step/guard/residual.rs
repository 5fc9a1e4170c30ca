//! Verifies after a drain that only the expected pods remain on the node and that all other volumes are
//! detached.

use crate::check::attachments::describe;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::step::node::volumes::AttachedVolumes;
use pitstop_domain::base::selector;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::{
    Failure, GateId, NodeName, Outcome, PodKey, PodRow, Progress, RollAction, SkipReason, Step, StepKind,
    StepState, StepView, Upgrade, cmd,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MAX_NAMED_PODS: usize = 5;

/// Plans the post-drain check for `node`.
pub(crate) fn plan(node: &NodeName) -> Step {
    let what =
        format!("verify that only DaemonSet and mirror pods remain on {node} and its volumes are detached");
    let command =
        cmd!("kubectl get pods -A --field-selector spec.nodeName={}; kubectl get volumeattachments", node);
    Step {
        timeout: Duration::from_mins(5),
        may_skip: true,
        ..Step::for_node(StepKind::Residual, node, what, command)
    }
}

/// Waits until only the pods that are meant to stay remain, and only their volumes are attached.
pub(crate) async fn wait_until_empty(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let cluster = ctx.cluster();

    // A takeover repeats this step in case the reboot request was lost. If it was not, none is sent again.
    if let Some(before) = ctx.checkpoint().boot.boot_before {
        let row = ctx.fetch_node(node).await;
        if row.is_ok_and(|row| ctx.checkpoint().shows_boot_after(&row, &before)) {
            return Ok(Outcome::not_needed(format!("{node} has already rebooted")));
        }
    }

    crate::step::node::node_check::recheck_node(ctx).await?;
    let mut wait = ctx.wait(Limit::Step);
    loop {
        let pods = ctx.retry("listing the node's pods", || cluster.list_pods_on_node(node)).await?;
        let (own, pods): (Vec<PodRow>, Vec<PodRow>) = pods.into_iter().partition(PodRow::is_pitstop);
        let attached = ctx
            .retry("listing volume attachments", || cluster.list_attachments(std::slice::from_ref(node)))
            .await?;

        let (staying, others): (Vec<PodRow>, Vec<PodRow>) =
            pods.into_iter().partition(|pod| pod.mirror || pod.is_daemon());
        let skipped = ctx.checkpoint().drain.excused;
        let (leftover, leaving): (Vec<PodRow>, Vec<PodRow>) =
            others.into_iter().partition(|pod| stay_reason(ctx, &skipped, pod).is_some());
        let remaining: Vec<&PodRow> = staying.iter().chain(&leftover).chain(&own).collect();
        let attached = AttachedVolumes::new(ctx, attached, &remaining).await?;
        let volumes = &attached.pending;

        let is_accepted = ctx.shared.accepted.contains(&GateId::VolumesAttached, ctx.step.kind);
        if (volumes.is_empty() || is_accepted) && leaving.is_empty() {
            if !volumes.is_empty() {
                ctx.is_finding_accepted(&GateId::VolumesAttached, &attached.describe_pending()).await;
            }
            crate::step::node::node_check::recheck_node(ctx).await?;

            let leftover = leftover.iter().filter_map(|pod| Some((stay_reason(ctx, &skipped, pod)?, pod)));
            let (summary, is_expected) = summarize_remaining(&staying, leftover, &attached);

            // Pods that were left on purpose keep running through a kubelet upgrade.
            let action = ctx.shared.plan.roll_action();
            let stays_up = matches!(action, Some(RollAction::Upgrade(Upgrade { reboots: false, .. })));
            return Ok(if is_expected || stays_up {
                Outcome::Done(summary)
            } else {
                ctx.finding_outcome(&GateId::PodsLeft, summary).await
            });
        }

        let pods = leaving.iter().map(|pod| format!("{} is still on the node", pod.key));
        let items = pods.chain(volumes.iter().map(describe)).collect();
        let pod_count = pluralize(leaving.len(), "pod");
        let volume_count = pluralize(volumes.len(), "volume");
        let text = format!("{pod_count} and {volume_count} remaining");
        wait.pause(Progress { text, items, ..Progress::default() }).await?;
    }
}

/// Fails if `pods`, which are on the node, include any that a drain would evict, unless the user chose not to drain it.
pub(super) fn ensure_empty(ctx: &StepContext, pods: &[PodRow]) -> Result<(), Failure> {
    let is_left_out =
        |step: &StepView| matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::LeftOut), _));
    let events = &ctx.shared.events;
    if ctx.shared.plan.drain.skip || events.any_step(StepKind::Residual, is_left_out) {
        return Ok(());
    }

    let node = ctx.node()?;
    let skipped = ctx.checkpoint().drain.excused;
    let mut pods = Vec::from_iter(pods);
    pods.retain(|pod| {
        let is_exempt = pod.mirror || pod.is_daemon() || pod.is_pitstop() || pod.tolerates_cordon;
        !is_exempt && !pod.is_finished() && stay_reason(ctx, &skipped, pod).is_none()
    });

    if pods.is_empty() {
        return Ok(());
    }

    let names = pods.iter().take(MAX_NAMED_PODS).map(|pod| format!("{} is on the node", pod.key));
    Err(failure!(
        Denied,
        "{node} is no longer drained: {} arrived after its drain",
        pluralize(pods.len(), "pod")
    )
    .with_causes(names)
    .with_hint(format!(
        "run {}, then retry or resume; or abort",
        cmd!("kubectl drain {} --ignore-daemonsets", node)
    )))
}

/// Why a pod that is neither a DaemonSet pod nor a static pod stays on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StayReason {
    /// The user chose to skip the pod.
    Skipped,
    /// The pod does not match the drain's pod selector.
    Unselected,
    /// The pod tolerates the cordon and was scheduled onto the node again.
    ToleratesCordon,
    /// The pod was created on the node again, because its template sets `nodeName`.
    NamesNode,
    /// The pod was evicted and its grace period is over, but the node's kubelet is not there to remove it.
    Stranded,
}

impl StayReason {
    fn label(self) -> &'static str {
        match self {
            Self::Skipped => "skipped by user",
            Self::Stranded => "evicted (the reboot ends it)",
            Self::Unselected => "excluded by the pod selector",
            Self::NamesNode => "recreated (its template sets nodeName)",
            Self::ToleratesCordon => "recreated (tolerates the cordon)",
        }
    }
}

/// Returns why `pod` may stay, or `None` if it must leave.
fn stay_reason(ctx: &StepContext, skipped: &BTreeSet<PodKey>, pod: &PodRow) -> Option<StayReason> {
    if skipped.contains(&pod.key) {
        return Some(StayReason::Skipped);
    }
    let drain = &ctx.shared.plan.drain;
    let is_repair = ctx.shared.accepted.contains(&GateId::Node, StepKind::Preflight);
    let is_overdue =
        pod.deleting.is_some_and(|end| pitstop_backend::clock::now().since(end) > drain.skip_wait_for_delete);
    if is_repair && is_overdue && !drain.skip_wait_for_delete.is_zero() {
        return Some(StayReason::Stranded);
    }

    let is_selected = selector::parse(&ctx.shared.plan.drain.pod_selector)
        .is_ok_and(|selector| selector.matches(&pod.labels));
    if !is_selected {
        return Some(StayReason::Unselected);
    }
    if pod.deleting.is_some() {
        return None;
    }
    if pod.tolerates_cordon {
        return Some(StayReason::ToleratesCordon);
    }
    let names_node =
        pod.owner.as_ref().is_some_and(|owner| ctx.checkpoint().forecast.naming_node.contains(&owner.uid));
    names_node.then_some(StayReason::NamesNode)
}

/// Summarizes what remains on the node. The flag is false if any pod was skipped or excluded by the selector.
fn summarize_remaining<'a>(
    staying: &[PodRow],
    leftover: impl Iterator<Item = (StayReason, &'a PodRow)>,
    attached: &AttachedVolumes,
) -> (String, bool) {
    let others: Vec<&str> = attached
        .stuck
        .iter()
        .chain(attached.pending.iter().map(|one| &one.volume))
        .map(String::as_str)
        .collect();

    let volumes = match attached.retained {
        _ if !others.is_empty() => format!("still attached: {}", others.join(", ")),
        0 => "no volumes attached".to_owned(),
        retained => format!("{} attached to remaining pods", pluralize(retained, "volume")),
    };
    let summary = format!("{} remaining (DaemonSet or static), {volumes}", pluralize(staying.len(), "pod"));

    let mut reasons: BTreeMap<StayReason, Vec<String>> = BTreeMap::new();
    for (reason, pod) in leftover {
        reasons.entry(reason).or_default().push(pod.key.to_string());
    }

    let is_expected =
        !reasons.contains_key(&StayReason::Skipped) && !reasons.contains_key(&StayReason::Unselected);
    let leftover =
        reasons.into_iter().map(|(reason, pods)| format!("{}: {}; ", reason.label(), pods.join(", ")));
    (leftover.collect::<String>() + &summary, is_expected)
}

//! Tracks the volumes that are still attached to a drained node.

use crate::check::attachments::{MAX_NAMED_VOLUMES, describe};
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use pitstop_backend::clock::now;
use pitstop_backend::kube::Attachment;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::{Failure, FailureKind, GateId, NodeName, Outcome, PodRow, Progress};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a drain waits for volumes to detach. Kubernetes waits as long for a volume to be unmounted.
const DETACH_TIMEOUT: Duration = Duration::from_mins(6);
/// The part of a drain's timeout that is kept for reporting the volumes.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(3);

/// The volumes that are attached to drained nodes.
pub(in crate::step) struct AttachedVolumes {
    /// Those that are expected to detach.
    pub pending: Vec<Attachment>,
    /// The names of those that were already failing to detach before the drain.
    pub stuck: Vec<String>,
    /// The number of those that the remaining pods use. They are not detached until the node goes down.
    pub retained: usize,
}

impl AttachedVolumes {
    /// Sorts the attachments of some nodes, given the pods that stay on them.
    pub(in crate::step) async fn new(
        ctx: &StepContext,
        attached: Vec<Attachment>,
        staying: &[&PodRow],
    ) -> Result<Self, Failure> {
        let known = ctx.checkpoint().forecast.stuck_attachments;
        let total = attached.len();
        let (stuck, mut pending): (Vec<_>, Vec<_>) =
            attached.into_iter().partition(|one| known.contains(&one.name));
        if !pending.is_empty() {
            let in_use = volumes_in_use(ctx, staying).await?;
            pending.retain(|one| !in_use.contains(&one.volume));
        }
        let retained = total - stuck.len() - pending.len();
        Ok(Self { pending, stuck: stuck.into_iter().map(|one| one.volume).collect(), retained })
    }

    /// Describes the volumes that have not detached.
    pub(in crate::step) fn describe_pending(&self) -> String {
        let volumes = abbreviate(self.pending.iter().map(describe), MAX_NAMED_VOLUMES);
        format!("{} not detached: {volumes}", pluralize(self.pending.len(), "volume"))
    }
}

async fn volumes_in_use(ctx: &StepContext, pods: &[&PodRow]) -> Result<BTreeSet<String>, Failure> {
    let mut claims: BTreeSet<(String, String)> = BTreeSet::new();
    for pod in pods.iter().filter(|pod| !pod.is_finished()) {
        claims.extend(pod.claims.iter().map(|claim| (pod.key.namespace.to_string(), claim.clone())));
    }
    if claims.is_empty() {
        return Ok(BTreeSet::new());
    }

    let volumes = ctx.retry("listing volumes", || ctx.cluster().list_volumes()).await?;
    let bound =
        volumes.into_iter().filter(|volume| volume.claim.as_ref().is_some_and(|key| claims.remove(key)));
    let mut names: BTreeSet<String> = bound.map(|volume| volume.name).collect();
    // The list has only the volumes that constrain scheduling.
    for (namespace, claim) in claims {
        names.extend(ctx.cluster().fetch_bound_volume(&namespace, &claim).await.ok().flatten());
    }
    Ok(names)
}

async fn fetch(ctx: &StepContext, nodes: &[NodeName]) -> Result<AttachedVolumes, Failure> {
    let cluster = ctx.cluster();
    let attached = ctx.retry("listing volume attachments", || cluster.list_attachments(nodes)).await?;
    let mut pods = Vec::new();
    for node in nodes.iter().filter(|node| attached.iter().any(|one| one.node == **node)) {
        pods.extend(ctx.retry("listing the node's pods", || cluster.list_pods_on_node(node)).await?);
    }
    AttachedVolumes::new(ctx, attached, &pods.iter().collect::<Vec<_>>()).await
}

/// Waits for the volumes of the evicted pods to detach, and adds those that do not to the drain's `outcome`.
pub(in crate::step) async fn wait_for_detach(ctx: &StepContext, outcome: Outcome) -> StepResult {
    let (Outcome::Done(drained) | Outcome::Warned(drained)) = &outcome else { return Ok(outcome) };
    let nodes = ctx.step.node.as_ref().map_or(ctx.shared.plan.nodes.as_slice(), std::slice::from_ref);
    let left = ctx.deadline.map_or(Duration::MAX, |at| at.plus(ctx.extra_time()).since(now()));
    let mut wait = ctx.wait(Limit::Within(DETACH_TIMEOUT.min(left.saturating_sub(TIMEOUT_MARGIN))));
    let last = ctx.shared.events.last_progress(ctx.index).unwrap_or_default();
    loop {
        let volumes = match fetch(ctx, nodes).await {
            Err(failure) if failure.kind == FailureKind::Forbidden => {
                ctx.note(format!("could not verify that volumes are detached: {}", failure.message)).await;
                return Ok(outcome);
            }
            volumes => volumes?,
        };

        if volumes.pending.is_empty() {
            ctx.progress(last);
            return Ok(outcome);
        }

        if wait.is_over() || ctx.shared.accepted.contains(&GateId::VolumesAttached, ctx.step.kind) {
            let names = volumes.pending.iter().map(|attachment| attachment.name.clone());
            ctx.save(|checkpoint| checkpoint.drain.overdue_attachments.extend(names))?;

            let evidence = volumes.describe_pending();
            let is_accepted = ctx.is_finding_accepted(&GateId::VolumesAttached, &evidence).await;
            let message = format!("{drained}; {evidence}");
            let is_done = is_accepted && matches!(outcome, Outcome::Done(_));
            return Ok(if is_done { Outcome::Done(message) } else { Outcome::Warned(message) });
        }

        wait.pause(Progress {
            text: format!("waiting for {} to detach", pluralize(volumes.pending.len(), "volume")),
            items: volumes.pending.iter().map(describe).collect(),
            deadline: None,
            pods: Vec::new(),
            ..last.clone()
        })
        .await?;
    }
}

//! Starts and deletes the host pods of a run.

use crate::context::Limit;
use crate::context::{RunContext, StepContext};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Error;
use pitstop_backend::host::HostPods;
use pitstop_backend::kube::{HostPodIdentity, HostPodStatus};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::host::HOST_POD_PREFIX;
use pitstop_domain::{Change, Failure, FailureKind, NodeName, NodeRow, RunId, TemporaryChange, cmd};
use sha2::{Digest, Sha256};
use std::time::Duration;
use tokio::time::timeout;

/// How long a pod may take to start, including the image pull. The step's timeout is extended by the time
/// spent.
const START_TIMEOUT: Duration = Duration::from_mins(3);
/// A pod whose image is on the node starts within this time, during which it is read more often.
const USUAL_START: Duration = Duration::from_secs(3);
const EARLY_POLL_FACTOR: u32 = 8;
/// How long a pod runs before its kubelet ends it, in addition to the timeout of the patch command.
const LIFETIME: Duration = Duration::from_hours(3);
/// A step replaces a pod that is older than this, so that the pod outlasts the step.
const MAX_AGE: Duration = Duration::from_hours(1);
/// How long a deletion in the middle of a run may take. If it fails, the end of the run repeats it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const IMAGE_HINT: &str = "the image needs sleep and nsenter; set image in [cluster.CONTEXT.hosts]";

/// Returns a digest of `text` for names and labels, which are too short for a run's ID.
fn short_digest(text: &str) -> String {
    Sha256::digest(text)[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the name of a run's pod on `node`.
fn pod_name(run: &RunId, node: &NodeName) -> String {
    let hash = short_digest(&format!("{run}/{node}"));
    let label = node.as_str().split('.').next().unwrap_or_default();
    format!("{HOST_POD_PREFIX}{label:.40}-{hash}")
}

fn pod_change(ctx: &StepContext, node: &NodeName) -> TemporaryChange {
    let namespace = ctx.settings().service.hosts.pod.namespace.clone();
    TemporaryChange::HostPod { node: node.clone(), namespace, name: pod_name(&ctx.shared.run, node) }
}

/// Awaits `work` while the host of `row` is reachable through the run's [`Hosts`](pitstop_backend::Hosts).
///
/// Over SSH, this only awaits `work`. Otherwise it starts a host pod first and deletes it afterward, unless
/// the run already holds one on that node. Calls for different nodes may run concurrently.
///
/// ```text
/// let need = with_host(ctx, &row, hosts.check_reboot_required(&row)).await??;
/// ```
///
/// # Errors
/// Fails without awaiting `work` if the platform has no shell, or if a pod is needed and the node is not
/// Ready or the pod does not start.
pub async fn with_host<T>(
    ctx: &StepContext,
    row: &NodeRow,
    work: impl Future<Output = T>,
) -> Result<T, Failure> {
    if let Some(platform) = row.platform() {
        bail!(Denied, "cannot run a command on {}: {}", row.name, platform.limit());
    }

    if ctx.backends().host_pods().is_none() {
        return Ok(work.await);
    }
    if !row.is_ready() {
        bail!(Unreachable, "cannot start a host pod on {} because it is not Ready", row.name);
    }

    let was_held = is_held(ctx, &row.name);
    hold(ctx, &row.name).await?;
    let result = work.await;
    if !was_held {
        release_briefly(ctx, &row.name).await;
    }
    Ok(result)
}

/// Makes sure that the run has a working pod on `node`, which stays until it is released. Does nothing over
/// SSH.
pub(crate) fn hold<'a>(ctx: &'a StepContext, node: &'a NodeName) -> BoxFuture<'a, Result<(), Failure>> {
    hold_within(ctx, node, START_TIMEOUT)
}

/// Returns whether this process has started a pod on `node` for the run.
pub(crate) fn is_held(ctx: &StepContext, node: &NodeName) -> bool {
    ctx.backends().host_pods().is_some_and(|pods| pods.find(&pod_name(&ctx.shared.run, node)).is_some())
}

/// Like [`hold`], for work that is not worth more than `limit`.
pub(crate) fn hold_within<'a>(
    ctx: &'a StepContext,
    node: &'a NodeName,
    limit: Duration,
) -> BoxFuture<'a, Result<(), Failure>> {
    async move {
        let Some(pods) = ctx.backends().host_pods() else { return Ok(()) };
        let name = pod_name(&ctx.shared.run, node);
        if is_usable(ctx, pods, &name).await {
            return Ok(());
        }
        if ctx.cluster().is_read_only() {
            return Err(super::read_only_failure(node));
        }

        pods.detach(&name);
        let started = start(ctx, pods, node, &name, limit).await;
        if started.is_err() {
            release_briefly(ctx, node).await;
        }
        started
    }
    .boxed()
}

/// Returns whether this process started the pod `name`, and nothing shows that it has ended or will end soon.
async fn is_usable(ctx: &StepContext, pods: &HostPods, name: &str) -> bool {
    let Some((key, _)) = pods.find(name).filter(|(_, age)| *age < MAX_AGE) else { return false };
    match ctx.cluster().fetch_host_pod(&key.namespace, name).await {
        Ok(status) => status.is_some_and(|status| status.key == key && !status.has_ended),
        Err(_) => true,
    }
}

async fn start(
    ctx: &StepContext,
    pods: &HostPods,
    node: &NodeName,
    name: &str,
    limit: Duration,
) -> Result<(), Failure> {
    let service = &ctx.settings().service;
    let lifetime = LIFETIME + service.patch.as_ref().map_or(Duration::ZERO, |patch| patch.timeout);
    let change = Change::Borrow(pod_change(ctx, node));
    let create = || async {
        // A user who aborts the run from another machine must be able to find the pod.
        ctx.shared.sync_journal_copy(ctx.index, false).await;
        let owner = short_digest(ctx.shared.lock_owner().as_str());
        let identity = HostPodIdentity { node, name, run: ctx.shared.run.as_str(), owner: &owner };
        ctx.cluster().create_host_pod(&service.hosts.pod, identity, lifetime, ctx.permit()).await
    };

    let created = ctx.retry("creating the host pod", || ctx.apply_change(&change, create())).await?;
    let key = created.key.clone();
    wait_until_running(ctx, node, created, limit).await?;
    pods.attach(node, key.clone()).await.map_err(|error| error.hint(IMAGE_HINT))?;
    ctx.note(format!("started host pod {key} on {node}")).await;
    Ok(())
}

/// Fails if waiting longer does not start a pod that is not running. `expired` is the timeout, once it has passed.
fn ensure_may_start(
    node: &NodeName,
    status: &HostPodStatus,
    expired: Option<Duration>,
) -> Result<(), Failure> {
    let failure =
        |kind| Failure::new(kind, format!("the host pod on {node} did not start")).with_cause(&status.detail);
    let describe = || format!("run {}", cmd!("kubectl describe node {}", node));
    if status.is_stuck {
        return Err(
            failure(FailureKind::Refused).with_hint(format!("check that the node can pull it; {IMAGE_HINT}"))
        );
    }

    // With a critical priority class, the kubelet would make room by killing a pod regardless of its PDB.
    if status.is_node_full {
        let drain = cmd!("pitstop drain {}", node);
        let hint = format!("{node} is at its pod limit; move a pod off it, or run {drain} first");
        return Err(failure(FailureKind::Refused).with_hint(hint));
    }
    if status.has_ended {
        return Err(
            failure(FailureKind::Refused).with_hint(format!("its kubelet rejected it; {}", describe()))
        );
    }

    let Some(timeout) = expired else { return Ok(()) };
    let waited = format!("timed out after {}", format_duration(timeout));
    let hint = format!("a host pod needs a working kubelet and container runtime; {}", describe());
    Err(failure(FailureKind::Timeout).with_cause(waited).with_hint(hint))
}

async fn wait_until_running(
    ctx: &StepContext,
    node: &NodeName,
    mut status: HostPodStatus,
    limit: Duration,
) -> Result<(), Failure> {
    let key = status.key.clone();
    let poll = ctx.settings().timing.poll;
    let mut wait = ctx.wait(Limit::Extra(limit));
    while !status.is_running {
        ensure_may_start(node, &status, wait.is_over().then(|| wait.timeout()))?;
        wait.set_interval(if wait.elapsed() < USUAL_START { poll / EARLY_POLL_FACTOR } else { poll });
        wait.pause(format!("starting the host pod on {node}: {}", status.detail)).await?;

        let fetch = || ctx.cluster().fetch_host_pod(&key.namespace, &key.name);
        let current = ctx.retry("reading the host pod", fetch).await?.filter(|current| current.key == key);
        status = current.ok_or_else(|| {
            failure!(NotFound, "host pod {key} was deleted before it started")
                .with_hint("retry to start a new one")
        })?;
    }
    Ok(())
}

/// Deletes the pod of `change`, retrying transient errors until the caller's timeout.
pub(crate) async fn release(ctx: &StepContext, change: &TemporaryChange) -> Result<(), Failure> {
    if let (Some(pods), TemporaryChange::HostPod { name, .. }) = (ctx.backends().host_pods(), change) {
        pods.detach(name);
    }
    let revert = Change::Return(change.clone());
    let delete = || ctx.cluster().delete_host_pod(change, ctx.permit());
    let attempt = || ctx.revert_change(&revert, delete());
    ctx.retry("deleting the host pod", attempt)
        .await
        .map_err(|failure| failure.with_hint(change.revert_command()))?;
    ctx.mark_reverted(change).await
}

pub(crate) async fn release_briefly(ctx: &StepContext, node: &NodeName) {
    let _ = timeout(RELEASE_TIMEOUT, release(ctx, &pod_change(ctx, node)).boxed()).await;
}

/// Deletes every host pod in the run's journal. Any that cannot be deleted within `limit` remain as
/// leftovers.
pub(crate) async fn release_all(ctx: &StepContext, limit: Duration) {
    let pending = ctx.checkpoint().edits.pending_reverts;
    let releases =
        pending.iter().filter(|change| change.is_host_pod()).map(|change| release(ctx, change).boxed());
    let releases: Vec<_> = releases.collect();
    let _ = timeout(limit, futures::future::join_all(releases)).await;
}

/// Lists the host pods that any process of the run has created, whether or not its journal has them.
pub(crate) async fn list_all(shared: &RunContext) -> Result<Vec<TemporaryChange>, Error> {
    let namespace = &shared.backends.settings.service.hosts.pod.namespace;
    let owner = short_digest(shared.lock_owner().as_str());
    let mut found = Vec::new();
    for pod in shared.backends.cluster.list_pods_in_namespace(namespace).await? {
        let is_own =
            pod.is_host_pod() && pod.labels.get(HostPodIdentity::OWNER_LABEL) == Some(owner.as_str());
        if let Some(node) = pod.node.clone().filter(|_| is_own) {
            let name = pod.key.name.to_string();
            found.push(TemporaryChange::HostPod { node, namespace: namespace.clone(), name });
        }
    }
    Ok(found)
}

/// Deletes the host pods of the run whose lock this run took over, which is no longer expected to do so
/// itself.
pub(crate) async fn release_inherited(ctx: &StepContext, limit: Duration) {
    let Some(previous) = ctx.checkpoint().took_over else { return };
    let namespace = &ctx.settings().service.hosts.pod.namespace;
    let pods = ctx.cluster().list_pods_in_namespace(namespace).await.unwrap_or_default();
    let names: Vec<&str> =
        pods.iter().filter(|pod| pod.is_host_pod()).map(|pod| pod.key.name.as_str()).collect();

    for node in &ctx.shared.plan.nodes {
        let name = pod_name(&previous, node);
        if names.contains(&name.as_str()) {
            let change = TemporaryChange::HostPod { node: node.clone(), namespace: namespace.clone(), name };
            if !matches!(timeout(limit, release(ctx, &change).boxed()).await, Ok(Ok(()))) {
                ctx.warn(change.describe_with_command()).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_names_are_valid_and_distinct() {
        let name = |run: &str, node: &str| pod_name(&RunId(run.to_owned()), &node.into());
        assert!(name("a", "ip-10-0-0-1.ec2.internal").starts_with("pitstop-host-ip-10-0-0-1-"));
        assert!(name("a", &"n".repeat(253)).len() <= 63);
        assert_ne!(name("a", "n.east"), name("a", "n.west"));
        assert_ne!(name("a", "n"), name("b", "n"));
    }
}

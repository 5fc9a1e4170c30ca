//! Installs the new kubeadm and pulls the new images on every host before the first node is changed.

use super::unit::{run, run_with_output};
use super::versions::HOST_CONCURRENCY;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use futures::StreamExt;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::health::upgrade::{HostSoftware, Image, Task, etcd_downgrade, import_images_task};
use pitstop_domain::{Failure, NodeName, NodeRow, Outcome, Progress, Step, StepKind, Version};
use std::time::Duration;

const FETCH_TIMEOUT: Duration = Duration::from_mins(30);
/// How long to wait for another package manager to release its lock.
const PACKAGE_LOCK_TIMEOUT: Duration = Duration::from_mins(5);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Plans the step that fetches kubeadm and the images on `nodes`.
pub(crate) fn plan(nodes: &[NodeName], target: Version) -> Step {
    let what = format!(
        "install kubeadm {target} from its minor version's repository and pull its images on {}",
        pluralize(nodes.len(), "host")
    );

    let command = format!(
        "apt-get install kubeadm={}-*; kubeadm config images pull --kubernetes-version {target}",
        target.without_prefix()
    );
    Step {
        timeout: FETCH_TIMEOUT,
        undo: Some("not undone; nothing runs the new version yet".to_owned()),
        unchecked: vec!["images with a custom registry or tag in the kubeadm configuration".to_owned()],
        ..Step::new(StepKind::Fetch, what, command)
    }
}

/// Installs the target version of kubeadm on a host unless it is already there. Returns the host's software
/// as found beforehand.
pub(super) async fn install_kubeadm(
    ctx: &StepContext,
    row: &NodeRow,
    target: Version,
) -> Result<HostSoftware, Failure> {
    let hosts = crate::step::node::lookup::require_hosts(ctx)?;
    let software = ctx.retry("querying installed software", || hosts.fetch_software(row)).await?;
    let mut output = Vec::new();
    for task in software.kubeadm_tasks(target) {
        run_with_lock_retry(ctx, row, &task, &mut output).await?;
    }
    Ok(software)
}

/// Runs `task`, retrying while another package manager holds a lock. apt waits for the dpkg lock, but not for
/// the lock on its package lists.
async fn run_with_lock_retry(
    ctx: &StepContext,
    row: &NodeRow,
    task: &Task,
    output: &mut Vec<String>,
) -> Result<(), Failure> {
    let mut wait = ctx.wait(Limit::Within(PACKAGE_LOCK_TIMEOUT)).every(LOCK_RETRY_DELAY);
    loop {
        let offset = output.len();
        let result = run_with_output(ctx, row, task, output).await;
        let is_locked = output[offset..].iter().any(|line| line.contains("Could not get lock"));
        if result.is_ok() || !is_locked || wait.is_over() {
            return result;
        }
        output.truncate(offset);
        wait.pause(format!("waiting for another package manager on {}", row.name)).await?;
    }
}

/// Prepares all hosts concurrently. Fails if any host fails or if kubeadm would downgrade etcd.
pub(crate) async fn prefetch(ctx: &StepContext) -> StepResult {
    let target = super::planned_upgrade(ctx)?.to;
    let cluster = ctx.cluster();
    let rows = ctx.retry("listing nodes", || cluster.list_node_objects()).await?;
    let control_planes =
        ctx.retry("listing control-plane components", || cluster.list_control_plane_components()).await?;
    let configured =
        ctx.retry("reading the kubeadm configuration", || cluster.fetch_kubeadm_config()).await?;
    let components = ctx.retry("reading component versions", || cluster.list_components(&rows)).await?;
    let has_proxy = components.iter().any(|component| component.name == "kube-proxy");
    let archive = ctx.settings().service.images.as_deref();

    let pending = || crate::setup::pending::pending_nodes(ctx.backends(), &ctx.shared.plan);
    let pending = ctx.retry("listing nodes", pending).await?;
    let hosts = rows.iter().filter(|row| pending.contains(&row.name)).cloned();
    let runs_control_plane =
        |row: &NodeRow| control_planes.iter().any(|component| component.node.as_ref() == Some(&row.name));
    let images = |row: &NodeRow, software: &HostSoftware| match (archive, &configured) {
        (Some(archive), _) => Some(import_images_task(archive)),
        (None, Some(config)) if runs_control_plane(row) => config.pull_images_task(target, software),
        (None, Some(config)) if has_proxy => config.pull_proxy_task(target),
        _ => None,
    };
    let work: Vec<_> = hosts.map(|row| prepare_host(ctx, row, target, &images)).collect();
    let total = work.len();

    let mut work = futures::stream::iter(work).buffer_unordered(HOST_CONCURRENCY);
    let mut done = 0;
    let mut failed = Vec::new();
    while let Some(result) = work.next().await {
        done += usize::from(result.is_ok());
        failed.extend(result.err());
        let text = format!("{done} of {} prepared", pluralize(total, "host"));
        ctx.progress(Progress { text, ..Progress::default() });
    }

    // Each failure names its host. The step uses the hint of the first one.
    let mut failed = failed.into_iter();
    if let Some(first) = failed.next() {
        return Err(first.with_causes(failed.map(|more| more.to_line())));
    }

    let done = format!("kubeadm {target} is installed on {}", pluralize(total, "host"));
    let bundled =
        super::versions::fetch_bundled_images(ctx.backends(), &rows, target).await.unwrap_or_default();
    // if the new kubeadm could not be previewed, its images are known only now
    if let Some(etcd) = etcd_downgrade(&components, &bundled) {
        let failure = failure!(Denied, "{done}, but {}", etcd.describe());
        return Err(Failure { hint: etcd.hint, ..failure });
    }

    let includes = (!bundled.is_empty()).then(|| format!("; it includes {}", Image::describe_all(&bundled)));
    Ok(Outcome::Done(done + &includes.unwrap_or_default()))
}

async fn prepare_host(
    ctx: &StepContext,
    row: NodeRow,
    target: Version,
    images: &(impl Fn(&NodeRow, &HostSoftware) -> Option<Task> + Sync),
) -> Result<(), Failure> {
    let software = install_kubeadm(ctx, &row, target).await?;
    match images(&row, &software) {
        Some(task) => run(ctx, &row, &task).await,
        None => Ok(()),
    }
}

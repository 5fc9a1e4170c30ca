//! Installs the new kubeadm and pulls the new images on every host before the first node is changed.

use super::unit::{run, run_after};
use super::versions::TOGETHER;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress};
use crate::domain::text::count;
use crate::domain::upgrade::{Image, Software, Task, etcd_downgrade, import};
use crate::domain::version::Version;
use crate::engine::job::{Job, StepEnding};
use futures::StreamExt;
use std::time::Duration;
use tokio::time::Instant;

const LONGEST: Duration = Duration::from_mins(30);
/// How long to wait for another package manager to release its lock.
const LOCKED: Duration = Duration::from_mins(5);
const AGAIN: Duration = Duration::from_secs(10);

/// Plans the step that fetches kubeadm and the images on `nodes`.
pub(in crate::engine) fn plan(nodes: &[NodeName], to: Version) -> Step {
    Step {
        timeout: LONGEST,
        undo: Some("stays; nothing runs a new version yet".to_owned()),
        unchecked: vec!["images with their own registry or tag in kubeadm's configuration".to_owned()],
        ..Step::new(
            StepKind::Fetch,
            format!(
                "kubeadm {to} and the images of the version on {}, from the repository of its minor",
                count(nodes.len(), "host")
            ),
            format!(
                "apt-get install kubeadm={}-*; kubeadm config images pull --kubernetes-version {to}",
                to.bare()
            ),
        )
    }
}

/// Installs the target version of kubeadm on a host unless it is already there. Returns the host's software as found
/// beforehand.
pub(super) async fn to_host(job: &Job, row: &NodeRow, to: Version) -> Result<Software, Report> {
    let hosts = super::super::reboot::hosts(job)?;
    let software = job.patiently("asking the host what it has", || hosts.software(row)).await?;
    let mut said = Vec::new();
    for task in software.fetch(to) {
        when_free(job, row, &task, &mut said).await?;
    }
    Ok(software)
}

/// Runs `task`, retrying while another package manager holds a lock. apt waits for the dpkg lock, but not for the lock
/// on its package lists.
async fn when_free(job: &Job, row: &NodeRow, task: &Task, said: &mut Vec<String>) -> Result<(), Report> {
    let end = Instant::now() + LOCKED;
    loop {
        let from = said.len();
        let ended = run_after(job, row, task, said).await;
        let is_locked = said[from..].iter().any(|line| line.contains("Could not get lock"));
        if ended.is_ok() || !is_locked || Instant::now() >= end {
            return ended;
        }
        said.truncate(from);
        job.say(format!("waiting for another package manager on {}", row.name));
        tokio::time::sleep(AGAIN).await;
    }
}

/// Prepares all hosts concurrently. Fails if any host fails or if kubeadm would downgrade etcd.
pub(in crate::engine) async fn fetch(job: &Job) -> StepEnding {
    let to = super::goal(job)?.to;
    let cluster = &job.backends().cluster;
    let rows = job.patiently("reading the nodes", || cluster.node_objects()).await?;
    let planes = job.patiently("reading the control planes", || cluster.control_planes()).await?;
    let configured = job.patiently("reading kubeadm's configuration", || cluster.kubeadm()).await?;
    let components = job.patiently("reading the versions", || cluster.components(&rows)).await?;
    let has_proxy = components.iter().any(|one| one.name == "kube-proxy");
    let archive = job.backends().settings.service.images.as_deref();
    let planes_up: Vec<NodeRow> = rows.iter().filter(|row| row.is_control_plane()).cloned().collect();
    let pending = || super::pending_nodes(job.backends(), &job.shared.plan);
    let pending = job.patiently("reading the nodes", pending).await?;
    let rows = rows.into_iter().filter(|row| pending.contains(&row.name));
    let is_plane = |row: &NodeRow| planes.iter().any(|one| one.node.as_ref() == Some(&row.name));
    let images = |row: &NodeRow, software: &Software| match (archive, &configured) {
        (Some(archive), _) => Some(import(archive)),
        (None, Some(known)) if is_plane(row) => known.pull(to, software),
        (None, Some(known)) if has_proxy => known.pull_proxy(to),
        _ => None,
    };
    let work: Vec<_> = rows.map(|row| of_host(job, row, to, &images)).collect();
    let all = work.len();
    let mut work = futures::stream::iter(work).buffer_unordered(TOGETHER);
    let (mut done, mut failed) = (0, Vec::new());
    while let Some(answer) = work.next().await {
        done += usize::from(answer.is_ok());
        failed.extend(answer.err());
        let text = format!("{done} of {} have it", count(all, "host"));
        job.progress(Progress { text, ..Progress::default() });
    }
    // Each failure names its host. The step uses the hint of the first one.
    let mut failed = failed.into_iter();
    if let Some(first) = failed.next() {
        return Err(failed.fold(first, |first, more| first.because(more.line())));
    }
    let done = format!("kubeadm {to} is on {}", count(all, "host"));
    let beside = super::versions::beside(job.backends(), &planes_up, to).await;
    // for the next minor, the images are known only now that the new kubeadm is installed
    if let Some(etcd) = etcd_downgrade(&components, &beside) {
        let report = Report::new(FailureKind::Denied, format!("{done}, but {}", etcd.words()));
        return Err(Report { hint: etcd.hint, ..report });
    }
    let beside =
        if beside.is_empty() { String::new() } else { format!("; it brings {}", Image::words(&beside)) };
    Ok(Outcome::Done(format!("{done}{beside}")))
}

async fn of_host(
    job: &Job,
    row: NodeRow,
    to: Version,
    images: &(impl Fn(&NodeRow, &Software) -> Option<Task> + Sync),
) -> Result<(), Report> {
    let software = to_host(job, &row, to).await?;
    match images(&row, &software) {
        Some(task) => run(job, &row, &task).await,
        None => Ok(()),
    }
}

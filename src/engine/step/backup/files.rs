//! Archives the certificates and configuration that are needed to rebuild a control plane but are not stored in etcd.

use super::pace::StreamProgress;
use super::{BackupReport, RECENT};
use crate::backend::etcd::Etcd;
use crate::backend::host::Contents;
use crate::backend::store::object;
use crate::domain::change::Change;
use crate::domain::etcd::place::files;
use crate::domain::ids::NodeName;
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::RollGroup;
use crate::domain::text::bytes;
use crate::engine::job::Job;
use futures::FutureExt;
use std::path::{Path, PathBuf};

/// Namespace and name of the kubeadm `ConfigMap`.
const KUBEADM: (&str, &str) = ("kube-system", "kubeadm-config");

/// Size in bytes from which kubeadm's old backups on a host are reported.
const WORTH_A_WORD: u64 = 64 * 1024 * 1024;

/// The archive entry name and contents of an API object that kubeadm stores.
type Object = (String, String);

/// Archives the host that will be rebooted or, before a roll, every control-plane host in it.
///
/// Returns the stored paths. Files that cannot be archived cause a warning, not a failure.
pub(super) async fn save(job: &Job, account: &mut BackupReport) -> Result<Vec<PathBuf>, Report> {
    let plan = &job.shared.plan;
    if !plan.kind.rules().reboots {
        return Ok(Vec::new());
    }
    let nodes: Vec<NodeName> = match (&job.step.node, &plan.roll) {
        (None, Some(roll)) => {
            let masters = roll.turns.iter().filter(|turn| turn.group == RollGroup::ControlPlane);
            masters.map(|turn| turn.node.clone()).collect()
        }
        (node, _) => node.iter().cloned().collect(),
    };
    if let Some(path) = job.checkpoint().archive.filter(|path| is_recent(path)) {
        account.add(format!("the archive that this run made is there: {}", path.display()));
        return Ok(vec![path]);
    }
    let object = config_map(job, account).await;
    let distribution = job.backends().etcd.as_ref().and_then(Etcd::distribution);
    let paths = files(distribution).iter().map(|path| (*path).to_owned()).collect();
    let contents = Contents { paths, objects: object.iter().cloned().collect() };
    let what = contents.paths.iter().map(|path| format!("/{path}")).collect::<Vec<_>>().join(", ");
    let mut stored = Vec::new();
    for node in &nodes {
        match archive(job, node, &contents).await {
            Ok(Some((words, path))) => {
                account.add(if nodes.len() == 1 { words } else { format!("{node}: {words}") });
                stored.push(path);
            }
            Ok(None) => account.warn(format!("{what} of {node} was not saved, as there is no SSH")),
            Err(report) if report.kind == FailureKind::Cancelled => return Err(report),
            Err(report) => account.warn(format!("{what} of {node} was not saved: {report}")),
        }
    }
    if let (Some((_, text)), Some(node), []) = (&object, nodes.first(), stored.as_slice()) {
        stored.push(store_object(job, node, text, account).await?);
    }
    Ok(stored)
}

fn is_recent(path: &Path) -> bool {
    let Ok(file) = std::fs::metadata(path) else { return false };
    let age = file.modified().ok().and_then(|at| at.elapsed().ok());
    file.len() > 0 && age.is_some_and(|age| age <= RECENT)
}

/// Fetches the kubeadm `ConfigMap`. Returns `None` if it cannot be read or does not exist, as on clusters without
/// kubeadm.
async fn config_map(job: &Job, account: &mut BackupReport) -> Option<Object> {
    let (namespace, name) = KUBEADM;
    match job.backends().cluster.config_map(namespace, name).await {
        Ok(data) => data.map(|data| (object::name(namespace, name), object::text(namespace, name, &data))),
        Err(error) => {
            account.warn(format!("the ConfigMap {name} was not saved: {error}"));
            None
        }
    }
}

/// Archives the files of `node` and returns a summary and the archive's path. Returns `None` if SSH is not configured.
async fn archive(
    job: &Job,
    node: &NodeName,
    contents: &Contents,
) -> Result<Option<(String, PathBuf)>, Report> {
    let Some(hosts) = &job.backends().hosts else { return Ok(None) };
    let row = job.patiently("reading the node", || job.backends().cluster.node(node)).await?;
    let dir = &job.backends().settings.snapshot_dir;
    let pace = StreamProgress::new(job, "archiving the host's files: ");
    let progress = |done: u64| pace.tell(done, None);
    let request = hosts.archive(&row, contents, dir, progress, &job.cancel, job.permit()).boxed();
    let what = contents.paths.iter().map(|path| format!("/{path}")).collect::<Vec<_>>().join(", ");
    let file = job.change(&Change::File(format!("archive {what} of {node}")), request).await?;
    // The archives of a roll are not checkpointed, so a retry recreates them.
    if job.step.node.is_some() {
        let path = file.path.clone();
        job.save(|checkpoint| checkpoint.archive = Some(path))?;
    }
    let (is_object, is_file): (Vec<_>, Vec<_>) =
        file.meta.paths.iter().partition(|path| contents.objects.iter().any(|(name, _)| name == *path));
    let mut words = is_file.iter().map(|path| format!("/{path}")).collect::<Vec<_>>().join(", ");
    if !is_object.is_empty() {
        words.push_str(&format!(" and the ConfigMap {}", KUBEADM.1));
    }
    words.push_str(&format!(", {}: {}", bytes(file.meta.size), file.path.display()));
    if let Some(size) = hosts.old_copies(&row).await.filter(|size| *size >= WORTH_A_WORD) {
        words.push_str(&format!(
            "; without kubeadm's old copies, which take {} of {node} and may go: /etc/kubernetes/tmp",
            bytes(size)
        ));
    }
    Ok(Some((words, file.path)))
}

/// Stores the kubeadm `ConfigMap` alone, for when no host archive could be made.
async fn store_object(
    job: &Job,
    node: &NodeName,
    text: &str,
    account: &mut BackupReport,
) -> Result<PathBuf, Report> {
    let name = KUBEADM.1;
    let dir = &job.backends().settings.snapshot_dir;
    let storing = object::store(dir, node, KUBEADM, text, job.permit());
    let file = job.change(&Change::File(format!("store the ConfigMap {name}")), storing).await?;
    account.add(format!("ConfigMap {name}: {}", file.path.display()));
    Ok(file.path)
}

//! Archives the certificates and configuration that are needed to rebuild a control plane but are not stored
//! in etcd.

use super::progress::StreamProgress;
use super::{BackupReport, REUSE_WINDOW, list_paths};
use crate::context::StepContext;
use crate::setup::settings::Settings;
use crate::store::checkpoint::HostArchive;
use futures::FutureExt;
use pitstop_backend::Etcd;
use pitstop_backend::host::ArchiveContents;
use pitstop_backend::store::object;
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::cluster::etcd::discovery::control_plane_paths;
use pitstop_domain::{Change, Failure, FailureKind, NodeName, NodeRow, RollGroup};
use std::path::{Path, PathBuf};

/// Namespace and name of the kubeadm `ConfigMap`.
const KUBEADM_CONFIG: (&str, &str) = ("kube-system", "kubeadm-config");

/// Size in bytes from which kubeadm's old backups on a host are reported.
const OLD_BACKUPS_THRESHOLD: u64 = 64 * 1024 * 1024;

/// The archive entry name and contents of an API object that kubeadm stores.
type ArchivedObject = (String, String);

/// Archives the host that will be rebooted or, before a roll, every control-plane host in it.
///
/// Returns the stored paths. Files that cannot be archived cause a warning, not a failure.
pub(super) async fn archive_hosts(
    ctx: &StepContext,
    rows: &[NodeRow],
    summary: &mut BackupReport,
) -> Result<Vec<PathBuf>, Failure> {
    let plan = &ctx.shared.plan;
    if !plan.kind.rules().reboots {
        return Ok(Vec::new());
    }

    let nodes: Vec<NodeName> = match (&ctx.step.node, &plan.roll) {
        (None, Some(roll)) => {
            let control_planes = roll.nodes.iter().filter(|entry| entry.group == RollGroup::ControlPlane);
            control_planes.map(|entry| entry.node.clone()).collect()
        }
        (node, _) => node.iter().cloned().collect(),
    };

    if let Some(path) = ctx.checkpoint().backup.archive.filter(|path| is_recent(path)) {
        summary.add(format!("reusing this run's archive: {}", path.display()));
        return Ok(vec![path]);
    }

    let object = fetch_kubeadm_config(ctx, summary).await;
    let distribution = ctx.backends().etcd.as_ref().and_then(Etcd::distribution);
    let paths = control_plane_paths(distribution).iter().map(|path| (*path).to_owned()).collect();
    let contents = ArchiveContents { paths, objects: object.iter().cloned().collect() };
    let path_list = list_paths(&contents.paths);

    let is_temporary = !are_archives_kept(ctx.settings(), rows);
    let mut stored = Vec::new();
    for node in &nodes {
        if let Some(platform) =
            ctx.cluster().fetch_node_object(node).await.ok().and_then(|row| row.platform())
        {
            summary.add(format!("the files of {node} are not archived: {}", platform.limit()));
            continue;
        }

        match archive_host(ctx, node, &contents, is_temporary).await {
            Ok(Some((message, path))) => {
                summary.add(if nodes.len() == 1 { message } else { format!("{node}: {message}") });
                stored.push(path);
            }
            Ok(None) => {
                summary.warn(format!("{path_list} on {node} was not backed up: SSH is not configured"));
            }
            Err(failure) if failure.kind == FailureKind::Cancelled => return Err(failure),
            Err(failure) => summary.warn(format!("{path_list} on {node} was not backed up: {failure}")),
        }
    }

    if let (Some((_, text)), Some(node), []) = (&object, nodes.first(), stored.as_slice()) {
        stored.push(store_kubeadm_config(ctx, node, text, summary).await?);
    }
    Ok(stored)
}

/// Returns whether archives outlast a successful run, because the user wants them or no other node has the keys.
fn are_archives_kept(settings: &Settings, rows: &[NodeRow]) -> bool {
    let backup = &settings.backup;
    // A Job always has a destination: its volume, a store or another control-plane host.
    let has_destination = backup.has_chosen_dir || backup.upload.is_some() || settings.runner.is_some();
    let control_planes = rows.iter().filter(|row| row.is_control_plane()).count();
    has_destination || !backup.recipients.is_empty() || control_planes < 2
}

fn is_recent(path: &Path) -> bool {
    let Ok(file) = std::fs::metadata(path) else { return false };
    let age = file.modified().ok().and_then(|modified| modified.elapsed().ok());
    file.len() > 0 && age.is_some_and(|age| age <= REUSE_WINDOW)
}

/// Fetches the kubeadm `ConfigMap`. Returns `None` if it cannot be read or does not exist, as on clusters
/// without kubeadm.
async fn fetch_kubeadm_config(ctx: &StepContext, summary: &mut BackupReport) -> Option<ArchivedObject> {
    let (namespace, name) = KUBEADM_CONFIG;
    match ctx.cluster().fetch_config_map(namespace, name).await {
        Ok(data) => data
            .map(|data| (object::archive_path(namespace, name), object::to_manifest(namespace, name, &data))),
        Err(error) => {
            summary.warn(format!("ConfigMap {name} was not backed up: {error}"));
            None
        }
    }
}

/// Archives the files of `node` and returns a summary and the archive's path. Returns `None` if SSH is not
/// configured.
async fn archive_host(
    ctx: &StepContext,
    node: &NodeName,
    contents: &ArchiveContents,
    is_temporary: bool,
) -> Result<Option<(String, PathBuf)>, Failure> {
    let Some(hosts) = &ctx.backends().hosts else { return Ok(None) };
    let row = ctx.fetch_node(node).await?;
    let dir = ctx.settings().backup_dir();
    let reporter = StreamProgress::new(ctx, "archiving host files: ");
    let progress = |done: u64| reporter.update(done, None);
    let request = hosts.archive(&row, contents, dir, progress, &ctx.cancel, ctx.permit()).boxed();
    let path_list = list_paths(&contents.paths);
    let file = ctx.apply_change(&Change::File(format!("archive {path_list} on {node}")), request).await?;
    ctx.save(|checkpoint| {
        checkpoint.backup.archives.push(HostArchive { path: file.path.clone(), is_temporary });
        // A retry recreates the archives of a roll.
        if ctx.step.node.is_some() {
            checkpoint.backup.archive = Some(file.path.clone());
        }
    })?;

    let (objects, host_files): (Vec<_>, Vec<_>) =
        file.meta.paths.iter().partition(|path| contents.objects.iter().any(|(name, _)| name == *path));
    let mut message = list_paths(host_files);
    if !objects.is_empty() {
        message.push_str(&format!(" and ConfigMap {}", KUBEADM_CONFIG.1));
    }
    message.push_str(&format!(", {}: {}", format_bytes(file.meta.size), file.path.display()));

    if let Some(size) = hosts.kubeadm_backups_size(&row).await.filter(|size| *size >= OLD_BACKUPS_THRESHOLD) {
        message.push_str(&format!(
            "; excluded old kubeadm backups in /etc/kubernetes/tmp ({} on {node}), which can be deleted",
            format_bytes(size)
        ));
    }
    Ok(Some((message, file.path)))
}

/// Stores the kubeadm `ConfigMap` alone, for when no host archive could be made.
async fn store_kubeadm_config(
    ctx: &StepContext,
    node: &NodeName,
    text: &str,
    summary: &mut BackupReport,
) -> Result<PathBuf, Failure> {
    let name = KUBEADM_CONFIG.1;
    let dir = ctx.settings().backup_dir();
    let storing = object::store(dir, node, KUBEADM_CONFIG, text, ctx.permit());
    let file = ctx.apply_change(&Change::File(format!("save ConfigMap {name}")), storing).await?;
    summary.add(format!("ConfigMap {name}: {}", file.path.display()));
    Ok(file.path)
}

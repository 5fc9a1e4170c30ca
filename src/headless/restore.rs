//! `pitstop plan restore`: prints the commands that restore etcd from the newest verified snapshot. It never runs them.

use super::{Exit, Format, json, line, notice};
use crate::backend::error::Error;
use crate::backend::store::seal::plain_name;
use crate::backend::store::{SnapshotFile, newest_verified, verify};
use crate::domain::etcd::EtcdView;
use crate::domain::etcd::place::{Discovery, EtcdLocation};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::restore::{
    Peer, Recipe, RestoreSource, RestoreStep, quorum_guard, quorum_warning, recipe,
};
use crate::domain::text::{bytes, clean};
use crate::engine::{Backends, Settings, journal, known, locate};
use futures::future::join_all;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout for each query, because the cluster may be down.
const ASK: Duration = Duration::from_secs(8);

/// The JSON output of `pitstop plan restore`.
#[derive(Debug, Serialize)]
struct RestoreJson<'a> {
    context: &'a str,
    snapshot: &'a SnapshotFile,
    notes: &'a [String],
    parts: &'a [RestoreStep],
}

/// The options for planning a restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreRequest {
    /// The nodes to restore on. If empty, all nodes with a reachable host are used.
    pub nodes: Vec<NodeName>,
    /// The snapshot to restore. Defaults to the newest valid one.
    pub from: Option<PathBuf>,
    /// Omit the first command, which stops the recipe while etcd has quorum.
    pub despite_quorum: bool,
    /// The configuration file that was specified. The first command needs it to reach etcd.
    pub config: Option<PathBuf>,
}

/// A snapshot and the instructions for restoring it.
#[derive(Debug)]
pub struct RestorePlan {
    pub file: SnapshotFile,
    pub recipe: Recipe,
}

/// Prints the restore plan. Returns `Exit::Findings` if it has no steps.
pub async fn restore(backends: &Backends, wanted: &RestoreRequest, format: Format) -> Result<Exit, Report> {
    let RestorePlan { file, recipe } = way(backends, wanted).await?;
    match format {
        Format::Json => json(&RestoreJson {
            context: &backends.settings.context,
            snapshot: &file,
            notes: &recipe.notes,
            parts: &recipe.parts,
        })?,
        Format::Text => write(&file, &recipe)?,
    }
    Ok(Exit::Done)
}

/// Succeeds only if etcd has lost quorum or the control plane is unreachable. Restore recipes start with this check.
pub async fn require_quorum_lost(backends: &Backends) -> Result<Exit, Report> {
    let refuse = |message: &str| {
        let unguarded = crate::cmd!("pitstop plan restore --despite-quorum");
        Report::new(FailureKind::Denied, message).hint(format!(
            "to restore anyway and discard every write since the snapshot, follow the recipe from {unguarded}"
        ))
    };
    let (_, view, _) = ask(backends).await;
    if view.as_ref().is_some_and(has_quorum) {
        return Err(refuse("etcd has quorum; do not restore it"));
    }
    // etcd may be unreachable only from this machine. Reading a single object needs quorum.
    let read = timeout(ASK, backends.cluster.lease_read(&backends.settings.lease_namespace)).await;
    match read.map(|read| read.map_err(Report::from)) {
        Ok(Ok(_)) => {
            return Err(refuse("the API server serves reads, so etcd has quorum; do not restore it"));
        }
        _ if view.as_ref().is_some_and(EtcdView::has_lost_quorum) => notice("etcd has lost quorum"),
        Ok(Err(report)) if !report.kind.is_passing() && report.kind != FailureKind::Unexpected => {
            return Err(refuse("could not verify that etcd has lost quorum").because(report.line()));
        }
        _ => notice(
            "warning: neither the API server nor an etcd leader responds; assuming that quorum is lost",
        ),
    }
    Ok(Exit::Done)
}

fn has_quorum(view: &EtcdView) -> bool {
    view.leader().is_some() && !view.has_lost_quorum()
}

/// Selects a snapshot and builds the instructions for restoring it.
///
/// If etcd has quorum, the plan has no steps unless `despite_quorum` is set.
pub async fn way(backends: &Backends, wanted: &RestoreRequest) -> Result<RestorePlan, Report> {
    let (rows, view, place) = ask(backends).await;
    let cluster_id = view.as_ref().and_then(|view| view.cluster_id).map(|id| format!("{id:016x}"));
    let (settings, id, named) = (backends.settings.clone(), cluster_id.clone(), wanted.from.clone());
    let reading = tokio::task::spawn_blocking(move || match named {
        Some(path) => verify(&path).map(Some),
        None => newest(&settings, id.as_deref()),
    });
    let found = reading.await.map_err(|error| Report::new(FailureKind::Unexpected, error.to_string()))??;
    let Some(file) = found else {
        let dir = backends.settings.snapshot_dir.display();
        return Err(Report::new(FailureKind::NotFound, format!("no complete snapshot of this cluster in {dir}"))
            .hint(format!("{} takes one while a member runs, even without a quorum. Download copies from a bucket with their .json, and name them with --from", crate::cmd!("pitstop snapshot"))));
    };
    let place = place.or_else(|| file.meta.place.clone());
    let mut peers = peers(&file);
    choose(&mut peers, &wanted.nodes)?;
    if wanted.nodes.is_empty() {
        find_lost(backends, &mut peers, view.as_ref(), &rows).await;
    }
    let newer = view.as_ref().and_then(|view| newer(view, file.meta.revision));
    let mut recipe = recipe(&RestoreSource { newer, ..source(&file) }, &peers, place.as_ref());
    if cluster_id.is_none() {
        let why = format!(
            "etcd does not answer, so this is the newest complete snapshot of any cluster in the directory, of {}. Make sure that it is yours",
            file.meta.cluster_id
        );
        recipe.notes.insert(0, why);
    }
    if let Some(view) = view.as_ref().filter(|view| has_quorum(view)) {
        let down =
            view.members.iter().find(|member| !member.speaks()).and_then(|member| member.node.as_ref());
        recipe.notes.insert(0, quorum_warning(down.map(NodeName::as_str), !wanted.despite_quorum));
    }
    if let Some(first) = recipe.parts.first_mut().filter(|_| !wanted.despite_quorum) {
        let config = wanted.config.as_ref().and_then(|path| std::path::absolute(path).ok());
        first.lines.insert(0, quorum_guard(config.map(|path| path.display().to_string()).as_deref()));
    }
    Ok(RestorePlan { file, recipe })
}

/// Finds the cluster's newest valid snapshot in the configured directory and in any directory used by a local run.
fn newest(settings: &Settings, cluster_id: Option<&str>) -> Result<Option<SnapshotFile>, Error> {
    let stored = journal::list_all(&settings.state_dir).into_iter().flatten();
    let stored = stored.filter_map(|record| Some(record.checkpoint.snapshot?.parent()?.to_owned()));
    let dirs: BTreeSet<PathBuf> = stored.chain([settings.snapshot_dir.clone()]).collect();
    let found: Result<Vec<_>, _> = dirs.iter().map(|dir| newest_verified(dir, cluster_id)).collect();
    Ok(found?.into_iter().flatten().max_by_key(|file| file.meta.taken))
}

/// Fetches the nodes and the status and location of etcd, as far as they are available.
async fn ask(backends: &Backends) -> (Vec<NodeRow>, Option<EtcdView>, Option<EtcdLocation>) {
    let seen = known::nodes(backends).await.unwrap_or_default();
    if seen.doubt.is_none() && !seen.nodes.is_empty() {
        let _ = timeout(ASK, locate(backends, &seen.nodes)).await;
    }
    let Some(etcd) = &backends.etcd else { return (seen.nodes, None, None) };
    let place = match etcd.place() {
        Some(Discovery::Found(place)) => Some(place),
        _ => None,
    };
    let view = timeout(ASK, etcd.look()).await.ok().and_then(Result::ok);
    (seen.nodes, view, place)
}

/// Returns the label and revision of the running member that is furthest ahead of `revision`.
///
/// Returns `None` if there is a leader, because the user then intends to return to an earlier state.
fn newer(view: &EtcdView, revision: i64) -> Option<(String, i64)> {
    if view.leader().is_some() {
        return None;
    }
    let members = view.members.iter().filter(|member| member.speaks() && !member.learner);
    let known = members.filter_map(|member| Some((member.label(), member.status.as_ref()?.revision)));
    known.max_by_key(|(_, known)| *known).filter(|(_, known)| *known > revision)
}

/// Marks every peer that is not in `nodes` as lost. Does nothing if `nodes` is empty.
fn choose(peers: &mut [Peer], nodes: &[NodeName]) -> Result<(), Report> {
    let is = |peer: &Peer, node: &NodeName| peer.node.as_ref() == Some(node) || peer.name == node.as_str();
    if let Some(node) = nodes.iter().find(|node| !peers.iter().any(|peer| is(peer, node))) {
        let names: Vec<&str> = peers.iter().map(|peer| &*peer.name).collect();
        return Err(Report::new(FailureKind::NotFound, format!("the snapshot has no member on {node}"))
            .hint(format!("its members: {}", names.join(", "))));
    }
    for peer in peers.iter_mut().filter(|_| !nodes.is_empty()) {
        peer.is_lost = !nodes.iter().any(|node| is(peer, node));
    }
    Ok(())
}

/// Marks a peer as lost if neither its etcd member nor its host responds.
async fn find_lost(backends: &Backends, peers: &mut [Peer], view: Option<&EtcdView>, rows: &[NodeRow]) {
    let speaks = |peer: &Peer| {
        let members = view.into_iter().flat_map(|view| &view.members);
        members.filter(|member| member.speaks()).any(|member| format!("{:x}", member.id) == peer.id)
    };
    let answers = peers.iter().map(|peer| async {
        if speaks(peer) {
            return true;
        }
        let row = rows.iter().find(|row| Some(&row.name) == peer.node.as_ref());
        let (Some(hosts), Some(row)) = (&backends.hosts, row) else { return false };
        matches!(timeout(ASK, hosts.boot_id(row)).await, Ok(Ok(_)))
    });
    let answers = join_all(answers).await;
    for (peer, answers) in peers.iter_mut().zip(answers) {
        peer.is_lost = !answers;
    }
}

fn source(file: &SnapshotFile) -> RestoreSource {
    let plain = plain_name(&file.path);
    let name = plain.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let inside = file.meta.sealed.as_ref();
    RestoreSource {
        file: plain.display().to_string(),
        name,
        sha256: inside.map_or(&file.meta.sha256, |inside| &inside.sha256).clone(),
        sealed: inside.map(|_| (file.path.display().to_string(), file.meta.sha256.clone())),
        cluster_id: file.meta.cluster_id.clone(),
        revision: file.meta.revision,
        version: file.meta.version.clone(),
        has_quorum: file.meta.has_quorum,
        stamp: crate::backend::store::stamp_for_name(file.meta.taken),
        newer: None,
    }
}

fn peers(file: &SnapshotFile) -> Vec<Peer> {
    let members = file.meta.members.iter();
    members
        .map(|member| Peer {
            id: member.id.clone(),
            name: member.name.clone(),
            node: member.node.clone(),
            url: member.peer_urls.first().cloned(),
            learner: member.learner,
            is_lost: false,
        })
        .collect()
}

fn write(file: &SnapshotFile, recipe: &Recipe) -> Result<(), Report> {
    let meta = &file.meta;
    line("restore etcd: printed for you to read and type, never run by pitstop")?;
    line(&format!(
        "snapshot {}, {}, verified now; of {} at revision {}, taken {}",
        file.path.display(),
        bytes(meta.size),
        meta.member,
        meta.revision,
        super::text::date(meta.taken)
    ))?;
    for member in &meta.members {
        let node = member.node.as_ref().map_or("no known node", |node| node.as_str());
        let urls = member.peer_urls.join(", ");
        line(&clean(&format!("    member {} {} on {node}: {urls}", member.id, member.name)))?;
    }
    for note in &recipe.notes {
        line(&format!("  ! {}", clean(note)))?;
    }
    for (index, part) in recipe.parts.iter().enumerate() {
        line(&format!("{}. {}", index + 1, part.what))?;
        for text in &part.lines {
            line(&format!("     {text}"))?;
        }
    }
    Ok(())
}

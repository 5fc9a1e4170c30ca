//! `pitstop plan restore`: prints the commands that restore etcd from a verified snapshot. It never runs them.

use crate::backend::store::encryption::plaintext_path;
use crate::backend::store::{SnapshotFile, verify};
use crate::cli::flag_groups::Group;
use crate::domain::base::text::{format_bytes, sanitize};
use crate::domain::cluster::etcd::discovery::{Discovery, EtcdLocation};
use crate::domain::cluster::identity::Kinship;
use crate::domain::health::restore::{
    Peer, RestoreGuide, RestoreSource, RestoreStep, quorum_guard, quorum_warning, restore_guide,
};
use crate::domain::{EtcdView, Exit, Failure, FailureKind, NodeName, NodeRow};
use crate::engine::store::snapshots::{Provenance, Recommendation, recommend};
use crate::engine::{Backends, locate_etcd, node_cache};
use crate::output::{Format, print_json, print_line, print_notice};
use futures::future::join_all;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[&["from", "despite-quorum", "require-quorum-lost"]];

/// The timeout for each query, because the cluster may be down.
const QUERY_TIMEOUT: Duration = Duration::from_secs(8);
const MAX_CANDIDATES: usize = 5;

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
    /// The snapshot to restore. Defaults to the valid one with the most data.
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
    pub recipe: RestoreGuide,
}

/// Prints the restore plan. Returns `Exit::Findings` if it has no steps.
pub async fn restore(backends: &Backends, request: &RestoreRequest, format: Format) -> Result<Exit, Failure> {
    let RestorePlan { file, recipe } = plan_restore(backends, request).await?;
    match format {
        Format::Json => print_json(&RestoreJson {
            context: &backends.settings.context,
            snapshot: &file,
            notes: &recipe.notes,
            parts: &recipe.parts,
        })?,
        Format::Text => print_recipe(&file, &recipe)?,
    }
    Ok(Exit::Done)
}

/// Succeeds only if etcd has lost quorum or the control plane is unreachable. Restore recipes start with this
/// check.
pub async fn require_quorum_lost(backends: &Backends) -> Result<Exit, Failure> {
    let refuse = |message: &str| {
        let unguarded = crate::cmd!("pitstop plan restore --despite-quorum");
        Failure::new(FailureKind::Denied, message).with_hint(format!(
            "to restore anyway and discard all writes since the snapshot, follow the steps from {unguarded}"
        ))
    };

    let (_, view, _) = fetch_cluster_state(backends).await;
    if view.as_ref().is_some_and(has_quorum) {
        return Err(refuse("etcd has quorum; do not restore it"));
    }

    // etcd may be unreachable only from this machine. Reading a single object needs quorum.
    let read = timeout(QUERY_TIMEOUT, backends.cluster.fetch_lease(&backends.settings.lease_namespace)).await;
    match read.map(|read| read.map_err(Failure::from)) {
        Ok(Ok(_)) => {
            return Err(refuse("the API server is serving reads, so etcd has quorum; do not restore it"));
        }
        _ if view.as_ref().is_some_and(EtcdView::has_lost_quorum) => print_notice("etcd has lost quorum"),
        // A member responds, so the others are silent for a reason that proves nothing.
        _ if view.as_ref().is_some_and(|view| view.quorum().is_some() && !view.is_unreachable()) => {
            return Err(refuse(
                "could not verify that etcd has lost quorum: most members cannot be observed",
            ));
        }
        Ok(Err(failure)) if !failure.kind.is_transient() && failure.kind != FailureKind::Unexpected => {
            return Err(refuse("could not verify that etcd has lost quorum").with_cause(failure.to_line()));
        }
        _ => print_notice(
            "warning: no response from the API server or an etcd leader; assuming quorum is lost",
        ),
    }
    Ok(Exit::Done)
}

fn has_quorum(view: &EtcdView) -> bool {
    view.quorum_presence() == crate::domain::cluster::sighting::Presence::Up
}

/// Selects a snapshot and builds the instructions for restoring it.
///
/// If etcd has quorum, the plan has no steps unless `despite_quorum` is set.
pub async fn plan_restore(backends: &Backends, request: &RestoreRequest) -> Result<RestorePlan, Failure> {
    let (rows, view, location) = fetch_cluster_state(backends).await;
    let task = tokio::task::spawn_blocking({
        let backends = backends.clone();
        let from = request.from.clone();
        move || select_snapshot(&backends, from)
    });

    let found = task.await.map_err(|error| Failure::new(FailureKind::Unexpected, error.to_string()))??;
    let Selected { file, later, kinship, origin } = found;

    let location = location.or_else(|| file.meta.place.clone());
    let mut peers = snapshot_peers(&file);
    select_peers(&mut peers, &request.nodes)?;
    if request.nodes.is_empty() {
        mark_lost_peers(backends, &mut peers, view.as_ref(), &rows).await;
    }

    let newer = view.as_ref().and_then(|view| member_ahead_of(view, file.meta.revision));
    let mut recipe = restore_guide(
        &RestoreSource { newer_member: newer, ..restore_source(&file) },
        &peers,
        location.as_ref(),
    );

    if let Some(later) = later {
        let note = format!(
            "the later snapshot {} was taken without quorum, and has only revision {}",
            later.path.display(),
            later.meta.revision
        );
        recipe.notes.insert(0, note);
    }
    if kinship != Kinship::Same || !backends.cluster.has_read_uid() {
        recipe.notes.insert(
            0,
            format!("the API server has not confirmed the origin of this snapshot, which was {origin}"),
        );
    }
    if kinship != Kinship::Same {
        let owner = if kinship == Kinship::Different {
            "another cluster, or an earlier etcd"
        } else {
            "an unknown cluster"
        };
        let note = format!(
            "this snapshot is of {owner}. The commands stop etcd on its members, so verify that those are the hosts of {}",
            backends.settings.context
        );
        recipe.notes.insert(0, note);
    }

    if let Some(view) = view.as_ref().filter(|view| has_quorum(view)) {
        let down = view
            .members
            .iter()
            .find(|member| !member.is_responsive())
            .and_then(|member| member.node.as_ref());
        recipe.notes.insert(0, quorum_warning(down.map(NodeName::as_str), !request.despite_quorum));
    }

    if let Some(first) = recipe.parts.first_mut().filter(|_| !request.despite_quorum) {
        let config = request.config.as_ref().and_then(|path| std::path::absolute(path).ok());
        first.lines.insert(0, quorum_guard(config.map(|path| path.display().to_string()).as_deref()));
    }
    Ok(RestorePlan { file, recipe })
}

struct Selected {
    file: SnapshotFile,
    later: Option<SnapshotFile>,
    kinship: Kinship,
    origin: String,
}

/// Verifies the snapshot at `from`, or else finds the cluster's valid one with the most data.
fn select_snapshot(backends: &Backends, from: Option<PathBuf>) -> Result<Selected, Failure> {
    let provenance = Provenance::load(backends);
    let dir = &backends.settings.snapshot_dir;
    let found = match from {
        Some(path) => Some(Recommendation { file: verify(&path)?, later: None }),
        None => recommend(provenance.list(dir)?.iter().filter_map(|file| verify(&file.path).ok())),
    };

    let Recommendation { file, later } = found.ok_or_else(|| no_snapshot(backends, &provenance))?;
    Ok(Selected { kinship: provenance.kinship(&file), origin: provenance.origin(&file), file, later })
}

/// Explains that no snapshot was selected, and lists those among which only the user can choose.
fn no_snapshot(backends: &Backends, provenance: &Provenance) -> Failure {
    let dir = &backends.settings.snapshot_dir;
    let candidates = provenance.candidates(dir).unwrap_or_default();
    if candidates.is_empty() {
        let message = format!("no complete snapshot of this cluster in {}", dir.display());
        return Failure::new(FailureKind::NotFound, message).with_hint(format!(
            "run {} if any member is running (quorum is not required), or specify a snapshot with --from FILE; \
             from a bucket, download its .json file too",
            crate::cmd!("pitstop snapshot")
        ));
    }

    let describe =
        |file: &SnapshotFile| format!("{} may be one; {}", file.path.display(), provenance.origin(file));
    let message = format!("could not verify which snapshots belong to {}", backends.settings.context);
    Failure::new(FailureKind::NotFound, message)
        .with_causes(candidates.iter().take(MAX_CANDIDATES).map(describe))
        .with_hint(format!(
            "select one of this cluster with {}",
            crate::cmd!("pitstop plan restore --from FILE")
        ))
}

/// Fetches the nodes and the status and location of etcd, as far as they are available.
async fn fetch_cluster_state(backends: &Backends) -> (Vec<NodeRow>, Option<EtcdView>, Option<EtcdLocation>) {
    let known_nodes = node_cache::list_nodes(backends).await.unwrap_or_default();
    if known_nodes.warning.is_none() && !known_nodes.nodes.is_empty() {
        let _ = timeout(QUERY_TIMEOUT, locate_etcd(backends, &known_nodes.nodes)).await;
    }
    let Some(etcd) = &backends.etcd else { return (known_nodes.nodes, None, None) };
    let location = match etcd.discovery() {
        Some(Discovery::Found(location)) => Some(location),
        _ => None,
    };
    let view = timeout(QUERY_TIMEOUT, etcd.fetch_status()).await.ok().and_then(Result::ok);
    (known_nodes.nodes, view, location)
}

/// Returns the label and revision of the running member that is furthest ahead of `revision`.
///
/// Returns `None` if there is a leader, because the user then intends to return to an earlier state.
fn member_ahead_of(view: &EtcdView, revision: i64) -> Option<(String, i64)> {
    if view.leader().is_some() {
        return None;
    }
    let responsive = view.members.iter().filter(|member| member.is_responsive() && !member.learner);
    let latest = responsive.filter_map(|member| Some((member.label(), member.status.as_ref()?.revision)));
    latest.max_by_key(|(_, latest)| *latest).filter(|(_, latest)| *latest > revision)
}

/// Marks every peer that is not in `nodes` as lost. Does nothing if `nodes` is empty.
fn select_peers(peers: &mut [Peer], nodes: &[NodeName]) -> Result<(), Failure> {
    let runs_on =
        |peer: &Peer, node: &NodeName| peer.node.as_ref() == Some(node) || peer.name == node.as_str();
    if let Some(node) = nodes.iter().find(|node| !peers.iter().any(|peer| runs_on(peer, node))) {
        let names: Vec<&str> = peers.iter().map(|peer| &*peer.name).collect();
        return Err(Failure::new(FailureKind::NotFound, format!("the snapshot has no member on {node}"))
            .with_hint(format!("snapshot members: {}", names.join(", "))));
    }
    for peer in peers.iter_mut().filter(|_| !nodes.is_empty()) {
        peer.is_lost = !nodes.iter().any(|node| runs_on(peer, node));
    }
    Ok(())
}

/// Marks a peer as lost if neither its etcd member nor its host responds.
async fn mark_lost_peers(backends: &Backends, peers: &mut [Peer], view: Option<&EtcdView>, rows: &[NodeRow]) {
    let is_responsive = |peer: &Peer| {
        let members = view.into_iter().flat_map(|view| &view.members);
        members.filter(|member| member.is_responsive()).any(|member| format!("{:x}", member.id) == peer.id)
    };
    let reachable = peers.iter().map(|peer| async {
        if is_responsive(peer) {
            return true;
        }
        let row = rows.iter().find(|row| Some(&row.name) == peer.node.as_ref());
        let (Some(hosts), Some(row)) = (backends.ssh_hosts(), row) else { return false };
        matches!(timeout(QUERY_TIMEOUT, hosts.boot_id(row)).await, Ok(Ok(_)))
    });

    let reachable = join_all(reachable).await;
    for (peer, reachable) in peers.iter_mut().zip(reachable) {
        peer.is_lost = !reachable;
    }
}

fn restore_source(file: &SnapshotFile) -> RestoreSource {
    let plain = plaintext_path(&file.path);
    let name = plain.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let plaintext = file.meta.sealed.as_ref();
    RestoreSource {
        file: plain.display().to_string(),
        name,
        sha256: plaintext.map_or(&file.meta.sha256, |plaintext| &plaintext.sha256).clone(),
        encrypted: plaintext.map(|_| (file.path.display().to_string(), file.meta.sha256.clone())),
        cluster_id: file.meta.cluster_id.clone(),
        revision: file.meta.revision,
        version: file.meta.version.clone(),
        has_quorum: file.meta.has_quorum,
        stamp: crate::backend::store::format_file_timestamp(file.meta.taken),
        newer_member: None,
    }
}

fn snapshot_peers(file: &SnapshotFile) -> Vec<Peer> {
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

fn print_recipe(file: &SnapshotFile, recipe: &RestoreGuide) -> Result<(), Failure> {
    let meta = &file.meta;
    print_line("etcd restore procedure (review and run manually; pitstop does not run it)")?;
    print_line(&format!(
        "snapshot {} ({}, verified) of {} at revision {}, taken {}",
        file.path.display(),
        format_bytes(meta.size),
        meta.member,
        meta.revision,
        crate::output::text::format_date(meta.taken)
    ))?;

    for member in &meta.members {
        let node = member.node.as_ref().map_or("unknown node", |node| node.as_str());
        let urls = member.peer_urls.join(", ");
        print_line(&sanitize(&format!("    member {} {} on {node}: {urls}", member.id, member.name)))?;
    }
    for note in &recipe.notes {
        print_line(&format!("  ! {}", sanitize(note)))?;
    }

    for (index, part) in recipe.parts.iter().enumerate() {
        print_line(&format!("{}. {}", index + 1, part.what))?;
        for text in &part.lines {
            print_line(&format!("     {text}"))?;
        }
    }
    Ok(())
}

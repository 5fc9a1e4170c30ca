//! Detects other maintenance in the cluster from the maintenance lock, other tools' node markers and objects, and
//! cordons.

use super::{GateInput, Judged, ReadingPurpose, judged};
use crate::domain::actor::Actor;
use crate::domain::feed::KeptTable;
use crate::domain::gate::Offender;
use crate::domain::ids::RunId;
use crate::domain::lock::{LeaseRow, LockChoice};
use crate::domain::mark::NodeMark;
use crate::domain::node::NodeRow;

/// The current run's relationship to the maintenance lock.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OwnLock<'a> {
    /// The current run, or `None` if the check runs outside of one.
    pub run: Option<&'a RunId>,
    /// Whether the run has acquired the lock, in which case it must still hold it.
    pub is_locked: bool,
    pub choice: LockChoice,
}

/// Checks that no other maintenance is in progress, using the maintenance lock, other tools' objects and their markers
/// on relevant nodes.
///
/// The check fails only if another tool is actively working on a node. Planned work and stale markers are reported
/// along with the command that clears them.
pub(super) fn locks(scene: &GateInput) -> Judged {
    let own = match &scene.purpose {
        ReadingPurpose::Before { run, is_locked, lock, .. }
        | ReadingPurpose::Loss { run, is_locked, lock } => {
            OwnLock { run: run.as_ref(), is_locked: *is_locked, choice: *lock }
        }
        _ => OwnLock::default(),
    };
    // If the user chose to run without the lock, being unable to read it is not a failure.
    if let Some(report) = scene.cluster.trouble(KeptTable::Lock).filter(|_| own.choice != LockChoice::Without)
    {
        return Err(report.clone());
    }
    let lease = scene.cluster.lock.as_ref();
    let nodes = scene.nodes()?;
    let mut offenders: Vec<Offender> = held(scene, lease, own).into_iter().collect();
    let matters = |row: &&NodeRow| {
        scene.node.as_ref().is_none_or(|node| *node == row.name)
            || row.is_control_plane()
            || scene.of_run.contains(&row.name)
    };
    let marks =
        nodes.values().filter(matters).flat_map(|row| row.foreign_locks.iter().map(move |mark| (row, mark)));
    let (used, noted): (Vec<_>, Vec<_>) = marks.partition(|(_, mark)| mark.meaning.is_in_use());
    offenders.extend(used.into_iter().map(|(row, mark)| in_use(row, mark)));
    let actors = scene.actors.iter().filter_map(|sighting| sighting.as_ref().ok()).flatten();
    let is_here = |actor: &&Actor| actor.node.as_ref().is_none_or(|node| nodes.contains_key(node));
    let (working, gone): (Vec<&Actor>, Vec<&Actor>) = actors.partition(is_here);
    offenders.extend(working.into_iter().map(seen));
    let unread = scene.actors.iter().find_map(|sighting| sighting.as_ref().err());
    if let Some(report) = unread.filter(|_| offenders.is_empty()) {
        return Err(report.clone());
    }
    let evidence = match (lease, own.choice) {
        (Some(row), LockChoice::Adopt) if !own.is_locked => {
            format!("the maintenance lock of {} will be taken over", row.words(scene.at))
        }
        (_, LockChoice::Without) => "the run goes on without the lock; nobody else is at work".to_owned(),
        _ => "no lock, and nobody else is at work".to_owned(),
    };
    let noted = noted
        .into_iter()
        .map(|(row, mark)| told(&format!("{}: {mark}", row.name), mark.clearing(row.name.as_str())));
    let gone = gone.into_iter().map(|actor| {
        let node = actor.node.as_ref().map_or("", |node| node.as_str());
        let words = format!(
            "{} {} was left behind by {}; there is no node {node}",
            actor.kind, actor.name, actor.tool
        );
        told(&words, actor.clear.clone())
    });
    let evidence = noted.chain(gone).fold(evidence, |words, more| words + "; " + &more);
    judged(offenders, evidence)
}

fn told(words: &str, clear: Option<String>) -> String {
    clear.map_or_else(|| words.to_owned(), |command| format!("{words} ({command})"))
}

fn in_use(row: &NodeRow, mark: &NodeMark) -> Offender {
    let offender =
        Offender::new("Node", row.name.as_str(), format!("is in use by {mark}")).of(mark.tool.clone());
    match mark.clearing(row.name.as_str()) {
        Some(command) => {
            offender.hint(format!("wait until it has ended, or remove an old mark with {command}"))
        }
        None => offender,
    }
}

fn held(scene: &GateInput, lease: Option<&LeaseRow>, own: OwnLock<'_>) -> Option<Offender> {
    let namespace = scene.settings.lease_namespace.as_str();
    let about = |what: String| Offender::new("Lease", "pitstop", what).within(namespace);
    let Some(row) = lease else {
        let gone = "is gone, although this run took it";
        return own.is_locked.then(|| about(gone.to_owned()));
    };
    if own.run.is_some() && row.run.as_ref() == own.run {
        return None;
    }
    let words = row.words(scene.at);
    let what = if own.is_locked {
        format!("(the maintenance lock) was lost to {words}")
    } else {
        // A cluster-wide check reports every lock, including the user's own.
        let choice = if own.run.is_none() && scene.node.is_none() { LockChoice::Without } else { own.choice };
        row.in_the_way(&scene.settings.holder, choice, scene.at)?;
        format!("(the maintenance lock) is held by {words}")
    };
    let offender = about(what).of(row.holder.clone()).since(row.since);
    let is_dead = row.failure_note.is_some() || row.is_stale(scene.at);
    Some(if is_dead {
        offender.hint(format!(
            "take it over with --adopt-lock, or clear it with {}",
            crate::cmd!("pitstop runs unlock")
        ))
    } else {
        offender.hint(format!(
            "wait for that run to end; if its process has stopped, use --adopt-lock or {}",
            crate::cmd!("pitstop runs unlock")
        ))
    })
}

fn seen(actor: &Actor) -> Offender {
    let on = actor.node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
    let what = format!("({}) is at work{on}: {}", actor.tool, actor.what);
    let offender = Offender::new(&actor.kind, actor.name.clone(), what)
        .within(&actor.namespace)
        .of(actor.tool.clone())
        .since(actor.since);
    match &actor.clear {
        Some(command) => {
            offender.hint(format!("wait until it has ended, or remove an old one with {command}"))
        }
        None => offender,
    }
}

/// Checks that no node is cordoned, other than those in the baseline. A forgotten cordon keeps a node unschedulable.
pub(super) fn cordons(scene: &GateInput) -> Judged {
    let nodes = scene.nodes()?;
    let is_known =
        |row: &NodeRow| scene.baseline().is_some_and(|baseline| baseline.cordoned.contains(&row.name));
    let offenders = nodes.values().filter(|row| row.cordoned && !is_known(row)).map(cordoned).collect();
    judged(offenders, format!("{} schedulable", nodes.len()))
}

fn cordoned(row: &NodeRow) -> Offender {
    let hint = format!("{}, when it may take pods again", crate::cmd!("pitstop uncordon {}", row.name));
    let Some(note) = &row.cordon else {
        return Offender::new("Node", row.name.as_str(), "is cordoned, unknown by whom").hint(hint);
    };
    let why = note.reason.as_ref().map_or_else(String::new, |why| format!(", reason: {why}"));
    let run = note.run.as_ref().map_or_else(String::new, |run| format!(", run {run}"));
    let hint = match &note.run {
        Some(run) => format!("{}; {hint}", crate::cmd!("pitstop runs show {}", run)),
        None => hint,
    };
    Offender::new("Node", row.name.as_str(), format!("is cordoned{why}{run}"))
        .of(note.holder.clone())
        .since(note.since)
        .hint(hint)
}

//! Detects other maintenance in the cluster from the maintenance lock, other tools' node markers and objects,
//! and cordons.

use super::{CheckPurpose, GateInput, RuleResult, pass_if_empty};
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::cluster::mark::NodeMark;
use pitstop_domain::{
    Actor, Failure, LeaseRow, LockChoice, NodeName, NodeRow, Offender, OffenderKind, RunId, Table, TableKind,
    cmd,
};

/// The current run's relationship to the maintenance lock.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OwnLock<'a> {
    /// The current run, or `None` if the check runs outside of one.
    pub run: Option<&'a RunId>,
    /// Whether the run has acquired the lock, in which case it must still hold it.
    pub is_locked: bool,
    pub choice: LockChoice,
}

/// Checks that no other maintenance is in progress, using the maintenance lock, other tools' objects and
/// their markers on relevant nodes.
///
/// The check fails only if another tool is actively working on a node. Planned work and stale markers are
/// reported along with the command that clears them.
pub(super) fn check_locks(input: &GateInput) -> RuleResult {
    let own = match &input.purpose {
        CheckPurpose::Before { run, is_locked, lock, .. } | CheckPurpose::Loss { run, is_locked, lock } => {
            OwnLock { run: run.as_ref(), is_locked: *is_locked, choice: *lock }
        }
        _ => OwnLock::default(),
    };

    // If the user chose to run without the lock, being unable to read it is not a failure.
    if own.choice != LockChoice::Without
        && let Some(failure) = input.cluster.failure(TableKind::Lock)
    {
        return Err(failure.clone());
    }

    let lease = input.cluster.lock.as_ref();
    let others = OtherTools::find(input)?;
    let mut offenders = Vec::from_iter(lease_offender(input, lease, own));
    offenders.extend(others.active);

    // A conflict that was found is more useful than the failure to search for more.
    if offenders.is_empty()
        && let Some(failure) = others.read_failure
    {
        return Err(failure);
    }

    let mut evidence = match (lease, own.choice) {
        (Some(row), LockChoice::Adopt) if !own.is_locked => {
            format!("will take over the maintenance lock from {}", row.describe(input.at))
        }
        (_, LockChoice::Without) => "running without the lock; no other maintenance in progress".to_owned(),
        _ => "no lock held; no other maintenance in progress".to_owned(),
    };
    for note in others.inactive {
        evidence.push_str(&format!("; {note}"));
    }
    pass_if_empty(offenders, evidence)
}

/// What other maintenance tools are doing, according to their markers and objects.
#[derive(Default)]
struct OtherTools {
    /// Work in progress.
    active: Vec<Offender>,
    /// Descriptions of planned work and stale markers.
    inactive: Vec<String>,
    /// The first failure to read a tool's objects.
    read_failure: Option<Failure>,
}

impl OtherTools {
    fn find(input: &GateInput) -> Result<Self, Failure> {
        let nodes = input.nodes()?;
        let mut found = Self::default();
        for row in nodes.values() {
            let is_target = input.node.as_ref().is_none_or(|node| *node == row.name);
            if is_target || row.is_control_plane() || input.run_nodes.contains(&row.name) {
                found.add_marks(row);
            }
        }

        for result in &input.actors {
            match result {
                Ok(actors) => found.add_actors(actors, nodes),
                Err(failure) => {
                    found.read_failure.get_or_insert_with(|| failure.clone());
                }
            }
        }
        Ok(found)
    }

    fn add_marks(&mut self, row: &NodeRow) {
        for mark in &row.foreign_locks {
            if mark.meaning.is_in_use() {
                self.active.push(marked_node_offender(row, mark));
            } else {
                let description = format!("{}: {mark}", row.name);
                self.inactive.push(with_clear_command(&description, mark.clear_command(row.name.as_str())));
            }
        }
    }

    fn add_actors(&mut self, actors: &[Actor], nodes: &Table<NodeRow>) {
        for actor in actors {
            if let Some(node) = &actor.node
                && !nodes.contains_key(node)
            {
                let description = format!(
                    "{} {} was left behind by {}; node {node} does not exist",
                    actor.kind, actor.name, actor.tool
                );
                self.inactive.push(with_clear_command(&description, actor.clear.clone()));
            } else {
                self.active.push(actor_offender(actor));
            }
        }
    }
}

fn with_clear_command(description: &str, clear: Option<String>) -> String {
    clear.map_or_else(|| description.to_owned(), |command| format!("{description} ({command})"))
}

fn marked_node_offender(row: &NodeRow, mark: &NodeMark) -> Offender {
    let clear = mark.clear_command(row.name.as_str());
    let hint = clear.map(|command| format!("wait for it to finish, or remove a stale marker with {command}"));
    let offender = Offender::new(OffenderKind::Node, row.name.as_str(), format!("is in use by {mark}"));
    Offender { hint, ..offender.with_owner(mark.tool.clone()) }
}

fn lease_offender(input: &GateInput, lease: Option<&LeaseRow>, own: OwnLock<'_>) -> Option<Offender> {
    let namespace = input.settings.lease_namespace.as_str();
    let offender_for =
        |problem: String| Offender::new(OffenderKind::Lease, "pitstop", problem).in_namespace(namespace);
    let Some(row) = lease else {
        let gone = "was acquired by this run but no longer exists";
        return own.is_locked.then(|| offender_for(gone.to_owned()));
    };
    if own.run.is_some() && row.run.as_ref() == own.run {
        return None;
    }

    let description = row.describe(input.at);
    let problem = if own.is_locked {
        format!("(the maintenance lock) was lost to {description}")
    } else {
        // A cluster-wide check reports every lock, including the user's own.
        let choice = if own.run.is_none() && input.node.is_none() { LockChoice::Without } else { own.choice };
        row.conflict(&input.settings.holder, choice, input.at)?;
        format!("(the maintenance lock) is held by {description}")
    };

    let offender = offender_for(problem).with_owner(row.holder.clone()).since(row.since);
    let is_abandoned = row.failure_note.is_some() || row.is_stale(input.at);
    let unlock = cmd!("pitstop runs unlock");
    Some(offender.hint(if is_abandoned {
        format!("take it over with --adopt-lock, or clear it with {unlock}")
    } else {
        format!("wait for that run to finish; if its process has stopped, use --adopt-lock or {unlock}")
    }))
}

fn actor_offender(actor: &Actor) -> Offender {
    let on = actor.node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
    let problem = format!("({}) is active{on}: {}", actor.tool, actor.what);
    let offender =
        Offender::new(actor.kind.as_str(), actor.name.clone(), problem).in_namespace(&actor.namespace);
    let hint = |command| format!("wait for it to finish, or remove it if stale with {command}");
    Offender {
        hint: actor.clear.as_ref().map(hint),
        ..offender.with_owner(actor.tool.clone()).since(actor.since)
    }
}

/// Checks that no node is cordoned, other than those in the baseline. A forgotten cordon keeps a node
/// unschedulable.
pub(super) fn check_cordons(input: &GateInput) -> RuleResult {
    let nodes = input.nodes()?;
    let in_baseline =
        |row: &NodeRow| input.baseline().is_some_and(|baseline| baseline.cordoned.contains(&row.name));
    // A roll answers only for its own cordons. Its result names another on a node that it has finished.
    let is_end_of_roll = matches!(input.purpose, CheckPurpose::Between { .. });
    let is_tolerated =
        |row: &NodeRow| in_baseline(row) || is_end_of_roll && !row.is_cordoned_for_maintenance();
    let cordoned = nodes.values().filter(|row| row.cordoned && !is_tolerated(row)).map(cordon_offender);

    let mut evidence = format!("{} schedulable", nodes.values().filter(|row| !row.cordoned).count());
    let marked: Vec<&NodeName> =
        nodes.values().filter(|row| row.has_stale_marks).map(|row| &row.name).collect();
    if !marked.is_empty() {
        evidence.push_str(&format!("; the next run removes leftover marks from {}", abbreviate(marked, 3)));
    }
    pass_if_empty(cordoned.collect(), evidence)
}

fn cordon_offender(row: &NodeRow) -> Offender {
    if let Some(failure) = row.tool_failure() {
        let hint = format!(
            "resolve that failure, and let the tool finish: {}",
            cmd!("kubectl describe node {}", row.name)
        );
        return Offender::new(
            OffenderKind::Node,
            row.name.as_str(),
            format!("is cordoned after a failure: {failure}"),
        )
        .hint(hint);
    }

    let hint = format!("when it is ready for pods, run {}", cmd!("pitstop uncordon {}", row.name));
    let Some(note) = &row.cordon else {
        return Offender::new(
            OffenderKind::Node,
            row.name.as_str(),
            "was cordoned by an unknown user or tool",
        )
        .hint(hint);
    };

    let reason = note.reason.as_ref().map_or_else(String::new, |reason| format!(", reason: {reason}"));
    let run = note.run.as_ref().map_or_else(String::new, |run| format!(", run {run}"));
    let hint = match &note.run {
        Some(run) => format!("{}; {hint}", cmd!("pitstop runs show {}", run)),
        None => hint,
    };
    let offender = Offender::new(OffenderKind::Node, row.name.as_str(), format!("is cordoned{reason}{run}"));
    offender.with_owner(note.holder.clone()).since(note.since).hint(hint)
}

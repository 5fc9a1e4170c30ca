//! Keeps two runs from evicting the last two replicas of an application at the same moment.
//!
//! Each would count the other's replica as staying. A drain of workers takes no lock, but every run marks its node
//! before it reads the others, so at least one of them sees the other. They then go in the order of their nodes' names.
//! Once one has evicted its replica, the other's is a last pod like any other.
//!
//! A run shows that it is alive by renewing a [`DrainNote`]. It stops evicting such a pod after [`OVERDUE_AFTER`] without
//! a renewal, and the others stop waiting for it only after [`STOPPED_AFTER`].

use super::hold::{PodHold, Reading, Rule};
use super::view::{DrainView, Target};
use crate::base::ids::NodeName;
use crate::base::text::{join, prefixed};
use crate::base::time::Stamp;
use crate::cluster::node::condition::{DRAINED, MAINTENANCE_IN_PROGRESS, NodeCondition};
use crate::cluster::node::drain_note::DrainNote;
use crate::cluster::node::{CordonNote, NodeRow};
use crate::cluster::workload::apps::Application;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a run that read the nodes just before this one's renewal may still evict without seeing it.
const NOTICE: Duration = Duration::from_secs(8);
/// The age of its own last renewal from which a run must renew and give notice again.
pub const OVERDUE_AFTER: Duration = Duration::from_secs(30);
/// The age of another run's last renewal from which it counts as stopped.
const STOPPED_AFTER: Duration = Duration::from_secs(50);

/// Another run that is draining a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherRun {
    /// Its latest sign of life, or `None` if nothing names the run.
    note: Option<DrainNote>,
    /// When that sign was first read, as the time since the drain began.
    seen: Duration,
    /// Whether a renewal has been observed, so that no clock has to be trusted.
    has_renewed: bool,
    is_alive: bool,
}

impl OtherRun {
    /// Judges the run on `node`, from a read that was sent at `now` and the result of the `previous` one.
    pub fn observe(node: &NodeRow, previous: Option<&Self>, now: Stamp, elapsed: Duration) -> Self {
        let note = node.latest_drain_note();
        let (seen, has_renewed) = match previous {
            Some(previous) if previous.note == note => (previous.seen, previous.has_renewed),
            Some(_) => (elapsed, node.drain_note.is_some()),
            None => (elapsed, false),
        };

        let dated = note
            .as_ref()
            .map(|note| note.renewed)
            .or(node.own_condition(MAINTENANCE_IN_PROGRESS).and_then(|it| it.since));
        let is_dated_old = !has_renewed && dated.is_some_and(|at| now.since(at) >= STOPPED_AFTER);
        let is_alive = !is_dated_old && elapsed.saturating_sub(seen) < STOPPED_AFTER;
        Self { note, seen, has_renewed, is_alive }
    }

    fn describe(&self) -> String {
        self.note
            .as_ref()
            .map_or_else(|| "another run".to_owned(), |note| format!("run {} of {}", note.run, note.holder))
    }
}

impl NodeRow {
    /// Returns whether a pitstop run has cordoned the node in order to drain it, and has not finished that.
    pub fn awaits_drain(&self) -> bool {
        // A run leaves the cordon of another user as it is, and only sets the condition and its note.
        let is_marked =
            self.own_condition(MAINTENANCE_IN_PROGRESS).is_some() || self.note_of_cordon().is_some();
        self.cordoned && (self.drain_note.is_some() || (is_marked && self.own_condition(DRAINED).is_none()))
    }

    /// Returns the latest sign of the run that drains the node. Until its first renewal, that is its cordon.
    pub fn latest_drain_note(&self) -> Option<DrainNote> {
        self.note_of_cordon().into_iter().chain(self.drain_note.clone()).max_by_key(|note| note.renewed)
    }

    fn note_of_cordon(&self) -> Option<DrainNote> {
        let cordon = self.cordon.as_ref().filter(|cordon| !cordon.is_for(CordonNote::PLAIN_CORDON))?;
        let renewed = cordon.since.unwrap_or_default();
        Some(DrainNote { run: cordon.run.clone()?, holder: cordon.holder.clone(), renewed })
    }

    fn own_condition(&self, kind: &str) -> Option<&NodeCondition> {
        self.conditions.iter().find(|it| it.kind == kind && it.is_own() && it.status == Some(true))
    }
}

/// Returns the hold of the `pods` of `app`, if its only spare replicas are on nodes that other runs are draining.
pub(super) fn await_turn(view: &DrainView<'_>, app: &Application, pods: &[&Target<'_>]) -> Option<PodHold> {
    let contested = find_contested_nodes(view, app)?;
    let wait = |reason: String| Some(Rule::Turn.wait(reason).until(Reading::OtherRuns));

    // If each run has several of these nodes, the one with the first name still goes.
    let own_nodes = || pods.iter().filter_map(|pod| pod.row.node.as_ref());
    let first = own_nodes().min()?;
    if let Some((node, run)) = contested.iter().find(|(node, run)| run.is_alive && **node < first) {
        return wait(format!("{} is draining {node}, and evicts its replica of {app} first", run.describe()));
    }

    // Even a run that seems to have stopped may have evicted a moment ago, while this one seemed so too.
    if own_nodes().all(|node| view.renewed_for.get(node).is_some_and(|time| *time >= NOTICE)) {
        return None;
    }
    let runs =
        join(contested.iter().map(|(node, run)| format!("{} is draining {node}", run.describe())), ", and ");
    wait(format!(
        "{runs}, where the other Ready pods of {app} are{}",
        prefixed(": ", view.renewal_error.as_ref())
    ))
}

/// Returns `None` unless there are spare replicas, and another run is draining the node of each.
fn find_contested_nodes<'v>(
    view: &'v DrainView<'_>,
    app: &Application,
) -> Option<BTreeMap<&'v NodeName, &'v OtherRun>> {
    if view.other_runs.is_empty() {
        return None;
    }
    let pods = view.pods_of(app)?;
    let spares = pods.iter().filter(|pod| pod.is_spare(view.now));
    let elsewhere = spares.filter_map(|pod| pod.node.as_ref()).filter(|node| !view.is_drained(node));
    let nodes: BTreeMap<_, _> =
        elsewhere.map(|node| view.other_runs.get_key_value(node)).collect::<Option<_>>()?;
    (!nodes.is_empty()).then_some(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_is_alive_by_its_date_until_a_renewal_has_been_observed() {
        let at = |seconds: i64| Stamp(1_000_000 + seconds * 1000);
        // Each read, as its second and the date that it finds, and whether the run is then alive.
        let cases: [(&[(u32, i64)], bool); 7] = [
            (&[(0, -49)], true),
            (&[(0, -50)], false),
            (&[(0, -10), (40, -10)], false),
            (&[(0, 3600), (49, 3600)], true),
            (&[(0, 3600), (50, 3600)], false),
            (&[(0, -3600), (10, -3590), (59, -3590)], true),
            (&[(0, -3600), (10, -3590), (60, -3590)], false),
        ];
        for (reads, is_alive) in cases {
            let mut known: Option<OtherRun> = None;
            for &(second, date) in reads {
                let drain_note =
                    Some(DrainNote { run: "drain-w".into(), holder: "ann".into(), renewed: at(date) });
                let node = NodeRow { cordoned: true, drain_note, ..NodeRow::placeholder("w".into()) };
                let elapsed = Duration::from_secs(second.into());
                known = Some(OtherRun::observe(&node, known.as_ref(), at(second.into()), elapsed));
            }
            assert_eq!(known.map(|run| run.is_alive), Some(is_alive), "{reads:?}");
        }
    }
}

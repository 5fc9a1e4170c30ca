//! Keeps two runs from evicting the last two replicas of an application at the same moment.
//!
//! Each would count the other's replica as staying. A drain of workers takes no lock, but every run cordons its node
//! before it reads the others, so at least one of them sees the other. They then go in the order of their nodes' names.
//! Once one has evicted its replica, the other's is a last pod like any other.

use super::hold::{PodHold, Rule};
use super::memory::Memory;
use super::view::{DrainView, Target};
use crate::base::ids::NodeName;
use crate::cluster::node::condition::{DRAINED, MAINTENANCE_IN_PROGRESS};
use crate::cluster::node::{CordonNote, NodeRow};
use crate::cluster::workload::apps::Application;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a run that read the nodes just before this one's cordon may still evict without seeing it.
const NOTICE: Duration = Duration::from_secs(8);
/// How long each earlier node has to evict its replica. A run that has not done so by then has stopped, or is waiting
/// for something else.
const HEAD_START: Duration = Duration::from_secs(20);

/// The nodes on which other runs may evict the remaining replicas of an application, and since when.
#[derive(Debug, Clone)]
pub(super) struct Contest {
    nodes: BTreeSet<NodeName>,
    since: Duration,
}

impl NodeRow {
    /// Returns whether a pitstop run has cordoned the node in order to drain it, and has not finished that.
    pub fn awaits_drain(&self) -> bool {
        let has = |kind: &str| {
            self.conditions.iter().any(|it| it.kind == kind && it.is_own() && it.status == Some(true))
        };
        // A run leaves the cordon of another user as it is, and only sets the condition.
        let is_own_cordon = |note: &CordonNote| note.run.is_some() && !note.is_for(CordonNote::PLAIN_CORDON);
        self.cordoned
            && !has(DRAINED)
            && (has(MAINTENANCE_IN_PROGRESS) || self.cordon.as_ref().is_some_and(is_own_cordon))
    }
}

/// Returns the hold of the pods of `app`, if its only spare replicas are on nodes that other runs are draining.
pub(super) fn await_turn(
    view: &DrainView<'_>,
    memory: &mut Memory,
    app: &Application,
    first: &Target<'_>,
) -> Option<PodHold> {
    let contest = &mut memory.app(app).contest;
    let nodes = find_contested_nodes(view, app).unwrap_or_default();
    if nodes.is_empty() {
        *contest = None;
        return None;
    }

    contest.take_if(|known| known.nodes != nodes);
    let Contest { nodes, since } = contest.get_or_insert(Contest { nodes, since: view.elapsed });
    let earlier = nodes.iter().filter(|node| Some(*node) < first.row.node.as_ref()).count();
    let turn = NOTICE + HEAD_START * u32::try_from(earlier).unwrap_or(0);
    (view.elapsed.saturating_sub(*since) < turn).then(|| {
        let nodes = crate::base::text::join(nodes.iter(), ", ");
        Rule::Pacing.wait(format!("another run is draining {nodes}, where the other Ready pods of {app} are"))
    })
}

/// Returns `None` if some spare replica is on a node that no run is draining.
fn find_contested_nodes(view: &DrainView<'_>, app: &Application) -> Option<BTreeSet<NodeName>> {
    if view.other_runs.is_empty() {
        return None;
    }
    let pods = view.pods_of(app)?;
    let spares = pods.iter().filter(|pod| pod.is_spare(view.now));
    let elsewhere = spares.filter_map(|pod| pod.node.as_ref()).filter(|node| !view.is_drained(node));
    elsewhere.map(|node| view.other_runs.get(node).cloned()).collect()
}

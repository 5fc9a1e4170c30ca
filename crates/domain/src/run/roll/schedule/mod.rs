//! Decides which node of a roll starts next, or why none can.
//!
//! The decision has two stages, so that the cluster is read only if it matters. [`Scheduler::next_group`]
//! applies the order of the groups, the canary and the pauses. [`Scheduler::select`] then picks a node of
//! that group.

use super::brakes::{include_command, skew_reason};
use super::{
    NodeRunView, PauseRole, QuotaDecision, RollAction, RollGroup, RollNode, RollView, Wait,
    manual_cordon_reason, next_worker, unavailable_workers,
};
use crate::base::answer::Answer;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use crate::health::baseline::Baseline;
use crate::run::guard::{GuardInput, check_node_run};
use crate::run::plan::StepKind;
use crate::run::policy::{Attendance, keeps_going};
use crate::run::progress::{Hold, RunView};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The scheduler's decision. Nodes are identified by the index of their step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextNode {
    Start(usize),
    Wait(Wait),
    /// A user must verify the canary before this node starts.
    ConfirmCanary(Hold, usize),
    /// Skip this node, because it has the exclude label.
    Exclude(usize, NodeName),
    /// The queue is empty.
    None,
}

/// A postponed node that is not due yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deferral {
    pub until: Stamp,
    /// What blocks its drain, if that is why it was postponed.
    pub blocked_by: Option<String>,
}

/// What the second stage needs from outside the roll's own events.
#[derive(Debug, Clone, Copy)]
pub struct Readings<'a> {
    /// The nodes and, for the control plane, the state of etcd.
    pub cluster: &'a ClusterState,
    /// Why etcd could not be read, if it could not.
    pub etcd_error: Option<&'a str>,
    pub deferrals: &'a BTreeMap<usize, Deferral>,
    /// The problems that existed before the roll.
    pub baseline: &'a Baseline,
    /// The node on which this process runs, in a Job.
    pub own_node: Option<&'a NodeName>,
    pub accepts_outage: bool,
}

/// The state of a roll at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Scheduler<'a> {
    pub view: &'a RunView,
    pub roll: &'a RollView,
    pub who: Attendance,
    pub now: Stamp,
    /// The steps whose node runs are in progress.
    pub active: &'a [usize],
    /// Whether the workers after the canary may start.
    pub is_past_canary: bool,
    /// Whether the warnings of earlier nodes have been checked again, and have cleared.
    pub has_recovered: bool,
}

impl NodeRunView {
    /// Returns whether an earlier process has begun to take the node out of service.
    pub fn is_in_progress(&self) -> bool {
        let mut steps = self.child.iter().flat_map(|run| &run.steps);
        steps.any(|step| step.step.kind == StepKind::Cordon && step.attempts > 0)
    }

    fn to_roll_node(&self) -> RollNode {
        RollNode { node: self.node.clone(), group: self.group, zone: self.zone.clone() }
    }
}

impl<'a> Scheduler<'a> {
    /// Returns the nodes in the queue, next first.
    pub fn queued(self) -> impl Iterator<Item = &'a NodeRunView> {
        self.roll.queue.iter().filter_map(|step| self.roll.node_run(*step))
    }

    fn active_nodes(self) -> impl Iterator<Item = &'a NodeRunView> {
        self.active.iter().filter_map(|step| self.roll.node_run(*step))
    }

    /// Returns the nodes of `role` whose pause has not elapsed, each with its end.
    fn pauses(self, role: PauseRole) -> BTreeMap<&'a NodeName, Stamp> {
        let mut pauses = BTreeMap::new();
        for node_run in self.roll.node_runs.iter().filter(|node_run| node_run.group.role() == role) {
            // No pause follows a node that was not serviced.
            let end = node_run.pause_end(self.roll.options.interval(role));
            let (Some(_), Some(_), Some(until)) = (node_run.began, &node_run.run, end) else { continue };
            if until > self.now {
                pauses.insert(&node_run.node, until);
            }
        }
        pauses
    }

    /// Drops the postponed nodes if the others go first, unless there are no others.
    fn pass_postponed(self, candidates: &mut Vec<&NodeRunView>) {
        if self.roll.passes_postponed_nodes(self.who) {
            prefer(candidates, |node_run| node_run.put_off.is_none());
        }
    }

    /// Returns the group from which a node may start, or else the decision.
    pub fn next_group(self) -> ControlFlow<NextNode, RollGroup> {
        let mut queued: Vec<&NodeRunView> = self.queued().collect();
        self.pass_postponed(&mut queued);
        let Some(group) = queued.iter().map(|node_run| node_run.group).min() else {
            return ControlFlow::Break(NextNode::None);
        };

        // Only workers run at the same time, and only with each other.
        let is_busy = self.active_nodes().any(|other| group != RollGroup::Workers || other.group != group);
        if is_busy {
            return ControlFlow::Break(NextNode::Wait(Wait::Nodes));
        }
        if let Some(until) = self.pauses(PauseRole::ControlPlane).into_values().max() {
            return ControlFlow::Break(NextNode::Wait(Wait::AfterControlPlane(until)));
        }

        if group == RollGroup::Workers
            && !self.is_past_canary
            && let Some(decision) = self.after_canary()
        {
            return ControlFlow::Break(decision);
        }
        ControlFlow::Continue(group)
    }

    /// Returns what follows the canary: a confirmation, or a timed pause if no user is there. Returns `None`
    /// once the other workers may start, or if no canary has succeeded.
    fn after_canary(self) -> Option<NextNode> {
        let canary = self.roll.node_runs.iter().find(|node_run| node_run.group == RollGroup::Canary)?;
        let step = self.view.steps.get(canary.step).filter(|step| step.state.is_done())?;
        let node = canary.node.clone();
        let until = canary.pause_end(self.roll.options.canary_pause.max(self.roll.options.node_interval))?;
        let is_clean = step.warning().is_none() || self.has_recovered;
        if self.who == Attendance::User || !is_clean && !keeps_going(self.view) {
            return Some(NextNode::ConfirmCanary(
                Hold::Canary { node, is_clean },
                self.queued().next()?.step,
            ));
        }
        if until > self.now { Some(NextNode::Wait(Wait::AfterCanary { node, until })) } else { None }
    }

    /// Picks the next node of `group`.
    pub fn select(self, group: RollGroup, readings: Readings<'_>) -> NextNode {
        let candidates = match self.candidates(group, readings) {
            ControlFlow::Continue(candidates) => candidates,
            ControlFlow::Break(decision) => return decision,
        };
        if group == RollGroup::ControlPlane {
            select_control_plane(&candidates, readings)
        } else {
            self.select_worker(candidates, readings)
        }
    }

    /// Narrows the queue down to the nodes that are next in line. If there are none, returns the decision.
    fn candidates(
        self,
        group: RollGroup,
        readings: Readings<'_>,
    ) -> ControlFlow<NextNode, Vec<&'a NodeRunView>> {
        let is_labeled = |node_run: &&NodeRunView| {
            !node_run.is_in_progress()
                && readings.cluster.nodes.get(&node_run.node).is_some_and(NodeRow::is_excluded)
        };
        let (labeled, mut candidates): (Vec<_>, Vec<_>) =
            self.queued().filter(|node_run| node_run.group == group).partition(is_labeled);
        // Deciding about a labeled node last lets a user take the label back.
        if let ([], [first, ..]) = (&candidates[..], &labeled[..]) {
            return ControlFlow::Break(self.exclude(first, readings.cluster));
        }

        let deferred = candidates.iter().filter_map(|it| Some((&it.node, readings.deferrals.get(&it.step)?)));
        let first_due = deferred.min_by_key(|(_, deferral)| deferral.until);
        candidates.retain(|node_run| !readings.deferrals.contains_key(&node_run.step));

        if let ([], Some((node, deferral))) = (&candidates[..], first_due) {
            let Deferral { until, blocked_by } = deferral.clone();
            return ControlFlow::Break(NextNode::Wait(Wait::Postponed {
                node: node.clone(),
                until,
                blocked_by,
            }));
        }

        // Nodes that an earlier process started come before untouched ones.
        prefer(&mut candidates, |node_run| node_run.run.is_some());
        self.pass_postponed(&mut candidates);

        // A runner's own node goes last and alone, so that the handover interrupts nothing.
        let is_only_own_node = !prefer(&mut candidates, |node_run| Some(&node_run.node) != readings.own_node);
        if is_only_own_node && !self.active.is_empty() {
            return ControlFlow::Break(NextNode::Wait(Wait::Nodes));
        }
        ControlFlow::Continue(candidates)
    }

    /// Skips a labeled node, unless an upgrade of the workers would then leave its API server behind their
    /// kubelets.
    fn exclude(self, node_run: &NodeRunView, cluster: &ClusterState) -> NextNode {
        let has_workers = self.roll.node_runs.iter().any(|other| other.group != RollGroup::ControlPlane);
        if node_run.group == RollGroup::ControlPlane
            && has_workers
            && let Some(row) = cluster.nodes.get(&node_run.node)
            && let Some(skew) = skew_reason(&self.roll.options.action, row)
        {
            let include = include_command(row);
            return NextNode::Wait(Wait::External(format!("{skew}; to include it, run {include}")));
        }
        NextNode::Exclude(node_run.step, node_run.node.clone())
    }

    /// Picks the next worker within the max-unavailable quota.
    fn select_worker(self, candidates: Vec<&NodeRunView>, readings: Readings<'_>) -> NextNode {
        let pauses = self.pauses(PauseRole::Worker);
        // A node keeps its slot until the pause after it has ended.
        let in_progress: BTreeSet<NodeName> = self
            .active_nodes()
            .map(|node_run| &node_run.node)
            .chain(pauses.keys().copied())
            .cloned()
            .collect();

        let no_slot = |cause: String| {
            NextNode::Wait(match pauses.values().min().copied() {
                _ if in_progress.is_empty() => Wait::External(cause),
                Some(until) if self.active.is_empty() => Wait::BetweenNodes(until),
                until => Wait::Slot { cause, until },
            })
        };
        let foreign_cordon = candidates.iter().find_map(|node_run| self.foreign_cordon(node_run, readings));

        let mut candidates = candidates;
        candidates.retain(|node_run| self.foreign_cordon(node_run, readings).is_none());
        if let ([], Some(cause)) = (&candidates[..], foreign_cordon) {
            return no_slot(cause);
        }

        let (control_plane, workers): (Vec<RollNode>, Vec<RollNode>) = self
            .roll
            .node_runs
            .iter()
            .map(NodeRunView::to_roll_node)
            .partition(|it| it.group == RollGroup::ControlPlane);

        // A node whose role is unknown counts as a worker. Otherwise, on a cluster without role labels, a
        // failed read of the API server addresses would exempt every node from the quota.
        let is_control_plane = |node: &NodeName| {
            control_plane.iter().any(|other| other.node == *node)
                || readings.cluster.runs_control_plane(node) == Answer::Yes
                || readings.cluster.hosts_etcd(node)
        };

        let ignored = self.out_of_service_on_purpose(readings.baseline, &in_progress);
        let unavailable =
            unavailable_workers(&readings.cluster.nodes, is_control_plane, &in_progress, &ignored);
        let queue: Vec<RollNode> = candidates.iter().map(|node_run| node_run.to_roll_node()).collect();
        let queue: Vec<&RollNode> = queue.iter().collect();
        let workers: Vec<&RollNode> = workers.iter().collect();
        match next_worker(&queue, (&unavailable, &in_progress), self.roll.options.max_unavailable, &workers) {
            QuotaDecision::Full(cause) => no_slot(cause),
            // A worker without an etcd member cannot cause an outage.
            QuotaDecision::Next(index) => start_if_safe(candidates[index], readings.cluster, false),
        }
    }

    /// Describes the cordon that someone else has put on an untouched node during the roll, if there is one.
    fn foreign_cordon(self, node_run: &NodeRunView, readings: Readings<'_>) -> Option<String> {
        let only_drains = self.roll.options.action == RollAction::DrainOnly;
        if only_drains || node_run.run.is_some() || readings.baseline.cordoned.contains(&node_run.node) {
            return None;
        }
        let cordon = manual_cordon_reason(readings.cluster.nodes.get(&node_run.node)?)?;
        Some(format!("not starting {}: {cordon} during this run", node_run.node))
    }

    /// Returns the nodes that do not count against the quota: those that were out of service before the roll,
    /// and those that a drain-only roll has left cordoned.
    fn out_of_service_on_purpose(
        self,
        baseline: &Baseline,
        in_progress: &BTreeSet<NodeName>,
    ) -> BTreeSet<NodeName> {
        let mut nodes: BTreeSet<NodeName> = baseline.nodes.union(&baseline.cordoned).cloned().collect();
        if self.roll.options.action == RollAction::DrainOnly {
            let drained =
                self.roll.node_runs.iter().filter(|node_run| self.view.steps[node_run.step].state.is_done());
            nodes.extend(drained.map(|node_run| node_run.node.clone()));
        }

        // Any node takes a slot during its run and the pause after it.
        nodes.retain(|node| !in_progress.contains(node));
        nodes
    }
}

/// Keeps only the candidates that are preferred, unless there are none. Returns whether there are any.
fn prefer(candidates: &mut Vec<&NodeRunView>, is_preferred: impl Fn(&NodeRunView) -> bool) -> bool {
    let has_preferred = candidates.iter().any(|node_run| is_preferred(node_run));
    if has_preferred {
        candidates.retain(|node_run| is_preferred(node_run));
    }
    has_preferred
}

/// Picks the next control-plane node, taking followers before the current etcd leader.
fn select_control_plane(candidates: &[&NodeRunView], readings: Readings<'_>) -> NextNode {
    if let Some(error) = readings.etcd_error {
        return NextNode::Wait(Wait::External(format!("could not query etcd: {error}")));
    }
    let leader = readings.cluster.etcd.as_ref().and_then(|etcd| etcd.leader()?.node.as_ref());
    let follower = candidates.iter().find(|node_run| Some(&node_run.node) != leader);
    match follower.or(candidates.first()) {
        Some(node_run) => start_if_safe(node_run, readings.cluster, readings.accepts_outage),
        None => NextNode::None,
    }
}

/// Starts a node only if the control plane and etcd can do without it.
fn start_if_safe(node_run: &NodeRunView, cluster: &ClusterState, accepts_outage: bool) -> NextNode {
    match check_node_run(&node_run.node, GuardInput::from_cluster(cluster), accepts_outage) {
        Ok(()) => NextNode::Start(node_run.step),
        Err(failure) => NextNode::Wait(Wait::External(failure.to_line())),
    }
}

#[cfg(test)]
mod tests;

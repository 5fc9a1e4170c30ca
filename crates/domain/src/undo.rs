//! Plans how to revert a run's recorded changes and reports what cannot be reverted.
//!
//! The console shows the plan before an abort, the engine executes it, and the run history uses it for runs that never
//! finished. Each undo step checks the current state first, because a recorded change may never have been applied.

pub mod defrag;
mod loss;
mod patch;
mod roll;

pub use patch::{patch_blocks_uncordon, patch_outcomes};

use super::change::{Change, TemporaryChange};
use super::ids::{NodeName, PodKey};
use super::plan::{Kind, Step, StepKind};
use super::run::{Outcome, RunState, RunView, Skip, StepState, StepView};
use super::text::count;
use std::collections::BTreeSet;
use std::time::Duration;

/// A plan for reverting a run's changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Undo {
    /// The steps to execute, in order.
    pub steps: Vec<Step>,
    /// Descriptions of the changes that cannot or must not be undone.
    pub stays: Vec<String>,
}

/// The steps that a run performed on one node.
struct NodeTrace<'a> {
    view: &'a RunView,
    node: &'a NodeName,
}

impl NodeTrace<'_> {
    fn steps(&self, kind: StepKind) -> impl Iterator<Item = &StepView> {
        let node = self.node;
        self.view
            .steps
            .iter()
            .filter(move |view| view.step.kind == kind && view.step.node.as_ref().is_none_or(|on| on == node))
    }

    fn has_done(&self, kind: StepKind) -> bool {
        self.steps(kind).any(|view| view.state.is_done())
    }

    fn is_cordoned_by_us(&self) -> bool {
        self.view.changes().stands(&Change::Cordon(self.node.clone()))
    }

    /// Returns whether a reboot may have been requested. A step that failed before sending the request did not affect
    /// the host.
    fn is_asked(&self) -> bool {
        self.steps(StepKind::Reboot).any(|view| view.asked || view.state.is_done())
    }

    /// Returns whether a reboot was requested and the node has not been seen Ready with a new boot ID.
    fn is_away(&self) -> bool {
        self.is_asked() && !self.has_done(StepKind::Back)
    }

    /// Returns whether a reboot was requested and the post-reboot checks have not passed.
    fn is_unverified(&self) -> bool {
        self.is_asked() && !self.has_done(StepKind::Verify)
    }

    /// Returns whether kubeadm was started and not seen to finish. It keeps running in a unit on the host without
    /// pitstop.
    fn is_upgrading(&self) -> bool {
        // In a run that is resumed after a kill, the interrupted step is pending again.
        let is_open = |view: &StepView| match &view.state {
            StepState::Pending | StepState::Running(_) => true,
            StepState::Ended(outcome, _) => matches!(outcome, Outcome::Aborted),
        };
        self.steps(StepKind::Kubeadm).any(|view| view.attempts > 0 && !view.is_undo && is_open(view))
    }

    /// Returns whether the node's control plane or configuration may have the new version while its kubelet has the old
    /// one.
    fn is_half_upgraded(&self) -> bool {
        (self.is_upgrading() || self.steps(StepKind::Kubeadm).any(has_ended_well))
            && !self.steps(StepKind::Kubelet).any(has_ended_well)
    }

    fn drains(&self) -> impl Iterator<Item = &StepView> {
        self.steps(StepKind::Drain)
            // A step that covers several nodes is counted only for the first.
            .filter(|view| view.step.node.is_some() || self.view.nodes.first() == Some(self.node))
            .filter(|view| may_have_acted(view))
    }

    fn pods_moved(&self) -> u64 {
        let moved = |view: &StepView| {
            let progress = view.progress.as_ref()?;
            let all = progress.moved.or(progress.done)?;
            Some(all.saturating_sub(u64::try_from(view.deleted.len()).unwrap_or(u64::MAX)))
        };
        self.drains().filter_map(moved).sum()
    }
}

fn may_have_acted(view: &StepView) -> bool {
    view.attempts > 0 && !matches!(view.state, StepState::Ended(Outcome::Skipped(_), _))
}

/// Returns whether the step was done or not needed. A step that the user skipped has not reverted anything.
fn has_ended_well(view: &StepView) -> bool {
    let is_left_out = matches!(&view.state, StepState::Ended(Outcome::Skipped(Skip::LeftOut), _));
    view.state.has_passed() && !is_left_out
}

fn is_locked(view: &RunView) -> bool {
    view.changes().stands(&Change::TakeLock)
}

/// A change that a run has made and not reverted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftChange {
    pub words: String,
    /// The underlying change, or `None` if there is none to look up, as for evicted pods.
    pub change: Option<Change>,
}

impl LeftChange {
    fn told(words: String) -> Self {
        Self { words, change: None }
    }

    /// Returns whether `description` refers to this leftover. The suggested command after the colon is ignored because
    /// it varies between versions.
    pub fn is_told_by(&self, words: &str) -> bool {
        let what = |words: &str| words.split_once(": ").map_or(words.len(), |(what, _)| what.len());
        self.words[..what(&self.words)] == words[..what(words)]
    }
}

/// Returns the description of each leftover.
pub fn words(left: Vec<LeftChange>) -> Vec<String> {
    left.into_iter().map(|one| one.words).collect()
}

fn command_after(view: &RunView) -> Option<Step> {
    let of = |kind| view.steps.iter().filter(move |step| step.step.kind == kind);
    let is_due = of(StepKind::Before).any(may_have_acted) && !of(StepKind::After).any(has_ended_well);
    of(StepKind::After).find(|_| is_due).map(|step| step.step.clone())
}

/// Returns the changes that revert the run, most recent first. The lock is released last.
fn inverses(view: &RunView) -> Vec<Change> {
    let borrowed = view.borrowed.iter().rev().cloned().map(Change::Return);
    let mut all: Vec<Change> =
        borrowed.chain(view.changes().last_first().filter_map(Change::inverse)).collect();
    all.sort_by_key(|change| *change == Change::ReturnLock);
    all
}

/// Builds the plan that reverts the run's changes.
pub fn undo(view: &RunView) -> Undo {
    let mut undo = Undo::default();
    if let Some(roll) = &view.roll {
        self::roll::turns(roll, view, &mut undo);
    }
    // Wait for kubeadm to finish before the node is uncordoned.
    let at_work = view.nodes.iter().filter(|node| NodeTrace { view, node }.is_upgrading());
    undo.steps.extend(at_work.map(await_kubeadm));
    undo.steps.extend(patch::wait_step(view));
    undo.steps.extend(inverses(view).iter().filter_map(|change| step_for(change, view)));
    if let Some(step) = command_after(view) {
        // Release the lock last.
        let place = undo.steps.iter().position(|step| step.kind == StepKind::Unlock);
        undo.steps.insert(place.unwrap_or(undo.steps.len()), step);
    }
    for node in &view.nodes {
        let trace = NodeTrace { view, node };
        match (trace.is_cordoned_by_us(), trace.is_away(), trace.is_unverified()) {
            (true, true, _) => undo.stays.push(format!("{node} stays cordoned: this run has not seen it return from its reboot. Once it is Ready: {}", crate::cmd!("pitstop uncordon {}", node))),
            (true, false, true) => undo.stays.push(format!(
                "{node} is back and Ready, but not all checks have passed: look at them first"
            )),
            _ => {}
        }
        undo.stays.extend(cannot_be_undone(&trace));
        undo.stays.extend(loss::stays(&trace, true));
    }
    undo.stays.extend(patch_outcomes(view, RunState::Aborted));
    undo.stays.extend(words(defrag::left(view)));
    undo
}

/// Returns the step that applies `change`, if there is one. A node that has not returned from its reboot is not
/// uncordoned.
fn step_for(change: &Change, view: &RunView) -> Option<Step> {
    match change {
        Change::Return(borrowed) => Some(restore(borrowed)),
        Change::Uncordon(node) => (!NodeTrace { view, node }.is_away()).then(|| uncordon(node)),
        Change::ReturnLock => Some(unlock(view)),
        _ => None,
    }
}

/// Summarizes the run's open changes, such as `cp-1 is cordoned, the lock is held`. Returns an empty string if there
/// are none.
pub fn brief(view: &RunView) -> String {
    let nodes = view.nodes.iter().filter_map(|node| {
        let trace = NodeTrace { view, node };
        match (trace.is_cordoned_by_us(), trace.is_unverified()) {
            (true, true) => Some(format!("{node} is cordoned, and its checks after the reboot are missing")),
            (true, false) => Some(format!("{node} is cordoned")),
            (false, true) => Some(format!("the checks of {node} after its reboot are missing")),
            (false, false) => loss::half_way(&trace),
        }
    });
    let turns = view.roll.iter().flat_map(|roll| roll.turns.iter());
    let turns = turns.filter_map(|turn| turn.child.as_deref()).map(brief).filter(|words| !words.is_empty());
    let borrowed = view.borrowed.iter().map(TemporaryChange::brief);
    let lock = is_locked(view).then(|| "the lock is held".to_owned());
    let patch = view.is_patch_in_flight().then(|| "the patch command may still be running".to_owned());
    borrowed.chain(nodes).chain(patch).chain(turns).chain(lock).collect::<Vec<_>>().join(", ")
}

/// Returns whether the run may have cordoned `node` without receiving a response, so that the cluster must be checked.
pub fn is_cordon_unsure(view: &RunView, node: &NodeName) -> bool {
    let (changes, cordon) = (view.changes(), Change::Cordon(node.clone()));
    changes.stands(&cordon) && !changes.is_sure(&cordon)
}

/// Describes the maintenance lock as marked by this run, if the run has not released it.
pub fn marked_lock(view: &RunView) -> Option<LeftChange> {
    let words = format!(
        "the maintenance lock is marked with run {}: its holder may take it again, others with --adopt-lock",
        view.id
    );
    is_locked(view).then_some(LeftChange { words, change: Some(Change::TakeLock) })
}

/// Describes the maintenance lock as held by this run, if the run has not released it.
pub fn held_lock(view: &RunView) -> Option<LeftChange> {
    let words = format!("the maintenance lock is held for run {}", view.id);
    is_locked(view).then_some(LeftChange { words, change: Some(Change::TakeLock) })
}

/// Returns the leftovers of a run that ended without a final event, treating it as ended in state `end`. Its lock was
/// not marked and is simply no longer renewed.
pub fn left_unsaid(view: &RunView, end: RunState) -> Vec<LeftChange> {
    let id = &view.id;
    let words = format!(
        "the maintenance lock was left behind: {}, or {}",
        crate::cmd!("pitstop runs resume {}", id),
        crate::cmd!("pitstop runs abort {}", id)
    );
    let lock = is_locked(view).then_some(LeftChange { words, change: Some(Change::TakeLock) });
    left(view, end).into_iter().chain(lock).collect()
}

/// Returns the changes, other than the lock, that remain if the run ends in state `end`.
pub fn left(view: &RunView, end: RunState) -> Vec<LeftChange> {
    let borrowed =
        |one: &TemporaryChange| LeftChange { words: one.words(), change: Some(Change::Borrow(one.clone())) };
    let mut left: Vec<LeftChange> = view.borrowed.iter().map(borrowed).collect();
    if let Some(roll) = &view.roll {
        left.extend(self::roll::left(roll, view, end));
    }
    left.extend(
        command_after(view).map(|step| {
            LeftChange::told(format!("your command after the run has not run: {}", step.command))
        }),
    );
    left.extend(defrag::left(view));
    for node in &view.nodes {
        let trace = NodeTrace { view, node };
        let is_the_purpose = end == RunState::Done && view.kind.rules().leaves_cordoned;
        if trace.is_cordoned_by_us() && !is_the_purpose {
            let words = if end != RunState::Done && trace.is_unverified() {
                // Do not suggest uncordoning a node that has not been verified.
                format!("{node} is cordoned by this run")
            } else {
                format!("{node} is cordoned by this run: {}", crate::cmd!("pitstop uncordon {}", node))
            };
            left.push(LeftChange { words, change: Some(Change::Cordon(node.clone())) });
        }
        if end != RunState::Done {
            left.extend(cannot_be_undone(&trace).into_iter().map(LeftChange::told));
            left.extend(loss::stays(&trace, end == RunState::Aborted).map(LeftChange::told));
            if trace.is_unverified() {
                let words = format!(
                    "{node} was asked to reboot, and its return was not verified: uncordon it only once it is Ready"
                );
                left.push(LeftChange::told(words));
            }
            if view.kind == Kind::Uncordon && trace.has_done(StepKind::Uncordon) {
                let words = format!("{node} is schedulable: {}", crate::cmd!("kubectl cordon {}", node));
                left.push(LeftChange { words, change: Some(Change::Uncordon(node.clone())) });
            }
        }
    }
    left.extend(patch_outcomes(view, end).into_iter().map(LeftChange::told));
    left
}

fn cannot_be_undone(trace: &NodeTrace<'_>) -> Vec<String> {
    let mut words = Vec::new();
    let shares = trace.steps(StepKind::Drain).any(|view| view.step.node.is_none());
    let nodes: Vec<&str> = trace.view.nodes.iter().map(NodeName::as_str).collect();
    let node = if shares { nodes.join(", ") } else { trace.node.to_string() };
    let moved = trace.pods_moved();
    if moved > 0 {
        let (pods, stay) = if moved == 1 { ("pod", "stays") } else { ("pods", "stay") };
        words.push(format!("{moved} {pods} moved away from {node} and {stay} there"));
    }
    let deleted: BTreeSet<&PodKey> = trace.drains().flat_map(|view| &view.deleted).collect();
    if !deleted.is_empty() {
        words.push(gone_for_good(deleted));
    }
    if trace.has_done(StepKind::MoveLeader) {
        words.push(format!("the etcd leadership was moved away from {node} and stays where it is"));
    }
    words
}

/// Describes pods that were permanently deleted, with their count and names.
pub fn gone_for_good<'a>(pods: impl IntoIterator<Item = &'a PodKey>) -> String {
    let names: Vec<String> = pods.into_iter().map(PodKey::to_string).collect();
    format!("{} deleted for good: {}", count(names.len(), "pod"), names.join(", "))
}

fn await_kubeadm(node: &NodeName) -> Step {
    Step {
        timeout: Duration::from_hours(1),
        may_skip: true,
        ..Step::on(
            StepKind::Kubeadm,
            node,
            format!("wait until kubeadm on {node} has ended"),
            crate::cmd!("ssh {} systemctl list-units 'pitstop-*'", node),
        )
    }
}

fn uncordon(node: &NodeName) -> Step {
    Step {
        node: Some(node.clone()),
        timeout: Duration::from_mins(1),
        may_skip: true,
        ..Step::new(
            StepKind::Uncordon,
            format!("uncordon {node}, if this run cordoned it"),
            crate::cmd!("kubectl uncordon {}", node),
        )
    }
}

fn restore(change: &TemporaryChange) -> Step {
    Step {
        timeout: Duration::from_mins(2),
        may_skip: true,
        puts_back: Some(Box::new(change.clone())),
        ..Step::new(
            StepKind::Restore,
            format!("undo what is still as this run set it: {}", change.what()),
            change.command(),
        )
    }
}

fn unlock(view: &RunView) -> Step {
    let planned = view.steps.iter().find(|step| step.step.kind == StepKind::Unlock);
    Step {
        node: view.nodes.first().cloned(),
        timeout: Duration::from_mins(1),
        may_skip: true,
        ..Step::new(
            StepKind::Unlock,
            "release the maintenance lock, if this run holds it",
            planned.map(|view| view.step.command.clone()).unwrap_or_default(),
        )
    }
}

#[cfg(test)]
#[path = "undo_tests.rs"]
mod tests;

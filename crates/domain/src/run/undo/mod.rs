//! Plans how to revert a run's recorded changes and reports what cannot be reverted.
//!
//! The console shows the plan before an abort, the engine executes it, and the run history uses it for runs
//! that never finished. Each undo step checks the current state first, because a recorded change may never
//! have been applied.

pub mod defrag;
mod patch;
mod power;
mod replacement;
mod roll;

pub use patch::{patch_blocks_uncordon, patch_outcomes};

use super::change::{Change, Inverse};
use super::kinds::Kind;
use super::plan::{Step, StepKind};
use super::progress::{Outcome, RunState, RunView, SkipReason, StepState, StepView};
use crate::base::ids::{NodeName, PodKey};
use crate::base::text::pluralize;
use crate::cluster::temporary_change::TemporaryChange;
use std::collections::BTreeSet;
use std::time::Duration;

/// A plan for reverting a run's changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UndoPlan {
    /// The steps to execute, in order.
    pub steps: Vec<Step>,
    /// Descriptions of the changes that cannot or must not be undone.
    pub remaining: Vec<String>,
}

/// The steps that a run performed on one node.
struct NodeHistory<'a> {
    view: &'a RunView,
    node: &'a NodeName,
}

impl NodeHistory<'_> {
    fn steps(&self, kind: StepKind) -> impl Iterator<Item = &StepView> {
        let node = self.node;
        self.view.steps.iter().filter(move |view| {
            view.step.kind == kind && view.step.node.as_ref().is_none_or(|step_node| step_node == node)
        })
    }

    fn has_completed(&self, kind: StepKind) -> bool {
        self.steps(kind).any(|view| view.state.is_done())
    }

    fn is_cordoned_by_us(&self) -> bool {
        self.view.changes().contains(&Change::Cordon(self.node.clone()))
    }

    /// Returns whether a reboot may have been requested. A step that failed before sending the request did
    /// not affect the host.
    fn is_reboot_requested(&self) -> bool {
        self.steps(StepKind::Reboot).any(|view| view.request_sent || view.state.is_done())
    }

    /// Returns whether a reboot was requested and the node has not been seen Ready with a new boot ID.
    fn is_down(&self) -> bool {
        self.is_reboot_requested() && !self.has_completed(StepKind::Back)
    }

    /// Returns whether a reboot was requested and the post-reboot checks have not passed.
    fn is_unverified(&self) -> bool {
        self.is_reboot_requested() && !self.has_completed(StepKind::Verify)
    }

    /// Returns whether a roll's command may have run, and the node has not been verified since. Even a
    /// command that reports a failure may have started a reboot.
    fn is_command_unverified(&self) -> bool {
        self.steps(StepKind::Command).any(|view| view.request_sent) && !self.has_completed(StepKind::Verify)
    }

    /// Returns whether an abort must leave the node cordoned, because nothing shows that it is fit for pods.
    fn must_stay_cordoned(&self) -> bool {
        self.is_unverified() || self.is_command_unverified() || self.verification_failure().is_some()
    }

    /// Describes the checks that the node has failed since its return, unless it has passed them since.
    fn verification_failure(&self) -> Option<String> {
        let step = self.steps(StepKind::Verify).find(|view| !view.state.is_done())?;
        let failed = step.gates.iter().filter(|gate| !gate.verdict.allows_progress());
        let evidence: Vec<&str> = failed.map(|gate| gate.evidence.as_str()).collect();
        if evidence.is_empty() { None } else { Some(evidence.join("; ")) }
    }

    /// Returns whether kubeadm was started and not seen to finish. It keeps running in a unit on the host
    /// without pitstop.
    fn is_upgrading(&self) -> bool {
        // In a run that is resumed after a kill, the interrupted step is pending again.
        let is_open = |view: &StepView| match &view.state {
            StepState::Pending | StepState::Running(_) => true,
            StepState::Ended(outcome, _) => matches!(outcome, Outcome::Aborted),
        };
        self.steps(StepKind::Kubeadm).any(|view| view.attempts > 0 && !view.is_undo && is_open(view))
    }

    /// Returns whether the node's control plane or configuration may have the new version while its kubelet
    /// has the old one.
    fn is_half_upgraded(&self) -> bool {
        (self.is_upgrading() || self.steps(StepKind::Kubeadm).any(has_succeeded))
            && !self.steps(StepKind::Kubelet).any(has_succeeded)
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

/// Returns whether a drain was cut off with no record of its progress, as in an outdated copy of the journal.
fn has_unknown_evictions(view: &StepView) -> bool {
    view.progress.is_none() && matches!(view.state, StepState::Pending | StepState::Running(_))
}

fn may_have_acted(view: &StepView) -> bool {
    view.attempts > 0 && !matches!(view.state, StepState::Ended(Outcome::Skipped(_), _))
}

/// Returns whether the step was done or not needed. A step that the user skipped has not reverted anything.
fn has_succeeded(view: &StepView) -> bool {
    let is_skipped_by_user =
        matches!(&view.state, StepState::Ended(Outcome::Skipped(SkipReason::LeftOut), _));
    view.state.is_done_or_skipped() && !is_skipped_by_user
}

fn is_locked(view: &RunView) -> bool {
    view.changes().contains(&Change::TakeLock)
}

/// A change that a run has made and not reverted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leftover {
    pub description: String,
    /// The underlying change, or `None` if there is none to look up, as for evicted pods.
    pub change: Option<Change>,
}

impl Leftover {
    /// Returns a leftover that has no state to look up.
    pub fn from_description(description: String) -> Self {
        Self { description, change: None }
    }
}

/// Returns the description of each leftover.
pub fn descriptions(leftovers: Vec<Leftover>) -> Vec<String> {
    leftovers.into_iter().map(|leftover| leftover.description).collect()
}

/// Returns the hooks that are due because their counterparts have run, the node's own first.
fn pending_after_hooks(view: &RunView) -> impl Iterator<Item = Step> {
    let steps_of = move |kind| view.steps.iter().filter(move |step| step.step.kind == kind);
    let pairs = [(StepKind::BeforeNode, StepKind::AfterNode), (StepKind::Before, StepKind::After)];
    pairs.into_iter().filter_map(move |(before, after)| {
        let is_due = steps_of(before).any(may_have_acted) && !steps_of(after).any(has_succeeded);
        steps_of(after).find(|_| is_due).map(|step| step.step.clone())
    })
}

/// Returns the changes that revert the run, most recent first. The lock is released last.
fn inverse_changes(view: &RunView) -> Vec<Inverse> {
    let temporary = view.temporary_changes.iter().rev().cloned().map(Box::new).map(Inverse::Restore);
    let mut all: Vec<Inverse> = temporary.collect();
    for inverse in view.changes().in_undo_order().filter_map(Change::inverse) {
        // One uncordon reverts both the cordon and the load balancer label.
        all.retain(|earlier| *earlier != inverse);
        all.push(inverse);
    }
    all.sort_by_key(|change| *change == Inverse::ReleaseLock);
    all
}

/// Builds the plan that reverts the run's changes.
pub fn plan_undo(view: &RunView) -> UndoPlan {
    let mut plan = UndoPlan::default();
    if let Some(roll) = &view.roll {
        roll::plan_roll_undo(roll, view, &mut plan);
    }

    // Wait for kubeadm to finish before the node is uncordoned.
    let upgrading = view.nodes.iter().filter(|node| NodeHistory { view, node }.is_upgrading());
    plan.steps.extend(upgrading.map(await_kubeadm_step));
    plan.steps.extend(patch::wait_step(view));
    plan.steps.extend(inverse_changes(view).iter().filter_map(|change| undo_step(change, view)));

    for step in pending_after_hooks(view) {
        if step.node.as_ref().is_some_and(|node| NodeHistory { view, node }.is_down()) {
            plan.remaining.push(format!("once the node is back, run its hook: {}", step.command));
            continue;
        }
        // Release the lock last.
        let position = plan.steps.iter().position(|step| step.kind == StepKind::Unlock);
        plan.steps.insert(position.unwrap_or(plan.steps.len()), step);
    }

    for node in &view.nodes {
        let history = NodeHistory { view, node };
        match (history.is_cordoned_by_us(), history.is_down(), history.must_stay_cordoned()) {
            (true, true, _) => plan.remaining.push(format!("{node} remains cordoned because its return from the reboot was not verified. Once it is Ready, run \
                 {}", crate::cmd!("pitstop uncordon {}", node))),
            (true, false, true) => plan.remaining.push(format!(
                "{node} remains cordoned because it is back, but not all checks have passed. Once it is healthy, run {}",
                crate::cmd!("pitstop uncordon {}", node)
            )),
            _ => {}
        }
        plan.remaining.extend(irreversible_changes(&history));
        plan.remaining.extend(replacement::describe_with_remedy(&history, true));
    }

    plan.remaining.extend(patch_outcomes(view, RunState::Aborted));
    plan.remaining.extend(manual_changes(view));
    plan.remaining.extend(descriptions(defrag::left(view)));
    plan
}

/// Returns the step that applies `change`, if there is one. A node that has not passed its verification is
/// not uncordoned.
fn undo_step(change: &Inverse, view: &RunView) -> Option<Step> {
    match change {
        Inverse::Restore(temporary) => Some(restore_step(temporary)),
        Inverse::Uncordon(node) => {
            (!NodeHistory { view, node }.must_stay_cordoned()).then(|| uncordon_step(node))
        }
        Inverse::ReleaseLock => Some(unlock_step(view)),
        // The engine ends the silences whenever a run stops.
        Inverse::Unsilence(_) => None,
    }
}

/// Summarizes the run's open changes, such as `cp-1 is cordoned, the lock is held`. Returns an empty string
/// if there are none.
pub fn summarize_changes(view: &RunView) -> String {
    let nodes = view.nodes.iter().filter_map(|node| {
        let history = NodeHistory { view, node };
        match (history.is_cordoned_by_us(), history.is_unverified()) {
            (true, true) => Some(format!("{node} is cordoned and its post-reboot checks are incomplete")),
            (true, false) => Some(format!("{node} is cordoned")),
            (false, true) => Some(format!("post-reboot checks of {node} are incomplete")),
            (false, false) => replacement::describe_progress(&history),
        }
    });

    let node_runs = view.roll.iter().flat_map(|roll| roll.node_runs.iter());
    let node_runs = node_runs
        .filter_map(|node_run| node_run.child.as_deref())
        .map(summarize_changes)
        .filter(|description| !description.is_empty());

    let temporary = view.temporary_changes.iter().map(TemporaryChange::summary);
    let lock = is_locked(view).then(|| "the lock is held".to_owned());
    let patch = view.is_patch_in_flight().then(|| "the patch command may still be running".to_owned());
    temporary.chain(nodes).chain(patch).chain(node_runs).chain(lock).collect::<Vec<_>>().join(", ")
}

/// Returns whether the run may have cordoned `node` without receiving a response, so that the cluster must be
/// checked.
pub fn is_cordon_unconfirmed(view: &RunView, node: &NodeName) -> bool {
    let changes = view.changes();
    let cordon = Change::Cordon(node.clone());
    changes.contains(&cordon) && !changes.is_confirmed(&cordon)
}

/// Describes the maintenance lock as marked by this run, if the run has not released it.
pub fn marked_lock_leftover(view: &RunView) -> Option<Leftover> {
    let description = format!(
        "the maintenance lock is still assigned to run {}: its holder can reacquire it; other users need --adopt-lock",
        view.id
    );
    is_locked(view).then_some(Leftover { description, change: Some(Change::TakeLock) })
}

/// Describes the maintenance lock as held by this run, if the run has not released it.
pub fn held_lock_leftover(view: &RunView) -> Option<Leftover> {
    let description = format!("the maintenance lock is held by run {}", view.id);
    is_locked(view).then_some(Leftover { description, change: Some(Change::TakeLock) })
}

/// Returns the leftovers of a run that ended without a final event, treating it as ended in state `end`. Its
/// lock was not marked and is simply no longer renewed.
pub fn unfinished_run_leftovers(view: &RunView, end: RunState) -> Vec<Leftover> {
    let id = &view.id;
    let description = format!(
        "the maintenance lock was not released: run {} or {}",
        crate::cmd!("pitstop runs resume {}", id),
        crate::cmd!("pitstop runs abort {}", id)
    );
    let lock = is_locked(view).then_some(Leftover { description, change: Some(Change::TakeLock) });
    collect_leftovers(view, end).into_iter().chain(lock).collect()
}

/// Returns the changes, other than the lock, that remain if the run ends in state `end`.
pub fn collect_leftovers(view: &RunView, end: RunState) -> Vec<Leftover> {
    let to_leftover = |change: &TemporaryChange| Leftover {
        description: change.describe_with_command(),
        change: Some(Change::Borrow(change.clone())),
    };
    let mut leftovers: Vec<Leftover> = view.temporary_changes.iter().map(to_leftover).collect();
    if let Some(roll) = &view.roll {
        leftovers.extend(roll::roll_leftovers(roll, view, end));
    }

    leftovers.extend(pending_after_hooks(view).map(|step| {
        let name = if step.kind == StepKind::After { "post-run command" } else { step.kind.label() };
        Leftover::from_description(format!("the {name} has not run: {}", step.command))
    }));
    leftovers.extend(defrag::left(view));
    if end != RunState::Done {
        leftovers.extend(manual_changes(view).map(Leftover::from_description));
    }

    for node in &view.nodes {
        let history = NodeHistory { view, node };
        let is_intended = end == RunState::Done && view.kind.rules().leaves_cordoned;
        if history.is_cordoned_by_us() && !is_intended {
            let description = if end != RunState::Done && history.must_stay_cordoned() {
                // Do not suggest uncordoning a node that has not been verified.
                format!("{node} is cordoned by this run")
            } else {
                format!("{node} is cordoned by this run: {}", crate::cmd!("pitstop uncordon {}", node))
            };
            leftovers.push(Leftover { description, change: Some(Change::Cordon(node.clone())) });
        }

        let excluded = Change::Exclude(node.clone());
        if view.changes().contains(&excluded) && !is_intended {
            let description = format!("{node} is excluded from load balancers until pitstop uncordons it");
            leftovers.push(Leftover { description, change: Some(excluded) });
        }

        // The run's own cordon stands for its annotations too.
        let guard = Change::Guard(node.clone());
        if view.changes().contains(&guard) && !is_intended && !history.is_cordoned_by_us() {
            let description = format!("{node} is protected from autoscalers until pitstop uncordons it");
            leftovers.push(Leftover { description, change: Some(guard) });
        }

        if end != RunState::Done {
            leftovers.extend(irreversible_changes(&history).into_iter().map(Leftover::from_description));
            leftovers.extend(
                replacement::describe_with_remedy(&history, end == RunState::Aborted)
                    .map(Leftover::from_description),
            );

            if let Some(problems) = history.verification_failure() {
                let description = format!(
                    "{node} failed its verification, so uncordon it only once this is fixed: {problems}"
                );
                leftovers.push(Leftover::from_description(description));
            } else if history.is_command_unverified() {
                let description = format!(
                    "{node} was not verified after its command; uncordon it only once it is Ready and no reboot is pending"
                );
                leftovers.push(Leftover::from_description(description));
            } else if history.is_unverified() {
                let description = format!(
                    "a reboot of {node} was requested but its return was not verified; uncordon it only once it is \
                     Ready with a new boot ID"
                );
                leftovers.push(Leftover::from_description(description));
            }

            if view.kind == Kind::Uncordon && history.has_completed(StepKind::Uncordon) {
                let description =
                    format!("{node} is schedulable: {}", crate::cmd!("kubectl cordon {}", node));
                leftovers.push(Leftover { description, change: Some(Change::Uncordon(node.clone())) });
            }
        }
    }

    leftovers.extend(patch_outcomes(view, end).into_iter().map(Leftover::from_description));
    leftovers
}

/// Describes the steps of a migration that the user has performed, which pitstop cannot undo.
fn manual_changes(view: &RunView) -> impl Iterator<Item = String> {
    let done = view.steps.iter().filter(|view| view.step.kind == StepKind::ByHand && view.state.is_done());
    done.map(|view| format!("done manually and not undone: {}", view.step.what))
}

/// Describes a run that stopped early and has no leftovers. Work that it has completed is still in effect.
pub fn describe_no_leftovers(view: &RunView) -> &'static str {
    let is_lasting = |step: &StepView| {
        use StepKind::{Command, Defragment, Kubeadm, Kubelet, NodeRun, Reboot};
        !step.is_undo
            && step.state.is_done()
            && matches!(step.step.kind, Reboot | NodeRun | Command | Kubeadm | Kubelet | Defragment)
    };
    if view.steps.iter().any(is_lasting) {
        "nothing remains to undo; completed steps stay in effect"
    } else {
        "no changes remain"
    }
}

fn irreversible_changes(history: &NodeHistory<'_>) -> Vec<String> {
    let mut descriptions = Vec::new();
    let is_shared_drain = history.steps(StepKind::Drain).any(|view| view.step.node.is_none());
    let nodes: Vec<&str> = history.view.nodes.iter().map(NodeName::as_str).collect();
    let node = if is_shared_drain { nodes.join(", ") } else { history.node.to_string() };
    let moved = history.pods_moved();
    if moved > 0 {
        let (pods, stay) = if moved == 1 { ("pod", "does not") } else { ("pods", "do not") };
        descriptions.push(format!("{moved} {pods} evicted from {node} {stay} move back"));
    } else if history.drains().any(has_unknown_evictions) {
        descriptions.push(format!("any pods that were evicted from {node} do not move back"));
    }

    let deleted: BTreeSet<&PodKey> = history.drains().flat_map(|view| &view.deleted).collect();
    if !deleted.is_empty() {
        descriptions.push(describe_deleted_pods(deleted));
    }
    if history.has_completed(StepKind::MoveLeader) {
        descriptions.push(format!("etcd leadership was transferred from {node} and does not move back"));
    }
    descriptions.extend(power::describe(history));
    descriptions
}

/// Describes pods that were permanently deleted, with their count and names.
pub fn describe_deleted_pods<'a>(pods: impl IntoIterator<Item = &'a PodKey>) -> String {
    let names: Vec<String> = pods.into_iter().map(PodKey::to_string).collect();
    format!("{} permanently deleted: {}", pluralize(names.len(), "pod"), names.join(", "))
}

fn await_kubeadm_step(node: &NodeName) -> Step {
    Step {
        timeout: Duration::from_hours(1),
        may_skip: true,
        ..Step::for_node(
            StepKind::Kubeadm,
            node,
            format!("wait for kubeadm on {node} to finish"),
            crate::cmd!("ssh {} systemctl list-units 'pitstop-*'", node),
        )
    }
}

fn uncordon_step(node: &NodeName) -> Step {
    Step {
        node: Some(node.clone()),
        timeout: Duration::from_mins(1),
        may_skip: true,
        ..Step::new(
            StepKind::Uncordon,
            format!("uncordon {node}, undoing this run's cordon"),
            crate::cmd!("kubectl uncordon {}", node),
        )
    }
}

fn restore_step(change: &TemporaryChange) -> Step {
    let what = if change.is_host_pod() {
        Change::Return(change.clone()).describe()
    } else {
        format!("revert unless modified since: {}", change.describe())
    };
    Step {
        timeout: Duration::from_mins(2),
        may_skip: true,
        reverts: Some(Box::new(change.clone())),
        ..Step::new(StepKind::Restore, what, change.revert_command())
    }
}

fn unlock_step(view: &RunView) -> Step {
    let planned = view.steps.iter().find(|step| step.step.kind == StepKind::Unlock);
    Step {
        node: view.nodes.first().cloned(),
        timeout: Duration::from_mins(1),
        may_skip: true,
        ..Step::new(
            StepKind::Unlock,
            "release the maintenance lock",
            planned.map(|view| view.step.command.clone()).unwrap_or_default(),
        )
    }
}

#[cfg(test)]
mod tests;

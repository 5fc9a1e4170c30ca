//! Groups the steps of a run into phases, such as Drain and Reboot, for display.
//!
//! A phase is one action together with the checks, waits and bookkeeping around it. Phases are derived from
//! the plan and are never stored.

use super::{Outcome, RunState, RunView, StepState, StepView};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::run::plan::{Step, StepKind};
use std::ops::Range;
use std::time::Duration;

/// A group of consecutive steps that the user sees as one action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunPhase {
    Checks,
    Snapshot,
    Download,
    Cordon,
    Drain,
    Patch,
    Upgrade,
    Command,
    /// The reboot, the wait for the node and the verification that it is healthy.
    Reboot,
    /// The uncordon, the final checks and the release of the lock.
    Uncordon,
    /// All node runs of a roll.
    Nodes,
    Verify,
    Power,
    Unlock,
    Remedy,
    Remove,
    Provision,
    Compact,
    Defragment,
    Disarm,
    Manual,
    /// The steps that an abort adds.
    Undo,
}

impl RunPhase {
    /// Returns the display name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Checks => "Checks",
            Self::Snapshot => "Snapshot",
            Self::Download => "Download",
            Self::Cordon => "Cordon",
            Self::Drain => "Drain",
            Self::Patch => "Patch",
            Self::Upgrade => "Upgrade",
            Self::Command => "Command",
            Self::Reboot => "Reboot",
            Self::Uncordon => "Uncordon",
            Self::Nodes => "Nodes",
            Self::Verify => "Verify",
            Self::Power => "Power",
            Self::Unlock => "Unlock",
            Self::Remedy => "Remedy",
            Self::Remove => "Remove",
            Self::Provision => "Provision",
            Self::Compact => "Compact",
            Self::Defragment => "Defragment",
            Self::Disarm => "Disarm",
            Self::Manual => "Manual step",
            Self::Undo => "Undo",
        }
    }

    /// Returns the phase whose main action is a step of this kind, or `None` for a step that only supports
    /// another.
    pub fn of_action(kind: StepKind) -> Option<Self> {
        if let Placement::Action(phase) = placement(kind) { Some(phase) } else { None }
    }
}

/// How a step relates to the phases around it.
enum Placement {
    Action(RunPhase),
    /// Part of the initial checks or, later in the plan, of the next action.
    Before,
    /// Part of the previous action.
    After,
}

fn placement(kind: StepKind) -> Placement {
    use StepKind as S;

    Placement::Action(match kind {
        S::Lock
        | S::Before
        | S::BeforeNode
        | S::Health
        | S::Predict
        | S::Recheck
        | S::Taint
        | S::WaitForPods => {
            return Placement::Before;
        }
        S::MoveLeader
        | S::Residual
        | S::Down
        | S::Back
        | S::Join
        | S::Verify
        | S::Settle
        | S::HealthAfter
        | S::AfterNode
        | S::WorkloadRecovery
        | S::Untaint
        | S::After
        | S::Unlock
        | S::Restore
        | S::Select
        | S::QueryAfter => return Placement::After,
        S::Preflight | S::Versions | S::Diagnose | S::Inspect | S::Query => RunPhase::Checks,
        S::Backup => RunPhase::Snapshot,
        S::Fetch => RunPhase::Download,
        S::Cordon => RunPhase::Cordon,
        S::Drain => RunPhase::Drain,
        S::Patch => RunPhase::Patch,
        S::Kubeadm | S::Kubelet => RunPhase::Upgrade,
        S::Command => RunPhase::Command,
        S::Reboot => RunPhase::Reboot,
        S::Uncordon => RunPhase::Uncordon,
        S::NodeRun => RunPhase::Nodes,
        S::Components | S::Measure => RunPhase::Verify,
        S::Power => RunPhase::Power,
        S::Clear => RunPhase::Unlock,
        S::Remedy => RunPhase::Remedy,
        S::RemoveMember | S::DeleteNode => RunPhase::Remove,
        S::Provision => RunPhase::Provision,
        S::Compact => RunPhase::Compact,
        S::Defragment => RunPhase::Defragment,
        S::Disarm => RunPhase::Disarm,
        S::ByHand => RunPhase::Manual,
    })
}

/// One phase of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PhaseSpan {
    pub phase: RunPhase,
    /// The node that the action applies to, or `None` if it is not specific to one.
    pub node: Option<NodeName>,
    /// The indices of the phase's steps.
    pub steps: Range<usize>,
    /// The index of the step that performs the main action. For checks, this is the first step.
    pub action: usize,
}

/// Groups `steps` into phases that cover every step, in order. An action that does not apply gets no phase of
/// its own, and an action that is repeated for several nodes gets one phase per node.
pub fn group_steps<'s>(steps: impl IntoIterator<Item = &'s Step>) -> Vec<PhaseSpan> {
    let mut spans: Vec<PhaseSpan> = Vec::new();
    let mut count = 0;
    for (index, step) in steps.into_iter().enumerate() {
        count = index + 1;
        let start = spans.last().map_or(0, |last| last.steps.end);
        let (phase, node) = match (placement(step.kind), spans.last()) {
            (Placement::Action(phase), _) if step.not_applicable.is_none() => {
                let is_per_node = !matches!(phase, RunPhase::Checks | RunPhase::Nodes | RunPhase::Snapshot);
                (phase, if is_per_node { step.node.clone() } else { None })
            }
            (_, None) => (RunPhase::Checks, None),
            (Placement::Before, Some(last)) if last.phase != RunPhase::Checks => continue,
            // This step follows one that already belongs to the next action.
            _ if start < index => continue,
            (_, Some(last)) => (last.phase, last.node.clone()),
        };

        match spans.last_mut() {
            Some(last) if last.phase == phase && last.node == node => last.steps.end = count,
            _ => spans.push(PhaseSpan { phase, node, steps: start..count, action: index }),
        }
    }

    if let Some(last) = spans.last_mut() {
        last.steps.end = count;
    }
    spans
}

/// The combined state of a phase's steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PhaseState {
    Pending,
    /// The run is paused or awaits confirmation in this phase.
    Waiting,
    Running,
    Done,
    /// All steps have ended, at least one of them with a warning.
    Warned,
    /// All steps have ended, and the main action was skipped.
    Skipped,
    Failed,
    /// The run was aborted or interrupted in this phase.
    Stopped,
}

impl PhaseState {
    /// Returns whether the run has moved past the phase.
    pub fn is_complete(self) -> bool {
        matches!(self, Self::Done | Self::Warned | Self::Skipped)
    }
}

/// A phase of a run with its current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PhaseView {
    pub span: PhaseSpan,
    /// The phase's label, followed by its node if the run has this phase for several nodes.
    pub title: String,
    pub state: PhaseState,
    /// The time spent in the phase's steps. Waiting for a confirmation does not count, except between a
    /// roll's nodes.
    pub elapsed: Duration,
}

impl RunView {
    /// Returns the run's phases as of `now`. The steps of an abort form a final `Undo` phase.
    pub fn phases(&self, now: Stamp) -> Vec<PhaseView> {
        let planned = self.steps.iter().take_while(|view| !view.is_undo).count();
        let mut spans = group_steps(self.steps[..planned].iter().map(|view| &view.step));
        if planned < self.steps.len() {
            let steps = planned..self.steps.len();
            spans.push(PhaseSpan { phase: RunPhase::Undo, node: None, steps, action: planned });
        }

        let current = self.current();
        let now = self.ended.unwrap_or(now);
        let is_repeated =
            |span: &PhaseSpan| spans.iter().any(|other| other.phase == span.phase && other.node != span.node);
        let view = |span: &PhaseSpan| PhaseView {
            title: match &span.node {
                Some(node) if is_repeated(span) => format!("{} {node}", span.phase.label()),
                _ => span.phase.label().to_owned(),
            },
            state: self.phase_state(span, current),
            elapsed: self.phase_elapsed(span, now),
            span: span.clone(),
        };
        spans.iter().map(view).collect()
    }

    fn phase_state(&self, span: &PhaseSpan, current: Option<usize>) -> PhaseState {
        let steps = &self.steps[span.steps.clone()];
        let any = |is_match: fn(&StepState) -> bool| steps.iter().any(|view| is_match(&view.state));
        if !self.state.is_terminal() && current.is_some_and(|index| span.steps.contains(&index)) {
            return match self.state {
                RunState::Failed => PhaseState::Failed,
                RunState::Waiting | RunState::Paused => PhaseState::Waiting,
                _ => PhaseState::Running,
            };
        }

        if any(|state| matches!(state, StepState::Ended(Outcome::Failed(_), _))) {
            PhaseState::Failed
        } else if steps.iter().all(|view| view.state == StepState::Pending && view.attempts == 0) {
            PhaseState::Pending
        } else if any(|state| !state.is_done_or_skipped()) {
            PhaseState::Stopped
        } else if any(|state| matches!(state, StepState::Ended(Outcome::Warned(_), _))) {
            PhaseState::Warned
        } else {
            let kind = self.steps[span.action].step.kind;
            let is_performed = |view: &StepView| view.step.kind == kind && view.state.is_done();
            if steps.iter().any(is_performed) { PhaseState::Done } else { PhaseState::Skipped }
        }
    }

    fn phase_elapsed(&self, span: &PhaseSpan, now: Stamp) -> Duration {
        // Node runs can overlap, so their durations do not add up.
        if let Some(roll) = self.roll.as_ref()
            && span.phase == RunPhase::Nodes
        {
            let first = roll.node_runs.iter().filter_map(|node_run| node_run.began).min();
            let last = roll.node_runs.iter().map(|node_run| node_run.ended.unwrap_or(now)).max();
            return first.zip(last).map_or(Duration::ZERO, |(first, last)| last.since(first));
        }
        self.steps[span.steps.clone()].iter().map(|view| view.elapsed(now)).sum()
    }
}

impl StepView {
    /// Returns how long the step took or has been running at `now`. Zero if it has not started.
    pub fn elapsed(&self, now: Stamp) -> Duration {
        match self.state {
            StepState::Pending => Duration::ZERO,
            StepState::Running(since) => now.since(since),
            StepState::Ended(_, took) => took,
        }
    }
}

/// Describes a step in progress, such as `Draining cp-1` or `Waiting for cp-1 to shut down`.
pub fn describe_activity(step: &Step) -> String {
    use StepKind as S;

    let template = match step.kind {
        S::Preflight => "Running the preflight checks",
        S::Lock => "Acquiring the maintenance lock",
        S::Backup => "Taking an etcd snapshot",
        S::Predict => "Forecasting the drain",
        S::Cordon => "Cordoning {}",
        S::MoveLeader => "Moving etcd leadership off {}",
        S::WaitForPods => "Waiting for pods on {} to finish",
        S::Drain => "Draining {}",
        S::Residual => "Checking for pods and volumes left on {}",
        S::Patch => "Patching {}",
        S::Recheck => "Repeating the preflight checks",
        S::Reboot => "Requesting the reboot of {}",
        S::Down => "Waiting for {} to shut down",
        S::Back => "Waiting for {} to boot and become Ready",
        S::Verify => "Verifying that {} stays healthy",
        S::Uncordon => "Uncordoning {}",
        S::Settle => "Waiting for the cluster to settle",
        S::WorkloadRecovery => "Waiting for replacement pods to become Ready",
        S::Unlock => "Releasing the maintenance lock",
        S::Power => "Changing the power state of {}",
        S::Restore => "Reverting temporary changes",
        S::Clear => "Clearing the maintenance lock",
        S::Diagnose => "Diagnosing the PDB",
        S::Remedy => "Applying the remedy",
        S::Taint => "Tainting the remaining nodes",
        S::NodeRun => "Updating {}",
        S::Command => "Running the command for {}",
        S::Components => "Verifying the cluster's health",
        S::Untaint => "Removing the taints",
        S::RemoveMember => "Removing the etcd member of {}",
        S::DeleteNode => "Deleting node {}",
        S::Provision => "Provisioning a replacement for {}",
        S::Join => "Waiting for the replacement of {} to join",
        S::Versions => "Checking version compatibility",
        S::Fetch => "Downloading the new version",
        S::Kubeadm => "Running kubeadm upgrade on {}",
        S::Kubelet => "Upgrading the kubelet on {}",
        S::Before => "Running the pre-command",
        S::After => "Running the post-command",
        S::Health => "Waiting for the health checks before {}",
        S::HealthAfter => "Waiting for the health checks after {}",
        S::BeforeNode | S::AfterNode => "Running the hook for {}",
        S::Compact => "Compacting etcd's history",
        S::Defragment => "Defragmenting etcd on {}",
        S::Disarm => "Disarming the NOSPACE alarm",
        S::ByHand => "Waiting for a manual step",
        S::Inspect => "Running a check",
        S::Measure => "Evaluating the probes",
        S::Query => "Checking which hosts need a reboot",
        S::Select => "Selecting the nodes to reboot",
        S::QueryAfter => "Checking whether {} still needs a reboot",
    };
    template.replace("{}", step.node.as_ref().map_or("the nodes", NodeName::as_str))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::run::kinds::Kind;
    use crate::run::progress::sample;
    use StepKind as S;

    const REBOOT: [StepKind; 17] = [
        S::Preflight,
        S::Lock,
        S::Backup,
        S::Predict,
        S::Cordon,
        S::MoveLeader,
        S::Drain,
        S::Residual,
        S::Recheck,
        S::Reboot,
        S::Down,
        S::Back,
        S::Verify,
        S::Uncordon,
        S::Settle,
        S::WorkloadRecovery,
        S::Unlock,
    ];

    fn step(kind: StepKind, node: &str) -> StepView {
        StepView::new(Step::for_node(kind, &node.into(), "", ""), false)
    }

    /// Returns a reboot whose first `done` steps took `seconds` each.
    pub fn reboot(is_control_plane: bool, done: usize, seconds: u64) -> RunView {
        let mut steps: Vec<StepView> = REBOOT.iter().map(|kind| step(*kind, "cp-1")).collect();
        for view in &mut steps[..done] {
            view.state = StepState::Ended(Outcome::Done(String::new()), Duration::from_secs(seconds));
        }
        for index in [2, 5] {
            steps[index].step.not_applicable = (!is_control_plane).then(String::new);
        }
        sample(Kind::Reboot, steps)
    }

    fn outline(run: &RunView) -> String {
        let phases = run.phases(Stamp(0)).into_iter();
        phases.map(|view| format!("{} {:?}", view.title, view.span.steps)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn groups_reboot_steps_around_their_actions() {
        assert_eq!(
            outline(&reboot(true, 0, 0)),
            "Checks 0..2, Snapshot 2..3, Cordon 3..6, Drain 6..8, Reboot 8..13, Uncordon 13..17"
        );
        assert_eq!(
            outline(&reboot(false, 0, 0)),
            "Checks 0..4, Cordon 4..6, Drain 6..8, Reboot 8..13, Uncordon 13..17"
        );
    }

    #[test]
    fn names_the_node_of_a_repeated_action() {
        let steps = [(S::Lock, "a"), (S::Defragment, "a"), (S::Defragment, "b"), (S::Unlock, "a")];
        let run = sample(Kind::Defrag, steps.map(|(kind, node)| step(kind, node)).to_vec());
        assert_eq!(outline(&run), "Checks 0..1, Defragment a 1..2, Defragment b 2..4");
    }

    #[test]
    fn phase_state_follows_its_steps() {
        use PhaseState::{Done, Pending, Running, Stopped, Waiting};
        let states =
            |run: &RunView| run.phases(Stamp(9_000)).iter().map(|view| view.state).collect::<Vec<_>>();
        let mut run = reboot(true, 6, 2);
        run.state = RunState::Waiting;
        assert_eq!(states(&run), [Done, Done, Done, Waiting, Pending, Pending]);
        run.state = RunState::Running;
        run.steps[6].state = StepState::Running(Stamp(4_000));
        let seconds: Vec<u64> = run.phases(Stamp(9_000)).iter().map(|view| view.elapsed.as_secs()).collect();
        assert_eq!(seconds, [4, 2, 6, 5, 0, 0]);
        run.steps[6].state = StepState::Ended(Outcome::Aborted, Duration::ZERO);
        run.steps.push(StepView { is_undo: true, ..step(S::Uncordon, "cp-1") });
        assert_eq!(states(&run), [Done, Done, Done, Stopped, Pending, Pending, Running]);
    }
}

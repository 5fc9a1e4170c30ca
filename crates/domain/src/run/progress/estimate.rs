//! Typical step durations, learned from earlier runs or taken from defaults, and the time that a run has
//! left.

use super::{RunState, RunView, StepState, StepView};
use crate::base::time::{Stamp, format_duration};
use crate::run::kinds::Kind;
use crate::run::plan::StepKind;
use crate::run::roll::{NodeRunView, PauseRole, RollAction, RollView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The largest share of a step that counts as complete while it is still running.
const MAX_RUNNING_SHARE: f64 = 0.9;

/// The default duration of a node run that upgrades the node or runs a command.
const COMMAND_NODE_RUN: Duration = Duration::from_secs(150);

/// An expected duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    pub duration: Duration,
    /// Whether the duration comes from earlier runs rather than from defaults.
    pub is_measured: bool,
}

impl Estimate {
    /// Formats the duration without false precision: `3s`, `40s`, `4m`.
    pub fn rounded(self) -> String {
        let seconds = self.duration.as_secs().max(1);
        let unit = match seconds {
            ..20 => 1,
            20..100 => 5,
            _ => 60,
        };
        format_duration(Duration::from_secs((seconds + unit / 2) / unit * unit))
    }
}

/// The median duration of each kind of step in earlier runs, separately for control-plane nodes and workers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypicalDurations {
    control_plane: BTreeMap<StepKind, Duration>,
    worker: BTreeMap<StepKind, Duration>,
}

/// How far a run has come, weighting each step by its typical duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunEstimate {
    /// The completed share, from 0 to 100.
    pub percent: u8,
    /// The time left, without the time spent waiting for the user.
    pub remaining: Estimate,
}

impl TypicalDurations {
    /// Learns from the steps of `runs` that succeeded at the first attempt.
    pub fn learn<'r>(runs: impl IntoIterator<Item = &'r RunView>) -> Self {
        let mut samples: BTreeMap<(bool, StepKind), Vec<Duration>> = BTreeMap::new();
        // The nodes of a roll have runs of their own.
        for run in runs.into_iter().filter(|run| run.roll.is_none()) {
            let is_control_plane = run.is_on_control_plane();
            let mut add = |kind, took| samples.entry((is_control_plane, kind)).or_default().push(took);
            for view in run.steps.iter().filter(|view| view.state.is_done() && view.attempts <= 1) {
                add(view.step.kind, view.elapsed(run.started));
            }
            let is_plain_reboot =
                run.has_completed(StepKind::Reboot) && !run.has_completed(StepKind::Kubeadm);
            if is_plain_reboot && run.state == RunState::Done {
                add(StepKind::NodeRun, run.steps.iter().map(|view| view.elapsed(run.started)).sum());
            }
        }

        let mut typical = Self::default();
        for ((is_control_plane, kind), durations) in samples {
            let medians = if is_control_plane { &mut typical.control_plane } else { &mut typical.worker };
            medians.extend(median(durations).map(|duration| (kind, duration)));
        }
        typical
    }

    /// Returns how long a step of this kind typically takes. `NodeRun` stands for a whole reboot.
    pub fn of_step(&self, kind: StepKind, is_control_plane: bool) -> Estimate {
        let measured = if is_control_plane { &self.control_plane } else { &self.worker }.get(&kind).copied();
        Estimate {
            duration: measured.unwrap_or_else(|| default_duration(kind, is_control_plane)),
            is_measured: measured.is_some(),
        }
    }

    /// Returns how long steps of these kinds typically take together.
    pub fn of_steps(&self, kinds: impl IntoIterator<Item = StepKind>, is_control_plane: bool) -> Estimate {
        let mut sum = Sum::default();
        for kind in kinds {
            sum.add(self.of_step(kind, is_control_plane), 0.0);
        }
        sum.finish().remaining
    }

    /// Estimates the progress of `run` at `now`. During an abort, only the undo steps count.
    pub fn of_run(&self, run: &RunView, now: Stamp) -> RunEstimate {
        let is_undoing = run.steps.last().is_some_and(|view| view.is_undo);
        let is_control_plane = run.is_on_control_plane();
        let mut sum = Sum::default();
        for view in run.steps.iter().filter(|view| view.is_undo == is_undoing) {
            if view.step.kind != StepKind::NodeRun && view.step.not_applicable.is_none() {
                let typical = self.of_step(view.step.kind, is_control_plane);
                sum.add(typical, completed_share(view, typical.duration, now));
            }
        }

        if let Some(roll) = run.roll.as_deref()
            && !is_undoing
        {
            for role in [PauseRole::ControlPlane, PauseRole::Worker] {
                self.add_node_runs(&mut sum, run, roll, role, now);
            }
        }
        sum.finish()
    }

    /// Adds the roll's nodes of one role. Nodes that this roll has already completed are the best evidence.
    fn add_node_runs(&self, sum: &mut Sum, run: &RunView, roll: &RollView, role: PauseRole, now: Stamp) {
        let of_role = roll.node_runs.iter().filter(|node_run| node_run.group.role() == role);
        let finished = of_role.clone().filter(|node_run| node_run.ended.is_some());
        let served = median(finished.map(NodeRunView::pause_served).collect()).unwrap_or_default();
        let interval = roll.options.interval(role).saturating_sub(served);
        let steps: Vec<&StepView> = of_role.filter_map(|node_run| run.steps.get(node_run.step)).collect();
        let done = steps.iter().filter(|view| view.state.is_done()).map(|view| view.elapsed(now));
        let is_control_plane = role == PauseRole::ControlPlane;
        let default_of =
            |kind| Estimate { duration: default_duration(kind, is_control_plane), is_measured: false };
        let each = match (median(done.collect()), &roll.options.action) {
            (Some(duration), _) => Estimate { duration, is_measured: true },
            (None, RollAction::Reboot) => self.of_step(StepKind::NodeRun, is_control_plane),
            (None, RollAction::DrainOnly) => default_of(StepKind::Drain),
            (None, _) => Estimate { duration: COMMAND_NODE_RUN, is_measured: false },
        };

        let open = steps.iter().filter(|view| !matches!(view.state, StepState::Ended(..))).count();
        let limit = if is_control_plane { 1 } else { roll.options.max_unavailable.resolve(steps.len()) };
        let concurrency = u32::try_from(limit.min(open).max(1)).unwrap_or(u32::MAX);
        for view in steps {
            let pause = if view.state == StepState::Pending { interval } else { Duration::ZERO };
            let weight = Estimate { duration: (each.duration + pause) / concurrency, ..each };
            let has_ended = matches!(view.state, StepState::Ended(..));
            sum.add(weight, if has_ended { 1.0 } else { completed_share(view, each.duration, now) });
        }
    }
}

impl RunView {
    /// Returns whether the run services a control-plane or etcd node, which its plan shows by an etcd
    /// snapshot or, for a drain, by the lock.
    pub fn is_on_control_plane(&self) -> bool {
        let marker = if self.kind == Kind::Drain { StepKind::Lock } else { StepKind::Backup };
        self.steps.iter().any(|view| view.step.kind == marker && view.step.not_applicable.is_none())
    }
}

#[derive(Default)]
struct Sum {
    total: Duration,
    remaining: Duration,
    /// The part of `remaining` that is based on defaults.
    assumed: Duration,
}

impl Sum {
    fn add(&mut self, typical: Estimate, completed: f64) {
        let remaining = typical.duration.mul_f64(1.0 - completed);
        self.total += typical.duration;
        self.remaining += remaining;
        if !typical.is_measured {
            self.assumed += remaining;
        }
    }

    fn finish(self) -> RunEstimate {
        let left = (self.remaining.as_millis() * 100).div_ceil(self.total.as_millis().max(1));
        RunEstimate {
            percent: 100_u8.saturating_sub(u8::try_from(left).unwrap_or(100)),
            remaining: Estimate { duration: self.remaining, is_measured: self.assumed * 4 <= self.remaining },
        }
    }
}

/// Returns how much of a step is complete, by its own count of pods or bytes if it has one, and otherwise by
/// time.
fn completed_share(view: &StepView, typical: Duration, now: Stamp) -> f64 {
    let StepState::Running(since) = view.state else { return f64::from(view.state.is_done_or_skipped()) };
    let counts = view.progress.as_ref().and_then(|progress| progress.done.zip(progress.total));
    let share = match counts.filter(|(_, total)| *total > 0) {
        Some((done, total)) => {
            f64::from(u8::try_from(done.saturating_mul(100) / total).unwrap_or(100)) / 100.0
        }
        None => now.since(since).div_duration_f64(typical.max(Duration::from_secs(1))),
    };
    share.min(MAX_RUNNING_SHARE)
}

fn median(mut durations: Vec<Duration>) -> Option<Duration> {
    durations.sort_unstable();
    durations.get(durations.len() / 2).copied()
}

/// Returns a rough duration for a small cluster of virtual machines with the default timing settings.
fn default_duration(kind: StepKind, is_control_plane: bool) -> Duration {
    use StepKind as S;

    Duration::from_secs(match kind {
        S::Provision | S::ByHand => 300,
        S::Kubeadm if !is_control_plane => 15,
        S::Patch | S::Command | S::Join | S::Kubeadm | S::Fetch => 120,
        S::NodeRun if is_control_plane => 80,
        S::NodeRun => 70,
        S::Remedy => 60,
        S::Back if is_control_plane => 35,
        S::Verify | S::Defragment | S::Kubelet => 30,
        S::Drain | S::Preflight if is_control_plane => 5,
        S::Drain | S::Back | S::Power | S::Compact => 15,
        S::Down | S::Components | S::Versions | S::Before | S::After | S::Inspect => 5,
        S::Backup | S::WorkloadRecovery => 2,
        _ => 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::progress::phase::tests::reboot;

    #[test]
    fn learns_control_plane_and_worker_durations_separately() {
        let workers = TypicalDurations::learn(&[reboot(false, 17, 17)]);
        let seconds = |estimate: Estimate| (estimate.duration.as_secs(), estimate.is_measured);
        assert_eq!(seconds(workers.of_step(StepKind::Back, false)), (17, true));
        assert_eq!(seconds(workers.of_step(StepKind::Back, true)), (35, false));
        let runs = [reboot(false, 17, 17), reboot(true, 17, 39), reboot(true, 17, 5), reboot(true, 17, 90)];
        assert_eq!(seconds(TypicalDurations::learn(&runs).of_step(StepKind::Back, true)), (39, true));
    }

    #[test]
    fn overdue_step_still_has_time_left() {
        let typical = TypicalDurations::learn(&[reboot(true, 17, 10)]);
        let mut run = reboot(true, 11, 1);
        run.steps[11].state = StepState::Running(Stamp(0));
        let remaining = |now| typical.of_run(&run, Stamp(now)).remaining.duration.as_secs_f64().round();
        assert_eq!([0, 5_000, 600_000].map(remaining).map(|seconds| seconds.to_string()), ["60", "55", "51"]);
        assert!(!TypicalDurations::default().of_run(&run, Stamp(0)).remaining.is_measured);
    }
}

//! Follows the evicted pods that were to get capacity first, until their replacements have a node.

use super::memory::{Memory, Release};
use super::pacing::UNSCHEDULABLE_TIMEOUT;
use super::view::DrainView;
use crate::cluster::autoscaler::NodeWaitState;
use crate::cluster::workload::apps::Application;
use crate::forecast::last_pod::{Harm, HarmKind};
use crate::forecast::wave::Wave;
use std::time::Duration;

/// How long after a pod has left its replacement is known to exist.
pub const SETTLING_TIME: Duration = Duration::from_secs(5);

/// The replacement of one application's pod.
#[derive(Debug, Clone)]
pub(super) struct AwaitedReplacement {
    wave: Wave,
    /// Whether the pod was the last, so that its application is down.
    is_down: bool,
    /// The last time at which something was happening for it.
    active_at: Duration,
    state: State,
}

#[derive(Debug, Clone)]
enum State {
    /// The scheduler has not decided.
    Queued,
    Unschedulable,
    /// No node is going to take it.
    Homeless(Harm),
}

/// Starts to follow the released pods that have been evicted, and forgets the replacements that have a node.
pub(super) fn follow(view: &DrainView<'_>, memory: &mut Memory) {
    for (app, state) in &mut memory.apps {
        if let Some(Release { pod, wave, is_last }) = state.released.take()
            && view.evicted.contains(&pod)
        {
            memory.evicted_first.insert(pod);
            state.replacement = Some(AwaitedReplacement::new(wave, is_last, view.elapsed));
        }
        state.replacement.take_if(|replacement| !replacement.update(app, view));
    }
}

impl AwaitedReplacement {
    pub(super) fn new(wave: Wave, is_down: bool, now: Duration) -> Self {
        Self { wave, is_down, active_at: now, state: State::Queued }
    }

    /// Returns whether the replacement of a pod of `wave` could still take its capacity.
    pub(super) fn is_queued_before(&self, wave: Wave) -> bool {
        matches!(self.state, State::Queued) && self.wave <= wave
    }

    /// Returns whether its application is down, and it may still get a node.
    pub(super) fn awaits_place(&self) -> bool {
        self.is_down && !matches!(self.state, State::Homeless(_))
    }

    /// Returns whether its application is down, and the scheduler has found no node for it.
    pub(super) fn lacks_place(&self) -> bool {
        self.is_down && !matches!(self.state, State::Queued)
    }

    pub(super) fn harm(&self) -> Option<&Harm> {
        match &self.state {
            State::Homeless(harm) => Some(harm),
            State::Queued | State::Unschedulable => None,
        }
    }

    /// Returns whether the replacement is still awaited.
    fn update(&mut self, app: &Application, view: &DrainView<'_>) -> bool {
        let Some(replicas) = view.replicas(app) else { return true };
        // After a resume, the last pod may turn out not to have left.
        if replicas.placed > 0 || (self.is_down && replicas.ready > 0) {
            return false;
        }

        let has_open_wait = replicas.node_wait.as_ref().is_some_and(NodeWaitState::is_open);
        if replicas.is_stopping || has_open_wait {
            self.active_at = view.elapsed;
        }
        let idle_for = view.elapsed.saturating_sub(self.active_at);
        if !replicas.is_unschedulable() {
            // A replacement that is never created has a cause that the drain's result reports.
            self.state = State::Queued;
            return idle_for < SETTLING_TIME;
        }

        let denial = replicas.node_wait.as_ref().and_then(NodeWaitState::denial);
        self.state = if idle_for < UNSCHEDULABLE_TIMEOUT {
            State::Unschedulable
        } else {
            State::Homeless(Harm {
                app: app.clone(),
                effect: "is down".to_owned(),
                cause: replicas.describe_lack(),
                advice: denial.map_or("add a node, or free capacity", |denial| &denial.advice).to_owned(),
                kind: HarmKind::LackOfRoom,
                pod: None,
            })
        };
        self.is_down
    }
}

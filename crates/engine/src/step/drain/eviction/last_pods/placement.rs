//! Follows the evicted pods that were to get capacity first, until their replacements have a node.

use super::outlook::SETTLING_TIME;
use super::{Sight, UNSCHEDULABLE_TIMEOUT};
use pitstop_domain::cluster::autoscaler::NodeWaitState;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::last_pod::Harm;
use pitstop_domain::forecast::wave::Wave;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The replacement of one application's pod.
struct Awaited {
    wave: Wave,
    /// Whether the pod was the last, so that its application is down.
    is_down: bool,
    /// The last time at which something was happening for it.
    active_at: Instant,
    state: State,
}

enum State {
    /// The scheduler has not decided.
    Queued,
    Unschedulable,
    /// No node is going to take it.
    Homeless(Harm),
}

#[derive(Default)]
pub(super) struct Placements(BTreeMap<Application, Awaited>);

impl Placements {
    pub(super) fn add(&mut self, app: Application, wave: Wave, is_down: bool, now: Instant) {
        self.0.insert(app, Awaited { wave, is_down, active_at: now, state: State::Queued });
    }

    pub(super) fn apps(&self) -> impl Iterator<Item = &Application> {
        self.0.keys()
    }

    pub(super) fn update(&mut self, sight: &Sight<'_>) {
        self.0.retain(|app, awaited| awaited.update(app, sight));
    }

    /// Returns an application of `wave` or an earlier one whose capacity another replacement could still take.
    pub(super) fn find_queued(&self, wave: Wave) -> Option<&Application> {
        let mut queued = self.0.iter().filter(|(_, it)| matches!(it.state, State::Queued) && it.wave <= wave);
        queued.next().map(|(app, _)| app)
    }

    /// Returns whether an application is down, and its replacement may still get a node.
    pub(super) fn is_waiting(&self) -> bool {
        self.0.values().any(|it| it.is_down && !matches!(it.state, State::Homeless(_)))
    }

    /// Returns an application that is down, and whose replacement has found no node.
    pub(super) fn find_down(&self) -> Option<&Application> {
        self.0.iter().find(|(_, it)| it.is_down && !matches!(it.state, State::Queued)).map(|(app, _)| app)
    }

    /// Returns the applications that stay down.
    pub(super) fn homeless(&self) -> impl Iterator<Item = &Harm> {
        self.0.values().filter_map(|awaited| match &awaited.state {
            State::Homeless(harm) => Some(harm),
            State::Queued | State::Unschedulable => None,
        })
    }
}

impl Awaited {
    /// Returns whether the replacement is still awaited.
    fn update(&mut self, app: &Application, sight: &Sight<'_>) -> bool {
        let Some(replicas) = sight.count(app) else { return true };
        // After a resume, the last pod may turn out not to have left.
        if replicas.placed > 0 || (self.is_down && replicas.ready > 0) {
            return false;
        }

        let has_open_wait = replicas.node_wait.as_ref().is_some_and(NodeWaitState::is_open);
        if replicas.is_stopping || has_open_wait {
            self.active_at = sight.now;
        }
        let idle_for = sight.now.saturating_duration_since(self.active_at);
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
            })
        };
        self.is_down
    }
}

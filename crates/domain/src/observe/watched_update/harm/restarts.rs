//! Counts the crashes of the pods that the update has moved or restarted.
//!
//! A pod that crashes every few minutes is Ready most of the time, so only its restarts show the fault.

use super::baseline::Baseline;
use super::blame::UpdateWork;
use crate::base::ids::{NodeName, Text};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::Application;
use crate::health::closing::Origins;
use crate::health::record::{Trend, WorkloadHealth};
use crate::observe::impact::{ImpactTracker, Maintenance, UnstableApp, pods_of};
use crate::observe::timing::{BLIP, NODE_PHASE};
use std::collections::BTreeMap;

/// A pod that has failed after it had settled.
#[derive(Debug, Clone)]
struct Suspect {
    /// Its restarts before that, which its start or a reboot explains.
    explained: u32,
    /// The node whose maintenance has touched it, or `None` if that was not observed.
    origin: Option<NodeName>,
    /// When it restarted, if it has done so only once and its workload did not before.
    first_restart: Option<Stamp>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RestartCounter {
    /// By UID.
    suspects: BTreeMap<Text, Suspect>,
}

/// What one observation works on.
pub(super) struct Round<'a> {
    pub work: &'a UpdateWork<'a>,
    pub tracker: &'a ImpactTracker,
    pub baseline: &'a mut Baseline,
    pub unstable: &'a mut Vec<UnstableApp>,
    pub now: Stamp,
}

impl RestartCounter {
    pub fn observe(&mut self, earlier: &Table<PodRow>, pods: &Table<PodRow>, round: &mut Round<'_>) {
        for change in pods.changes_since(earlier) {
            match change {
                (Some(old), Some(new)) if new.is_active() && round.work.update.is_rolling() => {
                    self.follow(old, new, round);
                }
                (Some(old), _) => drop(self.suspects.remove(&old.key.uid)),
                (None, _) => {}
            }

            if let (Some(old), None) = change {
                let origins = &round.baseline.origins;
                round.unstable.retain(|it| !is_replaced_by_release(&it.app, old, pods, origins));
            }
        }
    }

    /// Returns whether a pod has just crashed for the first time, so that a second crash may follow.
    pub fn is_settling(&self, ended: Stamp, now: Stamp) -> bool {
        let mut restarts = self.suspects.values().filter_map(|suspect| suspect.first_restart);
        now.since(ended) < NODE_PHASE && restarts.any(|at| now.since(at) < NODE_PHASE)
    }

    fn follow(&mut self, old: &PodRow, new: &PodRow, round: &mut Round<'_>) {
        let has_restarted = new.restarts > old.restarts;
        if !has_restarted && (new.has_ready_condition || !old.has_ready_condition) {
            return;
        }
        let Some(app) = Application::from_pod(new) else { return };

        // A reboot restarts every container.
        if !round.work.is_node_steady(new, round.now) {
            self.suspects.remove(&new.key.uid);
            return;
        }

        let origin = origin_of(new, round);
        if origin.is_none() && !round.work.may_have_moved(new) {
            if has_restarted {
                round.baseline.note_restarts(&app, new.restarts);
            }
            return;
        }

        // A pod may crash at its start until its dependencies are back.
        let had_settled =
            old.has_ready_condition && old.ready_changed.is_none_or(|at| round.now.since(at) >= BLIP);
        if had_settled {
            let suspect = Suspect { explained: old.restarts, origin, first_restart: None };
            self.suspects.entry(new.key.uid.clone()).or_insert(suspect);
        }
        if has_restarted && let Some(suspect) = self.suspects.get_mut(&new.key.uid) {
            judge(suspect, app, new, round);
        }
    }
}

fn origin_of(pod: &PodRow, round: &Round<'_>) -> Option<NodeName> {
    if !pod.is_daemon() {
        return round.tracker.origin_of(pod).cloned();
    }

    let node = pod.node.as_ref()?;
    let is_linked = round.work.returned_at(node).is_some() && !round.baseline.origins.is_release(pod);
    is_linked.then(|| node.clone())
}

fn judge(suspect: &mut Suspect, app: Application, pod: &PodRow, round: &mut Round<'_>) {
    let Some(&before) = round.baseline.get(&app) else { return };
    let restarts = pod.restarts.saturating_sub(suspect.explained);
    // Only the restarts are compared here.
    let is_unstable_with = |restarts| {
        let health = WorkloadHealth { restarts: Some(restarts), ..before };
        matches!(round.baseline.trend_of(&app, health), Trend::Unstable(_))
    };

    if !is_unstable_with(restarts) {
        suspect.first_restart = is_unstable_with(restarts + 1).then_some(round.now);
        return;
    }

    suspect.first_restart = None;
    let found = UnstableApp {
        node: suspect.origin.clone(),
        pod: pod.key.clone(),
        restarts,
        why: pod.last_termination.clone(),
        app,
    };
    match round.unstable.iter_mut().find(|known| known.app == found.app) {
        Some(known) if (known.node.is_some(), known.restarts) <= (found.node.is_some(), restarts) => {
            *known = found;
        }
        Some(_) => {}
        None => round.unstable.push(found),
    }
}

/// Returns whether `removed` was the last pod of `app` from before a release.
fn is_replaced_by_release(
    app: &Application,
    removed: &PodRow,
    pods: &Table<PodRow>,
    origins: &Origins,
) -> bool {
    if Application::from_pod(removed).as_ref() != Some(app) {
        return false;
    }
    let remaining = pods_of(removed, pods);
    !remaining.is_empty() && remaining.iter().all(|pod| origins.is_release(pod))
}

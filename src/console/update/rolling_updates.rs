//! Re-evaluates the rolling update when the cluster changes, and announces, logs and persists it.

use super::feeds::say;
use crate::console::model::{Model, Pane};
use crate::console::msg::Effect;
use crate::console::rolling_update::RollAnnounced;
use crate::domain::actor::Actor;
use crate::domain::feed::{KeptTable, Observation};
use crate::domain::log::Level;
use crate::domain::notice::{Cause, Notice};
use crate::domain::report::Report;
use crate::domain::rolling_update::{Event, RollEnd, RollStage, RollingUpdate};
use crate::domain::secret::scrub;
use crate::domain::text::clean;
use std::time::Duration;

/// The minimum time between writes of the rolling update to disk.
const KEEP: Duration = Duration::from_secs(2);

/// How often to re-evaluate a cluster in which nothing changes.
const REST: Duration = Duration::from_mins(2);

/// Returns `true` if the observation must be evaluated right away. Pod and PDB changes can wait for the next tick
/// unless a node is being updated.
pub(super) fn is_news(model: &Model, seen: &Observation) -> bool {
    match seen {
        Observation::Nodes(_) | Observation::Lock(_) => true,
        Observation::Pods(_) | Observation::Budgets(_) => {
            let rolling_update = &model.watch.rolling_update;
            rolling_update.stage != RollStage::Idle && !rolling_update.at_work().is_empty()
        }
        _ => false,
    }
}

/// Returns `true` if the next tick must evaluate the observation. While idle, only nodes and the lock can start a
/// rolling update.
pub(super) fn may_matter(model: &Model, seen: &Observation) -> bool {
    match seen {
        Observation::Nodes(_) | Observation::Lock(_) => true,
        Observation::Pods(_) | Observation::Budgets(_) => model.watch.rolling_update.stage != RollStage::Idle,
        _ => false,
    }
}

/// Refreshes the rolling update, unless it is idle, nothing has changed and the last refresh was recent.
pub(super) fn look_again(model: &mut Model) -> Vec<Effect> {
    let watch = &model.watch;
    let rests =
        watch.rolling_update.stage == RollStage::Idle && !watch.is_news && model.known.cluster.is_live();
    if rests && model.now.since(watch.looked) < REST { Vec::new() } else { look(model) }
}

/// Updates the rolling update from the cached cluster state, then logs and announces any changes.
pub(super) fn look(model: &mut Model) -> Vec<Effect> {
    if !model.known.cluster.has(KeptTable::Nodes) {
        return Vec::new();
    }
    (model.watch.looked, model.watch.is_news) = (model.now, false);
    let mut rolling_update = std::mem::take(&mut model.watch.rolling_update);
    if let Some(earlier) = model.watch.earlier.take()
        && earlier.is_of(&model.known.cluster.nodes)
    {
        model.watch.logged = earlier.timeline.end();
        model.watch.kept = (earlier.timeline.end(), model.now);
        rolling_update.adopt(*earlier);
    }
    let before = rolling_update.began();
    rolling_update.observe(model.now, &model.known.cluster);
    if rolling_update.began() != before {
        (model.watch.logged, model.watch.kept) = (0, (0, model.watch.kept.1));
    }
    model.watch.rolling_update = rolling_update;
    log(model);
    announce(model)
}

/// Stores the tools that are working on the cluster, and refreshes if they changed.
pub(super) fn actors(model: &mut Model, actors: Vec<Actor>, report: Option<Report>) -> Vec<Effect> {
    model.watch.trouble = report;
    if actors == model.known.cluster.actors {
        return Vec::new();
    }
    model.known.cluster.actors = actors;
    look(model)
}

/// Handles a rolling update saved by an earlier process. It is only adopted if it matches the current nodes.
pub(super) fn recalled(model: &mut Model, context: &str, earlier: Box<RollingUpdate>) -> Vec<Effect> {
    if context != model.setup.policy.context {
        return Vec::new();
    }
    let is_newer = model.watch.rolling_update.began().is_none_or(|began| earlier.began() < Some(began));
    if is_newer {
        model.watch.earlier = Some(earlier);
    }
    look(model)
}

/// Logs the new timeline entries that the log does not already cover.
fn log(model: &mut Model) {
    if !model.watch.rolling_update.is_roll() {
        return;
    }
    let end = model.watch.rolling_update.timeline.end();
    let lines: Vec<_> = model.watch.rolling_update.timeline.since(model.watch.logged).cloned().collect();
    model.watch.logged = end;
    for line in lines {
        let level = match line.event {
            Event::Blocked | Event::Stuck | Event::Failed | Event::Unwatched => Level::Warn,
            Event::Began
            | Event::Target
            | Event::Driver
            | Event::Unblocked
            | Event::Moving
            | Event::Ended => Level::Info,
            _ => continue,
        };
        let text = match line.event {
            Event::Ended => format!("the roll is over: {}", line.text),
            _ => line.text,
        };
        say(model, level, line.node, text);
    }
}

/// Announces once each that a rolling update was detected, is stuck or has ended.
fn announce(model: &mut Model) -> Vec<Effect> {
    let due = model.watch.due(model.now);
    let before = std::mem::replace(&mut model.watch.announced, due);
    if due == before {
        return Vec::new();
    }
    let is_back = before == RollAnnounced::Stuck && due == RollAnnounced::Found;
    // Do not announce a rolling update that ended before this process started.
    let is_old = before == RollAnnounced::Nothing && due == RollAnnounced::Ended;
    // If this console ran the roll, the run reports its own end.
    let is_own = due == RollAnnounced::Ended && model.runs.iter().any(|run| run.roll.is_some());
    let is_news = due != RollAnnounced::Nothing && !is_back && !is_old && !is_own;
    model.watch.is_called = due == RollAnnounced::Stuck || is_news && model.focus != Pane::RollingUpdate;
    let cause = match (due, model.watch.rolling_update.stage) {
        (RollAnnounced::Stuck, _) => Cause::NeedsYou,
        (RollAnnounced::Ended, RollStage::Ended { how: RollEnd::Complete, .. }) if !is_old => Cause::Ended,
        (RollAnnounced::Ended, _) if !is_old => Cause::Failed,
        _ => return Vec::new(),
    };
    // An active run of this console sends its own notifications.
    if model.live_runs().next().is_some() || !model.setup.tells.contains(&cause) {
        return Vec::new();
    }
    let called = std::mem::replace(&mut model.watch.is_called, true);
    let words = model.watch.announced(model.now).unwrap_or_default();
    model.watch.is_called = called;
    let text = scrub(&clean(&format!("{}: {words}", model.setup.policy.context)));
    vec![Effect::Tell(Notice { cause, text })]
}

/// Persists the rolling update if its timeline has grown, at most once per `SAVE_INTERVAL`.
pub(super) fn keep(model: &mut Model) -> Vec<Effect> {
    let end = model.watch.rolling_update.timeline.end();
    let (kept, at) = model.watch.kept;
    let is_due = end != kept && model.now.since(at) >= KEEP && model.watch.rolling_update.began().is_some();
    if !is_due {
        return Vec::new();
    }
    model.watch.kept = (end, model.now);
    vec![Effect::KeepRollingUpdate]
}

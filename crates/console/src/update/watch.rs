//! Re-evaluates the rolling update when the cluster changes, and announces, logs and persists it.

use super::feeds::push_log;
use super::msg::Effect;
use crate::model::watch::Announcement;
use crate::model::{Model, Pane};
use pitstop_domain::base::secret::clean;
use pitstop_domain::cluster::detail::NodeDetails;
use pitstop_domain::health::checklist::ComponentSpec;
use pitstop_domain::health::closing::Survey;
use pitstop_domain::observe::impact::AppReading;
use pitstop_domain::observe::watched_update::TimelineEvent;
use pitstop_domain::observe::watched_update::assistance::{AttemptState, ErrandNews};
use pitstop_domain::run::notice::Cause;
use pitstop_domain::{
    Actor, Failure, Level, Notice, Observation, TableKind, UpdateEnd, UpdateStage, WatchedUpdate,
};

/// Evaluates the deferred changes if applying the observation would erase one of them.
pub(super) fn refresh_before(model: &mut Model, observation: &Observation) -> Vec<Effect> {
    let is_needed = model.watch.update.batching(&model.known.cluster).would_miss_change(observation);
    if is_needed { refresh(model) } else { Vec::new() }
}

/// Returns `true` if the observation must be evaluated right away. Changes of a large cluster wait for the
/// next tick, and so do pod and PDB changes unless a node is being updated.
pub(super) fn needs_immediate_refresh(model: &Model, observation: &Observation) -> bool {
    match observation {
        _ if model.watch.update.batching(&model.known.cluster).can_defer(observation) => false,
        Observation::Nodes(_) | Observation::Lock(_) => !model.known.cluster.is_heartbeat(observation),
        Observation::Pods(_) | Observation::Budgets(_) => {
            let rolling_update = &model.watch.update;
            rolling_update.stage != UpdateStage::Idle && !rolling_update.active_nodes().is_empty()
        }
        _ => false,
    }
}

/// Returns `true` if the next tick must evaluate the observation. While idle, only nodes and the lock can
/// start a rolling update.
pub(super) fn needs_refresh_on_tick(model: &Model, observation: &Observation) -> bool {
    match observation {
        Observation::Nodes(_) | Observation::Lock(_) => !model.known.cluster.is_heartbeat(observation),
        Observation::Pods(_) | Observation::Budgets(_) => model.watch.update.stage != UpdateStage::Idle,
        _ => false,
    }
}

/// Refreshes the rolling update, unless the last refresh was recent and the cluster is either idle or large.
pub(super) fn refresh_if_due(model: &mut Model) -> Vec<Effect> {
    if model.watch.is_evaluation_due(&model.known.cluster, model.now) { refresh(model) } else { Vec::new() }
}

/// Updates the rolling update from the cached cluster state, then logs and announces any changes.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    if !model.known.cluster.was_listed(TableKind::Nodes) {
        return Vec::new();
    }
    model.watch.evaluate(&model.known.cluster, model.now);
    log_timeline(model);
    let mut effects = announce(model);
    if !model.is_quitting {
        let errands = model.watch.update.take_due_errands(model.now, &model.known.cluster);
        effects.extend(errands.into_iter().map(|errand| Effect::Errand(Box::new(errand))));
    }
    effects
}

pub(super) fn handle_errand_news(model: &mut Model, context: &str, news: ErrandNews) -> Vec<Effect> {
    // The user must learn of this even after a switch to another context.
    if let ErrandNews::Attempt { state: AttemptState::Failed { unrestored, .. }, .. } = &news {
        for edit in unrestored {
            let text = format!("not restored in {context}: {edit}");
            push_log(model, Level::Error, None, text.clone());
            super::flash(model, Level::Error, text);
        }
    }
    if context != model.setup.policy.context {
        return Vec::new();
    }
    model.watch.update.apply_errand_news(news, model.now);
    refresh(model)
}

/// Stores the tools that are working on the cluster, and refreshes if they changed.
pub(super) fn handle_actors(model: &mut Model, actors: Vec<Actor>, failure: Option<Failure>) -> Vec<Effect> {
    model.watch.error = failure;
    if actors == model.known.cluster.actors {
        return Vec::new();
    }
    model.known.cluster.actors = actors;
    refresh(model)
}

pub(super) fn handle_components(model: &mut Model, specs: Vec<ComponentSpec>) -> Vec<Effect> {
    *model.watch.update.components = specs;
    Vec::new()
}

/// Handles a rolling update saved by an earlier process. It is only adopted if it matches the current nodes.
pub(super) fn handle_loaded(model: &mut Model, context: &str, saved: Box<WatchedUpdate>) -> Vec<Effect> {
    if context != model.setup.policy.context {
        return Vec::new();
    }
    let is_newer = model.watch.update.began().is_none_or(|began| saved.began() < Some(began));
    if is_newer {
        model.watch.to_restore = Some(saved);
    }
    refresh(model)
}

/// Logs the new timeline entries that the log does not already cover.
fn log_timeline(model: &mut Model) {
    if !model.watch.update.is_recognized() {
        return;
    }

    let end = model.watch.update.timeline.next_index();
    let lines: Vec<_> = model.watch.update.timeline.since(model.watch.logged_entries).cloned().collect();
    model.watch.logged_entries = end;

    for line in lines {
        let level = match line.event {
            TimelineEvent::Blocked
            | TimelineEvent::WillBlock
            | TimelineEvent::WillStrand
            | TimelineEvent::AppDown
            | TimelineEvent::AppDegraded
            | TimelineEvent::AppUnstable
            | TimelineEvent::ForcedDeletion
            | TimelineEvent::PodLost
            | TimelineEvent::JobFailed
            | TimelineEvent::Stuck
            | TimelineEvent::RemedyFailed
            | TimelineEvent::RemedyDeclined
            | TimelineEvent::Failed
            | TimelineEvent::Unwatched => Level::Warn,
            TimelineEvent::Began
            | TimelineEvent::Target
            | TimelineEvent::Driver
            | TimelineEvent::Unblocked
            | TimelineEvent::RemedyStarted
            | TimelineEvent::RemedyCompleted
            | TimelineEvent::WillInterrupt
            | TimelineEvent::WillNotBlock
            | TimelineEvent::AppRecovered
            | TimelineEvent::AppUnrelated
            | TimelineEvent::Evidence
            | TimelineEvent::Moving
            | TimelineEvent::Ended => Level::Info,
            _ => continue,
        };

        let text = match line.event {
            TimelineEvent::Ended => format!("rolling update ended: {}", line.text),
            _ => line.text,
        };
        push_log(model, level, line.node, text);
    }
}

/// Announces once each that a rolling update was detected, will block, is stuck or has ended.
fn announce(model: &mut Model) -> Vec<Effect> {
    let due = model.watch.due_announcement(model.now);
    let before = std::mem::replace(&mut model.watch.announced, due);
    if due == before {
        return Vec::new();
    }

    let has_resumed =
        matches!(before, Announcement::Stuck | Announcement::WillBlock) && due == Announcement::Found;
    // Do not announce a rolling update that ended before this process started.
    let ended_before_start = before == Announcement::Nothing && due == Announcement::Ended;
    // If this console ran the roll, the run reports its own end.
    let is_own = due == Announcement::Ended && model.runs.iter().any(|run| run.roll.is_some());
    let is_noteworthy = due != Announcement::Nothing && !has_resumed && !ended_before_start && !is_own;
    model.watch.shows_banner =
        due == Announcement::Stuck || is_noteworthy && model.focus != Pane::WatchedUpdate;

    let cause = match (due, model.watch.update.stage) {
        (Announcement::Stuck, _) => Cause::NeedsYou,
        (Announcement::Ended, UpdateStage::Ended { how: UpdateEnd::Complete, .. }) if !ended_before_start => {
            Cause::Ended
        }
        (Announcement::Ended, _) if !ended_before_start => Cause::Failed,
        _ => return Vec::new(),
    };

    // An active run of this console sends its own notifications.
    if model.live_runs().next().is_some() || !model.setup.notify_on.contains(&cause) {
        return Vec::new();
    }

    let message = model.watch.headline(model.now).unwrap_or_default();
    let text = clean(&format!("{}: {message}", model.setup.policy.context));
    vec![Effect::Notify(Notice { cause, text })]
}

/// Persists the rolling update if its timeline has grown.
pub(super) fn save_if_due(model: &mut Model) -> Vec<Effect> {
    if !model.watch.is_save_due(model.now) {
        return Vec::new();
    }
    model.watch.mark_saved(model.now);
    vec![Effect::SaveUpdate]
}

/// Requests what the records of impact need to know about their applications.
pub(super) fn read_apps_if_due(model: &mut Model) -> Option<Effect> {
    model.watch.update.remember_pods(model.now, &model.known.cluster);

    let mut queries = model.watch.update.take_queries(model.now);
    for tracker in model.evicted_pods.values_mut().filter_map(|pods| pods.tracker()) {
        queries.extend(tracker.take_queries(model.now));
    }
    (!queries.is_empty()).then_some(Effect::ReadApps(queries))
}

pub(super) fn handle_app_reading(model: &mut Model, reading: &AppReading) -> Vec<Effect> {
    model.watch.update.apply_reading(reading);
    for tracker in model.evicted_pods.values_mut().filter_map(|pods| pods.tracker()) {
        tracker.apply_reading(reading);
    }
    Vec::new()
}

pub(super) fn handle_node_details(model: &mut Model, details: &NodeDetails) -> Vec<Effect> {
    model.watch.update.apply_node_details(details, &model.known.cluster);
    Vec::new()
}

pub(super) fn handle_survey(model: &mut Model, survey: Survey) -> Vec<Effect> {
    model.watch.update.apply_survey(survey, &model.known.cluster);
    Vec::new()
}

/// Keeps the inspection of the next nodes' pods current while an update lasts.
pub(super) fn inspect_if_due(model: &mut Model) -> Option<Effect> {
    let update = &mut model.watch.update;
    if !update.is_rolling() {
        model.known.cluster.inspection = pitstop_domain::Shared::default();
    }
    update.take_due_inspection(model.now, &model.known.cluster).map(Effect::InspectAhead)
}

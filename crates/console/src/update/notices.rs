//! Decides when to send notifications about runs.
//!
//! A run that stops on its own, fails or ends is reported immediately. In a run that is confirmed step by step, a
//! waiting step is reported only after the user has been idle for a while.

use super::msg::Effect;
use crate::model::{Model, PendingNotification};
use crate::status::outcome::summarize_run;
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::run::notice::{Cause, for_change, is_urgent, situation};
use pitstop_domain::{Notice, OpId, RunChange, RunEvent, RunState};
use std::time::Duration;

const BLOCKED_NOTICE_DELAY: Duration = Duration::from_secs(3);

/// Returns the effect that sends `notice`. The runner of an attached run posts to the webhook itself.
fn deliver(model: &Model, op: OpId, notice: Notice) -> Effect {
    if model.attached.values().any(|attached| *attached == op) {
        Effect::NotifyTerminal(notice)
    } else {
        Effect::Notify(notice)
    }
}

/// Sends or defers the notification for an event that has already been applied to the model.
pub(super) fn handle_event(model: &mut Model, event: &RunEvent) -> Vec<Effect> {
    if matches!(
        event.change,
        RunChange::State { .. } | RunChange::StepStarted { .. } | RunChange::Finished { .. }
    ) {
        model.pending_notifications.remove(&event.op);
    }
    let Some(run) = model.run(event.op) else { return Vec::new() };
    let context = &model.setup.policy.context;
    let Some(mut notice) = for_change(run, context, &event.change) else { return Vec::new() };
    if matches!(event.change, RunChange::Finished { state: RunState::Done, .. }) {
        let text = format!(
            "{context}: {}: {} (run {})",
            situation(run),
            summarize_run(model, run).summary(),
            run.id
        );
        notice.text = redact(&sanitize(&text));
    }
    if !model.setup.notify_on.contains(&notice.cause) {
        return Vec::new();
    }
    if is_urgent(&notice, run) || model.setup.notify_after.is_zero() {
        return vec![deliver(model, event.op, notice)];
    }
    model
        .pending_notifications
        .insert(event.op, PendingNotification { since: model.now.max(event.at), notice });
    Vec::new()
}

/// Sends the notification for an event of a run in another context. It is never deferred, because the run is not on
/// screen.
pub(super) fn handle_background_event(model: &Model, event: &RunEvent) -> Vec<Effect> {
    let background = model.background_runs.iter().find(|background| background.run.op == event.op);
    let notice =
        background.and_then(|background| for_change(&background.run, &background.context, &event.change));
    notice
        .filter(|notice| model.setup.notify_on.contains(&notice.cause))
        .map(Effect::Notify)
        .into_iter()
        .collect()
}

/// Sends the deferred notifications whose delay has passed.
pub(super) fn send_due(model: &mut Model) -> Vec<Effect> {
    let (now, delay) = (model.now, model.setup.notify_after);
    let is_due = |pending: &PendingNotification| now.since(pending.since) >= delay;
    let due: Vec<_> = model
        .pending_notifications
        .iter()
        .filter(|(_, pending)| is_due(pending))
        .map(|(op, _)| *op)
        .collect();
    let mut effects = Vec::new();
    for op in due {
        if let Some(pending) = model.pending_notifications.remove(&op) {
            effects.push(deliver(model, op, pending.notice));
        }
    }
    effects
}

/// Sends one notification for each run that has been blocked for a few seconds and needs the user to intervene.
pub(super) fn notify_blocked(model: &mut Model) -> Vec<Effect> {
    let (now, is_enabled) = (model.now, model.setup.notify_on.contains(&Cause::NeedsYou));
    let context = model.setup.policy.context.clone();
    let mut notices = Vec::new();
    let Model { runs, stalled_drains, .. } = model;
    for (op, stalled) in stalled_drains
        .iter_mut()
        .filter(|(_, stalled)| !stalled.is_reported && now.since(stalled.since) >= BLOCKED_NOTICE_DELAY)
    {
        stalled.is_reported = true;
        let Some(run) = runs.iter().find(|run| run.op == *op).filter(|_| is_enabled) else { continue };
        let text = format!("{context}: {}: {} (run {})", situation(run), stalled.describe(), run.id);
        notices.push((*op, Notice { cause: Cause::NeedsYou, text: redact(&sanitize(&text)) }));
    }
    notices.into_iter().map(|(op, notice)| deliver(model, op, notice)).collect()
}

/// Restarts the delay of every deferred notification, because the user is present.
pub(super) fn reset_idle_timers(model: &mut Model) {
    let now = model.now;
    model.pending_notifications.values_mut().for_each(|pending| pending.since = now);
}

//! Delivers the alerts and the results of runs, including those in other contexts.

use super::msg::Effect;
use crate::model::{Model, PendingNotification};
use crate::status::outcome::summarize_run;
use pitstop_domain::run::attention::{Alert, Urgency};
use pitstop_domain::run::notice::{for_result, situation};
use pitstop_domain::{Attendance, Notice, OpId, RunEvent, RunState};
use std::time::Duration;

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
    let op = event.op;
    let background = model.background_runs.iter().find(|background| background.run.op == op);
    let (run, context, idle) = match (background, model.runs.iter().find(|run| run.op == op)) {
        // No prompt of a run in another context is on screen.
        (Some(background), _) => (&background.run, &background.context, Duration::ZERO),
        (None, Some(run)) => (run, &model.setup.policy.context, model.setup.notify_after),
        (None, None) => return Vec::new(),
    };

    let mut due = Vec::new();
    for alert in model.attention.entry(op).or_default().apply(run, event) {
        let Alert::Raise { cause, urgency, text } = alert else {
            model.pending_notifications.remove(&op);
            continue;
        };

        let notice = Notice::about(run, context, cause, &text);
        match urgency.delay(Attendance::User, idle).filter(|_| model.setup.notify_on.contains(&cause)) {
            Some(Duration::ZERO) => due.push(notice),
            Some(delay) => {
                let delay = (urgency != Urgency::Prompt).then_some(delay);
                model
                    .pending_notifications
                    .insert(op, PendingNotification { since: model.now.max(event.at), notice, delay });
            }
            None => {}
        }
    }

    let result =
        for_result(run, context, &event.change).filter(|it| model.setup.notify_on.contains(&it.cause));
    if let Some(mut notice) = result {
        if run.state == RunState::Done && background.is_none() {
            let text = format!("{}: {}", situation(run), summarize_run(model, run).summary());
            notice = Notice::about(run, context, notice.cause, &text);
        }
        due.push(notice);
    }
    due.into_iter().map(|notice| deliver(model, op, notice)).collect()
}

/// Sends the deferred notifications whose delay has passed.
pub(super) fn send_due(model: &mut Model) -> Vec<Effect> {
    let now = model.now;
    let delay = model.setup.notify_after;
    let is_due = |pending: &PendingNotification| now.since(pending.since) >= pending.delay.unwrap_or(delay);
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

/// Restarts the delay of every prompt's notification, because the user is present.
pub(super) fn reset_idle_timers(model: &mut Model) {
    let now = model.now;
    model
        .pending_notifications
        .values_mut()
        .filter(|pending| pending.delay.is_none())
        .for_each(|pending| pending.since = now);
}

//! Decides when to send notifications about runs.
//!
//! A run that stops on its own, fails or ends is reported immediately. In a run that is confirmed step by step, a
//! waiting step is reported only after the user has been idle for a while.

use crate::console::ending::ending;
use crate::console::model::{Model, WaitsForSomebody};
use crate::console::msg::Effect;
use crate::domain::notice::{Cause, Notice, headline, is_urgent, notice};
use crate::domain::run::{RunChange, RunEvent, RunState};
use crate::domain::secret::scrub;
use crate::domain::text::clean;
use std::time::Duration;

const STEADY: Duration = Duration::from_secs(3);

/// Sends or defers the notification for an event that has already been applied to the model.
pub(super) fn hear(model: &mut Model, event: &RunEvent) -> Vec<Effect> {
    if matches!(
        event.change,
        RunChange::State { .. } | RunChange::StepStarted { .. } | RunChange::Finished { .. }
    ) {
        model.calling.remove(&event.op);
    }
    let Some(run) = model.run(event.op) else { return Vec::new() };
    let context = &model.setup.policy.context;
    let Some(mut notice) = notice(run, context, &event.change) else { return Vec::new() };
    if matches!(event.change, RunChange::Finished { state: RunState::Done, .. }) {
        let text = format!("{context}: {}: {} (run {})", headline(run), ending(model, run).line(), run.id);
        notice.text = scrub(&clean(&text));
    }
    if !model.setup.tells.contains(&notice.cause) {
        return Vec::new();
    }
    if is_urgent(&notice, run) || model.setup.tells_after.is_zero() {
        return vec![Effect::Tell(notice)];
    }
    model.calling.insert(event.op, WaitsForSomebody { since: model.now.max(event.at), notice });
    Vec::new()
}

/// Sends the notification for an event of a run in another context. It is never deferred, because the run is not on
/// screen.
pub(super) fn hear_away(model: &Model, event: &RunEvent) -> Vec<Effect> {
    let away = model.away.iter().find(|away| away.run.op == event.op);
    let notice = away.and_then(|away| notice(&away.run, &away.context, &event.change));
    notice.filter(|notice| model.setup.tells.contains(&notice.cause)).map(Effect::Tell).into_iter().collect()
}

/// Sends the deferred notifications whose delay has passed.
pub(super) fn due(model: &mut Model) -> Vec<Effect> {
    let (now, after) = (model.now, model.setup.tells_after);
    let is_due = |calling: &WaitsForSomebody| now.since(calling.since) >= after;
    let due: Vec<_> =
        model.calling.iter().filter(|(_, calling)| is_due(calling)).map(|(op, _)| *op).collect();
    due.into_iter()
        .filter_map(|op| model.calling.remove(&op))
        .map(|calling| Effect::Tell(calling.notice))
        .collect()
}

/// Sends one notification for each run that has been blocked for a few seconds and needs the user to intervene.
pub(super) fn held(model: &mut Model) -> Vec<Effect> {
    let (now, is_wanted) = (model.now, model.setup.tells.contains(&Cause::NeedsYou));
    let context = model.setup.policy.context.clone();
    let mut effects = Vec::new();
    let Model { runs, held, .. } = model;
    for (op, held) in held.iter_mut().filter(|(_, held)| !held.is_told && now.since(held.since) >= STEADY) {
        held.is_told = true;
        let Some(run) = runs.iter().find(|run| run.op == *op).filter(|_| is_wanted) else { continue };
        let text = format!("{context}: {}: {} (run {})", headline(run), held.words(), run.id);
        effects.push(Effect::Tell(Notice { cause: Cause::NeedsYou, text: scrub(&clean(&text)) }));
    }
    effects
}

/// Restarts the delay of every deferred notification, because the user is present.
pub(super) fn attended(model: &mut Model) {
    let now = model.now;
    model.calling.values_mut().for_each(|calling| calling.since = now);
}

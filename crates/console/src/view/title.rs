//! Builds the terminal's window title.

use crate::model::Model;
use pitstop_domain::run::notice::headline;
use pitstop_domain::{RunState, RunView};

/// Returns a title with the status of the most urgent run, or else of the rolling update, followed by the
/// context.
pub fn window_title(model: &Model) -> String {
    let context = &model.setup.policy.context;
    let suffix = if context.is_empty() { "pitstop".to_owned() } else { format!("pitstop {context}") };
    let urgency = |run: &&RunView| match run.state {
        RunState::Failed => 0,
        RunState::Waiting => 1,
        RunState::Running if model.stalled_drains.contains_key(&run.op) => 1,
        RunState::Paused => 2,
        _ => 3,
    };

    let live = model.live_runs().min_by_key(urgency);
    // A finished run stays in the title while it is open.
    let Some(run) = live.or_else(|| model.open_run()) else {
        return model
            .watch
            .update
            .headline(model.now)
            .map_or(suffix.clone(), |status| format!("{status} - {suffix}"));
    };
    if let Some(contact) = run.degraded_contact().filter(|contact| contact.is_stale()) {
        return format!("? {}: {} - {suffix}", run.operation_name(), contact.label());
    }

    let marker = match run.state {
        RunState::Failed => "! ",
        RunState::Waiting | RunState::Paused => "? ",
        RunState::Running if model.stalled_drains.contains_key(&run.op) => "? ",
        _ => "",
    };

    let blocked = model
        .stalled_drains
        .get(&run.op)
        .map(|blocked| format!(" {}", blocked.describe()))
        .unwrap_or_default();
    format!("{marker}{}{blocked} - {suffix}", headline(run))
}

//! Estimates the duration of a planned outage from earlier reboots.

use super::journal;
use crate::setup::settings::Settings;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::guard::OUTAGE_IMPACT;
use pitstop_domain::{Kind, NodeName, RunView, StepKind, StepState, StepView};
use std::time::Duration;

/// Describes the outage caused by rebooting a node that the control plane depends on, including how long the
/// last one took.
pub fn describe_outage(settings: &Settings, node: &NodeName) -> String {
    let history = journal::History::open(&settings.state_dir);
    let reboots = history.recent_in(&settings.context).filter(|entry| {
        entry.is(Kind::Reboot) && entry.heading().is_some_and(|heading| heading.nodes.first() == Some(node))
    });
    let last = reboots.filter_map(|entry| entry.skim()?.view).find_map(|view| downtime(&view));
    let estimate = match last {
        Some(duration) => format!("the last outage lasted {}", format_duration(duration)),
        None => "no previous reboot to estimate from".to_owned(),
    };
    format!("planned outage: until {node} is back, {OUTAGE_IMPACT}; {estimate}")
}

fn downtime(view: &RunView) -> Option<Duration> {
    let elapsed = |step: &StepView| match (step.step.kind, &step.state) {
        (StepKind::Reboot | StepKind::Down | StepKind::Back, StepState::Ended(_, elapsed)) => *elapsed,
        _ => Duration::ZERO,
    };
    view.has_completed(StepKind::Back).then(|| view.steps.iter().map(elapsed).sum())
}

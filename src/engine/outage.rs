//! Estimates the duration of a planned outage from earlier reboots.

use super::journal;
use super::settings::Settings;
use crate::domain::guard::AWAY;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Kind, StepKind};
use crate::domain::run::{RunView, StepState};
use crate::domain::time::brief;
use std::time::Duration;

/// Describes the outage caused by rebooting a node that the control plane depends on, including how long the last one
/// took.
pub fn words(settings: &Settings, node: &NodeName) -> String {
    let records = journal::list_all(&settings.state_dir).into_iter().flatten();
    let of_node = records.filter(|record| {
        record.header.kind == Kind::Reboot
            && record.header.context == settings.context
            && record.header.nodes.first() == Some(node)
    });
    let last = of_node.filter_map(|record| record.view).find_map(|view| away(&view));
    let long = match last {
        Some(span) => format!("the last time that took {}", brief(span)),
        None => "no reboot of it was measured yet".to_owned(),
    };
    format!("a planned outage: until {node} is back {AWAY}; {long}")
}

fn away(view: &RunView) -> Option<Duration> {
    view.has_done(StepKind::Back).then(|| {
        let steps = view
            .steps
            .iter()
            .filter(|step| matches!(step.step.kind, StepKind::Reboot | StepKind::Down | StepKind::Back));
        let took =
            |state: &StepState| if let StepState::Ended(_, took) = state { *took } else { Duration::ZERO };
        steps.map(|step| took(&step.state)).sum()
    })
}

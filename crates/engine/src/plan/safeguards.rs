//! Lists the configured safeguards that are in force for a run, so that a missing one is noticed.

use crate::setup::health_options;
use crate::setup::settings::Backends;
use pitstop_domain::base::text::{join, sanitize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Kind, Plan, RollAction};

/// Describes the safeguards in force for `plan` in one line. Returns `None` if there are none.
pub fn describe(backends: &Backends, plan: &Plan) -> Option<String> {
    let mut all = in_force(backends, plan);
    let elsewhere = &backends.settings.service.elsewhere;
    if plan.kind.rules().respects_windows && !elsewhere.is_empty() {
        all.push(format!("set only for unknown contexts: {}", elsewhere.join(", ")));
    }
    (!all.is_empty()).then(|| sanitize(&all.join("; ")))
}

fn in_force(backends: &Backends, plan: &Plan) -> Vec<String> {
    let rules = plan.kind.rules();
    let settings = &backends.settings;
    let service = &settings.service;
    let mut all = Vec::new();
    if rules.respects_windows {
        all.extend(settings.timing.windows.0.iter().map(|window| format!("window {}", window.summary())));
    }

    if health_options::disrupts_nodes(plan) {
        let monitoring = &service.health.monitoring;
        all.extend(service.health.checks.iter().map(|check| format!("health check {}", check.name)));
        if !monitoring.block_on.is_empty() {
            let mut text = format!("alerts {}", join(&monitoring.block_on, " or "));
            if !monitoring.ignore.is_empty() {
                text.push_str(&format!(" except {}", join(&monitoring.ignore, " or ")));
            }
            all.push(text);
        }
    }

    let returns_nodes = rules.reboots && plan.roll_action() != Some(&RollAction::DrainOnly);
    let command = match plan.roll_action() {
        Some(RollAction::Command(name)) => name.as_str(),
        _ => "",
    };

    for (name, is_in_force) in [
        ("hook before", rules.reboots && service.before.is_some()),
        ("hook before_node", returns_nodes && service.health.before_node.is_some()),
        ("hook after_node", returns_nodes && service.health.after_node.is_some()),
        ("hook after", rules.reboots && service.after.is_some()),
        ("the command's precondition", service.guards.contains_key(command)),
        ("the command's check", service.checks.contains_key(command)),
        ("replace.check", plan.kind == Kind::Replace && service.replace.check.is_some()),
        ("move.check", plan.kind == Kind::Move && service.move_check.is_some()),
    ] {
        if is_in_force {
            all.push(name.to_owned());
        }
    }

    if plan.kind != Kind::Unlock {
        all.extend(backends.probes.names().iter().map(|name| format!("probe {name}")));
    }
    if rules.reboots {
        all.extend(settings.components.iter().map(|component| format!("component {}", component.name)));
        all.extend(settings.backup.max_age.map(|age| format!("etcd backup within {}", format_duration(age))));
    }
    all
}

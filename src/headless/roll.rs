//! Formats a roll forecast as text: its node groups, blockers and estimated duration.

use super::text::wrapped;
use crate::backend::clock::now;
use crate::domain::drain::PodClass;
use crate::domain::etcd::place::Distribution;
use crate::domain::forecast::{Expectation, Replacement};
use crate::domain::ids::NodeName;
use crate::domain::plan::Plan;
use crate::domain::roll::{RollAction, RollGroup, Turn};
use crate::domain::text::count;
use crate::domain::upgrade::{done_before, summary};
use crate::engine::forecast::{DrainForecast, line};
use crate::engine::rehearsals::past_upgrades;
use crate::engine::roll::RollEstimate;
use crate::engine::{Backends, Prepared, UpgradePlan};
use std::collections::{BTreeMap, BTreeSet};

const MOST: usize = 20;
const WIDTH: usize = 80;

/// Formats the forecast for a roll. Returns no lines if `plan` is not a roll.
pub(super) fn lines(plan: &Plan, forecast: &DrainForecast, estimate: &RollEstimate) -> Vec<String> {
    let Some(roll) = &plan.roll else { return Vec::new() };
    let mut lines = Vec::new();
    let drained: BTreeSet<&NodeName> = forecast.nodes.iter().map(|node| &node.node).collect();
    let (pending, skipped): (Vec<&Turn>, Vec<&Turn>) =
        roll.turns.iter().partition(|turn| drained.contains(&turn.node));
    for group in [RollGroup::ControlPlane, RollGroup::Canary, RollGroup::Workers] {
        let turns: Vec<&Turn> = pending.iter().copied().filter(|turn| turn.group == group).collect();
        if turns.is_empty() {
            continue;
        }
        let names: Vec<&str> = turns.iter().map(|turn| turn.node.as_str()).collect();
        lines.extend(wrapped(&format!("  {:<14} ", group.name()), &names.join(" "), WIDTH));
    }
    if !skipped.is_empty() {
        let names: Vec<&str> = skipped.iter().map(|turn| turn.node.as_str()).collect();
        lines.extend(wrapped("  up to date     ", &names.join(" "), WIDTH));
    }
    let mut alone: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in &roll.left_alone {
        alone.entry(&one.why).or_default().push(one.node.as_str());
    }
    for (why, nodes) in alone {
        lines.extend(wrapped("  left alone     ", &format!("{}: {why}", nodes.join(", ")), WIDTH));
    }
    lines.extend(wrapped("  takes          ", &estimate.words, WIDTH));
    if let Some(window) = &estimate.window {
        lines.extend(wrapped("  window         ", window, WIDTH));
    }
    lines.extend(impact(forecast));
    lines.extend(forecast.notes.iter().map(|note| format!("  {note}")));
    let back = match &roll.options.action {
        RollAction::Reboot => "none, a reboot cannot be undone",
        RollAction::DrainOnly => &format!(
            "{}, or {}: pods stay where they went",
            crate::cmd!("pitstop runs abort ID"),
            crate::cmd!("kubectl uncordon")
        ),
        RollAction::Command(_) => "none, what the command did stays",
        RollAction::Upgrade(_) => "no rollback; fix the cause, then run it again",
    };
    lines.extend(wrapped("  way back       ", back, WIDTH));
    lines
}

/// Formats what the drains block, lose or interrupt. Each section lists at most [`MOST`] pods.
fn impact(forecast: &DrainForecast) -> Vec<String> {
    let (mut blocked, mut data, mut down, mut other) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for node in &forecast.nodes {
        let rows = forecast.cluster.pods().on(&node.node);
        for pod in &node.pods {
            if matches!(pod.class, PodClass::Refuse(_))
                || matches!(pod.expectation, Expectation::Blocked { .. } | Expectation::Unclear { .. })
            {
                blocked.push((&node.node, line(pod)));
            }
            let section = match &pod.replacement {
                _ if pod.warnings.is_empty() => continue,
                _ if rows.iter().any(|row| row.key == pod.pod && !row.empty_dirs.is_empty()) => &mut data,
                Replacement::Elsewhere | Replacement::None => &mut other,
                _ => &mut down,
            };
            section.push((&node.node, format!("! {}: {}", pod.pod, pod.warnings.join("; "))));
        }
    }
    let mut lines = Vec::new();
    for section in [blocked, data, down, other] {
        for (node, text) in section.iter().take(MOST) {
            lines.extend(wrapped(&format!("  {node}: "), text, WIDTH));
        }
        if section.len() > MOST {
            lines.push(format!("  and {} more", count(section.len() - MOST, "pod")));
        }
    }
    lines
}

/// Formats an upgrade's version changes and the checks that block it.
pub(super) fn of_upgrade(plan: &UpgradePlan, distribution: Option<Distribution>) -> Vec<String> {
    let mut lines: Vec<String> = summary(&plan.versions).iter().map(|line| format!("  {line}")).collect();
    if distribution == Some(Distribution::External) {
        lines.push(
            "  etcd first     it runs outside of the cluster: no run of pitstop upgrades it".to_owned(),
        );
    }
    let closed: Vec<_> = plan.gates.iter().filter(|gate| !gate.verdict.is_open()).collect();
    if closed.is_empty() {
        lines.push(format!("  rules          {} passed", plan.gates.len()));
    }
    for gate in closed {
        lines.extend(wrapped("  not passed     ", &format!("{}: {}", gate.name, gate.evidence), WIDTH));
        // Print a hint only once if several offenders share it.
        let hints: BTreeSet<&String> = gate.offenders.iter().filter_map(|one| one.hint.as_ref()).collect();
        for hint in hints {
            lines.extend(wrapped("                 ", hint, WIDTH));
        }
    }
    lines
}

/// Formats the upgrade history and the result of the precondition command, if any.
pub(super) fn before(backends: &Backends, plan: &Plan, allowed: Option<String>) -> Vec<String> {
    let earlier = earlier(backends, plan).map(|words| format!("  before         {words}"));
    let asked = allowed.iter().flat_map(|said| wrapped("  asked before   ", said, WIDTH));
    earlier.into_iter().chain(asked).collect()
}

/// Describes earlier upgrades from this machine to the same version. Returns `None` if `plan` is not an upgrade.
fn earlier(backends: &Backends, plan: &Plan) -> Option<String> {
    let RollAction::Upgrade(upgrade) = &plan.roll.as_ref()?.options.action else { return None };
    let known = past_upgrades(&backends.settings.state_dir);
    Some(done_before(&known, &backends.settings.context, upgrade.to, now()))
}

/// Prints a roll's upgrade history, estimated duration and maintenance window to stderr.
pub(super) fn announce(backends: &Backends, prepared: &Prepared) {
    let Some(estimate) = &prepared.estimate else { return };
    if let Some(words) = earlier(backends, &prepared.plan) {
        super::notice(&words);
    }
    super::notice(&format!("takes {}", estimate.words));
    if let Some(window) = &estimate.window {
        super::notice(window);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_external_etcd_is_named_as_the_first_thing_to_upgrade() {
        let plan = UpgradePlan { versions: Vec::new(), gates: Vec::new() };
        let tells = |distribution| of_upgrade(&plan, Some(distribution)).concat().contains("etcd first");
        assert!(tells(Distribution::External) && !tells(Distribution::Kubeadm));
    }
}

//! Formats a roll forecast as text: its node groups, blockers and version changes.

use super::text::{width, wrap_labeled};
use crate::backend::clock::now;
use crate::domain::base::text::{abbreviate, pluralize};
use crate::domain::cluster::etcd::discovery::Distribution;
use crate::domain::health::gate::check_label;
use crate::domain::health::upgrade::{describe_previous_upgrade, summarize_changes};
use crate::domain::{Expectation, NodeName, Plan, PodClass, Replacement, RollAction, RollGroup, RollNode};
use crate::engine::forecast::format_pod_line;
use crate::engine::simulations::past_upgrades;
use crate::engine::{Backends, DrainForecast, UpgradePlan};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED_PODS: usize = 20;
const LABEL_WIDTH: usize = 17;

/// Formats the forecast for a roll. Returns no lines if `plan` is not a roll.
pub(crate) fn format_roll(plan: &Plan, forecast: &DrainForecast, is_verbose: bool) -> Vec<String> {
    let Some(roll) = &plan.roll else { return Vec::new() };
    let mut lines = Vec::new();
    let drained: BTreeSet<&NodeName> = forecast.nodes.iter().map(|node| &node.node).collect();
    let (pending, skipped): (Vec<&RollNode>, Vec<&RollNode>) =
        roll.nodes.iter().partition(|roll_node| drained.contains(&roll_node.node));

    for group in [RollGroup::ControlPlane, RollGroup::Canary, RollGroup::Workers] {
        let roll_nodes: Vec<&RollNode> =
            pending.iter().copied().filter(|roll_node| roll_node.group == group).collect();
        if roll_nodes.is_empty() {
            continue;
        }
        let names: Vec<&str> = roll_nodes.iter().map(|roll_node| roll_node.node.as_str()).collect();
        lines.extend(wrap_labeled(
            &format!("  {:<14} ", group.name()),
            &list_nodes(&names, is_verbose),
            width(),
        ));
    }

    if !skipped.is_empty() {
        let names: Vec<&str> = skipped.iter().map(|roll_node| roll_node.node.as_str()).collect();
        lines.extend(wrap_labeled("  up to date     ", &list_nodes(&names, is_verbose), width()));
    }

    let mut alone: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for entry in &roll.left_alone {
        alone.entry(&entry.why).or_default().push(entry.node.as_str());
    }

    for (reason, nodes) in alone {
        lines.extend(wrap_labeled(
            "  excluded       ",
            &format!("{}: {reason}", abbreviate(&nodes, if is_verbose { usize::MAX } else { 3 })),
            width(),
        ));
    }

    if is_verbose {
        lines.extend(impact(forecast));
    }
    lines.extend(forecast.notes().iter().flat_map(|note| wrap_labeled("  ", note, width())));

    let rollback = match &roll.options.action {
        RollAction::Reboot => "none; a reboot cannot be undone",
        RollAction::DrainOnly => &format!(
            "{} or {}; evicted pods do not move back",
            crate::cmd!("pitstop runs abort ID"),
            crate::cmd!("kubectl uncordon")
        ),
        RollAction::Command(_) => "none; the command's changes remain",
        RollAction::Upgrade(_) => "none; fix the cause, then rerun the upgrade",
    };
    lines.extend(wrap_labeled("  rollback       ", rollback, width()));
    lines
}

/// Names the first nodes of a group that fit on its line, and counts the others.
fn list_nodes(names: &[&str], is_verbose: bool) -> String {
    let room = width().saturating_sub(LABEL_WIDTH);
    let all = names.join(" ");
    if is_verbose || all.len() <= room || names.len() == 1 {
        return all;
    }

    let lists = (1..names.len())
        .map(|count| format!("{} and {} more", names[..count].join(" "), names.len() - count));
    lists.take_while(|list| list.len() <= room).last().unwrap_or_else(|| pluralize(names.len(), "node"))
}

/// Formats what the drains block, lose or interrupt. Each section lists at most [`MAX_LISTED_PODS`] pods.
fn impact(forecast: &DrainForecast) -> Vec<String> {
    let mut blocked = Vec::new();
    let mut data = Vec::new();
    let mut down = Vec::new();
    let mut other = Vec::new();
    for node in &forecast.nodes {
        for pod in &node.pods {
            if matches!(pod.class, PodClass::Refuse(_))
                || matches!(pod.expectation, Expectation::Blocked { .. } | Expectation::Unclear { .. })
            {
                blocked.push((&node.node, format_pod_line(pod)));
            }

            let section = match &pod.replacement {
                _ if pod.warnings.is_empty() => continue,
                _ if pod.empty_dir.is_some() => &mut data,
                Replacement::Elsewhere | Replacement::None => &mut other,
                _ => &mut down,
            };

            section.push((
                &node.node,
                format!("! {}: {}", pod.pod, crate::domain::base::text::join(pod.warnings_in_effect(), "; ")),
            ));
        }
    }

    let mut lines = Vec::new();
    for section in [blocked, data, down, other] {
        for (node, text) in section.iter().take(MAX_LISTED_PODS) {
            lines.extend(wrap_labeled(&format!("  {node}: "), text, width()));
        }
        if section.len() > MAX_LISTED_PODS {
            lines.push(format!("  and {} more", pluralize(section.len() - MAX_LISTED_PODS, "pod")));
        }
    }
    lines
}

/// Formats an upgrade's version changes and the checks that block it.
pub(crate) fn format_upgrade(plan: &UpgradePlan, distribution: Option<Distribution>) -> Vec<String> {
    let mut lines: Vec<String> =
        summarize_changes(&plan.versions).iter().flat_map(|line| wrap_labeled("  ", line, width())).collect();
    if distribution == Some(Distribution::External) {
        lines.push("  etcd first     etcd is external; pitstop does not upgrade it".to_owned());
    }

    for gate in plan.gates.iter().filter(|gate| !gate.verdict.allows_progress()) {
        lines.extend(wrap_labeled(
            "  failed         ",
            &format!("{}: {}", check_label(&gate.name), gate.evidence),
            width(),
        ));
        // Print a hint only once if several offenders share it.
        let hints: BTreeSet<&String> =
            gate.offenders.iter().filter_map(|offender| offender.hint.as_ref()).collect();
        for hint in hints {
            lines.extend(wrap_labeled("                 ", hint, width()));
        }
    }
    lines
}

/// Formats the upgrade history and the result of the precondition command, if any.
pub(crate) fn format_preconditions(backends: &Backends, plan: &Plan, allowed: Option<String>) -> Vec<String> {
    let history =
        upgrade_history(backends, plan).map(|text| wrap_labeled("  history        ", &text, width()));
    let precondition = allowed.iter().flat_map(|output| wrap_labeled("  precondition   ", output, width()));
    history.into_iter().flatten().chain(precondition).collect()
}

/// Describes earlier upgrades from this machine to the same version. Returns `None` if `plan` is not an
/// upgrade.
pub(crate) fn upgrade_history(backends: &Backends, plan: &Plan) -> Option<String> {
    let RollAction::Upgrade(upgrade) = &plan.roll.as_ref()?.options.action else { return None };
    let past = past_upgrades(&backends.settings.state_dir);
    Some(describe_previous_upgrade(&past, &backends.settings.context, upgrade.to, now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_etcd_is_listed_as_upgrade_prerequisite() {
        let plan = UpgradePlan { versions: Vec::new(), gates: Vec::new(), warnings: Vec::new() };
        let mentions_etcd =
            |distribution| format_upgrade(&plan, Some(distribution)).concat().contains("etcd first");
        assert!(mentions_etcd(Distribution::External) && !mentions_etcd(Distribution::Kubeadm));
    }
}

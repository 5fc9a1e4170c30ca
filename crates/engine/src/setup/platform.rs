//! Decides what a run can do on a node's platform, and warns about providers that act on a node while it is
//! down.

use super::plan_input::PlanInput;
use super::service::{RebootMethod, ServiceOptions};
use super::settings::Settings;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::node::platform::{AutoRepair, Platform};
use pitstop_domain::run::roll::{self, ExcludedNode};
use pitstop_domain::{ClusterState, Failure, Kind, NodeName, NodeRow, Plan, RollAction, cmd};
use std::collections::BTreeMap;

const MAX_NAMED_NODES: usize = 3;

/// Returns why `action` is impossible on `row` with these options, and what to do instead.
pub(crate) fn obstacle(row: &NodeRow, action: &RollAction, service: &ServiceOptions) -> Option<Failure> {
    let platform = row.platform()?;
    let node = &row.name;
    let alternative = || platform.alternative(node.as_str());
    let (verb, hint) = match action {
        RollAction::Command(_) if !platform.has_machine() => ("service", alternative()),
        RollAction::Upgrade(_) => {
            let roll = cmd!("pitstop roll {} --action command:NAME", node);
            ("upgrade", format!("use the platform's own tool; to drain and verify around it, run {roll}"))
        }
        RollAction::Reboot if service.reboot_method == RebootMethod::Ssh || !platform.has_machine() => {
            ("reboot", alternative())
        }
        RollAction::Reboot if service.patch.is_some() => {
            ("patch", "remove the patch command for this node".to_owned())
        }
        RollAction::Reboot if row.boot_id.is_empty() => {
            let failure = failure!(Denied, "cannot verify a reboot of {node}: it reports no boot ID");
            return Some(
                failure.with_hint(format!("run {} and reboot it manually", cmd!("pitstop drain {}", node))),
            );
        }
        RollAction::Reboot | RollAction::DrainOnly | RollAction::Command(_) => return None,
    };
    Some(failure!(Denied, "cannot {verb} {node}: {}", platform.limit()).with_hint(hint))
}

fn plan_rows<'a>(plan: &'a Plan, cluster: &'a ClusterState) -> impl Iterator<Item = &'a NodeRow> {
    plan.nodes.iter().filter_map(|node| cluster.nodes.get(node))
}

/// Fails if the plan cannot be carried out on one of its nodes.
pub(crate) fn ensure_supported(
    plan: &Plan,
    cluster: &ClusterState,
    service: &ServiceOptions,
) -> Result<(), Failure> {
    let action = match plan.roll_action() {
        Some(action) => action,
        None if plan.kind == Kind::Reboot => &RollAction::Reboot,
        None => return Ok(()),
    };
    let Some(failure) = plan_rows(plan, cluster).find_map(|row| obstacle(row, action, service)) else {
        return Ok(());
    };

    let has_others = plan_rows(plan, cluster).any(|row| row.platform().is_none());
    let others =
        if has_others { "; to roll only the other nodes, select them by name or with -l" } else { "" };
    let hint = failure.hint.clone().unwrap_or_default() + others;
    Err(failure.with_hint(hint))
}

/// Returns the nodes that a roll leaves out: those of [`roll::excluded_nodes`], and those that only their
/// provider can service unless no others would remain.
pub(crate) fn excluded_nodes(
    action: &RollAction,
    nodes: &[NodeName],
    input: &PlanInput,
) -> Vec<ExcludedNode> {
    let mut excluded = roll::excluded_nodes(action, nodes, &input.cluster);
    let managed = |node: &NodeName| {
        let row = input.cluster.nodes.get(node)?;
        let platform = row.platform().filter(|platform| platform.is_provider_managed())?;
        obstacle(row, action, &input.settings.service)?;
        let is_new = excluded.iter().all(|entry| entry.node != *node);
        is_new.then(|| ExcludedNode::by_platform(node, platform))
    };

    let managed: Vec<ExcludedNode> = nodes.iter().filter_map(managed).collect();
    if excluded.len() + managed.len() < nodes.len() {
        excluded.extend(managed);
    }
    excluded
}

fn group_by<'a, K: Ord>(
    rows: impl Iterator<Item = &'a NodeRow>,
    key: impl Fn(&NodeRow) -> Option<K>,
) -> BTreeMap<K, Vec<&'a NodeName>> {
    let mut groups: BTreeMap<K, Vec<&NodeName>> = BTreeMap::new();
    for (key, row) in rows.filter_map(|row| Some((key(row)?, row))) {
        groups.entry(key).or_default().push(&row.name);
    }
    groups
}

/// Returns what the nodes' providers may do during the run. These warnings never stop it.
pub(crate) fn warnings(plan: &Plan, cluster: &ClusterState, settings: &Settings) -> Vec<String> {
    let rules = plan.kind.rules();
    let takes_down = match plan.roll_action() {
        Some(RollAction::DrainOnly) => false,
        Some(_) => true,
        None => rules.reboots || plan.kind == Kind::PowerCycle,
    };

    let wait = settings.timing.boot_timeout + settings.timing.ready_timeout;
    let is_sooner = |repair: &AutoRepair| takes_down && repair.after < wait;
    let mut warnings = Vec::new();
    for (repair, nodes) in group_by(plan_rows(plan, cluster), |row| row.auto_repair().filter(is_sooner)) {
        let nodes = abbreviate(nodes, MAX_NAMED_NODES);
        let wait = format_duration(wait);
        warnings.push(format!("{}, but pitstop waits up to {wait} for {nodes}", repair.description));
    }

    for (platform, nodes) in group_by(plan_rows(plan, cluster), NodeRow::platform) {
        let effect = match platform {
            Platform::Autopilot if rules.drains || plan.kind == Kind::Cordon => {
                "GKE Autopilot recreates a node that stays cordoned for about 10m"
            }
            Platform::Fargate if rules.drains => "Fargate deletes a node once its pod is evicted",
            _ => continue,
        };
        warnings.push(format!("{effect} ({})", abbreviate(nodes, MAX_NAMED_NODES)));
    }
    warnings
}

/// Describes, for each platform in the cluster, how its nodes are rebooted or replaced.
pub fn describe_cluster(cluster: &ClusterState, service: &ServiceOptions) -> Vec<String> {
    let describe = |(platform, nodes): (Platform, Vec<&NodeName>)| {
        let advice = match &service.reboot_method {
            RebootMethod::Command(_) if platform.has_machine() => {
                "reboots use the configured command".to_owned()
            }
            RebootMethod::Manual if platform.has_machine() => "reboots are manual".to_owned(),
            _ => platform.alternative("NODE"),
        };
        let count = pluralize(nodes.len(), "node");
        let names = abbreviate(nodes, MAX_NAMED_NODES);
        format!("{count} ({names}): {}; {advice}", platform.limit())
    };
    group_by(cluster.nodes.values(), NodeRow::platform).into_iter().map(describe).collect()
}

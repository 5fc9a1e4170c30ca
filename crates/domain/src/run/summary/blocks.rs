//! The entries about what keeps a drain from finishing, or delays it, whatever its user decides.

use super::decisions::{lacks_capacity, needs_option};
use super::names::shorten;
use super::{Entry, Findings, Topic};
use crate::base::ids::BudgetKey;
use crate::base::ids::PodKey;
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::autoscaler::Growth;
use crate::cluster::budget::BudgetRow;
use crate::cluster::state::ClusterState;
use crate::forecast::drain::{DrainBlock, DrainVerdict, Expectation, Forecast, NodeForecast, Replacement};
use crate::forecast::pod_class::PodClass;
use std::collections::BTreeSet;

/// The most causes that are described under one label.
const MAX_DESCRIBED: usize = 3;

pub(super) fn entries(findings: &Findings<'_>) -> Vec<Entry> {
    let pods: Vec<&Forecast> = findings.forecasts().collect();
    let is_decision = |pod: &&&Forecast| pod.avoided_outage().is_some() || needs_option(findings, pod);
    let decided: BTreeSet<_> = pods.iter().filter(is_decision).map(|pod| &pod.pod).collect();

    let verdict = DrainVerdict::combine(findings.drains.iter().map(|node| &node.verdict));
    let mut by = if let DrainVerdict::Blocked { by } = &verdict { by.clone() } else { Vec::new() };
    by.retain(|block| !decided.contains(&block.pod) && !findings.is_explained(&block.pod));
    let (refused, blocks): (Vec<_>, Vec<_>) = by.into_iter().partition(|block| block.refused);

    vec![
        common_cause(findings),
        Entry::new(Topic::Refused, shorten(DrainBlock::lines(&refused), MAX_DESCRIBED)),
        Entry::new(Topic::Blocked, blocked_lines(&blocks)).with_details(DrainBlock::lines(&blocks)),
        Entry::new(Topic::Remedies, remedies(&blocks, findings.drains, findings.cluster())),
        unknown(findings, &verdict),
        Entry::new(Topic::NewNode, Vec::from_iter(describe_growth(&pods, findings.cluster()))),
        Entry::new(Topic::WaitsFor, waits(findings)),
    ]
}

fn common_cause(findings: &Findings<'_>) -> Entry {
    let Some(cause) = &findings.cause else { return Entry::new(Topic::NoNewPods, Vec::new()) };
    let symptoms = format!("the drain keeps {} until you fix that", abbreviate(&cause.apps, 2));
    Entry::new(Topic::NoNewPods, vec![cause.headline(), symptoms])
        .with_details(Vec::from_iter(cause.apps.clone()))
}

/// Returns the commands that diagnose the blocking PDBs.
fn remedies(blocks: &[DrainBlock], nodes: &[NodeForecast], cluster: &ClusterState) -> Vec<String> {
    let budgets: BTreeSet<_> = blocks.iter().filter_map(|block| block.budget.as_ref()).collect();
    let command = |budget: &&BudgetKey| {
        let node = nodes.iter().find(|node| is_blocked_by(node, budget))?;
        Some(crate::cmd!("pitstop plan resolve {} --node {}", budget, node.node))
    };

    // A diagnosis is for one node. It cannot see that the others have taken its capacity, so it would find
    // no fault with a PDB that allows an eviction now.
    let lacks_room = |pod: &Forecast| matches!(pod.replacement, Replacement::Nowhere { tied_to: None, .. });
    let is_joint =
        nodes.len() > 1 && !budgets.is_empty() && nodes.iter().flat_map(|node| &node.pods).any(lacks_room);
    let allows_eviction = |key| cluster.budgets().get(key).is_some_and(BudgetRow::allows_disruption);

    let diagnosable = budgets.iter().filter(|key| !(is_joint && allows_eviction(**key)));
    let mut commands: Vec<String> = diagnosable.filter_map(command).collect();
    if commands.len() > 2 {
        commands.splice(1.., ["and the same for each other PDB".to_owned()]);
    }
    if is_joint {
        let conjunction = if commands.is_empty() { "" } else { "or " };
        commands.push(format!("{conjunction}add a node, or drain fewer nodes together"));
    }
    commands
}

fn unknown(findings: &Findings<'_>, verdict: &DrainVerdict) -> Entry {
    let pods =
        findings.select(|pod| matches!(pod.expectation, Expectation::Unclear { .. }) && !lacks_capacity(pod));
    let mut lines = findings.group(&pods, |(pod, _)| match &pod.expectation {
        Expectation::Unclear { why, .. } => Some(why.clone()),
        _ => None,
    });

    // A doubt may also concern a node, or a pod that does not exist yet.
    let doubts = if let DrainVerdict::Unclear { why } = verdict { why.clone() } else { Vec::new() };
    if lines.is_empty() && !findings.forecasts().any(lacks_capacity) {
        lines.clone_from(&doubts);
    }
    Entry::new(Topic::Unknown, shorten(lines, MAX_DESCRIBED)).with_details(doubts)
}

fn waits(findings: &Findings<'_>) -> Vec<String> {
    let working = findings.forecasts().filter(|pod| pod.class == PodClass::Awaited);
    let working: Vec<_> = working.map(|pod| &pod.pod).collect();
    let mut lines = Vec::new();
    if !working.is_empty() {
        let timeout = findings.input.options.describe_wait_timeout();
        lines.push(format!("{} to finish, {timeout}", abbreviate(working, MAX_DESCRIBED)));
    }

    let waiting = findings.select(|pod| matches!(pod.expectation, Expectation::Waits { .. }));
    let mut budgets = BTreeSet::new();
    for (pod, _) in &waiting {
        if let Expectation::Waits { budget: Some(budget), .. } = &pod.expectation {
            budgets.insert(budget);
        }
    }
    if !budgets.is_empty() {
        lines.push(format!("PDB {}", abbreviate(budgets, 2)));
    }

    lines.extend(findings.group(&waiting, |(pod, _)| match &pod.expectation {
        Expectation::Waits { budget: None, why } => Some(why.clone()),
        _ => None,
    }));
    lines
}

fn is_blocked_by(node: &NodeForecast, budget: &BudgetKey) -> bool {
    matches!(&node.verdict, DrainVerdict::Blocked { by } if by.iter().any(|it| it.budget.as_ref() == Some(budget)))
}

fn describe_growth(pods: &[&Forecast], cluster: &ClusterState) -> Option<String> {
    let unplaced = pods.iter().filter(|pod| pod.replacement == Replacement::NewNode);
    let unplaced: Vec<_> = unplaced.map(|pod| &pod.pod).collect();
    let subject = match unplaced[..] {
        [] => return describe_limit(pods, cluster),
        [only] => only.to_string(),
        _ => pluralize(unplaced.len(), "pod"),
    };
    let needs = unplaced.iter().find_map(|pod| describe_zonal_volume(pod, cluster)).unwrap_or_default();
    Some(format!("no node fits {subject}; that {} adds one is an assumption{needs}", Growth::of(cluster)?))
}

/// An autoscaler may have headroom only in other zones.
fn describe_zonal_volume(pod: &PodKey, cluster: &ClusterState) -> Option<String> {
    let row = cluster.pods().rows().get(pod)?;
    let zone = cluster.node_of(row)?.zone()?;
    let volume = cluster.volumes.values().find(|it| it.is_claimed_by(row) && it.is_confined_to(zone))?;
    let (namespace, claim) = volume.claim.as_ref()?;
    Some(format!("; it must be in {zone}, where the volume {namespace}/{claim} is"))
}

/// Says why no node is added for the pods that lack capacity, unless the block of a last pod does.
pub fn describe_limit(pods: &[&Forecast], cluster: &ClusterState) -> Option<String> {
    if pods.iter().all(|pod| !pod.may_lack_capacity())
        || pods.iter().any(|pod| pod.avoided_outage().is_some())
    {
        return None;
    }
    let denial = cluster.explain_no_growth()?;
    Some(format!("none is expected, because {}; {}", denial.reason, denial.advice))
}

/// Describes a few blocks in full. Many are grouped by whether waiting can help.
fn blocked_lines(blocks: &[DrainBlock]) -> Vec<String> {
    let others: Vec<DrainBlock> = blocks.iter().filter(|block| block.budget.is_none()).cloned().collect();
    let mut lines = shorten(DrainBlock::lines(&others), MAX_DESCRIBED);

    // A PDB is usually named like its pods, and a dialog has no space for both.
    let describe =
        |block: &DrainBlock| Some(format!("by PDB {}: {}", block.budget.as_ref()?, block.describe_reason()));
    let by_budget: BTreeSet<String> = blocks.iter().filter_map(describe).collect();
    if lines.len() + by_budget.len() <= MAX_DESCRIBED {
        lines.extend(by_budget);
        return lines;
    }

    for (may_pass, outlook) in [(false, "waiting will not help"), (true, "waiting may not help")] {
        let group = blocks.iter().filter(|block| block.helps.is_some() == may_pass);
        let budgets: BTreeSet<_> = group.filter_map(|block| block.budget.as_ref()).collect();
        if !budgets.is_empty() {
            lines.push(format!("by PDB {}; {outlook}", abbreviate(budgets, 2 * MAX_DESCRIBED)));
        }
    }
    lines
}

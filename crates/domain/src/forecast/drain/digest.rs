//! Condenses a forecast into a few rows: what blocks, what goes down and what is lost, with counts for the
//! rest.

use super::{DrainBlock, DrainVerdict, Forecast, NodeForecast, Replacement, SurgeSummary, WarningKind};
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::autoscaler::Growth;
use crate::cluster::budget::BudgetRow;
use crate::cluster::node::load_balancer::BalancedService;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::forecast::last_pod::Ruling;
use crate::forecast::pod_class::PodClass;
use crate::health::drain_findings::{app_findings, describe_data_losses};
use std::collections::{BTreeMap, BTreeSet};

/// The most pods that are described individually under one label.
const MAX_DESCRIBED: usize = 3;

enum_table! {
    /// What a row is about.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum DigestTopic {
        /// The drain options refuse a pod.
        Refused => "Refused",
        Blocked => "Blocked",
        Remedies => "Remedies",
        Unknown => "Unknown",
        Preempts => "Preempts",
        NewNode => "New node",
        Downtime => "Downtime",
        Surge => "Surge",
        NoSurge => "No surge",
        AtRisk => "At risk",
        Degraded => "Degraded",
        Returns => "Returns",
        Deleted => "Deleted",
        DataLost => "Data lost",
        WorkLost => "Work lost",
        Bypasses => "Bypasses",
        WaitsFor => "Waits for",
        Warning => "Warning",
    }

    pub fn label(self) -> &'static str;
}

/// The warnings that take one row for all their pods: the kind, the topic, and the text before the count.
const COUNTED: [(WarningKind, DigestTopic, &str); 3] = [
    (WarningKind::NotRecreated, DigestTopic::Deleted, "nothing recreates"),
    (WarningKind::Work, DigestTopic::WorkLost, "--wait-for-pods auto waits for"),
    (WarningKind::Bypass, DigestTopic::Bypasses, "the PDBs of"),
];
/// The warnings that share one row.
const MINOR: [WarningKind; 4] =
    [WarningKind::Doubt, WarningKind::Replacement, WarningKind::Revision, WarningKind::Slow];

/// Returns the rows of a plan or a dialog, most important first.
pub fn digest(
    nodes: &[NodeForecast],
    cluster: &ClusterState,
    balanced: &[BalancedService],
) -> Vec<(DigestTopic, String)> {
    let pods: Vec<&Forecast> = nodes.iter().flat_map(|node| &node.pods).collect();
    let mut rows = Vec::new();
    let mut add =
        |topic: DigestTopic, texts: Vec<String>| rows.extend(texts.into_iter().map(|text| (topic, text)));
    let verdict = DrainVerdict::combine(nodes.iter().map(|node| &node.verdict));

    match &verdict {
        DrainVerdict::Blocked { by } => {
            for (topic, texts) in describe_blocks(by, nodes, &pods, cluster) {
                add(topic, texts);
            }
        }
        DrainVerdict::Unclear { why } => add(DigestTopic::Unknown, shorten(why.clone(), MAX_DESCRIBED)),
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {}
    }

    let victims: BTreeSet<_> =
        pods.iter().flat_map(|pod| &pod.preempts).map(|victim| (victim.violates.is_none(), victim)).collect();
    if !victims.is_empty() {
        add(
            DigestTopic::Preempts,
            vec![format!("possibly {}", abbreviate(victims.iter().map(|(_, victim)| victim), MAX_DESCRIBED))],
        );
    }

    add(DigestTopic::NewNode, Vec::from_iter(describe_growth(&pods, cluster)));
    add(DigestTopic::Downtime, downtime(&pods, cluster, balanced));
    let surges = SurgeSummary::of(pods.iter().copied(), cluster);
    add(DigestTopic::Surge, surges.describe_plan());
    add(DigestTopic::NoSurge, surges.exclusions());
    let at_risk =
        pods.iter().filter_map(|pod| Some(format!("{}: {}", pod.pod, pod.warning(WarningKind::Dependents)?)));
    add(DigestTopic::AtRisk, shorten(at_risk.collect(), MAX_DESCRIBED));
    // The other replicas of an application that goes down add nothing.
    let down = pods.iter().filter(|pod| pod.warning(WarningKind::Outage).is_some());
    let app_of = |pod: &Forecast| cluster.pods().rows().get(&pod.pod).and_then(Application::from_pod);
    let down: BTreeSet<Application> = down.filter_map(|pod| app_of(pod)).collect();
    let is_down = |pod: &Forecast| app_of(pod).is_some_and(|app| down.contains(&app));
    let degraded = pods.iter().filter(|pod| !is_down(pod) && !pod.is_kept() && stays_down(pod));
    add(
        DigestTopic::Degraded,
        first_and_count(degraded.map(|pod| format!("{}{}", pod.pod, duration(pod))).collect()),
    );

    let names_node =
        |pod: &Forecast| matches!(pod.replacement, Replacement::Returns { names_node: true, .. });
    let returning: Vec<_> = pods.iter().filter(|pod| names_node(pod)).map(|pod| &pod.pod).collect();
    if !returning.is_empty() {
        let text = format!(
            "{} (nodeName in its template); a drain then fails unless you add --accept pods-left=\"REASON\"",
            abbreviate(returning, MAX_DESCRIBED)
        );
        add(DigestTopic::Returns, vec![text]);
    }

    add(DigestTopic::DataLost, describe_data_losses(&app_findings(nodes)));
    let copies = pods.iter().filter(|pod| pod.host_data.is_none());
    let copies =
        copies.filter_map(|pod| Some(format!("{}: {}", pod.pod, pod.warning(WarningKind::HostPath)?)));
    add(DigestTopic::DataLost, first_and_count(copies.collect()));

    for (kind, topic, text) in COUNTED {
        let affected: Vec<_> =
            pods.iter().filter(|pod| pod.warning(kind).is_some()).map(|pod| &pod.pod).collect();
        match affected[..] {
            [] => {}
            [only] => add(topic, vec![format!("{text} {only}")]),
            _ => add(topic, vec![format!("{text} {}", pluralize(affected.len(), "pod"))]),
        }
    }

    let working: Vec<_> =
        pods.iter().filter(|pod| pod.class == PodClass::Awaited).map(|pod| &pod.pod).collect();
    if !working.is_empty() {
        add(DigestTopic::WaitsFor, vec![format!("{} to finish", abbreviate(working, MAX_DESCRIBED))]);
    }
    if let DrainVerdict::Waits { on, .. } = &verdict {
        let mut awaited = Vec::from_iter((!on.is_empty()).then(|| format!("PDB {}", abbreviate(on, 2))));
        for pod in &pods {
            if let super::Expectation::Waits { budget: None, why } = &pod.expectation {
                awaited.push(format!("{}: {why}", pod.pod));
            }
        }
        add(DigestTopic::WaitsFor, awaited);
    }

    let mut minor = Vec::new();
    for kind in MINOR {
        let others = pods
            .iter()
            .filter(|pod| kind != WarningKind::Replacement || !(stays_down(pod) || names_node(pod)));
        minor.extend(others.filter_map(|pod| Some(format!("{}: {}", pod.pod, pod.warning(kind)?))));
    }
    add(DigestTopic::Warning, first_and_count(minor));
    rows
}

/// Says what blocks the drain, and what to do about it.
fn describe_blocks(
    by: &[DrainBlock],
    nodes: &[NodeForecast],
    pods: &[&Forecast],
    cluster: &ClusterState,
) -> Vec<(DigestTopic, Vec<String>)> {
    let mut rows = Vec::new();
    let mut add = |topic, texts| rows.push((topic, texts));
    let (refused, mut blocks): (Vec<_>, Vec<_>) = by.iter().cloned().partition(|block| block.refused);
    add(DigestTopic::Refused, shorten(DrainBlock::lines(&refused), MAX_DESCRIBED));
    let outages = pods.iter().filter_map(|pod| Some((&pod.pod, pod.avoided_outage()?)));
    let outages: BTreeMap<_, _> = outages.collect();
    blocks.retain(|block| !outages.contains_key(&block.pod));
    add(DigestTopic::Blocked, shorten(outages.values().map(ToString::to_string).collect(), MAX_DESCRIBED));
    add(DigestTopic::Blocked, blocked_lines(&blocks));
    let budgets: BTreeSet<_> = blocks.iter().filter_map(|block| block.budget.as_ref()).collect();
    let command = |budget: &&crate::base::ids::BudgetKey| {
        let node = nodes.iter().find(|node| is_blocked_by(node, budget))?;
        Some(crate::cmd!("pitstop plan resolve {} --node {}", budget, node.node))
    };
    // A diagnosis is for one node. It cannot see that the others have taken its capacity, so it would find
    // no fault with a PDB that allows an eviction now.
    let lacks_room = |pod: &&Forecast| matches!(pod.replacement, Replacement::Nowhere { tied_to: None, .. });
    let is_joint = nodes.len() > 1 && !budgets.is_empty() && pods.iter().any(lacks_room);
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
    add(DigestTopic::Remedies, commands);
    let advice: BTreeSet<String> = outages.values().map(|harm| harm.advice.clone()).collect();
    add(DigestTopic::Remedies, shorten(advice.into_iter().collect(), MAX_DESCRIBED));
    rows
}

fn is_blocked_by(node: &NodeForecast, budget: &crate::base::ids::BudgetKey) -> bool {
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
    Some(format!("no node fits {subject}; that {} adds one is an assumption", Growth::of(cluster)?))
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

/// Describes the outages that users would notice first, and counts the others.
fn downtime(pods: &[&Forecast], cluster: &ClusterState, balanced: &[BalancedService]) -> Vec<String> {
    let mut outages = Vec::new();
    for pod in pods.iter().filter(|pod| pod.causes_downtime()) {
        let Some(row) = cluster.pods().rows().get(&pod.pod) else { continue };
        let role = role(row, balanced);
        let name = format!("{}/{}", row.key.namespace, row.application());
        let rank = (
            !pod.replacement.is_lasting_loss(),
            role != Some(BALANCED),
            !stays_down(pod),
            role.is_none(),
            row.claims.is_empty(),
        );

        let is_notable = role.is_some() || stays_down(pod) || pod.replacement == Replacement::NewNode;
        outages.push((
            rank,
            is_notable,
            format!("{name}{}{}", crate::base::text::prefixed(", ", role), duration(pod)),
        ));
    }

    outages.sort();
    let notable = outages.iter().take(MAX_DESCRIBED).take_while(|(_, is_notable, _)| *is_notable).count();
    let rest = outages.split_off(notable);

    let mut lines: Vec<String> = outages.into_iter().map(|(.., text)| text).collect();
    let is_brief = rest.iter().all(|(_, is_notable, _)| !is_notable);
    if is_brief && (1..=2).contains(&rest.len()) {
        lines.push(format!(
            "{}, until a replacement is Ready",
            abbreviate(rest.iter().map(|(.., text)| text), 2)
        ));
    } else if !rest.is_empty() {
        let noun = if lines.is_empty() { "application" } else { "other application" };
        lines.push(format!("{} without a replica elsewhere", pluralize(rest.len(), noun)));
    }
    lines
}

const BALANCED: &str = "behind a LoadBalancer Service";

fn role(row: &PodRow, balanced: &[BalancedService]) -> Option<&'static str> {
    if balanced.iter().any(|service| service.selects(row)) {
        Some(BALANCED)
    } else if row.rules.as_ref().is_some_and(|rules| !rules.ports.is_empty()) {
        Some("which serves a host port")
    } else {
        row.priority_class.starts_with("system-").then_some("a system-critical pod")
    }
}

fn stays_down(pod: &Forecast) -> bool {
    pod.replacement.why().is_some() && !matches!(pod.replacement, Replacement::Returns { .. })
}

/// Says for how long the pod is missing, if that is longer than its replacement takes to start.
fn duration(pod: &Forecast) -> String {
    match &pod.replacement {
        Replacement::Nowhere { returns: true, tied_to: Some(node), .. } => {
            format!(", until {node} is back (pinned)")
        }
        Replacement::Nowhere { returns: true, .. } => ", until its node is back".to_owned(),
        Replacement::NewNode if pod.ruling() == Some(Ruling::AwaitsNode) => {
            ", once a new node has joined; for longer if that one is full".to_owned()
        }
        Replacement::NewNode => ", until a new node is Ready".to_owned(),
        Replacement::Unclear { .. } => ", possibly until its node is back".to_owned(),
        other => crate::base::text::prefixed(": ", other.warning().filter(|_| stays_down(pod))),
    }
}

fn shorten(mut lines: Vec<String>, limit: usize) -> Vec<String> {
    if lines.len() > limit + 1 {
        let more = lines.split_off(limit).len();
        lines.push(format!("and {more} more"));
    }
    lines
}

fn first_and_count(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > 1 {
        let more = lines.split_off(1).len();
        lines[0] += &format!("; {more} more");
    }
    lines
}

//! States what a run did to pods, applications and nodes, from what its journals have observed.

use super::{RemedyReport, in_progress_at};
use crate::store::journal::Record;
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::observe::impact::{
    AppRecord, FinalNodeState, NodeOutage, QuorumOutage, Unobserved, describe_node_outages,
    describe_unobserved, merge_records, whole_seconds,
};
use pitstop_domain::run::progress::absence::Absence;
use pitstop_domain::{Change, NodeName, PodKey, Readiness, Remedy};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// How a pod left its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Departure {
    Evicted,
    Deleted,
    Remedy(Remedy),
    Other,
}

impl Departure {
    pub(super) fn describe(self) -> String {
        match self {
            Self::Evicted => "evicted".to_owned(),
            Self::Deleted => "deleted without an eviction".to_owned(),
            Self::Remedy(remedy) => format!("removed by the remedy {remedy}"),
            Self::Other => "removed without a confirmed request of this run".to_owned(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PodDeparture {
    pub pod: PodKey,
    pub how: Departure,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ObservedImpact {
    pub pods: Vec<PodDeparture>,
    /// Each list has the longest first.
    #[serde(flatten)]
    pub apps: AppRecord,
    /// Whether the pods were not observed for a part of the run.
    pub has_gap: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unobserved: Vec<Unobserved>,
    /// When nodes were not Ready although the run did not mean them to be down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_outages: Vec<NodeOutage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quorum_outages: Vec<QuorumOutage>,
    /// The state of each node at the end of its run.
    pub nodes: BTreeMap<NodeName, FinalNodeState>,
    #[serde(skip)]
    absences: BTreeMap<NodeName, Absence>,
}

impl ObservedImpact {
    pub(super) fn new(record: &Record, node_runs: &[Record], remedies: &[RemedyReport]) -> Self {
        let mut observed = Self::default();
        let mut counted = std::collections::BTreeSet::new();
        let mut records: Vec<AppRecord> = remedies.iter().map(|remedy| remedy.apps.clone()).collect();
        let remedies: Vec<RemedyReport> = remedies.iter().cloned().chain(RemedyReport::new(record)).collect();
        let postponed = crate::store::journal::read_postponed_runs(record);
        for run in std::iter::once(record).chain(&postponed).chain(node_runs) {
            let impact = &run.checkpoint.impact;
            let pods = departures(run, &remedies);
            // Earlier releases observed nothing, and a killed process has not stored what it saw last.
            observed.has_gap |=
                impact.has_gap || !pods.is_empty() && (impact.is_empty() || run.is_unfinished());

            // A roll can continue after a node's run has failed, and nothing then observes the end of its
            // outages.
            let is_outlasted = in_progress_at(run).is_none()
                && record.last_activity().since(run.last_activity()) > Duration::from_secs(1);
            observed.has_gap |= is_outlasted && impact.apps.outages.iter().any(|outage| !outage.is_over);

            // A pod that one attempt has evicted may still be leaving during the next.
            for (pod, how) in pods {
                if counted.insert(pod.clone()) {
                    observed.pods.push(PodDeparture { pod, how });
                }
            }

            records.push(current_record(run));
            observed.nodes.extend(impact.nodes.clone());
            observed.absences.extend(run.header.nodes.first().cloned().zip(absence(run)));
        }

        // A roll observes the whole cluster for its node runs.
        let impact = &record.checkpoint.impact;
        let mut apps = merge_records(records);

        // A later node's run takes what has failed since the roll's start for an earlier fault.
        let started = record.view.as_ref().map(|view| view.started);
        if let Some(started) = started.filter(|_| !node_runs.is_empty()) {
            apps.unrelated.retain(|outage| !outage.is_earlier || outage.from <= started);
        }
        Self {
            apps,
            unobserved: impact.unobserved.clone(),
            node_outages: impact.node_outages.clone(),
            quorum_outages: impact.quorum_outages.clone(),
            ..observed
        }
    }

    /// Returns one statement per fact, with the worst news about nodes first.
    pub(super) fn statements(&self) -> Vec<String> {
        let mut statements: Vec<String> = self.quorum_outages.iter().map(QuorumOutage::statement).collect();
        for (node, absence) in self.absences.iter().filter(|(_, absence)| !absence.is_over) {
            statements.push(format!("{node} was not back after {}", whole_seconds(absence.duration)));
        }
        statements.extend(describe_node_outages(&self.node_outages));
        statements.extend(self.describe_pods());
        statements.extend(self.apps.statements());

        if let Some(periods) = describe_unobserved(&self.unobserved) {
            statements.push(periods);
        } else if self.has_gap {
            statements.push("applications were not observed for a part of the run".to_owned());
        }

        let returned = self.absences.iter().filter(|(_, absence)| absence.is_over);
        if let Some((node, longest)) = returned.max_by_key(|(_, absence)| absence.duration) {
            let rank = if self.absences.len() > 1 { ", the longest of any node" } else { "" };
            statements.push(format!("{node} took {} to come back{rank}", whole_seconds(longest.duration)));
        }
        statements.extend(self.describe_nodes());
        statements
    }

    fn describe_pods(&self) -> Option<String> {
        let mut counts: BTreeMap<Departure, usize> = BTreeMap::new();
        for departure in &self.pods {
            *counts.entry(departure.how).or_default() += 1;
        }
        let total = pluralize(self.pods.len(), "pod");
        if counts.len() <= 1 {
            return counts.keys().next().map(|how| format!("{total} {}", how.describe()));
        }
        Some(format!(
            "{total} left ({})",
            join(counts.iter().map(|(how, count)| format!("{count} {}", how.describe())), ", ")
        ))
    }

    fn describe_nodes(&self) -> Vec<String> {
        let mut by_state: BTreeMap<String, Vec<&NodeName>> = BTreeMap::new();
        for (node, state) in &self.nodes {
            let readiness = match state.readiness {
                // The condition of a node that is down stays Ready for most of a minute.
                Readiness::Ready if self.absences.get(node).is_some_and(|absence| !absence.is_over) => {
                    "unverified"
                }
                Readiness::Ready => "Ready",
                Readiness::NotReady => "NotReady",
                Readiness::Unknown => "down",
            };
            let cordon = if state.cordoned { "cordoned" } else { "schedulable" };
            by_state.entry(format!("{readiness} and {cordon}")).or_default().push(node);
        }

        by_state
            .into_iter()
            .map(|(state, nodes)| {
                format!("{} ended {state}", pitstop_domain::base::text::abbreviate(nodes, 3))
            })
            .collect()
    }
}

fn departures(run: &Record, remedies: &[RemedyReport]) -> BTreeMap<PodKey, Departure> {
    let mut pods = BTreeMap::new();
    for pod in &run.checkpoint.impact.left {
        match remedies.iter().rfind(|remedy| {
            remedy.pods.contains(pod)
                && !matches!(remedy.remedy, Remedy::Wait | Remedy::SkipPod | Remedy::SkipNode)
        }) {
            Some(remedy) => pods.insert(pod.clone(), Departure::Remedy(remedy.remedy)),
            // The drain that a remedy unblocks reports the node's other pods.
            None if run.view.as_ref().is_some_and(|view| view.resolve.is_some()) => continue,
            None => pods.insert(pod.clone(), Departure::Other),
        };
    }

    for announced in run.changes.iter().filter(|announced| matches!(announced.result, Some((_, true, _)))) {
        let how = if matches!(announced.change, Change::Delete { .. }) {
            Departure::Deleted
        } else {
            Departure::Evicted
        };
        pods.extend(announced.change.pod().map(|pod| (pod.clone(), how)));
    }
    pods
}

fn absence(run: &Record) -> Option<Absence> {
    let end = in_progress_at(run).unwrap_or_else(|| run.last_activity());
    run.view.as_ref()?.absence(end, run.checkpoint.boot.back_at.or(run.checkpoint.boot.returned))
}

/// Returns the run's record of applications. A process journals the end of a notable outage at once, so one
/// that is still open has lasted until now.
fn current_record(run: &Record) -> AppRecord {
    let mut record = run.checkpoint.impact.all_apps();
    if let Some(now) = in_progress_at(run) {
        for outage in record.lists_mut().into_iter().flatten().filter(|it| !it.is_over && it.is_notable()) {
            outage.until = now;
        }
    }
    record
}

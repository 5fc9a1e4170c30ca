//! Converts drain forecasts into named findings, which every kind of run uses to evaluate its drains.

use super::finding::Severity;
use super::gate::GateId;
use crate::base::command::quote;
use crate::base::ids::PodKey;
use crate::base::text::{abbreviate, join, pluralize};
use crate::forecast::drain::Replacement::{self, Behind, CannotStart, FailsJob, Nowhere};
use crate::forecast::drain::{DrainVerdict, NodeForecast};
use crate::forecast::last_pod::{Harm, HarmKind};
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::Surge;
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED_PODS: usize = 3;
/// The most workloads that a command names if one wildcard covers them.
const MAX_NAMED_FINDINGS: usize = 3;

/// A finding, the problem that it reports, and a test for the replacements that have that problem.
type ReplacementFinding = (GateId, &'static str, fn(&Replacement) -> bool);

const REPLACEMENT_FINDINGS: [ReplacementFinding; 4] = [
    (GateId::NoNode, "would be unschedulable", |pod| matches!(pod, Nowhere { returns: false, .. })),
    (GateId::JobFails, "would cause a Job to fail permanently", |pod| matches!(pod, FailsJob { .. })),
    (GateId::BehindAnother, "may not restart until an earlier StatefulSet pod is Ready", |pod| {
        matches!(pod, Behind { .. })
    }),
    (GateId::WaitsForNode, "would be down until the node is back", |pod| {
        matches!(pod, Nowhere { returns: true, .. })
    }),
];

fn describe_pods(pods: &[&PodKey], problem: &str) -> String {
    format!("{} {problem}: {}", pluralize(pods.len(), "pod"), abbreviate(pods, MAX_LISTED_PODS))
}

/// Formats the `cannot-start` finding from a description of each pod.
pub fn describe_unstartable(pods: &[String]) -> String {
    format!("{} would not start again: {}", pluralize(pods.len(), "pod"), abbreviate(pods, MAX_LISTED_PODS))
}

/// A finding that concerns one application, and is accepted for that one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppFinding<'a> {
    pub id: GateId,
    pub harm: &'a Harm,
}

/// Returns the outages for which a drain would stop, and the losses of volumes, pod by pod. Each needs an acceptance.
pub fn pod_findings(nodes: &[NodeForecast]) -> impl Iterator<Item = AppFinding<'_>> {
    nodes.iter().flat_map(|node| &node.pods).flat_map(|pod| {
        let outage = pod.avoided_outage().map(|harm| AppFinding::new(&GateId::LastReplica, harm));
        outage.into_iter().chain(pod.data_findings())
    })
}

/// Like [`pod_findings`], with one of each kind for each application.
pub fn app_findings(nodes: &[NodeForecast]) -> Vec<AppFinding<'_>> {
    merge_findings(pod_findings(nodes))
}

/// Keeps one finding of each kind for each application: the one that is hardest to accept.
pub fn merge_findings<'a>(findings: impl IntoIterator<Item = AppFinding<'a>>) -> Vec<AppFinding<'a>> {
    let is_grave = |harm: &Harm| harm.has_data() || harm.kind == HarmKind::Outage;
    let mut found: BTreeMap<_, AppFinding<'a>> = BTreeMap::new();
    for finding in findings {
        let key = (finding.id.clone(), &finding.harm.app);
        if is_grave(finding.harm) || found.get(&key).is_none_or(|known| !is_grave(known.harm)) {
            found.insert(key, finding);
        }
    }
    found.into_values().collect()
}

impl<'a> AppFinding<'a> {
    pub fn new(check: &GateId, harm: &'a Harm) -> Self {
        Self { id: check.for_app(&harm.app), harm }
    }

    /// Returns the names with which `--accept` covers it, narrowest first.
    pub fn accepting_names(&self) -> Vec<GateId> {
        [vec![self.id.clone()], self.wildcards(), vec![self.id.general()]].concat()
    }

    /// Returns the wildcards that cover it, narrowest first. None covers data.
    pub fn wildcards(&self) -> Vec<GateId> {
        if self.harm.has_data() {
            return Vec::new();
        }
        let mut wildcards = Vec::from_iter(self.id.wildcard());
        if self.id.general() == GateId::EmptyDir {
            wildcards.push(GateId::all_unknown_empty_dirs());
        }
        wildcards
    }

    /// Returns its name, and the wildcard that a command uses if it would have to list too many such names.
    pub fn names_to_print(&self) -> (GateId, Option<GateId>) {
        (self.id.clone(), self.wildcards().pop())
    }

    /// Returns whether a refusal may offer to keep its acceptance. That must hide neither data nor an outage, and
    /// the workload must have the same name in the next run.
    pub fn is_worth_keeping(&self) -> bool {
        let has_lasting_name = !matches!(self.harm.app.kind.as_str(), "Pod" | "Job");
        !self.harm.volumes().is_empty() && !self.harm.has_data() && has_lasting_name
    }

    /// Returns the narrowest alternatives. `surgeable` names the applications that `--surge` would move.
    pub fn hint(&self, surgeable: &BTreeSet<String>) -> String {
        Self::hint_for_all(std::slice::from_ref(self), surgeable)
    }

    /// Like [`Self::hint`], with each piece of advice once.
    pub fn hint_for_all(findings: &[Self], surgeable: &BTreeSet<String>) -> String {
        let mut by_advice: BTreeMap<&str, Vec<(GateId, Option<GateId>)>> = BTreeMap::new();
        for finding in findings {
            let Self { id, harm } = finding;
            let would_surge = id.general() == GateId::LastReplica && surgeable.contains(&harm.app.path());
            let advice = if would_surge { "add --surge" } else { &harm.advice };
            by_advice.entry(advice).or_default().push(finding.names_to_print());
        }
        let hints = by_advice
            .iter()
            .map(|(advice, names)| format!("{advice}, or add {}", accept_flags(names).join(" ")));
        join(hints, "; ")
    }
}

/// Returns the flags that accept each of `names`, quoted for a shell. See [`AppFinding::names_to_print`].
pub fn accept_flags(names: &[(GateId, Option<GateId>)]) -> Vec<String> {
    let mut members: BTreeMap<&GateId, BTreeSet<&GateId>> = BTreeMap::new();
    for (name, wildcard) in names {
        if let Some(wildcard) = wildcard {
            members.entry(wildcard).or_default().insert(name);
        }
    }

    let mut seen = BTreeSet::new();
    let mut flags = Vec::new();
    for (name, wildcard) in names {
        let name = wildcard.as_ref().filter(|it| members[it].len() > MAX_NAMED_FINDINGS).unwrap_or(name);
        if seen.insert(name) {
            flags.push(format!("--accept {}=\"REASON\"", quote(name)));
        }
    }
    flags
}

/// Returns the name and message of each finding in the forecasts, except `emptydir`, which refuses its pods.
pub fn findings(nodes: &[NodeForecast]) -> Vec<(GateId, String)> {
    let pods = || nodes.iter().flat_map(|node| &node.pods);
    let mut found = Vec::new();
    let verdict = DrainVerdict::combine(nodes.iter().map(|node| &node.verdict));
    let refused: Vec<&PodKey> =
        pods().filter(|pod| matches!(pod.class, PodClass::Refuse(_))).map(|pod| &pod.pod).collect();
    let is_kept = |key: &PodKey| pods().any(|pod| pod.pod == *key && pod.is_kept());
    match &verdict {
        _ if !refused.is_empty() => {
            found
                .push((GateId::PodsRefused, describe_pods(&refused, "cannot be evicted with these options")));
        }
        DrainVerdict::Blocked { by } if by.iter().all(|block| is_kept(&block.pod)) => {}
        DrainVerdict::Blocked { .. } => found.push((GateId::DrainBlocked, verdict.describe())),
        DrainVerdict::Unclear { .. } => found.push((GateId::DrainUnclear, verdict.describe())),
        DrainVerdict::Finishes | DrainVerdict::Waits { .. } => {}
    }

    let without_successor: Vec<String> = pods()
        .filter_map(|pod| match &pod.surge {
            Some(Surge::Fails { why }) => Some(format!("{} ({why})", pod.pod)),
            _ => None,
        })
        .collect();
    if !without_successor.is_empty() {
        let pods = abbreviate(&without_successor, MAX_LISTED_PODS);
        found.push((GateId::Successor, format!("no successor would start for {pods}")));
    }

    let of_apps = app_findings(nodes).into_iter().filter(|finding| finding.id.general() != GateId::EmptyDir);
    found.extend(of_apps.map(|finding| (finding.id, finding.harm.to_string())));

    let unstartable: Vec<String> = pods()
        .filter_map(|pod| match &pod.replacement {
            CannotStart { why } => Some(format!("{} ({why})", pod.pod)),
            _ => None,
        })
        .collect();

    if !unstartable.is_empty() {
        found.push((GateId::CannotStart, describe_unstartable(&unstartable)));
    }

    let victims = pods().flat_map(|pod| &pod.preempts);
    let protected: BTreeSet<_> = victims.filter(|victim| victim.violates.is_some()).collect();
    if !protected.is_empty() {
        found.push((
            GateId::Preemption,
            format!("a replacement could preempt {}", abbreviate(protected, MAX_LISTED_PODS)),
        ));
    }

    for (id, problem, applies) in REPLACEMENT_FINDINGS {
        let affected: Vec<&PodKey> =
            pods().filter(|pod| applies(&pod.replacement)).map(|pod| &pod.pod).collect();
        found.extend((!affected.is_empty()).then(|| (id, describe_pods(&affected, problem))));
    }
    found
}

/// Returns the messages of the findings that stop `--yes`.
pub fn blocking_findings(nodes: &[NodeForecast]) -> impl Iterator<Item = String> {
    findings(nodes)
        .into_iter()
        .filter(|(name, _)| name.weight() > Severity::Advisory)
        .map(|(_, message)| message)
}

#[cfg(test)]
mod tests;

//! Defines how each finding affects a run, and groups failed checks by object for `pitstop check`.

use super::gate::{Gate, GateGroup, GateId, Verdict, nospace_alarm};
use crate::base::offender::{Offender, OffenderKind};
use crate::base::text::{abbreviate, prefixed};
use crate::base::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The effect of a finding on a run. It is the same for every kind of run, in the console and on the command
/// line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// Is reported but does not stop the run.
    #[default]
    #[serde(rename = "word")]
    Advisory,
    /// Stops `--yes` and automatic mode, unless the finding is accepted by name.
    #[serde(rename = "stops-yes")]
    StopsUnlessAccepted,
    /// Always stops the run.
    Stops,
}

/// Returns the findings that `--accept` can name.
pub fn acceptable_names() -> impl Iterator<Item = GateId> {
    GateId::all_in(GateGroup::Finding).filter(|id| id.unacceptable(false).is_none())
}

/// A problem with one object, merged across all checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The names of the checks that reported the object.
    pub gates: Vec<GateId>,
    #[serde(default)]
    pub weight: Severity,
    #[serde(flatten)]
    pub offender: Offender,
    /// How long the problem has existed in milliseconds, if known.
    pub age_ms: Option<u64>,
    /// The objects affected as a result, such as the pods on a node that is down.
    pub consequences: Vec<String>,
    /// The nodes that have failed together, in order, if the finding stands for them all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<crate::base::ids::NodeName>,
}

impl Finding {
    /// Formats the finding as the line that `pitstop check` prints.
    pub fn line(&self, now: Stamp) -> String {
        if self.consequences.is_empty() {
            return self.offender.line(now);
        }
        let what = format!("{}; also affects {}", self.offender.what, self.consequences.join(", "));
        Offender { what, ..self.offender.clone() }.line(now)
    }
}

/// Returns one finding per object, most severe first. An object on a node that is down is listed as a
/// consequence of that node. A full etcd comes first, with its symptoms as consequences.
pub fn collect_findings(gates: &[Gate], now: Stamp) -> Vec<Finding> {
    let failed = || gates.iter().filter(|gate| gate.verdict == Verdict::Failed);
    let offenders = || failed().flat_map(|gate| gate.offenders.iter().map(move |offender| (gate, offender)));
    let down: BTreeSet<&str> = offenders()
        .filter(|(gate, offender)| {
            matches!(gate.name, GateId::ControlPlanes | GateId::Workers | GateId::Node)
                && offender.kind == OffenderKind::Node
        })
        .map(|(_, offender)| offender.name.as_str())
        .collect();

    let mut positions = BTreeMap::new();
    let mut merged: Vec<Finding> = Vec::new();
    let mut by_node: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let is_full = nospace_alarm(gates).is_some();

    let mut symptoms: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (gate, offender) in offenders() {
        // A missing member or leader affects the whole cluster, so it remains a finding of its own.
        let is_local = !matches!(gate.name, GateId::EtcdHealthy | GateId::Leaders);
        if let Some(node) = offender.node.as_ref().filter(|node| is_local && down.contains(node.as_str())) {
            let title = format!("{} {}", offender.kind, offender.title());
            let existing = by_node.entry(node.0.clone().into()).or_default();
            if !existing.contains(&title) {
                existing.push(title);
            }
            continue;
        }

        if is_full && let Some(symptom) = nospace_symptom(gate, offender) {
            symptoms.entry(symptom).or_default().insert(&offender.name);
            continue;
        }

        let position =
            *positions.entry((&offender.kind, &offender.namespace, &offender.name)).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(existing) => existing.merge(&gate.name, offender, now),
            None => merged.push(Finding {
                gates: vec![gate.name.clone()],
                weight: gate.name.weight(),
                offender: offender.clone(),
                age_ms: offender.since.map(|since| elapsed_millis(now, since)),
                consequences: Vec::new(),
                nodes: Vec::new(),
            }),
        }
    }

    for finding in merged.iter_mut().filter(|finding| finding.offender.kind == OffenderKind::Node) {
        finding.consequences = by_node.remove(&finding.offender.name).unwrap_or_default();
    }

    merged.sort_by_key(|finding| {
        (finding.offender.kind != OffenderKind::EtcdAlarm, std::cmp::Reverse(finding.weight))
    });
    if is_full && let Some(alarm) = merged.first_mut() {
        let summarize = |(symptom, names)| format!("{symptom} ({})", abbreviate(names, 3));
        alarm.consequences = symptoms.iter().map(summarize).collect();
    }
    merged
}

/// Names the symptom if rejected writes explain `offender`: leases cannot be renewed, and API servers cannot
/// start.
fn nospace_symptom(gate: &Gate, offender: &Offender) -> Option<&'static str> {
    match gate.name {
        GateId::Api => Some("unready API servers"),
        GateId::ApiEndpoints => Some("outdated API endpoints"),
        GateId::Leaders => Some("stale leader leases"),
        GateId::ControlPlanes | GateId::Workers | GateId::Node if offender.kind == OffenderKind::Lease => {
            Some("stale node heartbeats")
        }
        _ => None,
    }
}

fn elapsed_millis(now: Stamp, since: Stamp) -> u64 {
    u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX)
}

impl Finding {
    fn merge(&mut self, gate: &GateId, offender: &Offender, now: Stamp) {
        if !self.gates.contains(gate) {
            self.gates.push(gate.clone());
            self.weight = self.weight.max(gate.weight());
        }
        if self.offender.what.contains(&offender.what) {
            return;
        }
        let owner = if offender.owner == self.offender.owner { None } else { offender.owner.as_ref() };
        let since = if offender.since == self.offender.since { None } else { offender.since };
        let age = prefixed(" for ", since.map(|since| format_duration(now.since(since))));
        self.offender.what.push_str(&format!("; {}{}{age}", offender.what, prefixed(" by ", owner)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gate(name: &str, offenders: Vec<Offender>) -> Gate {
        Gate::failed(name, "x", offenders, Stamp(0))
    }

    #[test]
    fn merges_findings_per_object_and_folds_pods_into_down_node() {
        let now = Stamp(600_000);
        let gates = [
            gate(
                "workers",
                vec![Offender::new(OffenderKind::Node, "w", "is not Ready").since(Some(Stamp(0)))],
            ),
            gate(
                "cordons",
                vec![
                    Offender::new(OffenderKind::Node, "w", "is cordoned")
                        .with_owner("ann@desk")
                        .since(Some(Stamp(300_000))),
                ],
            ),
            gate(
                "critical-pods",
                vec![
                    Offender::new(OffenderKind::Pod, "proxy-w", "is not Ready")
                        .in_namespace("kube-system")
                        .on_node(Some(&"w".into())),
                    Offender::new(OffenderKind::Pod, "proxy-v", "is not Ready")
                        .in_namespace("kube-system")
                        .on_node(Some(&"v".into())),
                ],
            ),
            Gate::new("dns", "x", Verdict::Passed, "fine", now),
        ];

        let lines: Vec<String> =
            collect_findings(&gates, now).iter().map(|finding| finding.line(now)).collect();
        assert_eq!(
            lines,
            [
                "Node w is not Ready; is cordoned by ann@desk for 5m; also affects Pod kube-system/proxy-w | for 10m",
                "Pod kube-system/proxy-v is not Ready",
            ]
        );
    }
}

//! Summarizes a drain forecast for a confirmation dialog: how many pods are evicted, stay, wait or are
//! blocked, and why.
//!
//! It uses the console's cached rows. The run's own forecast step fetches fresh and more detailed data.

use super::Toggle;
use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone, IMPACT, VERDICT};
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::forecast::drain::{
    ForecastInput, NodeForecast, SurgeSummary, Victim, WarningKind, forecast,
};
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::forecast::pod_wait::PodWait;
use pitstop_domain::health::drain_findings::blocking_findings;
use pitstop_domain::{
    BudgetKey, DrainOptions, DrainVerdict, Expectation, Forecast, NodeName, PodClass, PodKey, PodRow,
    Replacement, TableKind,
};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED_ITEMS: usize = 4;
/// The forecast of a node reads all pods of the cluster. This limit on their total lets a roll's dialog open
/// at once.
const ROLL_FORECAST_PODS: usize = 150_000;

/// The aggregated forecast for draining a set of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainSummary {
    /// Whether the pods have not been listed yet, in which case the other fields are meaningless.
    pub is_unknown: bool,
    pub verdict: DrainVerdict,
    /// Whether a known obstacle would stop the drain.
    pub has_blockers: bool,
    /// The number of pods that can be evicted immediately.
    pub evictable: usize,
    /// The number of pods that stay: `DaemonSet` pods, static pods and unselected pods.
    pub skipped: usize,
    /// The number of pods that must wait for each PDB, with the reason.
    pub waiting: BTreeMap<BudgetKey, (usize, String)>,
    /// Pods that an operator moves instead, with its webhook's response.
    pub handed_over: Vec<(PodKey, String)>,
    /// The number of pods that each PDB blocks, with the reason and whether waiting helps.
    pub blocked: BTreeMap<BudgetKey, (usize, String)>,
    /// Whether some blocked pod stays blocked however long the drain waits.
    pub needs_intervention: bool,
    /// Pods that a drain option refuses or that something other than a PDB blocks, with the reason.
    pub refused: Vec<(PodKey, String)>,
    /// Pods whose eviction cannot be predicted, with the reason.
    pub unclear: Vec<(PodKey, String)>,
    /// The number of pods whose replacement would be unschedulable, by reason.
    pub unschedulable: BTreeMap<String, usize>,
    pub warnings: Vec<String>,
    /// The applications that have no Ready pod elsewhere.
    pub outages: BTreeSet<String>,
    pub surges: SurgeSummary,
    /// Whether `--surge` is off, and would avoid downtime or a block.
    pub surge_would_help: bool,
    pub victims: BTreeSet<Victim>,
    /// The number of pods with `emptyDir` data.
    pub local_data: usize,
    /// The number of pods without a controller.
    pub unmanaged: usize,
    /// The number of pods that run to completion or are marked do-not-disrupt.
    pub awaitable: usize,
    /// The number of `DaemonSet` pods.
    pub daemonset_pods: usize,
    /// Disabled options that some pod requires. Without them, the run would fail before making any change.
    pub required_options: Vec<Toggle>,
    /// The number of nodes of a large roll that count only for the options, and not for the forecast.
    pub later_nodes: usize,
}

impl DrainSummary {
    /// Returns whether a pod is blocked or refused, or could not be rescheduled.
    pub fn is_blocked(&self) -> bool {
        self.has_blockers
    }

    /// Returns the dialog line with the numbers of evicted, remaining and blocked pods.
    pub fn impact_fact(&self) -> Fact {
        if self.is_unknown {
            return Fact::with_tone(
                FactTone::Attention,
                IMPACT,
                "Pods are not loaded yet; cannot check for blocked pods",
            );
        }

        let waits: usize = self.waiting.values().map(|(pods, _)| pods).sum();
        let moves = self.evictable + waits + self.handed_over.len() + self.unclear.len();
        let mut text = format!("evicts {}, skips {}", pluralize(moves, "pod"), self.skipped);
        let blocked: usize = self.blocked.values().map(|(pods, _)| pods).sum::<usize>() + self.refused.len();
        if blocked > 0 {
            text.push_str(&format!(", {blocked} blocked"));
        }
        if self.later_nodes > 0 {
            text.push_str(&format!(", without the last {}", pluralize(self.later_nodes, "node")));
        }
        Fact::plain(IMPACT, text)
    }

    /// Returns the dialog line that states whether the drain will finish, or `None` if the pods are not
    /// loaded.
    pub fn verdict_fact(&self) -> Option<Fact> {
        let tone = match (&self.verdict, self.is_unknown) {
            (_, true) => return None,
            (DrainVerdict::Finishes | DrainVerdict::Waits { .. }, _) if self.later_nodes > 0 => return None,
            (DrainVerdict::Finishes, _) if self.has_blockers => FactTone::Attention,
            (DrainVerdict::Finishes, _) => FactTone::Plain,
            (DrainVerdict::Waits { .. } | DrainVerdict::Unclear { .. }, _) => FactTone::Attention,
            (DrainVerdict::Blocked { .. }, _) => FactTone::Bad,
        };

        let blocked: usize = self.blocked.values().map(|(pods, _)| pods).sum::<usize>() + self.refused.len();
        let is = if blocked == 1 { "is" } else { "are" };
        let text = match &self.verdict {
            DrainVerdict::Blocked { .. } => {
                let suffix = if self.needs_intervention { ". Waiting will not help" } else { "" };
                format!("This drain will not finish: {} {is} blocked{suffix}", pluralize(blocked, "pod"))
            }
            DrainVerdict::Unclear { .. } => "This drain may not finish".to_owned(),
            DrainVerdict::Waits { .. } | DrainVerdict::Finishes if self.has_blockers => {
                "This drain would finish, but is not safe".to_owned()
            }
            DrainVerdict::Waits { new_node: true, .. } => "This drain needs a new node".to_owned(),
            DrainVerdict::Waits { .. } => "This drain will finish after a delay".to_owned(),
            DrainVerdict::Finishes => "This drain will finish: no pods are blocked".to_owned(),
        };
        Some(Fact::with_tone(tone, VERDICT, text))
    }

    /// Returns a dialog line for each obstacle, most serious first.
    pub fn obstacle_facts(&self) -> Vec<Fact> {
        let mut facts = Vec::new();
        if !self.outages.is_empty() {
            facts.push(Fact::with_tone(
                FactTone::Attention,
                "goes down",
                abbreviate(&self.outages, MAX_LISTED_ITEMS),
            ));
        }

        let covered = self.surges.name_covered().map(|names| format!("starts a successor first for {names}"));
        facts.extend(covered.map(|text| Fact::plain("surge", text)));
        facts.extend(truncated_facts(FactTone::Attention, "no surge", &self.surges.exclusions()));

        for (index, (budget, (pods, reason))) in self.blocked.iter().enumerate() {
            let pods = if *pods == 1 { String::new() } else { format!(" ({pods} pods)") };
            let label = if index == 0 { "PDB blocks" } else { "" };
            facts.push(Fact::with_tone(FactTone::Attention, label, format!("{budget}{pods}: {reason}")));
        }

        let format_pods = |list: &[(PodKey, String)]| -> Vec<String> {
            list.iter().map(|(pod, reason)| format!("{pod}: {reason}")).collect()
        };
        facts.extend(truncated_facts(FactTone::Bad, "blocked", &format_pods(&self.refused)));

        for (tone, is_protected) in [(FactTone::Bad, true), (FactTone::Attention, false)] {
            let victims = self.victims.iter().filter(|victim| victim.violates.is_some() == is_protected);
            facts.extend(truncated_facts(
                tone,
                "preempts",
                &victims.map(|victim| format!("possibly {victim}")).collect::<Vec<_>>(),
            ));
        }

        for (reason, pods) in &self.unschedulable {
            let text = format!("{} Pending until the node is back: {reason}", pluralize(*pods, "pod"));
            facts.push(Fact::with_tone(FactTone::Attention, "delayed", text));
        }
        facts.extend(truncated_facts(FactTone::Attention, "uncertain", &format_pods(&self.unclear)));

        facts.extend(truncated_facts(FactTone::Attention, "delayed", &format_pods(&self.handed_over)));
        for (budget, (pods, reason)) in &self.waiting {
            let text = format!("{} will wait for PDB {budget}: {reason}", pluralize(*pods, "pod"));
            facts.push(Fact::with_tone(FactTone::Attention, "delayed", text));
        }
        facts.extend(truncated_facts(FactTone::Attention, "warnings", &self.warnings));
        facts
    }

    /// Describes the effect of `toggle` on this drain.
    pub fn describe_option(&self, toggle: Toggle) -> String {
        match toggle {
            Toggle::IgnoreDaemonsets => {
                format!("leave {} running", pluralize(self.daemonset_pods, "DaemonSet pod"))
            }
            Toggle::DeleteEmptydirData if self.local_data == 0 => "not required".to_owned(),
            Toggle::Force if self.unmanaged == 0 => "not required".to_owned(),
            Toggle::DeleteEmptydirData => {
                format!("{} would lose local data", pluralize(self.local_data, "pod"))
            }
            Toggle::Force => format!("{} without a controller", pluralize(self.unmanaged, "pod")),
            Toggle::DisableEviction => "delete pods, bypassing PDBs".to_owned(),
            Toggle::WaitForPods => {
                format!(
                    "wait {} for {}",
                    PodWait::auto().describe_timeout(),
                    pluralize(self.awaitable, "pod")
                )
            }
            Toggle::Surge => "start a successor first, if there is no spare".to_owned(),
            Toggle::SkipPods => "leave on the node".to_owned(),
        }
    }

    /// Counts the pod for each option that affects it.
    fn count_for_options(&mut self, pod: &PodRow, class: &PodClass, options: &DrainOptions) {
        if matches!(class, PodClass::Refuse(_)) {
            let required = [
                (pod.is_daemon() && !options.ignore_daemonsets, Toggle::IgnoreDaemonsets),
                (!pod.empty_dirs.is_empty() && !options.delete_emptydir_data, Toggle::DeleteEmptydirData),
                (pod.owner.is_none() && !options.force, Toggle::Force),
            ];
            let required =
                required.into_iter().filter_map(|(is_required, toggle)| is_required.then_some(toggle));
            self.required_options.extend(required);
        }

        if matches!(class, PodClass::Evict | PodClass::Refuse(_)) {
            self.local_data += usize::from(!pod.empty_dirs.is_empty());
            self.unmanaged += usize::from(pod.owner.is_none());
        }
        self.awaitable += usize::from(PodWait::auto().awaits(pod));
        self.daemonset_pods += usize::from(pod.is_daemon());
    }

    fn add_pod(&mut self, pod: &PodRow, expected: Forecast, options: &DrainOptions) {
        let key = &expected.pod;
        let is_held_by_surge = expected.is_held_by_surge();
        self.count_for_options(pod, &expected.class, options);
        if expected.causes_downtime() {
            self.outages.insert(format!("{}/{}", key.namespace, pod.application()));
        }

        match expected.expectation {
            Expectation::Moves => self.evictable += usize::from(expected.class != PodClass::Awaited),
            Expectation::Stays => self.skipped += 1,
            Expectation::Waits { budget: None, why } => self.handed_over.push((expected.pod.clone(), why)),
            Expectation::Waits { budget: Some(budget), why: reason } => {
                let (pods, last_reason) = self.waiting.entry(budget).or_default();
                *pods += 1;
                *last_reason = reason;
            }
            Expectation::Blocked { budget, why: reason, helps } => {
                self.needs_intervention |= helps.is_none();
                let reason = match helps {
                    _ if matches!(expected.class, PodClass::Refuse(_)) => reason,
                    None => reason,
                    Some(when) => format!("{reason}. Waiting helps only if {when}"),
                };

                match budget {
                    Some(budget) => {
                        let (pods, last_reason) = self.blocked.entry(budget).or_default();
                        *pods += 1;
                        *last_reason = reason;
                    }
                    None => self.refused.push((key.clone(), reason)),
                }
            }
            Expectation::Unclear { why: reason, .. } => self.unclear.push((key.clone(), reason)),
        }

        if is_held_by_surge {
            return;
        }

        let is_unschedulable = matches!(expected.replacement, Replacement::Nowhere { .. });
        let duplicate_warning = expected.replacement.warning().filter(|_| is_unschedulable);
        if let Replacement::Nowhere { why: reason, tied_to, .. } = expected.replacement {
            let reason = tied_to.map_or(reason, |node| format!("pinned to {node}"));
            *self.unschedulable.entry(reason).or_default() += 1;
        }

        let warnings = expected.warnings.into_iter().filter(|warning| {
            duplicate_warning.as_ref() != Some(&warning.text)
                && !matches!(warning.kind, WarningKind::Preemption | WarningKind::Outage)
        });

        self.victims.extend(expected.preempts);
        for warning in warnings {
            // The list is cut after a few lines.
            let position = if warning.kind == WarningKind::Dependents { 0 } else { self.warnings.len() };
            self.warnings.insert(position, format!("{key}: {warning}"));
        }
    }
}

fn truncated_facts(tone: FactTone, label: &str, lines: &[String]) -> Vec<Fact> {
    let shown = lines.iter().take(MAX_LISTED_ITEMS).enumerate();
    let mut facts: Vec<Fact> = shown
        .map(|(index, text)| Fact::with_tone(tone, if index == 0 { label } else { "" }, text.clone()))
        .collect();
    if let Some(more) = lines.len().checked_sub(MAX_LISTED_ITEMS + 1) {
        facts.push(Fact::with_tone(tone, "", format!("and {} more", more + 1)));
    }
    facts
}

/// Forecasts a drain of `nodes` and aggregates the result.
pub fn summarize_drain(model: &Model, nodes: &[NodeName], options: &DrainOptions) -> DrainSummary {
    summarize(model, options, |input| forecast(input, nodes, options))
}

/// Summarizes the drains of a roll. Unless its nodes stay cordoned, each is back before the next is drained.
pub fn summarize_roll(
    model: &Model,
    nodes: &[NodeName],
    stay_cordoned: bool,
    options: &DrainOptions,
) -> DrainSummary {
    let pods = model.known.cluster.pods();
    let affordable = (ROLL_FORECAST_PODS / pods.rows().len().max(1)).max(1);
    let (first, later) = nodes.split_at(affordable.min(nodes.len()));
    let mut summary = if stay_cordoned {
        summarize_drain(model, first, options)
    } else {
        summarize(model, options, |input| {
            first.chunks(1).flat_map(|node| forecast(input, node, options)).collect()
        })
    };

    summary.later_nodes = later.len();
    for pod in later.iter().flat_map(|node| pods.on_node(node)) {
        summary.count_for_options(pod, &classify(pod, options, true, model.now), options);
    }
    summary
}

fn summarize(
    model: &Model,
    options: &DrainOptions,
    predict: impl FnOnce(&ForecastInput<'_>) -> Vec<NodeForecast>,
) -> DrainSummary {
    let observed = &model.known;
    if !observed.cluster.was_listed(TableKind::Pods)
        || !observed.cluster.was_listed(TableKind::Budgets)
        || !observed.cluster.was_listed(TableKind::Nodes)
    {
        return DrainSummary { is_unknown: true, ..DrainSummary::default() };
    }

    // The run's forecast step checks whether DaemonSets still exist and which pods serve webhooks.
    let mut input = ForecastInput::from_state(&observed.cluster, model.now);
    let report = model.preflight.as_ref().and_then(|preflight| preflight.report.as_ref());
    if let Some(report) = report {
        input.inspection.evictions.defer(&report.deferred);
        report.pods.add_to(&mut input.inspection, observed.cluster.pods().rows());
        input.inspection.scaling.clone_from(&report.scaling);
    }

    let forecasts = predict(&input);
    let mut summary = DrainSummary {
        verdict: DrainVerdict::combine(forecasts.iter().map(|node| &node.verdict)),
        has_blockers: blocking_findings(&forecasts).next().is_some(),
        surges: SurgeSummary::of(forecasts.iter().flat_map(|node| &node.pods), &observed.cluster),
        surge_would_help: report.is_some_and(|report| report.surge_would_help.is_some()),
        ..DrainSummary::default()
    };

    for pod_forecast in forecasts.into_iter().flat_map(|node| node.pods) {
        if let Some(pod) = observed.cluster.pods().rows().get(&pod_forecast.pod) {
            summary.add_pod(pod, pod_forecast, options);
        }
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;
    use pitstop_domain::cluster::feed::{Delta, Observation};

    fn summarize_node(model: &Model, node: &str) -> DrainSummary {
        summarize_drain(model, &[node.into()], &DrainOptions::default())
    }

    #[test]
    fn reports_pdb_with_no_allowed_disruptions_as_blocking() {
        let summary = summarize_node(&samples::model(), "worker-1");
        assert!(summary.is_blocked());
        assert_eq!(summary.evictable, 1);
        let facts = summary.obstacle_facts();
        assert_eq!(summary.impact_fact().text, "evicts 1 pod, skips 0, 1 blocked");
        assert!(facts.iter().any(|fact| fact.text.starts_with("team-a/api:")), "{facts:?}");
    }

    #[test]
    fn warns_about_empty_dir_regardless_of_its_name() {
        let mut model = samples::model();
        let mut pod = samples::pod("team-b", "web", 1, "worker-1");
        pod.node_selector = pitstop_domain::Labels::from([("disk", "ssd")]).into();
        pod.empty_dirs = vec!["nowhere".to_owned()];
        model.known.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        let options = DrainOptions { delete_emptydir_data: true, ..DrainOptions::default() };
        let summary = summarize_drain(&model, &["worker-1".into()], &options);
        assert_eq!(summary.unschedulable.len(), 1, "{summary:?}");
        assert!(summary.warnings.iter().any(|text| text.contains("emptyDir nowhere")), "{summary:?}");
    }

    #[test]
    fn offers_to_wait_for_pod_that_runs_to_completion() {
        let mut model = samples::model();
        let pod = PodRow { may_exit: true, ..samples::pod("team-b", "export", 1, "worker-1") };
        model.known.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        let summary = summarize_node(&model, "worker-1");
        assert_eq!(summary.describe_option(Toggle::WaitForPods), "wait up to 60m for 1 pod");
        assert!(summary.warnings.iter().any(|text| text.contains("loses its work")), "{summary:?}");
    }

    #[test]
    fn reports_unknown_before_pods_are_listed() {
        let mut model = samples::model();
        model.known.cluster = pitstop_domain::cluster::state::ClusterState::default();
        let summary = summarize_node(&model, "worker-1");
        assert!(summary.is_unknown && summary.impact_fact().text.contains("not loaded yet"));
    }
}

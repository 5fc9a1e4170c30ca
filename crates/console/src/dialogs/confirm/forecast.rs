//! Summarizes a drain forecast for a confirmation dialog: how many pods are evicted, stay, wait or are
//! blocked, and why.
//!
//! It uses the console's cached rows. The run's own forecast step fetches fresh and more detailed data.

use super::Toggle;
use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone, IMPACT, labeled_list};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::inspection::Inspection;
use pitstop_domain::forecast::drain::{
    CommonCause, ForecastInput, Forecaster, LeftBehind, NodeForecast, forecast,
};
use pitstop_domain::forecast::finishing_wait::FinishingWait;
use pitstop_domain::forecast::importance::Importance;
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::forecast::pod_wait::PodWait;
use pitstop_domain::health::acceptance::Acceptances;
use pitstop_domain::health::drain_findings::{app_findings, blocking_findings};
use pitstop_domain::run::summary::{DecidedDrain, Entry, Headline, RunSummary, SummaryInput, Topic, Weight};
use pitstop_domain::{DrainOptions, DrainVerdict, GateId, NodeName, PodClass, PodRow, TableKind};
use std::collections::{BTreeMap, BTreeSet};

/// The forecast of a node reads all pods of the cluster. This limit on their total lets a roll's dialog open
/// at once.
const ROLL_FORECAST_PODS: usize = 150_000;

/// The most details of one entry that Tab shows.
const MAX_DETAILS: usize = 100;

/// The aggregated forecast for draining a set of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainSummary {
    /// Whether the pods have not been listed yet, in which case the other fields are meaningless.
    pub is_unknown: bool,
    pub verdict: DrainVerdict,
    /// What the forecast says about the drain that starts.
    pub outlook: Option<Headline>,
    /// Whether a known obstacle would stop the drain.
    pub has_blockers: bool,
    /// The numbers of evicted, skipped and blocked pods.
    pub impact: String,
    /// The entries of the summary that have a checkbox.
    pub decisions: Vec<Entry>,
    /// How many of those checkboxes are required and not checked.
    pub undecided: usize,
    /// The other entries.
    pub digest: Vec<Fact>,
    /// Whether `--surge` is off, and would avoid downtime or a block.
    pub surge_would_help: bool,
    /// The number of pods with `emptyDir` data.
    pub local_data: usize,
    /// The number of pods without a controller.
    pub unmanaged: usize,
    /// The number of pods that run to completion.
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

        let mut text = self.impact.clone();
        if self.later_nodes > 0 {
            text.push_str(&format!(", without the last {}", pluralize(self.later_nodes, "node")));
        }
        Fact::plain(IMPACT, text)
    }

    /// Returns the rows on which the dialog's verdict depends, apart from those of the preflight.
    pub fn headlines(&self) -> Vec<Headline> {
        // The forecast of a large roll covers only its first nodes.
        let outlook = self.outlook.clone().filter(|row| self.later_nodes == 0 || !row.is_promise());
        if self.undecided == 0 || outlook.as_ref().is_some_and(|row| row.weight == Weight::Stop) {
            return Vec::from_iter(outlook);
        }

        let decisions = pluralize(self.undecided, "decision");
        vec![Headline::doubt(
            Weight::Caution,
            format!("This drain needs {decisions}: Space accepts, Esc cancels"),
        )]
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
                format!("erase the emptyDir volumes of {}", pluralize(self.local_data, "pod"))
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
            Toggle::Surge => "start successors first, to avoid a gap or a block".to_owned(),
            Toggle::SkipPods => "leave on the node".to_owned(),
            Toggle::Decide(topic) => topic.label().to_owned(),
        }
    }

    /// Counts the pod for each option that affects it.
    fn count_for_options(
        &mut self,
        pod: &PodRow,
        class: &PodClass,
        options: &DrainOptions,
        now: pitstop_domain::Stamp,
    ) {
        if matches!(class, PodClass::Refuse(_)) {
            let required = [
                (pod.is_daemon() && !options.ignore_daemonsets, Toggle::IgnoreDaemonsets),
                (pod.owner.is_none() && !options.force, Toggle::Force),
            ];
            let required =
                required.into_iter().filter_map(|(is_required, toggle)| is_required.then_some(toggle));
            self.required_options.extend(required);
        }

        if matches!(class, PodClass::Evict | PodClass::Refuse(_)) {
            self.local_data += usize::from(pod.erased_volumes().next().is_some());
            self.unmanaged += usize::from(pod.owner.is_none());
        }
        self.awaitable += usize::from(pod.runs_to_completion() && PodWait::auto().awaits(pod, now));
        self.daemonset_pods += usize::from(pod.is_daemon());
    }

    fn add_entry(&mut self, entry: &Entry) {
        let label = entry.topic.label().to_lowercase();
        let details = entry.details.iter().take(MAX_DETAILS).cloned();
        if entry.topic == Topic::Impact {
            self.impact = entry.lines.concat();
        } else if entry.topic == Topic::NoNewPods {
            // Its first line is the verdict.
            self.digest.extend(labeled_list(
                FactTone::Attention,
                &label,
                entry.lines.iter().skip(1).cloned(),
            ));
        } else if entry.has_acceptance() {
            self.decisions.push(entry.clone());
            self.digest.extend(labeled_list(FactTone::Dim, &label, details));
        } else {
            self.digest.extend(labeled_list(tone_of(entry.topic), &label, entry.lines.clone()));
            self.digest.extend(labeled_list(FactTone::Dim, "", details));
        }
    }
}

fn tone_of(topic: Topic) -> FactTone {
    match topic {
        Topic::Refused => FactTone::Bad,
        Topic::Surge | Topic::Kept => FactTone::Plain,
        // These are commands. The console has a key for them.
        Topic::Remedies => FactTone::Dim,
        _ => FactTone::Attention,
    }
}

/// Forecasts a drain of `nodes` and aggregates the result.
pub fn summarize_drain(model: &Model, nodes: &[NodeName], options: &DrainOptions) -> DrainSummary {
    summarize(model, options, false, |input| forecast(input, nodes, options))
}

/// Returns the wait that lets the finite work on `nodes` finish, if there is one.
pub(super) fn finishing_wait(model: &Model, nodes: &[NodeName]) -> Option<FinishingWait> {
    let pods = nodes.iter().flat_map(|node| model.known.cluster.pods().on_node(node));
    FinishingWait::find(pods.map(|pod| &**pod), model.now)
}

/// Returns what the dialog's preflight has read about the pods.
fn read_inspection(model: &Model) -> Inspection {
    let mut inspection = Inspection::default();
    if let Some(report) = model.preflight.as_ref().and_then(|preflight| preflight.report.as_ref()) {
        report.pods.add_to(&mut inspection, model.known.cluster.pods().rows());
    }
    inspection
}

/// Summarizes what the pods on `nodes` have in memory, which a power cut erases.
pub(super) fn summarize_power_cut(model: &Model, nodes: &[NodeName], options: &DrainOptions) -> DrainSummary {
    let pods = model.known.cluster.pods();
    let inspection = read_inspection(model);
    let residents = nodes.iter().flat_map(|node| pods.on_node(node));
    let lost: Vec<LeftBehind> =
        residents.map(|pod| LeftBehind::in_memory(pod, &inspection.volume_sizes)).collect();
    let findings: Vec<_> = lost.iter().flat_map(LeftBehind::findings).collect();
    let mut entries = RunSummary::default();
    entries
        .add_lost_memory(&findings, &Acceptances::new(&BTreeMap::new(), options, &inspection.kept_answers));

    let mut summary = DrainSummary::default();
    for entry in entries.entries() {
        summary.add_entry(entry);
    }
    summary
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
        summarize(model, options, true, |input| {
            let mut forecaster = Forecaster::new(input);
            first.chunks(1).flat_map(|node| forecaster.forecast(node, options)).collect()
        })
    };

    summary.later_nodes = later.len();
    let inspection = read_inspection(model);
    let accepted = Acceptances::new(&BTreeMap::new(), options, &inspection.kept_answers);
    for pod in later.iter().flat_map(|node| pods.on_node(node)) {
        let class = classify(pod, options, true, model.now);
        // Without a forecast there is no checkbox for a single application.
        let left = LeftBehind::from_pod(pod, true, &inspection.volume_sizes);
        let erases = left
            .findings()
            .any(|finding| finding.id.general() == GateId::EmptyDir && !accepted.covers(&finding));
        if class == PodClass::Evict && erases {
            summary.required_options.push(Toggle::DeleteEmptydirData);
        }
        summary.count_for_options(pod, &class, options, model.now);
    }
    summary
}

fn summarize(
    model: &Model,
    options: &DrainOptions,
    is_sequential: bool,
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
        input.inspection.evictions.pods.extend(report.objections.iter().cloned());
        report.pods.add_to(&mut input.inspection, observed.cluster.pods().rows());
        input.inspection.scaling.clone_from(&report.scaling);
    }

    let mut forecasts = predict(&input);
    let unknown = Importance::default();
    let about = SummaryInput {
        options,
        // What the user has checked keeps its row.
        accept: &BTreeMap::new(),
        importance: report.map_or(&unknown, |report| &report.importance),
        // The option has a row of its own.
        surgeable: &BTreeSet::new(),
        is_sequential,
    };
    let entries = RunSummary::of(&input, &forecasts, about);
    let has_blockers = entries.needs_decision() || blocking_findings(&forecasts).next().is_some();

    // The verdict is about the drain that starts, and that has every decision.
    let decided =
        app_findings(&forecasts).iter().map(|finding| (finding.id.to_string(), String::new())).collect();
    let accepted = Acceptances::new(&decided, options, &input.inspection.kept_answers);
    for node in &mut forecasts {
        node.apply(&accepted);
    }
    let cause = CommonCause::find(&input, &forecasts);
    let mut summary = DrainSummary {
        verdict: DrainVerdict::combine(forecasts.iter().map(|node| &node.verdict)),
        outlook: Headline::of_drain(DecidedDrain { drains: &forecasts, summary: &entries, cause }),
        has_blockers,
        surge_would_help: report.is_some_and(|report| report.surge_would_help.is_some()),
        ..DrainSummary::default()
    };
    for entry in entries.entries() {
        summary.add_entry(entry);
    }

    for pod_forecast in forecasts.iter().flat_map(|node| &node.pods) {
        if let Some(pod) = observed.cluster.pods().rows().get(&pod_forecast.pod) {
            summary.count_for_options(pod, &pod_forecast.class, options, model.now);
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

    fn has_row(summary: &DrainSummary, label: &str, text: &str) -> bool {
        summary.digest.iter().any(|fact| fact.label == label && fact.text.contains(text))
    }

    #[test]
    fn reports_pdb_with_no_allowed_disruptions_as_blocking() {
        let summary = summarize_node(&samples::model(), "worker-1");
        assert!(summary.is_blocked());
        assert_eq!(summary.impact_fact().text, "evicts 1 pod, skips 0, 1 blocked");
        assert!(has_row(&summary, "blocked", "PDB team-a/api:"), "{summary:?}");
    }

    #[test]
    fn pod_that_fits_no_node_is_not_promised_back_with_its_own() {
        let mut model = samples::model();
        let mut pod = samples::pod("team-b", "cache", 1, "worker-1");
        pod.node_selector = pitstop_domain::Labels::from([("disk", "ssd")]).into();
        pod.empty_dirs = vec!["nowhere".into()];
        model.known.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        let decisions = summarize_node(&model, "worker-1").decisions;
        assert!(decisions.iter().any(|entry| entry.topic == Topic::FilesLost), "{decisions:?}");

        let options = DrainOptions { delete_emptydir_data: true, ..DrainOptions::default() };
        let summary = summarize_drain(&model, &["worker-1".into()], &options);
        assert!(has_row(&summary, "downtime", "including its own"), "{summary:?}");
        assert!(has_row(&summary, "erases", "team-b/cache"), "{summary:?}");
        assert!(summary.digest.iter().all(|fact| !fact.text.contains("is back")), "{summary:?}");
    }

    #[test]
    fn offers_to_wait_for_pod_that_runs_to_completion() {
        let mut model = samples::model();
        let pod = PodRow { may_exit: true, ..samples::pod("team-b", "export", 1, "worker-1") };
        model.known.cluster.observe(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        let summary = summarize_node(&model, "worker-1");
        assert_eq!(summary.describe_option(Toggle::WaitForPods), "wait up to 60m for 1 pod");
        assert!(has_row(&summary, "work lost", "team-b/export"), "{summary:?}");
    }

    #[test]
    fn reports_unknown_before_pods_are_listed() {
        let mut model = samples::model();
        model.known.cluster = pitstop_domain::cluster::state::ClusterState::default();
        let summary = summarize_node(&model, "worker-1");
        assert!(summary.is_unknown && summary.impact_fact().text.contains("not loaded yet"));
    }
}

//! The summary of a run before it starts. `plan`, the prompt, a refusal, the dialog and the node's detail pane
//! only lay it out.
//!
//! What has to be resolved or decided comes first, then the harm that needs no decision, then the cost. It names
//! applications, each under one cause. The pods and the scheduler's reasons are in the details of an entry.

mod blocks;
mod consent;
mod decisions;
mod facts;
mod harms;
mod headline;
mod names;
mod stopped;
#[cfg(test)]
mod tests;
mod volumes;

pub use blocks::describe_limit;
pub use consent::Consent;
pub use facts::{RunFacts, describe_accepted, name_nodes};
pub use headline::{DecidedDrain, Headline, Weight};
pub use stopped::StoppedPods;

use crate::base::ids::{NodeName, PodKey};
use crate::base::text::pluralize;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::forecast::drain::{
    CommonCause, Expectation, Forecast, ForecastInput, Forecaster, NodeForecast, Shortage,
};
use crate::forecast::finishing_wait::FinishingWait;
use crate::forecast::importance::Importance;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
pub use crate::forecast::topic::Topic;
use crate::health::acceptance::Acceptances;
use crate::health::drain_findings::AppFinding;
use crate::health::drain_obstacles::DrainObstacles;
use crate::health::gate::GateId;
use std::collections::{BTreeMap, BTreeSet};

/// Of the nodes of a roll, this many are searched for a shortage.
const MAX_MEASURED_NODES: usize = 3;

/// One cause, with all that it affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub topic: Topic,
    pub lines: Vec<String>,
    /// What only `--verbose` and Tab show.
    pub details: Vec<String>,
    /// What the user gives by deciding for it. Empty if there is nothing to decide.
    pub consents: Vec<Consent>,
    /// Whether the run stops unless the user gives them.
    pub is_required: bool,
    /// Its findings that the configuration could accept from now on.
    pub keepable: Vec<GateId>,
}

impl Entry {
    pub fn new(topic: Topic, lines: Vec<String>) -> Self {
        Self {
            topic,
            lines,
            details: Vec::new(),
            consents: Vec::new(),
            is_required: false,
            keepable: Vec::new(),
        }
    }

    /// Makes this a decision without which the run stops.
    #[must_use]
    pub fn requiring(self, consents: Vec<Consent>) -> Self {
        Self { is_required: !consents.is_empty(), consents, ..self }
    }

    /// Returns whether its decision is an acceptance, and not an option of the drain.
    pub fn has_acceptance(&self) -> bool {
        matches!(self.consents.first(), Some(Consent::Accept { .. }))
    }

    #[must_use]
    fn with_details(self, details: Vec<String>) -> Self {
        Self { details, ..self }
    }
}

/// What a summary depends on besides the forecast.
#[derive(Debug, Clone, Copy)]
pub struct SummaryInput<'a> {
    pub options: &'a DrainOptions,
    /// The findings that the user has accepted by name, each with a reason.
    pub accept: &'a BTreeMap<String, String>,
    pub importance: &'a Importance,
    /// The applications that `--surge` would move without a gap, if it is off.
    pub surgeable: &'a BTreeSet<String>,
    /// Whether each node returns before later ones are drained.
    pub is_sequential: bool,
}

/// The entries, in the order in which they are shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunSummary {
    entries: Vec<Entry>,
}

impl RunSummary {
    /// Summarizes `drains`, in which no last pod has been released.
    pub fn of(forecast: &ForecastInput<'_>, drains: &[NodeForecast], input: SummaryInput<'_>) -> Self {
        let shortage = measure_shortage(forecast, drains, input);
        let is_accepted = input.accept.contains_key(GateId::CannotStart.as_str());
        let cause = if is_accepted { None } else { CommonCause::find(forecast, drains) };
        Self::build(&Findings { forecast, drains, input, shortage, cause })
    }

    fn build(findings: &Findings<'_>) -> Self {
        let mut summary = Self::default();
        let entries = [blocks::entries(findings), decisions::entries(findings), harms::entries(findings)];
        for entry in entries.into_iter().flatten() {
            summary.add(entry);
        }
        summary.add(Entry::new(Topic::Impact, vec![count_pods(findings)]));
        summary
    }

    /// Adds the losses of the pods that stay on a node while it restarts. `findings` has one for each pod.
    pub fn add_lost_memory(&mut self, findings: &[AppFinding<'_>], accepted: &Acceptances<'_>) {
        for entry in volumes::entries(findings, accepted, &|_, _| String::new()) {
            self.add(entry);
        }
    }

    /// Inserts `entry` at its place, unless it has no text.
    pub fn add(&mut self, entry: Entry) {
        let place = |entry: &Entry| (entry.topic > Topic::Remedies && !entry.is_required, entry.topic);
        if !entry.lines.is_empty() {
            let index = self.entries.partition_point(|other| place(other) <= place(&entry));
            self.entries.insert(index, entry);
        }
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn find(&self, topic: Topic) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.topic == topic)
    }

    /// Returns whether the run stops for a decision.
    pub fn needs_decision(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_required)
    }

    /// Returns the consents that a printed command may contain.
    pub fn advised_consents(&self) -> Vec<Consent> {
        let decisions = self.entries.iter().filter(|entry| !entry.topic.is_obstacle());
        decisions.flat_map(|entry| entry.consents.clone()).collect()
    }
}

/// Forecasts the drain of `node` alone, for its row in a table and its detail pane. It looks for no relief from a
/// shortage, which would take further forecasts for each node.
pub fn survey_node(
    forecaster: &mut Forecaster<'_>,
    node: &NodeName,
    options: &DrainOptions,
) -> DrainObstacles {
    let (mut obstacles, drains) = DrainObstacles::with_forecast(forecaster, node, options);
    let input = SummaryInput {
        options,
        accept: &BTreeMap::new(),
        importance: &Importance::default(),
        surgeable: &BTreeSet::new(),
        is_sequential: false,
    };
    let shortage = forecaster.measure_shortage(&drains).map(|shortage| (shortage, None));
    let summary = RunSummary::build(&Findings {
        forecast: forecaster.input(),
        drains: &drains,
        input,
        shortage,
        cause: None,
    });

    // The pane has keys for the remedies, and lists the pods.
    let shown = summary.entries.into_iter().filter(|it| !matches!(it.topic, Topic::Remedies | Topic::Impact));
    obstacles.entries = shown.map(|entry| (entry.topic, entry.lines)).collect();
    obstacles
}

/// A shortage and, in a roll, the node during whose drain it arises.
type NodeShortage = (Shortage, Option<NodeName>);

fn measure_shortage(
    forecast: &ForecastInput<'_>,
    drains: &[NodeForecast],
    input: SummaryInput<'_>,
) -> Option<NodeShortage> {
    let lacks_place = |drain: &&NodeForecast| drain.pods.iter().any(Forecast::may_lack_capacity);
    drains.iter().find(lacks_place)?;

    let mut forecaster = Forecaster::new(forecast);
    if !input.is_sequential || drains.len() == 1 {
        let nodes: Vec<NodeName> = drains.iter().map(|drain| drain.node.clone()).collect();
        let mut shortage = forecaster.measure_shortage(drains)?;
        shortage.confirm_relief(forecast, &nodes, input.options);
        return Some((shortage, None));
    }

    // Only the present placement can be stated in figures, so each node is taken as if it were the first.
    drains.iter().filter(lacks_place).take(MAX_MEASURED_NODES).find_map(|drain| {
        let node = std::slice::from_ref(&drain.node);
        let alone = forecaster.forecast(node, input.options);
        let mut shortage = forecaster.measure_shortage(&alone)?;
        shortage.confirm_relief(forecast, node, input.options);
        Some((shortage, Some(drain.node.clone())))
    })
}

/// A pod's forecast, with its row.
type Pod<'a> = (&'a Forecast, &'a PodRow);

/// Everything that the entries are made from.
struct Findings<'a> {
    forecast: &'a ForecastInput<'a>,
    drains: &'a [NodeForecast],
    input: SummaryInput<'a>,
    shortage: Option<NodeShortage>,
    /// Its pods appear in no other entry, unless they need a decision.
    cause: Option<CommonCause>,
}

impl<'a> Findings<'a> {
    fn cluster(&self) -> &'a ClusterState {
        self.forecast.cluster
    }

    fn forecasts(&self) -> impl Iterator<Item = &'a Forecast> {
        self.drains.iter().flat_map(|drain| &drain.pods).filter(|pod| !self.is_explained(&pod.pod))
    }

    fn is_explained(&self, pod: &PodKey) -> bool {
        self.cause.as_ref().is_some_and(|cause| cause.pods.contains(pod))
    }

    fn finishing_wait(&self) -> Option<FinishingWait> {
        let pods = self.drains.iter().flat_map(|drain| self.cluster().pods().on_node(&drain.node));
        FinishingWait::find(pods.map(|pod| &**pod), self.forecast.now)
    }

    /// Returns the pods that `selects` holds for, those of the most important applications first.
    fn select(&self, selects: impl Fn(&Forecast) -> bool) -> Vec<Pod<'a>> {
        let rows = self.cluster().pods().rows();
        let selected = self.forecasts().filter(|pod| selects(pod));
        let mut pods: Vec<Pod<'a>> = selected.filter_map(|pod| Some((pod, rows.get(&pod.pod)?))).collect();
        pods.sort_by_cached_key(|(_, row)| self.input.importance.rank(row));
        pods
    }
}

fn count_pods(findings: &Findings<'_>) -> String {
    let (mut evicted, mut skipped) = (0, 0);
    let mut blocked = findings.cause.as_ref().map_or(0, |cause| cause.pods.len());
    for pod in findings.forecasts() {
        // A pod that waits for a decision is counted as what that decision makes of it.
        let awaits_decision = pod.avoided_outage().is_some() || decisions::needs_option(findings, pod);
        match pod.expectation {
            Expectation::Moves if pod.class == PodClass::Awaited => {}
            Expectation::Stays => skipped += 1,
            Expectation::Blocked { .. } if !awaits_decision => blocked += 1,
            _ => evicted += 1,
        }
    }

    let blocked = if blocked > 0 { format!(", {blocked} blocked") } else { String::new() };
    format!("evicts {}, skips {skipped}{blocked}", pluralize(evicted, "pod"))
}

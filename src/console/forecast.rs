//! Summarizes a drain forecast for a confirmation dialog: how many pods are evicted, stay, wait or are blocked, and
//! why.
//!
//! It uses the console's cached rows. The run's own forecast step fetches fresh and more detailed data.

use super::dialog::{Fact, FactTone, Toggle, VERDICT};
use super::model::Model;
use crate::domain::config::DrainOptions;
use crate::domain::drain::PodClass;
use crate::domain::feed::KeptTable;
use crate::domain::forecast::{
    DrainVerdict, Expectation, Forecast, ForecastInput, Replacement, forecast, stops,
};
use crate::domain::ids::{BudgetKey, NodeName, PodKey};
use crate::domain::pod::PodRow;
use crate::domain::text::count;
use crate::domain::wave::Admission;
use std::collections::{BTreeMap, BTreeSet};

const NAMES: usize = 4;

/// The aggregated forecast for draining a set of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainTally {
    /// Whether the pods have not been listed yet, in which case the other fields are meaningless.
    pub is_unknown: bool,
    pub verdict: DrainVerdict,
    /// Whether a known obstacle would stop the drain.
    pub stops: bool,
    /// The number of pods that can be evicted immediately.
    pub moves: usize,
    /// The number of pods that stay: `DaemonSet` pods, static pods and unselected pods.
    pub stays: usize,
    /// The number of pods that must wait for each PDB, with the reason.
    pub waits: BTreeMap<BudgetKey, (usize, String)>,
    /// The number of pods that each PDB blocks, with the reason and whether waiting helps.
    pub blocked: BTreeMap<BudgetKey, (usize, String)>,
    /// Whether some blocked pod stays blocked however long the drain waits.
    pub is_hopeless: bool,
    /// Pods that a drain option refuses or that something other than a PDB blocks, with the reason.
    pub refused: Vec<(PodKey, String)>,
    /// Pods whose eviction cannot be predicted, with the reason.
    pub unclear: Vec<(PodKey, String)>,
    /// The number of pods whose replacement would be unschedulable, by reason.
    pub homeless: BTreeMap<String, usize>,
    pub warnings: Vec<String>,
    /// The number of pods with `emptyDir` data.
    pub local_data: usize,
    /// The number of pods without a controller.
    pub bare: usize,
    /// The number of `DaemonSet` pods.
    pub daemons: usize,
    /// Disabled options that some pod requires. Without them, the run would fail before making any change.
    pub needed: Vec<Toggle>,
}

impl DrainTally {
    /// Returns whether a pod is blocked or refused, or could not be rescheduled.
    pub fn is_blocked(&self) -> bool {
        self.stops
    }

    /// Returns the dialog line with the numbers of evicted, remaining and blocked pods.
    pub fn count(&self) -> Fact {
        if self.is_unknown {
            return Fact::toned(
                FactTone::Attention,
                "impact",
                "Pods are not loaded yet, so blocked pods cannot be seen",
            );
        }
        let waits: usize = self.waits.values().map(|(pods, _)| pods).sum();
        let moves = self.moves + waits + self.unclear.len();
        let mut words = format!("moves {}, {} stay", count(moves, "pod"), self.stays);
        let blocked: usize = self.blocked.values().map(|(pods, _)| pods).sum::<usize>() + self.refused.len();
        if blocked > 0 {
            words.push_str(&format!(", {blocked} blocked"));
        }
        Fact::plain("impact", words)
    }

    /// Returns the dialog line that states whether the drain will finish, or `None` if the pods are not loaded.
    pub fn verdict(&self) -> Option<Fact> {
        let tone = match (&self.verdict, self.is_unknown) {
            (_, true) => return None,
            (DrainVerdict::Finishes, _) => FactTone::Plain,
            (DrainVerdict::Waits { .. } | DrainVerdict::Unclear { .. }, _) => FactTone::Attention,
            (DrainVerdict::Blocked { .. }, _) => FactTone::Bad,
        };
        let blocked: usize = self.blocked.values().map(|(pods, _)| pods).sum::<usize>() + self.refused.len();
        let is = if blocked == 1 { "is" } else { "are" };
        let words = match &self.verdict {
            DrainVerdict::Blocked { .. } => {
                let hopeless = if self.is_hopeless { ". Waiting does not help" } else { "" };
                format!("This drain will get stuck: {} {is} blocked{hopeless}", count(blocked, "pod"))
            }
            DrainVerdict::Unclear { .. } => "This drain may get stuck".to_owned(),
            DrainVerdict::Waits { .. } => "This drain will finish, after some waiting".to_owned(),
            DrainVerdict::Finishes => "This drain will finish: nothing blocks it".to_owned(),
        };
        Some(Fact::toned(tone, VERDICT, words))
    }

    /// Returns a dialog line for each obstacle, most serious first.
    pub fn obstacles(&self) -> Vec<Fact> {
        let mut facts = Vec::new();
        for (budget, (pods, why)) in &self.blocked {
            let pods = if *pods == 1 { String::new() } else { format!(" ({pods} pods)") };
            let label = if facts.is_empty() { "blocks" } else { "" };
            facts.push(Fact::toned(FactTone::Attention, label, format!("{budget}{pods}: {why}")));
        }
        let named = |list: &[(PodKey, String)]| -> Vec<String> {
            list.iter().map(|(pod, why)| format!("{pod}: {why}")).collect()
        };
        facts.extend(some(FactTone::Bad, "blocks", &named(&self.refused)));
        for (why, pods) in &self.homeless {
            let text = format!("{} until the node is back: {why}", count(*pods, "pod"));
            facts.push(Fact::toned(FactTone::Attention, "waits", text));
        }
        facts.extend(some(FactTone::Attention, "unclear", &named(&self.unclear)));
        for (budget, (pods, why)) in &self.waits {
            let text = format!("{} of {budget} will wait: {why}", count(*pods, "pod"));
            facts.push(Fact::toned(FactTone::Attention, "waits", text));
        }
        facts.extend(some(FactTone::Attention, "warnings", &self.warnings));
        facts
    }

    /// Describes the effect of `toggle` on this drain.
    pub fn words_for(&self, toggle: Toggle) -> String {
        match toggle {
            Toggle::IgnoreDaemonsets => {
                format!("leave {} where they are", count(self.daemons, "DaemonSet pod"))
            }
            Toggle::DeleteEmptydirData if self.local_data == 0 => "not needed".to_owned(),
            Toggle::Force if self.bare == 0 => "not needed".to_owned(),
            Toggle::DeleteEmptydirData => {
                format!("{} would lose local data", count(self.local_data, "pod"))
            }
            Toggle::Force => format!("{} without a controller", count(self.bare, "pod")),
            Toggle::DisableEviction => "deletes pods and ignores their budgets".to_owned(),
            Toggle::SkipPods => "stay on the node".to_owned(),
        }
    }

    fn add(&mut self, pod: &PodRow, expected: Forecast, options: &DrainOptions) {
        let key = &expected.pod;
        if matches!(expected.class, PodClass::Refuse(_)) {
            let wants = [
                (pod.is_daemon() && !options.ignore_daemonsets, Toggle::IgnoreDaemonsets),
                (!pod.empty_dirs.is_empty() && !options.delete_emptydir_data, Toggle::DeleteEmptydirData),
                (pod.owner.is_none() && !options.force, Toggle::Force),
            ];
            let wants = wants.into_iter().filter_map(|(is_wanted, toggle)| is_wanted.then_some(toggle));
            self.needed.extend(wants);
        }
        match expected.expectation {
            Expectation::Moves => self.moves += 1,
            Expectation::Stays => self.stays += 1,
            Expectation::Waits { budget, why } => {
                let (pods, words) = self.waits.entry(budget).or_default();
                *pods += 1;
                *words = why;
            }
            Expectation::Blocked { budget, why, helps } => {
                self.is_hopeless |= helps.is_none();
                let why = match helps {
                    _ if matches!(expected.class, PodClass::Refuse(_)) => why,
                    None => why,
                    Some(when) => format!("{why}. Waiting helps only if {when}"),
                };
                match budget {
                    Some(budget) => {
                        let (pods, words) = self.blocked.entry(budget).or_default();
                        *pods += 1;
                        *words = why;
                    }
                    None => self.refused.push((key.clone(), why)),
                }
            }
            Expectation::Unclear { why, .. } => self.unclear.push((key.clone(), why)),
        }
        let is_homeless = matches!(expected.replacement, Replacement::Nowhere { .. });
        let told = expected.replacement.warning().filter(|_| is_homeless);
        if let Replacement::Nowhere { why, tied_to, .. } = expected.replacement {
            let why = tied_to.map_or(why, |node| format!("tied to {node} until it is back"));
            *self.homeless.entry(why).or_default() += 1;
        }
        if matches!(expected.class, PodClass::Evict | PodClass::Refuse(_)) {
            self.local_data += usize::from(!pod.empty_dirs.is_empty());
            self.bare += usize::from(pod.owner.is_none());
        }
        self.daemons += usize::from(pod.is_daemon());
        let warnings = expected.warnings.into_iter().filter(|text| told.as_ref() != Some(text));
        self.warnings.extend(warnings.map(|text| format!("{key}: {text}")));
    }
}

fn some(tone: FactTone, label: &str, lines: &[String]) -> Vec<Fact> {
    let shown = lines.iter().take(NAMES).enumerate();
    let mut facts: Vec<Fact> =
        shown.map(|(at, text)| Fact::toned(tone, if at == 0 { label } else { "" }, text.clone())).collect();
    if let Some(more) = lines.len().checked_sub(NAMES + 1) {
        facts.push(Fact::toned(tone, "", format!("and {} more", more + 1)));
    }
    facts
}

/// Forecasts a drain of `nodes` and aggregates the result.
pub fn tally(model: &Model, nodes: &[NodeName], options: &DrainOptions) -> DrainTally {
    let known = &model.known;
    if !known.cluster.has(KeptTable::Pods)
        || !known.cluster.has(KeptTable::Budgets)
        || !known.cluster.has(KeptTable::Nodes)
    {
        return DrainTally { is_unknown: true, ..DrainTally::default() };
    }
    // The run's forecast step checks whether DaemonSets still exist and which pods serve webhooks.
    let (lost_daemonsets, admission) = (BTreeSet::new(), Admission::default());
    let scene = ForecastInput { cluster: &known.cluster, lost_daemonsets, admission, now: model.now };
    let told = forecast(&scene, nodes, options);
    let mut tally = DrainTally {
        verdict: DrainVerdict::of_all(told.iter().map(|node| &node.verdict)),
        stops: stops(&told).next().is_some(),
        ..DrainTally::default()
    };
    for one in told.into_iter().flat_map(|node| node.pods) {
        if let Some(pod) = known.cluster.pods().rows().get(&one.pod) {
            tally.add(pod, one, options);
        }
    }
    tally
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::samples;
    use crate::domain::feed::{Delta, Observation};

    fn of(model: &Model, node: &str) -> DrainTally {
        tally(model, &[node.into()], &DrainOptions::default())
    }

    #[test]
    fn a_budget_without_a_pod_to_spare_blocks_and_the_words_say_so() {
        let tally = of(&samples::model(), "worker-1");
        assert!(tally.is_blocked());
        assert_eq!(tally.moves, 1);
        let facts = tally.obstacles();
        assert_eq!(tally.count().text, "moves 1 pod, 0 stay, 1 blocked");
        assert!(facts.iter().any(|fact| fact.text.starts_with("team-a/api:")), "{facts:?}");
    }

    #[test]
    fn what_is_lost_is_told_whatever_its_name() {
        let mut model = samples::model();
        let mut pod = samples::pod("team-b", "web", 1, "worker-1");
        pod.node_selector = std::collections::BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]).into();
        pod.empty_dirs = vec!["nowhere".to_owned()];
        model.known.cluster.see(Observation::Pods(vec![Delta::Upsert(pod.into())]));
        let options = DrainOptions { delete_emptydir_data: true, ..DrainOptions::default() };
        let tally = tally(&model, &["worker-1".into()], &options);
        assert_eq!(tally.homeless.len(), 1, "{tally:?}");
        assert!(tally.warnings.iter().any(|words| words.contains("emptyDir nowhere")), "{tally:?}");
    }

    #[test]
    fn an_unlisted_cluster_is_unknown_and_not_empty() {
        let mut model = samples::model();
        model.known.cluster = crate::domain::cluster::ClusterState::default();
        let tally = of(&model, "worker-1");
        assert!(tally.is_unknown && tally.count().text.contains("not loaded yet"));
    }
}

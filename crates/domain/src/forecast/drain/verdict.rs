//! Merges simulation results into a verdict on whether a drain will finish, and describes each obstacle.

use super::budgets::BlockReason;
use super::simulation::{PodOutcome, SimulatedDrain, SimulatedPod};
use super::termination::termination_expectation;
use super::{Expectation, Forecast, ForecastInput, Replacement};
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::text::{abbreviate, join, pluralize};
use crate::base::time::Stamp;
use crate::cluster::inspection::EvictionAnswer;
use crate::cluster::operators::{AllowsEviction, BudgetManager, Operator, Release, find_budget_manager};
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::webhook_cycle::describe_wait;
use crate::forecast::last_pod::LastPodForecast;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::Surge;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A pod that prevents a drain from finishing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainBlock {
    pub pod: PodKey,
    /// The PDB that blocks the eviction, or `None` if the cause is something else.
    pub budget: Option<BudgetKey>,
    /// Whether the drain options refuse the pod, in which case the drain does not start.
    pub refused: bool,
    pub why: String,
    /// The condition under which waiting would help, or `None` if it never does.
    pub helps: Option<String>,
}

impl DrainBlock {
    /// Describes the blocking PDB, the reason and whether waiting helps.
    fn describe(&self) -> String {
        let prefix = self.budget.as_ref().map(|key| format!("blocked by PDB {key}: ")).unwrap_or_default();
        format!("{prefix}{}", self.describe_reason())
    }

    /// Describes the reason and whether waiting helps.
    pub(crate) fn describe_reason(&self) -> String {
        let wait = match &self.helps {
            _ if self.refused => String::new(),
            None => "; waiting will not help".to_owned(),
            Some(when) => format!("; waiting helps only if {when}"),
        };
        format!("{}{wait}", self.why)
    }

    /// Formats one line for each group of pods that are blocked for the same reason.
    pub fn lines(blocks: &[Self]) -> Vec<String> {
        let mut groups: Vec<(String, Vec<String>)> = Vec::new();
        for block in blocks {
            let description = block.describe();
            let pod = block.pod.to_string();
            match groups.iter_mut().find(|(existing, _)| *existing == description) {
                Some((_, pods)) => pods.push(pod),
                None => groups.push((description, vec![pod])),
            }
        }
        groups.iter().map(|(description, pods)| format!("{}: {description}", abbreviate(pods, 2))).collect()
    }
}

/// The predicted result of a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum DrainVerdict {
    /// Every pod can be evicted immediately.
    #[default]
    Finishes,
    /// The drain finishes, but some evictions wait for these PDBs, for a new node, or else for an operator.
    Waits {
        on: Vec<BudgetKey>,
        /// Whether some replacement needs a node that an autoscaler is assumed to add.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        new_node: bool,
    },
    /// The drain cannot finish unless something changes.
    Blocked { by: Vec<DrainBlock> },
    /// The result cannot be predicted.
    Unclear { why: Vec<String> },
}

impl DrainVerdict {
    /// Describes the verdict in one line.
    pub fn describe(&self) -> String {
        match self {
            Self::Finishes => "will finish".to_owned(),
            Self::Waits { new_node: true, .. } => "needs a new node".to_owned(),
            Self::Waits { on, .. } if on.is_empty() => {
                "waits for an operator, for an unknown time".to_owned()
            }
            Self::Waits { on, .. } => format!("will finish after waiting for {}", join(on, ", ")),
            Self::Blocked { by } => format!("will not finish: {}", summarize_blocks(by)),
            Self::Unclear { why } => format!("unknown: {}", why.join("; ")),
        }
    }

    pub fn is_blocked(&self) -> bool {
        matches!(self, Self::Blocked { .. })
    }

    pub fn blocking_budgets(&self) -> BTreeSet<&BudgetKey> {
        let Self::Blocked { by } = self else { return BTreeSet::new() };
        by.iter().filter_map(|block| block.budget.as_ref()).collect()
    }

    /// Combines the verdicts of several drains into the most severe one, merging the details of that
    /// severity.
    pub fn combine<'v>(verdicts: impl IntoIterator<Item = &'v DrainVerdict>) -> DrainVerdict {
        let mut on: Option<BTreeSet<BudgetKey>> = None;
        let mut by = Vec::new();
        let mut why = Vec::new();
        let mut needs_node = false;
        for verdict in verdicts {
            match verdict {
                Self::Finishes => {}
                Self::Waits { on: items, new_node } => {
                    on.get_or_insert_default().extend(items.iter().cloned());
                    needs_node |= new_node;
                }
                Self::Blocked { by: items } => by.extend(items.iter().cloned()),
                Self::Unclear { why: items } => why.extend(items.iter().cloned()),
            }
        }
        Self::most_severe(on, needs_node, by, why)
    }

    /// Returns the most severe verdict that has any details.
    fn most_severe(
        on: Option<BTreeSet<BudgetKey>>,
        new_node: bool,
        by: Vec<DrainBlock>,
        why: Vec<String>,
    ) -> Self {
        if !by.is_empty() {
            Self::Blocked { by }
        } else if !why.is_empty() {
            Self::Unclear { why }
        } else if on.is_some() || new_node {
            Self::Waits { on: on.into_iter().flatten().collect(), new_node }
        } else {
            Self::Finishes
        }
    }
}

/// Summarizes blocked pods, such as `2 pods refused, 3 pods blocked by billing/ledger`.
fn summarize_blocks(by: &[DrainBlock]) -> String {
    let refused = by.iter().filter(|block| block.refused).count();
    let mut budgets: BTreeMap<String, usize> = BTreeMap::new();
    for block in by.iter().filter(|block| !block.refused) {
        let cause = match &block.budget {
            Some(budget) => format!("by {budget}"),
            None => format!("({})", block.why),
        };
        *budgets.entry(cause).or_default() += 1;
    }
    let refused =
        (refused > 0).then(|| format!("{} not evictable with these options", pluralize(refused, "pod")));
    let blocked = budgets.iter().map(|(cause, pods)| format!("{} blocked {cause}", pluralize(*pods, "pod")));
    refused.into_iter().chain(blocked).collect::<Vec<_>>().join(", ")
}

/// The result for one pod, merged across all simulated scenarios.
pub(super) struct MergedPod<'a> {
    pub row: &'a PodRow,
    pub class: PodClass,
    pub expectation: Expectation,
    pub replacement: Replacement,
    pub victims: BTreeSet<super::Victim>,
    pub surge: Option<Surge>,
    pub last_pod: Option<LastPodForecast>,
    /// By the first scenario, which has the typical scheduler.
    pub has_staying_replica: bool,
}

/// Finds replacements that landed on another drained node and were unschedulable after the second eviction,
/// keyed by the original pod.
///
/// The result is unclear if this happens only in some scenarios.
pub(super) fn stranded_replacements<'a>(
    simulations: &[Vec<SimulatedDrain<'a>>],
) -> BTreeMap<&'a PodKey, Replacement> {
    let mut found: BTreeMap<&PodKey, (usize, String)> = BTreeMap::new();
    for simulation in simulations {
        let mut seen = BTreeSet::new();
        for pod in simulation.iter().flatten().filter(|pod| pod.is_replacement && pod.is_evicted()) {
            if let Replacement::Nowhere { why, .. } = &pod.replacement
                && seen.insert(&pod.row.key)
            {
                found.entry(&pod.row.key).or_insert((0, why.clone())).0 += 1;
            }
        }
    }

    let to_replacement = |(occurrences, why): (usize, String)| {
        if occurrences == simulations.len() {
            Replacement::Nowhere { why, tied_to: None, returns: true }
        } else {
            Replacement::Unclear { why }
        }
    };
    found.into_iter().map(|(key, occurrences)| (key, to_replacement(occurrences))).collect()
}

/// Merges the scenarios pod by pod. A result on which they disagree becomes unclear.
pub(super) fn merge<'a>(
    input: &ForecastInput<'a>,
    options: &DrainOptions,
    scenarios: &[&SimulatedDrain<'a>],
    stranded: &BTreeMap<&'a PodKey, Replacement>,
) -> Vec<MergedPod<'a>> {
    let Some((first, others)) = scenarios.split_first() else { return Vec::new() };
    let index = |scenario: &&SimulatedDrain<'a>| -> BTreeMap<&'a PodKey, SimulatedPod<'a>> {
        scenario.iter().filter(|pod| !pod.is_replacement).map(|pod| (&pod.row.key, pod.clone())).collect()
    };
    let others: Vec<_> = others.iter().map(index).collect();
    let originals = first.iter().filter(|pod| !pod.is_replacement);

    originals
        .map(|pod| {
            let mut all = vec![pod.clone()];
            all.extend(others.iter().filter_map(|scenario| scenario.get(&pod.row.key).cloned()));

            let merged = merge_replacements(&all);
            let stranded = stranded.get(&pod.row.key).filter(|_| merged.moves());
            let replacement = stranded.cloned().unwrap_or(merged);
            let termination = termination_expectation(input, options, pod.row, &pod.class);
            let answer = input.inspection.evictions.pods.get(&pod.row.key);
            let answer = answer.filter(|_| termination.is_none() && pod.class == PodClass::Evict);
            let expectation = termination.unwrap_or_else(|| merge_expectations(input, &all));
            let replacement = match (replacement, &expectation) {
                // It is unknown whether the pod is evicted at all. A pinned one has no other outcome then.
                (Replacement::Nowhere { why, tied_to: None, .. }, Expectation::Unclear { .. }) => {
                    Replacement::Unclear { why }
                }
                (other, _) => other,
            };
            let expectation = with_answer(expectation, answer);
            let surge = super::successors::merge(all.iter().map(|scenario| scenario.surge.as_ref()));
            let last_pod = super::last_pods::merge(all.iter().map(|scenario| scenario.last_pod.as_ref()));
            let victims = all.into_iter().flat_map(|scenario| scenario.victims).collect();
            let class = pod.class.clone();
            MergedPod {
                row: pod.row,
                class,
                expectation,
                replacement,
                victims,
                surge,
                last_pod,
                has_staying_replica: pod.has_staying_replica,
            }
            .with_surge()
        })
        .collect()
}

impl MergedPod<'_> {
    /// Corrects the result by the surge. The simulation evicts a pod even if its surge fails, as the drain
    /// does only once the user has accepted that.
    fn with_surge(mut self) -> Self {
        match &self.surge {
            Some(Surge::Fails { why }) if !matches!(self.expectation, Expectation::Blocked { .. }) => {
                let why = format!("its successor would not start: {why}");
                self.expectation = Expectation::Blocked { budget: None, why, helps: None };
            }
            Some(Surge::Unclear { .. }) => self.replacement = Replacement::Elsewhere,
            _ => {}
        }
        self
    }
}

impl SimulatedPod<'_> {
    /// Returns whether the simulation has evicted the pod, and the drain would not keep it.
    fn is_evicted(&self) -> bool {
        let is_kept = matches!(self.surge, Some(Surge::Fails { .. }))
            || self.last_pod.as_ref().is_some_and(|it| it.harm.is_some());
        matches!(self.outcome, PodOutcome::Evicted(_)) && !is_kept
    }
}

/// Corrects what the PDBs predict by the dry run, because a webhook sees the eviction first.
fn with_answer(expectation: Expectation, answer: Option<&EvictionAnswer>) -> Expectation {
    match (answer, expectation) {
        (None | Some(EvictionAnswer::Admitted), expectation) => expectation,
        (Some(EvictionAnswer::OperatorMoves(why)), _) => {
            Expectation::Waits { budget: None, why: why.clone() }
        }
        (Some(EvictionAnswer::Immovable(why)), _) => {
            Expectation::Blocked { budget: None, why: why.clone(), helps: None }
        }
        (Some(EvictionAnswer::Refused(refusal)), Expectation::Blocked { budget, why, helps }) => {
            Expectation::Blocked { budget, why: format!("{why}; also, {refusal}"), helps }
        }
        // The refusal may be temporary, so the drain still tries. After a 429, an unknown operator may also move the
        // pod without an eviction, which its PDB would not prevent.
        (Some(EvictionAnswer::Refused(why) | EvictionAnswer::Postponed(why)), _) => {
            Expectation::Unclear { budget: None, why: why.clone() }
        }
    }
}

/// Says what an exhausted PDB is waiting for if its status counts fewer healthy pods than there are. The
/// controller updates the status only after a pod has become Ready, and the two are not read at the same
/// instant.
fn describe_lag(input: &ForecastInput<'_>, block: &BlockReason) -> Option<String> {
    let BlockReason::Exhausted(key, ..) = block else { return None };
    let budget = input.cluster.budgets().get(key)?;
    uncounted_ready_pods(input.cluster, budget)
        .map(|ready| format!("its status catches up with its {ready} Ready pods"))
}

/// Returns the number of Ready pods if it allows a disruption that the PDB's status does not show yet.
pub fn uncounted_ready_pods(
    cluster: &ClusterState,
    budget: &crate::cluster::budget::BudgetRow,
) -> Option<i32> {
    let ready = cluster
        .pods_covered_by(budget)
        .filter(|pod| pod.has_ready_condition && pod.deleting.is_none())
        .count();
    i32::try_from(ready).ok().filter(|ready| *ready > budget.healthy.max(budget.desired))
}

fn merge_expectations(input: &ForecastInput<'_>, scenarios: &[SimulatedPod<'_>]) -> Expectation {
    let refusals: Vec<(&BlockReason, &Vec<String>)> = scenarios
        .iter()
        .filter_map(|scenario| match &scenario.outcome {
            PodOutcome::Blocked(block, awaited) => Some((block, awaited)),
            _ => None,
        })
        .collect();

    if let Some(unclear) = data_safety_expectation(scenarios, refusals.is_empty()) {
        return unclear;
    }

    if let Some((block, awaited)) = refusals.first() {
        let budget = block.budget().cloned();
        if let Some(expectation) = release_expectation(input.cluster, scenarios[0].row, block, input.now) {
            return expectation;
        }

        let why = describe_block(block, awaited);
        return if refusals.len() == scenarios.len() {
            let condition = if awaited.len() == 1 { "it becomes Ready" } else { "they become Ready" };
            let helps =
                (!awaited.is_empty()).then(|| condition.to_owned()).or_else(|| describe_lag(input, block));
            let helps =
                helps.or_else(|| super::running_job(scenarios[0].row).map(|job| format!("{job} finishes")));
            let helps = match block {
                BlockReason::Webhook(_) => Some("that webhook gets a Ready pod".to_owned()),
                _ => helps,
            };
            Expectation::Blocked { budget, why, helps }
        } else {
            Expectation::Unclear { budget, why }
        };
    }

    match scenarios.first().map(|scenario| (&scenario.outcome, &scenario.class)) {
        Some((PodOutcome::Stays, PodClass::Refuse(reasons))) => {
            Expectation::Blocked { budget: None, why: reasons.join("; "), helps: None }
        }
        None | Some((PodOutcome::Stays, _)) => Expectation::Stays,
        Some((PodOutcome::Evicted(Some(block)), _)) => {
            block.budget().cloned().map_or(Expectation::Moves, |budget| {
                let why = match block {
                    BlockReason::Exhausted(_, desired, healthy) => {
                        format!("requires {desired} healthy, has {healthy} until another is Ready")
                    }
                    other => describe_block(other, &[]),
                };
                Expectation::Waits { budget: Some(budget), why }
            })
        }
        Some(_) => Expectation::Moves,
    }
}

/// Returns an unclear result if an operator adjusts the PDB according to data safety, because pod readiness
/// then does not predict evictions.
fn data_safety_expectation(scenarios: &[SimulatedPod<'_>], is_evicted: bool) -> Option<Expectation> {
    let operator = Operator::from_labels(&scenarios.first()?.row.labels)?;
    let is_unpredictable =
        operator.release == Release::WhenDataIsSafe && (is_evicted || operator.may_release_whole_node());
    let budget = scenarios.iter().find_map(|scenario| match &scenario.outcome {
        PodOutcome::Evicted(Some(BlockReason::Exhausted(budget, ..)))
        | PodOutcome::Blocked(BlockReason::Exhausted(budget, ..), _) => Some(budget),
        _ => None,
    });
    let budget = budget.filter(|_| is_unpredictable)?.clone();
    Some(Expectation::Unclear { budget: Some(budget), why: operator.describe() })
}

/// Returns whether some of the `covered` pods keep their PDB from being computed, and all leave with `pod`.
pub(crate) fn drain_removes_unscalable<'a>(covered: impl Iterator<Item = &'a PodRow>, pod: &PodRow) -> bool {
    let mut unscalable = covered.filter(|other| other.has_unscalable_owner()).peekable();
    unscalable.peek().is_some() && unscalable.all(|other| other.is_finished() && other.node == pod.node)
}

/// Returns what becomes of a PDB that never allows an eviction, if the drain or an operator changes that.
pub(super) fn release_expectation(
    cluster: &ClusterState,
    pod: &PodRow,
    block: &BlockReason,
    now: Stamp,
) -> Option<Expectation> {
    let BlockReason::Never(key, _) = block else { return None };
    let covered = cluster.pods().covered_by(key).iter().map(|pod| &**pod);
    if cluster.budgets().get(key)?.sync_failed.is_some() && drain_removes_unscalable(covered, pod) {
        let why = "the PDB has no status until the drain has removed the finished pod of a Job".to_owned();
        return Some(Expectation::Unclear { budget: Some(key.clone()), why });
    }

    let neighbors = cluster.pods().in_namespace(&pod.key.namespace).map(|pod| &**pod);
    let BudgetManager { allows, description: why, .. } = find_budget_manager(pod, neighbors, now)?;
    match allows {
        AllowsEviction::Automatically => Some(Expectation::Waits { budget: Some(key.clone()), why }),
        AllowsEviction::Conditionally => Some(Expectation::Unclear { budget: Some(key.clone()), why }),
        AllowsEviction::Never => Some(Expectation::Blocked { budget: Some(key.clone()), why, helps: None }),
        AllowsEviction::PerBudget => None,
    }
}

pub(super) fn describe_block(block: &BlockReason, awaited: &[String]) -> String {
    match block {
        BlockReason::MultipleBudgets(keys) => {
            let names = join(keys.iter().map(|key| &key.name), ", ");
            format!("covered by multiple PDBs ({names}), so eviction always fails")
        }
        BlockReason::Never(_, why) | BlockReason::Operator(_, why) => why.clone(),
        BlockReason::Webhook(name) => describe_wait(name),
        BlockReason::Stale(_) => "its status is out of date, so allowed disruptions are unknown".to_owned(),
        BlockReason::Exhausted(_, desired, healthy) if awaited.is_empty() && healthy > desired => {
            format!("0 disruptions allowed yet ({healthy} healthy, {desired} required)")
        }
        BlockReason::Exhausted(_, desired, healthy) if awaited.is_empty() => {
            format!("0 disruptions allowed ({healthy} healthy, {desired} required)")
        }
        BlockReason::Exhausted(_, desired, healthy) => {
            format!("{healthy} healthy, {desired} required; missing {}", abbreviate(awaited, 2))
        }
    }
}

fn merge_replacements(scenarios: &[SimulatedPod<'_>]) -> Replacement {
    let evicted = scenarios.iter().filter(|scenario| matches!(scenario.outcome, PodOutcome::Evicted(_)));
    let replacements: Vec<&Replacement> = evicted.map(|scenario| &scenario.replacement).collect();
    match scenarios.first() {
        Some(blocked) if replacements.is_empty() => blocked.replacement.clone(),
        _ => common_replacement(&replacements),
    }
}

/// Returns the outcome on which all scenarios agree, or an unclear one.
pub(super) fn common_replacement(evicted: &[&Replacement]) -> Replacement {
    let Some(first) = evicted.first() else { return Replacement::None };
    if evicted.iter().all(|other| std::mem::discriminant(*other) == std::mem::discriminant(*first)) {
        return (*first).clone();
    }
    // Which pods get the room that is left depends on their order.
    if evicted.iter().all(|other| other.moves()) {
        return Replacement::NewNode;
    }
    Replacement::Unclear { why: evicted.iter().find_map(|other| other.why()).unwrap_or_default().to_owned() }
}

/// Derives the verdict for one node from the forecasts of its pods.
pub(super) fn node_verdict(
    cluster: &ClusterState,
    node: &NodeName,
    pods: &[Forecast],
    scenarios: &[&SimulatedDrain<'_>],
) -> DrainVerdict {
    if !cluster.nodes.contains_key(node) {
        return DrainVerdict::Unclear { why: vec![format!("node {node} not found")] };
    }

    verdict_of(pods, blocked_replacements(scenarios))
}

/// `doubts` concern the pods that are not on the node yet.
pub(super) fn verdict_of(pods: &[Forecast], doubts: BTreeSet<String>) -> DrainVerdict {
    let mut on: Option<BTreeSet<BudgetKey>> = None;
    let mut by = Vec::new();
    let mut uncertainties = Vec::new();
    for pod in pods {
        match &pod.expectation {
            Expectation::Moves | Expectation::Stays => {}
            Expectation::Waits { budget, .. } => on.get_or_insert_default().extend(budget.clone()),
            Expectation::Blocked { budget, why, helps } => by.push(DrainBlock {
                pod: pod.pod.clone(),
                budget: budget.clone(),
                refused: matches!(pod.class, PodClass::Refuse(_)),
                why: why.clone(),
                helps: helps.clone(),
            }),
            Expectation::Unclear { why, .. } => uncertainties.push(format!("{}: {why}", pod.pod)),
        }
    }

    uncertainties.extend(doubts);
    let new_node = pods.iter().any(|pod| pod.replacement == Replacement::NewNode);
    DrainVerdict::most_severe(on, new_node, by, uncertainties)
}

fn blocked_replacements(scenarios: &[&SimulatedDrain<'_>]) -> BTreeSet<String> {
    let pods = scenarios.iter().copied().flatten().filter(|pod| pod.is_replacement);
    pods.filter_map(|pod| match &pod.outcome {
        PodOutcome::Blocked(block, awaited) => {
            let why = describe_block(block, awaited);
            Some(format!("the replacement of {}, if scheduled here: {why}", pod.row.key))
        }
        _ => match &pod.surge {
            Some(Surge::Fails { why }) => Some(format!(
                "the replacement of {}, if scheduled here: its successor would not start: {why}",
                pod.row.key
            )),
            _ => {
                let harm = pod.last_pod.as_ref()?.harm.as_ref()?;
                Some(format!("the replacement of {}, if scheduled here, stays: {}", pod.row.key, harm.cause))
            }
        },
    })
    .collect()
}

//! Merges simulation results into a verdict on whether a drain will finish, and describes each obstacle.

use super::budgets::Hold;
use super::play::{Ended, PodOutcome, SimulatedDrain};
use super::{Expectation, Forecast, ForecastInput, Replacement};
use crate::change::OUT_OF_SERVICE;
use crate::cluster::ClusterState;
use crate::drain::PodClass;
use crate::ids::{BudgetKey, NodeName, PodKey};
use crate::node::Readiness;
use crate::operators::{AllowsEviction, BudgetKeeper, Operator, Release, keeper};
use crate::pod::PodRow;
use crate::text::count;
use crate::time::brief;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long past its grace period a terminating pod must be to count as stuck.
const OVERDUE: Duration = Duration::from_mins(1);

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
    fn words(&self) -> String {
        let by = self.budget.as_ref().map(|budget| format!("blocked by budget {budget}: "));
        let by = by.unwrap_or_default();
        let wait = match &self.helps {
            _ if self.refused => String::new(),
            None => "; waiting does not help".to_owned(),
            Some(when) => format!("; waiting helps only if {when}"),
        };
        format!("{by}{}{wait}", self.why)
    }

    /// Formats one line for each group of pods that are blocked for the same reason.
    pub fn lines(blocks: &[Self]) -> Vec<String> {
        let mut alike: Vec<(String, Vec<String>)> = Vec::new();
        for block in blocks {
            let (words, pod) = (block.words(), block.pod.to_string());
            match alike.iter_mut().find(|(known, _)| *known == words) {
                Some((_, pods)) => pods.push(pod),
                None => alike.push((words, vec![pod])),
            }
        }
        alike.into_iter().map(|(words, pods)| format!("{}: {words}", few(&pods))).collect()
    }
}

/// The predicted result of a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum DrainVerdict {
    /// Every pod can be evicted immediately.
    #[default]
    Finishes,
    /// The drain finishes, but some evictions wait for these PDBs.
    Waits { on: Vec<BudgetKey> },
    /// The drain cannot finish unless something changes.
    Blocked { by: Vec<DrainBlock> },
    /// The result cannot be predicted.
    Unclear { why: Vec<String> },
}

impl DrainVerdict {
    /// Describes the verdict in one line.
    pub fn words(&self) -> String {
        match self {
            Self::Finishes => "will finish".to_owned(),
            Self::Waits { on } => {
                let names: Vec<String> = on.iter().map(ToString::to_string).collect();
                format!("will finish, but waits for {}", names.join(", "))
            }
            Self::Blocked { by } => format!("will not finish: {}", blocked_words(by)),
            Self::Unclear { why } => format!("unknown: {}", why.join("; ")),
        }
    }

    pub fn is_blocked(&self) -> bool {
        matches!(self, Self::Blocked { .. })
    }

    /// Combines the verdicts of several drains into the most severe one, merging the details of that severity.
    pub fn of_all<'v>(verdicts: impl IntoIterator<Item = &'v DrainVerdict>) -> DrainVerdict {
        let (mut on, mut by, mut why) = (BTreeSet::new(), Vec::new(), Vec::new());
        for verdict in verdicts {
            match verdict {
                Self::Finishes => {}
                Self::Waits { on: some } => on.extend(some.iter().cloned()),
                Self::Blocked { by: some } => by.extend(some.iter().cloned()),
                Self::Unclear { why: some } => why.extend(some.iter().cloned()),
            }
        }
        if !by.is_empty() {
            Self::Blocked { by }
        } else if !why.is_empty() {
            Self::Unclear { why }
        } else if !on.is_empty() {
            Self::Waits { on: on.into_iter().collect() }
        } else {
            Self::Finishes
        }
    }
}

/// Summarizes blocked pods, such as `2 pods refused, 3 pods blocked by billing/ledger`.
fn blocked_words(by: &[DrainBlock]) -> String {
    let refused = by.iter().filter(|block| block.refused).count();
    let mut budgets: BTreeMap<String, usize> = BTreeMap::new();
    for block in by.iter().filter(|block| !block.refused) {
        let what = match &block.budget {
            Some(budget) => format!("by {budget}"),
            None => format!("({})", block.why),
        };
        *budgets.entry(what).or_default() += 1;
    }
    let refused = (refused > 0).then(|| format!("{} refused with these options", count(refused, "pod")));
    let blocked = budgets.iter().map(|(what, pods)| format!("{} blocked {what}", count(*pods, "pod")));
    refused.into_iter().chain(blocked).collect::<Vec<_>>().join(", ")
}

/// The result for one pod, merged across all simulated scenarios.
pub(super) struct Merged<'a> {
    pub row: &'a PodRow,
    pub class: PodClass,
    pub expectation: Expectation,
    pub replacement: Replacement,
}

/// Finds replacements that landed on another drained node and were unschedulable after the second eviction, keyed by
/// the original pod.
///
/// The result is unclear if this happens only in some scenarios.
pub(super) fn later_ends<'a>(plays: &[Vec<SimulatedDrain<'a>>]) -> BTreeMap<&'a PodKey, Replacement> {
    let mut found: BTreeMap<&PodKey, (usize, String)> = BTreeMap::new();
    for play in plays {
        let mut seen = BTreeSet::new();
        for pod in play.iter().flat_map(|node| &node.pods).filter(|pod| pod.is_replacement) {
            if let Replacement::Nowhere { why, .. } = &pod.replacement
                && seen.insert(&pod.row.key)
            {
                found.entry(&pod.row.key).or_insert((0, why.clone())).0 += 1;
            }
        }
    }
    let end = |(ways, why): (usize, String)| {
        if ways == plays.len() {
            Replacement::Nowhere { why, tied_to: None, returns: true }
        } else {
            Replacement::Unclear { why }
        }
    };
    found.into_iter().map(|(key, ways)| (key, end(ways))).collect()
}

/// Merges the scenarios pod by pod. A result on which they disagree becomes unclear.
pub(super) fn merge<'a>(
    scene: &ForecastInput<'a>,
    ways: &[&SimulatedDrain<'a>],
    ends: &BTreeMap<&'a PodKey, Replacement>,
) -> Vec<Merged<'a>> {
    let Some((first, others)) = ways.split_first() else { return Vec::new() };
    let index = |way: &&SimulatedDrain<'a>| -> BTreeMap<&'a PodKey, Ended<'a>> {
        let own = way.pods.iter().filter(|pod| !pod.is_replacement);
        own.map(|pod| (&pod.row.key, pod.clone())).collect()
    };
    let others: Vec<_> = others.iter().map(index).collect();
    let own = first.pods.iter().filter(|pod| !pod.is_replacement);
    own.map(|pod| {
        let mut all = vec![pod.clone()];
        all.extend(others.iter().filter_map(|way| way.get(&pod.row.key).cloned()));
        let replacement = match replacement(&all) {
            Replacement::Elsewhere => ends.get(&pod.row.key).cloned().unwrap_or(Replacement::Elsewhere),
            other => other,
        };
        let expectation = lingers(scene, pod.row, &pod.class).unwrap_or_else(|| expectation(scene, &all));
        let replacement = match (replacement, &expectation) {
            // It is unknown whether the pod is evicted at all.
            (Replacement::Nowhere { why, .. }, Expectation::Unclear { .. }) => Replacement::Unclear { why },
            (other, _) => other,
        };
        Merged { row: pod.row, class: pod.class.clone(), expectation, replacement }
    })
    .collect()
}

fn expectation(scene: &ForecastInput<'_>, ways: &[Ended<'_>]) -> Expectation {
    let held: Vec<(&Hold, &Vec<String>)> = ways
        .iter()
        .filter_map(|way| match &way.outcome {
            PodOutcome::Held(hold, needs) => Some((hold, needs)),
            _ => None,
        })
        .collect();
    if let Some(unread) = data_first(ways, held.is_empty()) {
        return unread;
    }
    if let Some((hold, needs)) = held.first() {
        let budget = hold.budget().cloned();
        let kept = ways.first().and_then(|way| {
            keeper(way.row, scene.cluster.pods().within(&way.row.key.namespace).map(|pod| &**pod))
        });
        if let (Hold::Never(budget, _), Some(BudgetKeeper { lets, words: why, .. })) = (hold, kept) {
            let budget = budget.clone();
            match lets {
                AllowsEviction::ByItself => return Expectation::Waits { budget, why },
                AllowsEviction::Perhaps => return Expectation::Unclear { budget: Some(budget), why },
                AllowsEviction::Never => {
                    return Expectation::Blocked { budget: Some(budget), why, helps: None };
                }
                AllowsEviction::AsTheBudget => {}
            }
        }
        let why = why(hold, needs);
        return if held.len() == ways.len() {
            let helps = (!needs.is_empty()).then(|| helps(needs));
            Expectation::Blocked { budget, why, helps }
        } else {
            Expectation::Unclear { budget, why }
        };
    }
    match ways.first().map(|way| (&way.outcome, &way.class)) {
        Some((PodOutcome::Stays, PodClass::Refuse(reasons))) => {
            Expectation::Blocked { budget: None, why: reasons.join("; "), helps: None }
        }
        None | Some((PodOutcome::Stays, _)) => Expectation::Stays,
        Some((PodOutcome::Went(Some(hold)), _)) => {
            hold.budget().cloned().map_or(Expectation::Moves, |budget| {
                let why = match hold {
                    Hold::Full(_, wants, has) => {
                        format!("needs {wants} healthy, has {has} until another is Ready")
                    }
                    other => why(other, &[]),
                };
                Expectation::Waits { budget, why }
            })
        }
        Some(_) => Expectation::Moves,
    }
}

/// Returns an unclear result if an operator adjusts the PDB according to data safety, because pod readiness then does
/// not predict evictions.
fn data_first(ways: &[Ended<'_>], will_go: bool) -> Option<Expectation> {
    let operator = Operator::of(&ways.first()?.row.labels)?;
    let is_unread = operator.release == Release::WhenDataIsSafe && (will_go || operator.frees_node());
    let budget = ways.iter().find_map(|way| match &way.outcome {
        PodOutcome::Went(Some(Hold::Full(budget, ..))) | PodOutcome::Held(Hold::Full(budget, ..), _) => {
            Some(budget)
        }
        _ => None,
    });
    let budget = budget.filter(|_| is_unread)?.clone();
    Some(Expectation::Unclear { budget: Some(budget), why: operator.words() })
}

fn why(hold: &Hold, needs: &[String]) -> String {
    match hold {
        Hold::Several(keys) => {
            let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
            format!("more than one budget covers it ({}), so every eviction is refused", names.join(", "))
        }
        Hold::Never(_, why) | Hold::Operator(_, why) => why.clone(),
        Hold::Stale(_) => "its status is older than its spec: what it will allow is unknown".to_owned(),
        Hold::Full(_, wants, has) if needs.is_empty() && has > wants => {
            format!("needs {wants} healthy pods and has {has}, but allows none yet")
        }
        Hold::Full(_, wants, has) if needs.is_empty() => {
            format!("needs {wants} healthy, has {has}: no pod to spare")
        }
        Hold::Full(_, wants, has) => {
            format!("needs {wants} healthy, has {has}; missing: {}", few(needs))
        }
    }
}

fn helps(needs: &[String]) -> String {
    if needs.len() == 1 { "it becomes Ready".to_owned() } else { "they become Ready".to_owned() }
}

/// Joins the first two items and appends the number of remaining ones.
fn few(list: &[String]) -> String {
    let mut words = list.iter().take(2).cloned().collect::<Vec<_>>().join(", ");
    if let Some(more) = list.len().checked_sub(2).filter(|more| *more > 0) {
        words.push_str(&format!(" and {more} more"));
    }
    words
}

fn replacement(ways: &[Ended<'_>]) -> Replacement {
    let went: Vec<&Replacement> = ways
        .iter()
        .filter(|way| matches!(way.outcome, PodOutcome::Went(_)))
        .map(|way| &way.replacement)
        .collect();
    let Some(first) = went.first() else { return Replacement::None };
    let is_same = went.iter().all(|other| std::mem::discriminant(*other) == std::mem::discriminant(*first));
    if is_same {
        return (*first).clone();
    }
    let doubt = went.iter().find_map(|other| match other {
        Replacement::Nowhere { why, .. } | Replacement::Returns { why } | Replacement::Unclear { why } => {
            Some(why.clone())
        }
        _ => None,
    });
    Replacement::Unclear { why: doubt.unwrap_or_default() }
}

/// Predicts whether a finalizer, an unready node or an overdue termination keeps a deleted pod from going away.
fn lingers(scene: &ForecastInput<'_>, pod: &PodRow, class: &PodClass) -> Option<Expectation> {
    if matches!(class, PodClass::Skip(_) | PodClass::Refuse(_)) {
        return None;
    }
    let blocked = |why: String, helps: &str| {
        Some(Expectation::Blocked { budget: None, why, helps: Some(helps.to_owned()) })
    };
    let unclear = |why: String| Some(Expectation::Unclear { budget: None, why });
    let overdue = pod.deleting.map(|end| scene.now.since(end)).filter(|late| *late > OVERDUE);
    let holders = pod.holders();
    if !holders.is_empty() {
        let holders = holders.join(", ");
        return match overdue {
            Some(late) => blocked(
                format!("held by finalizer {holders}, {} after its grace", brief(late)),
                "the controller of the finalizer removes it",
            ),
            None => unclear(format!("goes only when finalizer {holders} is removed by its controller")),
        };
    }
    if pod.is_finished() {
        return None;
    }
    let node = pod.node.as_ref().and_then(|node| scene.cluster.nodes.get(node));
    match node.map(|node| node.readiness) {
        Some(Readiness::Unknown) => {
            let name = pod.node.as_ref().map_or("", |node| node.as_str());
            let way = format!(
                "the node reports again. If its machine is off for good: {}, or {}",
                crate::cmd!("kubectl taint node {} {}=nodeshutdown:NoExecute", name, OUT_OF_SERVICE),
                crate::cmd!("pitstop replace {}", name)
            );
            blocked("its node is down, so nothing can stop the pod".to_owned(), &way)
        }
        Some(Readiness::NotReady) => {
            unclear("its node is not Ready: whether it stops there is unknown".to_owned())
        }
        _ => overdue
            .and_then(|late| unclear(format!("still there {} after its grace period ended", brief(late)))),
    }
}

/// Derives the verdict for one node from the forecasts of its pods.
pub(super) fn of_node(
    cluster: &ClusterState,
    node: &NodeName,
    pods: &[Forecast],
    ways: &[&SimulatedDrain<'_>],
) -> DrainVerdict {
    if !cluster.nodes.contains_key(node) {
        return DrainVerdict::Unclear { why: vec![format!("the node {node} is unknown")] };
    }
    let (mut on, mut by, mut doubts) = (BTreeSet::new(), Vec::new(), Vec::new());
    for pod in pods {
        match &pod.expectation {
            Expectation::Moves | Expectation::Stays => {}
            Expectation::Waits { budget, .. } => drop(on.insert(budget.clone())),
            Expectation::Blocked { budget, why, helps } => by.push(DrainBlock {
                pod: pod.pod.clone(),
                budget: budget.clone(),
                refused: matches!(pod.class, PodClass::Refuse(_)),
                why: why.clone(),
                helps: helps.clone(),
            }),
            Expectation::Unclear { why, .. } => doubts.push(format!("{}: {why}", pod.pod)),
        }
    }
    doubts.extend(replacements(ways));
    if !by.is_empty() {
        DrainVerdict::Blocked { by }
    } else if !doubts.is_empty() {
        DrainVerdict::Unclear { why: doubts }
    } else if !on.is_empty() {
        DrainVerdict::Waits { on: on.into_iter().collect() }
    } else {
        DrainVerdict::Finishes
    }
}

fn replacements(ways: &[&SimulatedDrain<'_>]) -> BTreeSet<String> {
    let pods = ways.iter().flat_map(|way| &way.pods).filter(|pod| pod.is_replacement);
    pods.filter_map(|pod| match &pod.outcome {
        PodOutcome::Held(hold, needs) => {
            Some(format!("the replacement of {}, if it comes here: {}", pod.row.key, why(hold, needs)))
        }
        _ => None,
    })
    .collect()
}

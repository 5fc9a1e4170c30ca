//! Builds an offer for each applicable remedy, with its preconditions, impact and undo. Each submodule covers one
//! family of remedies.

mod explained;
mod pods;
mod relax;
mod skip;
mod surge;
mod wait;

use super::class::{BlockClass, BlockFinding};
use super::detect::known_operator;
use super::facts::{BudgetFacts, CoveredPod, Learned, Workload};
use super::impact::{causes_downtime, data_risk};
use super::keepers::{Keeper, Keepers};
use super::{Remedy, size};
use crate::budget::Demand;
use crate::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Whether a remedy's precondition is met.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Met {
    Yes,
    No,
    Unknown,
}

impl fmt::Display for Met {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Yes => "met",
            Self::No => "not met",
            Self::Unknown => "unknown",
        })
    }
}

/// A precondition of a remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// A description of the precondition.
    pub what: String,
    pub met: Met,
    /// The evidence for the result. May be empty.
    pub why: String,
}

impl Condition {
    /// Returns the evidence for an unmet precondition, or its description if there is no evidence.
    pub fn lack(&self) -> &str {
        if self.why.is_empty() { &self.what } else { &self.why }
    }

    fn new(what: &str, met: Met, why: impl Into<String>) -> Self {
        Self { what: what.to_owned(), met, why: why.into() }
    }

    fn check(what: &str, is_met: bool, why: impl Into<String>) -> Self {
        Self::new(what, if is_met { Met::Yes } else { Met::No }, why)
    }

    /// Evaluates a fetched value. The result is unknown if the value could not be fetched.
    fn known<T>(what: &str, fact: &Learned<T>, judge: impl FnOnce(&T) -> (bool, String)) -> Self {
        match fact {
            Ok(fact) => {
                let (is_met, why) = judge(fact);
                Self::check(what, is_met, why)
            }
            Err(why) => Self::new(what, Met::Unknown, why),
        }
    }
}

/// A remedy evaluated against the current state of a PDB.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub remedy: Remedy,
    pub title: String,
    pub conditions: Vec<Condition>,
    /// The expected impact on the application.
    pub effect: String,
    /// Whether it leaves a workload without a healthy pod. `effect` then starts with `DOWNTIME`.
    #[serde(default)]
    pub downtime: bool,
    /// The equivalent shell commands, in order.
    pub commands: Vec<String>,
    /// Warnings about what can go wrong.
    pub traps: Vec<String>,
    /// A description of what is reverted afterwards.
    pub restores: String,
    /// The number of replicas that a surge adds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surge: Option<i32>,
    /// The requirement that the PDB has while it is relaxed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relaxed: Option<Demand>,
}

impl Offer {
    fn new(remedy: Remedy, effect: &str) -> Self {
        Self {
            remedy,
            title: remedy.title().to_owned(),
            conditions: Vec::new(),
            effect: effect.to_owned(),
            downtime: false,
            commands: Vec::new(),
            traps: Vec::new(),
            restores: "nothing".to_owned(),
            surge: None,
            relaxed: None,
        }
    }

    fn needs(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    fn types(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    fn beware(mut self, trap: impl Into<String>) -> Self {
        self.traps.push(trap.into());
        self
    }

    /// Replaces the effect with a downtime warning if `is_down`.
    fn downtime_if(mut self, is_down: bool, effect: &str) -> Self {
        if is_down {
            (self.downtime, self.effect) = (true, format!("DOWNTIME {effect}"));
        }
        self
    }

    fn restores(mut self, words: impl Into<String>) -> Self {
        self.restores = words.into();
        self
    }

    /// Returns whether pitstop can apply the remedy and no precondition is known to be unmet.
    pub fn may_run(&self) -> bool {
        self.remedy.is_carried_out() && self.missing().is_none()
    }

    /// Returns the first unmet precondition.
    pub fn missing(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.met == Met::No)
    }

    /// Returns whether any precondition could not be verified.
    pub fn is_unsure(&self) -> bool {
        self.conditions.iter().any(|condition| condition.met == Met::Unknown)
    }
}

/// Returns the applicable offers, safest first, and notes on what was ruled out or could not be fetched.
pub(super) fn offers(facts: &BudgetFacts, findings: &[BlockFinding]) -> (Vec<Offer>, Vec<String>) {
    let mut notes = Vec::new();
    if findings.is_empty() {
        return (Vec::new(), notes);
    }
    let case = Case { facts, findings };
    let mut offers = vec![wait::wait(&case)];
    offers.extend(explained::safe(&case));
    offers.extend(surge::surge(&case, &mut notes));
    offers.extend(surge::restart(&case));
    offers.extend(relax::allow_unhealthy(&case));
    offers.extend(pods::delete_unready(&case));
    offers.extend(relax::relax(&case));
    offers.extend(skip::skips(&case));
    offers.extend(pods::delete_healthy(&case));
    offers.extend(pods::disable_eviction(&case));
    offers.extend(pods::out_of_service(&case));
    offers.extend(explained::last_resorts(&case));
    if facts.is_unprotected() || facts.targets().any(|pod| facts.grave(&pod.row).is_some()) {
        // Neither eviction nor deletion terminates a pod on a dead node.
        offers.retain(|offer| {
            matches!(
                offer.remedy,
                Remedy::SkipPod | Remedy::SkipNode | Remedy::OutOfService | Remedy::ForceDelete
            )
        });
    }
    for offer in &mut offers {
        if let Some(why) = data_risk(facts, offer.remedy) {
            offer.conditions.insert(0, Condition::new("the PDB does not guard data", Met::No, why));
        }
    }
    offers.sort_by_key(|offer| offer.remedy);
    for unread in [
        facts.workloads.as_ref().err().map(|why| format!("the owners of its pods: {why}")),
        facts.nodes.as_ref().err().map(|why| format!("the nodes: {why}")),
    ] {
        notes.extend(unread.map(|words| format!("unknown: {words}")));
    }
    (offers, notes)
}

/// The facts about a PDB and the findings derived from them.
struct Case<'a> {
    facts: &'a BudgetFacts,
    findings: &'a [BlockFinding],
}

impl<'a> Case<'a> {
    fn has(&self, class: BlockClass) -> bool {
        self.findings.iter().any(|finding| finding.class == class)
    }

    fn has_any(&self, classes: &[BlockClass]) -> bool {
        classes.iter().any(|class| self.has(*class))
    }

    /// Whether removing the `removed` pods leaves a workload of this PDB without a healthy pod.
    fn is_down_without(&self, removed: impl Fn(&PodRow) -> bool) -> bool {
        let pods: Vec<&PodRow> = self.facts.pods.iter().map(|pod| &*pod.row).collect();
        causes_downtime(&pods, removed)
    }

    /// Returns the target pods that are not terminating yet.
    fn targets(&self) -> impl Iterator<Item = &'a CoveredPod> {
        self.facts.targets().filter(|pod| pod.row.deleting.is_none())
    }

    fn first(&self, ready: bool) -> Option<&'a CoveredPod> {
        self.targets().find(|pod| pod.row.ready == ready)
    }

    /// Returns the workload that owns the target pods, or `None` if there are several. Falls back to the PDB's only
    /// workload if no target has one.
    fn workload(&self) -> Learned<Option<&'a Workload>> {
        let workloads = self.facts.workloads.as_ref().map_err(Clone::clone)?;
        let mut of_targets =
            self.targets().filter_map(|pod| workloads.iter().find(|workload| workload.owns(&pod.row)));
        match of_targets.next() {
            Some(first) if of_targets.all(|other| other.key == first.key) => Ok(Some(first)),
            Some(_) => Ok(None),
            None => Ok(self.facts.only_workload()),
        }
    }

    fn needs_target(&self) -> Condition {
        let names: Vec<&str> = self.targets().map(|pod| pod.row.key.name.as_str()).collect();
        let why = match names.as_slice() {
            [] => "none of its pods is on a cordoned node. Cordon the node, or name the pod".to_owned(),
            [one] => (*one).to_owned(),
            [first, more @ ..] => format!("{first} and {} more", more.len()),
        };
        Condition::check("a pod that is to move", !names.is_empty(), why)
    }

    fn needs_room(&self) -> Condition {
        Condition::known("another node has room for the new pod", &self.facts.room, |nodes| {
            match nodes.as_slice() {
                [] => (false, "no schedulable node has room for one more pod".to_owned()),
                [one] => (true, one.to_string()),
                [one, more @ ..] => (true, format!("{one} and {} more", more.len())),
            }
        })
    }
}

/// Lists first what bypassing the PDB of a known operator would cost.
fn past_operator(case: &Case<'_>, mut offer: Offer) -> Offer {
    let Some((operator, _)) = known_operator(case.facts) else { return offer };
    offer.traps.insert(0, operator.loss.to_owned());
    offer
}

/// Checks that no deployment tool reverts changes to `fields`. Returns the precondition and an optional warning.
fn kept_by(keepers: &Keepers, fields: &[&str], namespace: &str) -> (Condition, Option<String>) {
    let what = format!("no other tool resets {}", fields.join(" or "));
    match keepers.of(fields) {
        None => {
            let others: Vec<&str> =
                keepers.others(fields).into_iter().map(super::keepers::Tool::name).collect();
            let why = match others.as_slice() {
                [] => "no such manager in managedFields".to_owned(),
                names => format!("{} tracks it and does not manage that field", names.join(", ")),
            };
            (Condition::new(&what, Met::Yes, why), None)
        }
        Some(Keeper { tool, evidence, .. }) if !tool.reverts() => {
            let trap = format!("{} writes it again at the next release", tool.name());
            (Condition::new(&what, Met::Yes, format!("{evidence}: only a release writes it")), Some(trap))
        }
        Some(keeper) => {
            let words = format!(
                "{}: {} resets it within minutes unless it is suspended",
                keeper.evidence,
                keeper.tool.name()
            );
            let trap = format!("suspend {} first: {}", keeper.tool.name(), keeper.suspend(namespace));
            (Condition::new(&what, Met::Unknown, words), Some(trap))
        }
    }
}

/// Returns the PDB's expected pod count, or the number of covered pods if the status has none.
fn counted(facts: &BudgetFacts) -> i32 {
    if facts.budget.expected > 0 {
        facts.budget.expected
    } else {
        i32::try_from(facts.pods.len()).unwrap_or(i32::MAX)
    }
}

/// Returns the number of replicas to add, or `None` if a surge is unnecessary, too large or ineffective. The last two
/// cases add a note.
fn small_surge(facts: &BudgetFacts, notes: &mut Vec<String>) -> Option<i32> {
    let pods = counted(facts);
    match size::surge(facts.spec.demand, pods) {
        Some(0) => None,
        Some(delta) if delta <= size::LARGEST_SURGE => Some(delta),
        Some(delta) => {
            notes.push(format!(
                "{} of {pods} would need {delta} more pods: too many to offer",
                facts.spec.demand
            ));
            None
        }
        None => {
            notes.push(format!("more pods do not help, {} needs all of them", facts.spec.demand));
            None
        }
    }
}

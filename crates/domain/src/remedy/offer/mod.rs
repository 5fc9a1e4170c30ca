//! Builds an offer for each applicable remedy, with its preconditions, impact and undo. Each submodule covers one
//! family of remedies.

mod manual;
mod pods;
mod relax;
mod skip;
mod surge;
mod wait;

use super::class::{BlockClass, BlockFinding};
use super::detect::known_operator;
use super::facts::{BudgetFacts, CoveredPod, Fetched, Workload};
use super::impact::{causes_downtime, data_risk};
use super::managers::{FieldManager, Ownership};
use super::{Remedy, size};
use crate::{BudgetConstraint, PodRow};
use serde::{Deserialize, Serialize};

enum_table! {
    /// Whether a remedy's precondition is met.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Met {
        Yes => "met",
        No => "not met",
        Unknown => "unknown",
    }

    /// Returns the display text.
    fn label(self) -> &'static str;
}

impl_display!(Met, |met| "{}", met.label());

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
    pub fn unmet_reason(&self) -> &str {
        if self.why.is_empty() { &self.what } else { &self.why }
    }

    fn new(description: &str, met: Met, reason: impl Into<String>) -> Self {
        Self { what: description.to_owned(), met, why: reason.into() }
    }

    fn check(description: &str, is_met: bool, reason: impl Into<String>) -> Self {
        Self::new(description, if is_met { Met::Yes } else { Met::No }, reason)
    }

    /// Evaluates a fetched value. The result is unknown if the value could not be fetched.
    fn from_fetched<T>(
        description: &str,
        fact: &Fetched<T>,
        evaluate: impl FnOnce(&T) -> (bool, String),
    ) -> Self {
        match fact {
            Ok(fact) => {
                let (is_met, reason) = evaluate(fact);
                Self::check(description, is_met, reason)
            }
            Err(reason) => Self::new(description, Met::Unknown, reason),
        }
    }
}

/// A remedy evaluated against the current state of a PDB.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    pub relaxed: Option<BudgetConstraint>,
}

impl Offer {
    fn new(remedy: Remedy, effect: &str) -> Self {
        let (title, effect) = (remedy.title().to_owned(), effect.to_owned());
        Self { remedy, title, effect, restores: "nothing".to_owned(), ..Self::default() }
    }

    fn with_condition(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    fn with_command(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    fn with_warning(mut self, warning: impl Into<String>) -> Self {
        self.traps.push(warning.into());
        self
    }

    /// Replaces the effect with a downtime warning if `is_down`.
    fn downtime_if(mut self, is_down: bool, effect: &str) -> Self {
        if is_down {
            (self.downtime, self.effect) = (true, format!("DOWNTIME {effect}"));
        }
        self
    }

    fn with_undo(mut self, description: impl Into<String>) -> Self {
        self.restores = description.into();
        self
    }

    /// Returns whether pitstop can apply the remedy and no precondition is known to be unmet.
    pub fn is_runnable(&self) -> bool {
        self.remedy.is_automated() && self.first_unmet().is_none()
    }

    /// Returns the first unmet precondition.
    pub fn first_unmet(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.met == Met::No)
    }

    /// Returns whether any precondition could not be verified.
    pub fn is_uncertain(&self) -> bool {
        self.conditions.iter().any(|condition| condition.met == Met::Unknown)
    }
}

/// Returns the applicable offers, safest first, and notes on what was ruled out or could not be fetched.
pub(super) fn build_offers(facts: &BudgetFacts, findings: &[BlockFinding]) -> (Vec<Offer>, Vec<String>) {
    let mut notes = Vec::new();
    if findings.is_empty() {
        return (Vec::new(), notes);
    }
    let diagnosis = Diagnosis { facts, findings };
    let mut offers = vec![wait::offer_wait(&diagnosis)];
    offers.extend(manual::safe_offers(&diagnosis));
    offers.extend(surge::offer_surge(&diagnosis, &mut notes));
    offers.extend(surge::offer_restart(&diagnosis));
    offers.extend(relax::offer_allow_unhealthy(&diagnosis));
    offers.extend(pods::offer_delete_unready(&diagnosis));
    offers.extend(relax::offer_relax(&diagnosis));
    offers.extend(skip::skip_offers(&diagnosis));
    offers.extend(pods::offer_delete_healthy(&diagnosis));
    offers.extend(pods::offer_disable_eviction(&diagnosis));
    offers.extend(pods::offer_out_of_service(&diagnosis));
    offers.extend(manual::last_resort_offers(&diagnosis));
    if facts.is_unprotected() || facts.targets().any(|pod| facts.dead_node_of(&pod.row).is_some()) {
        // Neither eviction nor deletion terminates a pod on a dead node.
        offers.retain(|offer| {
            matches!(
                offer.remedy,
                Remedy::SkipPod | Remedy::SkipNode | Remedy::OutOfService | Remedy::ForceDelete
            )
        });
    }
    for offer in &mut offers {
        if let Some(reason) = data_risk(facts, offer.remedy) {
            offer.conditions.insert(0, Condition::new("the PDB does not protect data", Met::No, reason));
        }
    }
    offers.sort_by_key(|offer| offer.remedy);
    for fetch_error in [
        facts.workloads.as_ref().err().map(|reason| format!("pod owners ({reason})")),
        facts.nodes.as_ref().err().map(|reason| format!("nodes ({reason})")),
    ] {
        notes.extend(fetch_error.map(|message| format!("could not load {message}")));
    }
    (offers, notes)
}

/// The facts about a PDB and the findings derived from them.
struct Diagnosis<'a> {
    facts: &'a BudgetFacts,
    findings: &'a [BlockFinding],
}

impl<'a> Diagnosis<'a> {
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

    fn first_target(&self, ready: bool) -> Option<&'a CoveredPod> {
        self.targets().find(|pod| pod.row.ready == ready)
    }

    /// Returns the workload that owns the target pods, or `None` if there are several. Falls back to the PDB's only
    /// workload if no target has one.
    fn workload(&self) -> Fetched<Option<&'a Workload>> {
        let workloads = self.facts.workloads.as_ref().map_err(Clone::clone)?;
        let mut owners =
            self.targets().filter_map(|pod| workloads.iter().find(|workload| workload.owns(&pod.row)));
        match owners.next() {
            Some(first) if owners.all(|other| other.key == first.key) => Ok(Some(first)),
            Some(_) => Ok(None),
            None => Ok(self.facts.single_workload()),
        }
    }

    fn target_condition(&self) -> Condition {
        let names: Vec<&str> = self.targets().map(|pod| pod.row.key.name.as_str()).collect();
        let reason = match names.as_slice() {
            [] => "none of its pods is on a cordoned node; cordon the node or specify a pod".to_owned(),
            [name] => (*name).to_owned(),
            [first, rest @ ..] => format!("{first} and {} more", rest.len()),
        };
        Condition::check("a pod needs to be evicted", !names.is_empty(), reason)
    }

    fn capacity_condition(&self) -> Condition {
        Condition::from_fetched(
            "another node has capacity for the new pod",
            &self.facts.candidate_nodes,
            |nodes| match nodes.as_slice() {
                [] => (false, "no schedulable node has capacity for another pod".to_owned()),
                [node] => (true, node.to_string()),
                [node, rest @ ..] => (true, format!("{node} and {} more", rest.len())),
            },
        )
    }
}

/// Lists first what bypassing the PDB of a known operator would cost.
fn add_operator_risk(diagnosis: &Diagnosis<'_>, mut offer: Offer) -> Offer {
    let Some((operator, _)) = known_operator(diagnosis.facts) else { return offer };
    offer.traps.insert(0, operator.loss.to_owned());
    offer
}

/// Checks that no deployment tool reverts changes to `fields`. Returns the precondition and an optional warning.
fn check_field_managers(
    ownership: &Ownership,
    fields: &[&str],
    namespace: &str,
) -> (Condition, Option<String>) {
    let description = format!("no other tool reverts {}", fields.join(" or "));
    match ownership.manager_of(fields) {
        None => {
            let others: Vec<&str> =
                ownership.other_trackers(fields).into_iter().map(super::managers::DeployTool::name).collect();
            let reason = match others.as_slice() {
                [] => "no such manager in managedFields".to_owned(),
                names => format!("tracked by {}, which does not manage this field", names.join(", ")),
            };
            (Condition::new(&description, Met::Yes, reason), None)
        }
        Some(FieldManager { tool, evidence, .. }) if !tool.reverts_changes() => {
            let warning = format!("{} overwrites it on the next release", tool.name());
            (
                Condition::new(&description, Met::Yes, format!("{evidence}; only a release overwrites it")),
                Some(warning),
            )
        }
        Some(manager) => {
            let message = format!(
                "{}; {} reverts it within minutes unless suspended",
                manager.evidence,
                manager.tool.name()
            );
            let warning =
                format!("suspend {} first: {}", manager.tool.name(), manager.suspend_command(namespace));
            (Condition::new(&description, Met::Unknown, message), Some(warning))
        }
    }
}

/// Returns the PDB's expected pod count, or the number of covered pods if the status has none.
fn expected_pods(facts: &BudgetFacts) -> i32 {
    if facts.budget.expected > 0 {
        facts.budget.expected
    } else {
        i32::try_from(facts.pods.len()).unwrap_or(i32::MAX)
    }
}

/// Returns the number of replicas to add, or `None` if a surge is unnecessary, too large or ineffective. The last two
/// cases add a note.
fn surge_size(facts: &BudgetFacts, notes: &mut Vec<String>) -> Option<i32> {
    let pods = expected_pods(facts);
    match size::required_surge(facts.spec.demand, pods) {
        Some(0) => None,
        Some(delta) if delta <= size::MAX_SURGE => Some(delta),
        Some(delta) => {
            notes.push(format!(
                "surge is not offered: {} of {pods} would require {delta} more pods",
                facts.spec.demand
            ));
            None
        }
        None => {
            notes.push(format!("scaling up will not help: {} requires all pods", facts.spec.demand));
            None
        }
    }
}

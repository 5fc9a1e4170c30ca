//! Builds an offer for each applicable remedy, with its preconditions, impact and undo. Each submodule covers
//! one family of remedies.

mod manual;
mod outcome;
mod pods;
mod relax;
mod repair;
mod skip;
mod surge;
mod wait;

use super::class::{BlockClass, BlockFinding};
use super::detect::{is_blocking, known_operator};
use super::facts::{BudgetFacts, CoveredPod, Fetched, Workload};
use super::impact::{causes_downtime, members};
use super::managers::{DeployTool, Ownership};
use super::reconciler::Reconciler;
use super::{Consent, Remedy};
use crate::base::ids::{NodeName, PodKey};
use crate::base::text::{abbreviate, join, prefixed};
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetConstraint;
use crate::cluster::operators::{Operator, Release};
use crate::cluster::pod::PodRow;
use crate::cluster::workload::outlook::{PodOutlook, Surroundings};
use crate::forecast::drain::Replacement;
use crate::forecast::size;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The stored value of `Offer::restores` for a remedy that reverts nothing.
const NO_UNDO: &str = "nothing";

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

    /// Describes a precondition that could not be verified, starting with the reason.
    pub fn describe_doubt(&self) -> String {
        if self.why.is_empty() {
            return format!("it is unknown whether {}", self.what);
        }
        format!("{}, so it is unknown whether {}", self.why, self.what)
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
    #[serde(default, skip_serializing_if = "Consent::is_empty")]
    pub needs: Consent,
    /// Why this remedy comes before any that moves a pod, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// The tool or operator that may revert the remedy's change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverted_by: Option<String>,
    /// The webhook or admission policy that judges the remedy's edit of the PDB, and so may deny its undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged_by: Option<String>,
    /// When it failed for this PDB, if that was recently. It is then not recommended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_at: Option<Stamp>,
    /// What shows that the workload must not run a second copy. The remedy is then never recommended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objection: Option<String>,
    /// The command that keeps it from doing so, if one is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspend_command: Option<String>,
    /// What that command suspends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reconciler: Option<Reconciler>,
    /// The expected impact on the application.
    pub effect: String,
    /// Whether it leaves a workload without a healthy pod. `effect` then starts with `DOWNTIME`.
    #[serde(default)]
    pub downtime: bool,
    /// The equivalent shell commands, in order.
    pub commands: Vec<String>,
    /// Warnings about what can go wrong.
    pub traps: Vec<String>,
    /// The stored form of [`Offer::undo`].
    pub restores: String,
    /// The number of replicas that a surge adds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surge: Option<i32>,
    /// The requirement that the PDB has while it is relaxed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relaxed: Option<BudgetConstraint>,
    /// The result of playing the remedy's steps, if it moves pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<crate::forecast::drain::RemedyForecast>,
    /// Whether the remedy must not be repeated for the node's other pods, because one of them would not be
    /// replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_single_use: bool,
    /// Whether it removes a Ready copy of an application that already lacks one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deepens_shortfall: bool,
    /// Whether the remedy would be available to a user with more RBAC permissions. A precondition names the
    /// missing one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forbidden: bool,
}

impl Offer {
    fn new(remedy: Remedy, effect: &str) -> Self {
        let title = remedy.title().to_owned();
        let effect = effect.to_owned();
        Self { remedy, title, effect, restores: NO_UNDO.to_owned(), ..Self::default() }
    }

    fn with_condition(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Adds a precondition that is either met or not met.
    fn require(self, description: &str, is_met: bool, reason: impl Into<String>) -> Self {
        self.with_condition(Condition::check(description, is_met, reason))
    }

    fn with_command(self, command: String) -> Self {
        self.with_commands([command])
    }

    fn with_commands(mut self, commands: impl IntoIterator<Item = String>) -> Self {
        self.commands.extend(commands);
        self
    }

    fn warn_if(self, applies: bool, warning: impl Into<String>) -> Self {
        if applies { self.with_warning(warning) } else { self }
    }

    /// Adds the precondition that no deployment tool reverts changes to `field`, and a warning if one may.
    fn with_manager_check(mut self, ownership: &Ownership, field: &str, namespace: &str) -> Self {
        let condition = |met, reason| Condition::new(&format!("no other tool reverts {field}"), met, reason);
        let Some(manager) = ownership.manager_of(&[field]) else {
            let others = join(ownership.other_trackers(&[field]).into_iter().map(DeployTool::name), ", ");
            let reason = if others.is_empty() {
                "no such manager in managedFields".to_owned()
            } else {
                format!("tracked by {others}, which does not manage this field")
            };
            return self.with_condition(condition(Met::Yes, reason));
        };

        let tool = manager.name();
        let evidence = &manager.evidence;
        if manager.tool.reverts_changes() {
            self.reverted_by = Some(tool.to_owned());
            self.reconciler = manager.reconciler(ownership.flux_namespace.as_deref().unwrap_or(namespace));
            self.suspend_command = self.reconciler.as_ref().map(Reconciler::suspend_command);
            let warning = format!("suspend {tool} first{}", prefixed(": ", self.suspend_command.as_ref()));
            let reason = format!("{evidence}; {tool} may revert it unless suspended");
            self.traps.push(warning);
            if let Some(reconciler) = &self.reconciler {
                self.traps.push(format!("resume {tool} afterward: {}", reconciler.resume_command()));
                self.traps.extend(reconciler.caveat().map(str::to_owned));
            }
            self.with_condition(condition(Met::Unknown, reason))
        } else {
            self.with_condition(condition(Met::Yes, format!("{evidence}; only a release overwrites it")))
                .with_warning(format!(
                    "a {tool} release meanwhile overwrites {field}, or with Helm 4 can fail"
                ))
        }
    }

    fn with_warning(mut self, warning: impl Into<String>) -> Self {
        self.traps.push(warning.into());
        self
    }

    /// Replaces the effect with a downtime warning if `is_down`.
    fn downtime_if(mut self, is_down: bool, effect: &str) -> Self {
        if is_down {
            self.downtime = true;
            self.effect = format!("DOWNTIME {effect}");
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

    /// Makes a runnable remedy unavailable because the user lacks the permission that `denial` describes.
    pub fn forbid(&mut self, denial: String) {
        self.conditions.push(Condition::new("your RBAC permissions allow it", Met::No, denial));
        self.is_forbidden = true;
    }

    /// Makes the remedy unavailable because of the API server's `denial` in a dry run.
    pub fn deny(&mut self, denial: String) {
        self.conditions.push(Condition::new("its edit and undo are admitted", Met::No, denial));
    }

    /// Records that `policy` judges the remedy's edit of the PDB.
    pub fn note_policy(&mut self, policy: &str) {
        self.traps.push(format!("{policy} may deny the undo, although it has allowed a dry run"));
        self.judged_by = Some(policy.to_owned());
    }

    /// Describes what is reverted afterwards, or returns `None` if nothing is.
    pub fn undo(&self) -> Option<&str> {
        (self.restores != NO_UNDO).then_some(&self.restores)
    }

    /// Returns whether the PDB may have fewer Ready pods until the node is uncordoned.
    pub fn leaves_shortfall(&self) -> bool {
        self.forecast.as_ref().is_some_and(|forecast| forecast.ready_after < forecast.ready_before)
    }

    /// Returns whether the remedy removes a pod that would stay down even after the node is back.
    pub fn loses_pod(&self) -> bool {
        let replacement = self.forecast.as_ref().map(|forecast| &forecast.replacement);
        // A surge or a restart removes a pod only once another has taken its place.
        !matches!(self.remedy, Remedy::Surge | Remedy::Restart)
            && replacement.is_some_and(|it| *it == Replacement::Lost || it.is_lasting_loss())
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
    if !is_blocking(facts) {
        return (Vec::new(), notes);
    }

    let displaced = repair::fitting_drained_node(facts);
    let diagnosis = Diagnosis { facts, findings, displaced: &displaced };
    let mut offers = narrow_offers(&diagnosis, &mut notes);
    offers.extend(repair::offer_capacity(&diagnosis, &offers));
    offers.push(wait::offer_wait(&diagnosis));
    offers.extend(manual::safe_offers(&diagnosis));
    offers.extend(skip::skip_offers(&diagnosis));
    offers.extend(pods::offer_disable_eviction(&diagnosis));
    offers.extend(pods::offer_out_of_service(&diagnosis));
    offers.extend(manual::offer_last_resort(&diagnosis));

    if let Some(refusal) = facts.interception().and_then(|answer| answer.refusal()) {
        for offer in offers.iter_mut().filter(|offer| offer.remedy.moves_pods()) {
            offer.traps.insert(0, refusal.to_owned());
        }
    }
    let mut nodes = facts.targets().filter_map(|pod| facts.node_of(&pod.row));
    if let Some(node) = nodes.find(|node| !node.cordoned && node.taints.is_empty())
        && facts.node_choice.is_certain()
    {
        for offer in offers.iter_mut().filter(|offer| offer.remedy.moves_pods()) {
            offer.traps.push(format!("the new pod can start on {} again, unless it is cordoned", node.name));
        }
    }
    notes.extend(facts.evictions.note.clone());
    notes.extend(facts.unready_report.clone());

    if facts.is_unprotected() && diagnosis.has(BlockClass::Webhook) {
        offers.retain(|offer| {
            matches!(offer.remedy, Remedy::Wait | Remedy::HandOver | Remedy::SkipPod | Remedy::SkipNode)
        });
    } else if facts.is_unprotected() || facts.targets().any(|pod| facts.dead_node_of(&pod.row).is_some()) {
        // Neither eviction nor deletion terminates a pod on a dead node.
        offers.retain(|offer| {
            [Remedy::SkipPod, Remedy::SkipNode, Remedy::OutOfService, Remedy::ForceDelete]
                .contains(&offer.remedy)
        });
    }
    withhold_broad_remedies(&mut offers);
    offers.sort_by_key(|offer| offer.remedy);

    if findings.len() == 1 && diagnosis.has(BlockClass::StructuralZero) {
        notes.push("to unblock later drains too, let the PDB allow one disruption".to_owned());
    }
    let counts_cordoned =
        |pod: &CoveredPod| pod.row.rules.iter().flat_map(|rules| &rules.spread).any(|it| !it.honors_taints);
    if offers.iter().any(Offer::leaves_shortfall) && diagnosis.targets().any(counts_cordoned) {
        notes.push(
            "its topology spread counts cordoned nodes, unless it sets nodeTaintsPolicy: Honor".to_owned(),
        );
    }
    notes
        .extend(facts.workloads.as_ref().err().map(|reason| format!("could not load pod owners ({reason})")));
    if let (Err(reason), false) = (&facts.nodes, facts.is_confined) {
        notes.push(format!("could not load nodes ({reason})"));
    }
    (offers, notes)
}

/// Returns the offers that move the pods of this PDB, and no others.
fn narrow_offers(diagnosis: &Diagnosis<'_>, notes: &mut Vec<String>) -> Vec<Offer> {
    let offers = [
        surge::offer_surge(diagnosis, notes),
        surge::offer_restart(diagnosis),
        relax::offer_allow_unhealthy(diagnosis),
        pods::offer_delete_unready(diagnosis),
        relax::offer_relax(diagnosis),
        pods::offer_delete_healthy(diagnosis),
    ];
    offers.into_iter().flatten().collect()
}

/// Makes the remedies that expose many pods unavailable while even a single pod may not be removed.
fn withhold_broad_remedies(offers: &mut [Offer]) {
    let is_broad = |offer: &Offer| matches!(offer.remedy, Remedy::DisableEviction | Remedy::DeleteBudget);
    let narrow = || offers.iter().filter(|offer| offer.remedy.moves_pods() && !is_broad(offer));
    if narrow().any(Offer::is_runnable) {
        return;
    }
    let unmet = narrow().rev().find_map(Offer::first_unmet);
    let reason = unmet.map_or("no remedy for a single pod applies", Condition::unmet_reason).to_owned();
    for offer in offers.iter_mut().filter(|offer| is_broad(offer)) {
        offer.conditions.push(Condition::check("a single pod could be removed", false, &reason));
    }
}

/// The facts about a PDB and the findings derived from them.
struct Diagnosis<'a> {
    facts: &'a BudgetFacts,
    findings: &'a [BlockFinding],
    displaced: &'a BTreeSet<PodKey>,
}

impl<'a> Diagnosis<'a> {
    fn has(&self, class: BlockClass) -> bool {
        self.findings.iter().any(|finding| finding.class == class)
    }

    fn has_any(&self, classes: &[BlockClass]) -> bool {
        classes.iter().any(|class| self.has(*class))
    }

    fn outlook(&self, pod: &'a PodRow) -> PodOutlook<'a> {
        let fits_drained_node = self.displaced.contains(&pod.key);
        PodOutlook::of(
            pod,
            Surroundings { fits_drained_node, ..self.facts.surroundings(pod) },
            self.facts.now,
        )
    }

    /// Returns the node that is being drained, if `pod` is displaced from it.
    fn node_awaited_by(&self, pod: &PodRow) -> Option<&'a NodeName> {
        if !self.displaced.contains(&pod.key) {
            return None;
        }
        self.facts.targets().next()?.row.node.as_ref()
    }

    /// Returns whether the drain needs a pod that is down and will not recover without help.
    fn is_degraded(&self) -> bool {
        let facts = self.facts;
        // Such an operator expects the pods of a node to stay down together.
        let is_displacement_planned =
            known_operator(facts).is_some_and(|(it, _)| it.may_release_whole_node());
        let is_missed = |pod: &&'a PodRow| match self.outlook(pod) {
            PodOutlook::Ready | PodOutlook::Starting { .. } => false,
            PodOutlook::Displaced => !is_displacement_planned,
            PodOutlook::Failing(_) | PodOutlook::Unexplained => pod.is_active(),
        };
        let cannot_create =
            facts.workloads.iter().flatten().any(|workload| workload.rollout.failure.is_some());
        if cannot_create
            || self.has_any(&[BlockClass::AppUnhealthy, BlockClass::Stranded])
            || facts.pods.iter().any(|pod| !pod.is_target && is_missed(&&*pod.row))
        {
            return true;
        }

        // A switchover needs just one standby.
        let standbys = self.standbys();
        if !standbys.is_empty() {
            return standbys.iter().all(is_missed);
        }
        let is_elsewhere = |pod: &&PodRow| self.targets().all(|target| target.row.node != pod.node);
        members(facts).iter().any(|pod| is_elsewhere(pod) && is_missed(pod))
    }

    /// Returns the other members of a database whose operator switches over. The primary's PDB omits them.
    fn standbys(&self) -> Vec<&'a PodRow> {
        let Some((operator, pod)) = known_operator(self.facts) else { return Vec::new() };
        if !operator.release.is_switchover() {
            return Vec::new();
        }
        members(self.facts).into_iter().filter(|other| other.key != pod.row.key).collect()
    }

    /// Returns the operator whose own procedure comes first. None can proceed while the application is
    /// degraded.
    fn operator_in_charge(&self) -> Option<&'static Operator> {
        let (operator, _) = known_operator(self.facts)?;
        (operator.has_procedure() && !self.is_degraded()).then_some(operator)
    }

    /// Returns whether the operator waits for its data to be safe elsewhere, although it has no other member.
    fn has_nowhere_to_replicate(&self) -> bool {
        let replicates = |it: &Operator| it.release == Release::WhenDataIsSafe && !it.is_node_bound;
        self.operator_in_charge().is_some_and(replicates)
            && members(self.facts).len() == 1
            && self.full_size() == 1
    }

    /// Whether removing the `removed` pods leaves a workload of this PDB without a healthy pod.
    fn is_down_without(&self, removed: impl Fn(&PodRow) -> bool) -> bool {
        let pods: Vec<&PodRow> = self.facts.pods.iter().map(|pod| &*pod.row).collect();
        causes_downtime(self.facts, &pods, removed)
    }

    /// Returns how many pods the PDB has when all are healthy.
    fn full_size(&self) -> i32 {
        let replicas = self.facts.single_workload().and_then(|workload| workload.replicas);
        expected_pods(self.facts).min(replicas.unwrap_or(i32::MAX)).max(self.facts.healthy())
    }

    /// Returns the target pods that are not terminating yet.
    fn targets(&self) -> impl Iterator<Item = &'a CoveredPod> {
        self.facts.targets().filter(|pod| pod.row.deleting.is_none())
    }

    fn first_target(&self, ready: bool) -> Option<&'a CoveredPod> {
        self.targets().find(|pod| pod.row.has_ready_condition == ready)
    }

    /// Returns the workload that owns the target pods, or `None` if there are several. Falls back to the
    /// PDB's only workload if no target has one.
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

    /// Starts an offer whose first precondition is that a pod needs to be evicted.
    fn eviction_offer(&self, remedy: Remedy, effect: &str) -> Offer {
        let names: Vec<&str> = self.targets().map(|pod| pod.row.key.name.as_str()).collect();
        let reason = match names.as_slice() {
            [] => "none of its pods is on a cordoned node; cordon the node or specify a pod".to_owned(),
            names => abbreviate(names, 1),
        };
        Offer::new(remedy, effect).require("a pod needs to be evicted", !names.is_empty(), reason)
    }
}

/// Returns the PDB's expected pod count, or the number of covered pods if the status has none.
fn expected_pods(facts: &BudgetFacts) -> i32 {
    if facts.budget.expected > 0 {
        facts.expected()
    } else {
        i32::try_from(facts.pods.len()).unwrap_or(i32::MAX)
    }
}

/// Returns the number of replicas to add, or `None` if a surge is unnecessary, too large or ineffective. The
/// last two cases add a note.
fn surge_size(facts: &BudgetFacts, notes: &mut Vec<String>) -> Option<i32> {
    match size::extra_pods(facts.spec.demand, expected_pods(facts)) {
        Ok(0) => {}
        Ok(extra) => return Some(extra),
        Err(why) => notes.push(why),
    }
    None
}

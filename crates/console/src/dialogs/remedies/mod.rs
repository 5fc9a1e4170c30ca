//! The menu of remedies for a blocking PDB, from the diagnosis to the confirmation dialog.

pub mod keys;
pub(super) mod menu;
pub(super) mod view;

use super::confirm::content::build;
use super::step::{self, StepDialog};
use super::{Dialog, confirm, message};
use crate::input::keymap::Command;
use crate::model::Model;
use crate::pages::state::{Page, Subject};
use crate::status::blocks;
use crate::update::msg::Effect;
use pitstop_domain::remedy::NodeChoice;
use pitstop_domain::{
    Analysis, BudgetKey, Failure, FailureKind, NodeName, Remedy, Request, RunView, StepKind,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(5);

/// Opens the remedies for the blocking PDB shown at the top of the screen. Bound to `B` in every pane.
pub(crate) fn open_current(model: &mut Model) -> Vec<Effect> {
    let Some(budget) = blocks::pdb_to_open(model) else { return Vec::new() };
    match blocks::node_to_preview(model).cloned() {
        Some(node) => open_for_node(model, budget, node),
        None => open(model, budget),
    }
}

/// Opens the remedy page for a PDB that would block a drain of `node`.
fn open_for_node(model: &mut Model, budget: BudgetKey, node: NodeName) -> Vec<Effect> {
    // An earlier diagnosis may be for another node.
    model.analyses.remove(&budget);
    model.diagnosing.remove(&budget);
    let menu = RemedyMenu { budget, node: Some(node), is_forecast: true, at: 0, scroll: 0 };
    model.dialogs.push(Dialog::Remedies(menu));
    refresh(model)
}

/// Opens the remedy page for `budget` and requests a new diagnosis.
pub(crate) fn open(model: &mut Model, budget: BudgetKey) -> Vec<Effect> {
    model.diagnosing.remove(&budget);

    // Diagnose the other blocking PDBs too, so that one confirmation can resolve them all.
    let others: Vec<BudgetKey> = unresolved_budgets(model)
        .into_iter()
        .filter(|other| *other != budget && !is_recently_diagnosed(model, other))
        .collect();
    let index = default_selection(model, &budget);
    model.dialogs.push(Dialog::Remedies(RemedyMenu {
        budget,
        node: None,
        is_forecast: false,
        at: index,
        scroll: 0,
    }));

    let mut effects = refresh(model);
    for other in others {
        model.diagnosing.insert(other.clone(), model.now);
        effects.push(Effect::Diagnose(other));
    }
    effects
}

/// Returns the index of the remedy to preselect: the recommended one, or else one that changes nothing.
fn default_selection(model: &Model, budget: &BudgetKey) -> usize {
    let Some(analysis) = model.analysis(budget) else { return 0 };
    let remedy = analysis.recommendation().map_or(Remedy::Wait, |recommendation| recommendation.remedy);
    let position = |remedy| analysis.offers.iter().position(|offer| offer.remedy == remedy);
    position(remedy).or_else(|| position(Remedy::OutOfService)).unwrap_or(0)
}

fn is_recently_diagnosed(model: &Model, budget: &BudgetKey) -> bool {
    model
        .diagnosing
        .get(budget)
        .is_some_and(|requested_at| model.now.since(*requested_at) < DIAGNOSIS_INTERVAL)
}

/// Returns the PDBs that block, or else those that will, for which no remedy is starting or running.
pub(super) fn unresolved_budgets(model: &Model) -> Vec<BudgetKey> {
    let starting = model.starting.values().filter_map(|request| request.resolve.as_ref());
    let running = model.live_runs().filter_map(|run| run.resolve.as_ref());
    let in_progress: Vec<&BudgetKey> = starting.chain(running).map(|chosen| &chosen.budget).collect();
    // A block that is only predicted concerns another node than a present one, so it has to wait for that.
    let mut pdbs = blocks::blocking_pdbs(model);
    if pdbs.is_empty() {
        pdbs = blocks::pdbs_to_resolve(model);
    }
    pdbs.into_iter().filter(|budget| !in_progress.contains(&budget)).collect()
}

/// Discards the diagnoses of pods that are gone. Their remedies could no longer be applied.
fn forget_outdated(model: &mut Model) {
    let cluster = &model.known.cluster;
    if !cluster.was_listed(pitstop_domain::TableKind::Pods) {
        return;
    }

    // A diagnosis may be ahead of the watch for a moment.
    let is_outdated = |analysis: &Analysis| {
        let is_gone = analysis.targets.iter().any(|target| !cluster.pods().rows().contains_key(&target.pod));
        is_gone && model.now.since(analysis.at) > DIAGNOSIS_INTERVAL
    };
    model.analyses.retain(|_, result| !result.as_ref().is_ok_and(is_outdated));
}

/// Requests a new diagnosis for the open remedy page if the last one is stale.
pub(crate) fn refresh(model: &mut Model) -> Vec<Effect> {
    let shown = model.dialogs.iter().rev().find_map(|dialog| match dialog {
        Dialog::Remedies(page) => Some(page.budget.clone()),
        _ => None,
    });
    let Some(budget) = shown else { return Vec::new() };
    forget_outdated(model);
    if is_recently_diagnosed(model, &budget) {
        return Vec::new();
    }
    // The error of an outage must not outlast it, however long the next diagnosis takes.
    let has_old_error = model
        .analyses
        .get(&budget)
        .is_some_and(|it| it.as_ref().is_err_and(|error| error.kind.is_transient()));
    if has_old_error && model.known.cluster.is_live() {
        model.analyses.remove(&budget);
    }
    model.diagnosing.insert(budget.clone(), model.now);
    vec![Effect::Diagnose(budget)]
}

/// Stores a diagnosis and updates the selection on the PDB's remedy page.
pub(crate) fn handle_diagnosis(
    model: &mut Model,
    budget: BudgetKey,
    mut result: Result<Analysis, Failure>,
) -> Vec<Effect> {
    if let Ok(analysis) = &mut result {
        let name = analysis.node();
        let is_draining = name.is_some_and(|name| drain_on(model, name).is_some());
        let node = name.and_then(|name| model.known.cluster.nodes.get(name));
        analysis.restrict_skips(node, &model.setup.holder, is_draining);
        sort_offers(analysis);
    }

    let remedies = |model: &Model| -> Vec<Remedy> {
        model.analysis(&budget).iter().flat_map(|it| &it.offers).map(|offer| offer.remedy).collect()
    };
    let before = remedies(model);
    let previous_default = default_selection(model, &budget);
    model.analyses.insert(budget.clone(), result);

    let after = remedies(model);
    let default_index = default_selection(model, &budget);
    let present =
        model.analysis(&budget).filter(|it| it.node_choice != NodeChoice::Preview && !it.is_node_schedulable);
    let node = present.and_then(Analysis::node).cloned();
    for dialog in &mut model.dialogs {
        if let Dialog::Remedies(page) = dialog
            && page.budget == budget
        {
            page.node = page.node.take().or(node.clone());
            // The selection follows the recommendation, unless the user has moved it to another remedy.
            let chosen = before.get(page.at).filter(|_| page.at != previous_default);
            page.at = after.iter().position(|remedy| chosen == Some(remedy)).unwrap_or(default_index);
        }
    }
    Vec::new()
}

/// Puts the offers into the order of the menu, so that the arrow keys follow it.
fn sort_offers(analysis: &mut Analysis) {
    let recommended = analysis.recommendation().map(|recommendation| recommendation.remedy);
    let mut offers = analysis.offers.clone();
    offers.sort_by_key(|offer| menu::Section::of(analysis, offer, recommended));
    analysis.offers = offers;
}

/// Opens the confirmation dialog for `remedy`, or a page that explains why it cannot run.
pub(crate) fn choose(model: &mut Model, budget: &BudgetKey, remedy: Remedy) {
    let may_run = model
        .analysis(budget)
        .and_then(|analysis| analysis.offer(remedy))
        .is_some_and(|offer| offer.is_runnable());
    if !may_run {
        let subject = Subject::Remedy(budget.clone(), remedy);
        model.dialogs.push(Dialog::Page(Page { subject, scroll: 0 }));
        return;
    }

    if remedy == Remedy::SkipPod && blocked_drain(model, budget).is_none() {
        let message = "cannot skip the pod: no drain in this console is waiting for it";
        let failure =
            Failure::new(FailureKind::Denied, message).with_hint("drain the node with --pod-selector");
        return message::show_denial(model, &failure);
    }

    if remedy == Remedy::SkipNode && prompt_skip_node(model, budget) {
        return;
    }
    confirm::show(model, build_request(model, budget, remedy).and_then(|request| build(model, request)));
}

fn blocked_node<'a>(model: &'a Model, budget: &BudgetKey) -> Option<&'a NodeName> {
    model.analysis(budget)?.node()
}

fn blocked_drain<'a>(model: &'a Model, budget: &BudgetKey) -> Option<&'a RunView> {
    drain_on(model, blocked_node(model, budget)?)
}

fn drain_on<'a>(model: &'a Model, node: &NodeName) -> Option<&'a RunView> {
    model.live_runs().find(|run| run.kind.rules().drains && run.nodes.contains(node))
}

/// Skips a node that this console is draining by prompting to abort the run, which shows its undo plan.
/// Returns `false` if there is no such run.
fn prompt_skip_node(model: &mut Model, budget: &BudgetKey) -> bool {
    let Some(run) = blocked_drain(model, budget).cloned() else { return false };
    model.open = Some(run.op);
    // A roll postpones the node and continues with the others.
    let node = blocked_node(model, budget);
    let view = run.current().and_then(|index| run.steps.get(index));
    let is_roll_node =
        view.is_some_and(|view| view.step.kind == StepKind::NodeRun && view.step.node.as_ref() == node);
    let command = if is_roll_node { Command::Last } else { Command::Abort };
    let question: StepDialog = step::content::build(model, &run, command);
    model.dialogs.push(Dialog::Step(Box::new(question)));
    true
}

/// Builds the request that applies `remedy` to `budget`. Fails if the diagnosis is pending or the remedy is
/// not possible.
pub(super) fn build_request(model: &Model, budget: &BudgetKey, remedy: Remedy) -> Result<Request, Failure> {
    let denied = |message: String| Failure::new(FailureKind::Denied, message);
    let analysis =
        model.analysis(budget).ok_or_else(|| denied(format!("{budget} is still being checked")))?;
    let offer = analysis
        .offer(remedy)
        .ok_or_else(|| denied(format!("{remedy} no longer applies to {budget}: {}", analysis.summary)))?;
    if let Some(missing) = offer.first_unmet() {
        return Err(denied(format!("cannot apply {remedy}: {} ({})", missing.what, missing.why)));
    }
    let is_preview =
        analysis.node_choice == NodeChoice::Preview || node_to_drain_first(model, analysis).is_some();
    if is_preview && remedy.is_mutating() {
        return Err(
            denied(format!("{budget} blocks no drain yet")).with_hint("cordon or drain the node first")
        );
    }

    let mut resolution = analysis.choose_all(remedy);
    // Before the cordon, a new pod could start on the same node and block it again.
    let node = resolution.targets.first().and_then(|target| model.known.cluster.nodes.get(&target.node));
    resolution.awaits_cordon =
        node.is_some_and(|node| !node.cordoned && drain_on(model, &node.name).is_some());
    let request = Request::from_resolution(resolution);
    // The options confirmed for the blocked drain also apply to its remedy.
    Ok(match blocked_drain(model, budget) {
        Some(run) => request.with_drain(&run.drain),
        None => request,
    })
}

/// Returns the node that `analysis` is for if nothing drains it yet, so that no remedy applies.
fn node_to_drain_first<'a>(model: &Model, analysis: &'a Analysis) -> Option<&'a NodeName> {
    let node = analysis.node()?;
    let is_forecast = |dialog: &Dialog| matches!(dialog, Dialog::Remedies(menu) if menu.is_forecast);
    let is_untouched = analysis.is_node_schedulable && drain_on(model, node).is_none();
    let is_preview =
        analysis.node_choice == NodeChoice::Preview || is_untouched && model.dialogs.iter().any(is_forecast);
    is_preview.then_some(node)
}

/// Shows why a PDB blocks eviction and lists the remedies. The selected remedy is confirmed in a separate
/// dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemedyMenu {
    /// The blocking PDB. Its diagnosis is in `Model::analyses`.
    pub budget: BudgetKey,
    /// The node whose drain it has been seen to block. Later diagnoses are for the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// Whether the page was opened from the forecast of `node`, and not for a drain that is blocked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_forecast: bool,
    /// The index of the selected remedy.
    pub at: usize,
    /// The index of the first visible line.
    pub scroll: usize,
}

impl RemedyMenu {
    /// Returns the PDBs that Tab moves between.
    fn budgets(&self, model: &Model) -> Vec<BudgetKey> {
        match &self.node {
            Some(node) if self.is_forecast => blocks::pdbs_in_way_of(model, node),
            _ => blocks::pdbs_to_resolve(model),
        }
    }
}

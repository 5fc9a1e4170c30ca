//! Handles the remedy page of a blocking PDB, from the diagnosis to the confirmation dialog.

use super::{actions, flash};
use crate::console::blocks;
use crate::console::dialog::blocks::{BlockWays as Found, build as build_all, safest};
use crate::console::dialog::confirm::build;
use crate::console::dialog::resolve::key as remedy_key;
use crate::console::dialog::{BudgetWays, Confirm, Dialog, Page, StepQuestion, Subject, ask};
use crate::console::keymap::{Code, Command, Key};
use crate::console::model::Model;
use crate::console::msg::Effect;
use crate::console::panes;
use crate::domain::guard::Request;
use crate::domain::ids::{BudgetKey, NodeName};
use crate::domain::log::Level;
use crate::domain::plan::StepKind;
use crate::domain::remedy::{Analysis, Offer, Remedy};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::RunView;
use std::time::Duration;

const AGAIN: Duration = Duration::from_secs(5);

/// Opens the remedies for the blocking PDB shown at the top of the screen. Bound to `B` in every pane.
pub(super) fn open_told(model: &mut Model) -> Vec<Effect> {
    blocks::to_open(model).map(|budget| open(model, budget)).unwrap_or_default()
}

/// Selects the first blocking PDB in the PDB pane.
pub(super) fn select_blocking(model: &mut Model) {
    let first = blocks::in_the_way(model).into_iter().next();
    let keys = panes::budget_keys(model);
    if let Some(at) = first.and_then(|budget| keys.iter().position(|key| *key == budget)) {
        model.lists.budgets.select(&keys, at);
    }
}

/// Opens the remedy page for `budget` and requests a new diagnosis.
pub(super) fn open(model: &mut Model, budget: BudgetKey) -> Vec<Effect> {
    model.diagnosing.remove(&budget);
    // Diagnose the other blocking PDBs too, so that one confirmation can resolve them all.
    let others: Vec<BudgetKey> =
        unsolved(model).into_iter().filter(|other| *other != budget && !is_recent(model, other)).collect();
    let at = start(model, &budget);
    model.dialogs.push(Dialog::Ways(BudgetWays { budget, at, scroll: 0 }));
    let mut effects = refresh(model);
    for other in others {
        model.diagnosing.insert(other.clone(), model.now);
        effects.push(Effect::Diagnose(other));
    }
    effects
}

/// Returns the index of the remedy to preselect, which is the safest one that can run now.
fn start(model: &Model, budget: &BudgetKey) -> usize {
    let safest = safest(model, budget);
    let offers = model.analysis(budget).map_or(&[][..], |analysis| &analysis.offers);
    let can = |offer: &Offer| safest.map_or(offer.may_run(), |safest| offer.remedy == safest);
    offers.iter().position(can).unwrap_or(0)
}

fn is_recent(model: &Model, budget: &BudgetKey) -> bool {
    model.diagnosing.get(budget).is_some_and(|asked| model.now.since(*asked) < AGAIN)
}

/// Returns the blocking PDBs for which no remedy is starting or running.
pub(super) fn unsolved(model: &Model) -> Vec<BudgetKey> {
    let starting = model.starting.values().filter_map(|request| request.resolve.as_ref());
    let running = model.live_runs().filter_map(|run| run.resolve.as_ref());
    let taken: Vec<&BudgetKey> = starting.chain(running).map(|chosen| &chosen.budget).collect();
    blocks::in_the_way(model).into_iter().filter(|budget| !taken.contains(&budget)).collect()
}

/// Builds one dialog that applies the safest remedy to every blocking PDB.
///
/// If `skips` is set, pods whose PDB has no safe remedy stay on the node. Fails if a diagnosis is still pending or
/// there is nothing to apply.
pub(super) fn for_all(model: &Model, skips: bool) -> Result<Confirm, Report> {
    let denied = |words: String| Report::new(FailureKind::Denied, words);
    let budgets = unsolved(model);
    let waits = budgets.iter().filter(|budget| !model.analyses.contains_key(*budget)).count();
    if waits > 0 {
        return Err(
            denied(format!("{} still being checked", count_is(waits))).hint("press a again in a moment")
        );
    }
    let mut node: Option<NodeName> = None;
    let mut way_out = |budget: &BudgetKey, remedy: Option<Remedy>| {
        let way = remedy.and_then(|remedy| request(model, budget, remedy).ok())?;
        let [on] = way.nodes.as_slice() else { return None };
        (*node.get_or_insert_with(|| on.clone()) == *on).then_some(way)
    };
    let (mut ways, mut left) = (Vec::new(), Vec::new());
    for budget in budgets {
        match way_out(&budget, safest(model, &budget)) {
            Some(way) => ways.push(way),
            None => left.push(budget),
        }
    }
    let (skipped, left): (Vec<_>, Vec<_>) = left
        .into_iter()
        .map(|budget| way_out(&budget, Some(Remedy::SkipPod)).ok_or(budget))
        .partition(Result::is_ok);
    let left: Vec<BudgetKey> = left.into_iter().filter_map(Result::err).collect();
    let skipped: Vec<Request> = skipped.into_iter().flatten().collect();
    match node {
        Some(_) if ways.len() == 1 && skipped.is_empty() => build(model, ways.remove(0)),
        Some(node) if !ways.is_empty() || skips => {
            build_all(model, &node, Found { ways, skipped, skips, left })
        }
        _ => Err(denied("no block has a safe way out".to_owned()).hint("look at each: Tab next")),
    }
}

fn count_is(budgets: usize) -> String {
    if budgets == 1 { "1 budget is".to_owned() } else { format!("{budgets} budgets are") }
}

/// Requests a new diagnosis for the open remedy page if the last one is stale.
pub(super) fn refresh(model: &mut Model) -> Vec<Effect> {
    let shown = model.dialogs.iter().rev().find_map(|dialog| match dialog {
        Dialog::Ways(ways) => Some(ways.budget.clone()),
        _ => None,
    });
    let Some(budget) = shown else { return Vec::new() };
    if is_recent(model, &budget) {
        return Vec::new();
    }
    model.diagnosing.insert(budget.clone(), model.now);
    vec![Effect::Diagnose(budget)]
}

/// Stores a diagnosis and updates the selection on the PDB's remedy page.
pub(super) fn diagnosed(
    model: &mut Model,
    budget: BudgetKey,
    mut found: Result<Analysis, Report>,
) -> Vec<Effect> {
    if let Ok(analysis) = &mut found {
        let name = analysis.targets.first().map(|target| &target.node);
        let is_draining = name.is_some_and(|name| drain_on(model, name).is_some());
        let node = name.and_then(|name| model.known.cluster.nodes.get(name));
        analysis.restrict_skips(node, &model.setup.holder, is_draining);
    }
    let offers = found.as_ref().map_or(0, |analysis| analysis.offers.len());
    let is_first = model.analyses.insert(budget.clone(), found).is_none_or(|before| before.is_err());
    let start = start(model, &budget);
    for dialog in &mut model.dialogs {
        if let Dialog::Ways(ways) = dialog
            && ways.budget == budget
        {
            ways.at = if is_first { start } else { ways.at.min(offers.saturating_sub(1)) };
        }
    }
    Vec::new()
}

/// Handles a key on the remedy page.
pub(super) fn press(model: &mut Model, key: Key) -> Vec<Effect> {
    let next = next_block(model);
    let Some(Dialog::Ways(ways)) = model.dialogs.last_mut() else { return Vec::new() };
    let budget = ways.budget.clone();
    let count = match model.analyses.get(&budget) {
        Some(Ok(analysis)) => analysis.offers.len(),
        _ => 0,
    };
    match key.code {
        Code::Esc | Code::Char('q') if !key.ctrl => {
            model.dialogs.pop();
        }
        Code::Down | Code::Char('j') => ways.at = (ways.at + 1).min(count.saturating_sub(1)),
        Code::Up | Code::Char('k') => ways.at = ways.at.saturating_sub(1),
        Code::Home | Code::Char('g') => ways.at = 0,
        Code::End | Code::Char('G') => ways.at = count.saturating_sub(1),
        Code::PageDown => ways.scroll = ways.scroll.saturating_add(5),
        Code::PageUp => ways.scroll = ways.scroll.saturating_sub(5),
        Code::Tab => {
            if let Some(other) = next {
                model.dialogs.pop();
                return open(model, other);
            }
        }
        Code::Char('a') if !key.repeat && !key.ctrl => match for_all(model, false) {
            Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
            Err(report) => flash(model, Level::Info, report.line()),
        },
        Code::Enter if !key.repeat => {
            let at = ways.at;
            return choose_at(model, &budget, at);
        }
        Code::Char(digit @ '0'..='9') if !key.repeat && !key.ctrl => {
            let offers = model.analysis(&budget).map_or(&[][..], |analysis| &analysis.offers);
            let Some(at) = offers.iter().position(|offer| remedy_key(offer.remedy) == Some(digit)) else {
                flash(model, Level::Info, format!("no way out has the number {digit}"));
                return Vec::new();
            };
            if let Some(Dialog::Ways(ways)) = model.dialogs.last_mut() {
                ways.at = at;
            }
            return choose_at(model, &budget, at);
        }
        _ => {}
    }
    Vec::new()
}

/// Selects the clicked remedy, and chooses it on a double click.
pub(super) fn clicked(model: &mut Model, at: usize, is_second: bool) -> Vec<Effect> {
    let Some(Dialog::Ways(ways)) = model.dialogs.last_mut() else { return Vec::new() };
    ways.at = at;
    let budget = ways.budget.clone();
    if is_second { choose_at(model, &budget, at) } else { Vec::new() }
}

fn next_block(model: &Model) -> Option<BudgetKey> {
    let Some(Dialog::Ways(ways)) = model.dialog() else { return None };
    let all = blocks::in_the_way(model);
    let at = all.iter().position(|budget| *budget == ways.budget);
    let next = all.get(at.map_or(0, |at| (at + 1) % all.len().max(1)))?;
    (*next != ways.budget).then(|| next.clone())
}

fn choose_at(model: &mut Model, budget: &BudgetKey, at: usize) -> Vec<Effect> {
    let Some(remedy) = model.analysis(budget).and_then(|analysis| Some(analysis.offers.get(at)?.remedy))
    else {
        return Vec::new();
    };
    choose(model, budget, remedy);
    Vec::new()
}

/// Opens the confirmation dialog for `remedy`, or a page that explains why it cannot run.
pub(super) fn choose(model: &mut Model, budget: &BudgetKey, remedy: Remedy) {
    let may_run =
        model.analysis(budget).and_then(|analysis| analysis.offer(remedy)).is_some_and(|one| one.may_run());
    if !may_run {
        let subject = Subject::Way(budget.clone(), remedy);
        model.dialogs.push(Dialog::Page(Page { subject, scroll: 0 }));
        return;
    }
    if remedy == Remedy::SkipPod && drain_of(model, budget).is_none() {
        let words = "no drain of this console waits for the pod";
        let report = Report::new(FailureKind::Denied, words).hint("drain the node with --pod-selector");
        return actions::deny(model, &report);
    }
    if remedy == Remedy::SkipNode && abort_instead(model, budget) {
        return;
    }
    match request(model, budget, remedy).and_then(|request| build(model, request)) {
        Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
        Err(report) => actions::deny(model, &report),
    }
}

fn node_of<'a>(model: &'a Model, budget: &BudgetKey) -> Option<&'a NodeName> {
    Some(&model.analysis(budget)?.targets.first()?.node)
}

fn drain_of<'a>(model: &'a Model, budget: &BudgetKey) -> Option<&'a RunView> {
    drain_on(model, node_of(model, budget)?)
}

fn drain_on<'a>(model: &'a Model, node: &NodeName) -> Option<&'a RunView> {
    model.live_runs().find(|run| run.kind.rules().drains && run.nodes.contains(node))
}

/// Skips a node that this console is draining by prompting to abort the run, which shows its undo plan. Returns `false`
/// if there is no such run.
fn abort_instead(model: &mut Model, budget: &BudgetKey) -> bool {
    let Some(run) = drain_of(model, budget).cloned() else { return false };
    model.open = Some(run.op);
    // A roll postpones the node and continues with the others.
    let node = node_of(model, budget);
    let view = run.current().and_then(|at| run.steps.get(at));
    let is_turn =
        view.is_some_and(|view| view.step.kind == StepKind::Turn && view.step.node.as_ref() == node);
    let command = if is_turn { Command::Last } else { Command::Abort };
    let ask: StepQuestion = ask::build(model, &run, command);
    model.dialogs.push(Dialog::Ask(Box::new(ask)));
    true
}

/// Builds the request that applies `remedy` to `budget`. Fails if the diagnosis is pending or the remedy is not
/// possible.
pub(super) fn request(model: &Model, budget: &BudgetKey, remedy: Remedy) -> Result<Request, Report> {
    let denied = |words: String| Report::new(FailureKind::Denied, words);
    let analysis =
        model.analysis(budget).ok_or_else(|| denied(format!("{budget} is still being checked")))?;
    let offer = analysis.offer(remedy).ok_or_else(|| {
        denied(format!("{remedy} does not apply to {budget} any more: {}", analysis.summary))
    })?;
    if let Some(missing) = offer.missing() {
        return Err(denied(format!("{remedy} is not possible: {}: {}", missing.what, missing.why)));
    }
    let request = Request::resolving(analysis.choose_all(remedy));
    // The options confirmed for the blocked drain also apply to the rest of the node.
    Ok(match drain_of(model, budget) {
        Some(run) if remedy == Remedy::DisableEviction => request.with_drain(&run.drain),
        _ => request,
    })
}

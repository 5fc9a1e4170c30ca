//! The keys of the menu of remedies.

use super::{RemedyMenu, choose, node_to_drain_first, open, open_for_node};
use crate::dialogs::confirm::bulk::confirm_all;
use crate::dialogs::confirm::resolve::shortcut_key as remedy_key;
use crate::dialogs::{Dialog, Reply, confirm, container_log};
use crate::input::keymap::{Code, Command, Key};
use crate::model::Model;
use crate::pages;
use crate::status::cause::unhealthy_pod;
use crate::update::keys::execute;
use crate::update::msg::Effect;
use crate::update::{flash, pods};
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{Analysis, BudgetKey, Failure, Kind, Level};

pub(crate) enum Action {
    ChooseSelected,
    /// Applies the recommended remedy to every blocking PDB.
    ResolveAll,
    /// Opens the dialog for the drain that the PDB would block.
    Drain,
    OtherBudget {
        is_backward: bool,
    },
    /// No remedy has this key.
    Unassigned(char),
    /// The key may open a page or a log.
    Inspect(Key),
}

impl RemedyMenu {
    pub(crate) fn on_key(&mut self, key: Key, analysis: Option<&Result<Analysis, Failure>>) -> Reply<Action> {
        let offers = match analysis {
            Some(Ok(analysis)) => analysis.offers.as_slice(),
            _ => &[],
        };
        let last = offers.len().saturating_sub(1);
        let is_deliberate = !key.repeat && !key.ctrl;

        match key.code {
            Code::Esc | Code::Char('q') if !key.ctrl => return Reply::Close,
            Code::Down | Code::Char('j') => self.at = (self.at + 1).min(last),
            Code::Up | Code::Char('k') => self.at = self.at.saturating_sub(1),
            Code::Home | Code::Char('g') => self.at = 0,
            Code::End | Code::Char('G') => self.at = last,
            Code::PageDown => self.scroll = self.scroll.saturating_add(5),
            Code::PageUp => self.scroll = self.scroll.saturating_sub(5),
            Code::Tab | Code::BackTab => {
                return Reply::Act(Action::OtherBudget { is_backward: key.code == Code::BackTab });
            }
            Code::Char('a') if is_deliberate => return Reply::Act(Action::ResolveAll),
            Code::Char('D') if is_deliberate => return Reply::Act(Action::Drain),
            Code::Enter if !key.repeat => return Reply::Act(Action::ChooseSelected),
            Code::Char(shortcut @ ('0'..='9' | 'o')) if is_deliberate => {
                let Some(index) = offers.iter().position(|offer| remedy_key(offer.remedy) == Some(shortcut))
                else {
                    return Reply::Act(Action::Unassigned(shortcut));
                };
                self.at = index;
                return Reply::Act(Action::ChooseSelected);
            }
            _ => return Reply::Act(Action::Inspect(key)),
        }
        Reply::Stay
    }
}

pub(crate) fn act(model: &mut Model, action: Action) -> Vec<Effect> {
    let Some(Dialog::Remedies(menu)) = model.dialog().cloned() else { return Vec::new() };
    match action {
        Action::ChooseSelected => return choose_at(model, &menu.budget, menu.at),
        Action::Inspect(key) => return inspect(model, menu.budget, key),
        Action::OtherBudget { is_backward } => {
            if let Some(other) = next_blocking_budget(model, is_backward) {
                model.dialogs.pop();
                return match menu.node {
                    Some(node) if menu.is_forecast => open_for_node(model, other, node),
                    _ => open(model, other),
                };
            }
        }
        Action::Drain => {
            let node = model.analysis(&menu.budget).and_then(|analysis| node_to_drain_first(model, analysis));
            if let Some(node) = node.cloned() {
                model.dialogs.pop();
                return execute(model, Command::Run(Kind::Drain), Some(node));
            }
        }
        Action::ResolveAll => match confirm_all(model, false) {
            Err(failure) => flash(model, Level::Info, failure.to_line()),
            built => confirm::show(model, built),
        },
        Action::Unassigned(shortcut) => {
            flash(model, Level::Info, format!("no remedy has the key {shortcut}"));
        }
    }
    Vec::new()
}

/// Opens the log or the page of the PDB's unhealthy pod, or else a page of the PDB itself.
fn inspect(model: &mut Model, budget: BudgetKey, key: Key) -> Vec<Effect> {
    let pod = unhealthy_pod(model, &budget).map(|pod| pod.key.clone());
    match (key.code, pod) {
        _ if key.ctrl => {}
        (Code::Char('l'), Some(pod)) => return container_log::open_log(model, pod),
        (Code::Char('v'), Some(pod)) => return pods::open_cause(model, pod),
        (Code::Char('d'), Some(pod)) => return pods::open_page(model, pod),
        (Code::Char('l' | 'v'), None) => flash(model, Level::Info, "all pods of this PDB are Ready"),
        _ => {}
    }
    match pages::keys::object_command(key) {
        Some(command) => pages::open_object(model, command, Some(ObjectRef::Budget(budget))),
        None => Vec::new(),
    }
}

/// Selects the clicked remedy, and chooses it on a double click.
pub(crate) fn handle_click(model: &mut Model, index: usize, is_double: bool) -> Vec<Effect> {
    let Some(Dialog::Remedies(page)) = model.dialogs.last_mut() else { return Vec::new() };
    page.at = index;
    let budget = page.budget.clone();
    if is_double { choose_at(model, &budget, index) } else { Vec::new() }
}

fn next_blocking_budget(model: &Model, is_backward: bool) -> Option<BudgetKey> {
    let Some(Dialog::Remedies(page)) = model.dialog() else { return None };
    let all = page.budgets(model);
    let index = all.iter().position(|budget| *budget == page.budget);
    let offset = if is_backward { all.len().saturating_sub(1) } else { 1 };
    let next = all.get(index.map_or(0, |index| (index + offset) % all.len()))?;
    (*next != page.budget).then(|| next.clone())
}

fn choose_at(model: &mut Model, budget: &BudgetKey, index: usize) -> Vec<Effect> {
    let Some(remedy) = model.analysis(budget).and_then(|analysis| Some(analysis.offers.get(index)?.remedy))
    else {
        return Vec::new();
    };
    choose(model, budget, remedy);
    Vec::new()
}

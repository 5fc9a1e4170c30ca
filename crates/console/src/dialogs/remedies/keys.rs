//! The keys of the menu of remedies.

use super::{choose, open};
use crate::dialogs::Dialog;
use crate::dialogs::confirm::bulk::confirm_all;
use crate::dialogs::confirm::resolve::shortcut_key as remedy_key;
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::status::blocks;
use crate::update::flash;
use crate::update::msg::Effect;
use pitstop_domain::{BudgetKey, Level};

/// Handles a key on the remedy page.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let next = next_blocking_budget(model, key.code == Code::BackTab);
    let Some(Dialog::Remedies(page)) = model.dialogs.last_mut() else { return Vec::new() };
    let budget = page.budget.clone();
    let count = match model.analyses.get(&budget) {
        Some(Ok(analysis)) => analysis.offers.len(),
        _ => 0,
    };
    match key.code {
        Code::Esc | Code::Char('q') if !key.ctrl => {
            model.dialogs.pop();
        }
        Code::Down | Code::Char('j') => page.at = (page.at + 1).min(count.saturating_sub(1)),
        Code::Up | Code::Char('k') => page.at = page.at.saturating_sub(1),
        Code::Home | Code::Char('g') => page.at = 0,
        Code::End | Code::Char('G') => page.at = count.saturating_sub(1),
        Code::PageDown => page.scroll = page.scroll.saturating_add(5),
        Code::PageUp => page.scroll = page.scroll.saturating_sub(5),
        Code::Tab | Code::BackTab => {
            if let Some(other) = next {
                model.dialogs.pop();
                return open(model, other);
            }
        }
        Code::Char('a') if !key.repeat && !key.ctrl => match confirm_all(model, false) {
            Ok(confirm) => model.dialogs.push(Dialog::Confirm(Box::new(confirm))),
            Err(failure) => flash(model, Level::Info, failure.to_line()),
        },
        Code::Enter if !key.repeat => {
            let index = page.at;
            return choose_at(model, &budget, index);
        }
        Code::Char(digit @ ('0'..='9' | 'o')) if !key.repeat && !key.ctrl => {
            let offers = model.analysis(&budget).map_or(&[][..], |analysis| &analysis.offers);
            let Some(index) = offers.iter().position(|offer| remedy_key(offer.remedy) == Some(digit)) else {
                flash(model, Level::Info, format!("no remedy has the key {digit}"));
                return Vec::new();
            };
            if let Some(Dialog::Remedies(page)) = model.dialogs.last_mut() {
                page.at = index;
            }
            return choose_at(model, &budget, index);
        }
        _ => {}
    }
    Vec::new()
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
    let all = blocks::pdbs_to_resolve(model);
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

//! List operations for the panes: navigating, sorting, filtering, marking and copying.

use super::flash;
use crate::console::keymap::Command;
use crate::console::layout;
use crate::console::list::ListState;
use crate::console::model::{Model, Pane};
use crate::console::msg::Effect;
use crate::console::panes;
use crate::domain::ids::NodeName;
use crate::domain::log::Level;

/// Moves the selection in the focused pane according to a navigation command.
pub(super) fn go(model: &mut Model, command: Command) {
    let page = isize::try_from(layout::page(model)).unwrap_or(10);
    let by = match command {
        Command::Up => -1,
        Command::Down => 1,
        Command::HalfUp => -(page / 2).max(1),
        Command::HalfDown => (page / 2).max(1),
        Command::PageUp => -page,
        Command::PageDown => page,
        Command::Top => isize::MIN,
        _ => isize::MAX,
    };
    step(model, model.focus, by);
}

/// Moves the selection in `pane` by `delta` rows, down if positive.
pub(super) fn step(model: &mut Model, pane: Pane, by: isize) {
    match pane {
        Pane::Log => go_in_log(model, by),
        Pane::Run => {
            let count = model.open_run().map_or(0, |run| run.steps.len());
            if let (Some(at), Some(last)) = (panes::selected(model, Pane::Run), count.checked_sub(1)) {
                model.lists.run.selected = Some(at.saturating_add_signed(by).min(last));
            }
        }
        _ => {
            let lists = &model.lists;
            let place = match pane {
                Pane::Nodes => lists.nodes.place,
                Pane::Etcd => lists.etcd.place,
                Pane::Budgets => lists.budgets.place,
                _ => lists.rolling_update.place,
            };
            let selected = panes::selected(model, pane);
            // If the selected row was removed, its successor is already at the same index.
            let by = if selected.is_none() && by.unsigned_abs() == 1 { 0 } else { by };
            select(model, pane, selected.unwrap_or(place).saturating_add_signed(by));
        }
    }
}

/// Selects the row at `index`, or the last row if the list is shorter.
pub(super) fn select(model: &mut Model, pane: Pane, at: usize) {
    match pane {
        Pane::Nodes => {
            let keys = panes::node_keys(model);
            model.lists.nodes.select(&keys, at);
        }
        Pane::Etcd => {
            let keys = panes::member_keys(model);
            model.lists.etcd.select(&keys, at);
        }
        Pane::Budgets => {
            let keys = panes::budget_keys(model);
            model.lists.budgets.select(&keys, at);
        }
        Pane::RollingUpdate => {
            let keys = panes::track_keys(model);
            model.lists.rolling_update.select(&keys, at);
        }
        Pane::Log => {
            let keys = panes::line_keys(model);
            model.lists.log.select(&keys, at);
        }
        Pane::Run => model.lists.run.selected = Some(at),
    }
}

fn go_in_log(model: &mut Model, by: isize) {
    let keys = panes::line_keys(model);
    let Some(last) = keys.len().checked_sub(1) else { return };
    let at = panes::selected(model, Pane::Log).unwrap_or(last);
    let to = at.saturating_add_signed(by);
    if to > last || (by == isize::MAX) || (at == last && by > 0) {
        model.lists.log.selected = None;
    } else {
        model.lists.log.select(&keys, to);
    }
}

/// Sorts the focused list by its next column.
pub(super) fn sort(model: &mut Model) {
    let query = model.lists.query_mut(model.focus);
    query.next(&panes::orders_of(model.focus));
    let words = format!("sorted by {}", query.sort);
    flash(model, Level::Info, words);
}

/// Sorts the focused list by `column`. Returns `false` if it has no such column.
pub(super) fn sort_by(model: &mut Model, word: &str) -> bool {
    let is_known = panes::orders_of(model.focus).contains(&word);
    if is_known {
        model.lists.query_mut(model.focus).sort_by(word);
    }
    is_known
}

/// Returns the filter text of `pane`, or `None` if the pane has no filter.
pub(super) fn filter(model: &mut Model, pane: Pane) -> Option<&mut String> {
    if pane == Pane::Run { None } else { Some(&mut model.lists.query_mut(pane).filter) }
}

/// Selects a row once a pane has rows or its filter has changed. After that, only the user moves the selection.
pub(super) fn settle(model: &mut Model, pane: Pane) {
    match pane {
        Pane::Nodes => {
            let keys = panes::node_keys(model);
            model.lists.nodes.settle(&keys);
        }
        Pane::Etcd => {
            let keys = panes::member_keys(model);
            model.lists.etcd.settle(&keys);
        }
        Pane::Budgets => {
            let keys = panes::budget_keys(model);
            model.lists.budgets.settle(&keys);
        }
        Pane::RollingUpdate | Pane::Log | Pane::Run => {}
    }
}

/// Returns the nodes that a command acts on: the marked nodes, or else the selected one.
pub(super) fn targets(model: &Model) -> Vec<NodeName> {
    let list = &model.lists.nodes;
    if !list.marked.is_empty() {
        return list.marked.iter().cloned().collect();
    }
    list.current(&panes::node_keys(model)).cloned().into_iter().collect()
}

/// Toggles the mark on the selected node and moves down one row.
pub(super) fn mark(model: &mut Model) {
    let keys = panes::node_keys(model);
    if let Some(key) = model.lists.nodes.current(&keys).cloned() {
        model.lists.nodes.toggle_mark(key);
        model.lists.nodes.step(&keys, 1);
    }
}

/// Copies the selected row's name, log text or step command to the clipboard.
pub(super) fn copy(model: &mut Model) -> Vec<Effect> {
    let text = match model.focus {
        Pane::Nodes => selected_of(&panes::node_keys(model), &model.lists.nodes).map(|name| name.0.into()),
        Pane::Etcd => panes::visible_members(model)
            .get(panes::selected(model, Pane::Etcd).unwrap_or(usize::MAX))
            .map(|member| member.name.clone()),
        Pane::Budgets => {
            selected_of(&panes::budget_keys(model), &model.lists.budgets).map(|key| key.to_string())
        }
        Pane::RollingUpdate => {
            selected_of(&panes::track_keys(model), &model.lists.rolling_update).map(|name| name.0.into())
        }
        Pane::Log => {
            let lines = panes::visible_log(model);
            let at = panes::selected(model, Pane::Log).or(lines.len().checked_sub(1));
            at.and_then(|at| lines.get(at)).map(|(_, line)| line.text.clone())
        }
        Pane::Run => model.open_run().and_then(|run| {
            let step = run.steps.get(panes::selected(model, Pane::Run)?)?;
            Some(step.step.command.clone())
        }),
    };
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        flash(model, Level::Warn, "nothing to copy here");
        return Vec::new();
    };
    flash(model, Level::Info, format!("copied {text}"));
    vec![Effect::Copy(text)]
}

/// Copies the open run's report to the clipboard.
pub(super) fn copy_report(model: &mut Model) -> Vec<Effect> {
    let Some(run) = model.open_run().map(|run| run.id.clone()) else { return Vec::new() };
    flash(model, Level::Info, format!("report copied; also: {}", crate::cmd!("pitstop runs report {}", run)));
    vec![Effect::CopyReport(run)]
}

fn selected_of<K: Ord + Clone>(keys: &[K], list: &ListState<K>) -> Option<K> {
    list.current(keys).cloned()
}

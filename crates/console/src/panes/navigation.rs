//! List operations for the panes: navigating, sorting, filtering, marking and copying.

use super::{OrderCache, layout};
use crate::input::keymap::Command;
use crate::input::typing::TextField;
use crate::model::list::ListState;
use crate::model::{Lists, Model, Pane};
use crate::panes;
use crate::update::flash;
use crate::update::msg::{Effect, Msg};
use pitstop_domain::{Level, NodeName, Observation};

/// The cached table orders that a message can make outdated.
#[derive(Clone, Copy)]
pub(crate) enum RowChanges {
    None,
    /// Only the rolling update, which any observation can advance.
    Tracks,
    Pods,
    Nodes,
    Budgets,
    All,
}

impl RowChanges {
    pub(crate) fn of(model: &Model, msg: &Msg) -> Self {
        match msg {
            Msg::Observed(_, observation) if model.known.cluster.is_heartbeat(observation) => Self::None,
            Msg::Observed(_, Observation::Pods(_)) => Self::Pods,
            Msg::Observed(_, Observation::Nodes(_)) => Self::Nodes,
            Msg::Observed(_, Observation::Budgets(_)) => Self::Budgets,
            Msg::Observed(..) => Self::Tracks,
            // Probes and samples arrive all the time, and rarely affect an order. The next tick catches up.
            Msg::Key(..)
            | Msg::Paste(_)
            | Msg::Mouse(..)
            | Msg::Log(_)
            | Msg::ContainerLog(..)
            | Msg::Host(..)
            | Msg::Source(..)
            | Msg::Etcd(..)
            | Msg::Findings(..)
            | Msg::Unchecked(..)
            | Msg::NodesDescribed(..)
            | Msg::Surveyed(..)
            | Msg::AppRead(..) => Self::None,
            _ => Self::All,
        }
    }

    pub(crate) fn invalidate(self, lists: &mut Lists) {
        if !matches!(self, Self::None) {
            lists.track_order.clear();
        }
        let nodes = &mut lists.node_order;
        let budgets = &mut lists.budget_order;
        match self {
            Self::None | Self::Tracks => {}
            Self::Pods => [nodes, budgets].into_iter().for_each(OrderCache::pods_changed),
            Self::Nodes => nodes.clear(),
            Self::Budgets => budgets.clear(),
            Self::All => [nodes, budgets].into_iter().for_each(OrderCache::clear),
        }
    }
}

/// Moves the selection in the focused pane according to a navigation command.
pub(crate) fn navigate(model: &mut Model, command: Command) {
    let page = isize::try_from(layout::page_size(model)).unwrap_or(10);
    let delta = match command {
        Command::Up => -1,
        Command::Down => 1,
        Command::HalfUp => -(page / 2).max(1),
        Command::HalfDown => (page / 2).max(1),
        Command::PageUp => -page,
        Command::PageDown => page,
        Command::Top => isize::MIN,
        _ => isize::MAX,
    };
    move_selection(model, model.focus, delta);
}

/// Moves the selection in `pane` by `delta` rows, down if positive.
pub(crate) fn move_selection(model: &mut Model, pane: Pane, delta: isize) {
    match pane {
        Pane::Log => move_log_selection(model, delta),
        Pane::Run => {
            let count = model.open_run().map_or(0, |run| run.steps.len());
            if let (Some(index), Some(last)) = (panes::selected_index(model, Pane::Run), count.checked_sub(1))
            {
                model.lists.run.selected = Some(index.saturating_add_signed(delta).min(last));
            }
        }
        _ => {
            let lists = &model.lists;
            let last_index = match pane {
                Pane::Nodes => lists.nodes.place,
                Pane::Etcd => lists.etcd.place,
                Pane::Budgets => lists.budgets.place,
                _ => lists.rolling_update.place,
            };
            let selected = panes::selected_index(model, pane);
            // If the selected row was removed, its successor is already at the same index.
            let delta = if selected.is_none() && delta.unsigned_abs() == 1 { 0 } else { delta };
            select(model, pane, selected.unwrap_or(last_index).saturating_add_signed(delta));
        }
    }
}

/// Selects the row at `index`, or the last row if the list is shorter.
pub(crate) fn select(model: &mut Model, pane: Pane, index: usize) {
    match pane {
        Pane::Nodes => {
            // In a large cluster, copying every name would be much of a key's work.
            let rows = panes::visible_nodes(model);
            let index = index.min(rows.len().saturating_sub(1));
            if let Some(name) = rows.get(index).map(|row| row.name.clone()) {
                model.lists.nodes.place = index;
                model.lists.nodes.selected = Some(name);
            }
        }
        Pane::Etcd => {
            let keys = panes::member_keys(model);
            model.lists.etcd.select(&keys, index);
        }
        Pane::Budgets => {
            let keys = panes::budget_keys(model);
            model.lists.budgets.select(&keys, index);
        }
        Pane::WatchedUpdate => {
            let keys = panes::track_keys(model);
            model.lists.rolling_update.select(&keys, index);
        }
        Pane::Log => {
            let keys = panes::line_keys(model);
            model.lists.log.select(&keys, index);
        }
        Pane::Run => model.lists.run.selected = Some(index),
    }
}

fn move_log_selection(model: &mut Model, delta: isize) {
    let keys = panes::line_keys(model);
    let Some(last) = keys.len().checked_sub(1) else { return };
    let index = panes::selected_index(model, Pane::Log).unwrap_or(last);
    let target = index.saturating_add_signed(delta);
    if target > last || (delta == isize::MAX) || (index == last && delta > 0) {
        model.lists.log.selected = None;
    } else {
        model.lists.log.select(&keys, target);
    }
}

/// Sorts the focused list by its next column.
pub(crate) fn cycle_sort(model: &mut Model) {
    let columns = panes::sort_columns(model);
    let query = model.lists.query_mut(model.focus);
    query.cycle_sort(&columns);
    let message = format!("sorted by {}", query.sort);
    flash(model, Level::Info, message);
}

/// Sorts the focused list by `column`. Returns `false` if it has no such column.
pub(crate) fn sort_by(model: &mut Model, column: &str) -> bool {
    let is_known = panes::sort_columns(model).contains(&column);
    if is_known {
        model.lists.query_mut(model.focus).sort_by(column);
    }
    is_known
}

/// Returns the filter text of `pane`, or `None` if the pane has no filter.
pub(crate) fn filter_mut(model: &mut Model, pane: Pane) -> Option<&mut TextField> {
    if pane == Pane::Run { None } else { Some(&mut model.lists.query_mut(pane).filter) }
}

/// Selects a row once a pane has rows or its filter has changed. After that, only the user moves the
/// selection.
pub(crate) fn ensure_selection(model: &mut Model, pane: Pane) {
    match pane {
        Pane::Nodes => {
            let keys = panes::node_keys(model);
            model.lists.nodes.ensure_selection(&keys);
        }
        Pane::Etcd => {
            let keys = panes::member_keys(model);
            model.lists.etcd.ensure_selection(&keys);
        }
        Pane::Budgets => {
            let keys = panes::budget_keys(model);
            model.lists.budgets.ensure_selection(&keys);
        }
        Pane::WatchedUpdate | Pane::Log | Pane::Run => {}
    }
}

/// Returns the nodes that a command acts on: the marked nodes, or else the selected one.
pub(crate) fn target_nodes(model: &Model) -> Vec<NodeName> {
    let list = &model.lists.nodes;
    if !list.marked.is_empty() {
        return list.marked.iter().cloned().collect();
    }
    list.current(&panes::node_keys(model)).cloned().into_iter().collect()
}

/// Toggles the mark on the selected node and moves down one row.
pub(crate) fn toggle_mark(model: &mut Model) {
    let keys = panes::node_keys(model);
    if let Some(key) = model.lists.nodes.current(&keys).cloned() {
        model.lists.nodes.toggle_mark(key);
        model.lists.nodes.move_selection(&keys, 1);
    }
}

/// Copies the selected row's name, log text or step command to the clipboard.
pub(crate) fn copy_selection(model: &mut Model) -> Vec<Effect> {
    let text = match model.focus {
        Pane::Nodes => selected_key(&panes::node_keys(model), &model.lists.nodes).map(|name| name.0.into()),
        Pane::Etcd => panes::visible_members(model)
            .get(panes::selected_index(model, Pane::Etcd).unwrap_or(usize::MAX))
            .map(|member| member.name.clone()),
        Pane::Budgets => {
            selected_key(&panes::budget_keys(model), &model.lists.budgets).map(|key| key.to_string())
        }
        Pane::WatchedUpdate => {
            selected_key(&panes::track_keys(model), &model.lists.rolling_update).map(|name| name.0.into())
        }
        Pane::Log => {
            let lines = panes::visible_log(model);
            let index = panes::selected_index(model, Pane::Log).or(lines.len().checked_sub(1));
            index.and_then(|index| lines.get(index)).map(|(_, line)| line.text.clone())
        }
        Pane::Run => model.open_run().and_then(|run| {
            let step = run.steps.get(panes::selected_index(model, Pane::Run)?)?;
            Some(step.step.command.clone())
        }),
    };

    let Some(text) = text.filter(|text| !text.is_empty()) else {
        flash(model, Level::Warn, "nothing to copy");
        return Vec::new();
    };
    flash(model, Level::Info, format!("copied {text}"));
    vec![Effect::Copy(text)]
}

/// Copies the open run's report to the clipboard.
pub(crate) fn copy_report(model: &mut Model) -> Vec<Effect> {
    let run = match model.focus {
        Pane::WatchedUpdate => model.watch.update.id(),
        _ => model.open_run().map(|run| run.id.clone()),
    };
    let Some(run) = run else { return Vec::new() };
    // The journals of a demo are not where the command looks for them.
    let command = model.setup.demo.is_none().then(|| pitstop_domain::cmd!("pitstop runs report {}", run));
    flash(
        model,
        Level::Info,
        format!("summary copied{}", pitstop_domain::base::text::prefixed("; see also ", command)),
    );
    vec![Effect::CopyReport(run)]
}

fn selected_key<K: Ord + Clone>(keys: &[K], list: &ListState<K>) -> Option<K> {
    list.current(keys).cloned()
}

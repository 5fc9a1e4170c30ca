//! Handles the menu of remedies for a node that is down.

use super::{actions, flash, pods, remedies};
use crate::blocks::pdb_to_open;
use crate::browse::BrowseScope;
use crate::dialog::Dialog;
use crate::dialog::dead_node::{self, NodeMenu, NodeRemedy};
use crate::keymap::{Code, Command, Key};
use crate::model::{Model, Pane};
use crate::msg::Effect;
use pitstop_domain::base::failure::{Failure, FailureKind};
use pitstop_domain::base::ids::{BudgetKey, NodeName};
use pitstop_domain::base::log::Level;
use pitstop_domain::remedy::Remedy;
use pitstop_domain::run::kinds::Kind;

/// Returns the dead node whose menu `command` opens instead of its usual effect, if any.
pub(super) fn menu_target(model: &Model, command: Command, target: Option<&NodeName>) -> Option<NodeName> {
    let list = &model.lists.nodes;
    let selected = || target.or(list.selected.as_ref().filter(|_| model.focus == Pane::Nodes)).cloned();
    let node = match command {
        Command::Block if pdb_to_open(model).is_none() => dead_node::to_resolve(model),
        Command::Details => selected(),
        Command::Run(Kind::Reboot) if target.is_some() || list.marked.is_empty() => selected(),
        _ => None,
    };
    node.filter(|node| dead_node::is_dead(model, node))
}

/// Opens the menu and requests the diagnoses that the out-of-service remedy needs.
pub(super) fn open(model: &mut Model, node: NodeName) -> Vec<Effect> {
    let budgets = dead_node::budgets(model, &node);
    for budget in &budgets {
        model.analyses.remove(budget);
    }
    let mut effects: Vec<Effect> = budgets.into_iter().map(Effect::Diagnose).collect();
    effects.push(Effect::Probe(node.clone()));
    effects.extend(model.setup.powered.contains(&node).then(|| Effect::FetchPowerState(node.clone())));
    model.dialogs.push(Dialog::DeadNode(NodeMenu { node, at: 0 }));
    effects
}

/// Handles a key in the menu.
pub(super) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::DeadNode(menu)) = model.dialog().cloned() else { return Vec::new() };
    let entries = dead_node::entries(model, &menu.node);
    let (at, is_chosen) = match key.code {
        _ if key.ctrl => return Vec::new(),
        Code::Esc | Code::Char('q') => {
            model.dialogs.pop();
            return Vec::new();
        }
        Code::Down | Code::Char('j') => (menu.at + 1, false),
        Code::Up | Code::Char('k') => (menu.at.saturating_sub(1), false),
        Code::Enter => (menu.at, !key.repeat),
        Code::Char(digit @ '1'..='9') => (digit as usize - '1' as usize, !key.repeat),
        _ => return Vec::new(),
    };
    let Some(entry) = entries.get(at) else { return Vec::new() };
    if let Some(Dialog::DeadNode(menu)) = model.dialogs.last_mut() {
        menu.at = at;
    }
    match (&entry.unavailable, entry.remedy) {
        _ if !is_chosen => {}
        (Some(reason), _) => flash(model, Level::Warn, format!("{} is unavailable: {reason}", entry.name)),
        (None, NodeRemedy::ListPods) => pods::open_list(model, BrowseScope::Node(menu.node)),
        (None, NodeRemedy::Run(kind)) => actions::open_confirm(model, kind, Some(menu.node)),
        (None, NodeRemedy::OutOfService) => choose_out_of_service(model, &menu.node),
    }
    Vec::new()
}

/// Opens the out-of-service dialog through a PDB whose remedy targets `node`. A PDB can also cover pods on other nodes.
fn choose_out_of_service(model: &mut Model, node: &NodeName) {
    let budgets = dead_node::budgets(model, node);
    let targets_node = |budget: &&BudgetKey| {
        let request = remedies::build_request(model, budget, Remedy::OutOfService);
        request.is_ok_and(|request| request.nodes == [node.clone()])
    };
    if let Some(budget) = budgets.iter().find(targets_node) {
        return remedies::choose(model, budget, Remedy::OutOfService);
    }
    if budgets.iter().any(|budget| !model.analyses.contains_key(budget)) {
        return flash(model, Level::Info, "Still checking the node's pods; retry in a moment");
    }
    let cause =
        budgets.iter().find_map(|budget| model.analyses.get(budget)?.as_ref().err().map(Failure::to_line));
    let cause =
        cause.unwrap_or_else(|| "its PDBs also cover pods on another dead or cordoned node".to_owned());
    let command = crate::cmd!("pitstop resolve NAMESPACE/NAME --remedy out-of-service --pod POD");
    let failure = Failure::new(FailureKind::Denied, format!("cannot mark {node} out of service"))
        .with_cause(cause)
        .with_hint(format!("specify one of its pods: {command}"));
    actions::show_denial(model, &failure);
}

//! The keys of the menu for a node that is down.

use super::NodeRemedy;
use crate::dialogs::pod_list::{self, BrowseScope};
use crate::dialogs::{Dialog, confirm, dead_node, message, remedies};
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::update::flash;
use crate::update::msg::Effect;
use pitstop_domain::base::failure::{Failure, FailureKind};
use pitstop_domain::base::ids::{BudgetKey, NodeName};
use pitstop_domain::base::log::Level;
use pitstop_domain::remedy::Remedy;

/// Handles a key in the menu.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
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
        (None, NodeRemedy::ListPods) => pod_list::open_list(model, BrowseScope::Node(menu.node)),
        (None, NodeRemedy::Run(kind)) => confirm::open(model, kind, Some(menu.node)),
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
    let command = pitstop_domain::cmd!("pitstop resolve NAMESPACE/NAME --remedy out-of-service --pod POD");
    let failure = Failure::new(FailureKind::Denied, format!("cannot mark {node} out of service"))
        .with_cause(cause)
        .with_hint(format!("specify one of its pods: {command}"));
    message::show_denial(model, &failure);
}

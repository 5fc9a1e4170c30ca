//! The keys of the menu for a node that is down.

use super::{ENTRIES, NodeMenu, NodeRemedy};
use crate::dialogs::pod_list::{self, BrowseScope};
use crate::dialogs::{Reply, confirm, dead_node, message, remedies};
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::update::flash;
use crate::update::msg::Effect;
use pitstop_domain::base::failure::{Failure, FailureKind};
use pitstop_domain::base::ids::{BudgetKey, NodeName};
use pitstop_domain::base::log::Level;
use pitstop_domain::remedy::Remedy;

/// The entry that the user has chosen.
pub(crate) struct Action {
    node: NodeName,
    index: usize,
}

impl NodeMenu {
    pub(crate) fn on_key(&mut self, key: Key) -> Reply<Action> {
        if key.ctrl {
            return Reply::Stay;
        }

        let index = match key.code {
            Code::Esc | Code::Char('q') => return Reply::Close,
            Code::Down | Code::Char('j') => self.at + 1,
            Code::Up | Code::Char('k') => self.at.saturating_sub(1),
            Code::Enter => self.at,
            Code::Char(digit @ '1'..='9') => digit as usize - '1' as usize,
            _ => return Reply::Stay,
        };

        if index >= ENTRIES {
            return Reply::Stay;
        }

        self.at = index;
        let is_chosen = matches!(key.code, Code::Enter | Code::Char('1'..='9')) && !key.repeat;
        if is_chosen { Reply::Act(Action { node: self.node.clone(), index }) } else { Reply::Stay }
    }
}

pub(crate) fn act(model: &mut Model, Action { node, index }: Action) -> Vec<Effect> {
    let entry = &dead_node::entries(model, &node)[index];
    if let Some(reason) = &entry.unavailable {
        flash(model, Level::Warn, format!("{} is unavailable: {reason}", entry.name));
        return Vec::new();
    }
    match entry.remedy {
        NodeRemedy::ListPods => pod_list::open_list(model, BrowseScope::Node(node)),
        NodeRemedy::Run(kind) => confirm::open(model, kind, Some(node)),
        NodeRemedy::OutOfService => choose_out_of_service(model, &node),
    }
    Vec::new()
}

/// Opens the out-of-service dialog through a PDB whose remedy targets `node`. A PDB can also cover pods on
/// other nodes.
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

//! Checks which hosts need a reboot, and rolls those nodes.

use super::msg::Effect;
use super::{feeds, flash};
use crate::dialogs::confirm;
use crate::dialogs::confirm::content::{build, build_request};
use crate::model::{Model, Pane};
use crate::panes;
use crate::status::needs;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::host::{RebootNeed, RebootRequirement};
use pitstop_domain::{Kind, Level, NodeName, Request, RunChange, RunEvent, RunState, RunView};

/// Checks whether hosts need a reboot: the given node, else the marked nodes, else all listed nodes.
///
/// Host pods are changes, so they need a confirmation and a run.
pub(super) fn query(model: &mut Model, target: Option<NodeName>) -> Vec<Effect> {
    let marked = &model.lists.nodes.marked;
    let nodes: Vec<NodeName> = match target {
        Some(node) => vec![node],
        None if marked.is_empty() => panes::node_keys(model),
        None => marked.iter().cloned().collect(),
    };
    if needs::uses_host_pods(model) {
        open_confirm(model, Request::new(Kind::Query, nodes));
        return Vec::new();
    }
    flash(model, Level::Info, format!("checking {} for pending reboots", pluralize(nodes.len(), "host")));
    model.known.pending_reboot_checks.extend(nodes.iter().cloned());
    vec![Effect::CheckRebootNeeded(nodes)]
}

/// Opens the confirmation dialog for a roll of the nodes that the REBOOT column shows as needed.
pub(super) fn open_roll_confirm(model: &mut Model) {
    let selection = needs::selection(model);
    let request =
        build_request(model, Kind::Roll, selection.needed.clone(), model.drain_defaults(Kind::Roll));
    open_confirm(model, selection.narrow(&request));
}

fn open_confirm(model: &mut Model, request: Request) {
    confirm::show(model, build(model, request));
}

/// Stores a result that was read over SSH, and logs it unless the host needs nothing.
pub(super) fn handle_result(model: &mut Model, node: NodeName, need: RebootNeed) -> Vec<Effect> {
    let level = match need.need {
        RebootRequirement::Needed(_) => Some(Level::Info),
        RebootRequirement::Unknown(_) => Some(Level::Warn),
        RebootRequirement::NotNeeded => None,
    };
    if let Some(level) = level {
        feeds::push_log(model, level, Some(node.clone()), need.describe(&node));
    }
    store(model, node, need);
    Vec::new()
}

/// Stores the results of a run, which logs them itself.
pub(super) fn handle_run_event(model: &mut Model, event: &RunEvent) {
    match &event.change {
        RunChange::Planned { plan } if plan.is_query() => {
            model.known.pending_reboot_checks.extend(plan.nodes.iter().cloned());
        }
        RunChange::Queried { node, need, .. } => store(model, node.clone(), need.clone()),
        RunChange::Child { child, .. } => handle_run_event(model, child),
        RunChange::Finished { state, .. } if model.run(event.op).is_some_and(RunView::is_query) => {
            model.known.pending_reboot_checks.clear();
            // The result is in the REBOOT column, which may not fit beside the run.
            if *state == RunState::Done && model.open.take_if(|open| *open == event.op).is_some() {
                model.focus = if model.focus == Pane::Run { Pane::Nodes } else { model.focus };
            }
        }
        _ => {}
    }
}

fn store(model: &mut Model, node: NodeName, need: RebootNeed) {
    let checks = &mut model.known.pending_reboot_checks;
    let is_last = checks.remove(&node) && checks.is_empty();
    model.known.reboot_needs.insert(node, need);
    if is_last {
        let selection = needs::selection(model);
        let key = if selection.needed.is_empty() { "" } else { "W to roll. " };
        flash(model, Level::Info, format!("{key}{}", selection.summary()));
    }
}

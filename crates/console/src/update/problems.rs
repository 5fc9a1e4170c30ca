//! Handles the keys that lead from a problem to its cause.

use super::msg::Effect;
use super::pods;
use super::{flash, hosts, keys};
use crate::dialogs::{Dialog, dead_node, remedies};
use crate::input::keymap::{Code, Command, Key};
use crate::model::{Model, startup};
use crate::pages;
use crate::pages::evidence::OpenProblem;
use crate::pages::state::{Page, Subject};
use crate::status::alarm;
use crate::status::problem_list::{self, ListedProblem};
use crate::status::ranking::Rank;
use crate::status::targets::Targets;
use pitstop_domain::{Level, NodeName};

/// Stores the results of the checks, and logs a failover.
pub(super) fn store_findings(
    model: &mut Model,
    findings: Vec<pitstop_domain::health::finding::Finding>,
) -> Vec<Effect> {
    let was_dead = alarm::dead_endpoint(model).is_some();
    model.known.findings = findings;
    if let Some(address) = alarm::dead_endpoint(model).filter(|_| !was_dead) {
        let message = format!("API endpoint {address} does not respond; using the API servers directly");
        super::feeds::push_log(model, Level::Warn, None, message);
    }
    Vec::new()
}

/// Lists the problems. Until the user chooses one, the first is selected, because a cause often appears after
/// its symptom.
pub(super) fn open(model: &mut Model) {
    if problem_list::all(model).is_empty() {
        flash(model, Level::Info, format!("no problems found; {}", alarm::not_covered(model)));
    } else {
        pages::open(model, Subject::Problems);
    }
}

/// Moves the selection to the index that `next` computes from the current one.
pub(crate) fn select(model: &mut Model, next: impl FnOnce(usize) -> usize) {
    let list = problem_list::all(model);
    let index = next(problem_list::selected_index(model, &list));
    model.page.problem = list.get(index).or(list.last()).map(|entry| entry.id.clone());
}

pub(crate) fn open_selected(model: &mut Model) {
    let Some(ListedProblem { id, problem, targets, page, .. }) = problem_list::selected(model) else {
        return;
    };
    model.page.problem = Some(id.clone());
    if let Some(index) = model.known.unfinished.iter().position(|run| run.run.as_str() == id) {
        model.unfinished_at = index;
    }
    pages::open(
        model,
        page.unwrap_or_else(|| Subject::Evidence(Box::new(OpenProblem { id, text: problem.text, targets }))),
    );
}

/// Follows the open problem to its current targets, which change once its host has been read.
pub(super) fn refresh(model: &mut Model) {
    let Some(Dialog::Page(Page { subject: Subject::Evidence(open), .. })) = model.dialog() else { return };
    let Some(entry) = problem_list::find(model, &open.id) else { return };
    if let Some(Dialog::Page(Page { subject: Subject::Evidence(open), .. })) = model.dialogs.last_mut() {
        open.targets = entry.targets;
    }
}

/// Opens the log behind the first alarm that has one. A selected node that is known to be broken comes first.
pub(super) fn open_cause(model: &mut Model) -> Vec<Effect> {
    let selected = startup::selected_node(model).filter(|node| model.known.startups.broken(node).is_some());
    if let Some(node) = selected.cloned() {
        return explain_node(model, node);
    }

    let list = problem_list::all(model);
    for entry in list.iter().filter(|entry| entry.rank < Rank::NoAlarm) {
        let is_of_host = entry.problem.is_of_nodes() || entry.targets.host_log.is_some();
        match (&entry.targets.pod, &entry.targets.node) {
            (Some(_), Some(node))
                if let Some(log) = &entry.targets.host_log
                    && !entry.problem.is_of_nodes() =>
            {
                pages::open(model, Subject::HostLog(node.clone(), log.clone()));
                return Vec::new();
            }
            (Some(pod), _) if !is_of_host => return pods::open_cause(model, pod.clone()),
            (_, Some(node))
                if is_of_host || (entry.rank != Rank::Work && !entry.problem.nodes.is_empty()) =>
            {
                return explain_node(model, node.clone());
            }
            _ => {}
        }
    }

    if let Some(pod) = crate::status::cause::current(model) {
        pods::open_cause(model, pod)
    } else if let Some(node) = startup::node_to_explain(model) {
        explain_node(model, node)
    } else {
        let pod = list.into_iter().find_map(|entry| entry.targets.pod);
        pod.map(|pod| pods::open_cause(model, pod)).unwrap_or_default()
    }
}

fn explain_node(model: &mut Model, node: NodeName) -> Vec<Effect> {
    open_log(model, &node).unwrap_or_else(|| open_startup(model, Some(node)))
}

pub(super) fn open_startup(model: &mut Model, node: Option<NodeName>) -> Vec<Effect> {
    match node.or_else(|| startup::selected_node(model).cloned()) {
        Some(node) => pages::open(model, Subject::Startup(node)),
        None => flash(model, Level::Warn, "no node selected"),
    }
    startup::refresh(model)
}

/// Opens the log of the first component of `node` that is not up. Returns `None` if none is known.
fn open_log(model: &mut Model, node: &NodeName) -> Option<Vec<Effect>> {
    if let Some(log) = model.known.startups.chains.get(node).and_then(|chain| chain.focus()?.log.clone()) {
        pages::open(model, Subject::HostLog(node.clone(), log));
        return Some(Vec::new());
    }
    // The API server gets a log from the kubelet.
    model.known.cluster.nodes.get(node).filter(|row| row.is_ready())?;
    let pod = model
        .known
        .cluster
        .pods()
        .on_node(node)
        .iter()
        .find(|pod| pod.mirror && !pod.has_ready_condition)?
        .key
        .clone();
    Some(pods::open_cause(model, pod))
}

/// Handles the keys of the pages about problems. Returns `None` for any other key or page.
pub(crate) fn handle_page_key(model: &mut Model, subject: &Subject, key: Key) -> Option<Vec<Effect>> {
    let targets = match subject {
        _ if key.repeat || key.ctrl => return None,
        Subject::Problems => problem_list::selected(model)?.targets,
        Subject::Evidence(open) => open.targets.clone(),
        Subject::Startup(node) | Subject::HostLog(node, _) => {
            Targets::of_node(model, Some(node.clone()), None)
        }
        _ => return None,
    };

    let effects = match key.code {
        Code::Enter if *subject == Subject::Problems => {
            open_selected(model);
            Ok(Vec::new())
        }
        Code::Char('v') if !matches!(subject, Subject::HostLog(..)) => {
            open_log_of(model, targets).ok_or("no log of this problem can be read")
        }
        Code::Char('x') => {
            targets.node.map(|node| hosts::open_shell(model, Some(node))).ok_or("this problem has no node")
        }
        Code::Char('d') => {
            Ok(pages::open_object(model, Command::Describe, targets.objects().into_iter().next()))
        }
        Code::Char('B') => {
            open_remedies_of(model, &targets).ok_or("this problem has no PDB and no dead node")
        }
        Code::Char('r') => {
            model.known.startups.expire();
            model.page.fetch = None;
            Ok(startup::refresh(model))
        }
        // The advice has these keys.
        Code::Char('S' | ':' | '1'..='6') => {
            model.dialogs.clear();
            Ok(keys::handle_key(model, key))
        }
        _ => return None,
    };

    Some(effects.unwrap_or_else(|reason| {
        flash(model, Level::Info, reason);
        Vec::new()
    }))
}

fn open_log_of(model: &mut Model, targets: Targets) -> Option<Vec<Effect>> {
    match targets {
        Targets { node: Some(node), host_log: Some(log), .. } => {
            pages::open(model, Subject::HostLog(node, log));
            Some(Vec::new())
        }
        Targets { pod: Some(pod), .. } => Some(pods::open_cause(model, pod)),
        Targets { node, .. } => open_log(model, &node?),
    }
}

/// Closes the pages, so that the run of a remedy is in view.
fn open_remedies_of(model: &mut Model, targets: &Targets) -> Option<Vec<Effect>> {
    if let Some(budget) = targets.budget_to_resolve(model) {
        model.dialogs.clear();
        return Some(remedies::open(model, budget));
    }

    let node = targets.dead_node(model)?;
    model.dialogs.clear();
    Some(dead_node::open(model, node))
}

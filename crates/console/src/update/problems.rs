//! Handles the keys that lead from a problem to its cause.

use super::msg::Effect;
use super::pods;
use super::{flash, hosts, keys};
use crate::input::keymap::{Code, Command, Key};
use crate::model::{Model, startup};
use crate::pages;
use crate::pages::state::Subject;
use crate::status::alarm;
use pitstop_domain::{Kind, Level, NodeName};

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

/// Lists the problems. If the first is that of a pod, opens the pod on top of the list.
pub(super) fn open(model: &mut Model) -> Vec<Effect> {
    let problems = alarm::listed(model);
    let Some(first) = problems.first() else {
        flash(model, Level::Info, format!("no problems found; {}", alarm::not_covered(model)));
        return Vec::new();
    };
    let pod = alarm::pod_of(model, first);
    if pod.is_none() || problems.len() > 1 {
        pages::open(model, Subject::Problems);
    }
    pod.map(|pod| pods::open_page(model, pod)).unwrap_or_default()
}

/// Opens the log behind a broken node or, failing that, behind a blocked drain.
pub(super) fn open_cause(model: &mut Model) -> Vec<Effect> {
    let node = startup::node_to_explain(model);
    let is_broken = node.as_ref().is_some_and(|node| model.known.startups.broken(node).is_some());
    match (crate::status::cause::current(model), node) {
        (Some(pod), _) if !is_broken => pods::open_cause(model, pod),
        (_, Some(node)) => open_log(model, &node).unwrap_or_else(|| open_startup(model, Some(node))),
        (_, None) => Vec::new(),
    }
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
    let pod =
        model.known.cluster.pods().on_node(node).iter().find(|pod| pod.mirror && !pod.ready)?.key.clone();
    Some(pods::open_cause(model, pod))
}

/// Handles the keys of the pages about problems. Returns `None` for any other key or page.
pub(crate) fn handle_page_key(model: &mut Model, subject: &Subject, key: Key) -> Option<Vec<Effect>> {
    let node = match subject {
        _ if key.repeat || key.ctrl => return None,
        Subject::Problems => startup::node_to_explain(model),
        Subject::Startup(node) | Subject::HostLog(node, _) => Some(node.clone()),
        _ => return None,
    };

    match key.code {
        Code::Char('v') if !matches!(subject, Subject::HostLog(..)) => {
            let effects = node.and_then(|node| open_log(model, &node));
            if effects.is_none() {
                flash(model, Level::Info, "no failing component with a readable log is known");
            }
            effects
        }
        Code::Char('x') => Some(hosts::open_shell(model, node)),
        Code::Char('d') => Some(keys::execute(model, Command::Describe, node)),
        Code::Char('B') => {
            model.dialogs.clear();
            Some(keys::execute(model, Command::Block, None))
        }
        Code::Char('S') => {
            model.dialogs.clear();
            Some(keys::execute(model, Command::Run(Kind::Snapshot), None))
        }
        Code::Char('r') => {
            model.known.startups.expire();
            model.page.fetch = None;
            Some(startup::refresh(model))
        }
        _ => None,
    }
}

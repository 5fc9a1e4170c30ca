//! Handles host probe results, host commands and SSH prompts.

use super::msg::Effect;
use super::{feeds, flash};
use crate::dialogs::Dialog;
use crate::dialogs::host_key::host_key_dialog;
use crate::dialogs::passphrase::PassphraseDialog;
use crate::model::{Model, UnreachableHost};
use crate::panes::{self, navigation};
use pitstop_domain::cluster::host::power::PowerReading;
use pitstop_domain::{Failure, HostFacts, Level, NodeName, RunCommand, SshPrompt};
use pitstop_domain::{Outcome, RunChange, RunEvent, StepKind};
use std::time::Duration;

const TIMEOUT_EXTENSION: Duration = Duration::from_mins(5);

/// Stores the facts of a host that responded, and logs its recovery if it was unreachable.
pub(super) fn handle_facts(model: &mut Model, node: NodeName, facts: HostFacts) -> Vec<Effect> {
    if let Some(outage) = model.known.unreachable.remove(&node) {
        let downtime = pitstop_domain::base::time::format_duration(model.now.since(outage.since));
        feeds::push_node_log(
            model,
            Level::Info,
            &node,
            format!("{node} is reachable over SSH again after {downtime}"),
        );
    }
    model.known.hosts.insert(node, facts);
    Vec::new()
}

/// Forgets an earlier failure of SSH to `node`, because another login has succeeded, and probes the host again.
pub(super) fn handle_login(model: &mut Model, node: &NodeName) {
    if model.known.unreachable.remove(node).is_some() {
        model.known.probed_boots.remove(node);
    }
}

/// Passes on the logins that the steps of a run imply.
pub(super) fn handle_run_event(model: &mut Model, event: &RunEvent) {
    let Some(run) = model.run(event.op).filter(|run| run.contact.is_none()) else { return };
    let (run, event) = super::run_log::unwrap_node_event(run, event).unwrap_or((run, event));
    let RunChange::StepEnded { step, outcome: Outcome::Done(_), .. } = &event.change else { return };
    let step = run.steps.get(*step).map(|view| &view.step);
    if let Some(node) = step.filter(|step| step.kind == StepKind::Back).and_then(|step| step.node.clone()) {
        handle_login(model, &node);
    }
}

/// Marks a host as unreachable. Each kind of failure is logged once.
pub(super) fn handle_unreachable(model: &mut Model, node: NodeName, failure: Failure) -> Vec<Effect> {
    let since = model.known.unreachable.get(&node).map_or(model.now, |outage| outage.since);
    let is_new = model.known.unreachable.get(&node).is_none_or(|outage| outage.report.kind != failure.kind);
    // If no host has ever responded, the SSH source logs the failure once for the whole cluster.
    if is_new && !model.known.hosts.is_empty() {
        feeds::push_node_log(
            model,
            Level::Warn,
            &node,
            format!("SSH to {node} failed: {}", failure.to_line()),
        );
    }
    model.known.unreachable.insert(node, UnreachableHost { since, report: failure });
    Vec::new()
}

/// Extends the timeout of the open run's current step.
pub(super) fn extend_timeout(model: &mut Model) -> Vec<Effect> {
    let Some((op, step)) = crate::status::phase::extendable_step(model) else { return Vec::new() };
    vec![Effect::Command { op, command: RunCommand::Extend { step, by: TIMEOUT_EXTENSION } }]
}

/// Queries the BMC of the given node or the current selection for its power state.
pub(super) fn query_power(model: &mut Model, target: Option<NodeName>) -> Vec<Effect> {
    let nodes = target.map_or_else(|| navigation::target_nodes(model), |node| vec![node]);
    if nodes.is_empty() {
        flash(model, Level::Warn, "no node selected");
        return Vec::new();
    }
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    flash(model, Level::Info, format!("querying the BMC of {}", names.join(", ")));
    nodes.into_iter().map(Effect::FetchPowerState).collect()
}

/// Opens a shell on the given node, or else on the selected one.
pub(super) fn open_shell(model: &mut Model, target: Option<NodeName>) -> Vec<Effect> {
    let node = target.or_else(|| {
        if model.focus != crate::model::Pane::Nodes {
            return crate::model::startup::selected_node(model).cloned();
        }
        let keys = panes::node_keys(model);
        model.lists.nodes.current(&keys).cloned()
    });
    if node.is_none() {
        flash(model, Level::Warn, "no node selected");
    }
    node.map(Effect::Shell).into_iter().collect()
}

/// Reports the end of a node shell. Logs the command that deletes any pod left behind by `kubectl debug`.
pub(super) fn handle_shell_exit(
    model: &mut Model,
    node: &NodeName,
    result: Result<(), Failure>,
) -> Vec<Effect> {
    let prefix = format!("node-debugger-{node}-");
    let pods =
        model.known.cluster.pods().on_node(node).iter().filter(|pod| pod.key.name.starts_with(&prefix));
    let commands: Vec<String> = pods
        .map(|pod| pitstop_domain::cmd!("kubectl -n {} delete pod {}", pod.key.namespace, pod.key.name))
        .collect();
    for command in commands {
        let message = format!("delete the kubectl debug pod left on {node}: {command}");
        feeds::push_log(model, Level::Warn, Some(node.clone()), message);
    }

    match result {
        Ok(()) => flash(model, Level::Info, format!("shell on {node} exited")),
        Err(failure) => {
            let message = format!("could not open a shell on {node}: {}", failure.to_line());
            flash(model, Level::Warn, message.clone());
            feeds::push_log(model, Level::Warn, Some(node.clone()), message);
        }
    }
    Vec::new()
}

/// Stores and reports the result of a power query.
pub(super) fn handle_power_reading(model: &mut Model, node: NodeName, reading: PowerReading) -> Vec<Effect> {
    let (level, message) = match &reading.state {
        Ok(state) => (Level::Info, format!("{node} power state: {state}")),
        Err(failure) => {
            (Level::Warn, format!("could not query the power state of {node}: {}", failure.to_line()))
        }
    };
    flash(model, level, message.clone());
    feeds::push_log(model, level, Some(node.clone()), message);
    model.known.power.insert(node, reading);
    Vec::new()
}

/// Stores the pending SSH prompts and logs new ones. They are shown in the header and never open a dialog on
/// their own.
pub(super) fn handle_prompts(model: &mut Model, prompts: Vec<SshPrompt>) -> Vec<Effect> {
    for prompt in &prompts {
        if !model.known.ssh_prompts.contains(prompt) {
            feeds::push_log(
                model,
                Level::Warn,
                None,
                format!("SSH prompt: {} (press a to respond)", prompt.message()),
            );
        }
    }
    model.known.ssh_prompts = prompts;
    Vec::new()
}

/// Opens the dialog for the first pending SSH prompt.
pub(super) fn open_prompt(model: &mut Model) {
    match model.known.ssh_prompts.first().cloned() {
        Some(prompt) => {
            let dialog = prompt_dialog(model, &prompt);
            model.dialogs.push(dialog);
        }
        None => flash(model, Level::Info, "no pending SSH prompts"),
    }
}

/// Builds the dialog for an SSH prompt.
pub fn prompt_dialog(model: &Model, question: &SshPrompt) -> Dialog {
    match question {
        SshPrompt::Passphrase(path) => Dialog::Passphrase(PassphraseDialog {
            path: path.clone(),
            dots: 0,
            is_opening: false,
            notice: None,
        }),
        SshPrompt::HostKey(host) => Dialog::HostKey(Box::new(host_key_dialog(model, host))),
    }
}

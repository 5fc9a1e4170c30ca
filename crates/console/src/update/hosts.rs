//! Handles host probe results, host commands and SSH prompts.

use super::dialogs::{YesNo, accept_confirm_key, handle_yes_no_key};
use super::{feeds, flash, lists, probes, typing};
use crate::dialog::host::{MAX_MASK_LEN, build};
use crate::model::UnreachableHost;
use crate::{Code, Dialog, Effect, Key, Model, panes};
use pitstop_domain::cluster::power::PowerReading;
use pitstop_domain::{ConfirmLevel, Failure, HostFacts, Level, NodeName, RunCommand, SshPrompt};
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
    let Some((op, step)) = crate::phase::extendable_step(model) else { return Vec::new() };
    vec![Effect::Command { op, command: RunCommand::Extend { step, by: TIMEOUT_EXTENSION } }]
}

/// Queries the BMC of the given node or the current selection for its power state.
pub(super) fn query_power(model: &mut Model, target: Option<NodeName>) -> Vec<Effect> {
    let nodes = target.map_or_else(|| lists::target_nodes(model), |node| vec![node]);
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
        if model.focus != crate::Pane::Nodes {
            return crate::startup::selected_node(model).cloned();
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
    let commands: Vec<String> =
        pods.map(|pod| crate::cmd!("kubectl -n {} delete pod {}", pod.key.namespace, pod.key.name)).collect();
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

/// Stores the pending SSH prompts and logs new ones. They are shown in the header and never open a dialog on their own.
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
            let dialog = build(model, &prompt);
            model.dialogs.push(dialog);
        }
        None => flash(model, Level::Info, "no pending SSH prompts"),
    }
}

/// Updates the number of dots in the passphrase dialog. The model never holds the passphrase itself.
pub(super) fn set_passphrase_length(model: &mut Model, dots: u8) -> Vec<Effect> {
    if let Some(Dialog::Passphrase(pending)) = model.dialogs.last_mut() {
        pending.dots = dots.min(MAX_MASK_LEN);
        pending.notice = None;
    }
    Vec::new()
}

/// Handles Enter and Esc in the passphrase dialog.
pub(super) fn handle_passphrase_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Passphrase(pending)) = model.dialogs.last_mut() else { return Vec::new() };
    match key.code {
        Code::Esc => drop(model.dialogs.pop()),
        Code::Enter if pending.is_opening || key.repeat => {}
        Code::Enter if pending.dots == 0 => {
            pending.notice = Some("Type the passphrase, or Esc to cancel".to_owned());
        }
        Code::Enter => {
            pending.is_opening = true;
            pending.dots = 0;
            return vec![Effect::Unlock(pending.path.clone())];
        }
        _ => {}
    }
    Vec::new()
}

/// Closes the passphrase dialog and retries failed probes if the key was unlocked, or shows the error.
pub(super) fn handle_unlock_result(
    model: &mut Model,
    path: &str,
    result: Result<(), Failure>,
) -> Vec<Effect> {
    match result {
        Ok(()) => {
            model
                .dialogs
                .retain(|dialog| !matches!(dialog, Dialog::Passphrase(pending) if pending.path == path));
            feeds::push_log(model, Level::Info, None, format!("key {path} unlocked until you quit"));
            probes::retry_failed(model)
        }
        Err(failure) => {
            let pending = model.dialogs.iter_mut().find_map(|dialog| match dialog {
                Dialog::Passphrase(pending) if pending.path == path => Some(pending),
                _ => None,
            });
            if let Some(pending) = pending {
                pending.is_opening = false;
                pending.notice = Some(failure.to_line());
            }
            Vec::new()
        }
    }
}

/// Retries failed probes if the host key was recorded, or shows the error.
pub(super) fn handle_trust_result(model: &mut Model, name: &str, result: Result<(), Failure>) -> Vec<Effect> {
    match result {
        Ok(()) => {
            feeds::push_log(model, Level::Warn, None, format!("host key for {name} is now trusted"));
            probes::retry_failed(model)
        }
        Err(failure) => {
            super::actions::show_denial(model, &failure);
            Vec::new()
        }
    }
}

/// Handles a key in the host key dialog. The key is only trusted if it is still the one the host presents.
pub(super) fn handle_trust_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::Trust(pending)) = model.dialogs.last_mut() else { return Vec::new() };
    if key.repeat && key.code != Code::Backspace {
        return Vec::new();
    }
    let is_confirmed = match &pending.level {
        ConfirmLevel::Key => match handle_yes_no_key(&mut pending.prompt, &mut pending.notice, key, now) {
            YesNo::Yes => true,
            YesNo::No => {
                model.dialogs.pop();
                return Vec::new();
            }
            YesNo::Undecided => false,
        },
        ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name) => match key.code {
            Code::Esc => {
                model.dialogs.pop();
                return Vec::new();
            }
            Code::Enter if *name == pending.prompt.typed => {
                accept_confirm_key(&mut pending.prompt, &mut pending.notice, key, now)
            }
            Code::Enter => {
                pending.notice = Some(format!("Type exactly {name}, or Esc to cancel"));
                false
            }
            _ => {
                if typing::edit(&mut pending.prompt.typed, key) {
                    pending.notice = None;
                }
                false
            }
        },
    };
    if !is_confirmed {
        return Vec::new();
    }
    let host = pending.host.clone();
    model.dialogs.pop();
    if !model.known.ssh_prompts.contains(&SshPrompt::HostKey(host.clone())) {
        flash(model, Level::Warn, "the host key has changed; verify it again");
        return Vec::new();
    }
    vec![Effect::Trust(host)]
}

//! Handles host probe results, host commands and SSH prompts.

use super::dialogs::{YesNo, may_confirm, simple};
use super::{boots, feeds, flash, lists, typing};
use crate::console::dialog::Dialog;
use crate::console::dialog::host::{MOST_DOTS, build};
use crate::console::keymap::{Code, Key};
use crate::console::model::{HostAway, Model};
use crate::console::msg::Effect;
use crate::console::panes;
use crate::domain::guard::ConfirmLevel;
use crate::domain::host::{HostFacts, HostQuestion, Need, RebootNeed};
use crate::domain::ids::NodeName;
use crate::domain::log::Level;
use crate::domain::power::PowerReading;
use crate::domain::report::Report;
use crate::domain::run::RunCommand;
use std::time::Duration;

const MORE: Duration = Duration::from_mins(5);

/// Stores the facts of a host that responded, and logs its recovery if it was unreachable.
pub(super) fn told(model: &mut Model, node: NodeName, facts: HostFacts) -> Vec<Effect> {
    if let Some(away) = model.known.away.remove(&node) {
        let gone = crate::domain::time::brief(model.now.since(away.since));
        feeds::say(
            model,
            Level::Info,
            Some(node.clone()),
            format!("{node} answers over SSH again, after {gone}"),
        );
    }
    model.known.hosts.insert(node, facts);
    Vec::new()
}

/// Marks a host as unreachable. Each kind of failure is logged once.
pub(super) fn away(model: &mut Model, node: NodeName, report: Report) -> Vec<Effect> {
    let since = model.known.away.get(&node).map_or(model.now, |away| away.since);
    let is_new = model.known.away.get(&node).is_none_or(|away| away.report.kind != report.kind);
    // If no host has ever responded, the SSH source logs the failure once for the whole cluster.
    if is_new && !model.known.hosts.is_empty() {
        feeds::say(model, Level::Warn, Some(node.clone()), format!("{node} over SSH: {}", report.line()));
    }
    model.known.away.insert(node, HostAway { since, report });
    Vec::new()
}

/// Stores whether a host needs a reboot, and logs the reasons if it does.
pub(super) fn need(model: &mut Model, node: NodeName, need: RebootNeed) -> Vec<Effect> {
    model.known.asked_need.remove(&node);
    if let Need::Needed(reasons) = &need.need {
        feeds::say(
            model,
            Level::Info,
            Some(node.clone()),
            format!("{node} needs a reboot: {}", reasons.join("; ")),
        );
    }
    model.known.needs.insert(node, need);
    Vec::new()
}

/// Checks whether hosts need a reboot: the given node, else the marked nodes, else all listed nodes.
pub(super) fn ask_need(model: &mut Model, on: Option<NodeName>) -> Vec<Effect> {
    let marked = &model.lists.nodes.marked;
    let nodes: Vec<NodeName> = match on {
        Some(node) => vec![node],
        None if marked.is_empty() => panes::node_keys(model),
        None => marked.iter().cloned().collect(),
    };
    flash(
        model,
        Level::Info,
        format!("asking {} whether they need a reboot", crate::domain::text::count(nodes.len(), "host")),
    );
    model.known.asked_need.extend(nodes.iter().cloned());
    vec![Effect::AskNeed(nodes)]
}

/// Extends the timeout of the open run's current step.
pub(super) fn extend(model: &mut Model) -> Vec<Effect> {
    let Some((op, step)) = crate::console::phase::extensible(model) else { return Vec::new() };
    vec![Effect::Command { op, command: RunCommand::Extend { step, by: MORE } }]
}

/// Queries the BMC of the given node or the current selection for its power state.
pub(super) fn ask_power(model: &mut Model, on: Option<NodeName>) -> Vec<Effect> {
    let nodes = on.map_or_else(|| lists::targets(model), |node| vec![node]);
    if nodes.is_empty() {
        flash(model, Level::Warn, "no node is selected");
        return Vec::new();
    }
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    flash(model, Level::Info, format!("asking the management controller (BMC) of {}", names.join(", ")));
    nodes.into_iter().map(Effect::AskPower).collect()
}

/// Opens a shell on the given node, or else on the selected one.
pub(super) fn open_shell(model: &mut Model, on: Option<NodeName>) -> Vec<Effect> {
    let node = on.or_else(|| {
        let keys = panes::node_keys(model);
        model.lists.nodes.current(&keys).cloned()
    });
    if node.is_none() {
        flash(model, Level::Warn, "no node is selected");
    }
    node.map(Effect::Shell).into_iter().collect()
}

/// Reports the end of a node shell. Logs the command that deletes any pod left behind by `kubectl debug`.
pub(super) fn shell_ended(model: &mut Model, node: &NodeName, ended: Result<(), Report>) -> Vec<Effect> {
    let left = format!("node-debugger-{node}-");
    let pods = model.known.cluster.pods().on(node).iter().filter(|pod| pod.key.name.starts_with(&left));
    let commands: Vec<String> =
        pods.map(|pod| crate::cmd!("kubectl -n {} delete pod {}", pod.key.namespace, pod.key.name)).collect();
    for command in commands {
        let words = format!("kubectl debug left its pod on {node}: {command}");
        feeds::say(model, Level::Warn, Some(node.clone()), words);
    }
    match ended {
        Ok(()) => flash(model, Level::Info, format!("the shell on {node} has ended")),
        Err(report) => {
            let words = format!("no shell on {node}: {}", report.line());
            flash(model, Level::Warn, words.clone());
            feeds::say(model, Level::Warn, Some(node.clone()), words);
        }
    }
    Vec::new()
}

/// Stores and reports the result of a power query.
pub(super) fn power(model: &mut Model, node: NodeName, reading: PowerReading) -> Vec<Effect> {
    let (level, words) = match &reading.state {
        Ok(state) => (Level::Info, format!("power of {node}: {state}")),
        Err(report) => (Level::Warn, format!("power of {node} unknown: {}", report.line())),
    };
    flash(model, level, words.clone());
    feeds::say(model, level, Some(node.clone()), words);
    model.known.power.insert(node, reading);
    Vec::new()
}

/// Stores the pending SSH prompts and logs new ones. They are shown in the header and never open a dialog on their own.
pub(super) fn questions(model: &mut Model, questions: Vec<HostQuestion>) -> Vec<Effect> {
    for question in &questions {
        if !model.known.questions.contains(question) {
            feeds::say(model, Level::Warn, None, format!("SSH asks: {} (a answers)", question.words()));
        }
    }
    model.known.questions = questions;
    Vec::new()
}

/// Opens the dialog for the first pending SSH prompt.
pub(super) fn answer(model: &mut Model) {
    match model.known.questions.first().cloned() {
        Some(question) => {
            let dialog = build(model, &question);
            model.dialogs.push(dialog);
        }
        None => flash(model, Level::Info, "SSH asks nothing"),
    }
}

/// Updates the number of dots in the passphrase dialog. The model never holds the passphrase itself.
pub(super) fn masked(model: &mut Model, dots: u8) -> Vec<Effect> {
    if let Some(Dialog::Passphrase(asked)) = model.dialogs.last_mut() {
        asked.dots = dots.min(MOST_DOTS);
        asked.notice = None;
    }
    Vec::new()
}

/// Handles Enter and Esc in the passphrase dialog.
pub(super) fn passphrase(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Passphrase(asked)) = model.dialogs.last_mut() else { return Vec::new() };
    match key.code {
        Code::Esc => drop(model.dialogs.pop()),
        Code::Enter if asked.is_opening || key.repeat => {}
        Code::Enter if asked.dots == 0 => asked.notice = Some("Type it first; Esc cancels".to_owned()),
        Code::Enter => {
            asked.is_opening = true;
            asked.dots = 0;
            return vec![Effect::Unlock(asked.path.clone())];
        }
        _ => {}
    }
    Vec::new()
}

/// Closes the passphrase dialog and retries failed probes if the key was unlocked, or shows the error.
pub(super) fn unlocked(model: &mut Model, path: &str, outcome: Result<(), Report>) -> Vec<Effect> {
    match outcome {
        Ok(()) => {
            model.dialogs.retain(|dialog| !matches!(dialog, Dialog::Passphrase(asked) if asked.path == path));
            feeds::say(model, Level::Info, None, format!("key {path} unlocked until you quit"));
            boots::ask_again(model)
        }
        Err(report) => {
            let asked = model.dialogs.iter_mut().find_map(|dialog| match dialog {
                Dialog::Passphrase(asked) if asked.path == path => Some(asked),
                _ => None,
            });
            if let Some(asked) = asked {
                asked.is_opening = false;
                asked.notice = Some(report.line());
            }
            Vec::new()
        }
    }
}

/// Retries failed probes if the host key was recorded, or shows the error.
pub(super) fn trusted(model: &mut Model, name: &str, outcome: Result<(), Report>) -> Vec<Effect> {
    match outcome {
        Ok(()) => {
            feeds::say(model, Level::Warn, None, format!("the key of {name} is trusted now"));
            boots::ask_again(model)
        }
        Err(report) => {
            super::actions::deny(model, &report);
            Vec::new()
        }
    }
}

/// Handles a key in the host key dialog. The key is only trusted if it is still the one the host presents.
pub(super) fn trust(model: &mut Model, key: Key) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::Trust(asked)) = model.dialogs.last_mut() else { return Vec::new() };
    if key.repeat && key.code != Code::Backspace {
        return Vec::new();
    }
    let is_given = match &asked.level {
        ConfirmLevel::Key => match simple(&mut asked.prompt, &mut asked.notice, key, now) {
            YesNo::Yes => true,
            YesNo::No => {
                model.dialogs.pop();
                return Vec::new();
            }
            YesNo::None => false,
        },
        ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name) => match key.code {
            Code::Esc => {
                model.dialogs.pop();
                return Vec::new();
            }
            Code::Enter if *name == asked.prompt.typed => {
                may_confirm(&mut asked.prompt, &mut asked.notice, key, now)
            }
            Code::Enter => {
                asked.notice = Some(format!("type exactly {name}; Esc cancels"));
                false
            }
            _ => {
                if typing::edit(&mut asked.prompt.typed, key) {
                    asked.notice = None;
                }
                false
            }
        },
    };
    if !is_given {
        return Vec::new();
    }
    let host = asked.host.clone();
    model.dialogs.pop();
    if !model.known.questions.contains(&HostQuestion::HostKey(host.clone())) {
        flash(model, Level::Warn, "the host has another key now: look again");
        return Vec::new();
    }
    vec![Effect::Trust(host)]
}

//! The console's state machine, which applies one message to the model and returns the effects to execute.
//!
//! It is synchronous and deterministic, so the same messages always produce the same model and effects.

mod actions;
mod away;
mod boots;
mod dialogs;
mod entries;
mod feeds;
mod hosts;
mod keys;
mod lists;
mod mouse;
mod notices;
mod palette;
mod pods;
mod resolve;
mod rolling_updates;
mod runs;
mod story;
mod typing;

use super::keymap::obstacle;
use super::model::{Flash, Model, Pane, Theme};
use super::msg::{Effect, Msg};
use crate::domain::feed::Observation;
use crate::domain::ids::Generation;
use crate::domain::log::Level;
use crate::domain::time::Stamp;
use std::time::Duration;

const FLASH_STAYS: Duration = Duration::from_secs(8);

/// Applies `msg` to `model` and returns the effects to execute.
pub fn update(model: &mut Model, msg: Msg) -> Vec<Effect> {
    let effects = take(model, msg);
    tidy(model);
    effects
}

fn take(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        msg @ (Msg::Key(..) | Msg::Paste(_) | Msg::Mouse(..) | Msg::Resize(..) | Msg::Background(_)) => {
            of_terminal(model, msg)
        }
        Msg::Tick(at) => tick(model, at),
        Msg::Joined(generation, context) => {
            model.preflight = None;
            feeds::joined(model, generation, context)
        }
        Msg::Seen(generation, seen) => when_current(model, generation, |model| of_cluster(model, seen)),
        Msg::Actors(generation, actors, report) => {
            when_current(model, generation, |model| rolling_updates::actors(model, actors, report))
        }
        Msg::Recalled(context, earlier) => rolling_updates::recalled(model, &context, earlier),
        Msg::Etcd(generation, view) => when_current(model, generation, |model| feeds::etcd(model, view)),
        Msg::Source(generation, source, liveness) => {
            when_current(model, generation, |model| feeds::source(model, source, liveness))
        }
        Msg::Access(generation, answers) => {
            when_current(model, generation, |model| feeds::access(model, answers))
        }
        msg @ (Msg::Host(..) | Msg::HostAway(..) | Msg::Need(..) | Msg::Questions(..) | Msg::Power(..)) => {
            of_hosts(model, msg)
        }
        msg @ (Msg::Inspected(..) | Msg::Heard(..)) => of_pods(model, msg),
        Msg::Masked(dots) => hosts::masked(model, dots),
        Msg::Unlocked(path, outcome) => hosts::unlocked(model, &path, outcome),
        Msg::Trusted(name, outcome) => hosts::trusted(model, &name, outcome),
        Msg::Run(event) => runs::event(model, &event),
        Msg::RunLost(op, report) => runs::lost(model, op, &report),
        Msg::Unfinished(unfinished) => feeds::unfinished(model, unfinished),
        Msg::Stands(run, left) => feeds::stands(model, &run, left),
        Msg::Theirs(generation, run) => when_current(model, generation, |model| {
            model.known.theirs = Some(run);
            Vec::new()
        }),
        Msg::Diagnosed(generation, budget, found) => {
            when_current(model, generation, |model| resolve::diagnosed(model, budget, *found))
        }
        msg @ (Msg::Prepared(..) | Msg::Rehearsed(..)) => record_dialog_result(model, msg),
        Msg::Past(past) => {
            model.known.past = past;
            Vec::new()
        }
        Msg::Findings(generation, findings) => when_current(model, generation, |model| {
            model.known.findings = findings;
            Vec::new()
        }),
        msg @ (Msg::Log(_) | Msg::LogDropped(_)) => of_log(model, msg),
        Msg::Recorded(written) => feeds::recorded(model, written),
        Msg::ShellEnded(node, ended) => hosts::shell_ended(model, &node, ended),
        Msg::EndAsked(false) => dialogs::quit(model),
        Msg::EndAsked(true) => dialogs::quit_now(model),
    }
}

fn of_cluster(model: &mut Model, seen: Observation) -> Vec<Effect> {
    let is_news = rolling_updates::is_news(model, &seen);
    let mut effects = feeds::seen(model, seen);
    if is_news {
        effects.extend(rolling_updates::look(model));
    }
    effects
}

/// Stores the result of a preflight or rehearsal, unless the dialog has requested another one since.
fn record_dialog_result(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Prepared(generation, request, result) if generation == model.known.generation => {
            super::preflight::record(model, &request, result);
        }
        Msg::Rehearsed(args, result) => {
            if let Some((_, outcome)) = model.rehearsed.as_mut().filter(|(known, _)| *known == args) {
                *outcome = Some(*result);
            }
        }
        _ => {}
    }
    Vec::new()
}

fn of_log(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Log(line) => model.log.push(line),
        Msg::LogDropped(count) => model.log.dropped = model.log.dropped.saturating_add(count),
        _ => {}
    }
    Vec::new()
}

fn of_terminal(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Key(key, at) => {
            advance(model, at);
            notices::attended(model);
            return keys::press(model, key);
        }
        Msg::Mouse(gesture, spot, at) => {
            advance(model, at);
            notices::attended(model);
            return mouse::gesture(model, gesture, spot);
        }
        Msg::Paste(text) => return keys::paste(model, &text),
        Msg::Resize(columns, lines) => dialogs::resized(model, (columns, lines)),
        // A theme that the user chose in the meantime takes precedence.
        Msg::Background(is_light) if std::mem::take(&mut model.setup.asks_background) => {
            model.setup.look.theme = if is_light { Theme::Light } else { Theme::Dark };
        }
        _ => {}
    }
    Vec::new()
}

fn tick(model: &mut Model, at: Stamp) -> Vec<Effect> {
    advance(model, at);
    feeds::rollouts(model);
    let mut effects = runs::look(model);
    effects.extend(notices::due(model));
    effects.extend(resolve::refresh(model));
    effects.extend(super::preflight::refresh(model));
    effects.extend(rolling_updates::look_again(model));
    effects.extend(rolling_updates::keep(model));
    effects.extend(boots::ask(model));
    effects.extend(pods::look(model));
    effects
}

fn of_pods(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Inspected(generation, pod, found) => {
            when_current(model, generation, |model| pods::told(model, &pod, *found))
        }
        Msg::Heard(reading, news) => {
            pods::heard(model, reading, news);
            Vec::new()
        }
        _ => Vec::new(),
    }
}

fn of_hosts(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Host(generation, node, facts) => {
            when_current(model, generation, |model| hosts::told(model, node, facts))
        }
        Msg::HostAway(generation, node, report) => {
            when_current(model, generation, |model| hosts::away(model, node, report))
        }
        Msg::Need(generation, node, need) => {
            when_current(model, generation, |model| hosts::need(model, node, need))
        }
        Msg::Questions(generation, questions) => {
            when_current(model, generation, |model| hosts::questions(model, questions))
        }
        Msg::Power(generation, node, reading) => {
            when_current(model, generation, |model| hosts::power(model, node, reading))
        }
        _ => Vec::new(),
    }
}

/// Calls `apply` unless the message comes from a previous connection.
fn when_current(
    model: &mut Model,
    generation: Generation,
    apply: impl FnOnce(&mut Model) -> Vec<Effect>,
) -> Vec<Effect> {
    if generation == model.known.generation { apply(model) } else { Vec::new() }
}

/// Advances the model's clock, which never goes backwards, and expires the flash message.
fn advance(model: &mut Model, at: Stamp) {
    model.now = model.now.max(at);
    if model.flash.as_ref().is_some_and(|flash| model.now.since(flash.at) > FLASH_STAYS) {
        model.flash = None;
    }
}

/// Shows a transient status message.
fn flash(model: &mut Model, level: Level, text: impl Into<String>) {
    model.flash = Some(Flash { level, text: text.into(), at: model.now, refuses: None });
}

/// Clears a flash message whose reason for refusing a command no longer holds, and selects a row in panes that have
/// none selected.
fn tidy(model: &mut Model) {
    let said = model.flash.as_ref().and_then(|flash| Some((flash.refuses?, &flash.text)));
    if said.is_some_and(|(command, text)| obstacle(model, command).as_ref() != Some(text)) {
        model.flash = None;
    }
    let lists = &model.lists;
    let are_new = [
        (Pane::Nodes, lists.nodes.selected.is_none()),
        (Pane::Etcd, lists.etcd.selected.is_none()),
        (Pane::Budgets, lists.budgets.selected.is_none()),
    ];
    for (pane, _) in are_new.into_iter().filter(|(_, is_new)| *is_new) {
        lists::settle(model, pane);
    }
}

#[cfg(test)]
mod earlier_tests;
#[cfg(test)]
mod entries_tests;
#[cfg(test)]
mod hosts_tests;
#[cfg(test)]
mod look_tests;
#[cfg(test)]
mod pods_tests;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod resolve_tests;
#[cfg(test)]
mod safety_tests;
#[cfg(test)]
mod tests;

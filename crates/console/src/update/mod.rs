//! The console's state machine, which applies one message to the model and returns the effects to execute.
//!
//! It is synchronous and deterministic, so the same messages always produce the same model and effects.

mod background_runs;
mod demo;
pub(crate) mod detached;
pub(crate) mod feeds;
mod forecasts;
mod hosts;
pub(crate) mod keys;
mod last_lines;
mod mouse;
pub mod msg;
mod needs;
mod notices;
pub mod pods;
pub(crate) mod probes;
pub(crate) mod problems;
mod run_log;
pub(crate) mod runs;
mod watch;

use crate::dialogs::{self, container_log, host_key, passphrase, quit, remedies, step};
use crate::input::keymap::rejection_reason;
use crate::model::{Flash, Model, Pane, Theme};
use crate::pages::{self, fetch};
use crate::panes::navigation;
use msg::{Effect, Msg};
use pitstop_domain::{Generation, Level, Observation, Stamp};
use std::time::Duration;

const FLASH_DURATION: Duration = Duration::from_secs(8);

/// Applies `msg` to `model` and returns the effects to execute.
pub fn update(model: &mut Model, msg: Msg) -> Vec<Effect> {
    let changes = navigation::RowChanges::of(model, &msg);
    let affects_prompt = matches!(msg, Msg::Key(..) | Msg::Tick(_) | Msg::Run(_));
    let effects = dispatch(model, msg).into_iter();
    let mut effects: Vec<Effect> = effects.filter_map(|effect| detached::route(model, effect)).collect();
    changes.invalidate(&mut model.lists);
    if affects_prompt {
        step::refresh(model);
    }
    reconcile(model);
    effects.extend(fetch::fetch_if_due(model));
    effects
}

fn dispatch(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        msg @ (Msg::Key(..) | Msg::Paste(_) | Msg::Mouse(..) | Msg::Resize(..) | Msg::Background(_)) => {
            handle_terminal_msg(model, msg)
        }
        Msg::Tick(at) => tick(model, at),
        Msg::Connected(generation, context) => {
            model.preflight = None;
            model.setup.drain.surge = false;
            let mut effects = feeds::handle_connected(model, generation, context);
            effects.extend(model.setup.attach.clone().and_then(|run| detached::attach(model, run)));
            effects
        }
        Msg::Observed(generation, observation) => {
            when_current(model, generation, |model| handle_observation(model, observation))
        }
        Msg::Actors(generation, actors, report) => {
            when_current(model, generation, |model| watch::handle_actors(model, actors, report))
        }
        Msg::SurgesByDefault => {
            model.setup.drain.surge = true;
            Vec::new()
        }
        Msg::Components(specs) => watch::handle_components(model, specs),
        Msg::UpdateLoaded(context, saved) => watch::handle_loaded(model, &context, saved),
        Msg::AssistanceOffered(generation, result) => {
            when_current(model, generation, |model| dialogs::assist::handle_offer(model, *result))
        }
        Msg::ErrandNews(context, news) => watch::handle_errand_news(model, &context, news),
        Msg::Etcd(generation, view) => {
            when_current(model, generation, |model| feeds::apply_etcd_status(model, view))
        }
        Msg::Source(generation, source, liveness) => {
            when_current(model, generation, |model| feeds::update_liveness(model, source, liveness))
        }
        Msg::Access(generation, reviews) => {
            when_current(model, generation, |model| feeds::apply_permissions(model, reviews))
        }
        msg @ (Msg::Host(..)
        | Msg::HostUnreachable(..)
        | Msg::RebootNeed(..)
        | Msg::SshPrompts(..)
        | Msg::Traced(..)
        | Msg::SavedNodes(..)
        | Msg::Power(..)) => handle_host_msg(model, msg),
        msg @ (Msg::Usage(..)
        | Msg::Forecasts(..)
        | Msg::Fetched(..)
        | Msg::Inspected(..)
        | Msg::LastLine(..)
        | Msg::ContainerLog(..)) => handle_detail_msg(model, msg),
        Msg::Masked(dots) => passphrase::set_passphrase_length(model, dots),
        Msg::Unlocked(path, outcome) => passphrase::handle_unlock_result(model, &path, outcome),
        Msg::Trusted(name, outcome) => host_key::handle_trust_result(model, &name, outcome),
        Msg::Run(event) => runs::handle_event(model, &event),
        Msg::RunLost(op, report) => runs::handle_lost(model, op, &report),
        Msg::RemoteCommandResult(op, answer) => detached::handle_answer(model, op, answer),
        Msg::Unfinished(unfinished) => feeds::add_unfinished_runs(model, unfinished),
        Msg::LeftoversChecked(run, leftovers) => feeds::apply_leftovers(model, &run, leftovers),
        Msg::ForeignRun(generation, run) => when_current(model, generation, |model| {
            model.known.foreign_run = Some(run);
            Vec::new()
        }),
        Msg::InspectedAhead(generation, inspection) => when_current(model, generation, |model| {
            model.known.cluster.inspection = inspection;
            Vec::new()
        }),
        Msg::NodesDescribed(generation, details) => {
            when_current(model, generation, |model| watch::handle_node_details(model, &details))
        }
        Msg::Surveyed(generation, survey) => {
            when_current(model, generation, |model| watch::handle_survey(model, *survey))
        }
        Msg::AppRead(generation, reading) => {
            when_current(model, generation, |model| watch::handle_app_reading(model, &reading))
        }
        Msg::Diagnosed(generation, budget, result) => {
            when_current(model, generation, |model| remedies::handle_diagnosis(model, budget, *result))
        }
        msg @ (Msg::Checked(..) | Msg::Prepared(..) | Msg::Rehearsed(..)) => record_dialog_result(model, msg),
        Msg::History(history) => {
            model.known.history = history;
            Vec::new()
        }
        Msg::Findings(generation, findings) => {
            when_current(model, generation, |model| problems::store_findings(model, findings))
        }
        Msg::Unchecked(generation, checks) => when_current(model, generation, |model| {
            model.known.unchecked = checks;
            Vec::new()
        }),
        msg @ (Msg::Log(_) | Msg::LogDropped(_)) => handle_log_msg(model, msg),
        Msg::Recorded(written) => feeds::handle_recording_saved(model, written),
        Msg::ShellEnded(node, ended) => {
            // A dialog may have opened while the shell had the terminal.
            dialogs::handle_resize(model, model.size);
            hosts::handle_shell_exit(model, &node, ended)
        }
        Msg::ShutdownRequested(false) => quit::quit(model),
        Msg::ShutdownRequested(true) => quit::quit_now(model),
    }
}

fn handle_observation(model: &mut Model, observation: Observation) -> Vec<Effect> {
    let mut effects = watch::refresh_before(model, &observation);
    let needs_refresh = watch::needs_immediate_refresh(model, &observation);
    let known = &mut model.known;
    known.forecasts.observe(&observation, &known.cluster, model.now);
    effects.extend(feeds::apply_observation(model, observation));
    if needs_refresh {
        effects.extend(watch::refresh(model));
    }
    effects
}

/// Stores the result of a preflight or rehearsal, unless the dialog has requested another one since.
fn record_dialog_result(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Checked(generation, request, report) if generation == model.known.generation => {
            crate::dialogs::confirm::preflight::record_report(model, &request, *report);
        }
        Msg::Prepared(generation, request, result) if generation == model.known.generation => {
            crate::dialogs::confirm::preflight::record(model, &request, result);
        }
        Msg::Rehearsed(args, result) => {
            if let Some((_, outcome)) =
                model.simulation.as_mut().filter(|(pending_args, _)| *pending_args == args)
            {
                *outcome = Some(*result);
            }
        }
        _ => {}
    }
    Vec::new()
}

fn handle_log_msg(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Log(line) => model.log.push(line),
        Msg::LogDropped(count) => model.log.dropped = model.log.dropped.saturating_add(count),
        _ => {}
    }
    Vec::new()
}

fn handle_terminal_msg(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Key(key, at) => {
            advance_clock(model, at);
            notices::reset_idle_timers(model);
            *model.known.forecasts.is_user_busy = true;
            return keys::handle_key(model, key);
        }
        Msg::Mouse(gesture, spot, at) => {
            advance_clock(model, at);
            notices::reset_idle_timers(model);
            return mouse::handle_gesture(model, gesture, spot);
        }
        Msg::Paste(text) => return keys::handle_paste(model, &text),
        Msg::Resize(columns, lines) => {
            dialogs::handle_resize(model, (columns, lines));
            pages::keys::reflow(model);
        }
        // A theme that the user chose in the meantime takes precedence.
        Msg::Background(is_light) if std::mem::take(&mut model.setup.auto_theme) => {
            model.setup.appearance.theme = if is_light { Theme::Light } else { Theme::Dark };
        }
        _ => {}
    }
    Vec::new()
}

fn tick(model: &mut Model, at: Stamp) -> Vec<Effect> {
    advance_clock(model, at);
    feeds::log_rollouts(model);
    runs::refresh(model);
    problems::refresh(model);

    let mut effects = notices::send_due(model);
    effects.extend(demo::refresh(model));
    effects.extend(remedies::refresh(model));
    effects.extend(crate::dialogs::confirm::preflight::refresh(model));
    effects.extend(watch::refresh_if_due(model));
    effects.extend(watch::save_if_due(model));
    effects.extend(watch::inspect_if_due(model));
    effects.extend(watch::read_apps_if_due(model));
    effects.extend(
        model.watch.update.take_due_nodes(model.now, &model.known.cluster).map(Effect::DescribeNodes),
    );
    effects.extend(model.watch.update.take_due_survey(model.now, &model.known.cluster).map(Effect::Survey));
    effects.extend(probes::probe_visible(model));
    effects.extend(forecasts::refresh(model));
    effects.extend(pods::refresh(model));
    effects.extend(last_lines::refresh(model));
    effects.extend(crate::model::startup::refresh(model));
    effects
}

fn handle_detail_msg(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Usage(generation, reading) => when_current(model, generation, |model| {
            model.known.usage = Some(reading);
            Vec::new()
        }),
        Msg::Forecasts(generation, results) => {
            when_current(model, generation, |model| forecasts::handle_results(model, results))
        }
        Msg::Fetched(generation, request, result) => {
            when_current(model, generation, |model| fetch::handle_content(model, &request, *result))
        }
        Msg::Inspected(generation, pod, result) => {
            when_current(model, generation, |model| pods::handle_details(model, &pod, *result))
        }
        Msg::LastLine(generation, pod, text) => {
            when_current(model, generation, |model| last_lines::store(model, &pod, text))
        }
        Msg::ContainerLog(stream_id, log_update) => {
            container_log::handle_log_update(model, stream_id, log_update);
            Vec::new()
        }
        _ => Vec::new(),
    }
}

fn handle_host_msg(model: &mut Model, msg: Msg) -> Vec<Effect> {
    match msg {
        Msg::Host(generation, node, facts) => {
            when_current(model, generation, |model| hosts::handle_facts(model, node, facts))
        }
        Msg::HostUnreachable(generation, node, report) => {
            when_current(model, generation, |model| hosts::handle_unreachable(model, node, report))
        }
        Msg::Traced(generation, node, chain) => when_current(model, generation, |model| {
            if chain.unreadable.is_none() {
                hosts::handle_login(model, &node);
            }
            model.known.startups.store(node, chain, model.now);
            Vec::new()
        }),
        Msg::SavedNodes(generation, rows, at) => {
            when_current(model, generation, |model| feeds::keep_saved_nodes(model, rows, at))
        }
        Msg::RebootNeed(generation, node, need) => {
            when_current(model, generation, |model| needs::handle_result(model, node, need))
        }
        Msg::SshPrompts(generation, prompts) => {
            when_current(model, generation, |model| hosts::handle_prompts(model, prompts))
        }
        Msg::Power(generation, node, reading) => {
            when_current(model, generation, |model| hosts::handle_power_reading(model, node, reading))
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
fn advance_clock(model: &mut Model, at: Stamp) {
    model.now = model.now.max(at);
    if model.flash.as_ref().is_some_and(|flash| model.now.since(flash.at) > FLASH_DURATION) {
        model.flash = None;
    }
}

/// Shows a transient status message.
pub(crate) fn flash(model: &mut Model, level: Level, text: impl Into<String>) {
    model.flash = Some(Flash { level, text: text.into(), at: model.now, refuses: None });
}

/// Clears a flash message whose reason for refusing a command no longer holds, and selects a row in panes
/// that have none selected.
fn reconcile(model: &mut Model) {
    let refusal = model.flash.as_ref().and_then(|flash| Some((flash.refuses?, &flash.text)));
    if refusal.is_some_and(|(command, text)| rejection_reason(model, command).as_ref() != Some(text)) {
        model.flash = None;
    }
    let lists = &model.lists;
    let unselected = [
        (Pane::Nodes, lists.nodes.selected.is_none()),
        (Pane::Etcd, lists.etcd.selected.is_none()),
        (Pane::Budgets, lists.budgets.selected.is_none()),
    ];
    for (pane, _) in unselected.into_iter().filter(|(_, is_unselected)| *is_unselected) {
        navigation::ensure_selection(model, pane);
    }
}

#[cfg(test)]
mod tests;

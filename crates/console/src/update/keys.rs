//! Routes keys and pasted text to the topmost dialog, the filter being edited or a pane command.

use super::msg::Effect;
use super::{flash, hosts, runs};
use crate::dialogs::palette::PaletteDialog;
use crate::dialogs::pod_list::{self, BrowseScope};
use crate::dialogs::{self, Dialog, confirm, dead_node, quit, remedies, text_input};
use crate::input::keymap::{Code, Command, Key, bindings, command_for_key, rejection_reason};
use crate::model::{Model, Pane};
use crate::pages;
use crate::pages::state::{Page, Subject};
use crate::panes::layout::is_large_enough;
use crate::panes::watched_update::applications;
use crate::panes::{self, navigation};
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{Kind, Level, NodeName, NodeScope, OpId, RunState, RunView, Source};
use std::time::Duration;

/// Characters that follow each other within this time count as one word.
const TYPING_BURST_GAP: Duration = Duration::from_millis(300);

/// Handles a key press.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    model.flash = None;
    if !is_large_enough(model.size) {
        return handle_key_when_too_small(model, key);
    }
    if key.is_same_key(Key::ctrl('c')) {
        return quit::quit(model);
    }

    let is_typing = model.editing.is_some()
        || model.searching.is_some()
        || model.page.search.is_typing
        || model.dialog().is_some_and(Dialog::accepts_text);
    if key.is_same_key(Key::ctrl('w')) && !is_typing {
        return vec![Effect::Record];
    }
    if !model.dialogs.is_empty() {
        return dialogs::handle_key(model, key);
    }

    if swallow_after_cancel(model, key) {
        return Vec::new();
    }
    if let Some(pane) = model.editing {
        edit_filter(model, pane, key);
        return Vec::new();
    }

    match command_for_key(model.setup.preset, model.focus, key) {
        // A `y` that is still held after a confirmation must not open a page.
        Some(Command::Yaml) if key.repeat => Vec::new(),
        Some(Command::Yaml) if has_unanswered_step(model) => execute(model, Command::Confirm, None),
        Some(command @ Command::Run(Kind::Uncordon)) if model.focus == Pane::Run => {
            match crate::status::outcome::left_cordoned(model).cloned() {
                Some(node) => execute(model, command, Some(node)),
                None => handle_other_pane_key(model, key),
            }
        }
        Some(command) => execute(model, command, None),
        None => super::demo::handle_key(model, key).unwrap_or_else(|| handle_other_pane_key(model, key)),
    }
}

/// Returns whether the run pane has the focus, and its step's confirmation was closed without an answer. `y`
/// is then meant for that, and shows it again.
fn has_unanswered_step(model: &Model) -> bool {
    let Some(run) = model.open_run() else { return false };
    let Some(index) = run.current() else { return false };
    // Any other step would start without a question.
    let is_change = run.steps.get(index).is_some_and(|view| view.step.kind.is_mutating());
    is_change
        && model.focus == Pane::Run
        && !model.lists_steps()
        && run.state == RunState::Waiting
        && model.prompted == Some((run.op, index))
}

/// Handles a key while the terminal is too small to draw. The only possible action is to quit, and only if no
/// run is active.
fn handle_key_when_too_small(model: &mut Model, key: Key) -> Vec<Effect> {
    let is_quit = key.is_same_key(Key::ctrl('c')) || key.is_same_key(Key::char('q'));
    if is_quit && !model.has_active_runs() { quit::quit_now(model) } else { Vec::new() }
}

/// Returns `true` if the character continues a word whose first letter canceled a dialog, and must therefore
/// be ignored.
fn swallow_after_cancel(model: &mut Model, key: Key) -> bool {
    let is_letter = matches!(key.code, Code::Char(_)) && !key.ctrl;
    let follows = model.cancelled_at.is_some_and(|index| model.now.since(index) < TYPING_BURST_GAP);
    model.cancelled_at = (is_letter && follows).then_some(model.now);
    model.cancelled_at.is_some()
}

/// Handles a key that is bound in another pane. On an etcd member, node keys act on the member's node.
/// Otherwise a hint names the right pane.
fn handle_other_pane_key(model: &mut Model, key: Key) -> Vec<Effect> {
    use Command as C;

    let matched =
        bindings(model.setup.preset).find(|binding| binding.keys.iter().any(|bound| bound.is_same_key(key)));
    let Some(command) = matched.map(|binding| binding.command) else { return Vec::new() };

    let targets_node = matches!(command, C::Run(kind) if kind.rules().nodes != NodeScope::None);
    if targets_node
        && model.focus == Pane::Etcd
        && let Some(node) = member_node(model)
    {
        return execute(model, command, Some(node));
    }

    let (object, pane) = match command {
        C::Timeline | C::Assist => ("the rolling update", 6),
        _ if targets_node || matches!(command, C::Mark | C::Needs | C::RollNeeded | C::Power | C::Shell) => {
            ("a node", 1)
        }
        _ => ("a list", 1),
    };
    flash(model, Level::Warn, format!("{key} applies to {object}; press {pane} first"));
    Vec::new()
}

fn member_node(model: &Model) -> Option<NodeName> {
    let keys = panes::member_keys(model);
    let id = model.lists.etcd.current(&keys)?;
    model.known.cluster.etcd.as_ref()?.all_members().find(|member| member.id == *id)?.node.clone()
}

/// Appends pasted text to the focused text field. Pasting never submits.
pub(super) fn handle_paste(model: &mut Model, text: &str) -> Vec<Effect> {
    if !is_large_enough(model.size) {
        return Vec::new();
    }
    let line = pitstop_domain::base::text::sanitize(text);
    if !model.dialogs.is_empty() {
        dialogs::handle_paste(model, line.trim());
    } else if let Some(pane) = model.editing
        && let Some(filter) = navigation::filter_mut(model, pane)
    {
        filter.insert(line.trim());
    }
    Vec::new()
}

fn edit_filter(model: &mut Model, pane: Pane, key: Key) {
    let Some(filter) = navigation::filter_mut(model, pane) else {
        model.editing = None;
        return;
    };

    match key.code {
        _ if filter.edit(key) => navigation::ensure_selection(model, pane),
        Code::Esc => {
            filter.clear();
            model.editing = None;
        }
        Code::Enter | Code::Tab => model.editing = None,
        Code::Up => navigation::navigate(model, Command::Up),
        Code::Down => navigation::navigate(model, Command::Down),
        _ => {}
    }
}

/// Executes a command from a key binding or the command line, which may name a `target` node.
pub(crate) fn execute(model: &mut Model, command: Command, target: Option<NodeName>) -> Vec<Effect> {
    use Command as C;

    if let Some(reason) = rejection_reason(model, command) {
        flash(model, Level::Warn, reason);
        if let Some(flash) = &mut model.flash {
            flash.refuses = Some(command);
        }
        return Vec::new();
    }

    if let Some(node) = dead_node::menu_target(model, command, target.as_ref()) {
        return dead_node::open(model, node);
    }

    match command {
        C::Unfinished => open_unfinished(model),
        C::Focus(Pane::Run) if model.shows_unfinished() => open_resume(model),
        C::Focus(Pane::Run) if model.shows_colleagues_run() => pages::open(model, Subject::Lock),
        C::Focus(Pane::Run) if model.runs.is_empty() => return super::background_runs::switch_back(model),
        C::Focus(pane) => focus(model, pane),
        C::NextPane => cycle_focus(model, 1),
        C::PriorPane => cycle_focus(model, -1),
        C::Up | C::Down | C::Top | C::Bottom | C::PageUp | C::PageDown | C::HalfUp | C::HalfDown => {
            navigation::navigate(model, command);
        }
        C::Filter => model.editing = Some(model.focus),
        C::Palette => model.dialogs.push(Dialog::Palette(PaletteDialog::default())),
        C::Help => model.dialogs.push(Dialog::Help(0)),
        C::Back => go_back(model),
        C::Sort => navigation::cycle_sort(model),
        C::Reverse => model.lists.query_mut(model.focus).descending ^= true,
        C::Copy => return navigation::copy_selection(model),
        C::Report => return navigation::copy_report(model),
        C::Mark => navigation::toggle_mark(model),
        C::Details if applications::can_open(model) => return applications::open(model),
        C::Details => open_page(model),
        C::Describe | C::Yaml => {
            let object = target.map(ObjectRef::Node).or_else(|| pages::selected_object(model));
            return pages::open_object(model, command, object);
        }
        C::Check => pages::open(model, Subject::Checks { hosts: false }),
        C::Moved => pod_list::open_evicted(model),
        C::Problem => super::problems::open(model),
        C::Why => return super::problems::open_startup(model, target),
        C::Events => show_events(model),
        C::Block => return remedies::open_current(model),
        C::Cause => return super::problems::open_cause(model),
        C::Extend => return hosts::extend_timeout(model),
        C::Shell => return hosts::open_shell(model, target),
        C::Power => return hosts::query_power(model, target),
        C::Answer => hosts::open_prompt(model),
        C::Needs => return super::needs::query(model, target),
        C::RollNeeded => super::needs::open_roll_confirm(model),
        C::Reconnect => {
            flash(model, Level::Info, "reloading kubeconfig");
            return vec![Effect::Reconnect];
        }
        C::Record => return vec![Effect::Record],
        C::Timeline => pages::open(model, Subject::Timeline),
        C::Assist => return dialogs::assist::toggle(model),
        C::Lock => pages::open(model, Subject::Lock),
        C::Runs => pages::open(model, Subject::Runs),
        C::Zoom => model.is_zoomed ^= true,
        C::Accept | C::Settle => text_input::open(model, command),
        C::NextRun => next_run(model),
        C::Quit => return quit::quit(model),
        C::Run(kind) => {
            // The dialog warns of a host that has failed, which may be long ago.
            for node in target.clone().map_or_else(|| navigation::target_nodes(model), |node| vec![node]) {
                if model.known.unreachable.contains_key(&node) {
                    model.known.probed_boots.remove(&node);
                }
            }
            confirm::open(model, kind, target);
        }
        C::Confirm | C::Automatic | C::Pause | C::HandOver | C::Retry | C::Skip | C::Last | C::Abort => {
            return runs::handle_command(model, command);
        }
    }
    Vec::new()
}

fn show_events(model: &mut Model) {
    focus(model, Pane::Log);
    model.lists.log.query.filter = "from:event".into();
    model.lists.log.selected = None;
}

/// Moves the focus to `pane`. The run pane only takes it if there is a run to show.
pub(crate) fn focus(model: &mut Model, pane: Pane) {
    if pane == Pane::Run && model.open_run().is_none() {
        model.open = default_run(model);
    }
    if pane == Pane::WatchedUpdate {
        model.watch.shows_banner = false;
    }
    if pane != Pane::Run || model.open.is_some() {
        model.focus = pane;
    }
}

/// Returns the run to open by default: an active one, else the most recent. Remedy runs are the last resort.
fn default_run(model: &Model) -> Option<OpId> {
    let is_primary = |run: &&RunView| run.kind != Kind::Resolve;
    let live = model.live_runs().filter(is_primary).last();
    let last = || model.runs.iter().rfind(is_primary);
    live.or_else(last).or(model.runs.last()).map(|run| run.op)
}

/// Opens the page of unfinished runs and dismisses their alert.
fn open_unfinished(model: &mut Model) {
    model.shows_unfinished_banner = false;
    model.dialogs.push(Dialog::Page(Page { subject: Subject::Unfinished, scroll: 0 }));
}

/// Like [`open_unfinished`], but goes straight to the confirmation if there is only one run, which can be resumed.
fn open_resume(model: &mut Model) {
    open_unfinished(model);
    if let [run] = &model.known.unfinished[..]
        && !run.is_reverted()
        && let Ok(dialog) = confirm::resume::build(model, run, false)
    {
        let notice = Some("X undoes the run instead, and Esc shows its details".to_owned());
        confirm::show(model, Ok(confirm::ConfirmDialog { notice, ..dialog }));
    }
}

/// Focuses the next or previous pane, skipping the run and rolling update panes if they are empty.
fn cycle_focus(model: &mut Model, offset: isize) {
    let is_available = |pane: &Pane| match pane {
        Pane::Run => model.open_run().is_some(),
        Pane::WatchedUpdate => model.watch.update.began().is_some(),
        _ => true,
    };
    let panes: Vec<Pane> = Pane::ALL.into_iter().filter(is_available).collect();
    let index = panes.iter().position(|pane| *pane == model.focus).unwrap_or(0);
    let offset = if offset > 0 { 1 } else { panes.len() - 1 };
    let next = panes.get((index + offset) % panes.len()).copied().unwrap_or(Pane::Nodes);
    focus(model, next);
}

/// Handles Esc by clearing the first of these that applies: the filter, the marks, the list of steps or
/// nodes, everything that a banner offers to hide or close, the zoom, the log selection and the focus.
fn go_back(model: &mut Model) {
    let pane = model.focus;
    let is_run_over = model.open_run().is_some_and(|run| run.state.is_terminal());
    if let Some(filter) = navigation::filter_mut(model, pane)
        && !filter.is_empty()
    {
        filter.clear();
    } else if pane == Pane::Nodes && !model.lists.nodes.marked.is_empty() {
        model.lists.nodes.marked.clear();
    } else if model.lists_steps() {
        model.lists.run.selected = None;
    } else if pane == Pane::WatchedUpdate && model.lists_tracks() {
        model.lists.rolling_update = crate::model::list::ListState::default();
    } else if model.shows_unfinished_banner || model.watch.shows_banner || is_run_over {
        let next =
            if crate::status::outcome::returns_to_update(model) { Pane::WatchedUpdate } else { Pane::Nodes };
        model.shows_unfinished_banner = false;
        model.watch.shows_banner = false;
        model.open.take_if(|_| is_run_over);
        if pane == Pane::Run && is_run_over {
            model.focus = next;
        }
    } else if model.is_zoomed {
        model.is_zoomed = false;
    } else if pane == Pane::Log && model.lists.log.selected.is_some() {
        model.lists.log.selected = None;
    } else {
        model.focus = Pane::Nodes;
    }
}

fn next_run(model: &mut Model) {
    let index = model.runs.iter().position(|run| Some(run.op) == model.open);
    let next =
        index.map_or(model.runs.len().saturating_sub(1), |index| (index + 1) % model.runs.len().max(1));
    model.open = model.runs.get(next).map(|run| run.op);
    model.lists.run.selected = None;
}

fn open_page(model: &mut Model) {
    let index = panes::selected_index(model, model.focus);
    if let (Pane::Nodes, Some(index)) = (model.focus, index)
        && let Some(node) = panes::node_keys(model).into_iter().nth(index)
    {
        return pod_list::open_list(model, BrowseScope::Node(node));
    }

    let subject = match model.focus {
        Pane::Nodes => None,
        Pane::Etcd => {
            index.and_then(|index| panes::member_keys(model).into_iter().nth(index)).map(Subject::Member)
        }
        Pane::Budgets => {
            index.and_then(|index| panes::budget_keys(model).into_iter().nth(index)).map(Subject::Budget)
        }
        Pane::Log => {
            let keys = panes::line_keys(model);
            index.or(keys.len().checked_sub(1)).and_then(|index| keys.get(index).copied()).map(Subject::Line)
        }
        Pane::Run => index.and_then(|index| Some(Subject::Step(model.open?, index))),
        Pane::WatchedUpdate if index.is_none() && crate::status::update_problems::has_any(model) => {
            Some(Subject::Problems)
        }
        Pane::WatchedUpdate => {
            index.and_then(|index| panes::track_keys(model).into_iter().nth(index)).map(Subject::NodeRun)
        }
    };

    let is_filtered = navigation::filter_mut(model, model.focus).is_some_and(|filter| !filter.is_empty());
    let source = match model.focus {
        Pane::Nodes | Pane::Budgets | Pane::WatchedUpdate => Some(Source::Api),
        Pane::Etcd => Some(Source::Etcd),
        Pane::Log | Pane::Run => None,
    };
    // In an empty pane, show the state of its source, which explains why it is empty.
    match subject.or(source.filter(|_| !is_filtered).map(Subject::Source)) {
        Some(subject) => model.dialogs.push(Dialog::Page(Page { subject, scroll: 0 })),
        None => flash(model, Level::Info, "nothing selected"),
    }
}

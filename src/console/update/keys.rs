//! Routes keys and pasted text to the topmost dialog, the filter being edited or a pane command.

use super::{actions, dialogs, entries, flash, hosts, lists, pods, resolve, runs, typing};
use crate::console::alarm;
use crate::console::browse::BrowseScope;
use crate::console::dialog::{Dialog, Page, PaletteDialog, Subject};
use crate::console::keymap::{Code, Command, Key, bindings, command, obstacle};
use crate::console::layout::is_drawn;
use crate::console::model::{Model, Pane};
use crate::console::msg::Effect;
use crate::console::panes;
use crate::domain::feed::Source;
use crate::domain::guard::ConfirmLevel;
use crate::domain::ids::{NodeName, OpId};
use crate::domain::kinds::{Kind, OnNodes};
use crate::domain::log::Level;
use crate::domain::run::RunView;
use std::time::Duration;

/// Characters that follow each other within this time count as one word.
const BURST: Duration = Duration::from_millis(300);

/// Handles a key press.
pub(super) fn press(model: &mut Model, key: Key) -> Vec<Effect> {
    model.flash = None;
    if !is_drawn(model.size) {
        return unseen(model, key);
    }
    if key.is(Key::ctrl('c')) {
        return dialogs::quit(model);
    }
    let types = model.editing.is_some()
        || model.searching.is_some()
        || model.dialog().is_some_and(Dialog::takes_text);
    if key.is(Key::ctrl('w')) && !types {
        return vec![Effect::Record];
    }
    if !model.dialogs.is_empty() {
        return dialogs::press(model, key);
    }
    if is_late(model, key) {
        return Vec::new();
    }
    if let Some(pane) = model.editing {
        edit(model, pane, key);
        return Vec::new();
    }
    match command(model.setup.preset, model.focus, key) {
        Some(command) => execute(model, command, None),
        None => elsewhere(model, key),
    }
}

/// Handles a key while the terminal is too small to draw. The only possible action is to quit, and only if no run is
/// active.
fn unseen(model: &mut Model, key: Key) -> Vec<Effect> {
    let ends = key.is(Key::ctrl('c')) || key.is(Key::char('q'));
    if ends && !model.is_at_work() { dialogs::quit_now(model) } else { Vec::new() }
}

/// Returns `true` if the character continues a word whose first letter canceled a dialog, and must therefore be
/// ignored.
fn is_late(model: &mut Model, key: Key) -> bool {
    let is_letter = matches!(key.code, Code::Char(_)) && !key.ctrl;
    let follows = model.said_no.is_some_and(|at| model.now.since(at) < BURST);
    model.said_no = (is_letter && follows).then_some(model.now);
    model.said_no.is_some()
}

/// Handles a key that is bound in another pane. On an etcd member, node keys act on the member's node. Otherwise a hint
/// names the right pane.
fn elsewhere(model: &mut Model, key: Key) -> Vec<Effect> {
    use Command as C;
    let known = bindings(model.setup.preset).find(|binding| binding.keys.iter().any(|one| one.is(key)));
    let Some(command) = known.map(|binding| binding.command) else { return Vec::new() };
    let acts = matches!(command, C::Run(kind) if kind.rules().nodes != OnNodes::None);
    if acts
        && model.focus == Pane::Etcd
        && let Some(node) = member_node(model)
    {
        return execute(model, command, Some(node));
    }
    let (object, pane) = match command {
        C::Story => ("the rolling update", 6),
        _ if acts || matches!(command, C::Mark | C::Needs | C::Power | C::Shell) => ("a node", 1),
        _ => ("a list", 1),
    };
    flash(model, Level::Warn, format!("{key} works on {object}: press {pane}"));
    Vec::new()
}

fn member_node(model: &Model) -> Option<NodeName> {
    let keys = panes::member_keys(model);
    let id = model.lists.etcd.current(&keys)?;
    model.known.cluster.etcd.as_ref()?.all_members().find(|member| member.id == *id)?.node.clone()
}

/// Appends pasted text to the focused text field. Pasting never submits.
pub(super) fn paste(model: &mut Model, text: &str) -> Vec<Effect> {
    if !is_drawn(model.size) {
        return Vec::new();
    }
    let line = crate::domain::text::clean(text);
    match model.dialogs.last_mut() {
        Some(Dialog::Palette(palette)) => palette.text.push_str(line.trim()),
        Some(Dialog::Confirm(confirm)) if confirm.name().is_some() => {
            confirm.prompt.typed.push_str(line.trim());
            confirm.notice = None;
        }
        Some(Dialog::Trust(trust)) if trust.level != ConfirmLevel::Key => {
            trust.prompt.typed.push_str(line.trim());
        }
        Some(Dialog::Entry(entry)) => entry.prompt.typed.push_str(line.trim()),
        Some(_) => pods::paste(model, line.trim()),
        None => {
            if let Some(filter) = model.editing.and_then(|pane| lists::filter(model, pane)) {
                filter.push_str(line.trim());
            }
        }
    }
    Vec::new()
}

fn edit(model: &mut Model, pane: Pane, key: Key) {
    let Some(filter) = lists::filter(model, pane) else {
        model.editing = None;
        return;
    };
    match key.code {
        _ if typing::edit(filter, key) => lists::settle(model, pane),
        Code::Esc => {
            filter.clear();
            model.editing = None;
        }
        Code::Enter | Code::Tab => model.editing = None,
        Code::Up => lists::go(model, Command::Up),
        Code::Down => lists::go(model, Command::Down),
        _ => {}
    }
}

/// Executes a command from a key binding or the command line, which may name a `target` node.
pub(super) fn execute(model: &mut Model, command: Command, on: Option<NodeName>) -> Vec<Effect> {
    use Command as C;
    if let Some(reason) = obstacle(model, command) {
        flash(model, Level::Warn, reason);
        if let Some(flash) = &mut model.flash {
            flash.refuses = Some(command);
        }
        return Vec::new();
    }
    match command {
        C::Unfinished => open_unfinished(model),
        C::Focus(Pane::Run) if model.shows_unfinished() => open_unfinished(model),
        C::Focus(pane) => focus(model, pane),
        C::NextPane => turn(model, 1),
        C::PriorPane => turn(model, -1),
        C::Up | C::Down | C::Top | C::Bottom | C::PageUp | C::PageDown | C::HalfUp | C::HalfDown => {
            lists::go(model, command);
        }
        C::Filter => model.editing = Some(model.focus),
        C::Palette => model.dialogs.push(Dialog::Palette(PaletteDialog::default())),
        C::Help => model.dialogs.push(Dialog::Help(0)),
        C::Back => back(model),
        C::Sort => lists::sort(model),
        C::Reverse => model.lists.query_mut(model.focus).descending ^= true,
        C::Copy => return lists::copy(model),
        C::Report => return lists::copy_report(model),
        C::Mark => lists::mark(model),
        C::Details => open_page(model),
        C::Moved => pods::open_moved(model),
        C::Events => show_events(model),
        C::Block => return resolve::open_told(model),
        C::Extend => return hosts::extend(model),
        C::Shell => return hosts::open_shell(model, on),
        C::Power => return hosts::ask_power(model, on),
        C::Answer => hosts::answer(model),
        C::Needs => return hosts::ask_need(model, on),
        C::Reconnect => {
            flash(model, Level::Info, "reading the kubeconfig again");
            return vec![Effect::Reconnect];
        }
        C::Record => return vec![Effect::Record],
        C::Story => model.dialogs.push(Dialog::Page(Page { subject: Subject::Story, scroll: 0 })),
        C::Lock => model.dialogs.push(Dialog::Page(Page { subject: Subject::Lock, scroll: 0 })),
        C::Runs => model.dialogs.push(Dialog::Page(Page { subject: Subject::Runs, scroll: 0 })),
        C::Zoom => model.is_zoomed ^= true,
        C::Accept | C::Settle => entries::open(model, command),
        C::NextRun => next_run(model),
        C::Quit => return dialogs::quit(model),
        C::Run(kind) => actions::ask(model, kind, on),
        C::Confirm | C::Automatic | C::Pause | C::HandOver | C::Retry | C::Skip | C::Last | C::Abort => {
            return runs::command(model, command);
        }
    }
    Vec::new()
}

fn show_events(model: &mut Model) {
    focus(model, Pane::Log);
    "from:event".clone_into(&mut model.lists.log.query.filter);
    model.lists.log.selected = None;
}

/// Moves the focus to `pane`. The run pane only takes it if there is a run to show.
pub(super) fn focus(model: &mut Model, pane: Pane) {
    // Pressing the key again in the node pane jumps to the node that has a problem.
    if (pane, model.focus) == (Pane::Nodes, Pane::Nodes)
        && let Some(node) = alarm::node(model)
    {
        model.lists.nodes.query.filter.clear();
        let at = panes::node_keys(model).iter().position(|key| *key == node);
        if let Some(at) = at {
            lists::select(model, pane, at);
        }
    }
    if pane == Pane::Budgets && model.focus != pane {
        resolve::select_blocking(model);
    }
    if pane == Pane::Run && model.open_run().is_none() {
        model.open = main_run(model);
    }
    if pane == Pane::RollingUpdate {
        model.watch.is_called = false;
    }
    if pane != Pane::Run || model.open.is_some() {
        model.focus = pane;
    }
}

/// Returns the run to open by default: an active one, else the most recent. Remedy runs are the last resort.
fn main_run(model: &Model) -> Option<OpId> {
    let is_own = |run: &&RunView| run.kind != Kind::Resolve;
    let live = model.live_runs().filter(is_own).last();
    let last = || model.runs.iter().rfind(is_own);
    live.or_else(last).or(model.runs.last()).map(|run| run.op)
}

/// Opens the page of unfinished runs and dismisses their alert.
fn open_unfinished(model: &mut Model) {
    model.is_calling = false;
    model.dialogs.push(Dialog::Page(Page { subject: Subject::Unfinished, scroll: 0 }));
}

/// Focuses the next or previous pane, skipping the run and rolling update panes if they are empty.
fn turn(model: &mut Model, by: isize) {
    let is_there = |pane: &Pane| match pane {
        Pane::Run => model.open_run().is_some(),
        Pane::RollingUpdate => model.watch.rolling_update.began().is_some(),
        _ => true,
    };
    let panes: Vec<Pane> = Pane::ALL.into_iter().filter(is_there).collect();
    let at = panes.iter().position(|pane| *pane == model.focus).unwrap_or(0);
    let by = if by > 0 { 1 } else { panes.len() - 1 };
    let next = panes.get((at + by) % panes.len()).copied().unwrap_or(Pane::Nodes);
    focus(model, next);
}

/// Handles Esc by clearing the first of these that applies: the filter, the marks, an alert, the zoom, the log
/// selection, a finished run, its summary line and the focus.
fn back(model: &mut Model) {
    let pane = model.focus;
    if let Some(filter) = lists::filter(model, pane)
        && !filter.is_empty()
    {
        filter.clear();
    } else if pane == Pane::Nodes && !model.lists.nodes.marked.is_empty() {
        model.lists.nodes.marked.clear();
    } else if model.is_calling {
        model.is_calling = false;
    } else if model.watch.is_called {
        model.watch.is_called = false;
    } else if model.is_zoomed {
        model.is_zoomed = false;
    } else if pane == Pane::Log && model.lists.log.selected.is_some() {
        model.lists.log.selected = None;
    } else if model.open_run().is_some_and(|run| run.state.is_over()) {
        model.closed = model.open.take();
        if pane == Pane::Run {
            model.focus = Pane::Nodes;
        }
    } else if model.closed.is_some() {
        model.closed = None;
    } else {
        model.focus = Pane::Nodes;
    }
}

fn next_run(model: &mut Model) {
    let at = model.runs.iter().position(|run| Some(run.op) == model.open);
    let next = at.map_or(model.runs.len().saturating_sub(1), |at| (at + 1) % model.runs.len().max(1));
    model.open = model.runs.get(next).map(|run| run.op);
    model.lists.run.selected = None;
}

fn open_page(model: &mut Model) {
    let at = panes::selected(model, model.focus);
    if let (Pane::Nodes, Some(at)) = (model.focus, at)
        && let Some(node) = panes::node_keys(model).into_iter().nth(at)
    {
        return pods::open(model, BrowseScope::Node(node));
    }
    let subject = match model.focus {
        Pane::Nodes => None,
        Pane::Etcd => at.and_then(|at| panes::member_keys(model).into_iter().nth(at)).map(Subject::Member),
        Pane::Budgets => at.and_then(|at| panes::budget_keys(model).into_iter().nth(at)).map(Subject::Budget),
        Pane::Log => {
            let keys = panes::line_keys(model);
            at.or(keys.len().checked_sub(1)).and_then(|at| keys.get(at).copied()).map(Subject::Line)
        }
        Pane::Run => at.and_then(|at| Some(Subject::Step(model.open?, at))),
        Pane::RollingUpdate => {
            at.and_then(|at| panes::track_keys(model).into_iter().nth(at)).map(Subject::Turn)
        }
    };
    let is_filtered = lists::filter(model, model.focus).is_some_and(|filter| !filter.is_empty());
    let source = match model.focus {
        Pane::Nodes | Pane::Budgets | Pane::RollingUpdate => Some(Source::Api),
        Pane::Etcd => Some(Source::Etcd),
        Pane::Log | Pane::Run => None,
    };
    // In an empty pane, show the state of its source, which explains why it is empty.
    match subject.or(source.filter(|_| !is_filtered).map(Subject::Source)) {
        Some(subject) => model.dialogs.push(Dialog::Page(Page { subject, scroll: 0 })),
        None => flash(model, Level::Info, "nothing is selected"),
    }
}

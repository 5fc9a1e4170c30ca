//! Handles the pod list, the pod details page and the container log viewer.

use super::{flash, resolve, typing};
use crate::console::browse::{Browse, BrowseScope};
use crate::console::dialog::{Dialog, Page, Subject};
use crate::console::keymap::{Code, Key};
use crate::console::layout::{self, Shape};
use crate::console::model::{Inspected, Model};
use crate::console::msg::Effect;
use crate::console::tail::{News, Tail};
use crate::domain::detail::PodDetail;
use crate::domain::ids::{BudgetKey, PodKey};
use crate::domain::log::Level;
use crate::domain::report::Report;
use std::time::Duration;

const AGAIN: Duration = Duration::from_secs(5);
const FRAME: u16 = 8;

/// Opens the list of the pods in `scope`.
pub(super) fn open(model: &mut Model, scope: BrowseScope) {
    let browse = Browse::new(model, scope);
    model.dialogs.push(Dialog::Pods(Box::new(browse)));
}

/// Opens the list of pods that the open run has evicted.
pub(super) fn open_moved(model: &mut Model) {
    if let Some(op) = model.open {
        open(model, BrowseScope::Run(op));
    }
}

fn change(model: &mut Model, apply: impl FnOnce(&mut Browse)) {
    let Some(Dialog::Pods(mut browse)) = model.dialogs.pop() else { return };
    apply(&mut browse);
    browse.refresh(model);
    model.dialogs.push(Dialog::Pods(browse));
}

/// Refreshes the open pod list, or refetches the open pod if its details are stale.
pub(super) fn look(model: &mut Model) -> Vec<Effect> {
    if matches!(model.dialog(), Some(Dialog::Pods(_))) {
        change(model, |_| {});
    }
    let Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) = model.dialog() else {
        return Vec::new();
    };
    let known = model.inspected.as_ref().filter(|known| known.pod == *pod);
    let is_due = known.is_none_or(|known| model.now.since(known.at) >= AGAIN);
    if is_due { vec![inspect(model, &pod.clone())] } else { Vec::new() }
}

/// Requests the pod's details. Any cached details stay visible until the response arrives.
fn inspect(model: &mut Model, pod: &PodKey) -> Effect {
    let now = model.now;
    match model.inspected.as_mut().filter(|known| known.pod == *pod) {
        Some(known) => known.at = now,
        None => model.inspected = Some(Inspected { pod: pod.clone(), at: now, found: None }),
    }
    Effect::Inspect(pod.clone())
}

/// Stores a pod's details and starts the log stream if the viewer was waiting for them.
pub(super) fn told(model: &mut Model, pod: &PodKey, found: Result<PodDetail, Report>) -> Vec<Effect> {
    let Some(known) = model.inspected.as_mut().filter(|known| known.pod == *pod) else { return Vec::new() };
    known.found = Some(found.clone());
    let Some(Dialog::Tail(tail)) = model.dialogs.last_mut() else { return Vec::new() };
    if tail.pod != *pod || tail.container.is_some() {
        return Vec::new();
    }
    match found {
        Ok(detail) => {
            tail.container = Some(detail.main);
            read(model)
        }
        Err(report) => {
            model.tail.begin();
            model.tail.take(News::End(Some(report)));
            Vec::new()
        }
    }
}

/// Opens the details page of `pod`.
pub(super) fn open_page(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    let effect = inspect(model, &pod);
    model.dialogs.push(Dialog::Page(Page { subject: Subject::Pod(pod), scroll: 0 }));
    vec![effect]
}

/// Opens the log of the container that kubectl would choose by default.
fn open_log(model: &mut Model, pod: PodKey) -> Vec<Effect> {
    model.tail.begin();
    let known = model.inspected.as_ref().filter(|known| known.pod == pod);
    let detail = known.and_then(|known| known.found.as_ref()?.as_ref().ok());
    let container = detail.map(|detail| detail.main.clone());
    let is_known = container.is_some();
    model.dialogs.push(Dialog::Tail(Box::new(Tail::new(pod.clone(), container))));
    if is_known { read(model) } else { vec![inspect(model, &pod)] }
}

fn read(model: &mut Model) -> Vec<Effect> {
    let reading = model.tail.begin();
    let Some(Dialog::Tail(tail)) = model.dialogs.last_mut() else { return Vec::new() };
    tail.last = None;
    let Some(container) = tail.container.clone() else { return Vec::new() };
    vec![Effect::ReadLog { reading, pod: tail.pod.clone(), container, previous: tail.previous }]
}

/// Applies a log update, unless it belongs to an earlier stream.
pub(super) fn heard(model: &mut Model, reading: u64, news: News) {
    if model.tail.reading == reading {
        model.tail.take(news);
    }
}

fn page(model: &Model) -> isize {
    let area = ratatui::layout::Rect::new(0, 0, model.size.0, model.size.1);
    let frame = if layout::shape(area) == Shape::One { FRAME - 2 } else { FRAME };
    isize::try_from(model.size.1.saturating_sub(frame).max(1)).unwrap_or(1)
}

fn way(key: Key, page: isize) -> Option<isize> {
    Some(match key.code {
        Code::Down => 1,
        Code::Up => -1,
        Code::Char('j') if !key.ctrl => 1,
        Code::Char('k') if !key.ctrl => -1,
        Code::Char('d') if key.ctrl => (page / 2).max(1),
        Code::Char('u') if key.ctrl => -(page / 2).max(1),
        Code::PageDown => page,
        Code::PageUp => -page,
        Code::Char('f') if key.ctrl => page,
        Code::Char('b') if key.ctrl => -page,
        Code::Home | Code::Char('g') => isize::MIN,
        Code::End | Code::Char('G') => isize::MAX,
        _ => return None,
    })
}

/// Handles a key in the pod list.
pub(super) fn press(model: &mut Model, key: Key) -> Vec<Effect> {
    let page = page(model);
    let Some(Dialog::Pods(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    if browse.is_typing && !matches!(key.code, Code::Up | Code::Down) {
        type_filter(model, key);
        return Vec::new();
    }
    if let Some(by) = way(key, page) {
        let Browse { list, keys, .. } = &mut **browse;
        list.step(keys, by);
        return Vec::new();
    }
    let selected = browse.selected().cloned();
    match key.code {
        Code::Esc if !browse.list.query.filter.is_empty() => {
            change(model, |browse| browse.list.query.filter.clear());
        }
        Code::Esc | Code::Char('q') => drop(model.dialogs.pop()),
        Code::Char('/') => browse.is_typing = true,
        Code::Char('s') => change(model, Browse::sort),
        Code::Char('r') => change(model, |browse| browse.list.query.descending ^= true),
        Code::Char('d') => {
            if let BrowseScope::Node(node) = browse.scope.clone() {
                model.dialogs.push(Dialog::Page(Page { subject: Subject::Node(node), scroll: 0 }));
            }
        }
        Code::Char('y') => return selected.map(|pod| copy(model, &pod)).unwrap_or_default(),
        Code::Char('B') => return selected.map(|pod| block(model, &pod)).unwrap_or_default(),
        Code::Enter if !key.repeat => return selected.map(|pod| open_page(model, pod)).unwrap_or_default(),
        Code::Char('l') => return selected.map(|pod| open_log(model, pod)).unwrap_or_default(),
        _ => {}
    }
    Vec::new()
}

fn type_filter(model: &mut Model, key: Key) {
    change(model, |browse| match key.code {
        _ if typing::edit(&mut browse.list.query.filter, key) => {}
        Code::Esc => {
            browse.list.query.filter.clear();
            browse.is_typing = false;
        }
        Code::Enter | Code::Tab => browse.is_typing = false,
        _ => {}
    });
}

/// Appends pasted text to the filter being edited in the pod list or log viewer.
pub(super) fn paste(model: &mut Model, text: &str) {
    match model.dialogs.last_mut() {
        Some(Dialog::Pods(browse)) if browse.is_typing => {
            change(model, |browse| browse.list.query.filter.push_str(text));
        }
        Some(Dialog::Tail(tail)) if tail.is_typing => tail.filter.push_str(text),
        _ => {}
    }
}

/// Selects the clicked pod, and opens it on a double click.
pub(super) fn clicked(model: &mut Model, at: usize, is_second: bool) -> Vec<Effect> {
    let Some(Dialog::Pods(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    let Browse { list, keys, .. } = &mut **browse;
    list.select(keys, at);
    if is_second { press(model, Key::of(Code::Enter)) } else { Vec::new() }
}

fn copy(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    flash(model, Level::Info, format!("copied {pod}"));
    vec![Effect::Copy(pod.to_string())]
}

fn block(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    let row = model.known.cluster.pods().rows().get(pod);
    let budget: Option<BudgetKey> =
        row.and_then(|row| model.known.cluster.budgets_of(row).next()).map(|budget| budget.key.clone());
    if let Some(budget) = budget {
        return resolve::open(model, budget);
    }
    flash(model, Level::Info, format!("no budget covers {pod}"));
    Vec::new()
}

/// Handles `l` and `B` on a pod's details page. Returns `None` for any other key or page.
pub(super) fn on_page(model: &mut Model, key: Key) -> Option<Vec<Effect>> {
    let Some(Dialog::Page(Page { subject: Subject::Pod(pod), .. })) = model.dialog() else { return None };
    let pod = pod.clone();
    match key.code {
        Code::Char('l') if !key.ctrl => Some(open_log(model, pod)),
        Code::Char('B') => Some(block(model, &pod)),
        _ => None,
    }
}

/// Handles a key in the log viewer.
pub(super) fn press_log(model: &mut Model, key: Key) -> Vec<Effect> {
    let page = page(model);
    let Some(Dialog::Tail(tail)) = model.dialogs.last_mut() else { return Vec::new() };
    if tail.is_typing {
        match key.code {
            _ if typing::edit(&mut tail.filter, key) => tail.last = None,
            Code::Esc => {
                tail.filter.clear();
                tail.is_typing = false;
            }
            Code::Enter | Code::Tab => tail.is_typing = false,
            _ => {}
        }
        return Vec::new();
    }
    if let Some(by) = way(key, page) {
        tail.go(&model.tail, by);
        return Vec::new();
    }
    match key.code {
        Code::Esc if !tail.filter.is_empty() => tail.filter.clear(),
        Code::Esc | Code::Char('q') => {
            model.dialogs.pop();
            model.tail.begin();
            return vec![Effect::CloseLog];
        }
        Code::Char('/') => tail.is_typing = true,
        Code::Char('f') => tail.last = None,
        Code::Char('p') if !key.repeat => {
            tail.previous ^= true;
            return read(model);
        }
        Code::Char('r') if !key.repeat => return read(model),
        Code::Char('c') if !key.repeat => return next_container(model),
        Code::Char('y') => {
            let lines: Vec<&str> =
                model.tail.visible(&tail.filter).into_iter().map(|(_, line)| line).collect();
            let text = lines.join("\n");
            flash(model, Level::Info, "log copied");
            return vec![Effect::Copy(text)];
        }
        _ => {}
    }
    Vec::new()
}

fn next_container(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Tail(tail)) = model.dialogs.last_mut() else { return Vec::new() };
    let known = model.inspected.as_ref().filter(|known| known.pod == tail.pod);
    let detail = known.and_then(|known| known.found.as_ref()?.as_ref().ok());
    let now = tail.container.clone().unwrap_or_default();
    let next = detail.and_then(|detail| detail.next(&now)).map(|container| container.name.clone());
    if let Some(next) = next.filter(|next| *next != now) {
        tail.container = Some(next);
        return read(model);
    }
    flash(model, Level::Info, "the pod has no other container");
    Vec::new()
}

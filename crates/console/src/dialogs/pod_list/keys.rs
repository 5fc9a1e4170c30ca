//! The keys of the pod list.

use super::{BrowseScope, PodBrowser, modify_list};
use crate::dialogs::Dialog;
use crate::dialogs::container_log::open_log;
use crate::input::keymap::{Code, Command, Key};
use crate::input::scroll::scroll_delta;
use crate::input::typing;
use crate::model::Model;
use crate::pages;
use crate::panes::layout::page_height;
use crate::update::flash;
use crate::update::msg::Effect;
use crate::update::pods::{open_page, open_remedies};
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{Level, PodKey};

/// Handles a key in the pod list.
pub(crate) fn handle_list_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let page = page_height(model);
    let Some(Dialog::Pods(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    if browse.is_typing && !matches!(key.code, Code::Up | Code::Down) {
        edit_filter(model, key);
        return Vec::new();
    }
    if let Some(delta) = scroll_delta(key, page) {
        let PodBrowser { list, keys, .. } = &mut **browse;
        list.move_selection(keys, delta);
        return Vec::new();
    }
    let selected = browse.selected().cloned();
    if let Some(command) = pages::keys::object_command(key) {
        return pages::open_object(model, command, selected.map(ObjectRef::Pod));
    }
    match key.code {
        Code::Esc if !browse.list.query.filter.is_empty() => {
            modify_list(model, |browse| browse.list.query.filter.clear());
        }
        Code::Esc | Code::Char('q') => drop(model.dialogs.pop()),
        Code::Char('/') => browse.is_typing = true,
        Code::Char('s') => modify_list(model, PodBrowser::cycle_sort),
        Code::Char('r') => modify_list(model, |browse| browse.list.query.descending ^= true),
        Code::Char('n') => {
            let node = match &browse.scope {
                BrowseScope::Node(node) => Some(node.clone()),
                _ => selected.and_then(|pod| model.known.cluster.pods().rows().get(&pod)?.node.clone()),
            };
            return pages::open_object(model, Command::Describe, node.map(ObjectRef::Node));
        }
        Code::Char('c') => return selected.map(|pod| copy_name(model, &pod)).unwrap_or_default(),
        Code::Char('B') => return selected.map(|pod| open_remedies(model, &pod)).unwrap_or_default(),
        Code::Enter if !key.repeat => return selected.map(|pod| open_page(model, pod)).unwrap_or_default(),
        Code::Char('l') => return selected.map(|pod| open_log(model, pod)).unwrap_or_default(),
        _ => {}
    }
    Vec::new()
}

fn edit_filter(model: &mut Model, key: Key) {
    modify_list(model, |browse| match key.code {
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
pub(crate) fn handle_paste(model: &mut Model, text: &str) {
    match model.dialogs.last_mut() {
        Some(Dialog::Pods(browse)) if browse.is_typing => {
            modify_list(model, |browse| browse.list.query.filter.push_str(text));
        }
        Some(Dialog::Tail(viewer)) if viewer.is_typing => viewer.filter.push_str(text),
        _ => {}
    }
}

/// Selects the clicked pod, and opens it on a double click.
pub(crate) fn handle_click(model: &mut Model, index: usize, is_double: bool) -> Vec<Effect> {
    let Some(Dialog::Pods(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    let PodBrowser { list, keys, .. } = &mut **browse;
    list.select(keys, index);
    if is_double { handle_list_key(model, Key::new(Code::Enter)) } else { Vec::new() }
}

fn copy_name(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    flash(model, Level::Info, format!("copied {pod}"));
    vec![Effect::Copy(pod.to_string())]
}

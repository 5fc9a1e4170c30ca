//! The keys of the container log viewer.

use super::start_stream;
use crate::dialogs::Dialog;
use crate::input::keymap::{Code, Key};
use crate::input::scroll::scroll_delta;
use crate::input::typing;
use crate::model::Model;
use crate::pages::state::{Page, Subject};
use crate::panes::layout::page_height;
use crate::update::flash;
use crate::update::msg::Effect;
use crate::update::pods::open_page;
use pitstop_domain::Level;

/// Handles a key in the log viewer.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let page = page_height(model);
    let Some(Dialog::Tail(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    if viewer.is_typing {
        match key.code {
            _ if typing::edit(&mut viewer.filter, key) => viewer.last = None,
            Code::Esc => {
                viewer.filter.clear();
                viewer.is_typing = false;
            }
            Code::Enter | Code::Tab => viewer.is_typing = false,
            _ => {}
        }
        return Vec::new();
    }
    if let Some(delta) = scroll_delta(key, page) {
        viewer.scroll(&model.tail, delta);
        return Vec::new();
    }
    match key.code {
        Code::Esc if !viewer.filter.is_empty() => viewer.filter.clear(),
        Code::Esc | Code::Char('q') => {
            model.dialogs.pop();
            model.tail.restart();
            return vec![Effect::CloseLog];
        }
        Code::Char('/') => viewer.is_typing = true,
        Code::Char('f') => viewer.last = None,
        Code::Char('p') if !key.repeat => {
            viewer.previous ^= true;
            return start_stream(model);
        }
        Code::Char('r') if !key.repeat => return start_stream(model),
        Code::Char('d') if !key.repeat => {
            let pod = viewer.pod.clone();
            model.dialogs.pop();
            model.tail.restart();
            let mut effects = vec![Effect::CloseLog];
            // The log may have been opened from that page.
            if !matches!(model.dialog(), Some(Dialog::Page(Page { subject: Subject::Pod(open), .. })) if *open == pod)
            {
                effects.extend(open_page(model, pod));
            }
            return effects;
        }
        Code::Char('c') if !key.repeat => return next_container(model),
        Code::Char('y') => {
            let lines: Vec<&str> =
                model.tail.visible(&viewer.filter).into_iter().map(|(_, line)| line).collect();
            let text = lines.join("\n");
            flash(model, Level::Info, "log copied");
            return vec![Effect::Copy(text)];
        }
        _ => {}
    }
    Vec::new()
}

fn next_container(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Tail(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
    let cached = model.inspected.as_ref().filter(|cached| cached.pod == viewer.pod);
    let detail = cached.and_then(|cached| cached.found.as_ref()?.as_ref().ok());
    let current = viewer.container.clone().unwrap_or_default();
    let next =
        detail.and_then(|detail| detail.next_container(&current)).map(|container| container.name.clone());
    if let Some(next) = next.filter(|next| *next != current) {
        viewer.container = Some(next);
        return start_stream(model);
    }
    flash(model, Level::Info, "the pod has no other containers");
    Vec::new()
}

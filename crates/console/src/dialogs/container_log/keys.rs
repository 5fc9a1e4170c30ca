//! The keys of the container log viewer.

use super::{LogTail, LogViewer, start_stream};
use crate::dialogs::{Dialog, Reply};
use crate::input::keymap::{Code, Key};
use crate::input::scroll::scroll_delta;
use crate::model::Model;
use crate::pages::state::{Page, Subject};
use crate::update::flash;
use crate::update::msg::Effect;
use crate::update::pods::open_page;
use pitstop_domain::{Level, PodKey};

pub(crate) enum Action {
    /// Closes the viewer and its stream.
    Close,
    Reload,
    NextContainer,
    Describe(PodKey),
    Copy(String),
}

impl LogViewer {
    pub(crate) fn on_key(&mut self, key: Key, page_height: isize, tail: &LogTail) -> Reply<Action> {
        if self.is_typing {
            if self.filter.edit_filter(&mut self.is_typing, key) {
                self.last = None;
            }
            return Reply::Stay;
        }

        if let Some(delta) = scroll_delta(key, page_height) {
            self.scroll(tail, delta);
            return Reply::Stay;
        }

        match key.code {
            Code::Esc if !self.filter.is_empty() => self.filter.clear(),
            Code::Esc | Code::Char('q') => return Reply::Act(Action::Close),
            Code::Char('/') => self.is_typing = true,
            Code::Char('f') => self.last = None,
            Code::Char('p') if !key.repeat => {
                self.previous ^= true;
                return Reply::Act(Action::Reload);
            }
            Code::Char('r') if !key.repeat => return Reply::Act(Action::Reload),
            Code::Char('d') if !key.repeat => return Reply::Act(Action::Describe(self.pod.clone())),
            Code::Char('c') if !key.repeat => return Reply::Act(Action::NextContainer),
            Code::Char('y') => {
                let lines: Vec<&str> = tail.visible(&self.filter).into_iter().map(|(_, line)| line).collect();
                return Reply::Act(Action::Copy(lines.join("\n")));
            }
            _ => {}
        }
        Reply::Stay
    }
}

pub(crate) fn act(model: &mut Model, action: Action) -> Vec<Effect> {
    match action {
        Action::Close => close(model),
        Action::Reload => start_stream(model),
        Action::NextContainer => next_container(model),
        Action::Describe(pod) => {
            let mut effects = close(model);
            // The log may have been opened from that page.
            let is_open = match model.dialog() {
                Some(Dialog::Page(Page { subject: Subject::Pod(open), .. })) => *open == pod,
                _ => false,
            };
            if !is_open {
                effects.extend(open_page(model, pod));
            }
            effects
        }
        Action::Copy(text) => {
            flash(model, Level::Info, "log copied");
            vec![Effect::Copy(text)]
        }
    }
}

fn close(model: &mut Model) -> Vec<Effect> {
    model.dialogs.pop();
    model.tail.restart();
    vec![Effect::CloseLog]
}

fn next_container(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::ContainerLog(viewer)) = model.dialogs.last_mut() else { return Vec::new() };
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

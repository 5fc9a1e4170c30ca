//! The keys of the pod list.

use super::{BrowseScope, PodBrowser};
use crate::dialogs::container_log::open_log;
use crate::dialogs::{Dialog, Reply};
use crate::input::keymap::{Code, Command, Key};
use crate::input::scroll::scroll_delta;
use crate::model::Model;
use crate::pages;
use crate::update::flash;
use crate::update::msg::Effect;
use crate::update::pods::{open_page, open_remedies};
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{Level, NodeName, PodKey, Pods};

pub(crate) enum Action {
    /// The filter or the order has changed.
    Refresh,
    Open(Command, Option<ObjectRef>),
    Copy(PodKey),
    Remedies(PodKey),
    Details(PodKey),
    Log(PodKey),
}

impl PodBrowser {
    pub(crate) fn on_key(&mut self, key: Key, page_height: isize, pods: &Pods) -> Reply<Action> {
        if self.is_typing && !matches!(key.code, Code::Up | Code::Down) {
            self.list.query.filter.edit_filter(&mut self.is_typing, key);
            return Reply::Act(Action::Refresh);
        }
        if let Some(delta) = scroll_delta(key, page_height) {
            self.list.move_selection(&self.keys, delta);
            return Reply::Stay;
        }

        let selected = self.selected().cloned();
        if let Some(command) = pages::keys::object_command(key) {
            return Reply::Act(Action::Open(command, selected.map(ObjectRef::Pod)));
        }

        match (key.code, selected) {
            (Code::Esc, _) if !self.list.query.filter.is_empty() => self.list.query.filter.clear(),
            (Code::Char('s'), _) => self.cycle_sort(),
            (Code::Char('r'), _) => self.list.query.descending ^= true,
            (Code::Char('/'), _) => {
                self.is_typing = true;
                return Reply::Stay;
            }
            (Code::Esc | Code::Char('q'), _) => return Reply::Close,
            (Code::Char('n'), _) => {
                return Reply::Act(Action::Open(
                    Command::Describe,
                    self.selected_node(pods).map(ObjectRef::Node),
                ));
            }
            (Code::Char('c'), Some(pod)) => return Reply::Act(Action::Copy(pod)),
            (Code::Char('B'), Some(pod)) => return Reply::Act(Action::Remedies(pod)),
            (Code::Char('l'), Some(pod)) => return Reply::Act(Action::Log(pod)),
            (Code::Enter, Some(pod)) if !key.repeat => return Reply::Act(Action::Details(pod)),
            _ => return Reply::Stay,
        }
        Reply::Act(Action::Refresh)
    }

    fn selected_node(&self, pods: &Pods) -> Option<NodeName> {
        match &self.scope {
            BrowseScope::Node(node) => Some(node.clone()),
            _ => pods.rows().get(self.selected()?)?.node.clone(),
        }
    }
}

pub(crate) fn act(model: &mut Model, action: Action) -> Vec<Effect> {
    match action {
        Action::Refresh => {
            super::refresh(model);
            Vec::new()
        }
        Action::Open(command, object) => pages::open_object(model, command, object),
        Action::Copy(pod) => copy_name(model, &pod),
        Action::Remedies(pod) => open_remedies(model, &pod),
        Action::Details(pod) => open_page(model, pod),
        Action::Log(pod) => open_log(model, pod),
    }
}

/// Selects the clicked pod, and opens it on a double click.
pub(crate) fn handle_click(model: &mut Model, index: usize, is_double: bool) -> Vec<Effect> {
    let Some(Dialog::PodList(browse)) = model.dialogs.last_mut() else { return Vec::new() };
    let PodBrowser { list, keys, .. } = &mut **browse;
    list.select(keys, index);
    if is_double { crate::dialogs::handle_key(model, Key::new(Code::Enter)) } else { Vec::new() }
}

fn copy_name(model: &mut Model, pod: &PodKey) -> Vec<Effect> {
    flash(model, Level::Info, format!("copied {pod}"));
    vec![Effect::Copy(pod.to_string())]
}

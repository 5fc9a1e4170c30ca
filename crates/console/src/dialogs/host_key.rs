//! The dialog that confirms an unknown SSH host key.

use super::prompt::body::Detail;
use super::prompt::view::{Question, WIDTH, button_line, name_field_lines, notice_lines, register_buttons};
use super::prompt::{Prompt, handle_level_key};
use super::{Dialog, Reply};
use crate::input::keymap::Key;
use crate::model::Model;
use crate::update::msg::Effect;
use crate::update::{feeds, flash, probes};
use crate::widgets::fact::{Fact, FactTone};
use crate::widgets::sheet::content_width;
use crate::widgets::style::FrameStyle;
use pitstop_domain::{ConfirmLevel, Failure, Level, SshPrompt, Stamp, UnknownHost};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde::{Deserialize, Serialize};

/// A dialog that confirms an unknown host key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostKeyDialog {
    pub host: UnknownHost,
    /// The required confirmation: `y` for a worker, otherwise the name of the node, jump host or protected
    /// context.
    #[serde(rename = "rung")]
    pub level: ConfirmLevel,
    pub facts: Vec<Fact>,
    pub prompt: Prompt,
    pub notice: Option<String>,
}

pub(crate) fn host_key_dialog(model: &Model, host: &UnknownHost) -> HostKeyDialog {
    let is_worker =
        host.node.as_ref().is_some_and(|node| !model.known.cluster.hosts_control_plane_or_etcd(node));
    let policy = &model.setup.policy;
    let level = match &host.node {
        _ if policy.is_protected() => ConfirmLevel::TypeContext(policy.context.clone()),
        Some(_) if is_worker => ConfirmLevel::Key,
        Some(node) => ConfirmLevel::TypeName(node.0.clone().into()),
        None => ConfirmLevel::TypeName(host.name.clone()),
    };

    let kind = match host.algorithm.as_str() {
        "ssh-ed25519" => "ed25519",
        "ssh-rsa" => "rsa",
        _ => "ecdsa",
    };

    let role = host.node.as_ref().map_or_else(|| "a jump host".to_owned(), |node| format!("node {node}"));
    let facts = vec![
        Fact::plain("host", format!("{}, {role}", host.name)),
        Fact::with_tone(FactTone::Attention, "key", format!("{} {}", host.algorithm, host.fingerprint)),
        Fact::plain(
            "verify",
            format!("ssh-keygen -lf /etc/ssh/ssh_host_{kind}_key.pub  # on the host's console, not over SSH"),
        ),
        Fact::with_tone(
            FactTone::Attention,
            "risk",
            "If the key is wrong, another machine could read every command",
        ),
        Fact::plain("adds", format!("one line to {}", host.file)),
        Fact::with_tone(FactTone::Dim, "undo", format!("ssh-keygen -R '{}' -f {}", host.name, host.file)),
    ];
    HostKeyDialog { host: host.clone(), level, facts, prompt: Prompt::new(model.now), notice: None }
}

/// Retries failed probes if the host key was recorded, or shows the error.
pub(crate) fn handle_trust_result(model: &mut Model, name: &str, result: Result<(), Failure>) -> Vec<Effect> {
    match result {
        Ok(()) => {
            feeds::push_log(model, Level::Warn, None, format!("host key for {name} is now trusted"));
            probes::retry_failed(model)
        }
        Err(failure) => {
            super::message::show_denial(model, &failure);
            Vec::new()
        }
    }
}

impl HostKeyDialog {
    /// Returns whether the typed text, followed by `more`, is an answer or the start of the required name.
    pub(crate) fn expects(&self, more: &str) -> bool {
        let text = self.prompt.typed.with_insertion(more);
        match &self.level {
            ConfirmLevel::Key => matches!(text.as_str(), "y" | "n" | "q"),
            ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name) => name.starts_with(&text),
        }
    }

    pub(super) fn on_key(&mut self, key: Key, now: Stamp) -> Reply {
        handle_level_key(&mut self.prompt, &mut self.notice, &self.level, key, now)
    }
}

/// Trusts the key, provided that it is still the one that the host presents.
pub(super) fn act(model: &mut Model, (): ()) -> Vec<Effect> {
    let Some(Dialog::HostKey(dialog)) = model.dialogs.pop() else { return Vec::new() };
    if !model.known.ssh_prompts.contains(&SshPrompt::HostKey(dialog.host.clone())) {
        flash(model, Level::Warn, "the host key has changed; verify it again");
        return Vec::new();
    }
    vec![Effect::Trust(dialog.host)]
}

/// Draws the prompt to trust an unknown host key.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, dialog: &HostKeyDialog) {
    let max_width = content_width(area, WIDTH);
    let armed = dialog.prompt.is_armed(model.now);
    let mut bottom = notice_lines(style, dialog.notice.as_deref(), max_width);
    match &dialog.level {
        ConfirmLevel::Key => bottom.push(button_line(style, armed, true, "y", "trust")),
        ConfirmLevel::TypeName(name) => {
            let input_label = if dialog.host.node.is_some() { "node name" } else { "hostname" };
            bottom.extend(name_field_lines(style, &dialog.prompt, input_label, name, max_width));
            bottom.push(button_line(style, armed, true, "Enter", "trust"));
        }
        ConfirmLevel::TypeContext(name) => {
            bottom.extend(name_field_lines(style, &dialog.prompt, "context name", name, max_width));
            bottom.push(button_line(style, armed, true, "Enter", "trust"));
        }
    }

    let title = format!("Trust the host key for {}?", dialog.host.name);
    let question =
        Question { title: &title, facts: &dialog.facts, detail: Detail::Everything, bottom, scroll: 0 };
    register_buttons(style, question.draw(style, model, buf, area).pinned, dialog.level == ConfirmLevel::Key);
}

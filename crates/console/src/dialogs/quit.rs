//! The dialog that confirms quitting while runs are active.

use super::prompt::body::Detail;
use super::prompt::view::{Question, WIDTH, button_line, notice_lines, register_buttons};
use super::prompt::{Prompt, handle_yes_no_key};
use super::{Dialog, Reply};
use crate::input::keymap::Key;
use crate::model::Model;
use crate::update::flash;
use crate::update::msg::Effect;
use crate::widgets::fact::Fact;
use crate::widgets::fact::FactTone::Attention;
use crate::widgets::labels;
use crate::widgets::sheet::content_width;
use crate::widgets::style::FrameStyle;
use pitstop_domain::run::undo::summarize_changes;
use pitstop_domain::{Level, Stamp, TemporaryChange};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde::{Deserialize, Serialize};

/// The dialog that confirms quitting while runs are active.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuitDialog {
    pub prompt: Prompt,
    pub notice: Option<String>,
}

impl QuitDialog {
    pub(super) fn on_key(&mut self, key: Key, now: Stamp) -> Reply {
        handle_yes_no_key(&mut self.prompt, &mut self.notice, key, now)
    }
}

pub(super) fn act(model: &mut Model, (): ()) -> Vec<Effect> {
    quit_now(model)
}

/// Quits, or prompts first if a run is active.
pub(crate) fn quit(model: &mut Model) -> Vec<Effect> {
    let is_prompting = matches!(model.dialogs.last(), Some(Dialog::Quit(_)));
    if !model.has_active_runs() {
        return quit_now(model);
    }
    if !is_prompting {
        model.dialogs.push(Dialog::Quit(QuitDialog { prompt: Prompt::new(model.now), notice: None }));
    }
    Vec::new()
}

/// Quits without prompting. Does nothing more if the console is already quitting.
pub(crate) fn quit_now(model: &mut Model) -> Vec<Effect> {
    model.dialogs.clear();
    if std::mem::replace(&mut model.is_quitting, true) {
        return Vec::new();
    }
    if model.has_active_runs() {
        flash(model, Level::Warn, "Stopping active runs and quitting");
    }
    vec![Effect::Quit]
}

/// Draws the quit confirmation, which lists the active runs and what they have changed.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, quit: &QuitDialog) {
    let max_width = content_width(area, WIDTH);
    let mut facts = Vec::new();
    let background = model
        .background_runs
        .iter()
        .filter(|background| background.is_live())
        .map(|background| &background.run);

    for run in model.live_runs().chain(background).filter(|run| run.contact.is_none()) {
        let state = labels::run_state_badge(style, run.state);
        let text = format!("{} {}, step {}", state.glyph, state.label, labels::step_counter(run));
        facts
            .push(Fact::plain("run", format!("{}: {text}", style.names.shorten_in(&labels::run_title(run)))));
        let changed = summarize_changes(run);
        facts.push(if changed.is_empty() {
            Fact::plain("changes", "none")
        } else {
            Fact::with_tone(Attention, "changes", changed)
        });
    }
    facts.extend(model.starting.values().map(|request| Fact::plain(&request.kind.to_string(), "starting")));

    let remedies = model.watch.update.assistance.running();
    facts.extend(remedies.map(|text| Fact::plain("remedy", format!("{text}; it is undone"))));
    let text = if model.setup.demo.is_some() {
        "The simulated cluster is deleted"
    } else if model.live_runs().flat_map(|run| &run.temporary_changes).any(TemporaryChange::is_surge) {
        "Raised counts are restored; other changes remain. Resume later, or abort first"
    } else {
        "Changes remain. Resume later, or abort first to undo them"
    };
    facts.push(Fact::plain("on quit", text));

    let mut bottom = notice_lines(style, quit.notice.as_deref(), max_width);
    bottom.push(button_line(style, quit.prompt.is_armed(model.now), true, "y", "quit"));

    let pinned = Question {
        title: "Quit with work in progress?",
        facts: &facts,
        detail: Detail::Everything,
        bottom,
        scroll: 0,
    }
    .draw(style, model, buf, area)
    .pinned;
    register_buttons(style, pinned, true);
}

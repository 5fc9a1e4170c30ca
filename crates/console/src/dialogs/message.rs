//! A message that the user must dismiss.

use super::{Dialog, Reply};
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::widgets::cell::Tone;
use crate::widgets::sheet::{Sheet, content_width};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::wrap;
use pitstop_domain::{Failure, Level, LogLine, Origin};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde::{Deserialize, Serialize};

/// A message that must be dismissed, such as a denial or a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub level: Level,
    pub title: String,
    pub lines: Vec<String>,
}

pub(super) fn on_key(key: Key) -> Reply {
    let is_dismissed = matches!(key.code, Code::Esc | Code::Enter | Code::Char('q')) && !key.repeat;
    if is_dismissed { Reply::Close } else { Reply::Stay }
}

/// Shows and logs the reason an action was denied.
pub(crate) fn show_denial(model: &mut Model, failure: &Failure) {
    let mut lines = vec![failure.message.clone()];
    lines.extend(failure.causes.iter().cloned());
    lines.extend(failure.hint.iter().cloned());
    model.dialogs.push(Dialog::Message(Message { level: Level::Error, title: "Denied".to_owned(), lines }));
    model.log.push(LogLine {
        at: model.now,
        level: Level::Warn,
        origin: Origin::System,
        op: None,
        node: None,
        text: failure.to_line(),
    });
}

/// Draws a message that the user must dismiss.
pub fn draw(style: &FrameStyle, buf: &mut Buffer, area: Rect, message: &Message) {
    let max_width = content_width(area, 78);
    let (tone, glyph) = match message.level {
        Level::Info => (Tone::Accent, style.glyphs.good),
        Level::Warn => (Tone::Warn, style.glyphs.warn),
        Level::Error => (Tone::Bad, style.glyphs.bad),
    };
    let lines = message.lines.iter().flat_map(|line| wrap(line, max_width));
    let body = lines.map(|line| style.line(Tone::Text, line)).collect();
    let bottom = vec![style.line(Tone::Muted, "Esc or Enter close")];
    let title = format!("{glyph} {}", message.title);
    Sheet { title, tone, body, is_prompt: false, scroll: None, bottom, max_width }.draw(style, buf, area);
}

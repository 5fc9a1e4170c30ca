//! Draws the SSH prompts for a key's passphrase and for an unknown host key.

use super::confirm::{button_line, name_field_lines, notice_lines, register_buttons};
use super::facts;
use super::sheet::{Sheet, content_width};
use crate::dialog::host::{HostKeyDialog, MAX_MASK_LEN, PassphraseDialog};
use crate::view::style::FrameStyle;
use crate::view::theme::Tone;
use crate::{Fact, Model};
use pitstop_domain::ConfirmLevel;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

const WIDTH: u16 = 78;

/// Draws the passphrase prompt with its input masked.
pub fn draw_passphrase(style: &FrameStyle, buf: &mut Buffer, area: Rect, dialog: &PassphraseDialog) {
    let max_width = content_width(area, WIDTH);
    let facts = [
        Fact::plain("key", &*dialog.path),
        Fact::plain("cached", "in memory until you quit; the passphrase is not stored"),
    ];
    let mut bottom = notice_lines(style, dialog.notice.as_deref(), max_width);
    let dots = "*".repeat(usize::from(dialog.dots));
    let more = if dialog.dots >= MAX_MASK_LEN { style.glyphs.ellipsis } else { "" };
    let field = style.theme.field();
    bottom.push(style.line(Tone::Text, "Enter passphrase:"));
    bottom.push(Line::from(vec![
        Span::styled(format!("{dots}{more}"), style.theme.style(Tone::Strong).patch(field)),
        Span::styled(" ", style.theme.style(Tone::Call)),
        Span::styled(" ".repeat(20), field),
    ]));
    bottom.push(Line::default());
    bottom.push(if dialog.is_opening {
        style.line(Tone::Busy, "unlocking the key")
    } else {
        button_line(style, dialog.dots > 0, true, "Enter", "unlock")
    });
    let body = facts::render(style, &facts, max_width);
    let title = "SSH key passphrase required".to_owned();
    let sheet = Sheet { title, tone: Tone::Accent, body, scroll: None, is_prompt: true, bottom, max_width };
    register_buttons(style, sheet.draw(style, buf, area).pinned, false);
}

/// Draws the prompt to trust an unknown host key.
pub fn draw_trust(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, dialog: &HostKeyDialog) {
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
    let height = usize::from(area.height).saturating_sub(bottom.len() + 3);
    let body = facts::render_to_fit(style, &dialog.facts, max_width, height);
    let title = format!("Trust the host key for {}?", dialog.host.name);
    let sheet = Sheet { title, tone: Tone::Warn, body, scroll: Some(0), is_prompt: true, bottom, max_width };
    register_buttons(style, sheet.draw(style, buf, area).pinned, dialog.level == ConfirmLevel::Key);
}

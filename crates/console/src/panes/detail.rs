//! Draws the detail pane, which follows the selection and never has the focus.

use super::layout::{inset, split_bottom, split_top};
use crate::input::keymap::{Command, rejection_reason};
use crate::model::Model;
use crate::pages::state::Subject;
use crate::pages::{self, preview};
use crate::widgets::cell::Tone;
use crate::widgets::sheet::draw_frame;
use crate::widgets::source;
use crate::widgets::style::FrameStyle;
use pitstop_domain::Source;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let subject = preview::subject(model);
    let title = subject.as_ref().map_or_else(|| "Details".to_owned(), pages::title);
    draw_frame(style, buf, area, "", Tone::Faint);
    let title = style.names.fit_sentence(&title, usize::from(area.width).saturating_sub(6));
    style.draw_line(buf, inset(area, 2), style.line(Tone::Strong, format!(" {title} ")));

    let (inner, border) = split_bottom(split_top(area, 1).1, 1);
    let body = inset(inner, 2);
    let Some(subject) = subject else {
        return style.draw_line(buf, body, style.line(Tone::Muted, "nothing is selected"));
    };

    let mut rows = preview::rows(model, &subject, body.width.into());
    let height = usize::from(body.height);
    if rows.len() > height && height > 0 {
        let hidden = rows.split_off(height - 1).len();
        rows.push(vec![(Tone::Muted, format!("{} {hidden} more lines", style.glyphs.ellipsis))]);
    }
    let lines = rows.into_iter().map(|row| style.shorten_names(style.cell_line(row), body.width.into()));
    style.draw_lines(buf, body, lines);

    let origin = if matches!(subject, Subject::Member(_)) { Source::Etcd } else { Source::Api };
    if source::stale_label(model, origin).is_some() {
        super::frame::dim(style, buf, body);
    }
    if has_remedies(model, &subject) {
        style.draw_line_right(buf, inset(border, 2), style.line(Tone::Accent, " B remedies "));
    }
}

/// Returns whether the remedy key opens a PDB of `subject`.
fn has_remedies(model: &Model, subject: &Subject) -> bool {
    // The other questions read every PDB, which is too slow for each frame of a large cluster.
    if let Subject::Node(node) = subject
        && crate::status::blocks::pdbs_in_way_of(model, node).is_empty()
    {
        return false;
    }
    if rejection_reason(model, Command::Block).is_some() {
        return false;
    }

    let Some(opened) = crate::status::blocks::pdb_to_open(model) else { return false };
    match subject {
        Subject::Node(node) => crate::status::blocks::pdbs_in_way_of(model, node).contains(&opened),
        Subject::Budget(key) => {
            *key == opened && model.known.cluster.budgets().get(key).is_some_and(|row| row.allowed <= 0)
        }
        _ => false,
    }
}

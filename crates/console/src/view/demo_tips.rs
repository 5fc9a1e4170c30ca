//! Suggests what to try in the demo, in the log pane, until there is something to follow.

use crate::model::{Model, Pane};
use crate::panes::frame::{self, Title};
use crate::panes::layout::{PaneArea, inset};
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use ratatui::buffer::Buffer;
use ratatui::text::Line;

const TIPS: [(&str, &str); 3] = [
    ("Reboot a control plane", "select a control-plane node, and press R"),
    ("Watch a rolling update", "start with --scenario kured-roll, and press 6"),
    ("Resolve a blocking PDB", "start with --scenario roll-stuck, and press B"),
];

pub(super) fn apply(model: &Model) -> bool {
    model.setup.demo.is_some()
        && model.runs.is_empty()
        && model.focus != Pane::Log
        && !model.watch.update.is_recognized()
}

pub(super) fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea) {
    let title = Title { after: vec![style.span(Tone::Accent, "things to try")], ..Title::default() };
    let body = frame::draw_title(style, model, buf, area, title);
    let line = |(job, how)| {
        Line::from(vec![style.span(Tone::Strong, format!("{job:25}")), style.span(Tone::Text, how)])
    };

    if usize::from(body.height) < TIPS.len() {
        let brief = "R reboots; --scenario kured-roll shows an update, and roll-stuck a PDB";
        style.draw_line(buf, inset(body, 2), style.line(Tone::Text, brief));
    } else {
        style.draw_lines(buf, inset(body, 2), TIPS.map(line));
    }
}

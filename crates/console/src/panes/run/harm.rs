//! Renders the applications that a run in progress has broken, above its action or its prompt.

use super::steps::labeled_lines;
use crate::model::Model;
use crate::status::harm::{self, Harm};
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use pitstop_domain::RunView;
use pitstop_domain::base::text::abbreviate;
use ratatui::text::Line;

/// The most rows of the worst application's reason, and of its log line.
const MAX_REASON_ROWS: usize = 3;
const MAX_LOG_ROWS: usize = 2;
const MAX_OTHERS: usize = 2;

/// At a prompt, the planned outages are named too, because they last until the user answers.
pub(super) fn lines<'a>(style: &FrameStyle, model: &Model, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
    if run.state.is_terminal() || !run.kind.rules().drains {
        return Vec::new();
    }
    let mut all = harm::current(model);
    all.retain(|harm| harm.outage.node.as_ref().is_none_or(|node| run.nodes.contains(node)));
    let (alarms, calm): (Vec<Harm<'_>>, Vec<Harm<'_>>) =
        all.iter().copied().partition(|harm| harm.is_alarm());

    let mut lines = Vec::new();
    for (index, harm) in alarms.iter().take(1 + MAX_OTHERS).enumerate() {
        let (tone, glyph) = if harm.outage.is_down() {
            (Tone::Bad, style.glyphs.bad)
        } else {
            (Tone::Warn, style.glyphs.warn)
        };
        let (reason_rows, log_rows) = if index == 0 { (MAX_REASON_ROWS, MAX_LOG_ROWS) } else { (1, 0) };
        let text = style.fit_rows(&harm.describe(&all), max_width.saturating_sub(2), reason_rows);
        lines.extend(labeled_lines(style, tone, &format!("{glyph} "), &text, max_width));

        if let Some(line) = harm.last_line(model) {
            lines.extend(
                labeled_lines(style, Tone::Strong, "  log: ", line, max_width).into_iter().take(log_rows),
            );
        }
    }
    if alarms.len() > 1 + MAX_OTHERS {
        lines.push(
            style.line(Tone::Muted, format!("  and {} more; ! lists them", alarms.len() - 1 - MAX_OTHERS)),
        );
    }

    let planned = calm.iter().filter(|harm| harm.outage.is_down() && harm.outage.node.is_some());
    let names: Vec<String> = planned.map(|harm| harm.outage.app.path()).collect();
    if model.step_prompt().is_some() && !names.is_empty() {
        let text = format!("{} Down now: {}", style.glyphs.warn, abbreviate(names, 3));
        lines.push(style.line(Tone::Warn, style.names.fit_sentence(&text, max_width)));
    }
    lines
}

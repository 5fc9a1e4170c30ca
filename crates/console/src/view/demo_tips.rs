//! Suggests what to try in the demo, in the log pane, while there is nothing to follow.

use crate::model::demo::DemoJob;
use crate::model::{Model, Pane};
use crate::panes::frame::{self, Title};
use crate::panes::layout::{PaneArea, inset};
use crate::status::alarm::top_problem;
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::wrap;
use ratatui::buffer::Buffer;
use ratatui::text::Line;

struct Tip {
    key: char,
    job: &'static str,
    detail: &'static str,
}

pub(super) fn apply(model: &Model) -> bool {
    let has_run = model.has_active_runs() || model.open_run().is_some_and(|run| !model.is_quiet(run));
    let has_update = model.watch.update.is_recognized() && model.watch.update.is_rolling();
    model.setup.demo.is_some()
        && !has_run
        && !has_update
        && !matches!(model.focus, Pane::Log | Pane::WatchedUpdate)
}

/// Offers only what works in the scenario as it is now.
fn tips(model: &Model) -> Vec<Tip> {
    if top_problem(model).is_some() {
        return vec![Tip {
            key: '!',
            job: "Find the cause",
            detail: "the arrows select a problem, and Enter opens it",
        }];
    }

    let mut tips = Vec::new();
    if !model.setup.scenario.has_update || model.watch.update.is_recognized() {
        let detail = if model.focus == Pane::Nodes {
            "the selected one, step by step"
        } else {
            "press 1 first, and select it"
        };
        tips.push(Tip { key: 'R', job: "Reboot a node", detail });
    }

    let update = if model.setup.scenario.has_update {
        "starts the scenario's update now"
    } else {
        "kured reboots the workers; a PDB blocks it"
    };
    let staged = [
        (DemoJob::Update, "Watch a rolling update", update),
        (DemoJob::BlockedDrain, "Resolve a blocking PDB", "drains a node that has such a pod"),
    ];
    for (demo, job, detail) in staged {
        if demo.obstacle(model).is_none() {
            tips.push(Tip { key: demo.key(), job, detail });
        }
    }
    tips
}

pub(super) fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea) {
    let title =
        Title { after: vec![style.span(Tone::Accent, "keys to try in this demo")], ..Title::default() };
    let body = inset(frame::draw_title(style, model, buf, area, title), 2);
    let tips = tips(model);
    let key = |tip: &Tip| style.span(Tone::Accent, format!("{} ", tip.key));

    if usize::from(body.height) < tips.len() {
        let brief = tips.iter().flat_map(|tip| [key(tip), style.span(Tone::Text, format!("{}   ", tip.job))]);
        return style.draw_line(buf, body, brief.collect());
    }

    let line = |tip: &Tip| {
        Line::from(vec![
            key(tip),
            style.span(Tone::Strong, format!("{:24}", tip.job)),
            style.span(Tone::Text, tip.detail),
        ])
    };
    let mut lines: Vec<Line<'_>> = tips.iter().map(line).collect();
    let description = &model.setup.scenario.description;
    if !description.is_empty() {
        let text = wrap(&format!("Scenario: {description}"), body.width.into());
        lines.extend(text.into_iter().map(|line| style.line(Tone::Muted, line)));
    }
    style.draw_lines(buf, body, lines);
}

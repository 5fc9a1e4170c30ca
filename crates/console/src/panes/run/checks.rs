//! Renders a step's safety checks as a checklist, with failures first.

use super::steps::labeled_lines;
use crate::model::Model;
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use pitstop_domain::base::offender::Offender;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Gate, GateId, StepState, StepView, Verdict};
use ratatui::text::Line;
use std::time::Duration;

const STALE_GATE_AGE: Duration = Duration::from_secs(15);

/// Returns the checks that keep the step from continuing.
pub fn blocking(view: &StepView) -> impl Iterator<Item = &Gate> {
    view.gates.iter().filter(|gate| !gate.verdict.allows_progress())
}

/// Renders the blocking checks with their evidence, on one line each unless `is_detailed`. A check that a
/// running step still waits for is not shown as an error.
pub fn blocking_lines<'a>(
    style: &FrameStyle,
    model: &Model,
    view: &StepView,
    max_width: usize,
    is_detailed: bool,
) -> Vec<Line<'a>> {
    let is_waiting = matches!(view.state, StepState::Running(_));
    let mut lines = Vec::new();
    let mut gates: Vec<&Gate> = blocking(view).collect();
    gates.sort_by_key(|gate| gate.verdict == Verdict::Unknown);

    for gate in gates {
        let (glyph, tone) = match gate.verdict {
            Verdict::Unknown => (style.glyphs.unknown, Tone::Unknown),
            _ if is_waiting => (style.glyphs.delayed, Tone::Warn),
            _ => (style.glyphs.bad, Tone::Bad),
        };

        let age = model.now.since(gate.at);
        let is_stale = is_waiting && age > STALE_GATE_AGE;
        let note = if is_stale { format!(" (checked {} ago)", format_duration(age)) } else { String::new() };
        if !is_detailed {
            // Evidence that names no object needs its check to make sense.
            let name = if gate.offenders.is_empty() { format!(" ({})", gate.name) } else { String::new() };
            let line = style.line(tone, format!("{glyph} {}{name}{note}", gate.evidence));
            if !lines.contains(&line) {
                lines.push(line);
            }
            continue;
        }

        let describe = |offender: &Offender| {
            if view.awaits_boot(gate, model.now) { offender.describe() } else { offender.line(model.now) }
        };
        let mut failures: Vec<String> = gate.offenders.iter().map(describe).collect();
        if failures.is_empty() {
            failures.push(format!("{} ({})", gate.evidence, gate.name));
        }

        // The condition of a check that has failed would read as its opposite.
        let mut label = format!("{glyph} ");
        if is_waiting {
            let text = format!("waiting until {}{note}", gate.condition);
            lines.extend(labeled_lines(style, tone, &label, &text, max_width));
            "  ".clone_into(&mut label);
        }
        for text in failures {
            lines.extend(labeled_lines(
                style,
                if is_waiting { Tone::Text } else { tone },
                &label,
                &text,
                max_width,
            ));
        }
    }
    lines
}

/// Renders the accepted, pending and passed checks, in this order, in at most `height` lines. Those that do
/// not fit are counted.
pub fn other_lines<'a>(style: &FrameStyle, view: &StepView, height: usize) -> Vec<Line<'a>> {
    let glyphs = style.glyphs;
    let item = |tone, glyph: &str, text: String| {
        Line::from(vec![style.span(tone, format!("{glyph} ")), style.span(Tone::Muted, text)])
    };
    let accepted = view.gates.iter().filter_map(|gate| match &gate.verdict {
        Verdict::Accepted(reason) => {
            Some(style.line(Tone::Warn, format!("{} {} (accepted: {reason})", glyphs.warn, gate.evidence)))
        }
        _ => None,
    });

    let is_pending =
        |id: &&GateId| !view.state.is_done_or_skipped() && view.gates.iter().all(|gate| gate.name != **id);
    let pending = view.step.gates.iter().filter(is_pending).filter(|id| !id.description().is_empty());
    let pending = pending.map(|id| item(Tone::Muted, glyphs.pending, id.description().to_owned()));
    let mut lines: Vec<Line<'a>> = accepted.chain(pending).collect();
    let unpassed = lines.len();
    let passed = view.gates.iter().filter(|gate| gate.verdict == Verdict::Passed);
    lines.extend(passed.map(|gate| item(Tone::Good, glyphs.done, gate.condition.clone())));

    if lines.len() > height {
        let shown = height.saturating_sub(1);
        let count = pluralize(lines.len() - shown, if shown == 0 { "check" } else { "more check" });
        lines.truncate(shown);
        lines.push(if shown >= unpassed {
            item(Tone::Good, glyphs.done, format!("{count} passed"))
        } else {
            item(Tone::Muted, glyphs.pending, count)
        });
        lines.truncate(height);
    }
    lines
}

//! Draws one line per probe, worst first, with its status, a sparkline of the last minute and a summary.

use super::look::FrameStyle;
use super::text::{columns, cut, width};
use super::theme::Tone;
use crate::domain::probe::{Bar, ProbeShown, ProbeVerdict};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

const NAME: usize = 20;
/// The minimum width of the sparkline.
const LEAST_BARS: usize = 5;
/// The maximum width of the sparkline.
const MOST_BARS: usize = 40;
/// A full bar represents this multiple of the baseline's p95, or the slowest response if that is higher.
const FULL: u64 = 4;

/// Returns the number of rows to give the probes in a pane of `pane_height` rows.
pub fn rows(probes: &[ProbeShown], tall: usize) -> u16 {
    let most = match tall {
        ..8 => 0,
        8..20 => 1,
        20..32 => 2,
        _ => 4,
    };
    columns(probes.len().min(most))
}

/// Draws the probes that fit and a count of the rest.
pub fn draw(look: &FrameStyle, buf: &mut Buffer, area: Rect, probes: &[ProbeShown]) {
    let mut order: Vec<&ProbeShown> = probes.iter().collect();
    order.sort_by_key(|shown| std::cmp::Reverse(shown.reading.verdict.urgency()));
    let room = usize::from(area.width);
    let name = order.iter().map(|shown| width(&shown.reading.name)).max().unwrap_or(0).min(NAME);
    let lines = order.iter().map(|shown| line(look, shown, name, room));
    look.put_all(buf, area, lines);
    let hidden = order.len().saturating_sub(usize::from(area.height));
    if hidden > 0 && area.height > 0 {
        let last = Rect { y: area.bottom() - 1, height: 1, ..area };
        look.put_right(buf, last, look.line(Tone::Muted, format!(" +{hidden}")));
    }
}

/// Returns the glyph and tone for a probe verdict.
pub fn sign(look: &FrameStyle, verdict: ProbeVerdict) -> (&'static str, Tone) {
    match verdict {
        ProbeVerdict::AsBaseline => (look.glyphs.good, Tone::Good),
        ProbeVerdict::Measuring | ProbeVerdict::Early => (look.glyphs.pending, Tone::Muted),
        ProbeVerdict::Slower | ProbeVerdict::Failing | ProbeVerdict::Slow => (look.glyphs.warn, Tone::Warn),
        ProbeVerdict::FailedBefore => (look.glyphs.unknown, Tone::Unknown),
        ProbeVerdict::Spent => (look.glyphs.bad, Tone::Bad),
    }
}

fn line<'a>(look: &FrameStyle, shown: &ProbeShown, name: usize, room: usize) -> Line<'a> {
    let (glyph, tone) = sign(look, shown.reading.verdict);
    let label = cut(&shown.reading.name, name, look.glyphs.ellipsis).into_owned();
    let padding = " ".repeat(name.saturating_sub(width(&label)));
    let mut spans = vec![look.say(tone, glyph), look.say(Tone::Strong, format!(" {label}{padding} "))];
    // The summary has priority, and the sparkline gets the remaining width.
    let left = room.saturating_sub(name + 4 + width(&shown.reading.words));
    spans.extend(bars(look, shown, left.clamp(LEAST_BARS, MOST_BARS)));
    spans.push(
        look.say(if tone == Tone::Good { Tone::Text } else { tone }, format!(" {}", shown.reading.words)),
    );
    Line::from(spans)
}

/// Renders the most recent bars. Each shows its slowest response, or a cross if a request failed.
fn bars<'a>(look: &FrameStyle, shown: &ProbeShown, room: usize) -> Vec<Span<'a>> {
    let skip = shown.bars.len().saturating_sub(room);
    let bars = &shown.bars[skip..];
    let usual = shown.reading.baseline.as_ref().and_then(|baseline| baseline.p95_us).unwrap_or(0);
    let slowest = bars.iter().filter_map(|bar| bar.slowest_us).max().unwrap_or(0);
    let full = (usual * FULL).max(slowest).max(1);
    bars.iter().map(|bar| one(look, *bar, full)).collect()
}

fn one<'a>(look: &FrameStyle, bar: Bar, full: u64) -> Span<'a> {
    let levels = look.glyphs.spark;
    if bar.failed > 0 {
        return look.say(Tone::Bad, look.glyphs.bad);
    }
    let height = bar.slowest_us.unwrap_or(0).min(full) * (levels.len() as u64 - 1) / full;
    look.say(Tone::Accent, levels[usize::try_from(height).unwrap_or(0)])
}

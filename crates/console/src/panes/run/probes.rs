//! Draws one line per probe, worst first, with its status, a sparkline of the last minute and a summary.

use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{saturating_u16, truncate, width};
use pitstop_domain::health::probe::{Bar, ProbeVerdict, ProbeView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

const MAX_NAME_WIDTH: usize = 20;
/// The minimum width of the sparkline.
const MIN_BARS: usize = 5;
/// The maximum width of the sparkline.
const MAX_BARS: usize = 40;
/// A full bar represents this multiple of the baseline's p95, or the slowest response if that is higher.
const FULL_SCALE_FACTOR: u64 = 4;

/// Returns the number of rows to give the probes in a pane of `pane_height` rows.
pub fn height(probes: &[ProbeView], pane_height: usize) -> u16 {
    let max_rows = match pane_height {
        ..8 => 0,
        8..20 => 1,
        20..32 => 2,
        _ => 4,
    };
    saturating_u16(probes.len().min(max_rows))
}

/// Draws the probes that fit and a count of the rest.
pub fn draw(style: &FrameStyle, buf: &mut Buffer, area: Rect, probes: &[ProbeView]) {
    let mut sorted: Vec<&ProbeView> = probes.iter().collect();
    sorted.sort_by_key(|probe| std::cmp::Reverse(probe.reading.verdict.urgency()));
    let max_width = usize::from(area.width);
    let name_width =
        sorted.iter().map(|probe| width(&probe.reading.name)).max().unwrap_or(0).min(MAX_NAME_WIDTH);
    let lines = sorted.iter().map(|probe| probe_line(style, probe, name_width, max_width));
    style.draw_lines(buf, area, lines);
    let hidden = sorted.len().saturating_sub(usize::from(area.height));
    if hidden > 0 && area.height > 0 {
        let last = Rect { y: area.bottom() - 1, height: 1, ..area };
        style.draw_line_right(buf, last, style.line(Tone::Muted, format!(" +{hidden}")));
    }
}

/// Returns the glyph and tone for a probe verdict.
pub fn verdict_glyph(style: &FrameStyle, verdict: ProbeVerdict) -> (&'static str, Tone) {
    match verdict {
        ProbeVerdict::AsBaseline => (style.glyphs.good, Tone::Good),
        ProbeVerdict::Measuring | ProbeVerdict::Early => (style.glyphs.pending, Tone::Muted),
        ProbeVerdict::Slower | ProbeVerdict::Failing | ProbeVerdict::Slow => (style.glyphs.warn, Tone::Warn),
        ProbeVerdict::FailedBefore => (style.glyphs.unknown, Tone::Unknown),
        ProbeVerdict::Spent => (style.glyphs.bad, Tone::Bad),
    }
}

fn probe_line<'a>(style: &FrameStyle, probe: &ProbeView, name_width: usize, max_width: usize) -> Line<'a> {
    let (glyph, tone) = verdict_glyph(style, probe.reading.verdict);
    let label = truncate(&probe.reading.name, name_width, style.glyphs.ellipsis).into_owned();
    let padding = " ".repeat(name_width.saturating_sub(width(&label)));
    let mut spans = vec![style.span(tone, glyph), style.span(Tone::Strong, format!(" {label}{padding} "))];
    // The summary has priority, and the sparkline gets the remaining width.
    let remaining = max_width.saturating_sub(name_width + 4 + width(&probe.reading.message));
    spans.extend(sparkline(style, probe, remaining.clamp(MIN_BARS, MAX_BARS)));
    spans.push(
        style.span(if tone == Tone::Good { Tone::Text } else { tone }, format!(" {}", probe.reading.message)),
    );
    Line::from(spans)
}

/// Renders the most recent bars. Each shows its slowest response, or a cross if a request failed.
fn sparkline<'a>(style: &FrameStyle, probe: &ProbeView, max_width: usize) -> Vec<Span<'a>> {
    let skip = probe.bars.len().saturating_sub(max_width);
    let bars = &probe.bars[skip..];
    let baseline_p95 = probe.reading.baseline.as_ref().and_then(|baseline| baseline.p95_us).unwrap_or(0);
    let slowest = bars.iter().filter_map(|bar| bar.slowest_us).max().unwrap_or(0);
    let full_scale = (baseline_p95 * FULL_SCALE_FACTOR).max(slowest).max(1);
    bars.iter().map(|bar| bar_span(style, *bar, full_scale)).collect()
}

fn bar_span<'a>(style: &FrameStyle, bar: Bar, full_scale: u64) -> Span<'a> {
    let levels = style.glyphs.spark;
    if bar.failed > 0 {
        return style.span(Tone::Bad, style.glyphs.bad);
    }
    let level = bar.slowest_us.unwrap_or(0).min(full_scale) * (levels.len() as u64 - 1) / full_scale;
    style.span(Tone::Accent, levels[usize::try_from(level).unwrap_or(0)])
}

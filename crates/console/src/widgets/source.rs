//! Renders the health of each data source for the header and for the panes that depend on it.

use super::cell::Tone;
use super::style::FrameStyle;
use crate::model::Model;
use crate::status::phase::{quorum_tone, source_state};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::{Liveness, Source};
use ratatui::text::Span;

fn name(source: Source) -> &'static str {
    match source {
        Source::Api => "api",
        Source::Etcd => "etcd",
        Source::Ssh => "ssh",
    }
}

/// Renders a source's name and status glyph, such as `api ●`. Ages appear in the panes, so that the badge
/// keeps its width.
pub fn badge<'a>(style: &FrameStyle, model: &Model, source: Source) -> [Span<'a>; 2] {
    let glyphs = style.glyphs;
    let (tone, glyph) = match source_state(model, source) {
        SourceState::Absent => (Tone::Muted, glyphs.none),
        SourceState::Connecting => (Tone::Unknown, glyphs.unknown),
        // Hosts are only probed occasionally, and one that is rebooting is expected not to respond.
        SourceState::Lost(Some(_)) | SourceState::Delayed(_) if source == Source::Ssh => {
            (Tone::Muted, glyphs.delayed)
        }
        // Members can respond although the cluster has no quorum.
        SourceState::Live(_) if source == Source::Etcd => match quorum_tone(model) {
            Tone::Bad => (Tone::Bad, glyphs.bad),
            Tone::Warn => (Tone::Warn, glyphs.warn),
            Tone::Unknown => (Tone::Unknown, glyphs.unknown),
            _ => (Tone::Good, glyphs.good),
        },
        SourceState::Live(_)
            if source == Source::Api && crate::status::alarm::dead_endpoint(model).is_some() =>
        {
            (Tone::Warn, glyphs.warn)
        }
        SourceState::Live(_) => (Tone::Good, glyphs.good),
        SourceState::Delayed(_) => (Tone::Warn, glyphs.delayed),
        SourceState::Lost(_) => (Tone::Bad, glyphs.bad),
    };
    [style.span(Tone::Muted, format!("{} ", name(source))), style.span(tone, glyph)]
}

/// Returns the age of the data, such as `as of 37s ago`, if its source has stopped responding.
pub fn stale_label(model: &Model, source: Source) -> Option<String> {
    match source_state(model, source) {
        SourceState::Lost(Some(age)) => Some(format!("as of {} ago", format_duration(age))),
        SourceState::Lost(None) => match model.known.nodes_saved_at.filter(|_| source == Source::Api) {
            Some(at) => Some(format!("stale, as of {} ago", format_duration(model.now.since(at)))),
            None => Some("no response yet".to_owned()),
        },
        _ => None,
    }
}

/// Explains why a source provides no data. Returns `None` if the source is live or has not reported yet.
pub fn unavailable_message(model: &Model, source: Source) -> Option<(Tone, String)> {
    match model.known.sources.get(&source)? {
        Liveness::Absent(reason) => Some((Tone::Muted, format!("unavailable: {}", reason.as_str()))),
        Liveness::Connecting => Some((Tone::Unknown, "connecting".to_owned())),
        Liveness::Live(_) => None,
        Liveness::Failing { report, .. } => Some((Tone::Bad, report.to_line())),
    }
}

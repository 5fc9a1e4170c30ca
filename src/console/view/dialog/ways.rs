//! Draws the remedy page, which explains why a PDB blocks and lists the remedies, safest first.

use super::sheet::{Sheet, room};
use crate::console::dialog::BudgetWays;
use crate::console::dialog::resolve::key;
use crate::console::layout::rows;
use crate::console::model::Model;
use crate::console::mouse::Spot;
use crate::console::panes::block_note;
use crate::console::view::look::FrameStyle;
use crate::console::view::text::{cut, width, wrap};
use crate::console::view::theme::Tone;
use crate::domain::remedy::{Analysis, BlockClass, Offer, Waiting};
use crate::domain::time::age;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

const EVIDENCE: usize = 5;

/// Draws the remedy page, or a placeholder until the diagnosis arrives.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, shown: &BudgetWays) {
    let room = room(area, 110);
    let mut body = Vec::new();
    let (mut at_line, mut count) = (0, 0);
    match model.analyses.get(&shown.budget) {
        None => {
            let known = model.known.cluster.budgets().get(&shown.budget);
            let note = known.and_then(|row| block_note(model, row)).unwrap_or_default();
            body.extend(said(look, Tone::Text, &note, room));
            body.push(look.line(Tone::Busy, "checking its pods, their owners and the nodes"));
        }
        Some(Err(report)) => body.extend(said(look, Tone::Bad, &report.line(), room)),
        Some(Ok(analysis)) => {
            body.extend(why(look, analysis, room));
            at_line = body.len() + shown.at;
            count = analysis.offers.len();
            for (number, offer) in analysis.offers.iter().enumerate() {
                body.push(way(look, offer, number == shown.at, room));
            }
            body.extend(chosen(look, analysis.offers.get(shown.at), room));
            for note in &analysis.notes {
                body.extend(said(look, Tone::Muted, &format!("note: {note}"), room));
            }
            body.push(look.line(Tone::Muted, format!("checked {} ago", age(model.now.since(analysis.at)))));
        }
    }
    let keys = if room >= 70 {
        "1-9 or Enter choose   Tab next block   a solve all   Esc close"
    } else {
        "1-9 choose   a solve all   Esc close"
    };
    let bottom = vec![look.line(Tone::Muted, keys)];
    // Keep the selected remedy visible.
    let tall = usize::from(area.height).saturating_sub(6).max(1);
    let scroll = shown.scroll.max((at_line + 2).saturating_sub(tall));
    let title = format!("{} blocks: ways out", shown.budget);
    let sheet = Sheet { title, tone: Tone::Accent, body, asks: false, scroll: Some(scroll), bottom, room };
    let placed = sheet.draw(look, buf, area);
    for (row, line) in rows(placed.body).zip(placed.from..) {
        if let Some(at) = (line + shown.at).checked_sub(at_line).filter(|at| *at < count) {
            look.spot(row, Spot::Way(at));
        }
    }
}

fn said<'a>(look: &FrameStyle, tone: Tone, text: &str, room: usize) -> Vec<Line<'a>> {
    wrap(text, room).into_iter().map(|part| look.line(tone, part)).collect()
}

fn why<'a>(look: &FrameStyle, analysis: &Analysis, room: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    if analysis.findings.is_empty() {
        lines.extend(said(look, Tone::Good, &analysis.summary, room));
    }
    let mut left = EVIDENCE;
    for (index, finding) in analysis.findings.iter().enumerate() {
        let tone = if finding.waiting == Waiting::Never { Tone::Bad } else { Tone::Warn };
        let what = match finding.class {
            BlockClass::StructuralZero => format!(
                "The budget needs {}",
                if analysis.healthy == 1 {
                    "its only pod".to_owned()
                } else {
                    format!("all {} pods", analysis.healthy)
                }
            ),
            class => class.name().to_owned(),
        };
        let waiting = match finding.waiting {
            Waiting::Helps => "Waiting helps",
            Waiting::MayHelp => "Waiting may not help",
            Waiting::Never => "Waiting does not help",
        };
        let head = if index == 0 { format!("{what}. {waiting}") } else { what };
        lines.push(look.line(tone, cut(&head, room, look.glyphs.ellipsis).into_owned()));
        for words in finding.evidence.iter().take(left.min(2)) {
            let words = format!("   {words}");
            lines.push(look.line(Tone::Text, cut(&words, room, look.glyphs.ellipsis).into_owned()));
            left = left.saturating_sub(1);
        }
    }
    if let Some(first) = analysis.targets.first() {
        let more = match analysis.targets.len() {
            1 => String::new(),
            many => format!(" and {} more", many - 1),
        };
        let words = format!("to move: {} on {}{more}", first.pod, first.node);
        lines.push(look.line(Tone::Muted, cut(&words, room, look.glyphs.ellipsis).into_owned()));
    }
    lines
}

/// Renders one remedy with its key and effect. A remedy that cannot run is dimmed and shows why.
fn way<'a>(look: &FrameStyle, offer: &Offer, is_chosen: bool, room: usize) -> Line<'a> {
    let key = key(offer.remedy).unwrap_or(' ');
    let cursor = if is_chosen { look.glyphs.selected } else { " " };
    let size = offer.surge.map(|delta| format!(" +{delta}")).unwrap_or_default();
    let name = format!("{}{size}", offer.remedy);
    let (tone, words) = match (offer.remedy.is_carried_out(), offer.missing()) {
        (false, _) => (Tone::Muted, format!("by hand: {}", offer.title)),
        (true, Some(missing)) => (Tone::Muted, format!("not now: {}", missing.lack())),
        (true, None) if offer.downtime => (Tone::Bad, offer.effect.clone()),
        (true, None) => (Tone::Text, offer.effect.clone()),
    };
    let head = format!("{cursor} {key} {name:<17}");
    let rest = room.saturating_sub(width(&head) + 1);
    let head_tone = if is_chosen { Tone::Strong } else { tone };
    Line::from(vec![
        look.say(head_tone, head),
        Span::raw(" "),
        look.say(tone, cut(&words, rest, look.glyphs.ellipsis).into_owned()),
    ])
}

fn chosen<'a>(look: &FrameStyle, offer: Option<&Offer>, room: usize) -> Vec<Line<'a>> {
    let Some(offer) = offer else { return Vec::new() };
    let mut lines = vec![Line::default()];
    lines.extend(said(look, if offer.downtime { Tone::Bad } else { Tone::Text }, &offer.effect, room));
    if let Some(missing) = offer.missing() {
        lines.extend(said(look, Tone::Warn, &format!("Unavailable: {}", missing.lack()), room));
    }
    if offer.restores != "nothing" {
        lines.extend(said(look, Tone::Muted, &format!("Afterwards {}", offer.restores), room));
    }
    let unknown = offer.conditions.iter().filter(|one| one.met == crate::domain::remedy::Met::Unknown);
    for condition in unknown {
        let words = format!("Unsure whether {} ({})", condition.what, condition.why);
        lines.extend(said(look, Tone::Warn, &words, room));
    }
    lines
}

//! Draws the remedy page, which explains why a PDB blocks and lists the remedies, safest first.

use super::RemedyMenu;
use crate::dialogs::confirm::resolve::{risk, shortcut_key};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::block_reason;
use crate::panes::layout::rows;
use crate::status::blocks;
use crate::widgets::cell::Tone;
use crate::widgets::fact::FactTone;
use crate::widgets::sheet::{Sheet, content_width};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{truncate, width};
use pitstop_domain::base::time::format_age;
use pitstop_domain::cluster::owner_status::OwnerHealth;
use pitstop_domain::remedy::{BlockClass, NodeChoice, Offer};
use pitstop_domain::{Analysis, FailureKind, Waiting};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

/// The columns before the text of a menu entry.
const MENU_INDENT: usize = 23;
const MAX_EVIDENCE_LINES: usize = 5;

/// Draws the remedy page, or a placeholder until the diagnosis arrives.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, page: &RemedyMenu) {
    let max_width = content_width(area, 110);
    let mut body = Vec::new();
    let mut selected_line = 0;
    let mut count = 0;
    match model.analyses.get(&page.budget) {
        None => {
            let known = model.known.cluster.budgets().get(&page.budget);
            let note = known.and_then(|row| block_reason(model, row)).unwrap_or_default();
            body.extend(wrapped_lines(style, Tone::Text, &note, max_width));
            body.push(style.line(Tone::Busy, "checking pods, owners and nodes"));
        }
        // An operator can release a pod by deleting its PDB.
        Some(Err(report))
            if report.kind == FailureKind::NotFound
                && !model.known.cluster.budgets().contains_key(&page.budget) =>
        {
            body.push(style.line(Tone::Good, "This PDB no longer exists, so it blocks nothing"));
        }
        Some(Err(report)) => body.extend(wrapped_lines(style, Tone::Bad, &report.to_line(), max_width)),
        Some(Ok(analysis)) => {
            body.extend(diagnosis_lines(style, analysis, max_width));
            if let Some(recommended) = analysis.recommendation() {
                let text = format!("Recommended: {} ({})", recommended.action, recommended.reason);
                body.extend(wrapped_lines(style, Tone::Accent, &text, max_width));
                let offer = analysis.offer(recommended.remedy);
                let manual = recommended.commands.iter().filter(|_| !recommended.remedy.is_automated());
                for command in manual.chain(offer.and_then(|offer| offer.suspend_command.as_ref())) {
                    body.extend(wrapped_lines(style, Tone::Text, &format!("$ {command}"), max_width));
                }
            }
            selected_line = body.len() + page.at;

            let lines = remedy_lines(style, analysis, page.at, max_width);
            count = lines.len();
            body.extend(lines);
            body.extend(remedy_details(style, analysis.offers.get(page.at), max_width));
            for note in &analysis.notes {
                body.extend(wrapped_lines(style, Tone::Muted, &format!("note: {note}"), max_width));
            }

            body.push(
                style.line(Tone::Muted, format!("checked {} ago", format_age(model.now.since(analysis.at)))),
            );
        }
    }

    let keys = if count == 0 && model.analyses.contains_key(&page.budget) {
        "Tab next PDB   Esc close"
    } else if max_width >= 70 {
        "0-9 or Enter select   Tab next PDB   a resolve all   Esc close"
    } else {
        "0-9 select   a resolve all   Esc close"
    };

    let cause = crate::status::cause::unhealthy_pod(model, &page.budget).map(|pod| {
        let text = format!("l logs   d describe and Events   of {}", pod.key.name);
        style.line(Tone::Accent, style.names.fit_sentence(&text, max_width))
    });
    let bottom: Vec<Line<'_>> = cause.into_iter().chain([style.line(Tone::Muted, keys)]).collect();
    // Keep the selected remedy visible.
    let height = usize::from(area.height).saturating_sub(5 + bottom.len()).max(1);
    let scroll = page.scroll.max((selected_line + 2).saturating_sub(height));

    let title = title(model, page);
    let sheet =
        Sheet { title, tone: Tone::Accent, body, is_prompt: false, scroll: Some(scroll), bottom, max_width };
    let layout = sheet.draw(style, buf, area);
    for (row, line) in rows(layout.body).zip(layout.first_line..) {
        if let Some(at) = (line + page.at).checked_sub(selected_line).filter(|at| *at < count) {
            style.add_click_target(row, MouseTarget::Remedy(at));
        }
    }
}

/// Returns the title, with the PDB's position if there are several to resolve.
fn title(model: &Model, page: &RemedyMenu) -> String {
    let all = page.budgets(model);
    let position = match all.iter().position(|budget| *budget == page.budget) {
        Some(index) if all.len() > 1 => format!(" ({} of {})", index + 1, all.len()),
        _ => String::new(),
    };

    let analysis = model.analysis(&page.budget);
    if let Some(node) = &page.node
        && page.is_forecast
        && analysis.is_none_or(|analysis| analysis.is_blocked)
    {
        return format!("PDB {} would block a drain of {node}{position}", page.budget);
    }
    if let Some(analysis) = analysis {
        match (&page.node, analysis.node()) {
            // A forecast also counts the disruptions that the node's other pods use up.
            (Some(node), _) if !analysis.is_blocked && page.is_forecast => {
                return format!("PDB {} allows the first eviction from {node}{position}", page.budget);
            }
            (Some(node), _) if !analysis.is_blocked => {
                return format!("PDB {} no longer blocks {node}", page.budget);
            }
            _ if !analysis.is_blocked => return format!("PDB {} blocks no drain", page.budget),
            (_, Some(node)) if analysis.node_choice == NodeChoice::Preview => {
                return format!("PDB {} would block a drain of {node}", page.budget);
            }
            _ => {}
        }
    }

    let is_ahead = !blocks::nodes_ahead_of(model, &page.budget).is_empty()
        && !blocks::blocking_pdbs(model).contains(&page.budget);
    let state = if is_ahead { "The update will be blocked" } else { "Eviction blocked" };
    format!("{state} by PDB {}{position}", page.budget)
}

fn wrapped_lines<'a>(style: &FrameStyle, tone: Tone, text: &str, max_width: usize) -> Vec<Line<'a>> {
    style.wrap_sentence(text, max_width).into_iter().map(|part| style.line(tone, part)).collect()
}

fn diagnosis_lines<'a>(style: &FrameStyle, analysis: &Analysis, max_width: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    if let Some(owner) = &analysis.owner {
        let tone = match owner.health {
            OwnerHealth::Healthy => Tone::Good,
            OwnerHealth::Unhealthy => Tone::Bad,
            OwnerHealth::Unknown | OwnerHealth::Gone => Tone::Warn,
        };
        lines.extend(wrapped_lines(style, tone, &owner.to_string(), max_width));
    }
    if analysis.findings.is_empty() {
        lines.extend(wrapped_lines(style, Tone::Good, &analysis.summary, max_width));
    }

    let mut evidence_left = MAX_EVIDENCE_LINES.saturating_sub(lines.len()).max(1);
    let reason = analysis.recommendation().map(|it| it.reason).unwrap_or_default();
    for (index, finding) in analysis.findings.iter().enumerate() {
        // The owner's status has already introduced the operator.
        if index > 0 && finding.class == BlockClass::OperatorOwned && analysis.owner.is_some() {
            continue;
        }

        let tone = if finding.waiting == Waiting::Never { Tone::Bad } else { Tone::Warn };
        let cause = match finding.class {
            BlockClass::StructuralZero => "The PDB requires all its pods".to_owned(),
            class => class.description().to_owned(),
        };

        let waiting = match finding.waiting {
            Waiting::Helps => "Waiting will help",
            Waiting::MayHelp => "Waiting may not help",
            Waiting::Never => "Waiting will not help",
        };
        let head = if index == 0 { format!("{cause}. {waiting}") } else { cause };
        lines.push(style.line(tone, truncate(&head, max_width, style.glyphs.ellipsis).into_owned()));

        for text in finding.evidence.iter().take(2).filter(|text| !reason.contains(*text)) {
            // The cause is often at the end of a long message, such as the scheduler's.
            let parts = style.wrap_sentence(text, max_width.saturating_sub(3).max(1));
            if evidence_left == 0 {
                break;
            }
            evidence_left = evidence_left.saturating_sub(parts.len());
            lines.extend(parts.iter().map(|part| style.line(Tone::Text, format!("   {part}"))));
        }
    }

    if let Some(first) = analysis.targets.first() {
        let more = match analysis.targets.len() {
            1 => String::new(),
            total => format!(" and {} more", total - 1),
        };
        let text = format!("to evict: {} on {}{more}", first.pod, first.node);
        lines.push(style.line(Tone::Muted, style.names.fit_sentence(&text, max_width)));
    }
    lines
}

/// Renders the remedies. The unavailable ones at the end share a line until the selection reaches them.
fn remedy_lines<'a>(
    style: &FrameStyle,
    analysis: &Analysis,
    selected: usize,
    max_width: usize,
) -> Vec<Line<'a>> {
    let offers = &analysis.offers;
    let available = offers.iter().rposition(|offer| offer.first_unmet().is_none()).map_or(0, |last| last + 1);
    let (listed, folded) = offers.split_at(if selected < available { available } else { offers.len() });
    let mut lines: Vec<_> = listed
        .iter()
        .enumerate()
        .map(|(index, offer)| remedy_line(style, analysis, offer, index == selected, max_width))
        .collect();
    if !folded.is_empty() {
        let names = pitstop_domain::base::text::join(folded.iter().map(|offer| offer.remedy), ", ");
        lines.push(menu_line(style, (' ', "unavailable"), None, &names, false, max_width));
    }
    lines
}

/// Renders one remedy with its key and effect. A remedy that cannot run is dimmed and shows why.
fn remedy_line<'a>(
    style: &FrameStyle,
    analysis: &Analysis,
    offer: &Offer,
    is_selected: bool,
    max_width: usize,
) -> Line<'a> {
    let key = shortcut_key(offer.remedy).unwrap_or(' ');
    let size = offer.surge.map(|delta| format!(" +{delta}")).unwrap_or_default();
    let (risk, text) = match (offer.remedy.is_automated(), offer.first_unmet()) {
        (_, Some(missing)) => (None, format!("unavailable: {}", missing.unmet_reason())),
        (false, None) => (None, format!("manual: {}", offer.title)),
        // A color would make these the most prominent rows.
        (true, None) if analysis.advises_against(offer) && !is_selected => {
            (None, format!("not advised: {}", offer.effect))
        }
        (true, None) => (Some(risk(offer)), offer.effect.clone()),
    };
    menu_line(style, (key, &format!("{}{size}", offer.remedy)), risk, &text, is_selected, max_width)
}

/// Renders a menu entry with a glyph and color for its risk. An entry that cannot run has no risk and is
/// dimmed.
pub(crate) fn menu_line<'a>(
    style: &FrameStyle,
    (key, name): (char, &str),
    risk: Option<FactTone>,
    text: &str,
    is_selected: bool,
    max_width: usize,
) -> Line<'a> {
    let glyphs = style.glyphs;
    let (glyph, tone, text_tone) = match risk {
        None => (" ", Tone::Muted, Tone::Muted),
        Some(FactTone::Bad) => (glyphs.bad, Tone::Bad, Tone::Bad),
        Some(FactTone::Attention) => (glyphs.warn, Tone::Warn, Tone::Warn),
        Some(_) => (glyphs.good, Tone::Good, Tone::Text),
    };

    let cursor = format!("{} {key} ", if is_selected { glyphs.selected } else { " " });
    let head = format!("{glyph} {name:<17}");
    let rest = max_width.saturating_sub(width(&cursor) + width(&head));
    Line::from(vec![
        style.span(if is_selected { Tone::Strong } else { Tone::Muted }, cursor),
        style.span(tone, head),
        style.span(text_tone, style.names.fit_sentence(text, rest)),
    ])
}

fn remedy_details<'a>(style: &FrameStyle, offer: Option<&Offer>, max_width: usize) -> Vec<Line<'a>> {
    let Some(offer) = offer else { return Vec::new() };
    let mut lines = vec![Line::default()];
    if !offer.is_runnable() || MENU_INDENT + width(&offer.effect) > max_width {
        let tone = if offer.downtime { Tone::Bad } else { Tone::Text };
        lines.extend(wrapped_lines(style, tone, &offer.effect, max_width));
    }

    if let Some(missing) = offer.first_unmet() {
        lines.extend(wrapped_lines(
            style,
            Tone::Warn,
            &format!("Unavailable: {}", missing.unmet_reason()),
            max_width,
        ));
    }

    for risk in &offer.needs.risks {
        lines.extend(wrapped_lines(
            style,
            Tone::Bad,
            &format!("Needs a reason: {}", risk.evidence),
            max_width,
        ));
    }

    if let Some(undo) = offer.undo() {
        lines.extend(wrapped_lines(style, Tone::Muted, &format!("Afterwards, {undo}"), max_width));
    }

    let unknown = offer.conditions.iter().filter(|one| one.met == pitstop_domain::remedy::Met::Unknown);
    for condition in unknown {
        let text = format!("Warning: {}", condition.describe_doubt());
        lines.extend(wrapped_lines(style, Tone::Warn, &text, max_width));
    }
    lines
}

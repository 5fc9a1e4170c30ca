//! Draws the remedy page, which explains why a PDB blocks, above the menu of remedies.

use super::menu::Menu;
use super::{DIAGNOSIS_INTERVAL, RemedyMenu, node_to_drain_first, unresolved_budgets};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::block_reason;
use crate::panes::layout::rows;
use crate::status::blocks;
use crate::widgets::cell::Tone;
use crate::widgets::sheet::{Sheet, content_width};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::truncate;
use pitstop_domain::base::time::format_age;
use pitstop_domain::cluster::owner_status::OwnerHealth;
use pitstop_domain::remedy::{BlockClass, NodeChoice};
use pitstop_domain::{Analysis, FailureKind, Waiting};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

const MAX_EVIDENCE_LINES: usize = 5;

/// Draws the remedy page, or a placeholder until the diagnosis arrives.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, page: &RemedyMenu) {
    let max_width = content_width(area, 110);
    let mut body = Vec::new();
    // The line of the body that each listed remedy is on, and its index.
    let mut remedy_rows: Vec<(usize, usize)> = Vec::new();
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
            body.push(Line::default());

            let menu = Menu::new(style, analysis, page.at, max_width);
            remedy_rows = menu.rows.iter().map(|(line, offer)| (body.len() + line, *offer)).collect();
            body.extend(menu.lines);
            for note in &analysis.notes {
                body.extend(wrapped_lines(style, Tone::Muted, &format!("note: {note}"), max_width));
            }

            let age = model.now.since(analysis.at);
            if age > 2 * DIAGNOSIS_INTERVAL {
                body.push(style.line(Tone::Unknown, format!("checked {} ago", format_age(age))));
            }
        }
    }

    let selected_line = remedy_rows.iter().find(|(_, offer)| *offer == page.at).map_or(0, |(line, _)| *line);
    let keys = key_hints(model, page, max_width);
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
        let Some((_, offer)) = remedy_rows.iter().find(|(other, _)| *other == line) else { continue };
        style.add_click_target(row, MouseTarget::Remedy(*offer));
        if *offer == page.at {
            style.highlight_row(buf, row);
        }
    }
}

/// Lists the keys that have an effect now.
fn key_hints(model: &Model, page: &RemedyMenu, max_width: usize) -> String {
    let analysis = model.analysis(&page.budget).filter(|analysis| !analysis.offers.is_empty());
    let undrained = analysis.and_then(|analysis| node_to_drain_first(model, analysis));
    let mut keys = Vec::new();
    if undrained.is_some() {
        keys.push("D drain first");
    } else if analysis.is_some() {
        keys.push("Enter select");
    }

    if page.budgets(model).iter().any(|other| *other != page.budget) {
        keys.push(if max_width >= 70 { "Tab next PDB" } else { "Tab next" });
    }
    if !page.is_forecast && unresolved_budgets(model).len() > 1 {
        keys.push("a resolve all");
    }
    keys.push("Esc close");
    keys.join("   ")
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

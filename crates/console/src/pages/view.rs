//! Draws a page.

use super::problem_list::{self, ProblemRows};
use super::state::{Page, Subject};
use super::{Search, history};
use crate::input::keymap::{Code, Key};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::model::list::visible_range;
use crate::pages;
use crate::panes::layout::{self, first_row, inset, split_bottom};
use crate::panes::listing::NO_MATCH;
use crate::widgets::cell::{Cell, Tone};
use crate::widgets::field;
use crate::widgets::sheet::draw_frame;
use crate::widgets::style::FrameStyle;
use crate::widgets::table::{self, TableRow};
use crate::widgets::text::{saturating_u16, width};
use pitstop_domain::base::time::format_age;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::ops::Range;

/// Draws a page from the current state of the model.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, dialog: &Page) {
    let subject = &dialog.subject;
    let text_width = pages::text_width(subject, area.width);
    // Listing the problems assesses the whole cluster, so a frame does it once.
    let problems = (*subject == Subject::Problems).then(|| ProblemRows::new(model, text_width));
    let rows = match &problems {
        Some(list) => list.rows.rows.as_slice().into(),
        None => pages::rows(model, subject, text_width),
    };

    let width = pages::frame_width(subject, area.width);
    // The list of problems must not move when its selection does.
    let needed = if subject.request().is_some() || *subject == Subject::Problems {
        u16::MAX
    } else {
        saturating_u16(rows.len() + 4)
    };
    let height = needed.min(area.height);
    let rect =
        Rect::new(area.x + (area.width - width) / 2, area.y + (area.height - height) / 2, width, height);
    style.add_click_target(rect, MouseTarget::Dialog);
    draw_frame(style, buf, rect, &pages::title(subject), Tone::Accent);
    let (inner, edge) = split_bottom(inset(first_row(rect).1, 2), 1);
    let (body, hints) = split_bottom(inner, 1);
    style.draw_line(buf, hints, hint_line(style, model, subject, problems.as_ref()));
    style.add_click_target(hints, MouseTarget::Key(Key::new(Code::Esc)));

    let (visible, total) = if *subject == Subject::Runs && !model.known.history.runs.is_empty() {
        draw_runs(style, model, buf, body)
    } else if let Some(list) = problems.as_ref().filter(|_| model.page.search.text.is_empty()) {
        (draw_problems(style, model, buf, body, list), rows.len())
    } else {
        (draw_text(style, buf, body, &rows, dialog.scroll, &model.page.search), rows.len())
    };
    let mut status = Vec::new();
    if let Some((Ok(_), at)) = model.page.fetch_for(subject).and_then(|fetch| fetch.result.as_ref()) {
        status.push(format!("loaded {} ago", format_age(model.now.since(*at))));
    }
    if visible.len() < total {
        status.push(format!("{}-{} of {total}", visible.start + 1, visible.end));
    }
    if !status.is_empty() {
        style.draw_line_right(buf, edge, style.line(Tone::Muted, format!(" {} ", status.join(", "))));
    }
}

/// Draws the rows that fit and returns their range.
fn draw_text(
    style: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    rows: &[Cell],
    scroll: usize,
    search: &Search,
) -> Range<usize> {
    let first = scroll.min(rows.len().saturating_sub(area.height.into()));
    let visible = first..rows.len().min(first + usize::from(area.height));
    for (rect, index) in layout::rows(area).zip(visible.clone()) {
        style.draw_line(buf, rect, style.cell_line(rows[index].clone()));
        if search.matches.get(search.current) == Some(&index) {
            style.highlight_row(buf, rect);
        }
        if !search.text.is_empty() {
            let text = pages::row_text(&rows[index]).to_ascii_lowercase();
            for (start, found) in text.match_indices(&search.text.to_ascii_lowercase()) {
                let x = rect.x.saturating_add(saturating_u16(width(&text[..start])));
                let found = Rect::new(x, rect.y, saturating_u16(width(found)), 1);
                buf.set_style(found.intersection(rect), style.theme.style(Tone::Call));
            }
        }
    }
    visible
}

/// Draws the list of problems with its selection in view, and returns the range of the visible rows.
fn draw_problems(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    list: &ProblemRows,
) -> Range<usize> {
    let visible =
        draw_text(style, buf, area, &list.rows.rows, list.scroll(area.height.into()), &model.page.search);
    for (rect, row) in layout::rows(area).zip(visible.clone()) {
        let Some(index) = list.items.iter().position(|rows| rows.contains(&row)) else { continue };
        style.add_click_target(rect, MouseTarget::Item(index));
        if index == list.selected && row == list.items[index].start {
            style.highlight_row(buf, rect);
        }
    }
    visible
}

/// Draws the run history. Returns the range of the visible runs and the number of runs.
fn draw_runs(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) -> (Range<usize>, usize) {
    let (runs, selected) = history::visible(model);
    if runs.is_empty() {
        style.draw_line(buf, area, style.line(Tone::Muted, NO_MATCH));
        return (0..0, 0);
    }

    let blockers = &model.known.history.blockers;
    let (area, bottom) = layout::split_bottom(area, (!blockers.is_empty()).into());
    let ranking = pitstop_domain::base::text::join(blockers.iter().map(|total| total.describe()), ", ");
    style.draw_line(buf, bottom, style.line(Tone::Warn, format!("Most blocking PDBs: {ranking}")));

    let visible = visible_range(Some(selected), runs.len(), area.height.saturating_sub(1).into());
    let to_row = |index: usize| TableRow {
        cells: history::COLUMNS
            .iter()
            .map(|column| style.cell_line((column.cell)(model, runs[index])))
            .collect(),
        selected: index == selected,
        marked: false,
    };

    let headers: Vec<_> = history::COLUMNS.iter().map(|column| (column.title, column.width)).collect();
    table::draw(style, buf, area, &headers, &visible.clone().map(to_row).collect::<Vec<_>>(), true, None);
    for (rect, index) in layout::rows(area).skip(1).zip(visible.clone()) {
        style.add_click_target(rect, MouseTarget::Item(index));
    }
    (visible, runs.len())
}

/// Returns the search being typed, or the keys of the page.
fn hint_line<'a>(
    style: &FrameStyle,
    model: &Model,
    subject: &Subject,
    problems: Option<&ProblemRows>,
) -> Line<'a> {
    let search = &model.page.search;
    let mut spans = Vec::new();
    let is_searching = search.is_typing || !search.text.is_empty();
    if is_searching {
        spans.push(style.span(Tone::Accent, "/"));
        if search.is_typing {
            spans.extend(field::spans(
                style,
                &search.text,
                style.theme.style(Tone::Accent),
                model.size.0.into(),
            ));
        } else {
            spans.push(style.span(Tone::Accent, format!("{} ", search.text)));
        }
        spans.push(match search.matches.len() {
            _ if search.text.is_empty() || *subject == Subject::Runs => Span::raw(" "),
            0 => style.span(Tone::Warn, " no match  "),
            count => style.span(Tone::Text, format!(" {} of {count}  ", search.current + 1)),
        });
    }

    let keys = match subject {
        _ if search.is_typing => "Enter apply, Esc clear",
        Subject::Runs if is_searching => "Enter report, Esc clear",
        _ if is_searching => "n next, N previous, Esc clear",
        Subject::Pod(_) => "y YAML, l logs, B PDB, / search, c copy, Esc close",
        Subject::Node(_) | Subject::Budget(_) => "y YAML, j/k scroll, / search, c copy, Esc close",
        Subject::Yaml(_) => "d describe, j/k scroll, / search, r reload, c copy, Esc close",
        Subject::Runs => "Enter report, / filter, r reload, c copy ID, Esc close",
        Subject::Report(_) => "e copy summary, c copy all, j/k scroll, / search, r reload, Esc close",
        Subject::Preflight => "j/k scroll, Space next page, Tab options, / search, c copy, Esc back",
        Subject::Problems => &match problems.and_then(|list| list.targets.as_ref()) {
            Some(targets) => {
                format!("j/k select, Enter evidence, {}Esc close", problem_list::keys(model, targets))
            }
            None => "Esc close".to_owned(),
        },
        Subject::Evidence(open) => {
            &format!("j/k scroll, {}c copy, Esc back", problem_list::keys(model, &open.targets))
        }
        Subject::Startup(_) => "v log, x shell, d describe, r reload, c copy, Esc close",
        Subject::HostLog(..) => "G end, / search, r reload, x shell, c copy, Esc close",
        Subject::Checks { hosts: false } => "r rerun, h check SSH, j/k scroll, / search, c copy, Esc close",
        Subject::Checks { hosts: true } => "r rerun, h skip SSH, j/k scroll, / search, c copy, Esc close",
        _ => "j/k scroll, / search, c copy, Esc close",
    };

    for (key, label) in keys.split(", ").filter_map(|hint| hint.split_once(' ')) {
        spans.extend([
            style.span(Tone::Accent, key.to_owned()),
            style.span(Tone::Muted, format!(" {label}  ")),
        ]);
    }
    Line::from(spans)
}

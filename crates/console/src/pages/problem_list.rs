//! Lays out the list of problems around its selection.

use super::problems::{explain, headline};
use super::rows::{Rows, body_height};
use crate::model::Model;
use crate::status::alarm::not_covered;
use crate::status::problem_list::{self, ListedProblem};
use crate::status::targets::Targets;
use crate::widgets::cell::Tone;
use pitstop_domain::health::assessment::ProblemKind;
use std::ops::Range;

const MAX_DETAILS: usize = 3;
/// The cursor and the space after it.
const CURSOR_WIDTH: usize = 2;

pub(super) struct ProblemRows {
    pub rows: Rows,
    /// The rows of each problem.
    pub items: Vec<Range<usize>>,
    pub selected: usize,
    /// Those of the selected problem.
    pub targets: Option<Targets>,
}

impl ProblemRows {
    /// Explains all problems if they fit on the screen, and otherwise only the selected one.
    pub fn new(model: &Model, width: usize) -> Self {
        let list = problem_list::all(model);
        let whole = Self::lay_out(model, &list, width, true);
        if whole.rows.rows.len() <= body_height(model.size.1) {
            whole
        } else {
            Self::lay_out(model, &list, width, false)
        }
    }

    fn lay_out(model: &Model, list: &[ListedProblem], width: usize, explains_all: bool) -> Self {
        let selected = problem_list::selected_index(model, list);
        let mut out = Rows { width: width.saturating_sub(CURSOR_WIDTH), rows: Vec::new() };
        let mut items = Vec::new();

        for (index, entry) in list.iter().enumerate() {
            let first = out.rows.len();
            headline(&mut out, model, &entry.problem);
            // Only the first problem is an alarm. The others keep their glyph.
            for (tone, _) in out.rows[first..].iter_mut().flatten() {
                if index > 0 && matches!(tone, Tone::Bad | Tone::Warn) {
                    *tone = Tone::Text;
                }
            }
            if explains_all || index == selected {
                let limit = if entry.problem.kind == ProblemKind::Update { usize::MAX } else { MAX_DETAILS };
                explain(&mut out, model, entry, limit);
            }

            for (offset, row) in out.rows[first..].iter_mut().enumerate() {
                let cursor = if index == selected && offset == 0 { model.glyphs().selected } else { "" };
                row.insert(0, (Tone::Accent, format!("{cursor:CURSOR_WIDTH$}")));
            }
            items.push(first..out.rows.len());
        }

        if list.is_empty() {
            out.line(Tone::Good, "No problems found");
        }
        out.gap();
        out.line(Tone::Muted, &not_covered(model));
        Self { rows: out, items, selected, targets: list.get(selected).map(|entry| entry.targets.clone()) }
    }

    /// Returns the first visible row, such that as much of the selected problem as fits is on the screen.
    pub fn scroll(&self, height: usize) -> usize {
        self.items.get(self.selected).map_or(0, |rows| (rows.end + 1).saturating_sub(height).min(rows.start))
    }
}

/// Lists the keys that have something to act on, each followed by a comma.
pub(super) fn keys(model: &Model, targets: &Targets) -> String {
    let has_remedies = targets.budget_to_resolve(model).is_some() || targets.dead_node(model).is_some();
    let keys = [
        ("v log, ", targets.has_log()),
        ("x shell, ", targets.node.is_some() && model.setup.demo.is_none()),
        ("d describe, ", !targets.objects().is_empty()),
        ("B remedies, ", has_remedies),
    ];
    keys.into_iter().filter(|(_, applies)| *applies).map(|(key, _)| key).collect()
}

//! Computes the screen layout from the terminal size, the open run and the focus.
//!
//! Panes keep their relative positions at every size. From 120x30 there are four: nodes at the top, etcd and PDBs side
//! by side, and the log at the bottom. An open run takes the left two thirds, and the other panes stack to its right.
//! From 80x24 the layout is the same but narrower. Below that, one pane is shown with tabs, and below 60x15 only a
//! message. The rolling update pane fills the screen while it has the focus.
//!
//! Panes are separated by a blank line. Below the header, up to two banner lines report problems and pending input,
//! followed by a status line that is often empty.
//!
//! Layout is part of the core because key handling depends on it: nothing can be confirmed unless it is drawn, and
//! paging moves by the visible rows.

use crate::{Model, Pane};
use ratatui::layout::Rect;

/// The smallest terminal size, in columns and rows, at which the console is drawn.
pub const MIN_SIZE: (u16, u16) = (60, 15);
/// The maximum number of banner lines.
pub const MAX_BANNERS: u16 = 2;
/// The number of columns between adjacent panes.
const GUTTER: u16 = 3;
/// The width of the run pane in an 80-column terminal.
const RUN_PANE_WIDTH: u16 = 45;

/// The layout class for a terminal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Breakpoint {
    /// Too small to draw any pane.
    TooSmall,
    /// One pane with tabs.
    One,
    /// Two columns of panes, from 80x24.
    Two,
    /// The full layout, from 120x30.
    Four,
}

/// Returns the layout class for `area`.
pub fn breakpoint_for(area: Rect) -> Breakpoint {
    match (area.width, area.height) {
        (width, height) if width < MIN_SIZE.0 || height < MIN_SIZE.1 => Breakpoint::TooSmall,
        (120.., 30..) => Breakpoint::Four,
        (80.., 24..) => Breakpoint::Two,
        _ => Breakpoint::One,
    }
}

/// Returns whether the terminal is large enough to draw the console.
pub fn is_large_enough((width, height): (u16, u16)) -> bool {
    breakpoint_for(Rect::new(0, 0, width, height)) != Breakpoint::TooSmall
}

/// The parts of the model that determine the layout.
#[derive(Debug, Clone, Copy)]
pub struct LayoutInput {
    pub nodes: usize,
    pub members: usize,
    pub budgets: usize,
    pub has_blocking_pdbs: bool,
    pub has_open_run: bool,
    /// The number of banner lines.
    pub banners: u16,
    pub focus: Pane,
    /// Whether only the focused pane is shown.
    pub is_zoomed: bool,
}

impl LayoutInput {
    /// Extracts the layout input from `model`. The view supplies the number of `banners`.
    pub fn from_model(model: &Model, banners: u16) -> Self {
        Self {
            nodes: model.known.cluster.nodes.len(),
            members: model.known.cluster.etcd.as_ref().map_or(0, |view| view.all_members().count()),
            budgets: model.known.cluster.budgets().len(),
            has_blocking_pdbs: !model.blocking_pdbs.is_empty(),
            has_open_run: model.open.is_some(),
            banners,
            focus: model.focus,
            is_zoomed: model.is_zoomed || model.focus == Pane::RollingUpdate,
        }
    }
}

fn pane_height(model: &Model, pane: Pane, banners: u16) -> usize {
    let area = Rect::new(0, 0, model.size.0, model.size.1);
    let panes = compute_regions(area, &LayoutInput::from_model(model, banners)).panes;
    panes.iter().find(|(candidate, _)| *candidate == pane).map_or(0, |(_, rect)| rect.height.into())
}

/// Returns the number of rows of the focused list that are always visible, for paging. A summary above the list counts
/// toward its rows.
pub fn page_size(model: &Model) -> usize {
    let height = (0..=MAX_BANNERS).map(|banners| pane_height(model, model.focus, banners)).min().unwrap_or(0);
    // Subtract the title and the table header.
    let rows = match model.focus {
        Pane::Log => height.saturating_sub(1),
        Pane::Nodes | Pane::Etcd | Pane::Budgets => height.saturating_sub(2),
        // The content around these lists leaves them at least a third of the pane.
        Pane::Run | Pane::RollingUpdate => height / 3,
    };
    rows.max(1)
}

/// Returns the maximum number of node rows on screen.
pub fn max_visible_nodes(model: &Model) -> usize {
    pane_height(model, Pane::Nodes, 0).saturating_sub(2)
}

/// The screen area of each part of the console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Regions {
    pub header: Rect,
    pub banners: Rect,
    /// The status line, for information that no pane shows.
    pub status: Rect,
    /// The tab bar, if only one pane fits.
    pub tabs: Option<Rect>,
    pub panes: Vec<(Pane, Rect)>,
    /// The latest flash message. It covers the last row of a pane if there is no spare row.
    pub message: Rect,
    pub footer: Rect,
}

/// Divides `area` into the console's regions.
pub fn compute_regions(area: Rect, input: &LayoutInput) -> Regions {
    let breakpoint = breakpoint_for(area);
    let (header, rest) = first_row(area);
    let (body, footer) = split_bottom(rest, 1);
    let (banners, body) = split_top(body, input.banners);
    let (status, body) = first_row(body);
    let (above, message) = split_bottom(body, 1);
    let body = if breakpoint == Breakpoint::One { body } else { above };
    let mut regions = Regions { header, banners, status, tabs: None, panes: Vec::new(), message, footer };
    let shown = if input.focus == Pane::Run && !input.has_open_run { Pane::Nodes } else { input.focus };
    match (breakpoint, input.has_open_run) {
        (Breakpoint::TooSmall, _) => {}
        (Breakpoint::One, _) => {
            let (tabs, pane) = first_row(body);
            regions.tabs = Some(tabs);
            regions.panes.push((shown, pane));
        }
        (Breakpoint::Two | Breakpoint::Four, _) if input.is_zoomed => regions.panes.push((shown, body)),
        (Breakpoint::Two, true) if matches!(input.focus, Pane::Budgets | Pane::Log) => {
            layout_below_run(&mut regions, body, input);
        }
        (Breakpoint::Two, false) if input.focus == Pane::Budgets => {
            layout_wide_pdbs(&mut regions, body, input);
        }
        (Breakpoint::Two | Breakpoint::Four, false) => layout_grid(&mut regions, body, input),
        (Breakpoint::Two | Breakpoint::Four, true) => layout_with_run(&mut regions, body, input, breakpoint),
    }
    regions
}

fn table_height(count: usize, min: u16, max: u16) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX).saturating_add(2).clamp(min, max.max(min))
}

/// Splits off a pane at the top, followed by a blank line, and returns it with the remaining area.
fn split_stacked(area: Rect, height: u16) -> (Rect, Rect) {
    let (pane, rest) = split_top(area, height);
    (pane, split_top(rest, 1).1)
}

/// Splits `area` into two columns separated by a gutter.
fn split_columns(area: Rect, width: u16) -> (Rect, Rect) {
    let (left, rest) = split_left(area, width);
    (left, split_left(rest, GUTTER).1)
}

fn layout_grid(regions: &mut Regions, body: Rect, input: &LayoutInput) {
    let total_height = body.height;
    let (nodes, rest) = split_stacked(body, table_height(input.nodes, 6, total_height / 2));
    let (pair, log) =
        split_stacked(rest, table_height(input.members.max(input.budgets), 5, total_height * 3 / 10));
    let (etcd, budgets) = split_columns(pair, body.width / 2 - 1);
    let panes = [(Pane::Nodes, nodes), (Pane::Etcd, etcd), (Pane::Budgets, budgets), (Pane::Log, log)];
    regions.panes.extend(panes);
}

/// Gives the focused PDB or log pane the full width, because half is too narrow for its text. The run and the nodes are
/// placed above it.
fn layout_below_run(regions: &mut Regions, body: Rect, input: &LayoutInput) {
    let max = body.height * 3 / 5;
    let lower = if input.focus == Pane::Log { max } else { table_height(input.budgets, 6, max) };
    let (above, wide) = split_stacked(body, body.height - lower - 1);
    let (run, nodes) = split_columns(above, RUN_PANE_WIDTH + (body.width - 80) / 2);
    regions.panes.extend([(Pane::Run, run), (Pane::Nodes, nodes), (input.focus, wide)]);
}

/// Gives the focused PDB pane the full width when no run is open. The nodes are placed above it.
fn layout_wide_pdbs(regions: &mut Regions, body: Rect, input: &LayoutInput) {
    let total_height = body.height;
    let (nodes, rest) = split_stacked(body, table_height(input.nodes, 5, total_height * 2 / 5));
    let pdb_height = table_height(input.budgets, 6, total_height * 3 / 5);
    // The log gets the remaining space if that fits a line or two.
    let has_log = rest.height >= pdb_height + 5;
    let (budgets, log) = if has_log { split_stacked(rest, pdb_height) } else { (rest, rest) };
    regions.panes.extend([(Pane::Nodes, nodes), (Pane::Budgets, budgets)]);
    regions.panes.extend(has_log.then_some((Pane::Log, log)));
}

fn layout_with_run(regions: &mut Regions, body: Rect, input: &LayoutInput, breakpoint: Breakpoint) {
    let columns = if breakpoint == Breakpoint::Four {
        body.width * 2 / 3
    } else {
        RUN_PANE_WIDTH + (body.width - 80) / 2
    };
    let (run, right) = split_columns(body, columns);
    regions.panes.push((Pane::Run, run));
    let total_height = right.height;
    let (nodes, rest) = split_stacked(
        right,
        table_height(
            input.nodes,
            5,
            if breakpoint == Breakpoint::Four { total_height / 3 } else { total_height * 2 / 5 },
        ),
    );
    regions.panes.push((Pane::Nodes, nodes));
    let has_budgets = input.has_blocking_pdbs || input.focus == Pane::Budgets;
    // If three panes do not fit below the nodes, the PDB pane replaces the etcd pane while it has the focus.
    let mut below = Vec::new();
    if breakpoint == Breakpoint::Four || input.focus != Pane::Budgets {
        below.push((Pane::Etcd, table_height(input.members, 4, total_height / 5)));
    }
    if has_budgets && (breakpoint == Breakpoint::Four || input.focus == Pane::Budgets) {
        below.push((Pane::Budgets, table_height(input.budgets, 5, total_height / 5)));
    }
    let log = below.into_iter().fold(rest, |rest, (pane, height)| {
        let (rect, rest) = split_stacked(rest, height);
        regions.panes.push((pane, rect));
        rest
    });
    regions.panes.push((Pane::Log, log));
}

/// Iterates over the rows of `area`, each one line high.
pub fn rows(area: Rect) -> impl Iterator<Item = Rect> {
    (area.y..area.bottom()).map(move |y| Rect { y, height: 1, ..area })
}

/// Splits off the first row and returns it with the remaining area.
pub fn first_row(area: Rect) -> (Rect, Rect) {
    split_top(area, 1)
}

/// Splits off `height` rows at the top.
pub fn split_top(area: Rect, height: u16) -> (Rect, Rect) {
    let height = height.min(area.height);
    (Rect { height, ..area }, Rect { y: area.y + height, height: area.height - height, ..area })
}

/// Splits off `height` rows at the bottom. Returns the upper area first.
pub fn split_bottom(area: Rect, height: u16) -> (Rect, Rect) {
    let height = height.min(area.height);
    split_top(area, area.height - height)
}

/// Splits off `width` columns at the left.
pub fn split_left(area: Rect, width: u16) -> (Rect, Rect) {
    let width = width.min(area.width);
    (Rect { width, ..area }, Rect { x: area.x + width, width: area.width - width, ..area })
}

/// Removes `columns` columns from both the left and the right.
pub fn inset(area: Rect, columns: u16) -> Rect {
    let columns = columns.min(area.width / 2);
    Rect { x: area.x + columns, width: area.width - 2 * columns, ..area }
}

#[cfg(test)]
mod tests {
    use super::Breakpoint::{Four, One, TooSmall, Two};
    use super::*;
    use proptest::prelude::*;

    fn layout_input(run: bool, focus: Pane) -> LayoutInput {
        LayoutInput {
            nodes: 6,
            members: 3,
            budgets: 8,
            has_blocking_pdbs: true,
            has_open_run: run,
            banners: run.into(),
            focus,
            is_zoomed: false,
        }
    }

    fn regions_at(width: u16, height: u16, run: bool) -> Regions {
        compute_regions(Rect::new(0, 0, width, height), &layout_input(run, Pane::Nodes))
    }

    #[test]
    fn selects_breakpoint_by_size() {
        let shapes =
            [(59, 40), (200, 14), (60, 15), (79, 50), (80, 23), (80, 24), (119, 40), (120, 29), (120, 30)]
                .map(|(width, height)| breakpoint_for(Rect::new(0, 0, width, height)));
        assert_eq!(shapes, [TooSmall, TooSmall, One, One, One, Two, Two, Two, Four]);
    }

    #[test]
    fn sixteen_steps_fit_with_other_panes_at_80x24() {
        let regions = regions_at(80, 24, true);
        let (_, run) = regions.panes.iter().find(|(pane, _)| *pane == Pane::Run).copied().unwrap();
        assert!(run.height > 16 && run.width >= 45, "{run:?}");
        let shown: Vec<Pane> = regions.panes.iter().map(|(pane, _)| *pane).collect();
        assert_eq!(shown, [Pane::Run, Pane::Nodes, Pane::Etcd, Pane::Log]);
        assert_eq!((regions.banners.width, regions.banners.height), (80, 1));
    }

    #[test]
    fn shows_all_panes_at_120x30() {
        assert_eq!(regions_at(120, 30, true).panes.len(), 5);
        assert_eq!(regions_at(120, 30, false).panes.len(), 4);
    }

    proptest! {
        #[test]
        fn regions_stay_on_the_screen_and_do_not_overlap(
            width in 0u16..260, height in 0u16..90, run: bool, calls in 0..=MAX_BANNERS, blocks: bool, focus in 0usize..6, alone: bool,
            nodes in 0usize..600, members in 0usize..9, budgets in 0usize..90,
        ) {
            let area = Rect::new(0, 0, width, height);
            let wants = LayoutInput { nodes, members, budgets, has_blocking_pdbs: blocks, has_open_run: run, banners: calls, focus: Pane::ALL[focus], is_zoomed: alone };
            let regions = compute_regions(area, &wants);
            let mut all: Vec<Rect> = regions.panes.iter().map(|(_, place)| *place).collect();
            all.extend(regions.tabs);
            all.extend([regions.header, regions.banners, regions.status, regions.footer]);
            for (at, one) in all.iter().enumerate() {
                prop_assert_eq!(one.intersection(area), *one);
                for other in &all[at + 1..] {
                    prop_assert!(one.intersection(*other).is_empty(), "{:?} {:?}", one, other);
                }
            }
            if breakpoint_for(area) != Breakpoint::TooSmall {
                prop_assert!(regions.panes.iter().all(|(_, place)| place.height >= 2 && place.width >= 20));
            }
        }
    }
}

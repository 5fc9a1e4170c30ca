//! Computes the screen layout from the terminal size, the open run and the focus.
//!
//! From top to bottom, the screen shows the header, up to two banners, a status line if there is anything to
//! report, the open run, the nodes, etcd and the PDBs, and the log. The run and the log always get the full
//! width.
//!
//! From 120x30 every pane has a frame. From 80x24 only the run and the focused pane do, and the other tables
//! lose their column headers while a run is open. Below that, one pane is shown with tabs, and below 60x15
//! only a message. The rolling update pane is shown while it has the focus, in place of the run from 120x40,
//! and alone below that. From 140x30, the detail pane is beside the tables while neither of those two is shown.
//! Without an etcd to show, its pane is one line.
//!
//! Layout is part of the core because key handling depends on it: nothing can be confirmed unless it is
//! drawn, and paging moves by the visible rows.

use crate::model::{Model, Pane};
use ratatui::layout::Rect;

/// The smallest terminal size, in columns and rows, at which the console is drawn.
pub const MIN_SIZE: (u16, u16) = (60, 15);
/// The maximum number of banner lines.
pub const MAX_BANNERS: u16 = 2;
/// The width of the etcd pane when it shares a narrow terminal with the PDB pane.
const NARROW_ETCD_WIDTH: u16 = 36;
/// From this terminal height, etcd and the PDBs get the full width unless a run is open.
const TALL_HEIGHT: u16 = 40;
/// From this terminal width, the detail pane is beside the tables unless a run is open.
const DETAIL_MIN_COLUMNS: u16 = 140;
const DETAIL_MAX_WIDTH: u16 = 80;
const NOTE_ROWS: u16 = 4;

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
    /// The number of rows that show every etcd member and any cluster-wide warning, or `None` if there is no
    /// etcd to show.
    pub members: Option<usize>,
    pub budgets: usize,
    pub has_open_run: bool,
    /// The rows that the open run has a use for.
    pub run_height: u16,
    /// Whether the run pane lists all steps instead of showing the current action.
    pub lists_steps: bool,
    /// Whether the open run is a roll, which has a chart.
    pub has_chart: bool,
    /// Whether the run pane holds a confirmation, which gets its rows before the other panes grow.
    pub has_prompt: bool,
    /// The number of banner lines.
    pub banners: u16,
    pub has_status: bool,
    pub focus: Pane,
    pub is_zoomed: bool,
}

impl LayoutInput {
    /// Extracts the layout input from `model`, without banners or a status line, which the view adds.
    pub fn from_model(model: &Model) -> Self {
        let input = Self {
            has_prompt: false,
            nodes: model.known.cluster.nodes.len(),
            members: crate::panes::etcd_row_count(model),
            budgets: model.known.cluster.budgets().len(),
            has_open_run: model.open.is_some() && !model.open_run().is_some_and(|run| model.is_quiet(run)),
            run_height: super::run::MAX_HEIGHT,
            lists_steps: model.lists_steps(),
            has_chart: model.open_run().is_some_and(|run| run.roll.is_some()),
            banners: 0,
            has_status: false,
            focus: model.focus,
            is_zoomed: model.is_zoomed,
        };
        if model.step_prompt().is_none() {
            return input;
        }

        // A step is confirmed with all panes in view, wherever the user was.
        Self {
            has_prompt: true,
            has_open_run: true,
            lists_steps: false,
            focus: Pane::Run,
            is_zoomed: false,
            ..input
        }
    }

    /// Returns the pane that fills the screen, or `None` if all panes are shown.
    pub fn single_pane(&self, area: Rect) -> Option<Pane> {
        let is_single = match breakpoint_for(area) {
            Breakpoint::TooSmall | Breakpoint::One => true,
            Breakpoint::Two if self.lists_steps => true,
            Breakpoint::Four if area.height >= TALL_HEIGHT => self.is_zoomed,
            Breakpoint::Two | Breakpoint::Four => self.is_zoomed || self.focus == Pane::WatchedUpdate,
        };
        is_single.then_some(if self.focus == Pane::Run && !self.has_open_run {
            Pane::Nodes
        } else {
            self.focus
        })
    }
}

/// Returns the number of list rows that `pane` has in the given layout.
fn list_height(model: &Model, pane: Pane, input: LayoutInput) -> usize {
    let area = Rect::new(0, 0, model.size.0, model.size.1);
    let found = compute_regions(area, &input).panes.into_iter().find(|area| area.pane == pane);
    found.map_or(0, PaneArea::list_height)
}

/// Returns the number of rows of the focused list that are always visible, for paging.
pub fn page_size(model: &Model) -> usize {
    let crowded = LayoutInput { banners: MAX_BANNERS, has_status: true, ..LayoutInput::from_model(model) };
    let height = list_height(model, model.focus, crowded);
    // The content around these lists leaves them at least a third of the pane.
    let is_shared = matches!(model.focus, Pane::Run | Pane::WatchedUpdate);
    if is_shared { height / 3 } else { height }.max(1)
}

/// Returns the maximum number of node rows on screen.
pub fn max_visible_nodes(model: &Model) -> usize {
    list_height(model, Pane::Nodes, LayoutInput { run_height: 0, ..LayoutInput::from_model(model) })
}

/// How a pane is set apart from its neighbors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Border {
    /// A frame on all four sides.
    Frame,
    /// A horizontal rule that holds the title.
    Rule,
    /// A rule, above a table without column headers.
    Compact,
    /// Only the title, for a pane without content.
    Line,
}

impl Border {
    /// Returns the number of rows of `pane` that hold no content: the title, column headers and the bottom of
    /// the frame.
    fn overhead(self, pane: Pane) -> u16 {
        let has_headers = matches!(self, Self::Frame | Self::Rule)
            && matches!(pane, Pane::Nodes | Pane::Etcd | Pane::Budgets);
        1 + u16::from(has_headers) + u16::from(self == Self::Frame)
    }
}

/// A pane's place on the screen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PaneArea {
    pub pane: Pane,
    pub rect: Rect,
    pub border: Border,
}

impl PaneArea {
    /// Returns the number of list rows that fit.
    pub fn list_height(self) -> usize {
        self.rect.height.saturating_sub(self.border.overhead(self.pane)).into()
    }

    /// Returns the area inside the border.
    pub fn body(self) -> Rect {
        inset(split_bottom(first_row(self.rect).1, u16::from(self.border == Border::Frame)).0, 1)
    }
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
    pub panes: Vec<PaneArea>,
    /// The pane that follows the selection, if there is room for it.
    pub detail: Option<Rect>,
    /// The latest flash message. It covers the last row of a pane.
    pub message: Rect,
    pub footer: Rect,
}

/// Divides `area` into the console's regions.
pub fn compute_regions(area: Rect, input: &LayoutInput) -> Regions {
    let (header, rest) = first_row(area);
    let (body, footer) = split_bottom(rest, 1);
    let (banners, body) = split_top(body, input.banners);
    let (status, body) = split_top(body, input.has_status.into());
    let message = split_bottom(body, 1).1;

    let mut tabs = None;
    let mut detail = None;
    let panes = match (breakpoint_for(area), input.single_pane(area)) {
        (Breakpoint::TooSmall, _) => Vec::new(),
        (Breakpoint::One, Some(pane)) => {
            let (row, rect) = first_row(body);
            tabs = Some(row);
            vec![PaneArea { pane, rect, border: Border::Rule }]
        }
        (_, Some(pane)) => vec![PaneArea { pane, rect: body, border: Border::Frame }],
        (breakpoint, None) => {
            let grid =
                Grid { input, is_large: breakpoint == Breakpoint::Four, is_tall: area.height >= TALL_HEIGHT };
            let (panes, beside) = grid.arrange(body);
            detail = beside;
            panes
        }
    };
    Regions { header, banners, status, tabs, panes, detail, message, footer }
}

/// The minimum and maximum height of a band of the screen.
type Heights = (u16, u16);

/// Arranges all panes on one screen.
struct Grid<'a> {
    input: &'a LayoutInput,
    is_large: bool,
    is_tall: bool,
}

impl Grid<'_> {
    /// Returns whether the tables are reduced to what matters at a glance, to leave room for something else.
    fn is_compact(&self) -> bool {
        !self.is_large && (self.input.has_open_run || self.input.focus == Pane::Budgets)
    }

    fn border(&self, pane: Pane) -> Border {
        match pane {
            Pane::Etcd if self.input.members.is_none() => Border::Line,
            _ if self.is_large || pane == Pane::Run || pane == self.input.focus => Border::Frame,
            _ if self.is_compact() => Border::Compact,
            _ => Border::Rule,
        }
    }

    /// Returns the heights of a list pane that needs `min` rows and has no use for more than `max`.
    fn heights(&self, pane: Pane, min: usize, max: usize) -> Heights {
        let overhead = self.border(pane).overhead(pane);
        let height = |rows: usize| u16::try_from(rows).unwrap_or(u16::MAX).saturating_add(overhead);
        (height(min), height(max.max(min)))
    }

    /// Returns the panes, and the place of the detail pane.
    fn arrange(&self, body: Rect) -> (Vec<PaneArea>, Option<Rect>) {
        let LayoutInput { nodes, members, budgets, focus, has_open_run, .. } = *self.input;
        let has_etcd = members.is_some();
        let max_members = usize::from(body.height / 2).saturating_sub(2).max(2);
        let members = members.map_or(0, |members| members.clamp(2, max_members));
        let nodes = self.heights(Pane::Nodes, 3, nodes);
        let etcd = self.heights(Pane::Etcd, members, members);
        let is_pdb_focused = focus == Pane::Budgets;
        let pdbs = self.heights(Pane::Budgets, 1 + usize::from(is_pdb_focused), budgets.max(2));
        let log = self.heights(Pane::Log, 1 + usize::from(focus == Pane::Log), usize::MAX);
        let beside = |a: Heights, b: Heights| (a.0.max(b.0), a.1.max(b.1));

        let top = if focus == Pane::WatchedUpdate { focus } else { Pane::Run };
        let has_open_run = has_open_run || top == Pane::WatchedUpdate;
        let run = match (has_open_run, self.input.lists_steps) {
            _ if top == Pane::WatchedUpdate => (22, 28),
            _ if self.input.has_prompt => (self.input.run_height, self.input.run_height),
            (false, _) => (0, 0),
            (true, false) if self.input.has_chart && self.is_large && self.is_tall => (16, 28),
            (true, false) => (self.input.run_height.min(7), self.input.run_height),
            (true, true) => (7, 28),
        };

        let mut detail = None;
        let rects = if self.is_compact() {
            let turns: &[usize] = match focus {
                Pane::Nodes => &[0, 0, 0, 1, 0, 1, 3, 2],
                Pane::Budgets => &[2, 2, 2, 0, 0, 0, 3, 1],
                Pane::Log => &[3, 3, 3, 0, 0, 0, 1, 2],
                _ => &[0, 0, 0, 3, 0, 0, 1, 1, 2],
            };
            let pair = if has_etcd { beside(nodes, etcd) } else { (nodes.0, nodes.1.saturating_add(1)) };
            let [run, pair, pdbs, log] = stack(body, [run, pair, pdbs, log], turns);
            let (nodes, etcd) =
                if has_etcd { split_left(pair, body.width / 2) } else { split_bottom(pair, 1) };
            [run, nodes, etcd, pdbs, log]
        } else if has_open_run {
            let tables = beside(nodes, (etcd.0 + pdbs.0, etcd.1.saturating_add(pdbs.1)));
            let turns: &[usize] = if self.input.lists_steps {
                &[0, 0, 0, 0, 0, 0, 2]
            } else if self.input.has_chart && self.is_tall {
                // A chart of few nodes leaves rows empty.
                &[0, 1, 0, 1, 0, 2]
            } else {
                &[0, 0, 0, 2, 2, 1]
            };
            let [run, tables, log] = stack(body, [run, tables, log], turns);
            let (nodes, right) = split_left(tables, body.width / 2);
            let (etcd, pdbs) = split_top(right, etcd.0);
            [run, nodes, etcd, pdbs, log]
        } else if self.is_large && body.width >= DETAIL_MIN_COLUMNS {
            let ([nodes, etcd, pdbs, log], beside) = stack_beside_detail(body, [nodes, etcd, pdbs, log]);
            detail = Some(beside);
            [Rect::ZERO, nodes, etcd, pdbs, log]
        } else if self.is_large && self.is_tall {
            let [nodes, etcd, pdbs, log] = stack(body, [nodes, etcd, pdbs, log], &[0, 0, 0, 0, 2, 3]);
            [Rect::ZERO, nodes, etcd, pdbs, log]
        } else if !has_etcd {
            let turns: &[usize] = if focus == Pane::Log { &[3, 3, 0] } else { &[0, 0, 0, 0, 2, 0, 3] };
            let [nodes, etcd, pdbs, log] = stack(body, [nodes, etcd, pdbs, log], turns);
            [Rect::ZERO, nodes, etcd, pdbs, log]
        } else {
            let turns: &[usize] = if focus == Pane::Log { &[2, 2, 0] } else { &[0, 0, 0, 0, 1, 2] };
            let [nodes, pair, log] = stack(body, [nodes, beside(etcd, pdbs), log], turns);
            let is_etcd_narrow = !self.is_large && focus != Pane::Etcd;
            let narrow = NARROW_ETCD_WIDTH + (body.width - 80) / 2;
            let (etcd, pdbs) = split_left(pair, if is_etcd_narrow { narrow } else { body.width * 9 / 20 });
            [Rect::ZERO, nodes, etcd, pdbs, log]
        };

        let panes = [top, Pane::Nodes, Pane::Etcd, Pane::Budgets, Pane::Log].into_iter().zip(rects);
        let areas = panes.map(|(pane, rect)| PaneArea { pane, rect, border: self.border(pane) });
        (areas.filter(|area| !area.rect.is_empty()).collect(), detail)
    }
}

/// Stacks the three tables to the left of the detail pane, and the log below all of them.
fn stack_beside_detail(body: Rect, [nodes, etcd, pdbs, log]: [Heights; 4]) -> ([Rect; 4], Rect) {
    let [.., rest] = stack(body, [nodes, etcd, pdbs, log], &[0, 0, 0, 0, 2, 3]);
    // The detail pane needs more rows than the tables of a small cluster.
    let (upper, log) = split_bottom(body, rest.height.min((body.height / 4).max(log.0)));

    let detail_width = (body.width * 3 / 8).min(DETAIL_MAX_WIDTH);
    let (tables, detail) = split_left(upper, body.width - detail_width);
    // The nodes' notes can use some of the rows that no table needs.
    let unused = tables.height.saturating_sub(nodes.1.saturating_add(etcd.1).saturating_add(pdbs.1));
    let nodes = (nodes.0, nodes.1 + (unused / 2).min(NOTE_ROWS));
    let [nodes, etcd, pdbs] = stack(tables, [nodes, etcd, pdbs], &[0, 0, 0, 0, 2]);
    ([nodes, etcd, pdbs, log], detail)
}

/// Stacks bands in `area`. Each gets its minimum height, at the expense of the first if necessary. The spare
/// rows are dealt to the bands whose indices `turns` lists, round after round, and the last band has no
/// maximum.
fn stack<const N: usize>(area: Rect, bands: [Heights; N], turns: &[usize]) -> [Rect; N] {
    let mut heights = bands.map(|(min, _)| min);
    let needed: u16 = heights.iter().sum();
    heights[0] = heights[0].saturating_sub(needed.saturating_sub(area.height));

    let mut spare = area.height.saturating_sub(needed);
    for &band in turns.iter().cycle() {
        if spare == 0 {
            break;
        }
        if band == N - 1 || heights[band] < bands[band].1 {
            heights[band] += 1;
            spare -= 1;
        }
    }

    let mut rest = area;
    heights.map(|height| {
        let (band, below) = split_top(rest, height);
        rest = below;
        band
    })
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

const CHROME_ROWS: u16 = 8;

pub(crate) fn page_height(model: &Model) -> isize {
    let area = ratatui::layout::Rect::new(0, 0, model.size.0, model.size.1);
    let frame = if breakpoint_for(area) == Breakpoint::One { CHROME_ROWS - 2 } else { CHROME_ROWS };
    isize::try_from(model.size.1.saturating_sub(frame).max(1)).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::Breakpoint::{Four, One, TooSmall, Two};
    use super::*;
    use proptest::prelude::*;

    fn layout_input(has_open_run: bool, focus: Pane) -> LayoutInput {
        LayoutInput {
            has_chart: false,
            has_prompt: false,
            nodes: 6,
            members: Some(5),
            budgets: 8,
            has_open_run,
            run_height: 16,
            lists_steps: false,
            banners: MAX_BANNERS,
            has_status: true,
            focus,
            is_zoomed: false,
        }
    }

    #[test]
    fn selects_breakpoint_by_size() {
        let shapes =
            [(59, 40), (200, 14), (60, 15), (79, 50), (80, 23), (80, 24), (119, 40), (120, 29), (120, 30)]
                .map(|(width, height)| breakpoint_for(Rect::new(0, 0, width, height)));
        assert_eq!(shapes, [TooSmall, TooSmall, One, One, One, Two, Two, Two, Four]);
    }

    #[test]
    fn every_pane_and_etcd_member_stays_visible_with_any_focus() {
        for (width, height) in [(80, 24), (120, 30), (160, 45)] {
            for (focus, has_run) in Pane::ALL[..5].iter().flat_map(|pane| [(*pane, true), (*pane, false)]) {
                let panes =
                    compute_regions(Rect::new(0, 0, width, height), &layout_input(has_run, focus)).panes;
                assert_eq!(panes.len(), 4 + usize::from(has_run), "{panes:?}");
                for area in panes {
                    let rows = area.list_height();
                    assert!(rows >= if area.pane == Pane::Etcd { 5 } else { 1 }, "{focus:?} {area:?}");
                    assert!(area.rect.width == width || !matches!(area.pane, Pane::Run | Pane::Log));
                }
            }
        }
    }

    proptest! {
        #[test]
        fn regions_stay_on_the_screen_and_do_not_overlap(
            width in 0u16..260, height in 0u16..90, run: bool, banners in 0..=MAX_BANNERS, has_status: bool, lists_steps: bool, focus in 0usize..6, alone: bool,
            nodes in 0usize..600, members in proptest::option::of(0usize..9), budgets in 0usize..90,
        ) {
            let area = Rect::new(0, 0, width, height);
            let wants = LayoutInput { nodes, members, budgets, has_status, run_height: 16, lists_steps, has_chart: lists_steps, has_prompt: run && has_status, has_open_run: run, banners, focus: Pane::ALL[focus], is_zoomed: alone };
            let regions = compute_regions(area, &wants);
            let mut all: Vec<Rect> = regions.panes.iter().map(|area| area.rect).collect();
            all.extend(regions.tabs);
            all.extend(regions.detail);
            all.extend([regions.header, regions.banners, regions.status, regions.footer]);
            for (at, one) in all.iter().enumerate() {
                prop_assert_eq!(one.intersection(area), *one);
                for other in &all[at + 1..] {
                    prop_assert!(one.intersection(*other).is_empty(), "{:?} {:?}", one, other);
                }
            }
            if breakpoint_for(area) != Breakpoint::TooSmall {
                prop_assert!(regions.panes.iter().all(|area| area.rect.height >= 2 || area.border == Border::Line));
                prop_assert!(regions.panes.iter().all(|area| area.rect.width >= 20));
            }
        }
    }
}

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

use super::model::{Model, Pane};
use ratatui::layout::Rect;

/// The smallest terminal size, in columns and rows, at which the console is drawn.
pub const LEAST: (u16, u16) = (60, 15);
/// The maximum number of banner lines.
pub const CALLS: u16 = 2;
/// The number of columns between adjacent panes.
const GUTTER: u16 = 3;
/// The width of the run pane in an 80-column terminal.
const RUN: u16 = 45;

/// The layout class for a terminal size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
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
pub fn shape(area: Rect) -> Shape {
    match (area.width, area.height) {
        (width, height) if width < LEAST.0 || height < LEAST.1 => Shape::TooSmall,
        (120.., 30..) => Shape::Four,
        (80.., 24..) => Shape::Two,
        _ => Shape::One,
    }
}

/// Returns whether the terminal is large enough to draw the console.
pub fn is_drawn((width, height): (u16, u16)) -> bool {
    shape(Rect::new(0, 0, width, height)) != Shape::TooSmall
}

/// The parts of the model that determine the layout.
#[derive(Debug, Clone, Copy)]
pub struct Wants {
    pub nodes: usize,
    pub members: usize,
    pub budgets: usize,
    pub blocks: bool,
    pub run: bool,
    /// The number of banner lines.
    pub calls: u16,
    pub focus: Pane,
    /// Whether only the focused pane is shown.
    pub alone: bool,
}

impl Wants {
    /// Extracts the layout input from `model`. The view supplies the number of `banners`.
    pub fn of(model: &Model, calls: u16) -> Self {
        Self {
            nodes: model.known.cluster.nodes.len(),
            members: model.known.cluster.etcd.as_ref().map_or(0, |view| view.all_members().count()),
            budgets: model.known.cluster.budgets().len(),
            blocks: !model.in_the_way.is_empty(),
            run: model.open.is_some(),
            calls,
            focus: model.focus,
            alone: model.is_zoomed || model.focus == Pane::RollingUpdate,
        }
    }
}

fn height_of(model: &Model, pane: Pane, calls: u16) -> usize {
    let area = Rect::new(0, 0, model.size.0, model.size.1);
    let panes = regions(area, &Wants::of(model, calls)).panes;
    panes.iter().find(|(known, _)| *known == pane).map_or(0, |(_, place)| place.height.into())
}

/// Returns the number of rows of the focused list that are always visible, for paging. A summary above the list counts
/// toward its rows.
pub fn page(model: &Model) -> usize {
    let height = (0..=CALLS).map(|calls| height_of(model, model.focus, calls)).min().unwrap_or(0);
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
pub fn shown_nodes(model: &Model) -> usize {
    height_of(model, Pane::Nodes, 0).saturating_sub(2)
}

/// The screen area of each part of the console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Regions {
    pub header: Rect,
    pub calls: Rect,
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
pub fn regions(area: Rect, wants: &Wants) -> Regions {
    let shape = shape(area);
    let (header, rest) = first_row(area);
    let (body, footer) = split_bottom(rest, 1);
    let (calls, body) = split_top(body, wants.calls);
    let (status, body) = first_row(body);
    let (above, message) = split_bottom(body, 1);
    let body = if shape == Shape::One { body } else { above };
    let mut regions = Regions { header, calls, status, tabs: None, panes: Vec::new(), message, footer };
    let shown = if wants.focus == Pane::Run && !wants.run { Pane::Nodes } else { wants.focus };
    match (shape, wants.run) {
        (Shape::TooSmall, _) => {}
        (Shape::One, _) => {
            let (tabs, pane) = first_row(body);
            regions.tabs = Some(tabs);
            regions.panes.push((shown, pane));
        }
        (Shape::Two | Shape::Four, _) if wants.alone => regions.panes.push((shown, body)),
        (Shape::Two, true) if matches!(wants.focus, Pane::Budgets | Pane::Log) => {
            below_run(&mut regions, body, wants);
        }
        (Shape::Two, false) if wants.focus == Pane::Budgets => wide_budgets(&mut regions, body, wants),
        (Shape::Two | Shape::Four, false) => grid(&mut regions, body, wants),
        (Shape::Two | Shape::Four, true) => beside_run(&mut regions, body, wants, shape),
    }
    regions
}

fn height(count: usize, least: u16, most: u16) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX).saturating_add(2).clamp(least, most.max(least))
}

/// Splits off a pane at the top, followed by a blank line, and returns it with the remaining area.
fn stack(area: Rect, height: u16) -> (Rect, Rect) {
    let (pane, rest) = split_top(area, height);
    (pane, split_top(rest, 1).1)
}

/// Splits `area` into two columns separated by a gutter.
fn beside(area: Rect, width: u16) -> (Rect, Rect) {
    let (left, rest) = split_left(area, width);
    (left, split_left(rest, GUTTER).1)
}

fn grid(regions: &mut Regions, body: Rect, wants: &Wants) {
    let tall = body.height;
    let (nodes, rest) = stack(body, height(wants.nodes, 6, tall / 2));
    let (pair, log) = stack(rest, height(wants.members.max(wants.budgets), 5, tall * 3 / 10));
    let (etcd, budgets) = beside(pair, body.width / 2 - 1);
    let panes = [(Pane::Nodes, nodes), (Pane::Etcd, etcd), (Pane::Budgets, budgets), (Pane::Log, log)];
    regions.panes.extend(panes);
}

/// Gives the focused PDB or log pane the full width, because half is too narrow for its text. The run and the nodes are
/// placed above it.
fn below_run(regions: &mut Regions, body: Rect, wants: &Wants) {
    let most = body.height * 3 / 5;
    let lower = if wants.focus == Pane::Log { most } else { height(wants.budgets, 6, most) };
    let (above, wide) = stack(body, body.height - lower - 1);
    let (run, nodes) = beside(above, RUN + (body.width - 80) / 2);
    regions.panes.extend([(Pane::Run, run), (Pane::Nodes, nodes), (wants.focus, wide)]);
}

/// Gives the focused PDB pane the full width when no run is open. The nodes are placed above it.
fn wide_budgets(regions: &mut Regions, body: Rect, wants: &Wants) {
    let tall = body.height;
    let (nodes, rest) = stack(body, height(wants.nodes, 5, tall * 2 / 5));
    let wanted = height(wants.budgets, 6, tall * 3 / 5);
    // The log gets the remaining space if that fits a line or two.
    let has_log = rest.height >= wanted + 5;
    let (budgets, log) = if has_log { stack(rest, wanted) } else { (rest, rest) };
    regions.panes.extend([(Pane::Nodes, nodes), (Pane::Budgets, budgets)]);
    regions.panes.extend(has_log.then_some((Pane::Log, log)));
}

fn beside_run(regions: &mut Regions, body: Rect, wants: &Wants, shape: Shape) {
    let columns = if shape == Shape::Four { body.width * 2 / 3 } else { RUN + (body.width - 80) / 2 };
    let (run, right) = beside(body, columns);
    regions.panes.push((Pane::Run, run));
    let tall = right.height;
    let (nodes, rest) =
        stack(right, height(wants.nodes, 5, if shape == Shape::Four { tall / 3 } else { tall * 2 / 5 }));
    regions.panes.push((Pane::Nodes, nodes));
    let has_budgets = wants.blocks || wants.focus == Pane::Budgets;
    // If three panes do not fit below the nodes, the PDB pane replaces the etcd pane while it has the focus.
    let mut below = Vec::new();
    if shape == Shape::Four || wants.focus != Pane::Budgets {
        below.push((Pane::Etcd, height(wants.members, 4, tall / 5)));
    }
    if has_budgets && (shape == Shape::Four || wants.focus == Pane::Budgets) {
        below.push((Pane::Budgets, height(wants.budgets, 5, tall / 5)));
    }
    let log = below.into_iter().fold(rest, |rest, (pane, height)| {
        let (place, rest) = stack(rest, height);
        regions.panes.push((pane, place));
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
    use super::Shape::{Four, One, TooSmall, Two};
    use super::*;
    use proptest::prelude::*;

    fn wants(run: bool, focus: Pane) -> Wants {
        Wants { nodes: 6, members: 3, budgets: 8, blocks: true, run, calls: run.into(), focus, alone: false }
    }

    fn at(width: u16, height: u16, run: bool) -> Regions {
        regions(Rect::new(0, 0, width, height), &wants(run, Pane::Nodes))
    }

    #[test]
    fn breakpoints() {
        let shapes =
            [(59, 40), (200, 14), (60, 15), (79, 50), (80, 23), (80, 24), (119, 40), (120, 29), (120, 30)]
                .map(|(width, height)| shape(Rect::new(0, 0, width, height)));
        assert_eq!(shapes, [TooSmall, TooSmall, One, One, One, Two, Two, Two, Four]);
    }

    #[test]
    fn sixteen_steps_fit_beside_the_others_at_80x24() {
        let regions = at(80, 24, true);
        let (_, run) = regions.panes.iter().find(|(pane, _)| *pane == Pane::Run).copied().unwrap();
        assert!(run.height > 16 && run.width >= 45, "{run:?}");
        let shown: Vec<Pane> = regions.panes.iter().map(|(pane, _)| *pane).collect();
        assert_eq!(shown, [Pane::Run, Pane::Nodes, Pane::Etcd, Pane::Log]);
        assert_eq!((regions.calls.width, regions.calls.height), (80, 1));
    }

    #[test]
    fn all_five_are_visible_from_120x30() {
        assert_eq!(at(120, 30, true).panes.len(), 5);
        assert_eq!(at(120, 30, false).panes.len(), 4);
    }

    proptest! {
        #[test]
        fn regions_stay_on_the_screen_and_do_not_overlap(
            width in 0u16..260, height in 0u16..90, run: bool, calls in 0..=CALLS, blocks: bool, focus in 0usize..6, alone: bool,
            nodes in 0usize..600, members in 0usize..9, budgets in 0usize..90,
        ) {
            let area = Rect::new(0, 0, width, height);
            let wants = Wants { nodes, members, budgets, blocks, run, calls, focus: Pane::ALL[focus], alone };
            let regions = regions(area, &wants);
            let mut all: Vec<Rect> = regions.panes.iter().map(|(_, place)| *place).collect();
            all.extend(regions.tabs);
            all.extend([regions.header, regions.calls, regions.status, regions.footer]);
            for (at, one) in all.iter().enumerate() {
                prop_assert_eq!(one.intersection(area), *one);
                for other in &all[at + 1..] {
                    prop_assert!(one.intersection(*other).is_empty(), "{:?} {:?}", one, other);
                }
            }
            if shape(area) != Shape::TooSmall {
                prop_assert!(regions.panes.iter().all(|(_, place)| place.height >= 2 && place.width >= 20));
            }
        }
    }
}

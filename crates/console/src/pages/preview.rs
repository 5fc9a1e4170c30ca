//! The content of the detail pane: the most important lines of the selected row's page.

use super::rows::Rows;
use super::state::Subject;
use super::{budget, etcd, forecast, node};
use crate::model::usage::{self, Share};
use crate::model::{Model, Pane};
use crate::panes;
use crate::status::obstacles;
use crate::widgets::cell::{Cell, Tone};
use pitstop_domain::NodeRow;
use pitstop_domain::base::text::format_bytes;

const METER_WIDTH: usize = 12;

/// Returns the page of the selected row. A pane without such rows leaves the selected node in view.
pub fn subject(model: &Model) -> Option<Subject> {
    let selected = |pane| panes::selected_index(model, pane);
    Some(match model.focus {
        Pane::Etcd => Subject::Member(panes::visible_members(model).get(selected(Pane::Etcd)?)?.id),
        Pane::Budgets => {
            Subject::Budget(panes::visible_budgets(model).get(selected(Pane::Budgets)?)?.key.clone())
        }
        Pane::Nodes | Pane::Log | Pane::Run | Pane::WatchedUpdate => {
            Subject::Node(panes::visible_nodes(model).get(selected(Pane::Nodes)?)?.name.clone())
        }
    })
}

/// Returns the rows that describe `subject`, wrapped to `width`.
pub fn rows(model: &Model, subject: &Subject, width: usize) -> Vec<Cell> {
    let mut out = Rows { width, rows: Vec::new() };
    let cluster = &model.known.cluster;
    match subject {
        Subject::Node(name) => {
            if let Some(row) = cluster.nodes.get(name) {
                write_node(&mut out, model, row);
            }
        }
        Subject::Budget(key) => {
            if let Some(row) = cluster.budgets().get(key) {
                out.facts(&[budget::state_facts(model, row), budget::pod_facts(model, row)].concat());
            }
        }
        Subject::Member(id) => etcd::write(&mut out, model, *id),
        _ => {}
    }
    out.rows
}

fn write_node(out: &mut Rows, model: &Model, row: &NodeRow) {
    forecast::write_obstacles(out, model, row);
    out.gap();

    write_load(out, model, row);
    out.facts(&node::host_facts(model, row));
    out.gap();

    if let Some(drain) = obstacles::of_drain(model, &row.name) {
        forecast::write_moving_pods(out, drain);
    }
}

/// Draws requests below use. The scheduler goes by the requests, so an idle node can be full.
fn write_load(out: &mut Rows, model: &Model, row: &NodeRow) {
    let loads = [("used", usage::measured(model, row)), ("requested", usage::requested(model, row))];
    let known = || loads.iter().filter_map(|(verb, load)| Some((verb, (*load)?))).enumerate();

    for (index, (verb, load)) in known() {
        let total = format!("of {}m {verb}", load.cpu.allocatable);
        out.rows.push(meter(model, if index == 0 { "CPU" } else { "" }, load.cpu, total));
    }
    for (index, (verb, load)) in known() {
        let total = format!("of {} {verb}", format_bytes(load.memory.allocatable));
        out.rows.push(meter(model, if index == 0 { "memory" } else { "" }, load.memory, total));
    }
}

fn meter(model: &Model, label: &str, share: Share, total: String) -> Cell {
    let glyphs = model.glyphs();
    let percent = share.percent();
    let filled = (usize::try_from(percent.min(100)).unwrap_or(0) * METER_WIDTH).div_ceil(100);
    let tone = match panes::load_tone(percent) {
        Tone::Text => Tone::Accent,
        alarming => alarming,
    };
    vec![
        (Tone::Muted, format!("{label:<9}")),
        (tone, glyphs.full.repeat(filled)),
        (Tone::Faint, glyphs.empty.repeat(METER_WIDTH - filled)),
        (Tone::Text, format!("{percent:>4}% ")),
        (Tone::Muted, total),
    ]
}

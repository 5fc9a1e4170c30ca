//! The PodDisruptionBudget pane.

use super::{About, Column, Fit};
use crate::console::cell::{Cell, Shown, Tone, or_none, say};
use crate::console::model::Model;
use crate::domain::budget::BudgetRow;
use crate::domain::feed::{KeptTable, Source};
use crate::domain::ids::NodeName;
use crate::domain::remedy::{BudgetFacts, Waiting, detect, note};
use crate::domain::text::count;
use std::collections::BTreeMap;

type Of = Column<BudgetRow>;

/// The columns of the PDB table.
pub const COLUMNS: &[Of] = &[
    Of::new("BUDGET", Fit::name(16, 48), |_, row| say(Tone::Strong, row.key.to_string()))
        .found(&["name"], |_, row| vec![row.key.name.to_string(), row.key.to_string()])
        .sorted(|_, _| (0, String::new())),
    Of::new("ALLOWS", Fit::whole(0), |model, row| allows(model, row).cell())
        .found(&["state"], |_, row| match urgency(row) {
            0 => vec!["never".to_owned(), "blocked".to_owned()],
            1 => vec!["blocked".to_owned()],
            _ => vec!["free".to_owned()],
        })
        .sorted(|model, row| {
            let is_in_the_way = model.in_the_way.contains(&row.key);
            (if is_in_the_way { -1 } else { urgency(row) }, String::new())
        }),
    Of::new("HEALTHY", Fit::right(3), |_, row| say(tone(row), format!("{}/{}", row.healthy, row.expected)))
        .found(&["pods"], |_, _| Vec::new())
        .sorted(|_, row| (-i64::from(row.expected), String::new())),
    Of::new("NEEDS", Fit::right(4), |_, row| say(tone(row), row.desired.to_string()))
        .found(&["allowed"], |_, _| Vec::new())
        .sorted(|_, row| (row.allowed.into(), String::new())),
    Of::new("ASKS", Fit::whole(6), |_, row| say(Tone::Muted, row.demand.to_string()))
        .found(&["asks"], |_, row| vec![row.demand.to_string()]),
    Of::new("NODES", Fit::cut(5, 10, 40), nodes).found(&["node"], |model, row| {
        budget_nodes(model, row).into_keys().map(|node| node.0.into()).collect()
    }),
    Of::new("NOTES", Fit::cut(1, 26, 60), notes)
        .found(&["namespace", "ns"], |_, row| vec![row.key.namespace.to_string()]),
];

/// Counts the PDBs that block a drain and those that never allow a disruption.
pub(super) fn about(model: &Model) -> About<'_> {
    let known = model.known.cluster.budgets();
    let (blocking, never) =
        (model.in_the_way.len(), known.values().filter(|row| row.never_allows().is_some()).count());
    let verb = |number: usize, one, many| if number == 1 { one } else { many };
    let counts = [
        (blocking, Tone::Warn, verb(blocking, "blocks a drain", "block a drain")),
        (never, Tone::Text, verb(never, "never allows", "never allow")),
    ];
    let counts = counts.into_iter().filter(|(number, ..)| *number > 0);
    About {
        source: Source::Api,
        table: Some((KeptTable::Budgets, known.len())),
        counts: counts.map(|(number, tone, words)| (tone, format!("{number} {words}"))).collect(),
        empty: "no disruption budgets",
        below: None,
    }
}

/// Ranks a PDB: 0 if it never allows a disruption, 1 if it allows none now, and 2 otherwise.
fn urgency(row: &BudgetRow) -> i64 {
    match row.allowed {
        _ if row.never_allows().is_some() => 0,
        ..=0 => 1,
        _ => 2,
    }
}

/// Mutes the figures of a PDB whose status is out of date.
fn tone(row: &BudgetRow) -> Tone {
    if row.is_current() { Tone::Text } else { Tone::Muted }
}

fn allows(model: &Model, row: &BudgetRow) -> Shown {
    let glyphs = model.glyphs();
    if row.never_allows().is_some() {
        return Shown::new(glyphs.bad, "never", Tone::Warn);
    }
    match row.allowed {
        _ if !row.is_current() => Shown::new(glyphs.unknown, "stale", Tone::Unknown),
        _ if row.expected == 0 => Shown::new(glyphs.skipped, "no pods", Tone::Muted),
        ..=0 => Shown::new(glyphs.warn, "0 now", Tone::Warn),
        allowed => Shown::new(glyphs.good, allowed.to_string(), Tone::Good),
    }
}

/// Collects facts about a PDB and its pods from cached rows, or returns `None` if the pods are not loaded.
fn facts(model: &Model, budget: &BudgetRow) -> Option<BudgetFacts> {
    let cluster = &model.known.cluster;
    cluster.has(KeptTable::Pods).then(|| BudgetFacts::from_state(budget, cluster, model.now))
}

/// Briefly describes why a PDB blocks eviction, using cached rows. Returns `None` if it blocks nothing or the pods are
/// not loaded.
pub fn block_note(model: &Model, budget: &BudgetRow) -> Option<String> {
    note(&facts(model, budget)?)
}

/// Returns whether waiting helps for a blocking PDB, or `None` if it blocks nothing or the pods are not loaded.
pub fn waiting(model: &Model, budget: &BudgetRow) -> Option<Waiting> {
    detect(&facts(model, budget)?).first().map(|finding| finding.waiting)
}

/// Counts the pods that a PDB covers on each node.
pub fn budget_nodes(model: &Model, budget: &BudgetRow) -> BTreeMap<NodeName, usize> {
    let mut nodes = BTreeMap::new();
    for node in model.known.cluster.covered(budget).filter_map(|pod| pod.node.as_ref()) {
        *nodes.entry(node.clone()).or_insert(0) += 1;
    }
    nodes
}

/// Lists the nodes that run the PDB's pods, with a count if there are several on one node.
fn nodes(model: &Model, row: &BudgetRow) -> Cell {
    if !model.known.cluster.has(KeptTable::Pods) {
        return say(Tone::Unknown, model.glyphs().unknown);
    }
    let words = budget_nodes(model, row).into_iter().map(|(node, pods)| match pods {
        1 => node.to_string(),
        pods => format!("{node} x{pods}"),
    });
    or_none(model.glyphs(), Tone::Text, words.collect::<Vec<_>>().join(", "))
}

/// Shows why the PDB blocks eviction, that its status is stale, or how many of its pods are being evicted.
fn notes(model: &Model, row: &BudgetRow) -> Cell {
    let tone = if model.in_the_way.contains(&row.key) { Tone::Warn } else { Tone::Text };
    if let Some(note) = block_note(model, row).or_else(|| row.never_allows()) {
        say(tone, note)
    } else if !row.is_current() {
        say(Tone::Unknown, "its status is out of date")
    } else if !row.disrupted.is_empty() {
        say(Tone::Busy, format!("{} leaving", count(row.disrupted.len(), "pod")))
    } else {
        Cell::new()
    }
}

//! The details page for a PDB and what it blocks.

use super::list;
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::console::panes::{block_note, budget_nodes};
use crate::domain::budget::{BudgetRow, UnhealthyPolicy};
use crate::domain::pod::PodRow;
use crate::domain::text::count;

/// Returns the lines of a PDB's page.
pub(super) fn facts(model: &Model, row: &BudgetRow) -> Vec<Fact> {
    let mut facts = vec![verdict(row)];
    facts.extend(block_note(model, row).map(|words| Fact::toned(FactTone::Attention, "block", words)));
    facts.extend([
        Fact::plain("asks for", row.demand.to_string()),
        Fact::plain("allowed", format!("{} now", row.allowed)),
        Fact::plain(
            "pods",
            format!("{} healthy, {} needed, {} expected", row.healthy, row.desired, row.expected),
        ),
        unhealthy(row),
    ]);
    if !row.is_current() {
        let words = format!("its status is out of date (generation {} of {})", row.observed, row.generation);
        facts.push(Fact::toned(FactTone::Attention, "stale", words));
    }
    facts.extend(list(
        FactTone::Attention,
        "evicted",
        row.disrupted.iter().map(|pod| format!("{pod}: leaving")),
    ));
    let nodes =
        budget_nodes(model, row).into_iter().map(|(node, pods)| format!("{node}: {}", count(pods, "pod")));
    facts.extend(list(FactTone::Plain, "nodes", nodes));
    facts.extend(list(FactTone::Plain, "covers", model.known.cluster.covered(row).map(pod_words)));
    facts
}

fn verdict(row: &BudgetRow) -> Fact {
    match (row.never_allows(), row.allowed) {
        (Some(why), _) => Fact::toned(FactTone::Bad, "verdict", format!("Never lets a pod go: {why}")),
        (None, ..=0) => Fact::toned(FactTone::Attention, "verdict", "No pod may go now; one may later"),
        (None, room) => Fact::toned(
            FactTone::Good,
            "verdict",
            format!("{} may go now", count(to_usize(room), "eviction")),
        ),
    }
}

fn unhealthy(row: &BudgetRow) -> Fact {
    Fact::plain(
        "unhealthy",
        match row.unhealthy {
            UnhealthyPolicy::IfHealthyBudget => "pods that are not Ready may go only while the budget is met",
            UnhealthyPolicy::AlwaysAllow => "pods that are not Ready may always go",
        },
    )
}

fn pod_words(pod: &PodRow) -> String {
    let node = pod.node.as_ref().map_or("not bound", |node| node.as_str());
    let ready = if pod.ready { "Ready" } else { "not Ready" };
    let waiting = pod.waiting.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    format!("{} on {node}: {ready}{waiting}", pod.key.name)
}

fn to_usize(number: i32) -> usize {
    usize::try_from(number).unwrap_or(0)
}

//! The details page for a PDB and what it blocks.

use super::describe;
use super::state::Subject;
use crate::model::Model;
use crate::panes::{block_reason, budget_nodes, lasting_block};
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::{BudgetRow, PodRow, UnhealthyPolicy};

/// Returns the lines of a PDB's page.
pub(super) fn facts(model: &Model, row: &BudgetRow) -> Vec<Fact> {
    let subject = Subject::Budget(row.key.clone());
    let nodes = budget_nodes(model, row)
        .into_iter()
        .map(|(node, pods)| format!("{node}: {}", pluralize(pods, "pod")));
    [
        state_facts(model, row),
        describe::status_facts(model, &subject),
        describe::field_facts(model, &subject),
        labeled_list(FactTone::Plain, "nodes", nodes),
        pod_facts(model, row),
    ]
    .concat()
}

/// Describes whether the PDB allows an eviction, and why not.
pub(super) fn state_facts(model: &Model, row: &BudgetRow) -> Vec<Fact> {
    let mut facts = vec![verdict_fact(model, row)];
    facts.extend(block_reason(model, row).map(|text| Fact::with_tone(FactTone::Attention, "blocked", text)));
    facts.extend([
        Fact::plain("policy", row.demand.to_string()),
        Fact::plain("allowed", format!("{} now", row.allowed)),
        Fact::plain(
            "pods",
            format!("{} healthy, {} required, {} expected", row.healthy, row.desired, row.expected),
        ),
        unhealthy_policy_fact(row),
    ]);

    if !row.is_current() {
        let text = format!("status is out of date (generation {} of {})", row.observed, row.generation);
        facts.push(Fact::with_tone(FactTone::Attention, "stale", text));
    }

    facts.extend(labeled_list(
        FactTone::Attention,
        "disrupted",
        row.disrupted.iter().map(|pod| format!("{pod}: being evicted")),
    ));
    facts
}

/// Describes each pod, starting with those that are not Ready.
pub(super) fn pod_facts(model: &Model, row: &BudgetRow) -> Vec<Fact> {
    let mut pods: Vec<&PodRow> = model.known.cluster.pods_covered_by(row).collect();
    pods.sort_by_key(|pod| pod.has_ready_condition);

    let mut facts = labeled_list(FactTone::Plain, "selects", pods.iter().map(|pod| describe_pod(pod)));
    for (fact, _) in facts.iter_mut().zip(pods).filter(|(_, pod)| !pod.has_ready_condition) {
        fact.tone = FactTone::Attention;
    }
    facts
}

fn verdict_fact(model: &Model, row: &BudgetRow) -> Fact {
    match (lasting_block(model, row), row.allowed) {
        (Some(reason), _) => {
            Fact::with_tone(FactTone::Bad, "verdict", format!("Never allows eviction: {reason}"))
        }
        (None, ..=0) => Fact::with_tone(FactTone::Attention, "verdict", "No evictions currently allowed"),
        (None, allowed) => Fact::with_tone(
            FactTone::Good,
            "verdict",
            format!("{} allowed", pluralize(to_usize(allowed), "eviction")),
        ),
    }
}

fn unhealthy_policy_fact(row: &BudgetRow) -> Fact {
    Fact::plain(
        "unhealthy",
        match row.unhealthy {
            UnhealthyPolicy::IfHealthyBudget => "unready pods can be evicted only if the PDB is satisfied",
            UnhealthyPolicy::AlwaysAllow => "unready pods can always be evicted",
        },
    )
}

fn describe_pod(pod: &PodRow) -> String {
    let node = pod.node.as_ref().map_or("<none>", |node| node.as_str());
    let ready = if pod.has_ready_condition { "Ready" } else { "not Ready" };
    let waiting = pod.waiting.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
    format!("{} on {node}: {ready}{waiting}", pod.key.name)
}

fn to_usize(number: i32) -> usize {
    usize::try_from(number).unwrap_or(0)
}

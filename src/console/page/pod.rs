//! The details page for a pod. Cached data is shown immediately, and further details once the API server responds.

use super::{ago, list};
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::console::panes::pods::state;
use crate::domain::detail::{ContainerDetails, PodDetail, PodEvent};
use crate::domain::ids::PodKey;
use crate::domain::pod::PodRow;
use crate::domain::text::{bytes, count};
use crate::domain::time::brief;

/// Returns the lines of a pod's page, or `None` if the pod no longer exists.
pub(super) fn facts(model: &Model, key: &PodKey) -> Option<Vec<Fact>> {
    let row = model.known.cluster.pods().rows().get(key)?;
    let mut facts = vec![condition(model, row)];
    let node = row.node.as_ref().map_or("no node yet", |node| node.as_str());
    facts.push(Fact::plain("node", node));
    facts.push(match &row.owner {
        Some(owner) => Fact::plain("owner", format!("{} {}", owner.kind, owner.name)),
        None if row.mirror => Fact::plain("owner", "the kubelet: a static pod"),
        None => Fact::toned(FactTone::Attention, "owner", "no controller: it will not come back"),
    });
    let budgets = model.known.cluster.budgets_of(row).map(|budget| {
        let tone = if budget.has_room() { FactTone::Plain } else { FactTone::Attention };
        let words = format!(
            "{}: allows {} now",
            budget.key.name,
            count(usize::try_from(budget.allowed).unwrap_or(0), "eviction")
        );
        Fact::toned(tone, "budget", words)
    });
    let before = facts.len();
    facts.extend(budgets);
    if facts.len() == before {
        facts.push(Fact::toned(FactTone::Dim, "budget", "no budget"));
    }
    let known = model.inspected.as_ref().filter(|known| known.pod == *key);
    match known.and_then(|known| known.found.as_ref()) {
        None => facts.push(Fact::toned(FactTone::Dim, "containers", "asking the API server")),
        Some(Err(report)) => facts.push(Fact::toned(FactTone::Bad, "containers", report.line())),
        Some(Ok(detail)) => facts.extend(told(model, detail)),
    }
    facts.extend(row.created.map(|at| Fact::plain("created", ago(model, at))));
    let asked = &row.requests;
    let words = format!("cpu {}m, memory {}", asked.cpu_milli, bytes(asked.memory));
    facts.push(Fact::plain("requests", words));
    facts.extend(list(
        FactTone::Attention,
        "local data",
        row.empty_dirs.iter().map(|name| format!("emptyDir {name}")),
    ));
    facts.extend(list(FactTone::Plain, "claims", row.claims.iter().cloned()));
    facts.extend(list(FactTone::Attention, "finalizers", row.finalizers.iter().cloned()));
    let labels = row.labels.iter().map(|(name, value)| format!("{name}={value}"));
    facts.extend(list(FactTone::Dim, "labels", labels));
    facts.push(Fact::toned(FactTone::Dim, "uid", row.key.uid.to_string()));
    Some(facts)
}

fn condition(model: &Model, row: &PodRow) -> Fact {
    let (urgency, word) = state(row);
    let tone = match urgency {
        0 => FactTone::Bad,
        1 => FactTone::Attention,
        2 => FactTone::Good,
        _ => FactTone::Plain,
    };
    let mut words = word.to_owned();
    if let Some(reason) = row.waiting.as_ref().filter(|reason| **reason != word) {
        words.push_str(&format!(": {reason}"));
    }
    if let Some(end) = row.deleting {
        let left = end.since(model.now);
        words.push_str(&if left.is_zero() {
            ", overdue".to_owned()
        } else {
            format!(", ends within {}", brief(left))
        });
    }
    if row.restarts > 0 {
        words.push_str(&format!(", {}", count(usize::try_from(row.restarts).unwrap_or(0), "restart")));
    }
    Fact::toned(tone, "state", words)
}

fn told(model: &Model, detail: &PodDetail) -> Vec<Fact> {
    let mut facts = Vec::new();
    for (at, one) in detail.containers.iter().enumerate() {
        let label = if at == 0 { "containers" } else { "" };
        facts.push(container(model, label, one));
        facts.extend(
            one.last.as_ref().map(|last| Fact::toned(FactTone::Attention, "", format!("  before: {last}"))),
        );
    }
    facts.extend(list(FactTone::Attention, "not met", detail.unmet.iter().cloned()));
    match &detail.no_events {
        Some(why) => facts.push(Fact::toned(FactTone::Attention, "events", format!("unknown: {why}"))),
        None if detail.events.is_empty() => {
            facts.push(Fact::toned(FactTone::Dim, "events", "none in the last hour"));
        }
        None => {
            let label = |at: usize| if at == 0 { "events" } else { "" };
            facts.extend(detail.events.iter().enumerate().map(|(at, one)| event(model, label(at), one)));
        }
    }
    facts
}

fn container(model: &Model, label: &str, one: &ContainerDetails) -> Fact {
    let is_well = one.ready || one.is_init;
    let init = if one.is_init { " (init)" } else { "" };
    let since = one.since.map(|at| format!(" for {}", crate::domain::time::age(model.now.since(at))));
    let ready = if is_well || one.state != "running" { "" } else { ", not ready" };
    let restarts = if one.restarts > 0 {
        format!(", {}", count(usize::try_from(one.restarts).unwrap_or(0), "restart"))
    } else {
        String::new()
    };
    let words = format!("{}{init}: {}{}{ready}{restarts}", one.name, one.state, since.unwrap_or_default());
    Fact::toned(if is_well { FactTone::Plain } else { FactTone::Attention }, label, words)
}

fn event(model: &Model, label: &str, one: &PodEvent) -> Fact {
    let at = one.at.map(|at| format!("{}: ", ago(model, at))).unwrap_or_default();
    Fact::toned(
        if one.is_warning { FactTone::Attention } else { FactTone::Plain },
        label,
        format!("{at}{}", one.text),
    )
}

//! The details page for a pod. Cached data is shown immediately, and further details once the API server
//! responds.

use super::state::Subject;
use super::{describe, format_ago};
use crate::dialogs::pod_list::columns::{Health, pod_status};
use crate::model::Model;
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::text::{format_bytes, pluralize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::detail::{ContainerDetails, PodDetail};
use pitstop_domain::{PodKey, PodRow};

/// Returns the lines of a pod's page, or `None` if the pod no longer exists.
pub(super) fn facts(model: &Model, key: &PodKey) -> Option<Vec<Fact>> {
    let row = model.known.cluster.pods().rows().get(key)?;
    let mut facts = vec![state_fact(model, row)];
    let node = row.node.as_ref().map_or("not scheduled", |node| node.as_str());
    facts.push(Fact::plain("node", node));
    facts.push(match &row.owner {
        Some(owner) => Fact::plain("owner", format!("{} {}", owner.kind, owner.name)),
        None if row.mirror => Fact::plain("owner", "kubelet (static pod)"),
        None => Fact::with_tone(FactTone::Attention, "owner", "no controller; will not be recreated"),
    });

    let budgets = model.known.cluster.budgets_covering(row).map(|budget| {
        let tone = if budget.allows_disruption() { FactTone::Plain } else { FactTone::Attention };
        let text = format!(
            "{}: {} allowed",
            budget.key.name,
            pluralize(usize::try_from(budget.allowed).unwrap_or(0), "eviction")
        );
        Fact::with_tone(tone, "PDB", text)
    });

    let before = facts.len();
    facts.extend(budgets);
    if facts.len() == before {
        facts.push(Fact::with_tone(FactTone::Dim, "PDB", "none"));
    }

    let inspected = model.inspected.as_ref().filter(|inspected| inspected.pod == *key);
    match inspected.and_then(|inspected| inspected.found.as_ref()) {
        None => facts.push(Fact::with_tone(FactTone::Dim, "containers", "loading")),
        Some(Err(failure)) => facts.push(Fact::with_tone(FactTone::Bad, "containers", failure.to_line())),
        Some(Ok(detail)) => facts.extend(detail_facts(model, detail)),
    }

    let subject = Subject::Pod(key.clone());
    facts.extend(describe::status_facts(model, &subject));
    facts.extend(row.created.map(|at| Fact::plain("created", format_ago(model, at))));

    let requests = &row.requests;
    let text = format!("cpu {}m, memory {}", requests.cpu_milli, format_bytes(requests.memory));
    facts.push(Fact::plain("requests", text));
    facts.extend(labeled_list(
        FactTone::Attention,
        "local data",
        row.erased_volumes().map(|volume| format!("emptyDir {volume}")),
    ));
    facts.extend(labeled_list(FactTone::Plain, "PVCs", row.claims.iter().cloned()));
    facts.extend(labeled_list(FactTone::Attention, "finalizers", row.finalizers.iter().cloned()));

    let labels = row.labels.iter().map(|(name, value)| format!("{name}={value}"));
    facts.extend(labeled_list(FactTone::Dim, "labels", labels));
    facts.extend(describe::field_facts(model, &subject));
    facts.push(Fact::with_tone(FactTone::Dim, "UID", row.key.uid.to_string()));
    Some(facts)
}

fn state_fact(model: &Model, row: &PodRow) -> Fact {
    let (health, status) = pod_status(row);
    let tone = match health {
        Health::Broken => FactTone::Bad,
        Health::Changing => FactTone::Attention,
        Health::Ready => FactTone::Good,
        Health::Completed => FactTone::Plain,
    };

    let mut text = status.to_owned();
    if let Some(reason) = row.waiting.as_ref().filter(|reason| **reason != status) {
        text.push_str(&format!(": {reason}"));
    }

    if let Some(end) = row.deleting {
        let remaining = end.since(model.now);
        text.push_str(&if remaining.is_zero() {
            ", grace period expired".to_owned()
        } else {
            format!(", terminates within {}", format_duration(remaining))
        });
    }

    if row.restarts > 0 {
        text.push_str(&format!(", {}", pluralize(usize::try_from(row.restarts).unwrap_or(0), "restart")));
    }
    Fact::with_tone(tone, "state", text)
}

pub(super) fn detail_facts(model: &Model, detail: &PodDetail) -> Vec<Fact> {
    let mut facts = Vec::new();
    for (index, item) in detail.containers.iter().enumerate() {
        let label = if index == 0 { "containers" } else { "" };
        facts.push(container_fact(model, label, item));
        facts.push(Fact::with_tone(FactTone::Dim, "", format!("  image: {}", item.image)));
        facts.extend(
            item.last
                .as_ref()
                .map(|last| Fact::with_tone(FactTone::Attention, "", format!("  last state: {last}"))),
        );
    }
    facts
}

fn container_fact(model: &Model, label: &str, container: &ContainerDetails) -> Fact {
    let is_healthy = container.ready || container.is_init;
    let init = if container.is_init { " (init)" } else { "" };
    let since = container
        .since
        .map(|at| format!(" for {}", pitstop_domain::base::time::format_age(model.now.since(at))));

    let ready = if is_healthy || container.state != "running" { "" } else { ", not ready" };
    let restarts = if container.restarts > 0 {
        format!(", {}", pluralize(usize::try_from(container.restarts).unwrap_or(0), "restart"))
    } else {
        String::new()
    };
    let text = format!(
        "{}{init}: {}{}{ready}{restarts}",
        container.name,
        container.state,
        since.unwrap_or_default()
    );
    Fact::with_tone(if is_healthy { FactTone::Plain } else { FactTone::Attention }, label, text)
}

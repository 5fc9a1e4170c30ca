//! The details page for a node.

use super::state::Subject;
use super::{describe, format_ago};
use crate::dialogs::confirm::host::unreachable_fact;
use crate::model::Model;
use crate::model::usage::{self, NodeLoad};
use crate::panes::pod_count;
use crate::status::alarm::is_unreachable;
use crate::status::phase::{NodePhase, boot_time, node_phase, source_state};
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::text::{and_more, format_bytes, pluralize};
use pitstop_domain::base::time::{format_duration, format_rounded};
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::cluster::host::RebootRequirement;
use pitstop_domain::cluster::scheduling::UnreachableToleration;
use pitstop_domain::{NodeRow, PodRow, Source, Stamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the lines of a node's page.
pub(super) fn facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let mut facts = vec![state_fact(model, row)];
    facts.extend(unreachable_fact(model, &row.name).filter(|_| is_unreachable(model, &row.name)));
    facts.push(Fact::plain(
        "roles",
        if row.roles.is_empty() { "<none>".to_owned() } else { row.roles.join(", ") },
    ));
    facts.extend(row.ready_message.as_ref().map(|message| Fact::with_tone(FactTone::Bad, "reason", message)));
    facts.extend(row.ready_since.map(|since| Fact::plain("since", format_ago(model, since))));
    facts.extend(row.heartbeat.map(|at| Fact::plain("heartbeat", format_ago(model, at))));
    facts.extend(cordon_facts(model, row));
    facts.extend(labeled_list(FactTone::Attention, "pressure", row.pressure.iter().cloned()));

    let (active, informational): (Vec<_>, Vec<_>) =
        row.foreign_locks.iter().partition(|mark| mark.meaning.is_in_use());
    facts.extend(labeled_list(FactTone::Attention, "in use by", active.into_iter().map(ToString::to_string)));
    facts.extend(labeled_list(
        FactTone::Dim,
        "annotated by",
        informational.into_iter().map(ToString::to_string),
    ));

    facts.extend(labeled_list(FactTone::Plain, "taints", row.taints.iter().cloned()));
    facts.extend(etcd_member_facts(model, row));
    facts.push(
        usage::measured(model, row)
            .map_or_else(|| missing_usage_fact(model), |load| load_fact("usage", load)),
    );
    facts.extend(usage::requested(model, row).map(|load| load_fact("requests", load)));
    facts.extend(eviction_facts(model, row));

    let subject = Subject::Node(row.name.clone());
    facts.extend(describe::status_facts(model, &subject));
    facts.push(Fact::plain("kubelet", &*row.version));
    facts.push(kernel_fact(row));
    facts.extend(row.platform().map(|platform| Fact::plain("platform", platform.limit())));
    facts.extend(row.address.iter().map(|address| Fact::plain("address", &**address)));
    facts.extend(row.created.map(|at| Fact::plain("created", format_ago(model, at))));

    facts.push(match boot_time(model, row) {
        Some(at) => Fact::plain("booted", format_ago(model, at)),
        None => Fact::with_tone(FactTone::Dim, "booted", "unknown"),
    });
    facts.push(ssh_fact(model, row));
    facts.push(reboot_needed_fact(model, row));
    facts.extend(power_fact(model, row));
    facts.push(Fact::with_tone(FactTone::Dim, "boot ID", &*row.boot_id));
    facts.push(Fact::with_tone(FactTone::Dim, "machine ID", &*row.machine_id));
    facts.push(Fact::with_tone(FactTone::Dim, "UID", &*row.uid));

    facts.extend(pod_facts(model, row));
    facts.extend(labeled_list(
        FactTone::Dim,
        "labels",
        row.labels.iter().map(|(key, value)| format!("{key}={value}")),
    ));
    facts.extend(describe::field_facts(model, &subject));
    facts
}

const MAX_LISTED_PODS: usize = 3;

/// Lists when the pods of a node that is not Ready will be evicted, earliest first.
fn eviction_facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let Some(since) = row.ready_since.filter(|_| !row.is_ready()) else { return Vec::new() };
    let pods = model.known.cluster.pods().on_node(&row.name);
    let pods: Vec<_> = pods.iter().filter(|pod| pod.needs_eviction()).collect();
    let mut evictions: BTreeMap<Stamp, Vec<String>> = BTreeMap::new();
    for pod in &pods {
        if let UnreachableToleration::Seconds(secs) = pod.unreachable_toleration() {
            evictions
                .entry(since.plus(Duration::from_secs(secs.into())))
                .or_default()
                .push(pod.key.to_string());
        }
    }

    let stay = pods.len() - evictions.values().map(Vec::len).sum::<usize>();
    let stay =
        (stay > 0).then(|| format!("{} until the node recovers or is deleted", pluralize(stay, "pod")));
    let lines = evictions.iter().map(|(at, pods)| {
        let names = pods.iter().take(MAX_LISTED_PODS).map(String::as_str).collect::<Vec<_>>().join(", ");
        let more = pods.len().saturating_sub(MAX_LISTED_PODS);
        let more = and_more(more);
        format!("{}Z {names}{more}", at.time_of_day())
    });

    labeled_list(
        FactTone::Attention,
        "evictions",
        lines.chain(stay.map(|lines| format!("not evicted: {lines}"))),
    )
}

/// Returns the summary shown above a node's pods: its state, problems, forecast, usage and requests.
pub fn summary_facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let mut facts = vec![state_fact(model, row)];
    facts.extend(unreachable_fact(model, &row.name).filter(|_| is_unreachable(model, &row.name)));
    facts.extend(cordon_facts(model, row));
    if !row.pressure.is_empty() {
        facts.push(Fact::with_tone(FactTone::Attention, "pressure", row.pressure.join(", ")));
    }
    facts.push(super::forecast::summary_fact(model, row));
    facts.extend(usage::measured(model, row).map(|load| load_fact("usage", load)));
    facts.extend(usage::requested(model, row).map(|load| load_fact("requests", load)));
    facts
}

/// Describes the node's problems, and what is known of its host.
pub(super) fn host_facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let mut facts = vec![state_fact(model, row)];
    facts.extend(cordon_facts(model, row));
    facts.extend(labeled_list(FactTone::Attention, "pressure", row.pressure.iter().cloned()));
    facts.extend(etcd_member_facts(model, row));
    facts.extend(boot_time(model, row).map(|at| Fact::plain("booted", format_ago(model, at))));
    if crate::status::needs::current(model, row).is_some() {
        facts.push(reboot_needed_fact(model, row));
    }

    facts.extend(row.pool().map(|pool| Fact::plain("pool", pool)));
    facts.extend(row.zone().map(|zone| Fact::plain("zone", zone)));
    facts.push(Fact::plain("kubelet", &*row.version));
    facts.push(kernel_fact(row));
    if model.known.hosts.contains_key(&row.name) || model.known.unreachable.contains_key(&row.name) {
        facts.push(ssh_fact(model, row));
    }
    facts.extend(power_fact(model, row));
    facts
}

fn kernel_fact(row: &NodeRow) -> Fact {
    Fact::plain("kernel", format!("{}, {}", row.kernel, row.os_image))
}

fn load_fact(label: &str, NodeLoad { cpu, memory }: NodeLoad) -> Fact {
    let text = format!(
        "cpu {}m/{}m ({}%), memory {}/{} ({}%)",
        cpu.used,
        cpu.allocatable,
        cpu.percent(),
        format_bytes(memory.used),
        format_bytes(memory.allocatable),
        memory.percent(),
    );
    Fact::plain(label, text)
}

fn missing_usage_fact(model: &Model) -> Fact {
    let reason = match model.known.usage.as_ref().map(|reading| &reading.nodes) {
        Some(Err(failure)) => failure.to_line(),
        _ => "no recent sample from the metrics API".to_owned(),
    };
    Fact::with_tone(FactTone::Dim, "usage", format!("unknown: {reason}"))
}

fn state_fact(model: &Model, row: &NodeRow) -> Fact {
    let phase = node_phase(model, row);
    let tone = match phase {
        NodePhase::Ready => FactTone::Good,
        NodePhase::NotReady(_) | NodePhase::Unknown(_) => FactTone::Bad,
        NodePhase::Starting | NodePhase::Cordoned | NodePhase::Draining { .. } | NodePhase::Rebooting(_) => {
            FactTone::Attention
        }
    };
    if let SourceState::Lost(Some(age)) = source_state(model, Source::Api) {
        let text = format!("{} {} ago; API server unreachable", phase.label(), format_rounded(age));
        return Fact::with_tone(FactTone::Attention, "state", text);
    }
    let cordoned = if row.cordoned && phase != NodePhase::Cordoned { ", cordoned" } else { "" };
    Fact::with_tone(tone, "state", format!("{}{cordoned}", phase.label()))
}

fn ssh_fact(model: &Model, row: &NodeRow) -> Fact {
    let last =
        model.known.hosts.get(&row.name).map(|facts| format!("responded {}", format_ago(model, facts.at)));
    match (model.known.unreachable.get(&row.name), last) {
        (Some(unreachable), last) => {
            let last = last.map(|last| format!("; {last}")).unwrap_or_default();
            let text = format!(
                "unreachable (since {}): {}{last}",
                format_ago(model, unreachable.since),
                unreachable.report.to_line()
            );
            Fact::with_tone(FactTone::Attention, "ssh", text)
        }
        (None, Some(last)) => Fact::plain("ssh", last),
        (None, None) => Fact::with_tone(FactTone::Dim, "ssh", "not checked"),
    }
}

fn power_fact(model: &Model, row: &NodeRow) -> Option<Fact> {
    let reading = model.known.power.get(&row.name)?;
    let at = format_ago(model, reading.at);
    Some(match &reading.state {
        Ok(state) => Fact::plain("power", format!("{state}, {at}")),
        Err(failure) => {
            Fact::with_tone(FactTone::Attention, "power", format!("unknown, {at}: {}", failure.to_line()))
        }
    })
}

fn reboot_needed_fact(model: &Model, row: &NodeRow) -> Fact {
    let Some(check) = crate::status::needs::current(model, row) else {
        return Fact::with_tone(FactTone::Dim, "needs reboot", "unknown; press b to check");
    };

    let at = format_ago(model, check.at);
    match &check.need {
        RebootRequirement::Needed(reasons) => {
            let answer = if check.is_persistent { "yes, despite its last reboot" } else { "yes" };
            Fact::with_tone(
                FactTone::Attention,
                "needs reboot",
                format!("{answer}, {at}: {}", reasons.join("; ")),
            )
        }
        RebootRequirement::NotNeeded => Fact::plain("needs reboot", format!("no, {at}")),
        RebootRequirement::Unknown(reason) => {
            Fact::with_tone(FactTone::Attention, "needs reboot", format!("unknown, {at}: {reason}"))
        }
    }
}

fn cordon_facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let Some(note) = &row.cordon else { return Vec::new() };
    let mut text = format!("by {}", note.holder);
    if let Some(since) = note.since {
        text.push_str(&format!(", {}", format_ago(model, since)));
    }
    if let Some(run) = &note.run {
        text.push_str(&format!(", run {run}"));
    }
    if let Some(reason) = &note.reason {
        text.push_str(&format!(": {reason}"));
    }
    vec![Fact::with_tone(FactTone::Attention, "cordoned", text)]
}

fn etcd_member_facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let clusters = model.known.cluster.etcd.iter().flat_map(|etcd| etcd.clusters());
    let members = clusters.filter_map(|cluster| Some((cluster, cluster.member_on(&row.name)?)));
    members
        .map(|(cluster, member)| {
            let role = match (member.is_leader(), member.learner) {
                (true, _) => "leader",
                (_, true) => "learner",
                _ => "follower",
            };
            let health = if member.health.is_healthy() { "healthy" } else { "unhealthy" };
            let cluster_name =
                if cluster.name.is_empty() { String::new() } else { format!(" ({})", cluster.name) };
            Fact::plain("etcd", format!("{}{cluster_name}: {role}, {health}", member.name))
        })
        .collect()
}

fn pod_facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let Some(number) = pod_count(model, &row.name) else {
        return vec![Fact::with_tone(FactTone::Dim, "pods", "not loaded yet")];
    };
    let capacity = row.pod_capacity.map(|max_pods| format!(" of {max_pods}")).unwrap_or_default();
    let mut facts = vec![Fact::plain("pods", format!("{number}{capacity}"))];
    for pod in model.known.cluster.pods().on_node(&row.name) {
        facts.push(Fact::with_tone(
            if pod.has_ready_condition { FactTone::Plain } else { FactTone::Attention },
            "",
            describe_pod(model, pod),
        ));
    }
    facts
}

fn describe_pod(model: &Model, pod: &PodRow) -> String {
    let mut text = format!("{}  {:?}", pod.key, pod.phase);
    if let Some(reason) = &pod.waiting {
        text.push_str(&format!(" ({reason})"));
    }

    if let Some(end) = pod.deleting {
        let remaining = end.since(model.now);
        text.push_str(&if remaining.is_zero() {
            ", terminating, grace period expired".to_owned()
        } else {
            format!(", terminating within {}", format_duration(remaining))
        });
    }

    if let Some(owner) = &pod.owner {
        text.push_str(&format!(", {} {}", owner.kind, owner.name));
    } else if !pod.mirror {
        text.push_str(", no controller");
    }
    if pod.restarts > 0 {
        text.push_str(&format!(", {}", pluralize(usize::try_from(pod.restarts).unwrap_or(0), "restart")));
    }
    for budget in model.known.cluster.budgets_covering(pod) {
        text.push_str(&format!(", PDB {} allows {}", budget.key.name, budget.allowed));
    }
    text
}

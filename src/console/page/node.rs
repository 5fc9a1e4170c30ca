//! The details page for a node.

use super::{ago, list};
use crate::console::alarm::is_silent;
use crate::console::dialog::host::away_facts;
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::console::panes::pods_on;
use crate::console::phase::{NodePhase, SourceState, booted, node_phase, pulse};
use crate::domain::feed::Source;
use crate::domain::host::Need;
use crate::domain::node::NodeRow;
use crate::domain::placement::StaysFor;
use crate::domain::pod::PodRow;
use crate::domain::text::{bytes, count};
use crate::domain::time::{Stamp, brief, spoken};
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the lines of a node's page.
pub(super) fn facts(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let mut facts = vec![state(model, row)];
    facts.extend(away_facts(model, &row.name).filter(|_| is_silent(model, &row.name)));
    facts.push(Fact::plain("roles", row.roles.join(", ")));
    facts.extend(row.ready_since.map(|since| Fact::plain("since", ago(model, since))));
    facts.extend(row.heartbeat.map(|at| Fact::plain("heartbeat", ago(model, at))));
    facts.extend(cordon(model, row));
    facts.extend(list(FactTone::Attention, "pressure", row.pressure.iter().cloned()));
    let (used, noted): (Vec<_>, Vec<_>) = row.foreign_locks.iter().partition(|mark| mark.meaning.is_in_use());
    facts.extend(list(FactTone::Attention, "in use by", used.into_iter().map(ToString::to_string)));
    facts.extend(list(FactTone::Dim, "marked by", noted.into_iter().map(ToString::to_string)));
    facts.push(Fact::plain("kubelet", &*row.version));
    facts.push(Fact::plain("kernel", format!("{}, {}", row.kernel, row.os_image)));
    facts.extend(row.address.iter().map(|address| Fact::plain("address", &**address)));
    facts.extend(row.created.map(|at| Fact::plain("created", ago(model, at))));
    facts.push(match booted(model, row) {
        Some(at) => Fact::plain("booted", ago(model, at)),
        None => Fact::toned(FactTone::Dim, "booted", "unknown"),
    });
    facts.push(ssh(model, row));
    facts.push(need(model, row));
    facts.extend(power(model, row));
    facts.push(Fact::toned(FactTone::Dim, "boot id", &*row.boot_id));
    facts.push(Fact::toned(FactTone::Dim, "machine id", &*row.machine_id));
    facts.push(Fact::toned(FactTone::Dim, "uid", &*row.uid));
    facts.extend(list(FactTone::Plain, "taints", row.taints.iter().cloned()));
    facts.extend(member(model, row));
    facts.extend(requests(model, row));
    facts.extend(evictions(model, row));
    facts.extend(pods(model, row));
    facts.extend(list(
        FactTone::Dim,
        "labels",
        row.labels.iter().map(|(key, value)| format!("{key}={value}")),
    ));
    facts
}

const NAMED: usize = 3;

/// Lists when the pods of a node that is not Ready will be evicted, earliest first.
fn evictions(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let Some(since) = row.ready_since.filter(|_| !row.is_ready()) else { return Vec::new() };
    let pods = model.known.cluster.pods().on(&row.name);
    let pods: Vec<_> = pods.iter().filter(|pod| pod.has_to_move()).collect();
    let mut leave: BTreeMap<Stamp, Vec<String>> = BTreeMap::new();
    for pod in &pods {
        if let StaysFor::Seconds(secs) = pod.stays_for() {
            leave.entry(since.plus(Duration::from_secs(secs.into()))).or_default().push(pod.key.to_string());
        }
    }
    let stay = pods.len() - leave.values().map(Vec::len).sum::<usize>();
    let stay = (stay > 0).then(|| format!("{} until it is back or gone", count(stay, "pod")));
    let words = leave.iter().map(|(at, pods)| {
        let names = pods.iter().take(NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
        let more = pods.len().saturating_sub(NAMED);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{}Z {names}{more}", at.time_of_day())
    });
    list(FactTone::Attention, "pods leave", words.chain(stay.map(|words| format!("stay: {words}"))))
}

/// Returns the summary shown above a node's pods: its state, problems and resource requests.
pub fn head(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let mut facts = vec![state(model, row)];
    facts.extend(away_facts(model, &row.name).filter(|_| is_silent(model, &row.name)));
    facts.extend(cordon(model, row));
    if !row.pressure.is_empty() {
        facts.push(Fact::toned(FactTone::Attention, "pressure", row.pressure.join(", ")));
    }
    facts.extend(requests(model, row));
    facts
}

fn requests(model: &Model, row: &NodeRow) -> Option<Fact> {
    let have = row.allocatable.as_ref()?;
    let load = model.known.cluster.pods().load(&row.name);
    let share = |used: u64, have: u64| used.saturating_mul(100) / have.max(1);
    let words = format!(
        "cpu {}m of {}m ({}%), memory {} of {} ({}%)",
        load.used.cpu_milli,
        have.cpu_milli,
        share(load.used.cpu_milli, have.cpu_milli),
        bytes(load.used.memory),
        bytes(have.memory),
        share(load.used.memory, have.memory),
    );
    Some(Fact::plain("requests", words))
}

fn state(model: &Model, row: &NodeRow) -> Fact {
    let phase = node_phase(model, row);
    let tone = match phase {
        NodePhase::Ready => FactTone::Good,
        NodePhase::NotReady(_) | NodePhase::Unknown(_) => FactTone::Bad,
        NodePhase::Cordoned | NodePhase::Draining { .. } | NodePhase::Rebooting(_) => FactTone::Attention,
    };
    if let SourceState::Lost(Some(age)) = pulse(model, Source::Api) {
        let words = format!("{} {} ago; the API server does not answer", phase.word(), spoken(age));
        return Fact::toned(FactTone::Attention, "state", words);
    }
    let cordoned = if row.cordoned && phase != NodePhase::Cordoned { ", cordoned" } else { "" };
    Fact::toned(tone, "state", format!("{}{cordoned}", phase.word()))
}

fn ssh(model: &Model, row: &NodeRow) -> Fact {
    let last = model.known.hosts.get(&row.name).map(|facts| format!("answered {}", ago(model, facts.at)));
    match (model.known.away.get(&row.name), last) {
        (Some(away), last) => {
            let last = last.map(|last| format!("; {last}")).unwrap_or_default();
            let words = format!("no answer since {}: {}{last}", ago(model, away.since), away.report.line());
            Fact::toned(FactTone::Attention, "ssh", words)
        }
        (None, Some(last)) => Fact::plain("ssh", last),
        (None, None) => Fact::toned(FactTone::Dim, "ssh", "the host was not asked"),
    }
}

fn power(model: &Model, row: &NodeRow) -> Option<Fact> {
    let reading = model.known.power.get(&row.name)?;
    let at = ago(model, reading.at);
    Some(match &reading.state {
        Ok(state) => Fact::plain("power", format!("{state}, {at}")),
        Err(report) => Fact::toned(FactTone::Attention, "power", format!("unknown, {at}: {}", report.line())),
    })
}

fn need(model: &Model, row: &NodeRow) -> Fact {
    let Some(known) = model.known.needs.get(&row.name) else {
        return Fact::toned(FactTone::Dim, "needs reboot", "unknown; b ask the host");
    };
    let at = ago(model, known.at);
    match &known.need {
        Need::Needed(reasons) => {
            Fact::toned(FactTone::Attention, "needs reboot", format!("yes, {at}: {}", reasons.join("; ")))
        }
        Need::NotNeeded => Fact::plain("needs reboot", format!("no, {at}")),
        Need::Unknown(why) => {
            Fact::toned(FactTone::Attention, "needs reboot", format!("unknown, {at}: {why}"))
        }
    }
}

fn cordon(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let Some(note) = &row.cordon else { return Vec::new() };
    let mut words = format!("by {}", note.holder);
    if let Some(since) = note.since {
        words.push_str(&format!(", {}", ago(model, since)));
    }
    if let Some(run) = &note.run {
        words.push_str(&format!(", run {run}"));
    }
    if let Some(reason) = &note.reason {
        words.push_str(&format!(": {reason}"));
    }
    vec![Fact::toned(FactTone::Attention, "cordoned", words)]
}

fn member(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let clusters = model.known.cluster.etcd.iter().flat_map(|etcd| etcd.clusters());
    let members = clusters.filter_map(|cluster| Some((cluster, cluster.on_node(&row.name)?)));
    members
        .map(|(cluster, member)| {
            let role = match (member.is_leader(), member.learner) {
                (true, _) => "leader",
                (_, true) => "learner",
                _ => "follower",
            };
            let health = if member.health.is_healthy() { "healthy" } else { "not healthy" };
            let of = if cluster.name.is_empty() { String::new() } else { format!(" ({})", cluster.name) };
            Fact::plain("etcd", format!("{}{of}: {role}, {health}", member.name))
        })
        .collect()
}

fn pods(model: &Model, row: &NodeRow) -> Vec<Fact> {
    let Some(number) = pods_on(model, &row.name) else {
        return vec![Fact::toned(FactTone::Dim, "pods", "not loaded yet")];
    };
    let capacity = row.pod_capacity.map(|room| format!(" of {room}")).unwrap_or_default();
    let mut facts = vec![Fact::plain("pods", format!("{number}{capacity}"))];
    for pod in model.known.cluster.pods().on(&row.name) {
        facts.push(Fact::toned(
            if pod.ready { FactTone::Plain } else { FactTone::Attention },
            "",
            pod_words(model, pod),
        ));
    }
    facts
}

fn pod_words(model: &Model, pod: &PodRow) -> String {
    let mut words = format!("{}  {:?}", pod.key, pod.phase);
    if let Some(reason) = &pod.waiting {
        words.push_str(&format!(" ({reason})"));
    }
    if let Some(end) = pod.deleting {
        let left = end.since(model.now);
        words.push_str(&if left.is_zero() {
            ", ending, grace over".to_owned()
        } else {
            format!(", ending within {}", brief(left))
        });
    }
    if let Some(owner) = &pod.owner {
        words.push_str(&format!(", {} {}", owner.kind, owner.name));
    } else if !pod.mirror {
        words.push_str(", no controller");
    }
    if pod.restarts > 0 {
        words.push_str(&format!(", {}", count(usize::try_from(pod.restarts).unwrap_or(0), "restart")));
    }
    for budget in model.known.cluster.budgets_of(pod) {
        words.push_str(&format!(", budget {} allows {}", budget.key.name, budget.allowed));
    }
    words
}

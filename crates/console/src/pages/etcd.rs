//! The details page for an etcd member.

use super::format_ago;
use super::rows::Rows;
use super::state::Subject;
use crate::model::Model;
use crate::panes::history_cell;
use crate::status::phase::describe_quorum;
use crate::widgets::cell::{Tone, text_cell};
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::text::format_bytes;
use pitstop_domain::{EtcdView, MemberHealth, MemberRow, MemberStatus};

/// Writes a member's page: its history, and then its facts.
pub(super) fn write(out: &mut Rows, model: &Model, id: u64) {
    let mut members = model.known.cluster.etcd.iter().flat_map(|etcd| etcd.all_members());
    let history = members.find(|member| member.id == id).map(|row| history_cell(model, row));
    if let Some(history) = history.filter(|history| !history.is_empty()) {
        out.rows.push([text_cell(Tone::Muted, "last 5m   "), history].concat());
    }
    out.facts(&super::facts(model, &Subject::Member(id)));
}

/// Returns the lines of a member's page, or `None` if the member is unknown.
pub(super) fn facts(model: &Model, id: u64) -> Option<Vec<Fact>> {
    let all = model.known.cluster.etcd.as_ref()?;
    let has_member = |cluster: &&EtcdView| cluster.members.iter().any(|member| member.id == id);
    let etcd = all.clusters().find(has_member)?;
    let row = etcd.members.iter().find(|member| member.id == id)?;
    let mut facts = vec![Fact::plain("name", &*row.name), role_fact(row)];
    if !etcd.name.is_empty() {
        facts.push(Fact::plain("cluster", &*etcd.name));
    }
    facts.push(Fact::plain("node", row.node.as_ref().map_or("unknown", |node| node.as_str())));
    facts.extend(health_facts(row));

    let alarms = etcd.alarms();
    facts.extend(labeled_list(
        FactTone::Bad,
        "alarms",
        alarms.iter().map(|alarm| alarm.describe(&etcd.member_name(alarm.member))),
    ));
    facts.extend(labeled_list(FactTone::Attention, "warnings", row.advisories()));

    if let Some(status) = &row.status {
        facts.extend(status_facts(model, status, row.lag));
    }
    facts.push(Fact::plain("access", &*etcd.access));
    facts.extend(labeled_list(FactTone::Attention, "tried", etcd.tried.iter().cloned()));
    facts.extend(etcd.unseen.iter().map(|text| Fact::with_tone(FactTone::Attention, "unknown", &**text)));
    facts.extend(describe_quorum(model).map(|text| Fact::plain("quorum", text)));
    facts.extend(etcd.disagreement.iter().map(|text| Fact::with_tone(FactTone::Bad, "mismatch", &**text)));
    Some(facts)
}

/// Formats a term or revision. Both start at 1, so 0 means that the metrics did not report it.
fn format_or_unknown(number: u64) -> String {
    if number == 0 { "unknown".to_owned() } else { number.to_string() }
}

fn role_fact(row: &MemberRow) -> Fact {
    let role = match (row.is_leader(), row.learner) {
        (true, _) => "leader",
        (_, true) => "learner (non-voting)",
        _ => "follower",
    };
    Fact::plain("role", role)
}

fn health_facts(row: &MemberRow) -> Vec<Fact> {
    match &row.health {
        MemberHealth::Healthy => vec![Fact::with_tone(FactTone::Good, "health", "healthy")],
        MemberHealth::Unhealthy(reasons) => labeled_list(FactTone::Bad, "health", reasons.iter().cloned()),
        MemberHealth::Silent(failure) | MemberHealth::Stopped(failure) => {
            vec![Fact::with_tone(FactTone::Bad, "health", format!("unreachable: {}", failure.to_line()))]
        }
        MemberHealth::Unstarted => {
            vec![Fact::with_tone(
                FactTone::Bad,
                "health",
                "added but not started; counts as an unhealthy voter",
            )]
        }
    }
}

fn status_facts(model: &Model, status: &MemberStatus, lag: Option<u64>) -> Vec<Fact> {
    let mut facts = vec![
        Fact::plain(
            "polled",
            format!("{}, latency {}ms", format_ago(model, status.at), status.latency.as_millis()),
        ),
        Fact::plain("version", &*status.version),
        Fact::plain("term", format_or_unknown(status.term)),
        Fact::plain("index", format!("{} committed, {} applied", status.index, status.applied)),
        Fact::plain("lag", lag.map_or("unknown".to_owned(), |lag| format!("{lag} entries"))),
        Fact::plain(
            "database",
            format!("{}, {} in use", format_bytes(status.db_size), format_bytes(status.db_in_use)),
        ),
        Fact::plain("revision", format_or_unknown(u64::try_from(status.revision).unwrap_or(0))),
    ];

    facts.extend(status.quota.map(|quota| Fact::plain("quota", format_bytes(quota))));
    facts.extend(labeled_list(FactTone::Bad, "errors", status.errors.iter().cloned()));
    if status.downgrading {
        facts.push(Fact::with_tone(FactTone::Attention, "downgrade", "in progress"));
    }
    facts
}

//! The details page for an etcd member.

use super::{ago, list};
use crate::console::dialog::{Fact, FactTone};
use crate::console::model::Model;
use crate::console::phase::quorum_words;
use crate::domain::etcd::{EtcdView, MemberHealth, MemberRow, MemberStatus};
use crate::domain::text::bytes;

/// Returns the lines of a member's page, or `None` if the member is unknown.
pub(super) fn facts(model: &Model, id: u64) -> Option<Vec<Fact>> {
    let all = model.known.cluster.etcd.as_ref()?;
    let has_it = |cluster: &&EtcdView| cluster.members.iter().any(|member| member.id == id);
    let etcd = all.clusters().find(has_it)?;
    let row = etcd.members.iter().find(|member| member.id == id)?;
    let mut facts = vec![Fact::plain("name", &*row.name), role(row)];
    if !etcd.name.is_empty() {
        facts.push(Fact::plain("cluster", &*etcd.name));
    }
    facts.push(Fact::plain("node", row.node.as_ref().map_or("no node known", |node| node.as_str())));
    facts.extend(health(row));
    let alarms = etcd.alarms();
    facts.extend(list(
        FactTone::Bad,
        "alarms",
        alarms.iter().map(|alarm| alarm.words(&etcd.name_of(alarm.member))),
    ));
    facts.extend(list(FactTone::Attention, "advice", row.advice()));
    if let Some(status) = &row.status {
        facts.extend(self::status(model, status, row.lag));
    }
    facts.push(Fact::plain("reached", &*etcd.access));
    facts.extend(list(FactTone::Attention, "tried", etcd.tried.iter().cloned()));
    facts.extend(etcd.unseen.iter().map(|words| Fact::toned(FactTone::Attention, "unknown", &**words)));
    facts.extend(quorum_words(model).map(|words| Fact::plain("quorum", words)));
    facts.extend(etcd.disagreement.iter().map(|words| Fact::toned(FactTone::Bad, "disagreement", &**words)));
    Some(facts)
}

/// Formats a term or revision. Both start at 1, so 0 means that the metrics did not report it.
fn known(number: u64) -> String {
    if number == 0 { "unknown".to_owned() } else { number.to_string() }
}

fn role(row: &MemberRow) -> Fact {
    let word = match (row.is_leader(), row.learner) {
        (true, _) => "leader",
        (_, true) => "learner: does not vote",
        _ => "follower",
    };
    Fact::plain("role", word)
}

fn health(row: &MemberRow) -> Vec<Fact> {
    match &row.health {
        MemberHealth::Healthy => vec![Fact::toned(FactTone::Good, "health", "healthy")],
        MemberHealth::Unhealthy(reasons) => list(FactTone::Bad, "health", reasons.iter().cloned()),
        MemberHealth::Silent(report) => {
            vec![Fact::toned(FactTone::Bad, "health", format!("silent: {}", report.line()))]
        }
        MemberHealth::Unstarted => {
            vec![Fact::toned(
                FactTone::Bad,
                "health",
                "added but never started; it counts as an unhealthy voter",
            )]
        }
    }
}

fn status(model: &Model, status: &MemberStatus, lag: Option<u64>) -> Vec<Fact> {
    let mut facts = vec![
        Fact::plain("read", format!("{}, in {} ms", ago(model, status.at), status.latency.as_millis())),
        Fact::plain("version", &*status.version),
        Fact::plain("term", known(status.term)),
        Fact::plain("index", format!("{} committed, {} applied", status.index, status.applied)),
        Fact::plain("lag", lag.map_or("unknown".to_owned(), |lag| format!("{lag} entries"))),
        Fact::plain("database", format!("{}, {} in use", bytes(status.db_size), bytes(status.db_in_use))),
        Fact::plain("revision", known(u64::try_from(status.revision).unwrap_or(0))),
    ];
    facts.extend(status.quota.map(|quota| Fact::plain("quota", bytes(quota))));
    facts.extend(list(FactTone::Bad, "errors", status.errors.iter().cloned()));
    if status.downgrading {
        facts.push(Fact::toned(FactTone::Attention, "downgrade", "in progress"));
    }
    facts
}

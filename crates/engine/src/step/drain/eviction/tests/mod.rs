//! Tests for the ledger and the per-node drain, using hand-written API responses.

mod late;
mod unsatisfiable;

use super::ledger::{EvictionDecision, Ledger};
use super::node_drain::{DrainAction, NodeDrain};
use super::progress::{DrainSummary, build_progress};
use super::replacement::Replacements;
use crate::setup::reservations::{ReservationPurpose, Reservations};
use pitstop_backend::Error;
use pitstop_backend::error::RefusalClass;
use pitstop_backend::kube::Eviction;
use pitstop_domain::base::selector::Selector;
use pitstop_domain::{
    Amount, BudgetConstraint, BudgetKey, BudgetRow, Delta, DrainOptions, FailureKind, PodKey, PodPhase,
    PodRow, Progress, Shared, UnhealthyPolicy,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

fn pod(name: &str) -> PodRow {
    PodRow {
        key: PodKey { namespace: "shop".into(), name: name.into(), uid: format!("uid-{name}").into() },
        node: Some("w1".into()),
        ..pitstop_domain::cluster::pod::sample_of("shop", "web", name)
    }
}

fn budget(name: &str, allowed: i32) -> BudgetRow {
    BudgetRow {
        key: BudgetKey { namespace: "shop".into(), name: name.into() },
        selector: Selector::default().into(),
        ..pitstop_domain::cluster::budget::sample(
            BudgetConstraint::MinAvailable(Amount::Pods(2)),
            2 + allowed,
            2,
            4,
        )
    }
}

struct Fixture {
    drain: NodeDrain,
    ledger: Ledger,
    replacements: Replacements,
}

impl Fixture {
    fn new(pods: Vec<PodRow>, budgets: Vec<BudgetRow>) -> Self {
        Self::with_options(DrainOptions::default(), pods, budgets, Reservations::default())
    }

    fn with_options(
        options: DrainOptions,
        pods: Vec<PodRow>,
        budgets: Vec<BudgetRow>,
        reserved: Reservations,
    ) -> Self {
        let drain = NodeDrain::new("w1".into(), options, BTreeSet::new());
        let mut fixture =
            Self { drain, ledger: Ledger::new(reserved), replacements: Replacements::new(vec!["w1".into()]) };
        fixture.ledger.apply(Delta::Reset(budgets));
        fixture.apply(Delta::Reset(pods));
        fixture
    }

    fn apply(&mut self, delta: Delta<PodRow>) {
        self.drain.apply_pod_delta(&delta, &BTreeMap::new(), Instant::now());
        self.replacements.apply(&mut self.ledger.cluster, delta);
    }

    fn take_ready(&mut self, limit: usize, now: Instant) -> Vec<PodKey> {
        self.drain.take_ready(limit, &mut self.ledger, &self.replacements, now)
    }

    fn respond(&mut self, key: &PodKey, response: Result<Eviction, Error>, now: Instant) -> DrainAction {
        self.drain.handle_response(key, &response, &mut self.ledger, now)
    }

    fn progress(&self) -> Progress {
        let drains = std::slice::from_ref(&self.drain);
        build_progress(drains, &self.ledger, &self.replacements, &DrainSummary::default(), Instant::now())
    }

    fn take_log(&mut self) -> String {
        self.drain.log.drain(..).map(|message| message.text).collect::<Vec<_>>().join("\n")
    }
}

fn names(keys: &[PodKey]) -> Vec<&str> {
    keys.iter().map(|key| key.name.as_str()).collect()
}

fn refused(refusal: RefusalClass) -> Error {
    let mut error = Error::new(FailureKind::Throttled, "evict", "shop/a", "refused");
    error.refusal = Some(refusal);
    error
}

fn budget_full_error() -> Error {
    refused(RefusalClass::BudgetExhausted {
        budget: None,
        desired_healthy: Some(2),
        current_healthy: Some(2),
    })
}

#[tokio::test(start_paused = true)]
async fn waits_for_pdb_status_between_evictions() {
    let mut fixture = Fixture::new(vec![pod("a"), pod("b"), pod("c")], vec![budget("web", 1)]);
    let now = Instant::now();
    let first = fixture.take_ready(16, now);
    assert_eq!(names(&first), ["a"]);
    assert!(fixture.take_ready(16, now).is_empty(), "an eviction is in flight");
    assert!(matches!(fixture.respond(&first[0], Ok(Eviction::Accepted), now), DrainAction::Continue));
    assert!(fixture.take_ready(16, now).is_empty(), "spent, and the status has not caught up");
    fixture.ledger.apply(Delta::Upsert(budget("web", 0)));
    assert!(fixture.take_ready(16, now).is_empty());
    let text = fixture.progress().items.join("\n");
    assert!(text.contains("shop/b: waiting for PDB shop/web (requires 2, has 2)"), "{text}");
    fixture.ledger.apply(Delta::Upsert(budget("web", 1)));
    assert_eq!(names(&fixture.take_ready(16, now)), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn does_not_evict_while_resolution_holds_pdb() {
    let reserved = Reservations::default();
    let key = budget("web", 1).key;
    let mut fixture = Fixture::with_options(
        DrainOptions::default(),
        vec![pod("a")],
        vec![budget("web", 1)],
        reserved.clone(),
    );

    let now = Instant::now();
    let hold = reserved.try_reserve(&key, ReservationPurpose::Resolution);
    assert!(fixture.take_ready(16, now).is_empty());
    assert!(fixture.progress().items[0].contains("reserved for a remedy"), "{:?}", fixture.progress());

    drop(hold);
    assert_eq!(names(&fixture.take_ready(16, now)), ["a"]);
    assert_eq!(reserved.purpose(&key), Some(ReservationPurpose::Eviction));
}

#[tokio::test(start_paused = true)]
async fn stale_status_does_not_restore_disruptions() {
    let mut fixture = Fixture::new(vec![pod("a"), pod("b"), pod("c")], vec![budget("web", 2)]);
    let now = Instant::now();
    let first = fixture.take_ready(16, now);
    fixture.respond(&first[0], Ok(Eviction::Accepted), now);
    // This status was written before the server decremented the PDB, but arrives after the response.
    fixture.ledger.apply(Delta::Upsert(budget("web", 2)));

    let second = fixture.take_ready(16, now);
    assert_eq!(names(&second), ["b"]);

    fixture.respond(&second[0], Ok(Eviction::Accepted), now);
    fixture.ledger.apply(Delta::Upsert(BudgetRow { disrupted: vec!["a".into()], ..budget("web", 1) }));
    assert!(
        fixture.take_ready(16, now).is_empty(),
        "b used the disruption, but the status does not show it yet"
    );

    fixture.ledger.apply(Delta::Upsert(BudgetRow { disrupted: vec!["b".into()], ..budget("web", 1) }));
    assert_eq!(names(&fixture.take_ready(16, now)), ["c"]);
}

#[tokio::test(start_paused = true)]
async fn sends_one_eviction_per_pdb_at_a_time() {
    let mut fixture = Fixture::new(vec![pod("a"), pod("b"), pod("c")], vec![budget("web", 3)]);
    let now = Instant::now();
    for name in ["a", "b", "c"] {
        let next = fixture.take_ready(16, now);
        assert_eq!(names(&next), [name]);
        fixture.respond(&next[0], Ok(Eviction::Accepted), now);
    }
    assert!(fixture.take_ready(16, now).is_empty());
}

#[tokio::test(start_paused = true)]
async fn evicts_pods_without_pdb_concurrently_up_to_limit() {
    let pods = (0..20).map(|index| pod(&format!("p{index:02}"))).collect();
    let mut fixture = Fixture::new(pods, Vec::new());
    let now = Instant::now();
    assert_eq!(fixture.take_ready(16, now).len(), 16);
    assert_eq!(fixture.take_ready(0, now).len(), 0);
    assert_eq!(fixture.take_ready(16, now).len(), 4);
}

#[tokio::test(start_paused = true)]
async fn retries_refusal_after_status_change_or_delay() {
    let mut fixture = Fixture::new(vec![pod("a")], vec![budget("web", 1)]);
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    fixture.respond(&sent[0], Err(budget_full_error()), now);
    assert!(fixture.take_ready(16, now + Duration::from_secs(4)).is_empty());

    let due = fixture.ledger.next_wake().expect("a moment");
    assert!(
        fixture.progress().items[0].contains("(requires 2, has 2); retrying in"),
        "{:?}",
        fixture.progress()
    );
    assert_eq!(names(&fixture.take_ready(16, due)), ["a"]);

    fixture.respond(&sent[0], Err(budget_full_error()), now);
    fixture.ledger.apply(Delta::Upsert(budget("web", 1)));
    assert_eq!(names(&fixture.take_ready(16, now)), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn honors_retry_after() {
    let mut fixture = Fixture::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    let mut error = refused(RefusalClass::Throttled);
    error.retry_after = Some(Duration::from_secs(7));
    fixture.respond(&sent[0], Err(error), now);
    assert!(fixture.take_ready(16, now + Duration::from_millis(6900)).is_empty());
    assert_eq!(fixture.take_ready(16, now + Duration::from_secs(7)).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn continues_after_unreachable_and_forbidden() {
    let mut fixture = Fixture::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    let unavailable = Error::new(FailureKind::Unreachable, "evict", "shop/a", "connection refused");
    assert!(matches!(fixture.respond(&sent[0], Err(unavailable), now), DrainAction::Continue));
    assert_eq!(fixture.take_ready(16, now + Duration::from_secs(2)).len(), 1);
    let forbidden = Error {
        kind: FailureKind::Forbidden,
        ..refused(RefusalClass::Forbidden("create pods/eviction".into()))
    };
    assert!(matches!(fixture.respond(&sent[0], Err(forbidden), now), DrainAction::Continue));
}

#[tokio::test(start_paused = true)]
async fn pod_is_done_when_its_uid_is_gone() {
    let mut fixture = Fixture::new(vec![pod("db-0")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    fixture.respond(&sent[0], Ok(Eviction::Accepted), now);
    assert!(!fixture.drain.is_done());
    fixture.apply(Delta::Remove(pod("db-0")));
    assert!(fixture.drain.is_done());
    assert_eq!(fixture.drain.removed_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn relist_detects_removed_pods() {
    let mut fixture = Fixture::new(vec![pod("a"), pod("b")], Vec::new());
    fixture.apply(Delta::Reset(vec![pod("b")]));
    assert_eq!((fixture.drain.removed_count(), fixture.drain.is_done()), (1, false));
}

#[test]
fn refusal_names_pod_and_required_flag() {
    let mut bare = pod("bare");
    bare.owner = None;
    let refusal = Fixture::new(vec![bare, pod("a")], Vec::new()).drain.refusal().expect("a refusal");
    assert_eq!(refusal.kind, FailureKind::Denied);
    assert!(refusal.to_line().contains("shop/bare") && refusal.to_line().contains("--force"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn ledger_predicts_api_server_decision() {
    let decide = |pod: &PodRow, budgets: Vec<BudgetRow>| {
        let mut ledger = Ledger::default();
        ledger.apply(Delta::Reset(budgets));
        ledger.decide(pod, Instant::now())
    };
    let assert_waits = |decide: EvictionDecision, expected: &str| match decide {
        EvictionDecision::Wait(wait) => assert!(wait.reason.contains(expected), "{wait:?}"),
        EvictionDecision::Now(_) => panic!("sent, although {expected}"),
    };

    let web = pod("a");
    let unready = PodRow { has_ready_condition: false, ..pod("a") };
    assert_eq!(
        decide(&web, vec![budget("one", 1), budget("two", 1)]),
        EvictionDecision::Now(None),
        "webhooks answer first"
    );
    assert_waits(decide(&web, vec![BudgetRow { observed: 0, ..budget("web", 1) }]), "status is out of date");

    let unsatisfiable = BudgetRow { demand: BudgetConstraint::Nothing, ..budget("web", 0) };
    assert_eq!(
        decide(&web, vec![unsatisfiable.clone()]),
        EvictionDecision::Now(Some(unsatisfiable.key)),
        "here too"
    );
    assert_eq!(
        decide(&unready, vec![budget("web", 0)]),
        EvictionDecision::Now(None),
        "the PDB is satisfied without it"
    );

    let unmet = BudgetRow { healthy: 1, ..budget("web", 0) };
    assert_waits(decide(&unready, vec![unmet.clone()]), "requires 2, has 1");

    let lenient = BudgetRow { unhealthy: UnhealthyPolicy::AlwaysAllow, ..unmet };
    assert_eq!(decide(&unready, vec![lenient]), EvictionDecision::Now(None));
    assert_eq!(
        decide(&PodRow { phase: PodPhase::Pending, ..pod("a") }, vec![budget("web", 0)]),
        EvictionDecision::Now(None)
    );
}

#[tokio::test(start_paused = true)]
async fn does_not_retry_failed_eviction_of_terminating_pod() {
    let mut fixture = Fixture::new(vec![pod("a")], vec![budget("web", 1)]);
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    let terminating = PodRow { deleting: Some(pitstop_backend::clock::now()), ..pod("a") };
    fixture.apply(Delta::Upsert(terminating));
    let unavailable = Error::new(FailureKind::Timeout, "evict", "shop/a", "no answer");
    assert!(matches!(fixture.respond(&sent[0], Err(unavailable), now), DrainAction::Continue));
    let later = now + Duration::from_secs(30);
    assert!(fixture.take_ready(16, later).is_empty());
    assert_eq!(fixture.drain.next_wake(), None, "nothing is to be done");
    assert!(fixture.progress().items[0].contains("terminating"), "{:?}", fixture.progress());
}

#[tokio::test(start_paused = true)]
async fn caps_retry_after() {
    let mut fixture = Fixture::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    let error = Error { retry_after: Some(Duration::from_hours(5)), ..refused(RefusalClass::Throttled) };
    fixture.respond(&sent[0], Err(error), now);
    assert_eq!(fixture.take_ready(16, now + Duration::from_mins(1)).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn progress_shows_list_error() {
    let summary = DrainSummary {
        source_error: Some("connection refused"),
        is_listing: true,
        ..DrainSummary::default()
    };
    let drains = [NodeDrain::new("w1".into(), DrainOptions::default(), BTreeSet::new())];
    let text =
        build_progress(&drains, &Ledger::default(), &Replacements::default(), &summary, Instant::now()).text;
    assert!(text.starts_with("listing pods") && text.ends_with("connection refused"), "{text}");
}

fn with_priority(name: &str, priority: i32) -> PodRow {
    let mut row =
        PodRow { labels: Shared::default(), ..pod(name) }.with_spec(|spec| spec.priority = priority);
    // This namespace has no PDB.
    row.key.namespace = "infra".into();
    row
}

#[tokio::test(start_paused = true)]
async fn starts_next_wave_after_previous_is_gone() {
    let mut fixture = Fixture::new(vec![with_priority("csi", 1000), with_priority("web", 0)], Vec::new());
    let now = Instant::now();
    let first = fixture.take_ready(16, now);
    assert_eq!(names(&first), ["web"]);
    fixture.respond(&first[0], Ok(Eviction::Accepted), now);
    assert!(fixture.take_ready(16, now).is_empty(), "it still terminates");
    assert!(fixture.progress().items.iter().any(|item| item.contains("waiting for default-priority pods")));
    fixture.apply(Delta::Remove(with_priority("web", 0)));
    assert_eq!(names(&fixture.take_ready(16, now)), ["csi"]);
}

#[tokio::test(start_paused = true)]
async fn blocked_pod_does_not_delay_next_wave() {
    let unsatisfiable =
        BudgetRow { demand: BudgetConstraint::MaxUnavailable(Amount::Pods(0)), ..budget("web", 0) };
    let mut fixture = Fixture::new(vec![with_priority("csi", 1000), pod("web")], vec![unsatisfiable]);
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    assert_eq!(names(&sent), ["web"], "a webhook may move it: one eviction request is sent");
    fixture.respond(&sent[0], Err(budget_full_error()), now);
    assert_eq!(names(&fixture.take_ready(16, now)), ["csi"]);
    assert!(fixture.take_log().contains("without waiting for shop/web (blocked by PDB shop/web"));
    assert!(fixture.progress().text.contains("1 pod is stuck"), "{}", fixture.progress().text);
}

#[tokio::test(start_paused = true)]
async fn waiting_pod_delays_next_wave_for_one_minute() {
    let mut fixture = Fixture::new(vec![with_priority("csi", 1000), pod("web")], vec![budget("web", 0)]);
    let now = Instant::now();
    assert!(fixture.take_ready(16, now).is_empty());
    assert!(fixture.take_ready(16, now + Duration::from_secs(50)).is_empty());
    assert_eq!(names(&fixture.take_ready(16, now + Duration::from_secs(61))), ["csi"]);
}

#[tokio::test(start_paused = true)]
async fn cluster_dns_waits_unless_it_has_ready_sibling() {
    let dns = |name: &str, node: &str| {
        let mut row = with_priority(name, 2_000_000_000);
        row.labels.insert("k8s-app".into(), "kube-dns".into());
        row.owner.as_mut().expect("an owner").uid = "dns".into();
        PodRow { node: Some(node.into()), ..row }
    };

    let now = Instant::now();
    for (sibling, next) in [(None, &[][..]), (Some(dns("dns-2", "w2")), &["dns-1"][..])] {
        let mut pods = vec![dns("dns-1", "w1"), with_priority("web", 0)];
        pods.extend(sibling);
        let mut fixture = Fixture::new(pods, Vec::new());
        let first = fixture.take_ready(16, now);
        assert_eq!(names(&first), ["web"]);
        fixture.respond(&first[0], Ok(Eviction::Accepted), now);
        assert_eq!(names(&fixture.take_ready(16, now)), next);
    }
}

#[tokio::test(start_paused = true)]
async fn ignores_pod_that_returns_to_node() {
    let mut fixture = Fixture::new(vec![pod("db-0"), pod("web")], Vec::new());
    let now = Instant::now();
    for key in fixture.take_ready(16, now) {
        fixture.respond(&key, Ok(Eviction::Accepted), now);
    }
    fixture.apply(Delta::Remove(pod("db-0")));

    let mut recreated = pod("db-0");
    recreated.key.uid = "uid-new".into();
    fixture.apply(Delta::Upsert(recreated.clone()));
    assert!(fixture.take_ready(16, now).is_empty());
    assert!(fixture.take_log().contains("was recreated on w1 with a new UID"));

    // A replacement that tolerates the cordon is ignored too.
    let mut other = pod("web-2");
    other.tolerates_cordon = true;
    fixture.apply(Delta::Upsert(other));
    fixture.apply(Delta::Remove(pod("web")));
    assert!(fixture.take_ready(16, now).is_empty());
    assert!(
        fixture.drain.is_done()
            && fixture
                .drain
                .describe_late_arrivals(false)
                .chain(fixture.drain.describe_late_arrivals(true))
                .count()
                == 2
    );

    // A pod that was bound just as the node was cordoned must be evicted.
    let late = PodRow { owner: None, ..pod("late") };
    fixture.apply(Delta::Upsert(PodRow { owner: pod("x").owner, ..late }));
    assert_eq!(names(&fixture.take_ready(16, now)), ["late"]);
}

#[tokio::test(start_paused = true)]
async fn reports_stuck_pod_once() {
    let end = pitstop_backend::clock::now();
    let held = PodRow { deleting: Some(pitstop_domain::base::time::Stamp(end.0 - 60_000)), ..pod("a") }
        .with_spec(|spec| spec.finalizers = vec!["example.net/x".into()]);
    let mut fixture = Fixture::new(vec![held.clone()], Vec::new());
    fixture.drain.reclassify(&BTreeMap::new());
    assert!(fixture.take_log().contains("shop/a is stuck: blocked by finalizer example.net/x"));
    fixture.drain.reclassify(&BTreeMap::new());
    assert_eq!(fixture.take_log(), "", "once");
    let mut fixture = Fixture::new(vec![held.with_spec(|spec| spec.finalizers = Vec::new())], Vec::new());
    assert!(fixture.progress().items[0].contains("w1 has not removed the pod"), "{:?}", fixture.progress());
    fixture.drain.host.is_not_ready = true;
    assert!(fixture.progress().items[0].contains("w1 has been unreachable"), "{:?}", fixture.progress());
    assert!(fixture.drain.next_wake().is_none());
}

#[tokio::test(start_paused = true)]
async fn estimates_remaining_time_from_eviction_rate() {
    let pods = ["a", "b", "c", "d"].map(pod).to_vec();
    let mut fixture = Fixture::new(pods, vec![budget("web", 1)]);
    for name in ["a", "b"] {
        let now = Instant::now();
        let next = fixture.take_ready(16, now);
        assert_eq!(names(&next), [name]);
        fixture.respond(&next[0], Ok(Eviction::Accepted), now);
        assert!(fixture.take_ready(16, now).is_empty());
        tokio::time::advance(Duration::from_secs(2)).await;
        fixture.apply(Delta::Remove(pod(name)));
        tokio::time::advance(Duration::from_secs(8)).await;
        if name == "a" {
            fixture.ledger.apply(Delta::Upsert(budget("web", 1)));
        }
    }

    let text = fixture.progress().text;
    assert_eq!(text, "2 of 4 pods removed, 0 terminating, 2 waiting; about 22s left");
}

#[tokio::test(start_paused = true)]
async fn pauses_when_server_is_throttling() {
    let mut fixture = Fixture::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    let error = Error { retry_after: Some(Duration::from_secs(7)), ..refused(RefusalClass::Throttled) };
    assert!(
        matches!(fixture.respond(&sent[0], Err(error), now), DrainAction::PauseUntil(until) if until == now + Duration::from_secs(7))
    );
    assert!(fixture.progress().items[0].contains("retrying in"), "{:?}", fixture.progress());
}

#[tokio::test(start_paused = true)]
async fn delays_retry_of_refused_unready_pod() {
    let mut fixture =
        Fixture::new(vec![PodRow { has_ready_condition: false, ..pod("a") }], vec![budget("web", 0)]);
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    assert_eq!(names(&sent), ["a"], "the PDB is satisfied without it");
    fixture.respond(&sent[0], Err(budget_full_error()), now);
    assert!(fixture.take_ready(16, now + Duration::from_secs(4)).is_empty());
    assert_eq!(fixture.take_ready(16, now + Duration::from_secs(8)).len(), 1);
}

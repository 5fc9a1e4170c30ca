//! Tests for the ledger and the per-node drain, using hand-written API responses.

mod late;
mod never;

use super::ledger::{EvictionTurn, Ledger};
use super::node_drain::{AfterEviction, NodeDrain};
use super::show::{DrainSummary, progress};
use super::successor::Successors;
use crate::backend::error::{Error, RefusalClass};
use crate::backend::kube::Eviction;
use crate::domain::budget::{Amount, BudgetRow, Demand, UnhealthyPolicy};
use crate::domain::config::DrainOptions;
use crate::domain::feed::Delta;
use crate::domain::ids::{BudgetKey, PodKey};
use crate::domain::pod::{PodPhase, PodRow};
use crate::domain::report::FailureKind;
use crate::domain::run::Progress;
use crate::domain::selector::Selector;
use crate::domain::shared::Shared;
use crate::engine::reserved::{ReservationPurpose, Reserved};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

fn pod(name: &str) -> PodRow {
    PodRow {
        key: PodKey { namespace: "shop".into(), name: name.into(), uid: format!("uid-{name}").into() },
        node: Some("w1".into()),
        ..crate::domain::pod::sample_of("shop", "web", name)
    }
}

fn budget(name: &str, allowed: i32) -> BudgetRow {
    BudgetRow {
        key: BudgetKey { namespace: "shop".into(), name: name.into() },
        selector: Selector::default().into(),
        ..crate::domain::budget::sample(Demand::MinAvailable(Amount::Pods(2)), 2 + allowed, 2, 4)
    }
}

struct Bench {
    drain: NodeDrain,
    ledger: Ledger,
    elsewhere: Successors,
}

impl Bench {
    fn new(pods: Vec<PodRow>, budgets: Vec<BudgetRow>) -> Self {
        Self::with(DrainOptions::default(), pods, budgets, Reserved::default())
    }

    fn with(options: DrainOptions, pods: Vec<PodRow>, budgets: Vec<BudgetRow>, reserved: Reserved) -> Self {
        let drain = NodeDrain::new("w1".into(), options, BTreeSet::new());
        let mut bench =
            Self { drain, ledger: Ledger::new(reserved), elsewhere: Successors::new(vec!["w1".into()]) };
        bench.ledger.apply(Delta::Reset(budgets));
        bench.see(Delta::Reset(pods));
        bench
    }

    fn see(&mut self, delta: Delta<PodRow>) {
        self.drain.pods_changed(&delta, &BTreeMap::new(), Instant::now());
        self.elsewhere.changed(&mut self.ledger.cluster, delta);
    }

    fn take(&mut self, room: usize, now: Instant) -> Vec<PodKey> {
        self.drain.take_ready(room, &mut self.ledger, &self.elsewhere, now)
    }

    fn answer(&mut self, key: &PodKey, answer: Result<Eviction, Error>, now: Instant) -> AfterEviction {
        self.drain.answered(key, &answer, &mut self.ledger, now)
    }

    fn shown(&self) -> Progress {
        let drains = std::slice::from_ref(&self.drain);
        progress(drains, &self.ledger, &self.elsewhere, &DrainSummary::default(), Instant::now())
    }

    fn news(&mut self) -> String {
        self.drain.take_news().into_iter().map(|(text, _)| text).collect::<Vec<_>>().join("\n")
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

fn full() -> Error {
    refused(RefusalClass::BudgetFull { budget: None, needs: Some(2), has: Some(2) })
}

#[tokio::test(start_paused = true)]
async fn one_at_a_time_per_budget_and_the_next_when_its_status_shows_room() {
    let mut bench = Bench::new(vec![pod("a"), pod("b"), pod("c")], vec![budget("web", 1)]);
    let now = Instant::now();
    let first = bench.take(16, now);
    assert_eq!(names(&first), ["a"]);
    assert!(bench.take(16, now).is_empty(), "one is on its way");
    assert!(matches!(bench.answer(&first[0], Ok(Eviction::Accepted), now), AfterEviction::GoOn));
    assert!(bench.take(16, now).is_empty(), "spent, and the status has not caught up");
    bench.ledger.apply(Delta::Upsert(budget("web", 0)));
    assert!(bench.take(16, now).is_empty());
    let text = bench.shown().items.join("\n");
    assert!(text.contains("shop/b: waiting for budget shop/web (needs 2, has 2)"), "{text}");
    bench.ledger.apply(Delta::Upsert(budget("web", 1)));
    assert_eq!(names(&bench.take(16, now)), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn the_room_of_a_budget_that_a_resolution_holds_is_not_spent() {
    let reserved = Reserved::default();
    let key = budget("web", 1).key;
    let mut bench =
        Bench::with(DrainOptions::default(), vec![pod("a")], vec![budget("web", 1)], reserved.clone());
    let now = Instant::now();
    let hold = reserved.try_hold(&key, ReservationPurpose::Resolution);
    assert!(bench.take(16, now).is_empty());
    assert!(bench.shown().items[0].contains("held for a resolution"), "{:?}", bench.shown());
    drop(hold);
    assert_eq!(names(&bench.take(16, now)), ["a"]);
    assert_eq!(reserved.purpose(&key), Some(ReservationPurpose::Eviction));
}

#[tokio::test(start_paused = true)]
async fn a_status_from_before_the_eviction_does_not_give_its_room_back() {
    let mut bench = Bench::new(vec![pod("a"), pod("b"), pod("c")], vec![budget("web", 2)]);
    let now = Instant::now();
    let first = bench.take(16, now);
    bench.answer(&first[0], Ok(Eviction::Accepted), now);
    // This status was written before the server decremented the PDB, but arrives after the response.
    bench.ledger.apply(Delta::Upsert(budget("web", 2)));
    let second = bench.take(16, now);
    assert_eq!(names(&second), ["b"]);
    bench.answer(&second[0], Ok(Eviction::Accepted), now);
    bench.ledger.apply(Delta::Upsert(BudgetRow { disrupted: vec!["a".into()], ..budget("web", 1) }));
    assert!(bench.take(16, now).is_empty(), "the room of b is spent, though not shown yet");
    bench.ledger.apply(Delta::Upsert(BudgetRow { disrupted: vec!["b".into()], ..budget("web", 1) }));
    assert_eq!(names(&bench.take(16, now)), ["c"]);
}

#[tokio::test(start_paused = true)]
async fn room_for_three_is_still_one_request_at_a_time() {
    let mut bench = Bench::new(vec![pod("a"), pod("b"), pod("c")], vec![budget("web", 3)]);
    let now = Instant::now();
    for name in ["a", "b", "c"] {
        let next = bench.take(16, now);
        assert_eq!(names(&next), [name]);
        bench.answer(&next[0], Ok(Eviction::Accepted), now);
    }
    assert!(bench.take(16, now).is_empty());
}

#[tokio::test(start_paused = true)]
async fn pods_without_a_budget_go_together_up_to_the_limit() {
    let pods = (0..20).map(|index| pod(&format!("p{index:02}"))).collect();
    let mut bench = Bench::new(pods, Vec::new());
    let now = Instant::now();
    assert_eq!(bench.take(16, now).len(), 16);
    assert_eq!(bench.take(0, now).len(), 0);
    assert_eq!(bench.take(16, now).len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_refused_budget_is_asked_again_when_it_changes_or_after_a_while() {
    let mut bench = Bench::new(vec![pod("a")], vec![budget("web", 1)]);
    let now = Instant::now();
    let sent = bench.take(16, now);
    bench.answer(&sent[0], Err(full()), now);
    assert!(bench.take(16, now + Duration::from_secs(4)).is_empty());
    let due = bench.ledger.next_wake().expect("a moment");
    assert!(bench.shown().items[0].contains("(needs 2, has 2); asked again in"), "{:?}", bench.shown());
    assert_eq!(names(&bench.take(16, due)), ["a"]);
    bench.answer(&sent[0], Err(full()), now);
    bench.ledger.apply(Delta::Upsert(budget("web", 1)));
    assert_eq!(names(&bench.take(16, now)), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn what_the_server_asks_for_is_waited_for() {
    let mut bench = Bench::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = bench.take(16, now);
    let mut error = refused(RefusalClass::Throttled);
    error.retry_after = Some(Duration::from_secs(7));
    bench.answer(&sent[0], Err(error), now);
    assert!(bench.take(16, now + Duration::from_millis(6900)).is_empty());
    assert_eq!(bench.take(16, now + Duration::from_secs(7)).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_missing_right_stops_the_drain_and_the_api_going_away_does_not() {
    let mut bench = Bench::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = bench.take(16, now);
    let away = Error::new(FailureKind::Unreachable, "evict", "shop/a", "connection refused");
    assert!(matches!(bench.answer(&sent[0], Err(away), now), AfterEviction::GoOn));
    assert_eq!(bench.take(16, now + Duration::from_secs(2)).len(), 1);
    let forbidden = Error {
        kind: FailureKind::Forbidden,
        ..refused(RefusalClass::Forbidden("create pods/eviction".into()))
    };
    assert!(matches!(bench.answer(&sent[0], Err(forbidden), now), AfterEviction::Stop(_)));
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_done_when_its_uid_is_gone() {
    let mut bench = Bench::new(vec![pod("db-0")], Vec::new());
    let now = Instant::now();
    let sent = bench.take(16, now);
    bench.answer(&sent[0], Ok(Eviction::Accepted), now);
    assert!(!bench.drain.is_done());
    bench.see(Delta::Remove(pod("db-0")));
    assert!(bench.drain.is_done());
    assert_eq!(bench.drain.gone(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_list_anew_tells_what_vanished_while_nobody_looked() {
    let mut bench = Bench::new(vec![pod("a"), pod("b")], Vec::new());
    bench.see(Delta::Reset(vec![pod("b")]));
    assert_eq!((bench.drain.gone(), bench.drain.is_done()), (1, false));
}

#[test]
fn refused_pods_are_named_with_their_option() {
    let mut bare = pod("bare");
    bare.owner = None;
    let refusal = Bench::new(vec![bare, pod("a")], Vec::new()).drain.refusal().expect("a refusal");
    assert_eq!(refusal.kind, FailureKind::Denied);
    assert!(refusal.line().contains("shop/bare") && refusal.line().contains("--force"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn the_ledger_knows_what_the_server_would_say() {
    let turn = |pod: &PodRow, budgets: Vec<BudgetRow>| {
        let mut ledger = Ledger::default();
        ledger.apply(Delta::Reset(budgets));
        ledger.turn(pod, Instant::now())
    };
    let waits = |turn: EvictionTurn, words: &str| match turn {
        EvictionTurn::Wait(wait) => assert!(wait.why.contains(words), "{wait:?}"),
        EvictionTurn::Now(_) => panic!("sent, although {words}"),
    };
    let web = pod("a");
    let unready = PodRow { ready: false, ..pod("a") };
    assert_eq!(
        turn(&web, vec![budget("one", 1), budget("two", 1)]),
        EvictionTurn::Now(None),
        "webhooks answer first"
    );
    waits(turn(&web, vec![BudgetRow { observed: 0, ..budget("web", 1) }]), "older than its spec");
    let never = BudgetRow { demand: Demand::Nothing, ..budget("web", 0) };
    assert_eq!(turn(&web, vec![never.clone()]), EvictionTurn::Now(Some(never.key)), "here too");
    assert_eq!(
        turn(&unready, vec![budget("web", 0)]),
        EvictionTurn::Now(None),
        "the budget is met without it"
    );
    let unmet = BudgetRow { healthy: 1, ..budget("web", 0) };
    waits(turn(&unready, vec![unmet.clone()]), "needs 2, has 1");
    let lenient = BudgetRow { unhealthy: UnhealthyPolicy::AlwaysAllow, ..unmet };
    assert_eq!(turn(&unready, vec![lenient]), EvictionTurn::Now(None));
    assert_eq!(
        turn(&PodRow { phase: PodPhase::Pending, ..pod("a") }, vec![budget("web", 0)]),
        EvictionTurn::Now(None)
    );
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_failed_after_the_pod_was_seen_going_keeps_nobody_busy() {
    let mut bench = Bench::new(vec![pod("a")], vec![budget("web", 1)]);
    let now = Instant::now();
    let sent = bench.take(16, now);
    let going = PodRow { deleting: Some(crate::backend::clock::now()), ..pod("a") };
    bench.see(Delta::Upsert(going));
    let away = Error::new(FailureKind::Timeout, "evict", "shop/a", "no answer");
    assert!(matches!(bench.answer(&sent[0], Err(away), now), AfterEviction::GoOn));
    let later = now + Duration::from_secs(30);
    assert!(bench.take(16, later).is_empty());
    assert_eq!(bench.drain.next_wake(), None, "nothing is to be done");
    assert!(bench.shown().items[0].contains("terminating"), "{:?}", bench.shown());
}

#[tokio::test(start_paused = true)]
async fn no_server_makes_the_drain_wait_for_hours() {
    let mut bench = Bench::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = bench.take(16, now);
    let error = Error { retry_after: Some(Duration::from_hours(5)), ..refused(RefusalClass::Throttled) };
    bench.answer(&sent[0], Err(error), now);
    assert_eq!(bench.take(16, now + Duration::from_mins(1)).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_cannot_list_says_so() {
    let over =
        DrainSummary { trouble: Some("connection refused"), is_listing: true, ..DrainSummary::default() };
    let drains = [NodeDrain::new("w1".into(), DrainOptions::default(), BTreeSet::new())];
    let text = progress(&drains, &Ledger::default(), &Successors::default(), &over, Instant::now()).text;
    assert!(text.starts_with("listing the pods") && text.ends_with("connection refused"), "{text}");
}

fn with_priority(name: &str, priority: i32) -> PodRow {
    let mut row = PodRow { priority, labels: Shared::default(), ..pod(name) };
    // This namespace has no PDB.
    row.key.namespace = "infra".into();
    row
}

#[tokio::test(start_paused = true)]
async fn a_wave_begins_when_the_one_before_it_is_gone() {
    let mut bench = Bench::new(vec![with_priority("csi", 1000), with_priority("web", 0)], Vec::new());
    let now = Instant::now();
    let first = bench.take(16, now);
    assert_eq!(names(&first), ["web"]);
    bench.answer(&first[0], Ok(Eviction::Accepted), now);
    assert!(bench.take(16, now).is_empty(), "it still terminates");
    assert!(bench.shown().items.iter().any(|item| item.contains("waits for the ordinary pods")));
    bench.see(Delta::Remove(with_priority("web", 0)));
    assert_eq!(names(&bench.take(16, now)), ["csi"]);
}

#[tokio::test(start_paused = true)]
async fn what_never_goes_holds_no_wave_back_and_that_is_said() {
    let never = BudgetRow { demand: Demand::MaxUnavailable(Amount::Pods(0)), ..budget("web", 0) };
    let mut bench = Bench::new(vec![with_priority("csi", 1000), pod("web")], vec![never]);
    let now = Instant::now();
    let asked = bench.take(16, now);
    assert_eq!(names(&asked), ["web"], "a webhook may move it: the server is asked once");
    bench.answer(&asked[0], Err(full()), now);
    assert_eq!(names(&bench.take(16, now)), ["csi"]);
    assert!(bench.news().contains("do not wait for shop/web (blocked by budget shop/web"));
    assert!(bench.shown().text.contains("1 pod is stuck"), "{}", bench.shown().text);
}

#[tokio::test(start_paused = true)]
async fn what_only_waits_holds_a_wave_back_for_a_minute() {
    let mut bench = Bench::new(vec![with_priority("csi", 1000), pod("web")], vec![budget("web", 0)]);
    let now = Instant::now();
    assert!(bench.take(16, now).is_empty());
    assert!(bench.take(16, now + Duration::from_secs(50)).is_empty());
    assert_eq!(names(&bench.take(16, now + Duration::from_secs(61))), ["csi"]);
}

#[tokio::test(start_paused = true)]
async fn cluster_dns_waits_for_the_others_unless_it_runs_elsewhere_too() {
    let dns = |name: &str, node: &str| {
        let mut row = with_priority(name, 2_000_000_000);
        row.labels.insert("k8s-app".into(), "kube-dns".into());
        row.owner.as_mut().expect("an owner").uid = "dns".into();
        PodRow { node: Some(node.into()), ..row }
    };
    let now = Instant::now();
    for (elsewhere, next) in [(None, &[][..]), (Some(dns("dns-2", "w2")), &["dns-1"][..])] {
        let mut pods = vec![dns("dns-1", "w1"), with_priority("web", 0)];
        pods.extend(elsewhere);
        let mut bench = Bench::new(pods, Vec::new());
        let first = bench.take(16, now);
        assert_eq!(names(&first), ["web"]);
        bench.answer(&first[0], Ok(Eviction::Accepted), now);
        assert_eq!(names(&bench.take(16, now)), next);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_comes_back_here_is_not_touched() {
    let mut bench = Bench::new(vec![pod("db-0"), pod("web")], Vec::new());
    let now = Instant::now();
    for key in bench.take(16, now) {
        bench.answer(&key, Ok(Eviction::Accepted), now);
    }
    bench.see(Delta::Remove(pod("db-0")));
    let mut again = pod("db-0");
    again.key.uid = "uid-new".into();
    bench.see(Delta::Upsert(again.clone()));
    assert!(bench.take(16, now).is_empty());
    assert!(bench.news().contains("came back on w1 as another pod"));
    // A replacement that tolerates the cordon is ignored too.
    let mut other = pod("web-2");
    other.tolerates_cordon = true;
    bench.see(Delta::Upsert(other));
    bench.see(Delta::Remove(pod("web")));
    assert!(bench.take(16, now).is_empty());
    assert!(
        bench.drain.is_done() && bench.drain.strangers(false).chain(bench.drain.strangers(true)).count() == 2
    );
    // A pod that was bound just as the node was cordoned must be evicted.
    let late = PodRow { owner: None, ..pod("late") };
    bench.see(Delta::Upsert(PodRow { owner: pod("x").owner, ..late }));
    assert_eq!(names(&bench.take(16, now)), ["late"]);
}

#[tokio::test(start_paused = true)]
async fn one_that_is_stuck_is_called_so() {
    let end = crate::backend::clock::now();
    let held = PodRow {
        deleting: Some(crate::domain::time::Stamp(end.0 - 60_000)),
        finalizers: vec!["example.net/x".into()],
        ..pod("a")
    };
    let mut bench = Bench::new(vec![held.clone()], Vec::new());
    bench.drain.reclassify(&BTreeMap::new());
    assert!(bench.news().contains("shop/a is stuck: finalizer example.net/x holds it"));
    bench.drain.reclassify(&BTreeMap::new());
    assert_eq!(bench.news(), "", "once");
    let mut bench = Bench::new(vec![PodRow { finalizers: Vec::new(), ..held }], Vec::new());
    assert!(bench.shown().items[0].contains("w1 has not removed it"), "{:?}", bench.shown());
    bench.drain.host.is_away = true;
    assert!(bench.shown().items[0].contains("w1 does not answer"), "{:?}", bench.shown());
    assert!(bench.drain.next_wake().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_rest_is_estimated_from_the_pace_of_the_budget() {
    let pods = ["a", "b", "c", "d"].map(pod).to_vec();
    let mut bench = Bench::new(pods, vec![budget("web", 1)]);
    for name in ["a", "b"] {
        let now = Instant::now();
        let next = bench.take(16, now);
        assert_eq!(names(&next), [name]);
        bench.answer(&next[0], Ok(Eviction::Accepted), now);
        assert!(bench.take(16, now).is_empty());
        tokio::time::advance(Duration::from_secs(2)).await;
        bench.see(Delta::Remove(pod(name)));
        tokio::time::advance(Duration::from_secs(8)).await;
        if name == "a" {
            bench.ledger.apply(Delta::Upsert(budget("web", 1)));
        }
    }
    let text = bench.shown().text;
    assert_eq!(text, "2 of 4 pods gone, 0 terminating, 2 waiting; about 22s left");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_sheds_load_is_left_alone() {
    let mut bench = Bench::new(vec![pod("a")], Vec::new());
    let now = Instant::now();
    let sent = bench.take(16, now);
    let error = Error { retry_after: Some(Duration::from_secs(7)), ..refused(RefusalClass::Throttled) };
    assert!(
        matches!(bench.answer(&sent[0], Err(error), now), AfterEviction::Quiet(until) if until == now + Duration::from_secs(7))
    );
    assert!(bench.shown().items[0].contains("asked again in"), "{:?}", bench.shown());
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_was_not_counted_and_is_refused_is_not_asked_for_at_once() {
    let mut bench = Bench::new(vec![PodRow { ready: false, ..pod("a") }], vec![budget("web", 0)]);
    let now = Instant::now();
    let sent = bench.take(16, now);
    assert_eq!(names(&sent), ["a"], "the budget is met without it");
    bench.answer(&sent[0], Err(full()), now);
    assert!(bench.take(16, now + Duration::from_secs(4)).is_empty());
    assert_eq!(bench.take(16, now + Duration::from_secs(8)).len(), 1);
}

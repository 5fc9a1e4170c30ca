//! Tests for PDBs that never allow an eviction. The request is still sent, and the server's response decides.

use super::*;
use crate::engine::drain::ledger::SLOW;

fn one_of_one(name: &str) -> BudgetRow {
    let demand = Demand::MinAvailable(Amount::Pods(1));
    BudgetRow { demand, healthy: 1, desired: 1, expected: 1, ..budget(name, 0) }
}

fn none_to_spare() -> Error {
    refused(RefusalClass::BudgetFull { budget: None, needs: Some(1), has: Some(1) })
}

#[tokio::test(start_paused = true)]
async fn each_pod_is_asked_for_once_and_then_at_a_slow_pace() {
    let zero = BudgetRow { demand: Demand::MaxUnavailable(Amount::Pods(0)), ..budget("web", 0) };
    let mut bench = Bench::new(vec![pod("a"), pod("b")], vec![zero]);
    let now = Instant::now();
    assert!(!bench.shown().items.join("\n").contains("blocked"), "the server has not been asked");
    for name in ["a", "b"] {
        let sent = bench.take(16, now);
        assert_eq!(names(&sent), [name], "one at a time, and none before its turn again");
        bench.answer(&sent[0], Err(none_to_spare()), now);
    }
    assert!(bench.take(16, now + SLOW / 2).is_empty());
    let shown = bench.shown().items.join("\n");
    assert!(shown.contains("shop/a: blocked by budget shop/web: maxUnavailable 0"), "{shown}");
    assert_eq!(names(&bench.take(16, now + SLOW * 2)), ["a"]);
    let news = bench.news();
    assert_eq!(news.matches("evicting pod shop/a").count(), 1, "{news}");
}

#[tokio::test(start_paused = true)]
async fn a_budget_that_is_released_lets_its_pod_go_at_once() {
    let changes: [fn(&mut Bench); 2] = [
        |bench| bench.ledger.apply(Delta::Remove(one_of_one("db"))),
        |bench| {
            let demand = Demand::MinAvailable(Amount::Pods(0));
            bench.ledger.apply(Delta::Upsert(BudgetRow {
                demand,
                desired: 0,
                allowed: 1,
                ..one_of_one("db")
            }));
        },
    ];
    for release in changes {
        let mut bench = Bench::new(vec![pod("a")], vec![one_of_one("db")]);
        let now = Instant::now();
        let sent = bench.take(16, now);
        bench.answer(&sent[0], Err(none_to_spare()), now);
        assert!(bench.take(16, now).is_empty());
        release(&mut bench);
        assert_eq!(names(&bench.take(16, now)), ["a"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_an_operator_lets_go_is_not_called_blocked() {
    let mut vm = pod("vm");
    vm.labels.insert("kubevirt.io".into(), "virt-launcher".into());
    let mut broker = pod("broker");
    broker.owner.as_mut().expect("an owner").api_version = "example.net/v1".into();
    for row in [vm, broker] {
        let mut bench = Bench::new(vec![row], vec![one_of_one("db")]);
        let now = Instant::now();
        let sent = bench.take(16, now);
        bench.answer(&sent[0], Err(none_to_spare()), now);
        assert!(bench.take(16, now).is_empty());
        let shown = bench.shown();
        assert!(shown.items[0].contains(" the eviction"), "{shown:?}");
        assert!(!shown.text.contains("stuck"), "{shown:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_budgets_are_the_servers_to_refuse() {
    let mut bench = Bench::new(vec![pod("a")], vec![budget("one", 1), budget("two", 1)]);
    let now = Instant::now();
    let sent = bench.take(16, now);
    bench.answer(&sent[0], Err(refused(RefusalClass::TwoBudgets)), now);
    assert!(bench.take(16, now).is_empty());
    assert!(
        bench.shown().items[0].contains("budgets shop/one and shop/two cover the same pod"),
        "{:?}",
        bench.shown()
    );
    bench.ledger.apply(Delta::Remove(budget("two", 1)));
    assert_eq!(names(&bench.take(16, now)), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_policy_holds_its_own_pod_and_no_other() {
    let mut bench = Bench::new(vec![pod("a"), pod("b")], Vec::new());
    let now = Instant::now();
    let sent = bench.take(1, now);
    let error =
        refused(RefusalClass::Policy { name: "policy keep".into(), says: "ask the data team".into() });
    assert!(matches!(bench.answer(&sent[0], Err(error), now), AfterEviction::GoOn));
    assert_eq!(names(&bench.take(16, now)), ["b"]);
    assert!(bench.shown().items.iter().any(|item| item.contains("ask the data team")), "{:?}", bench.shown());
}

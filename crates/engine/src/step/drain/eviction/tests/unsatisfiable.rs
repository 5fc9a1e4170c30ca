//! Tests for PDBs that never allow an eviction. The request is still sent, and the server's response decides.

use super::*;
use crate::step::drain::eviction::ledger::BLOCKED_RETRY;

fn single_pod_budget(name: &str) -> BudgetRow {
    let demand = BudgetConstraint::MinAvailable(Amount::Pods(1));
    BudgetRow { demand, healthy: 1, desired: 1, expected: 1, ..budget(name, 0) }
}

fn no_disruptions_error() -> Error {
    refused(RefusalClass::BudgetExhausted {
        budget: None,
        desired_healthy: Some(1),
        current_healthy: Some(1),
    })
}

#[tokio::test(start_paused = true)]
async fn tries_each_pod_once_then_retries_slowly() {
    let zero = BudgetRow { demand: BudgetConstraint::MaxUnavailable(Amount::Pods(0)), ..budget("web", 0) };
    let mut fixture = Fixture::new(vec![pod("a"), pod("b")], vec![zero]);
    let now = Instant::now();
    assert!(!fixture.progress().items.join("\n").contains("blocked"), "no eviction has been requested yet");

    for name in ["a", "b"] {
        let sent = fixture.take_ready(16, now);
        assert_eq!(names(&sent), [name], "one at a time, with no early retry");
        fixture.respond(&sent[0], Err(no_disruptions_error()), now);
    }
    assert!(fixture.take_ready(16, now + BLOCKED_RETRY / 2).is_empty());

    let progress = fixture.progress().items.join("\n");
    assert!(progress.contains("shop/a: blocked by PDB shop/web: maxUnavailable 0"), "{progress}");
    assert_eq!(names(&fixture.take_ready(16, now + BLOCKED_RETRY * 2)), ["a"]);
    let log = fixture.take_log();
    assert_eq!(log.matches("evicting pod shop/a").count(), 1, "{log}");
}

#[tokio::test(start_paused = true)]
async fn evicts_immediately_after_pdb_is_relaxed() {
    let changes: [fn(&mut Fixture); 2] = [
        |fixture| fixture.ledger.apply(Delta::Remove(single_pod_budget("db"))),
        |fixture| {
            let demand = BudgetConstraint::MinAvailable(Amount::Pods(0));
            fixture.ledger.apply(Delta::Upsert(BudgetRow {
                demand,
                desired: 0,
                allowed: 1,
                ..single_pod_budget("db")
            }));
        },
    ];

    for release in changes {
        let mut fixture = Fixture::new(vec![pod("a")], vec![single_pod_budget("db")]);
        let now = Instant::now();
        let sent = fixture.take_ready(16, now);
        fixture.respond(&sent[0], Err(no_disruptions_error()), now);
        assert!(fixture.take_ready(16, now).is_empty());
        release(&mut fixture);
        assert_eq!(names(&fixture.take_ready(16, now)), ["a"]);
    }
}

#[tokio::test(start_paused = true)]
async fn operator_managed_pod_is_not_reported_as_blocked() {
    let mut vm = pod("vm");
    vm.labels.insert("kubevirt.io".into(), "virt-launcher".into());
    let mut broker = pod("broker");
    broker.owner.as_mut().expect("an owner").api_version = "example.net/v1".into();

    for (row, expected) in [(vm, "the rejected eviction"), (broker, "may allow the eviction")] {
        let mut fixture = Fixture::new(vec![row], vec![single_pod_budget("db")]);
        let now = Instant::now();
        let sent = fixture.take_ready(16, now);
        fixture.respond(&sent[0], Err(no_disruptions_error()), now);
        assert!(fixture.take_ready(16, now).is_empty());
        let progress = fixture.progress();
        assert!(progress.items[0].contains(expected), "{progress:?}");
        assert!(!progress.text.contains("stuck"), "{progress:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lets_server_refuse_pod_with_two_pdbs() {
    let mut fixture = Fixture::new(vec![pod("a")], vec![budget("one", 1), budget("two", 1)]);
    let now = Instant::now();
    let sent = fixture.take_ready(16, now);
    fixture.respond(&sent[0], Err(refused(RefusalClass::MultipleBudgets)), now);
    assert!(fixture.take_ready(16, now).is_empty());
    assert!(
        fixture.progress().items[0].contains("PDBs shop/one and shop/two cover the same pod"),
        "{:?}",
        fixture.progress()
    );
    fixture.ledger.apply(Delta::Remove(budget("two", 1)));
    assert_eq!(names(&fixture.take_ready(16, now)), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn policy_denial_blocks_only_its_own_pod() {
    let mut fixture = Fixture::new(vec![pod("a"), pod("b")], Vec::new());
    let now = Instant::now();
    let sent = fixture.take_ready(1, now);
    let error =
        refused(RefusalClass::Policy { name: "policy keep".into(), message: "ask the data team".into() });
    assert!(matches!(fixture.respond(&sent[0], Err(error), now), DrainAction::Continue));
    assert_eq!(names(&fixture.take_ready(16, now)), ["b"]);
    assert!(
        fixture.progress().items.iter().any(|item| item.contains("ask the data team")),
        "{:?}",
        fixture.progress()
    );
}

//! Tests for contention on the maintenance lock, with real clients and one in-memory API server.

use pitstop::backend::kube::{Cluster, HeldLease, LeaseClaim, LeaseError};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, RunView, StepState};
use pitstop::engine::Backends;
use pitstop::sim::{self, Pace, Scenario};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const NAMESPACE: &str = "kube-system";
const ROUNDS: usize = 100;

fn start_with_two_clients() -> (sim::Cluster, Cluster, Cluster) {
    let sim = sim::Cluster::start(Scenario::load("minimal").expect("a scenario"), Pace::default());
    let sim = sim.expect("a cluster");
    let connect = || Cluster::from_client(kube::Client::new(sim.endpoint(), "default"), "sim");
    let ann = connect();
    let bob = connect();
    (sim, ann, bob)
}

fn lease_claim(holder: &str, round: usize) -> LeaseClaim {
    LeaseClaim {
        namespace: NAMESPACE.to_owned(),
        holder: format!("{holder}@desk"),
        run: format!("reboot-{holder}-{round}").as_str().into(),
        step: "lock".to_owned(),
        node: None,
        duration: Duration::from_secs(30),
        adopt: false,
        observed: None,
    }
}

fn reboot_permit() -> Permit {
    let request = Request::new(Kind::Reboot, vec!["cp-1".into()]);
    let guard_input = GuardInput::default();
    grant(&Policy::default(), &request, guard_input, Confirmation::Flag { context: None }).expect("a permit")
}

type AcquireResult = Result<HeldLease, LeaseError>;

/// Asserts that exactly one client acquired the lock and that the other's error names the holder.
async fn assert_one_winner(api: &Cluster, results: [AcquireResult; 2], round: usize) -> HeldLease {
    let row = api.fetch_lease(NAMESPACE).await.expect("an answer").expect("a holder");
    let mut winner = None;
    for result in results {
        match result {
            Ok(held) => {
                assert!(winner.is_none(), "round {round}: two winners");
                assert_eq!(row.holder, held.claim.holder, "round {round}");
                winner = Some(held);
            }
            Err(LeaseError::Held(other)) => assert_eq!(other.holder, row.holder, "round {round}"),
            Err(LeaseError::Failed(error)) => panic!("round {round}: {error}"),
        }
    }
    winner.unwrap_or_else(|| panic!("round {round}: no winner"))
}

async fn race(
    first_client: &Cluster,
    second_client: &Cluster,
    claims: [LeaseClaim; 2],
    permit: &Permit,
) -> [AcquireResult; 2] {
    let [first, second] = claims;
    let (first, second) = tokio::join!(
        first_client.acquire_lease(&first, permit),
        second_client.acquire_lease(&second, permit)
    );
    [first, second]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_acquisition_has_one_winner() {
    let (_sim, ann, bob) = start_with_two_clients();
    let permit = reboot_permit();
    let mut winners = std::collections::BTreeMap::<String, usize>::new();
    for round in 0..ROUNDS {
        // Vary which client goes first. Every other Lease is left with a failure note and adopted instead of
        // being released.
        let mut claims = [lease_claim("ann", round), lease_claim("bob", round)];
        let adopts = round % 2 == 1;
        for claim in &mut claims {
            claim.adopt = adopts;
        }

        let results = if round % 4 < 2 {
            race(&ann, &bob, claims, &permit).await
        } else {
            claims.reverse();
            race(&bob, &ann, claims, &permit).await
        };
        let held = assert_one_winner(&ann, results, round).await;
        *winners.entry(held.claim.holder.clone()).or_default() += 1;

        let failure_note = (round % 2 == 0).then_some("drain failed");
        ann.release_lease(&held, failure_note, &permit).await.expect("it is ours");
    }
    assert_eq!(winners.values().sum::<usize>(), ROUNDS);
}

#[tokio::test(start_paused = true)]
async fn only_one_client_adopts_stale_lock() {
    let (_sim, ann, bob) = start_with_two_clients();
    let permit = reboot_permit();
    let stale = ann.acquire_lease(&lease_claim("carl", 0), &permit).await.expect("free");
    for round in 1..=ROUNDS {
        let observed = ann.fetch_lease(NAMESPACE).await.expect("an answer").expect("a holder");
        let adopting = |holder: &str| LeaseClaim {
            adopt: true,
            observed: Some(Box::new(observed.clone())),
            ..lease_claim(holder, round)
        };

        let plain_claims = [lease_claim("ann", round), lease_claim("bob", round)];
        for result in race(&ann, &bob, plain_claims, &permit).await {
            assert!(matches!(result, Err(LeaseError::Held(_))), "round {round}: taken over silently");
        }

        let results = race(&ann, &bob, [adopting("ann"), adopting("bob")], &permit).await;
        assert_one_winner(&ann, results, round).await;
        tokio::time::advance(Duration::from_secs(31)).await;
    }

    let lost = ann.renew_lease(&mut stale.clone(), "drain", &permit).await;
    assert!(matches!(lost, Err(LeaseError::Held(_))), "{lost:?}");
}

/// Starts a reboot as a separate process would, cancels it once it holds the lock, and returns its final
/// view.
async fn reboot_until_locked(mut backends: Backends, holder: &str, node: &str) -> RunView {
    backends.settings.state_dir = backends.settings.state_dir.join(holder);
    backends.settings.holder = format!("{holder}@desk");

    let request = Request::new(Kind::Reboot, vec![node.into()]);
    let mut run = User::new(&backends).automatic(false).begin(&request).await;
    while let Some(event) = run.next_event().await {
        let current = run.view();
        match &event.change {
            RunChange::StepEnded { step, outcome: Outcome::Done(_), .. }
                if current.steps[*step].step.kind == StepKind::Lock =>
            {
                // Hold the lock long enough for the other run to contend for it.
                tokio::time::sleep(Duration::from_secs(2)).await;
                run.run.cancel.cancel();
            }
            RunChange::State { state: RunState::Waiting, .. } => {
                let step = current.current().expect("a step waits");
                if matches!(current.steps[step].step.kind, StepKind::Preflight | StepKind::Lock) {
                    run.send(RunCommand::Confirm(step)).await;
                }
            }
            RunChange::State { state: RunState::Failed, .. } => {
                run.abandon();
            }
            _ => {}
        }
    }
    run.view.expect("a run")
}

/// Two consoles start rebooting different control-plane nodes at the same time. Even if both pass their
/// checks, only one acquires the lock and the other changes nothing.
#[test]
fn only_one_of_two_simultaneous_runs_proceeds() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let env = TestEnv::new("default");
        let mut winners = std::collections::BTreeSet::new();
        for round in 0..20 {
            let (first, second) = if round % 2 == 0 { ("ann", "bob") } else { ("bob", "ann") };
            let run = |holder: &'static str| {
                let node = if holder == "ann" { "cp-1" } else { "cp-2" };
                reboot_until_locked(env.backends.clone(), holder, node)
            };
            let (first_view, second_view) = tokio::join!(run(first), run(second));
            let has_lock = |view: &RunView| view.has_completed(StepKind::Lock);
            assert!(
                has_lock(&first_view) != has_lock(&second_view),
                "round {round}: {first_view:#?} {second_view:#?}"
            );

            let (winner, loser) =
                if has_lock(&first_view) { (&first_view, &second_view) } else { (&second_view, &first_view) };
            winners.insert(winner.nodes[0].to_string());
            assert_eq!(loser.state, RunState::Failed, "round {round}");

            let failed = loser.steps.iter().find_map(|view| match &view.state {
                StepState::Ended(Outcome::Failed(failure), _) => Some((view.step.kind, failure.to_line())),
                _ => None,
            });
            let (kind, message) = failed.expect("a failure reason");
            assert!(
                matches!(kind, StepKind::Preflight | StepKind::Lock),
                "round {round}: {kind:?} {message}"
            );
            assert!(message.contains(&format!("on {}", winner.nodes[0])), "round {round}: {message}");
            assert!(loser.left.is_empty() && winner.left.is_empty(), "round {round}: {:?}", loser.left);
        }

        let history = env.sim.store().audit_log();
        assert!(
            history.iter().all(|entry| !entry.path.starts_with("/api/v1/nodes/cp")),
            "no node was touched"
        );
        assert!(!winners.is_empty());
    });
}

//! Tests the shipped RBAC roles against the requests that pitstop makes. The simulated API server enforces
//! the roles.

use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::Generation;
use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::health::gate::Verdict;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::{RunChange, RunState};
use pitstop::engine::PlanInput;
use pitstop::engine::gate::{CheckPurpose, GateInput, evaluate_checks};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

/// Runs `future` on a single-threaded runtime with a paused clock.
pub(super) fn block_on_paused(future: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(future);
}

/// Returns the verb and resource of each request that was rejected with 403 Forbidden.
fn forbidden_requests(env: &TestEnv) -> Vec<String> {
    let entries = env.sim.request_counts();
    entries
        .into_iter()
        .filter(|entry| entry.code == 403)
        .map(|entry| format!("{} {}", entry.verb, entry.resource))
        .collect()
}

/// Builds a request for `node`, or for no node if it is empty.
pub(super) fn new_request(kind: Kind, node: &str) -> Request {
    let nodes = if node.is_empty() { Vec::new() } else { vec![node.into()] };
    Request::new(kind, nodes)
}

/// Executes a run until it finishes, fails or waits for input, and returns that state.
async fn execute_run(env: &TestEnv, kind: Kind, node: &str) -> RunState {
    let request = new_request(kind, node);
    let mut run = User::new(&env.backends).begin_despite_refusals(&request).await.run;
    while let Some(event) = run.events.recv().await {
        match event.change {
            RunChange::Finished { state, .. } => return state,
            RunChange::State { state: state @ (RunState::Failed | RunState::Waiting), .. } => {
                return state;
            }
            _ => {}
        }
    }
    panic!("the run ends with an event")
}

/// Runs the console's watches for 90 seconds.
async fn run_watches(env: &TestEnv) {
    let cancel = tokio_util::sync::CancellationToken::new();
    let mut observations =
        pitstop::backend::kube::observe(&env.backends.cluster, Generation(1), cancel.clone());
    let deadline = tokio::time::Instant::now() + Duration::from_secs(90);
    while let Ok(Some(_)) = tokio::time::timeout_at(deadline, observations.recv()).await {}
    cancel.cancel();
}

#[test]
fn operator_role_is_sufficient() {
    block_on_paused(async {
        let env = TestEnv::with_user("default", Some("operator"));
        run_watches(&env).await;
        assert_eq!(
            execute_run(&env, Kind::Reboot, "cp-2").await,
            RunState::Done,
            "{:?}",
            forbidden_requests(&env)
        );
        assert_eq!(execute_run(&env, Kind::Drain, "worker-1").await, RunState::Done);
        assert_eq!(execute_run(&env, Kind::Uncordon, "worker-1").await, RunState::Done);
        assert_eq!(forbidden_requests(&env), Vec::<String>::new());
    });
}

#[test]
fn viewer_role_can_read_but_not_write() {
    block_on_paused(async {
        let env = TestEnv::with_user("default", Some("viewer"));
        run_watches(&env).await;

        let input = GateInput::fetch(&env.backends, None, CheckPurpose::Check).await;
        let unknown: Vec<_> =
            evaluate_checks(&input).into_iter().filter(|gate| gate.verdict == Verdict::Unknown).collect();
        assert!(unknown.is_empty(), "{unknown:#?}");
        assert_eq!(forbidden_requests(&env), Vec::<String>::new());
        assert_eq!(execute_run(&env, Kind::Cordon, "worker-1").await, RunState::Failed);
        assert_eq!(forbidden_requests(&env), ["patch nodes"]);

        let permissions = pitstop::domain::run::access::required(Kind::Cordon, LockChoice::Take);
        let reviews = env.backends.cluster.review_permissions(permissions).await.expect("answers");
        let reason =
            pitstop::domain::run::access::denial_reason(&reviews, Kind::Cordon).expect("not allowed");
        assert!(reason.contains("no permission to patch nodes"), "{reason}");
    });
}

/// `--read-only` is enforced twice: no permit is granted, and the client rejects writes even with a permit.
#[test]
fn read_only_is_enforced_by_guard_and_client() {
    block_on_paused(async {
        let mut env = TestEnv::new("minimal");
        let plan_input = PlanInput::fetch(&env.backends).await.expect("facts");
        let guard_input = GuardInput::from_cluster(&plan_input.cluster);
        let request = new_request(Kind::Cordon, "worker-1");
        let flag = || Confirmation::Flag { context: None };
        let policy = Policy { read_only: true, ..Policy::default() };
        let denied = grant(&policy, &request, guard_input, flag()).expect_err("no permit");
        assert!(denied.message.contains("read-only"), "{denied}");

        // Even a wrongly granted permit cannot change anything.
        env.backends.cluster = env.backends.cluster.read_only();

        let permit = grant(&Policy::default(), &request, guard_input, flag()).expect("a permit");
        let row = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("reading is allowed");
        let note = pitstop::domain::cluster::node::CordonNote {
            run: None,
            holder: "ann@desk".into(),
            since: None,
            reason: None,
            prior_cordoned: None,
        };

        let stop = tokio_util::sync::CancellationToken::new();
        let error = env.backends.cluster.cordon(&row, &note, &permit, &stop).await.expect_err("refused");
        assert_eq!(error.kind, FailureKind::Denied);
        assert!(error.to_string().contains("read-only"), "{error}");
        assert!(
            env.backends.cluster.review_permissions(pitstop::domain::run::access::all()).await.is_ok(),
            "a query is not a change"
        );
    });
}

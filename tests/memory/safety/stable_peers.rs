//! A new process waits for an etcd member whose return only the cluster has recorded.

use pitstop::domain::{Kind, Request, RunState};
use pitstop::sim::api::faults::RequestFilter;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::history::Fact;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CLUSTER: &str = "[size]\ncontrol_planes = 3\nworkers = 1\n";
const WINDOW: Duration = Duration::from_secs(30);

/// Runs `kind` on cp-2 to its end, and returns how long after the start the node was disrupted.
async fn time_to_disruption(env: TestEnv, kind: Kind) -> Duration {
    let history = env.auditor.as_ref().unwrap().history();
    let started = history.elapsed();

    let request = Request::new(kind, vec!["cp-2".into()]);
    let (view, warnings) = User::new(&env.backends).begin(&request).await.finish().await;
    assert_eq!(view.state, RunState::Done, "{warnings:?}");

    let mut entries = history.entries().into_iter();
    entries.find(|entry| matches!(entry.fact, Fact::Disruption { .. })).unwrap().at.saturating_sub(started)
}

#[tokio::test(start_paused = true)]
async fn disruption_waits_for_a_peer_that_returned_before_the_process_started() {
    let head_start = Duration::from_secs(4);
    for kind in [Kind::Reboot, Kind::Defrag] {
        // Only the pod records a hang, and only the member itself a restart if its pod cannot be read.
        for hangs in [false, true] {
            let env = TestEnv::new(CLUSTER);
            if !hangs && kind == Kind::Defrag {
                let reads = RequestFilter {
                    verbs: vec!["get".into()],
                    resource: Some("pods".into()),
                    ..RequestFilter::default()
                };
                env.sim.faults().forbid(reads);
            }
            for (is_faulty, duration) in [(true, WINDOW), (false, head_start)] {
                env.sim.ensemble().update_faults("cp-3", |faults| {
                    faults.hang = is_faulty && hangs;
                    faults.stopped = is_faulty && !hangs;
                });
                sleep(duration).await;
            }

            let since_return = head_start + time_to_disruption(env, kind).await;
            assert!((WINDOW..WINDOW * 2).contains(&since_return), "{kind}, {hangs}: {since_return:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn peers_that_have_long_been_healthy_cause_no_wait() {
    for kind in [Kind::Reboot, Kind::Defrag] {
        let waited = time_to_disruption(TestEnv::new(CLUSTER), kind).await;
        assert!(waited < WINDOW / 2, "{kind}: {waited:?}");
    }
}

#[test]
fn new_console_shows_a_return_that_preceded_it() {
    use futures::FutureExt as _;
    use pitstop_testkit::console::{block_on_paused, run_console};

    block_on_paused(async {
        let env = TestEnv::new(CLUSTER);
        for is_stopped in [true, false] {
            env.set_member_stopped("cp-3", is_stopped);
            sleep(Duration::from_secs(8)).await;
        }

        let backends = env.backends.clone();
        let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        run_console(connect, env.dir.path(), async |driver| {
            driver.wait_for("back for").await;
            driver.wait_until_gone("back for").await;
            driver.hang_up();
        })
        .await;
    });
}

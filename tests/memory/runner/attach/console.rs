//! Tests for a console that shows and controls a detached run.

use super::{
    BLOCKED, BOB, CLUSTER, ID, ROLL_WORKERS, TestJob, WORKERS, decisions, laptop, reboots, set_min_available,
};
use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt;
use pitstop::domain::{Exit, Outcome, RunChange, RunEvent};
use pitstop::sim::store::resources::DEPLOYMENTS;
use pitstop::tui::ConnectBackends;
use pitstop_testkit::console::{ConsoleDriver, block_on_paused, run_console_sized};
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;
use std::time::Duration;

async fn open_console(env: &TestEnv, script: impl AsyncFnOnce(&mut ConsoleDriver)) {
    let backends = laptop(env);
    let connect: ConnectBackends = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
    Box::pin(run_console_sized((80, 24), connect, &env.dir.path().join("bob"), script)).await;
}

#[test]
fn console_notices_a_detached_roll_pauses_it_and_only_detaches_on_quit() {
    block_on_paused(async {
        let env = TestEnv::new(CLUSTER);
        let args = "roll worker-1 worker-2 --canary-pause 0 --node-interval 0";
        let pod = TestJob::detached(&env, ID, args).pod_on("cp-1").await;
        let console = open_console(&env, async |driver| {
            driver.wait_for("detached").await;
            driver.wait_for("Waiting for worker-1").await;
            driver.type_text("P").await;
            driver.wait_for("Accepted: pausing after the current node").await;
            driver.wait_for(&format!("paused by {BOB}")).await;
            assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
            driver.type_text("A").await;
            driver.wait_for_dialog("y run").await;
            driver.type_text("y").await;
            driver.wait_for("Accepted: enabled automatic mode").await;
            driver.type_text("q").await;
        });
        let (ending, ()) = tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(console));
        assert_eq!((ending.exit, reboots(&env, WORKERS)), (Exit::Done, [1, 1, 0]), "{}", ending.summary);
    });
}

#[test]
fn console_shows_a_silent_runner_and_sends_it_nothing() {
    block_on_paused(async {
        let env = TestEnv::new(CLUSTER);
        let pod = TestJob::detached(&env, ID, ROLL_WORKERS).pod_on("cp-1").await;
        let console = open_console(&env, async |driver| {
            driver.wait_for("detached").await;
            pod.network.suspend();
            let screen = driver.wait_for("no report from the runner").await;
            assert!(screen.contains("runner silent") && screen.contains("pitstop runs resume"), "{screen}");
            driver.type_text("X").await;
            driver.wait_for("cannot send commands").await;
            driver.type_text("q").await;
        });
        let runner = pod.run(|_| {}).then(|_| std::future::pending::<()>());
        tokio::select! { () = Box::pin(runner) => {}, () = Box::pin(console) => {} }
    });
}

/// When the user resolves a blocking PDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Postponed,
    WaitingBeforeCordon,
    Draining,
}

fn resolve_with_surge(moment: Moment) {
    block_on_paused(async {
        let env = TestEnv::new(BLOCKED);
        if moment == Moment::Draining {
            set_min_available(&env, 1);
        }

        let mut pod = TestJob::detached(&env, ID, "roll worker-1").pod_on("cp-1").await;
        if moment == Moment::WaitingBeforeCordon {
            // This is also how long a node stays postponed.
            pod.runner.backends.settings.timing.ready_timeout = Duration::from_secs(30);
        }

        let tighten_after_forecast = |event: &RunEvent| {
            let RunChange::Child { child, .. } = &event.change else { return };
            if matches!(&child.change, RunChange::StepEnded { outcome: Outcome::Done(text), .. } if text.contains("cordoned"))
            {
                set_min_available(&env, 2);
            }
        };

        let console = open_console(&env, async |driver| {
            let sign = match moment {
                Moment::Postponed => "is postponed until",
                Moment::WaitingBeforeCordon => "awaiting confirmation",
                Moment::Draining => "blocked by PDB shop/till",
            };
            driver.wait_for(sign).await;
            driver.wait_for("B resolve").await;

            let is_cordoned = env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true);
            assert_eq!(is_cordoned, moment == Moment::Draining);

            driver.type_text("B").await;
            driver.wait_for("surge").await;
            driver.press(KeyCode::Enter, KeyModifiers::NONE).await;
            driver.wait_for("Type the name: till").await;
            driver.wait_for_dialog("Enter apply").await;
            driver.type_line("till").await;

            let started = tokio::time::Instant::now();
            driver.wait_for("roll done in").await;
            assert!(started.elapsed() < Duration::from_mins(4), "{:?}", started.elapsed());
            driver.hang_up();
        });

        let (ending, ()) = tokio::join!(Box::pin(pod.run(tighten_after_forecast)), Box::pin(console));
        assert_eq!((ending.exit, reboots(&env, ["worker-1"])), (Exit::Done, [1]), "{}", ending.summary);
        assert_eq!(env.sim.store().get(&DEPLOYMENTS, "shop", "till").unwrap()["spec"]["replicas"], 2);
        let unblocked = (BOB.to_owned(), "unblocked worker-1 with surge for PDB shop/till".to_owned());
        assert!(decisions(&env).await.contains(&unblocked));
    });
}

#[test]
fn resolves_a_pdb_for_which_the_node_was_postponed() {
    resolve_with_surge(Moment::Postponed);
}

#[test]
fn resolves_a_pdb_that_stopped_the_roll_before_the_cordon() {
    resolve_with_surge(Moment::WaitingBeforeCordon);
}

#[test]
fn resolves_a_pdb_that_blocks_the_drain() {
    resolve_with_surge(Moment::Draining);
}

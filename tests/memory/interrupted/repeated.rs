//! A repeated command continues its unfinished run, or takes over what that has left.

use crate::safety::goal::{drain, interrupt_at, pods_on, return_to_service, slow_cluster};
use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt as _;
use pitstop::backend::notifier::Notifier;
use pitstop::commands::run::{self, RunOptions};
use pitstop::domain::{Change, Exit, Kind, Policy, Request, RunState, StepKind};
use pitstop::engine::{Backends, journal};
use pitstop::output::Format;
use pitstop::output::status::Painter;
use pitstop_testkit::User;
use pitstop_testkit::console::{block_on_paused, run_console};
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub fn request(nodes: &[&str]) -> Request {
    let names = nodes.iter().map(|node| (*node).into()).collect();
    if nodes.len() == 1 {
        return Request::new(Kind::Reboot, names);
    }
    Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, names) }
}

/// Interrupts a run on `nodes` once the last of them has booted.
async fn interrupted(nodes: &[&str]) -> TestEnv {
    let mut env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 3\n");
    let mut driver = User::new(&env.backends).begin(&request(nodes)).await;
    while nodes.iter().any(|node| env.reboots(node) == 0) {
        driver.follow_for(Duration::from_secs(1)).await;
    }
    driver.run.cancel.cancel();
    assert_eq!(driver.finish().await.0.state, RunState::Interrupted);

    // The history would lack the confirmations of the commands that follow.
    env.auditor = None;
    sleep(Duration::from_mins(1)).await;
    env
}

pub fn yes() -> RunOptions {
    RunOptions {
        is_confirmed: true,
        context: None,
        is_dry_run: false,
        is_strict: false,
        selects_nodes: false,
        arguments: Vec::new(),
        format: Format::Text,
        is_verbose: false,
        painter: Painter::detect(true, false),
        notifier: Notifier::default(),
    }
}

pub async fn with_yes(backends: &Backends, request: Request) -> Exit {
    Box::pin(run::run(backends.clone(), &Policy::default(), request, &yes())).await.unwrap()
}

fn cordon_count(env: &TestEnv) -> usize {
    env.nodes().iter().filter(|node| node["spec"]["unschedulable"] == true).count()
}

fn left_behind(env: &TestEnv) -> Vec<Option<Change>> {
    let runs = journal::History::open(&env.backends.settings.state_dir).unsettled();
    runs.iter().flat_map(journal::Record::leftovers).map(|leftover| leftover.change).collect()
}

#[tokio::test(start_paused = true)]
async fn identical_request_resumes_also_on_another_machine() {
    for nodes in [&["worker-1"][..], &["worker-2", "worker-1"]] {
        for is_elsewhere in [false, true] {
            let env = interrupted(nodes).await;
            let mut backends = env.backends.clone();
            if is_elsewhere {
                backends.settings.state_dir = env.dir.path().join("elsewhere");
                backends.settings.holder = "ci@runner-2".into();
            }

            assert_eq!(with_yes(&backends, request(nodes)).await, Exit::Done);
            assert!(nodes.iter().all(|node| env.reboots(node) == 1), "{nodes:?}");
            assert_eq!(cordon_count(&env), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn other_options_start_anew_and_take_over_the_cordon() {
    for nodes in [&["worker-1"][..], &["worker-1", "worker-2"]] {
        let env = interrupted(nodes).await;
        let mut forced = request(nodes);
        forced.drain.force = true;

        assert_eq!(with_yes(&env.backends, forced).await, Exit::Done);
        assert_eq!((env.reboots("worker-1"), cordon_count(&env), left_behind(&env)), (2, 0, Vec::new()));

        // The first run has been replaced, so its command now asks for another reboot.
        assert_eq!(with_yes(&env.backends, request(nodes)).await, Exit::Done);
        assert_eq!(env.reboots("worker-1"), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn identical_request_starts_anew_after_an_hour() {
    let env = interrupted(&["worker-1"]).await;
    sleep(Duration::from_hours(1)).await;
    assert_eq!(with_yes(&env.backends, request(&["worker-1"])).await, Exit::Done);
    assert_eq!((env.reboots("worker-1"), cordon_count(&env)), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn cordon_stays_listed_if_a_later_run_takes_only_the_lock() {
    let env = interrupted(&["worker-1"]).await;
    with_yes(&env.backends, request(&["worker-2"])).await;
    let left: Vec<Change> = left_behind(&env).into_iter().flatten().collect();
    assert_eq!(left, [Change::Cordon("worker-1".into())]);
}

#[tokio::test(start_paused = true)]
async fn drain_starts_anew_after_an_uncordon() {
    for step in [StepKind::Drain, StepKind::WorkloadRecovery] {
        let mut env = slow_cluster();
        interrupt_at(&env, &drain(), step).await;
        env.auditor = None;
        return_to_service(&env, "worker-1").await;

        assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
        assert_eq!((cordon_count(&env), pods_on(&env, "worker-1")), (1, 0), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_is_over_once_its_node_is_back_in_service() {
    let mut env = slow_cluster();
    interrupt_at(&env, &request(&["worker-1"]), StepKind::WorkloadRecovery).await;
    env.auditor = None;

    assert_eq!(with_yes(&env.backends, request(&["worker-1"])).await, Exit::Done);
    assert_eq!(env.reboots("worker-1"), 2);
}

#[tokio::test(start_paused = true)]
async fn new_run_awaits_a_reboot_that_is_in_progress() {
    let env = slow_cluster();
    env.sim.host("worker-1").unwrap().update_faults(|faults| faults.stop_job = 90);
    interrupt_at(&env, &request(&["worker-1"]), StepKind::Down).await;

    let (view, _) = User::new(&env.backends).begin(&request(&["worker-1"])).await.finish().await;
    assert_eq!((view.state, env.reboots("worker-1"), cordon_count(&env)), (RunState::Done, 2, 0));
}

#[test]
fn console_offers_the_resume_first() {
    block_on_paused(async {
        let env = interrupted(&["worker-1"]).await;
        let backends = env.backends.clone();
        let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        run_console(connect, env.dir.path(), async |driver| {
            driver.wait_for("interrupted").await;
            driver.type_line(":reboot worker-1").await;
            driver.wait_for("Resume the reboot of worker-1?").await;
            driver.press(KeyCode::Tab, KeyModifiers::NONE).await;
            // This console has another user, whose new run must respect the lock.
            driver.wait_for("the maintenance lock is held").await;
            driver.hang_up();
        })
        .await;
    });
}

#[tokio::test(start_paused = true)]
async fn repeated_drain_takes_over_the_cordons_of_its_own_nodes_without_a_lock() {
    let mut env = TestEnv::new(
        "size = { control_planes = 1, workers = 4 }\n\
         workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 4, budget = { min_available = 4 } }]",
    );
    env.auditor = None;
    let state = env.backends.settings.state_dir.clone();
    let mut blocked = Request::new(Kind::Drain, vec!["worker-1".into(), "worker-2".into()]);
    blocked.drain.timeout = Duration::from_secs(3);
    blocked.accept.insert("drain-blocked".to_owned(), "agreed".to_owned());
    assert_ne!(with_yes(&env.backends, blocked).await, Exit::Done);
    let first = journal::find(&state, None).unwrap().header.run;

    env.sim.store().remove(&pitstop::sim::store::resources::POD_DISRUPTION_BUDGETS, "shop", "web").unwrap();
    for (node, remaining) in [("worker-1", &["worker-2"][..]), ("worker-2", &[])] {
        sleep(Duration::from_secs(5)).await;
        assert_eq!(with_yes(&env.backends, Request::new(Kind::Drain, vec![node.into()])).await, Exit::Done);

        let leftovers = journal::find(&state, Some(first.as_str())).unwrap().leftovers();
        let cordons: Vec<Change> = leftovers.into_iter().filter_map(|it| it.change).collect();
        assert_eq!(cordons, remaining.iter().map(|node| Change::Cordon((*node).into())).collect::<Vec<_>>());
    }
    assert!(pitstop::engine::leftovers::list(&env.backends, drop).await.is_empty());
}

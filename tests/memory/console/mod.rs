//! End-to-end tests of the console against the simulated cluster. They run the real event loop, executor,
//! engine and backends with scripted keys, an in-memory screen and a paused clock.

mod browse;
mod cloud;
mod demo;
mod forecasts;
mod handover;
mod harm;
mod impact;
mod incident;
mod long_names;
mod needs;
mod remedies;
mod safeguards;
mod ssh;

use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt;
use pitstop::domain::base::command::CommandTarget;
use pitstop::domain::base::failure::{Failure, FailureKind};
use pitstop::domain::base::ids::OpId;
use pitstop::domain::run::progress::{RunState, StepState};
use pitstop::sim::api::faults::{Connection, Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::NODES;
use pitstop::tui::ConnectBackends;
use pitstop_testkit::User;
use pitstop_testkit::console::{self, ConsoleDriver, with_console};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::steps::REBOOT_ACTIONS;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

fn is_cordoned(env: &TestEnv, node: &str) -> bool {
    let nodes = env.sim.store().list(&NODES, None);
    let node = nodes.iter().find(|row| row["metadata"]["name"] == node).expect("the node");
    node["spec"]["unschedulable"].as_bool().unwrap_or(false)
}

async fn start_reboot(driver: &mut ConsoleDriver, node: &str) {
    driver.wait_for("can lose 1").await;
    driver.wait_for(node).await;
    driver.type_line(&format!(":reboot {node}")).await;
    driver.wait_for(&format!("Reboot {node}?")).await;
    driver.wait_for_dialog("Enter start").await;
    driver.type_line(node).await;
    driver.wait_for("Take an etcd snapshot?").await;
}

/// Confirms the given range of the five actions of a control-plane reboot, with one key each.
async fn confirm_actions(driver: &mut ConsoleDriver, actions: std::ops::Range<usize>) {
    for button in &REBOOT_ACTIONS[actions] {
        driver.wait_for_dialog(button).await;
        driver.type_text(&button[..1]).await;
    }
}

#[test]
fn reboot_of_the_etcd_leader_takes_five_keys() {
    let model = console::with_console_sized((80, 24), "default", async |driver, env| {
        start_reboot(driver, "cp-1").await;
        let source = driver.wait_for("etcd on cp-").await;
        confirm_actions(driver, 0..1).await;
        driver.wait_for("Cordon cp-1 and move the etcd leader?").await;
        confirm_actions(driver, 1..3).await;
        driver.wait_for("Reboot cp-1 now?").await;
        driver.wait_for("While cp-1 is down, 2 of 3 members are up").await;
        driver.wait_for_dialog("R reboot now").await;
        driver.type_text("y").await;
        driver.wait_for("Press R to reboot").await;
        assert_eq!(env.sim.machine("cp-1").unwrap().reboots(), 0);

        confirm_actions(driver, 3..5).await;
        driver.wait_for("reboot done in").await;
        assert_eq!(env.sim.machine("cp-1").unwrap().reboots(), 1);
        assert!(!is_cordoned(env, "cp-1"));

        let snapshots = pitstop::backend::store::list(&env.dir.path().join("snapshots")).expect("snapshots");
        let [pitstop::backend::store::SnapshotEntry::Snapshot(file), ..] = &snapshots[..] else {
            panic!("no snapshot")
        };
        assert!(source.contains(&format!("etcd on {}, about", file.meta.member)), "{source}");
        driver.type_text("q").await;
    });

    let steps = &model.runs[0].steps;
    assert!(
        steps.len() == 18 && steps.iter().all(|view| matches!(view.state, StepState::Ended(..))),
        "{steps:#?}"
    );
}

#[test]
fn confirming_an_abort_carries_it_out() {
    let model = with_console("default", async |driver, env| {
        start_reboot(driver, "cp-2").await;
        confirm_actions(driver, 0..2).await;
        driver.wait_for("Drain cp-2?").await;
        assert!(is_cordoned(env, "cp-2"));

        driver.type_text("X").await;
        driver.wait_for("Abort the reboot of cp-2?").await;
        driver.wait_for_dialog("y abort").await;

        let nodes = RequestFilter { resource: Some("nodes".into()), ..RequestFilter::default() };
        env.sim.faults().add(Rule::always(nodes, Effect::DelayMs(400)));
        driver.type_text("y").await;
        driver.wait_for("Aborting: uncordon").await;
        driver.wait_for("reboot aborted in").await;
        assert!(!is_cordoned(env, "cp-2"));
        driver.type_text("q").await;
    });
    assert_eq!(model.runs[0].left, Vec::<String>::new());
}

#[test]
fn automatic_run_survives_api_outage() {
    with_console("default", async |driver, env| {
        start_reboot(driver, "cp-1").await;
        driver.type_text("A").await;
        driver.wait_for_dialog("y run").await;
        driver.type_text("y").await;
        driver.wait_for("cordon: cp-1 is").await;
        env.sim.faults().set_connection_for(Connection::Down, Duration::from_secs(40));
        driver.wait_for("api ✗").await;
        driver.wait_for("reboot done in").await;
        driver.wait_for("api ●").await;
        assert!(!is_cordoned(env, "cp-1"));
        driver.type_text("q").await;
    });
}

#[test]
fn denies_control_plane_reboot_that_would_lose_quorum() {
    with_console("one-member-down", async |driver, _| {
        driver.wait_for("2/3, can lose 0").await;
        driver.wait_for("cp-1").await;
        driver.type_line(":reboot cp-1").await;
        driver.wait_for("2 of 3 etcd voters are healthy; without cp-1, 1").await;
        driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
        driver.wait_until_gone("Denied").await;
        driver.type_text("q").await;
    });
}

#[test]
fn quit_during_run_prompts_and_reports_leftovers() {
    let model = with_console("default", async |driver, env| {
        start_reboot(driver, "cp-1").await;
        confirm_actions(driver, 0..2).await;
        driver.wait_for("Drain cp-1?").await;
        driver.press(KeyCode::Char('c'), KeyModifiers::CONTROL).await;
        driver.wait_for_dialog("y quit").await;
        assert!(is_cordoned(env, "cp-1"));
        driver.type_text("y").await;
    });

    assert_eq!((model.runs[0].op, model.runs[0].state), (OpId(1), RunState::Interrupted));
    assert!(
        model.runs[0].left.iter().any(|line| line.contains("pitstop uncordon cp-1")),
        "{:?}",
        model.runs[0].left
    );
}

#[test]
fn terminal_hangup_interrupts_run() {
    let model = with_console("default", async |driver, _| {
        start_reboot(driver, "cp-1").await;
        driver.hang_up();
    });
    assert_eq!(model.runs[0].state, RunState::Interrupted);
}

#[test]
fn shows_kubeconfig_error_and_retries() {
    console::block_on_paused(async {
        let env = TestEnv::new("default");
        let backends = env.backends.clone();
        let attempts = Arc::new(AtomicUsize::new(0));
        let connect: ConnectBackends = Arc::new(move |_| {
            let backends = backends.clone();
            let attempt = attempts.fetch_add(1, Ordering::SeqCst);
            let missing =
                Failure::new(FailureKind::Local, "could not read the kubeconfig /nonexistent: no such file");
            async move { if attempt < 2 { Err(missing) } else { Ok(backends) } }.boxed()
        });

        console::run_console(connect, env.dir.path(), async |driver: &mut ConsoleDriver| {
            driver.wait_for("could not read the kubeconfig /nonexistent: no such file").await;
            driver.wait_for("not connected to a cluster").await;
            driver.wait_for("worker-3").await;
            driver.type_text("c").await;
            driver.wait_for("copied cp-1").await;
            assert_eq!(*driver.copied.lock().unwrap(), ["cp-1"]);
            driver.type_text("q").await;
        })
        .await;
    });
}

#[test]
fn reports_run_progress_in_terminal_title_and_notifications() {
    let mut escapes = String::new();
    with_console("default", async |driver, _| {
        start_reboot(driver, "cp-1").await;
        driver.type_text("A").await;
        driver.wait_for_dialog("y run").await;
        driver.type_text("y").await;
        driver.wait_for("reboot done in").await;
        driver.type_text("q").await;
        escapes = driver.escapes.lock().unwrap().clone();
    });

    for title in [
        "\x1b]2;? reboot cp-1 3/18 snapshot awaiting confirmation - pitstop ",
        "\x1b]2;reboot cp-1 11/18 reboot - pitstop ",
        "\x1b]2;reboot cp-1 done - pitstop ",
    ] {
        assert!(escapes.contains(title), "{title:?} in {escapes:?}");
    }

    let bells = escapes.matches('\x07').count();
    assert_eq!(bells, 1, "only the end rings, because the user was active until then: {escapes:?}");
    assert!(escapes.contains("\x1b]9;pitstop: ") && escapes.contains("reboot cp-1 done"), "{escapes:?}");
}

#[test]
fn rings_bell_after_long_wait_and_immediately_on_failure() {
    with_console("default", async |driver, env| {
        start_reboot(driver, "cp-1").await;
        let bells = |driver: &ConsoleDriver| driver.escapes.lock().unwrap().matches('\x07').count();
        assert_eq!(bells(driver), 0);

        // The 40s outage lets the configured 30s notification delay pass.
        env.sim.faults().set_connection_for(Connection::Down, Duration::from_secs(40));
        driver.wait_for("api ✗").await;
        driver.wait_for("api ●").await;
        assert_eq!(bells(driver), 1);

        let patches = RequestFilter {
            verbs: vec!["patch".into()],
            resource: Some("nodes".into()),
            ..RequestFilter::default()
        };
        env.sim.faults().add(Rule::always(patches, Effect::Forbid));
        confirm_actions(driver, 0..2).await;
        driver.wait_for("T retry").await;
        assert_eq!(bells(driver), 2);

        driver.type_text("X").await;
        driver.wait_for_dialog("y abort").await;
        driver.type_text("y").await;
        driver.wait_for("reboot aborted in").await;
        driver.type_text("q").await;
    });
}

/// Starts a reboot of `node` as another user would from a separate process.
async fn start_other_users_run(env: &TestEnv, node: &str) -> pitstop::engine::Run {
    use pitstop::domain::run::guard::{Confirmation, Request};

    let mut backends = env.backends.clone();
    backends.settings.holder = "bob@there".to_owned();
    backends.settings.state_dir = env.dir.path().join("bob");
    let request = Request {
        drain: pitstop::domain::forecast::options::DrainOptions::default(),
        lock: pitstop::domain::cluster::lock::LockChoice::Take,
        ..Request::new(pitstop::domain::run::kinds::Kind::Reboot, vec![node.into()])
    };
    User::new(&backends).confirming(Confirmation::Typed(node.to_owned())).begin(&request).await.run
}

#[test]
fn shows_other_users_run_and_denies_a_second_one() {
    with_console("default", async |driver, env| {
        driver.wait_for("can lose 1").await;
        let mut bob = start_other_users_run(env, "cp-2").await;
        let follow = tokio::spawn(async move { while bob.events.recv().await.is_some() {} });
        driver.wait_for("bob@there: reboot of cp-2").await;
        driver.type_line(":reboot cp-1").await;

        let denied = driver.wait_for("the maintenance lock is held").await;
        assert!(denied.contains("bob@there"), "{denied}");
        driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
        driver.type_text("l").await;

        let page = driver.wait_for("In use").await;
        for fact in ["bob@there", "cp-2", "drain", "In use"] {
            assert!(page.contains(fact), "{fact} in\n{page}");
        }
        driver.wait_for("cp-2 cordoned by bob@there").await;
        driver.wait_for("free").await;
        driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
        follow.await.expect("it ends");
        driver.type_text("q").await;
    });
}

#[test]
fn dialog_plan_and_run_use_the_context_of_their_cluster() {
    let model = console::block_on_paused(async {
        let env = {
            let current_context = Some("blue".to_owned());
            let green =
                CommandTarget { context: "green".to_owned(), current_context, ..CommandTarget::default() };
            let _target = Arc::new(green).enter();
            TestEnv::new("default")
        };

        let backends = env.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        console::run_console(connect, env.dir.path(), async |driver| {
            driver.wait_for("can lose 1").await;
            driver.wait_for("cp-1").await;
            driver.type_line(":reboot cp-1").await;
            driver.press(KeyCode::Tab, KeyModifiers::NONE).await;
            driver.press(KeyCode::Tab, KeyModifiers::NONE).await;
            driver.wait_for("pitstop --context green reboot cp-1").await;
            driver.wait_for_dialog("Enter start").await;
            driver.type_line("cp-1").await;
            confirm_actions(driver, 0..2).await;
            driver.wait_for("Drain cp-1?").await;
            driver.hang_up();
        })
        .await
    });

    let run = &model.runs[0];
    assert!(run.steps[0].step.command.starts_with("kubectl --context green get"), "{run:?}");
    assert!(run.left.iter().any(|left| left.ends_with("pitstop --context green uncordon cp-1")), "{run:?}");
}

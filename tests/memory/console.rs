//! End-to-end tests of the console against the simulated cluster. They run the real event loop, executor, engine and
//! backends with scripted keys, an in-memory screen and a paused clock.

mod ssh;

use crate::desk::{self, Desk, sit};
use crate::stage::Stage;
use crate::steps::STEPS;
use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt;
use pitstop::console::shell::ConnectBackends;
use pitstop::domain::command::CommandTarget;
use pitstop::domain::ids::OpId;
use pitstop::domain::report::{FailureKind, Report};
use pitstop::domain::run::RunState;
use pitstop::sim::api::faults::Connection;
use pitstop::sim::store::resources::NODES;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

fn is_cordoned(stage: &Stage, node: &str) -> bool {
    let nodes = stage.sim.store().list(&NODES, None);
    let node = nodes.iter().find(|row| row["metadata"]["name"] == node).expect("the node");
    node["spec"]["unschedulable"].as_bool().unwrap_or(false)
}

async fn begin_reboot(desk: &mut Desk, node: &str) {
    desk.see("can lose 1").await;
    desk.see(node).await;
    desk.line(&format!(":reboot {node}")).await;
    desk.see(&format!("Reboot {node}?")).await;
    desk.see_armed("Enter start").await;
    desk.line(node).await;
    desk.see("next step is preflight ").await;
}

/// Confirms each step before the one named `until`, or every step if it is `None`.
async fn confirm_steps(desk: &mut Desk, until: Option<&str>) {
    for (name, changes) in STEPS {
        desk.see(&format!("next step is {name}   ")).await;
        if until == Some(name) {
            return;
        }
        desk.keys("N").await;
        if changes {
            desk.see_armed("y run").await;
            desk.keys("y").await;
        }
        desk.gone(&format!("next step is {name}   ")).await;
    }
}

#[test]
fn a_reboot_is_walked_step_by_step() {
    sit("default", async |desk, stage| {
        begin_reboot(desk, "cp-1").await;
        let before = stage.sim.machine("cp-1").unwrap().boot_id();
        confirm_steps(desk, None).await;
        desk.see("reboot done in").await;
        assert_ne!(stage.sim.machine("cp-1").unwrap().boot_id(), before);
        assert!(!is_cordoned(stage, "cp-1"));
        let snapshots = std::fs::read_dir(stage.dir.path().join("snapshots")).expect("snapshots");
        assert!(snapshots.flatten().any(|file| file.path().extension().is_some_and(|kind| kind == "db")));
        desk.keys("q").await;
    });
}

#[test]
fn an_abort_leaves_the_node_as_it_was_found() {
    let model = sit("default", async |desk, stage| {
        begin_reboot(desk, "cp-1").await;
        confirm_steps(desk, Some("move etcd leader")).await;
        assert!(is_cordoned(stage, "cp-1"));
        desk.keys("X").await;
        desk.see("uncordon cp-1").await;
        desk.see_armed("y abort").await;
        desk.keys("y").await;
        desk.see("next step is uncordon ").await;
        assert!(is_cordoned(stage, "cp-1"), "each step of the undo is confirmed");
        desk.keys("N").await;
        desk.see_armed("y run").await;
        desk.keys("y").await;
        desk.see("next step is unlock ").await;
        assert!(!is_cordoned(stage, "cp-1"));
        desk.keys("A").await;
        desk.see_armed("y run").await;
        desk.keys("y").await;
        desk.see("reboot aborted in").await;
        desk.keys("q").await;
    });
    assert_eq!(model.runs[0].left, Vec::<String>::new());
}

#[test]
fn a_run_goes_on_by_itself_and_survives_a_lost_api() {
    sit("default", async |desk, stage| {
        begin_reboot(desk, "cp-1").await;
        desk.keys("A").await;
        desk.see_armed("y run").await;
        desk.keys("y").await;
        desk.see("cordon: cp-1 is").await;
        stage.sim.faults().set_connection_for(Connection::Down, Duration::from_secs(40));
        desk.see("api ✗").await;
        desk.see("reboot done in").await;
        desk.see("api ●").await;
        assert!(!is_cordoned(stage, "cp-1"));
        desk.keys("q").await;
    });
}

#[test]
fn a_second_control_plane_is_denied_with_the_arithmetic() {
    sit("one-member-down", async |desk, _| {
        desk.see("2/3, can lose 0").await;
        desk.see("cp-1").await;
        desk.line(":reboot cp-1").await;
        desk.see("2 of 3 etcd voters are healthy; without cp-1 1 would").await;
        desk.key(KeyCode::Esc, KeyModifiers::NONE).await;
        desk.gone("Denied").await;
        desk.keys("q").await;
    });
}

#[test]
fn quitting_in_the_middle_asks_and_says_what_was_left() {
    let model = sit("default", async |desk, stage| {
        begin_reboot(desk, "cp-1").await;
        confirm_steps(desk, Some("move etcd leader")).await;
        desk.keys("q").await;
        desk.see_armed("y quit").await;
        assert!(is_cordoned(stage, "cp-1"));
        desk.keys("y").await;
    });
    assert_eq!((model.runs[0].op, model.runs[0].state), (OpId(1), RunState::Interrupted));
    assert!(
        model.runs[0].left.iter().any(|line| line.contains("pitstop uncordon cp-1")),
        "{:?}",
        model.runs[0].left
    );
}

#[test]
fn a_lost_terminal_ends_the_console_and_its_run() {
    let model = sit("default", async |desk, _| {
        begin_reboot(desk, "cp-1").await;
        desk.hang_up();
    });
    assert_eq!(model.runs[0].state, RunState::Interrupted);
}

#[test]
fn a_missing_kubeconfig_is_shown_and_tried_again() {
    desk::run(async {
        let stage = Stage::new("default");
        let (backends, tries) = (stage.backends.clone(), Arc::new(AtomicUsize::new(0)));
        let connect: ConnectBackends = Arc::new(move |_| {
            let (backends, try_number) = (backends.clone(), tries.fetch_add(1, Ordering::SeqCst));
            let missing =
                Report::new(FailureKind::Local, "could not read the kubeconfig /nonexistent: no such file");
            async move { if try_number < 2 { Err(missing) } else { Ok(backends) } }.boxed()
        });
        desk::open(connect, stage.dir.path(), async |desk: &mut Desk| {
            desk.see("could not read the kubeconfig /nonexistent: no such file").await;
            desk.see("no cluster yet").await;
            desk.see("worker-3").await;
            desk.keys("y").await;
            desk.see("copied cp-1").await;
            assert_eq!(*desk.copied.lock().unwrap(), ["cp-1"]);
            desk.keys("q").await;
        })
        .await;
    });
}

#[test]
fn the_terminal_is_told_how_a_run_stands() {
    let mut said = String::new();
    sit("default", async |desk, _| {
        begin_reboot(desk, "cp-1").await;
        desk.keys("A").await;
        desk.see_armed("y run").await;
        desk.keys("y").await;
        desk.see("reboot done in").await;
        desk.keys("q").await;
        said = desk.said.lock().unwrap().clone();
    });
    for title in [
        "\x1b]2;? reboot cp-1 1/17 preflight waits for you - pitstop ",
        "\x1b]2;reboot cp-1 10/17 reboot - pitstop ",
        "\x1b]2;reboot cp-1 done - pitstop ",
    ] {
        assert!(said.contains(title), "{title:?} in {said:?}");
    }
    let bells = said.matches('\x07').count();
    assert_eq!(bells, 1, "only the end rings, as somebody was there before: {said:?}");
    assert!(said.contains("\x1b]9;pitstop: ") && said.contains("reboot cp-1 done"), "{said:?}");
}

#[test]
fn a_step_that_waits_for_long_calls_and_a_failure_calls_at_once() {
    sit("one-member-down", async |desk, stage| {
        desk.see("worker-1").await;
        desk.line(":reboot worker-1").await;
        desk.see_armed("Enter start").await;
        desk.line("worker-1").await;
        desk.see("next step is preflight ").await;
        let bells = |desk: &Desk| desk.said.lock().unwrap().matches('\x07').count();
        assert_eq!(bells(desk), 0);
        // The 40s outage lets the configured 30s notification delay pass.
        stage.sim.faults().set_connection_for(Connection::Down, Duration::from_secs(40));
        desk.see("api ✗").await;
        desk.see("api ●").await;
        assert_eq!(bells(desk), 1);
        desk.keys("N").await;
        desk.see("T retry").await;
        assert_eq!(bells(desk), 2);
        desk.keys("X").await;
        desk.see_armed("y abort").await;
        desk.keys("y").await;
        desk.see("reboot aborted in").await;
        desk.keys("q").await;
    });
}

/// Starts a reboot of `node` as another user would from a separate process.
async fn run_of_bob(stage: &Stage, node: &str) -> pitstop::engine::Run {
    use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
    use pitstop::engine::{PlanInput, plan, start};
    let mut backends = stage.backends.clone();
    backends.settings.holder = "bob@there".to_owned();
    backends.settings.state_dir = stage.dir.path().join("bob");
    let facts = PlanInput::read(&backends).await.expect("facts");
    let request = Request {
        drain: pitstop::domain::config::DrainOptions::default(),
        lock: pitstop::domain::lock::LockChoice::Take,
        ..Request::new(pitstop::domain::plan::Kind::Reboot, vec![node.into()])
    };
    let world = GuardInput::of(&facts.cluster);
    let policy = pitstop::domain::config::Policy::default();
    let permit = grant(&policy, &request, world, Confirmation::Typed(node.to_owned())).expect("a permit");
    start(backends, plan(&request, &facts), permit, OpId(1), true)
}

#[test]
fn a_second_console_sees_the_first_ones_run_and_cannot_begin_another() {
    sit("default", async |desk, stage| {
        desk.see("can lose 1").await;
        let mut bob = run_of_bob(stage, "cp-2").await;
        let follow = tokio::spawn(async move { while bob.events.recv().await.is_some() {} });
        desk.see("Locked by bob@there: reboot of cp-2").await;
        desk.line(":reboot cp-1").await;
        let denied = desk.see("the maintenance lock is held").await;
        assert!(denied.contains("bob@there"), "{denied}");
        desk.key(KeyCode::Esc, KeyModifiers::NONE).await;
        desk.keys("l").await;
        let page = desk.see("In use").await;
        for fact in ["bob@there", "cp-2", "drain", "In use"] {
            assert!(page.contains(fact), "{fact} in\n{page}");
        }
        desk.see("cp-2 cordoned by bob@there").await;
        desk.see("free").await;
        desk.key(KeyCode::Esc, KeyModifiers::NONE).await;
        follow.await.expect("it ends");
        desk.keys("q").await;
    });
}

#[test]
fn dialog_plan_and_run_use_the_context_of_their_cluster() {
    let model = desk::run(async {
        let stage = {
            let current_context = Some("blue".to_owned());
            let green =
                CommandTarget { context: "green".to_owned(), current_context, ..CommandTarget::default() };
            let _target = Arc::new(green).enter();
            Stage::new("default")
        };
        let backends = stage.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        desk::open(connect, stage.dir.path(), async |desk| {
            desk.see("can lose 1").await;
            desk.see("cp-1").await;
            desk.line(":reboot cp-1").await;
            desk.see("pitstop --context green run reboot cp-1").await;
            desk.see_armed("Enter start").await;
            desk.line("cp-1").await;
            confirm_steps(desk, Some("drain")).await;
            desk.hang_up();
        })
        .await
    });
    let run = &model.runs[0];
    assert!(run.steps[0].step.command.starts_with("kubectl --context green get"), "{run:?}");
    assert!(run.left.iter().any(|left| left.ends_with("pitstop --context green uncordon cp-1")), "{run:?}");
}

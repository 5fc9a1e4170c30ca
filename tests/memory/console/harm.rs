//! What the console and the command line lead with while a run has broken something.

use crate::interrupted::repeated::with_yes;
use crate::printed::printed;
use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt as _;
use pitstop::domain::{Exit, Kind, Request};
use pitstop::sim::Action;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::console::{ConsoleDriver, block_on_paused, run_console_sized, with_console_sized};
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// What a simulated container logs when it crashes.
const LAST_LINE: &str = "postgres ends";

/// A database on worker-1, and an application that has crashed for a long time.
const CLUSTER: &str = "size = { control_planes = 1, workers = 2 }\nworkload = [\n\
         { kind = 'StatefulSet', namespace = 'shop', name = 'postgres', claim = true, local = true, port = 5432, \
            node_selector = { 'kubernetes.io/hostname' = 'worker-1' } },\n\
         { kind = 'Deployment', namespace = 'attic', name = 'forgotten', crash = true, \
            node_selector = { 'kubernetes.io/hostname' = 'worker-2' } }]";

fn banner(screen: &str) -> &str {
    screen.lines().nth(1).unwrap_or_default()
}

async fn crash_database_after_reboot(env: &TestEnv) {
    while env.reboots("worker-1") == 0 {
        sleep(Duration::from_secs(1)).await;
    }
    env.sim.act(Action::Crash { namespace: "shop".into(), name: "postgres-0".into() }).await;
}

async fn reboot_worker(console: &mut ConsoleDriver) {
    console.type_line(":reboot worker-1").await;
    console.wait_for_dialog("Enter start").await;
    console.type_line("worker-1").await;
    for button in &pitstop_testkit::steps::REBOOT_ACTIONS[1..] {
        console.wait_for_dialog(button).await;
        let screen = console.wait_for("").await;
        assert!(!banner(&screen).contains("forgotten"), "{screen}");
        console.type_text(&button[..1]).await;
    }
}

#[test]
fn database_that_dies_after_its_reboot_leads_the_screen() {
    with_console_sized((80, 24), CLUSTER, async |console, env| {
        sleep(Duration::from_mins(3)).await;
        assert!(banner(&console.wait_for("forgotten").await).contains("forgotten"));
        tokio::join!(reboot_worker(console), crash_database_after_reboot(env));

        let uncordoned = Instant::now();
        let screen = console.wait_for(LAST_LINE).await;
        assert!(uncordoned.elapsed() < Duration::from_secs(45), "{:?}\n{screen}", uncordoned.elapsed());
        assert!(banner(&screen).contains("shop/postgres is down"), "{screen}");

        console.type_text("v").await;
        console.wait_for("shop/postgres-0").await;
        console.press(KeyCode::Esc, KeyModifiers::NONE).await;

        let screen = console.wait_for("Finish the reboot").await;
        assert!(screen.contains("shop/postgres") && !screen.contains("maintenance lock"), "{screen}");
        let record =
            pitstop::engine::journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        assert!(!format!("{record:?}").contains(LAST_LINE));
        console.hang_up();
    });
}

#[tokio::test(start_paused = true)]
async fn command_line_names_a_broken_application_before_the_run_ends() {
    let env = TestEnv { auditor: None, ..TestEnv::new(CLUSTER) };
    sleep(Duration::from_mins(3)).await;
    let run = printed(with_yes(&env.backends, Request::new(Kind::Reboot, vec!["worker-1".into()])));
    let ((exit, lines), ()) = tokio::join!(run, crash_database_after_reboot(&env));

    let text = lines.join("\n");
    assert_eq!(exit, Exit::Findings, "{text}");
    assert!(text.contains("shop/postgres is down since the maintenance of worker-1"), "{text}");
    assert!(!text.contains(LAST_LINE), "{text}");
}

#[test]
fn b_opens_the_selected_pdb() {
    let blocked = |name: &str| {
        format!(
            "{{ kind = 'Deployment', namespace = 'shop', name = '{name}', budget = {{ min_available = 1 }} }}"
        )
    };
    let scenario = format!(
        "size = {{ control_planes = 1, workers = 2 }}\nworkload = [{}, {}]",
        blocked("ledger"),
        blocked("web")
    );
    with_console_sized((160, 45), &scenario, async |console, _| {
        console.wait_for("shop/web").await;
        for (keys, name) in [("3gB", "shop/ledger"), ("3jB", "shop/web")] {
            console.type_text(keys).await;
            let screen = console.wait_for("would block a drain").await;
            assert!(screen.contains(&format!("PDB {name} would block")), "{screen}");
            console.press(KeyCode::Esc, KeyModifiers::NONE).await;
            console.wait_until_gone("would block a drain").await;
        }
        console.hang_up();
    });
}

#[test]
fn number_of_a_pane_leaves_its_selection() {
    let scenario = "size = { control_planes = 1, workers = 3 }\nnode = [{ name = 'worker-3', lost = '2m' }]";
    with_console_sized((80, 24), scenario, async |console, _| {
        console.wait_for("Enter remedies").await;
        console.type_text("gj1").await;
        console.type_text("C").await;
        let screen = console.wait_for("Esc").await;
        assert!(screen.contains("Cordon cp-1?"), "{screen}");
        console.hang_up();
    });
}

#[test]
fn crash_loop_that_earlier_maintenance_has_moved_is_older_than_new_work() {
    let scenario = "size = { control_planes = 1, workers = 3 }\n\
        workload = [{ kind = 'Deployment', namespace = 'attic', name = 'forgotten', crash = true }]\n\
        actor = [{ kind = 'hand', work = 'reboot', at = '5s', interval = '5s', nodes = ['worker-1', 'worker-2'] }]";
    for is_own_run in [true, false] {
        block_on_paused(async {
            let env = TestEnv::new(scenario);
            sleep(Duration::from_mins(5)).await;
            let backends = env.backends.clone();
            let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
            Box::pin(run_console_sized((80, 24), connect, env.dir.path(), async |console| {
                sleep(Duration::from_secs(10)).await;
                if is_own_run {
                    console.type_line(":drain worker-3").await;
                    sleep(Duration::from_secs(5)).await;
                    console.type_text("y").await;
                } else {
                    env.sim.act(Action::Cordon { node: "worker-3".into() }).await;
                    env.sim.act(Action::Reboot { node: "worker-3".into() }).await;
                }
                for _ in 0..10 {
                    sleep(Duration::from_secs(1)).await;
                    let screen = console.wait_for("").await;
                    assert!(!screen.contains("forgotten is down"), "{screen}");
                }
                console.hang_up();
            }))
            .await;
        });
    }
}

#[test]
fn outage_of_a_worker_is_no_alarm_only_if_someone_has_drained_it() {
    let scenario = "size = { control_planes = 1, workers = 3 }\n\
        workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 3, spread = true }]";
    for is_drained in [true, false] {
        with_console_sized((80, 24), scenario, async |console, env| {
            sleep(Duration::from_secs(10)).await;
            env.sim.act(Action::Cordon { node: "worker-1".into() }).await;
            sleep(Duration::from_secs(5)).await;
            let pods = env.sim.store().list(&PODS, None);
            let moving = pods.iter().filter(|pod| {
                pod["spec"]["nodeName"] == "worker-1"
                    && pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet"
            });
            for pod in moving.filter(|_| is_drained) {
                let field = |name: &str| pod["metadata"][name].as_str().unwrap().to_owned();
                env.sim.act(Action::DeletePod { namespace: field("namespace"), name: field("name") }).await;
            }

            sleep(Duration::from_secs(15)).await;
            env.sim.act(Action::MachineOff { node: "worker-1".into() }).await;
            sleep(Duration::from_secs(70)).await;
            let screen = console.wait_for("").await;
            assert_eq!(banner(&screen).contains("✗ worker-1"), !is_drained, "{screen}");
            console.hang_up();
        });
    }
}

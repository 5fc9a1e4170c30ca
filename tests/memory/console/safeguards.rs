//! The console has the safeguards and the options of the command line.

use super::{confirm_actions, is_cordoned, start_reboot};
use futures::FutureExt as _;
use pitstop::domain::{Failure, FailureKind};
use pitstop::tui::ConnectBackends;
use pitstop_testkit::console::{
    ConsoleDriver, block_on_paused, run_console, with_console, with_console_sized,
};
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CLUSTER: &str = "[size]\ncontrol_planes = 3\nworkers = 2\n";

#[test]
fn run_that_admission_refuses_does_not_start() {
    // The first user confirms before the dialog has its result.
    for seconds in [0, 20] {
        let model = block_on_paused(async {
            let env = TestEnv::new(CLUSTER);
            let mut backends = env.backends.clone();
            backends.settings.service.defects.push(Failure::new(FailureKind::Denied, "a broken safeguard"));

            let connect: ConnectBackends =
                Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
            run_console(connect, env.dir.path(), async |driver| {
                driver.wait_for("can lose 1").await;
                driver.type_line(":reboot cp-1").await;
                driver.wait_for_dialog("Reboot cp-1?").await;
                sleep(Duration::from_secs(seconds)).await;
                driver.type_line("cp-1").await;
                sleep(Duration::from_secs(30)).await;
                driver.hang_up();
            })
            .await
        });
        assert_eq!((model.runs.len(), model.starting.len()), (0, 0));
    }
}

#[test]
fn reboot_prompt_withdraws_its_action_while_a_peer_is_down() {
    with_console_sized((80, 24), CLUSTER, async |driver, env| {
        start_reboot(driver, "cp-2").await;
        confirm_actions(driver, 0..3).await;
        driver.wait_for_dialog("R reboot now").await;
        env.set_member_stopped("cp-3", true);

        let screen = driver.wait_for("QUORUM IS LOST").await;
        let mut in_frames = screen.lines().filter(|line| line.contains('│'));
        assert!(
            !in_frames.any(|line| line.contains("R reboot") || line.contains("checks passed")),
            "{screen}"
        );

        driver.type_text("R").await;
        sleep(Duration::from_secs(10)).await;
        env.set_member_stopped("cp-3", false);

        let recovered = tokio::time::Instant::now();
        driver.wait_for_dialog("R reboot now").await;
        assert!(recovered.elapsed() >= Duration::from_secs(30) && env.reboots("cp-2") == 0);

        confirm_actions(driver, 3..5).await;
        assert_eq!(env.reboots("cp-2"), 1);
        driver.hang_up();
    });
}

#[test]
fn node_is_not_shown_as_rebooting_while_its_request_is_held() {
    with_console(CLUSTER, async |driver, env| {
        start_reboot(driver, "cp-2").await;
        confirm_actions(driver, 0..3).await;
        driver.wait_for_dialog("R reboot now").await;
        env.set_member_stopped("cp-3", true);
        sleep(Duration::from_secs(20)).await;
        run_automatically(driver).await;
        sleep(Duration::from_secs(20)).await;
        let screen = driver.wait_for("cp-2").await;
        assert!(!screen.contains("Rebooting"), "{screen}");
        driver.hang_up();
    });
}

async fn run_automatically(driver: &mut ConsoleDriver) {
    driver.type_text("A").await;
    driver.wait_for_dialog("automatically?").await;
    driver.type_text("y").await;
}

async fn open_roll_of_workers(driver: &mut ConsoleDriver) {
    driver.wait_for("can lose 1").await;
    driver.type_line("/worker").await;
    driver.type_text("g G R").await;
    driver.wait_for_dialog("Reboot 2 nodes sequentially?").await;
}

#[test]
fn roll_has_the_options_and_the_forecast_of_a_single_node() {
    let scenario = format!(
        "{CLUSTER}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nempty_dir = true\n"
    );
    let model = with_console(&scenario, async |driver, _| {
        open_roll_of_workers(driver).await;
        let screen = driver.wait_for("Reboot 2 nodes").await;
        assert!(screen.contains("[ ] Erase files"), "{screen}");
        driver.type_text(" ").await;
        driver.wait_for_dialog("[x] Erase files").await;
        driver.wait_for("shop/web is down until a replacement is Ready").await;
        driver.type_line("2").await;
        driver.wait_for_dialog("A run all").await;
        driver.hang_up();
    });
    assert!(!model.runs[0].drain.delete_emptydir_data, "the consent is for one workload");
}

#[test]
fn automatic_mode_does_not_skip_the_canary() {
    with_console(CLUSTER, async |driver, env| {
        open_roll_of_workers(driver).await;
        driver.type_line("2").await;
        driver.wait_for_dialog("A run all").await;
        run_automatically(driver).await;
        sleep(Duration::from_mins(4)).await;
        assert_eq!(
            (env.reboots("worker-1"), env.reboots("worker-2"), is_cordoned(env, "worker-2")),
            (1, 0, false)
        );

        run_automatically(driver).await;
        sleep(Duration::from_mins(2)).await;
        assert_eq!(env.reboots("worker-2"), 1);
        driver.hang_up();
    });
}

#[test]
fn result_of_a_roll_names_the_applications_on_one_node() {
    let scenario = format!(
        "{CLUSTER}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 2\n"
    );
    with_console(&scenario, async |driver, _| {
        open_roll_of_workers(driver).await;
        driver.type_line("2").await;
        driver.wait_for_dialog("A run all").await;
        for _ in 0..2 {
            run_automatically(driver).await;
            sleep(Duration::from_mins(4)).await;
        }
        let screen = driver.wait_for("").await;
        assert!(screen.contains("all replicas are on one node for shop/web"), "{screen}");
        driver.hang_up();
    });
}

#[test]
fn small_screen_says_why_a_node_is_withheld_and_how_to_go_on() {
    let scenario = format!("{CLUSTER}[[workload]]\nkind = 'DaemonSet'\nnamespace = 'shop'\nname = 'agent'\n");
    with_console_sized((80, 24), &scenario, async |driver, env| {
        open_roll_of_workers(driver).await;
        driver.type_line("2").await;
        driver.wait_for_dialog("A run all").await;
        run_automatically(driver).await;
        sleep(Duration::from_mins(4)).await;

        crate::workloads::relapse::crash(env, "agent", "worker-1").await;
        sleep(Duration::from_secs(10)).await;
        run_automatically(driver).await;
        sleep(Duration::from_mins(3)).await;

        let screen = driver.wait_for("Reboot worker-2 now?").await;
        assert!(["Withheld", "suspect", ":accept"].iter().all(|word| screen.contains(word)), "{screen}");
        assert_eq!(env.reboots("worker-2"), 0);
        driver.hang_up();
    });
}

#[test]
fn predicted_blocks_are_resolved_together() {
    let model = with_console(include_str!("two-blocks-ahead.toml"), async |driver, _| {
        driver.wait_for("will block").await;
        driver.type_text("B").await;
        sleep(Duration::from_secs(3)).await;
        driver.type_text("a").await;
        sleep(Duration::from_secs(3)).await;
        driver.type_line("2").await;
        sleep(Duration::from_secs(10)).await;
        driver.hang_up();
    });
    assert_eq!(model.runs.len(), 2, "{:?}", model.dialogs);
}

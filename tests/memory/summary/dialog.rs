//! The dialog has a checkbox for each decision, and starts no run without them.

use super::{assert_snapshot, repeatable_cluster};
use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt as _;
use pitstop::domain::RunState;
use pitstop_testkit::console::{ConsoleDriver, block_on_paused, run_console_sized, with_console_sized};
use std::sync::Arc;
use std::time::Duration;

async fn open_drain(driver: &mut ConsoleDriver) -> String {
    driver.wait_for("worker-2").await;
    driver.type_line(":drain worker-2").await;
    driver.wait_for_dialog("--surge").await;
    driver.wait_for("needs 2 decisions").await
}

fn row_of(screen: &str, text: &str) -> Option<usize> {
    screen.lines().position(|line| line.contains(text))
}

#[test]
fn first_screen_and_dialog_match_their_snapshots() {
    let mut screens = String::new();
    for size in [(80, 24), (160, 45)] {
        let script = async |driver: &mut ConsoleDriver| {
            driver.wait_for("can lose 0").await;
            driver.type_text("G").await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            screens += &driver.wait_for("worker-2").await;
            screens += &open_drain(driver).await;
            driver.hang_up();
        };
        block_on_paused(async {
            let env = repeatable_cluster("ordinary");
            let backends = env.backends.clone();
            let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
            Box::pin(run_console_sized(size, connect, env.dir.path(), script)).await;
        });
    }
    assert_snapshot("ordinary_console", &screens);
}

#[test]
fn drain_starts_only_once_each_decision_is_checked() {
    let model = with_console_sized((80, 24), "ordinary", async |driver, env| {
        let screen = open_drain(driver).await;
        let rows = ["Erase data", "Accept an outage"].map(|label| row_of(&screen, &format!("[ ] {label}")));
        assert!(
            rows.iter().all(Option::is_some) && screen.contains("metrics/dashboards /var/lib/dashboards"),
            "{screen}"
        );

        driver.type_text(" ").await;
        driver.wait_for_dialog("[x] Erase data").await;
        driver.type_line("worker-2").await;
        driver.wait_for("enable \"Accept an outage\" first").await;
        assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));

        driver.type_text(" ").await;
        driver.wait_for_dialog("[x] Accept an outage").await;
        driver.type_line("worker-2").await;
        driver.wait_for("the run erased data in metrics/dashboards").await;
        driver.hang_up();
    });
    assert_eq!(model.runs.iter().map(|run| run.state).collect::<Vec<_>>(), [RunState::Done]);
}

#[test]
fn decision_can_be_withdrawn_and_keeps_its_row_when_its_cause_is_gone() {
    with_console_sized((80, 24), "ordinary", async |driver, env| {
        open_drain(driver).await;
        driver.press(KeyCode::Down, KeyModifiers::NONE).await;
        driver.type_text(" ").await;
        driver.wait_for_dialog("[x] Erase data").await;

        let scale = "do = 'scale'\nnamespace = 'tools'\nname = 'old-importer'\nreplicas = 0";
        env.sim.act(toml::from_str(scale).unwrap()).await;
        tokio::time::sleep(Duration::from_secs(10)).await;
        driver.type_text(" ").await;
        driver.wait_for_dialog("[ ] Erase data").await;
        let screen = driver.wait_for("[ ] Accept an outage: no longer needed").await;
        assert!(row_of(&screen, "Erase data") < row_of(&screen, "Accept an outage"), "{screen}");
        driver.hang_up();
    });
}

//! Tests that an 80x24 screen shows a problem without any key press, and its cause after one.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop_testkit::console::{ConsoleDriver, with_console_sized};

const SMALL: (u16, u16) = (80, 24);

async fn close_and_quit(driver: &mut ConsoleDriver) {
    driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
    driver.type_text("q").await;
}

#[test]
fn shows_single_down_node_in_large_cluster() {
    let scenario = "[size]\nworkers = 60\n[[node]]\nname = \"worker-48\"\nlost = \"7m\"\n";
    with_console_sized(SMALL, scenario, async |driver, _| {
        let screen = driver.wait_for("✗ worker-48 down for 7m").await;
        assert!(screen.contains("1 down"), "{screen}");
        let row = screen.lines().find(|line| line.contains("worker-48") && line.contains("✗ down"));
        assert!(row.is_some(), "its row is among the first\n{screen}");
        driver.type_text("q").await;
    });
}

#[test]
fn shows_stuck_rolling_update() {
    with_console_sized(SMALL, "roll-stuck", async |driver, _| {
        driver.wait_for("Update stuck: worker-4 is draining, blocked by").await;
        driver.type_text("B").await;
        driver.wait_for("Eviction blocked by PDB shop/web").await;
        close_and_quit(driver).await;
    });
}

#[test]
fn shows_failed_upgrade() {
    let scenario = "[size]\ncontrol_planes = 3\nworkers = 1\n[[node]]\nname = \"cp-2\"\nhost = { upgrade = \"disk-full\" }\n";
    with_console_sized(SMALL, scenario, async |driver, _| {
        driver.wait_for("can lose 1").await;
        driver.wait_for("worker-1").await;
        driver.type_line(":upgrade v1.35.0").await;
        driver.wait_for_dialog("Enter start").await;
        driver.type_line("v1.35.0").await;
        driver.wait_for("Take an etcd snapshot?").await;
        driver.type_text("A").await;
        driver.wait_for_dialog("y run").await;
        driver.type_text("y").await;

        let screen = driver.wait_for("✗ cp-2: the disk is full").await;
        assert!(screen.contains("T retry"), "{screen}");

        driver.press(KeyCode::Enter, KeyModifiers::NONE).await;
        driver.wait_for("No space").await;
        close_and_quit(driver).await;
        driver.wait_for_dialog("y quit").await;
        driver.type_text("y").await;
    });
}

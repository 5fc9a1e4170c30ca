//! Tests that an 80x24 screen shows a problem without any key press, and its cause after one.

use crate::desk::{Desk, sit_at};
use crossterm::event::{KeyCode, KeyModifiers};

const SMALL: (u16, u16) = (80, 24);

async fn leave(desk: &mut Desk) {
    desk.key(KeyCode::Esc, KeyModifiers::NONE).await;
    desk.keys("q").await;
}

#[test]
fn one_dead_node_among_many() {
    let scenario = "[size]\nworkers = 60\n[[node]]\nname = \"worker-48\"\nlost = \"7m\"\n";
    sit_at(SMALL, scenario, async |desk, _| {
        let screen = desk.see("✗ worker-48 down for 7 min").await;
        assert!(screen.contains("1 down"), "{screen}");
        let row = screen.lines().find(|line| line.contains("worker-48") && line.contains("✗ down"));
        assert!(row.is_some(), "its row is among the first\n{screen}");
        desk.keys("q").await;
    });
}

#[test]
fn a_rolling_update_that_is_stuck() {
    sit_at(SMALL, "roll-stuck", async |desk, _| {
        desk.see("Roll stuck: worker-4 drains, blocked by").await;
        desk.keys("B").await;
        desk.see("shop/web blocks: ways out").await;
        leave(desk).await;
    });
}

#[test]
fn an_upgrade_that_has_failed() {
    let scenario = "[size]\ncontrol_planes = 3\nworkers = 1\n[[node]]\nname = \"cp-2\"\nhost = { upgrade = \"disk-full\" }\n";
    sit_at(SMALL, scenario, async |desk, _| {
        desk.see("can lose 1").await;
        desk.see("worker-1").await;
        desk.line(":upgrade v1.35.0").await;
        desk.see_armed("Enter start").await;
        desk.line("v1.35.0").await;
        desk.see("next step is preflight").await;
        desk.keys("A").await;
        desk.see_armed("y run").await;
        desk.keys("y").await;
        let screen = desk.see("✗ cp-2: the disk is full").await;
        assert!(screen.contains("T retry"), "{screen}");
        desk.key(KeyCode::Enter, KeyModifiers::NONE).await;
        desk.see("No space").await;
        leave(desk).await;
        desk.see_armed("y quit").await;
        desk.keys("y").await;
    });
}

//! Tests for the way from a blocked drain to the pod that causes it.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop_testkit::console;

#[test]
fn blocked_drain_leads_to_the_log_of_the_crashing_pod() {
    console::with_console("tight-budgets", async |console, _| {
        console.wait_for("worker-2").await;
        console.type_line(":drain worker-2").await;
        console.wait_for_dialog("Drain worker-2?").await;
        console.type_text(" ").await;
        console.wait_for_dialog("[x] --force").await;
        console.type_line("worker-2").await;
        console.wait_for("v log").await;
        console.type_text("v").await;
        console.wait_for("logs for search/ranker-").await;

        console.type_text("d").await;
        console.wait_for("CrashLoopBackOff").await;
        console.press(KeyCode::Esc, KeyModifiers::NONE).await;
        console.wait_for("v log").await;
        console.type_text("v").await;
        console.wait_for("logs for search/ranker-").await;
        console.wait_for("level=fatal").await;
        console.hang_up();
    });
}

//! Records the README's animations from the real console on a simulated cluster. `UPDATE_PICTURE=1` rewrites
//! them.
//!
//! Frames contain the time of day and generated names, so an animation is not compared byte by byte. It is
//! stale if it lacks the text that identifies one of its frames.

use crate::screens::{frame_text, svg::render_animation};
use pitstop_testkit::console::{ConsoleDriver, with_console_sized};
use pitstop_testkit::steps::REBOOT_ACTIONS;
use ratatui::buffer::Buffer;
use std::time::Duration;

const SIZE: (u16, u16) = (120, 32);

/// The frames of an animation, each with the text that identifies it.
#[derive(Default)]
struct Film(Vec<(&'static str, Buffer)>);

impl Film {
    /// Waits for `cue` and records the screen `delay` seconds later.
    async fn shoot(&mut self, driver: &mut ConsoleDriver, cue: &'static str, delay: u64) {
        driver.wait_for(cue).await;
        tokio::time::sleep(Duration::from_secs(delay)).await;
        let frame = driver.frame.lock().unwrap().clone();
        let text = frame_text(&frame);
        assert!(text.contains(cue), "{cue:?} is gone from\n{text}");
        self.0.push((cue, frame));
    }
}

/// Records `script` and checks or rewrites `assets/NAME.svg`.
fn record(name: &str, scenario: &str, script: impl AsyncFnOnce(&mut ConsoleDriver, &mut Film)) {
    let mut film = Film::default();
    let mut dir = String::new();
    with_console_sized(SIZE, scenario, async |driver, env| {
        dir = env.dir.path().display().to_string();
        script(driver, &mut film).await;
        driver.hang_up();
    });

    let (cues, frames): (Vec<_>, Vec<_>) = film.0.into_iter().unzip();
    let path = format!("{}/assets/{name}.svg", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE_PICTURE").is_some() {
        std::fs::write(&path, render_animation(&frames).replace(&dir, "/var/lib/backup")).unwrap();
    }

    let committed = std::fs::read_to_string(&path).unwrap();
    let shown: Vec<String> = committed.split("<g ").skip(1).map(visible_text).collect();
    let is_current = shown.len() == cues.len()
        && shown.iter().zip(cues).all(|(frame, cue)| frame.contains(&cue.replace(' ', "")));
    assert!(is_current, "{path} is stale: run this test with UPDATE_PICTURE=1");
}

/// Removes the tags and spaces from a fragment of SVG.
fn visible_text(svg: &str) -> String {
    svg.split('<').filter_map(|tag| Some(tag.split_once('>')?.1)).flat_map(str::split_whitespace).collect()
}

async fn confirm(driver: &mut ConsoleDriver, button: &str) {
    driver.wait_for_dialog(button).await;
    driver.type_text(&button[..1]).await;
}

/// Opens the remedies for the blocking PDB and applies a surge.
async fn surge(driver: &mut ConsoleDriver, film: &mut Film) {
    driver.type_text("B").await;
    film.shoot(driver, "surge +1", 2).await;
    driver.type_text("2").await;
    film.shoot(driver, "payments: surge?", 2).await;
    driver.type_text("y").await;
    film.shoot(driver, "payments", 4).await;
}

#[test]
fn control_plane_reboot() {
    record("reboot", "default", async |driver, film| {
        film.shoot(driver, "can lose 1", 30).await;
        driver.type_text("jR").await;
        driver.wait_for_dialog("Enter start").await;
        driver.type_text("cp-2").await;
        film.shoot(driver, "Reboot cp-2?", 10).await;
        driver.type_line("").await;
        film.shoot(driver, "Take an etcd snapshot?", 2).await;

        for button in &REBOOT_ACTIONS[..3] {
            confirm(driver, button).await;
        }
        film.shoot(driver, "Draining cp-2", 2).await;
        film.shoot(driver, "Reboot cp-2 now?", 2).await;
        confirm(driver, REBOOT_ACTIONS[3]).await;
        film.shoot(driver, "↻ rebooting", 10).await;
        film.shoot(driver, "Uncordon cp-2", 2).await;
        confirm(driver, REBOOT_ACTIONS[4]).await;
        film.shoot(driver, "reboot done in", 2).await;
    });
}

/// A healthy cluster with one PDB that requires the only pod of its Deployment, which runs on worker-3.
const ONE_TIGHT_BUDGET: &str = r#"
[size]
control_planes = 3
workers = 3
zones = 3

[[workload]]
kind = "Deployment"
namespace = "shop"
name = "frontend"
replicas = 3
port = 8080
budget = { max_unavailable = 2 }

[[workload]]
kind = "Deployment"
namespace = "shop"
name = "payments"
replicas = 1
port = 8080
ready = "8s"
budget = { min_available = 1 }

[[workload]]
kind = "Deployment"
namespace = "shop"
name = "cart"
replicas = 3
port = 7070
budget = { max_unavailable = 2 }
"#;

#[test]
fn stuck_rolling_update() {
    let kops = "[[actor]]\nkind = 'kops'\nat = '20s'\nkernel = '6.8.0-101-generic'\nlaunch = '25s'\n\
                nodes = ['worker-1', 'worker-2', 'worker-3']\n";
    record("roll", &format!("{ONE_TIGHT_BUDGET}{kops}"), async |driver, film| {
        driver.wait_for("can lose 1").await;
        driver.type_text("6").await;
        film.shoot(driver, "worker-1 is down", 8).await;
        film.shoot(driver, "worker-2 is down", 10).await;
        film.shoot(driver, "Update stuck", 45).await;
        surge(driver, film).await;
        film.shoot(driver, "resolve done", 2).await;
        driver.type_text("6").await;
        film.shoot(driver, "complete:", 2).await;
    });
}

#[test]
fn blocked_drain() {
    record("budget", ONE_TIGHT_BUDGET, async |driver, film| {
        film.shoot(driver, "can lose 1", 5).await;
        driver.type_line(":drain worker-3").await;
        driver.wait_for_dialog("Enter drain").await;
        driver.type_text("worker-3").await;
        film.shoot(driver, "Drain worker-3?", 2).await;
        driver.type_line("").await;
        film.shoot(driver, "blocked by PDB", 8).await;
        surge(driver, film).await;
        film.shoot(driver, "drain done", 15).await;
    });
}

//! Tests for automatic runs that reach the end of their maintenance window, on a paused clock.

use pitstop::backend::clock::now;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::run::guard::{Confirmation, Request};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::progress::{RunChange, RunCommand, RunEvent, RunState};
use pitstop::domain::run::window::{Window, WindowState, Windows};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use std::time::Duration;

/// Sleeps until a full minute is exactly `remaining` ahead, and returns that minute.
pub async fn align_to_minute(remaining: Duration) -> Stamp {
    let remaining_ms = i64::try_from(remaining.as_millis()).expect("a span of a test");
    let delay_ms = (-(now().0 + remaining_ms)).rem_euclid(60_000);
    tokio::time::sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
    let at = now().0 + remaining_ms;
    Stamp((at + 30_000) / 60_000 * 60_000)
}

/// Formats `at` as `HH:MM` in UTC.
fn format_time(at: Stamp) -> String {
    let minutes = at.0.div_euclid(60_000).rem_euclid(24 * 60);
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

pub fn daily_window(from: Stamp, to: Stamp) -> Windows {
    Windows(vec![Window::new(&[], &format_time(from), &format_time(to), "UTC").expect("a window")])
}

async fn start(
    env: &TestEnv,
    kind: Kind,
    nodes: &[&str],
    windows: Windows,
    confirmation: Confirmation,
) -> RunDriver {
    let mut backends = env.backends.clone();
    backends.settings.timing.windows = windows;
    let request = Request::new(kind, nodes.iter().map(|node| NodeName::from(*node)).collect());
    User::new(&backends).confirming(confirmation).begin(&request).await
}

/// Consumes events until one matches `predicate`. Also returns the start time of each step until then and
/// whether that step makes changes.
async fn steps_until(
    driver: &mut RunDriver,
    predicate: impl Fn(&RunChange) -> bool,
) -> (RunEvent, Vec<(Stamp, bool)>) {
    let first = driver.events.len();
    let last = driver.wait_until(predicate).await;
    let mut started = Vec::new();
    for event in &driver.events[first..] {
        if let RunChange::StepStarted { step, .. } = event.change {
            started.push((event.at, driver.view().steps[step].step.kind.is_mutating()));
        }
    }
    (last, started)
}

fn is_held(change: &RunChange) -> bool {
    matches!(change, RunChange::Held { .. })
}

fn is_state(expected: RunState) -> impl Fn(&RunChange) -> bool {
    move |change| matches!(change, RunChange::State { state, .. } if *state == expected)
}

#[tokio::test(start_paused = true)]
async fn no_mutating_step_starts_automatically_after_window_closes() {
    let env = TestEnv::new("default");
    // The window closes before the drain can finish.
    let closes = align_to_minute(Duration::from_mins(1)).await;
    let opens = Stamp(closes.0 - 3_600_000);
    let mut driver =
        start(&env, Kind::Reboot, &["cp-1"], daily_window(opens, closes), Confirmation::Typed("cp-1".into()))
            .await;
    let (held, started) = steps_until(&mut driver, is_held).await;
    let RunChange::Held { why: reason, .. } = &held.change else { panic!("{held:?}") };
    assert_eq!(*reason, format!("window closed at {} UTC", format_time(closes)));
    assert!(held.at >= closes, "{held:?}");
    assert!(started.iter().all(|(at, changes)| !changes || *at < closes), "{started:?}");
    assert!(started.len() > 2, "the run should have advanced automatically: {started:?}");
    assert!(matches!(driver.view().window, WindowState::Closed { .. }), "{:?}", driver.view().window);
    driver.wait_until(is_state(RunState::Waiting)).await;
    assert_eq!(driver.view().held.as_ref(), Some(reason));

    // Automatic mode is rejected, with another warning.
    driver.send(RunCommand::Automatic).await;
    let (noted, started) =
        steps_until(&mut driver, |change| matches!(change, RunChange::Noted { warn: true, .. })).await;
    assert!(format!("{noted:?}").contains("window closed"), "{noted:?}");
    assert!(started.is_empty());

    // The run can still be completed by confirming each step.
    loop {
        let Some(event) = driver.next_event().await else { break };
        if let RunChange::State { state: RunState::Waiting, automatic } = event.change {
            assert!(!automatic);
            let step = driver.view().current().expect("a step waits");
            driver.send(RunCommand::Confirm(step)).await;
        }
    }
    assert_eq!(driver.view().state, RunState::Done);
    assert_eq!(env.sim.machine("cp-1").expect("a machine").reboots(), 1);
}

#[tokio::test(start_paused = true)]
async fn automatic_mode_is_allowed_when_window_reopens() {
    let env = TestEnv::new("default");
    let closes = align_to_minute(Duration::from_mins(1)).await;
    let opens = Stamp(closes.0 - 3_600_000);
    let reopens = Stamp(closes.0 + 600_000);
    let mut windows = daily_window(opens, closes);
    windows.0.extend(daily_window(reopens, Stamp(reopens.0 + 3_600_000)).0);
    let mut driver =
        start(&env, Kind::Reboot, &["worker-1"], windows, Confirmation::Typed("worker-1".into())).await;
    driver.wait_until(is_held).await;
    tokio::time::sleep(Duration::from_mins(10)).await;
    driver.send(RunCommand::Automatic).await;
    driver.wait_until(|change| matches!(change, RunChange::Finished { state: RunState::Done, .. })).await;
}

#[tokio::test(start_paused = true)]
async fn multi_node_drain_pauses_when_window_closes() {
    let env = TestEnv::new("default");
    let closes = align_to_minute(Duration::from_secs(5)).await;
    let opens = Stamp(closes.0 - 3_600_000);
    let confirmation = Confirmation::Flag { context: None };
    let nodes = ["worker-1", "worker-2"];
    let mut driver = start(&env, Kind::Drain, &nodes, daily_window(opens, closes), confirmation).await;
    let (held, started) = steps_until(&mut driver, is_held).await;
    assert!(started.iter().all(|(at, changes)| !changes || *at < closes), "{started:?}");

    driver.wait_until(is_state(RunState::Paused)).await;
    assert!(held.at >= closes);

    // Closing the command channel interrupts the run without undoing anything.
    driver.run.commands = tokio::sync::mpsc::channel(1).0;
    driver
        .wait_until(|change| matches!(change, RunChange::Finished { state: RunState::Interrupted, .. }))
        .await;
}

#[tokio::test(start_paused = true)]
async fn interactive_drain_ignores_windows() {
    let env = TestEnv::new("default");
    let opens = Stamp(now().0 + 6 * 3_600_000);
    let windows = daily_window(opens, Stamp(opens.0 + 3_600_000));
    let mut driver = start(&env, Kind::Drain, &["worker-1"], windows, Confirmation::Key).await;
    driver.wait_until(|change| matches!(change, RunChange::Finished { state: RunState::Done, .. })).await;
}

//! Tests for automatic runs that reach the end of their maintenance window, on a paused clock.

use pitstop::backend::clock::now;
use pitstop::domain::config::{DrainOptions, Policy};
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::ids::{NodeName, OpId};
use pitstop::domain::plan::Kind;
use pitstop::domain::run::{RunChange, RunCommand, RunEvent, RunState, RunView};
use pitstop::domain::time::Stamp;
use pitstop::domain::window::{Window, WindowState, Windows};
use pitstop::engine::session::{self, Launch};
use pitstop::engine::{PlanInput, Run, plan};
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);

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

struct RunDriver {
    run: Run,
    view: Option<RunView>,
}

impl RunDriver {
    async fn start(
        env: &TestEnv,
        kind: Kind,
        nodes: &[&str],
        windows: Windows,
        confirmation: Confirmation,
    ) -> Self {
        let mut backends = env.backends.clone();
        backends.settings.timing.windows = windows;
        let plan_input = PlanInput::fetch(&backends).await.expect("facts");
        let nodes = nodes.iter().map(|node| NodeName::from(*node)).collect();
        let drain = DrainOptions::default();
        let request = Request { drain, ..Request::new(kind, nodes) };
        let guard_input = GuardInput::from_cluster(&plan_input.cluster);
        let permit = grant(&Policy::default(), &request, guard_input, confirmation).expect("a permit");
        Self {
            run: session::begin(
                backends,
                plan(&request, &plan_input),
                permit,
                Launch::new(OpId(1)).automatic(true),
            ),
            view: None,
        }
    }

    async fn next_event(&mut self) -> Option<RunEvent> {
        let event = tokio::time::timeout(HOUR, self.run.events.recv()).await.expect("the run hangs")?;
        match &mut self.view {
            Some(view) => view.apply(&event),
            None => self.view = RunView::from_first_event(&event),
        }
        Some(event)
    }

    /// Consumes events until one matches `predicate`. Also returns the start time of each step until then and whether
    /// that step makes changes.
    async fn wait_until(&mut self, predicate: impl Fn(&RunChange) -> bool) -> (RunEvent, Vec<(Stamp, bool)>) {
        let mut started = Vec::new();
        loop {
            let event = self.next_event().await.expect("the expected event");
            if let RunChange::StepStarted { step, .. } = event.change {
                started.push((event.at, self.view().steps[step].step.kind.is_mutating()));
            }
            if predicate(&event.change) {
                return (event, started);
            }
        }
    }

    fn view(&self) -> &RunView {
        self.view.as_ref().expect("the plan is sent first")
    }

    async fn send(&self, command: RunCommand) {
        self.run.commands.send(command).await.expect("the run listens");
    }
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
    let mut driver = RunDriver::start(
        &env,
        Kind::Reboot,
        &["cp-1"],
        daily_window(opens, closes),
        Confirmation::Typed("cp-1".into()),
    )
    .await;
    let (held, started) = driver.wait_until(is_held).await;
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
        driver.wait_until(|change| matches!(change, RunChange::Noted { warn: true, .. })).await;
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
        RunDriver::start(&env, Kind::Reboot, &["worker-1"], windows, Confirmation::Typed("worker-1".into()))
            .await;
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
    let mut driver =
        RunDriver::start(&env, Kind::Drain, &nodes, daily_window(opens, closes), confirmation).await;
    let (held, started) = driver.wait_until(is_held).await;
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
    let mut driver = RunDriver::start(&env, Kind::Drain, &["worker-1"], windows, Confirmation::Key).await;
    driver.wait_until(|change| matches!(change, RunChange::Finished { state: RunState::Done, .. })).await;
}

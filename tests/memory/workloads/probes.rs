//! Tests for runs with an application probe. A degraded probe ends automatic mode, and a healthy run ends
//! with its statistics.

use pitstop::backend::probe::Prober;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::health::probe::{ProbeSpec, ProbeTarget, ProbeVerdict, ReportTrigger};
use pitstop::domain::run::guard::{Confirmation, Request};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunCommand, RunEvent, RunState};
use pitstop::engine::probe::ProbeRunner;
use pitstop::engine::report::{RunReport, render_markdown};
use pitstop::engine::{Backends, journal};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A fake application that responds in 20ms. While failing, it takes 400ms and fails every other request.
#[derive(Clone, Default)]
struct FakeApp {
    failing: Arc<AtomicBool>,
    slow: Arc<AtomicBool>,
    odd: Arc<AtomicBool>,
}

impl FakeApp {
    fn set_failing(&self, is_failing: bool) {
        self.failing.store(is_failing, Ordering::Relaxed);
    }

    fn probes(&self) -> ProbeRunner {
        let spec =
            ProbeSpec::new(ProbeTarget::parse("http://web.example.org/ok?key=topsecret").expect("a target"));
        let app = self.clone();
        let prober = Prober::from_fn(spec.pace.timeout, move || {
            let app = app.clone();
            Box::pin(async move {
                let is_failing = app.failing.load(Ordering::Relaxed);
                let is_slow = app.slow.load(Ordering::Relaxed);
                let millis = if is_slow { 700 } else { 20 };
                tokio::time::sleep(Duration::from_millis(if is_failing { 400 } else { millis })).await;
                let is_odd = app.odd.fetch_xor(true, Ordering::Relaxed);
                if is_failing && is_odd { Err("HTTP 503".to_owned()) } else { Ok(()) }
            })
        });
        ProbeRunner::from_probes(vec![(spec, prober)])
    }
}

async fn start_reboot(
    env: &TestEnv,
    app: &FakeApp,
    confirmation: Confirmation,
    is_automatic: bool,
) -> RunDriver {
    let backends = Backends { probes: app.probes(), ..env.backends.clone() };
    let request = Request::new(Kind::Reboot, vec![NodeName::from("worker-1")]);
    User::new(&backends).confirming(confirmation).automatic(is_automatic).begin(&request).await
}

fn typed_confirmation() -> Confirmation {
    Confirmation::Typed("worker-1".into())
}

#[tokio::test(start_paused = true)]
async fn resumed_run_samples_its_probes_before_the_next_step() {
    let env = TestEnv::new("default");
    let app = FakeApp::default();
    let mut first = start_reboot(&env, &app, typed_confirmation(), true).await;
    first.wait_for_step(StepKind::Reboot).await;
    app.set_failing(true);
    first.wait_for_state(RunState::Waiting).await;
    first.run.cancel.cancel();
    while first.next_event().await.is_some() {}

    let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    let backends = Backends { probes: app.probes(), ..env.backends.clone() };
    let mut second =
        User::new(&backends).confirming(typed_confirmation()).resume(&record).await.expect("resumable");
    second.wait_for_state(RunState::Waiting).await;
    let step = &second.view().steps[second.view().current().expect("a step")];
    assert_eq!((step.step.kind, step.attempts), (StepKind::Verify, 0));
}

#[tokio::test(start_paused = true)]
async fn failing_probe_ends_automatic_mode_with_reason() {
    let env = TestEnv::new("default");
    let app = FakeApp::default();
    let mut run = start_reboot(&env, &app, typed_confirmation(), true).await;
    run.wait_for_step(StepKind::Reboot).await;
    app.set_failing(true);

    let held = run.wait_until(|change| matches!(change, RunChange::Held { .. })).await;
    let RunChange::Held { why: reason, .. } = &held.change else { panic!("{held:?}") };
    let mentions_probe =
        |reason: &str| reason.starts_with("probe web.example.org: ") && reason.contains(" in the last 10s");
    assert!(mentions_probe(reason), "{reason}");

    // The steps that wait for the reboot continue. The next one pauses and still shows the reason.
    run.wait_for_state(RunState::Waiting).await;
    assert!(!run.view().automatic);

    let index = run.view().current().expect("a step");
    assert_eq!(run.view().steps[index].step.kind, StepKind::Verify);
    assert!(run.view().held.as_deref().is_some_and(mentions_probe), "{:?}", run.view().held);

    // While the probe fails, automatic mode is refused but steps can be confirmed manually.
    run.send(RunCommand::Automatic).await;
    let refusal = run.wait_until(|change| matches!(change, RunChange::Noted { warn: true, .. })).await;
    assert!(matches!(&refusal.change, RunChange::Noted { text, .. } if mentions_probe(text)), "{refusal:?}");

    run.send(RunCommand::Confirm(index)).await;
    run.wait_for_step(StepKind::Verify).await;
    app.set_failing(false);
    tokio::time::sleep(Duration::from_secs(15)).await;
    run.wait_for_state(RunState::Waiting).await;
    run.send(RunCommand::Automatic).await;
    while run.next_event().await.is_some() {}
    assert_eq!(run.view().state, RunState::Done);

    let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    let page = render_markdown(&RunReport::new(&record));
    assert!(page.contains("error budget exhausted") && page.contains("HTTP 503"), "{page}");
    assert!(!page.contains("topsecret"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn healthy_run_reports_statistics_matching_baseline() {
    let env = TestEnv::new("default");
    let app = FakeApp::default();
    let mut run = start_reboot(&env, &app, typed_confirmation(), true).await;
    while run.next_event().await.is_some() {}

    let view = run.view();
    assert_eq!((view.state, view.held.as_deref()), (RunState::Done, None));

    let probe = view.watched.ended.first().expect("a final message");
    assert_eq!(probe.verdict, ProbeVerdict::AsBaseline);
    assert!(
        probe.message.contains("0 failed, p50 20ms, p95 20ms, p99 20ms; baseline 100 sent, 0 failed")
            && probe.message.starts_with("matches baseline: "),
        "{}",
        probe.message
    );
    assert!(view.watched.probes[0].bars.len() > 10, "bars of the last minute");

    let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    let count_recorded = |expected: ReportTrigger| {
        let is_match = |event: &&RunEvent| matches!(&event.change, RunChange::Measured { moment, .. } if *moment == expected);
        record.events.iter().filter(is_match).count()
    };
    assert_eq!(
        (
            count_recorded(ReportTrigger::Baseline),
            count_recorded(ReportTrigger::Spent),
            count_recorded(ReportTrigger::End)
        ),
        (1, 0, 1)
    );
    assert!(!record.events.iter().any(|event| matches!(event.change, RunChange::Probed { .. })));

    let page = render_markdown(&RunReport::new(&record));
    assert!(page.contains("matches baseline"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn unattended_run_does_not_start_if_probe_already_fails() {
    let env = TestEnv::new("default");
    let app = FakeApp::default();
    app.set_failing(true);
    let mut run = start_reboot(&env, &app, Confirmation::Flag { context: None }, false).await;
    let held = run.wait_until(|change| matches!(change, RunChange::Held { .. })).await;
    let RunChange::Held { step: 0, why: reason, is_repeat: false, .. } = &held.change else {
        panic!("{held:?}")
    };
    assert!(reason.starts_with("probe web.example.org is already failing: "), "{reason}");
    run.wait_for_state(RunState::Waiting).await;
    run.run.cancel.cancel();
    while run.next_event().await.is_some() {}
    assert!(!run.events.iter().any(|event| matches!(event.change, RunChange::StepStarted { .. })));
}

#[tokio::test(start_paused = true)]
async fn unattended_run_waits_while_application_is_slow() {
    let env = TestEnv::new("default");
    let app = FakeApp::default();
    let mut run = start_reboot(&env, &app, Confirmation::Flag { context: None }, true).await;
    run.wait_for_step(StepKind::Predict).await;
    app.slow.store(true, Ordering::Relaxed);

    let warning = run.wait_until(|change| matches!(change, RunChange::Noted { warn: true, .. })).await;
    let RunChange::Noted { step, text, .. } = &warning.change else { panic!("{warning:?}") };
    assert!(
        text.contains(" were slow in the last 10s (over 500ms, ")
            && text.ends_with(" until latency recovers"),
        "{text}"
    );

    let waited_from = tokio::time::Instant::now();
    let is_slow = app.slow.clone();
    let waiting = *step;
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_mins(1)).await;
        is_slow.store(false, Ordering::Relaxed);
    });
    run.wait_until(|change| matches!(change, RunChange::StepStarted { step, .. } if *step == waiting)).await;
    assert!(waited_from.elapsed() > Duration::from_mins(1));

    while run.next_event().await.is_some() {}
    assert_eq!((run.view().state, run.view().held.as_deref()), (RunState::Done, None));
}

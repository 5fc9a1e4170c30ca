//! Tests for runs with an application probe. A degraded probe ends automatic mode, and a healthy run ends with its
//! statistics.

use crate::stage::Stage;
use pitstop::backend::probe::Asker;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{Confirmation, GuardInput, PermitFor, Request, grant, grant_for};
use pitstop::domain::ids::{NodeName, OpId};
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::probe::{Moment, ProbeSpec, ProbeTarget, ProbeVerdict};
use pitstop::domain::run::{RunChange, RunCommand, RunEvent, RunState, RunView};
use pitstop::engine::account::{RunReport, markdown};
use pitstop::engine::probe::ProbeRunner;
use pitstop::engine::{Backends, PlanInput, Run, journal, plan, resume, start};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);

/// A fake application that responds in 20ms. While failing, it takes 400ms and fails every other request.
#[derive(Clone, Default)]
struct App {
    ill: Arc<AtomicBool>,
    slow: Arc<AtomicBool>,
    odd: Arc<AtomicBool>,
}

impl App {
    fn ail(&self, is_ill: bool) {
        self.ill.store(is_ill, Ordering::Relaxed);
    }

    fn probes(&self) -> ProbeRunner {
        let spec =
            ProbeSpec::new(ProbeTarget::parse("http://web.example.org/ok?key=topsecret").expect("a target"));
        let app = self.clone();
        let asker = Asker::given(spec.pace.timeout, move || {
            let app = app.clone();
            Box::pin(async move {
                let is_ill = app.ill.load(Ordering::Relaxed);
                let is_slow = app.slow.load(Ordering::Relaxed);
                let millis = if is_slow { 700 } else { 20 };
                tokio::time::sleep(Duration::from_millis(if is_ill { 400 } else { millis })).await;
                let is_odd = app.odd.fetch_xor(true, Ordering::Relaxed);
                if is_ill && is_odd { Err("answered 503".to_owned()) } else { Ok(()) }
            })
        });
        ProbeRunner::over(vec![(spec, asker)])
    }
}

struct Driven {
    run: Run,
    view: Option<RunView>,
    events: Vec<RunEvent>,
}

impl Driven {
    async fn start(stage: &Stage, app: &App, node: &str, given: Confirmation, is_automatic: bool) -> Self {
        let mut backends = stage.backends.clone();
        backends.probes = app.probes();
        let facts = PlanInput::read(&backends).await.expect("facts");
        let request = Request::new(Kind::Reboot, vec![NodeName::from(node)]);
        let world = GuardInput::of(&facts.cluster);
        let permit = grant(&Policy::default(), &request, world, given).expect("a permit");
        let run = start(backends, plan(&request, &facts), permit, OpId(1), is_automatic);
        Self { run, view: None, events: Vec::new() }
    }

    async fn next(&mut self) -> Option<RunEvent> {
        let event = tokio::time::timeout(HOUR, self.run.events.recv()).await.expect("the run hangs")?;
        match &mut self.view {
            Some(view) => view.apply(&event),
            None => self.view = RunView::begin(&event),
        }
        self.events.push(event.clone());
        Some(event)
    }

    async fn until(&mut self, wanted: impl Fn(&RunChange, &RunView) -> bool) -> RunEvent {
        loop {
            let event = self.next().await.expect("it was never told");
            if wanted(&event.change, self.view()) {
                return event;
            }
        }
    }

    fn view(&self) -> &RunView {
        self.view.as_ref().expect("the plan is told first")
    }

    async fn order(&self, command: RunCommand) {
        self.run.commands.send(command).await.expect("the run listens");
    }
}

fn begins(kind: StepKind) -> impl Fn(&RunChange, &RunView) -> bool {
    move |change, view| match change {
        RunChange::StepStarted { step, .. } => view.steps[*step].step.kind == kind,
        _ => false,
    }
}

fn is_state(wanted: RunState) -> impl Fn(&RunChange, &RunView) -> bool {
    move |change, _| matches!(change, RunChange::State { state, .. } if *state == wanted)
}

fn typed() -> Confirmation {
    Confirmation::Typed("worker-1".into())
}

#[tokio::test(start_paused = true)]
async fn resumed_run_samples_its_probes_before_the_next_step() {
    let (stage, app) = (Stage::new("default"), App::default());
    let mut first = Driven::start(&stage, &app, "worker-1", typed(), true).await;
    first.until(begins(StepKind::Reboot)).await;
    app.ail(true);
    first.until(is_state(RunState::Waiting)).await;
    first.run.cancel.cancel();
    while first.next().await.is_some() {}

    let record = journal::find(&stage.backends.settings.state_dir, None).expect("a journal");
    let (purpose, world) = (PermitFor::GoOn { has_asked: true }, GuardInput::default());
    let permit = grant_for(purpose, &Policy::default(), &record.request(), world, typed()).expect("a permit");
    let backends = Backends { probes: app.probes(), ..stage.backends.clone() };
    let run = resume(backends, &record, permit, OpId(2), true).expect("resumable");
    let mut second = Driven { run, view: None, events: Vec::new() };
    second.until(is_state(RunState::Waiting)).await;
    let step = &second.view().steps[second.view().current().expect("a step")];
    assert_eq!((step.step.kind, step.attempts), (StepKind::Verify, 0));
}

#[tokio::test(start_paused = true)]
async fn a_bad_turn_ends_the_automatic_mode_and_says_why() {
    let (stage, app) = (Stage::new("default"), App::default());
    let mut run = Driven::start(&stage, &app, "worker-1", typed(), true).await;
    run.until(begins(StepKind::Reboot)).await;
    app.ail(true);
    let held = run.until(|change, _| matches!(change, RunChange::Held { .. })).await;
    let RunChange::Held { why, .. } = &held.change else { panic!("{held:?}") };
    let is_told = |why: &str| why.starts_with("probe web.example.org: ") && why.contains(" in the last 10s");
    assert!(is_told(why), "{why}");
    // The steps that wait for the reboot continue. The next one pauses and still shows the reason.
    run.until(is_state(RunState::Waiting)).await;
    assert!(!run.view().automatic);
    let at = run.view().current().expect("a step");
    assert_eq!(run.view().steps[at].step.kind, StepKind::Verify);
    assert!(run.view().held.as_deref().is_some_and(is_told), "{:?}", run.view().held);
    // While the probe fails, automatic mode is refused but steps can be confirmed manually.
    run.order(RunCommand::Automatic).await;
    let no = run.until(|change, _| matches!(change, RunChange::Noted { warn: true, .. })).await;
    assert!(matches!(&no.change, RunChange::Noted { text, .. } if is_told(text)), "{no:?}");
    run.order(RunCommand::Confirm(at)).await;
    run.until(begins(StepKind::Verify)).await;
    app.ail(false);
    tokio::time::sleep(Duration::from_secs(15)).await;
    run.until(is_state(RunState::Waiting)).await;
    run.order(RunCommand::Automatic).await;
    while run.next().await.is_some() {}
    assert_eq!(run.view().state, RunState::Done);
    let record = journal::find(&stage.backends.settings.state_dir, None).expect("a journal");
    let page = markdown(&RunReport::new(&record));
    assert!(page.contains("error budget spent") && page.contains("answered 503"), "{page}");
    assert!(!page.contains("topsecret"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn a_healthy_run_ends_as_the_baseline_with_the_figures() {
    let (stage, app) = (Stage::new("default"), App::default());
    let mut run = Driven::start(&stage, &app, "worker-1", typed(), true).await;
    while run.next().await.is_some() {}
    let view = run.view();
    assert_eq!((view.state, view.held.as_deref()), (RunState::Done, None));
    let probe = view.watched.ended.first().expect("a last word");
    assert_eq!(probe.verdict, ProbeVerdict::AsBaseline);
    assert!(
        probe.words.contains("0 failed, p50 20 ms, p95 20 ms, p99 20 ms; baseline of 100: 0 failed")
            && probe.words.starts_with("as the baseline: "),
        "{}",
        probe.words
    );
    assert!(view.watched.probes[0].bars.len() > 10, "bars of the last minute");
    let record = journal::find(&stage.backends.settings.state_dir, None).expect("a journal");
    let kept = |wanted: Moment| {
        let is_it = |event: &&RunEvent| matches!(&event.change, RunChange::Measured { moment, .. } if *moment == wanted);
        record.events.iter().filter(is_it).count()
    };
    assert_eq!((kept(Moment::Baseline), kept(Moment::Spent), kept(Moment::End)), (1, 0, 1));
    assert!(!record.events.iter().any(|event| matches!(event.change, RunChange::Probed { .. })));
    let page = markdown(&RunReport::new(&record));
    assert!(page.contains("as the baseline"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn what_fails_before_anything_is_touched_stops_a_run_that_nobody_watches() {
    let (stage, app) = (Stage::new("default"), App::default());
    app.ail(true);
    let mut run = Driven::start(&stage, &app, "worker-1", Confirmation::Flag { context: None }, false).await;
    let held = run.until(|change, _| matches!(change, RunChange::Held { .. })).await;
    let RunChange::Held { step: 0, why } = &held.change else { panic!("{held:?}") };
    assert!(why.starts_with("probe web.example.org fails already: "), "{why}");
    run.until(is_state(RunState::Waiting)).await;
    run.run.cancel.cancel();
    while run.next().await.is_some() {}
    assert!(!run.events.iter().any(|event| matches!(event.change, RunChange::StepStarted { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_run_that_nobody_watches_waits_while_the_application_is_slow_and_goes_on() {
    let (stage, app) = (Stage::new("default"), App::default());
    let mut run = Driven::start(&stage, &app, "worker-1", Confirmation::Flag { context: None }, true).await;
    run.until(begins(StepKind::Predict)).await;
    app.slow.store(true, Ordering::Relaxed);
    let waits = run.until(|change, _| matches!(change, RunChange::Noted { warn: true, .. })).await;
    let RunChange::Noted { step, text, .. } = &waits.change else { panic!("{waits:?}") };
    assert!(
        text.contains(" were slow in the last 10s (over 500 ms, ")
            && text.ends_with(" waits until that is over"),
        "{text}"
    );
    let waited_from = tokio::time::Instant::now();
    let (is_slow, waiting) = (app.slow.clone(), *step);
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_mins(1)).await;
        is_slow.store(false, Ordering::Relaxed);
    });
    run.until(|change, _| matches!(change, RunChange::StepStarted { step, .. } if *step == waiting)).await;
    assert!(waited_from.elapsed() > Duration::from_mins(1));
    while run.next().await.is_some() {}
    assert_eq!((run.view().state, run.view().held.as_deref()), (RunState::Done, None));
}

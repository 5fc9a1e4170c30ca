//! Injects each kind of API server fault at each step of a control-plane reboot.
//!
//! The run must wait or fail with a reason, never treat a missing response as success, and finish once the
//! server recovers. The tests run in memory with a paused clock.

use pitstop::backend::clock::now;
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::run::guard::{Confirmation, Request};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView};
use pitstop::engine::Run;
use pitstop::sim::api::faults::{Connection, Effect, Faults, RequestFilter, Rule};
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const NODE: &str = "cp-1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ApiFault {
    Refused,
    /// Requests hang for ten seconds.
    ShortHang,
    /// Requests hang for longer than any request timeout.
    LongHang,
    /// Open connections are reset and every response is dropped.
    Reset,
    /// Every watch fails with 410 Gone.
    WatchesGone,
    /// Every request fails with 429 and a `Retry-After` header.
    Throttled,
    /// Every request fails with 500.
    ServerError,
    /// Only reads fail with 500.
    ReadError,
    /// Every request fails with 401.
    TokenExpired,
}

/// The steps at which the fault is injected. Excludes those that only wait or that run before the first
/// request.
const STEPS: [StepKind; 15] = [
    StepKind::Preflight,
    StepKind::Lock,
    StepKind::Backup,
    StepKind::Predict,
    StepKind::Cordon,
    StepKind::MoveLeader,
    StepKind::Drain,
    StepKind::Residual,
    StepKind::Recheck,
    StepKind::Reboot,
    StepKind::Down,
    StepKind::Back,
    StepKind::Verify,
    StepKind::Uncordon,
    StepKind::Unlock,
];

impl ApiFault {
    /// Returns how long the fault lasts.
    fn duration(self) -> Duration {
        Duration::from_secs(if self == Self::ShortHang { 10 } else { 45 })
    }

    fn inject(self, faults: &Faults) {
        let duration = self.duration();
        let watches = RequestFilter { verbs: vec!["watch".to_owned()], ..RequestFilter::default() };
        let rule =
            |matching, effect| faults.add(Rule { matching, effect, times: None, duration: Some(duration) });
        let all = RequestFilter::default();
        match self {
            Self::Refused => faults.set_connection_for(Connection::Down, duration),
            Self::ShortHang | Self::LongHang => faults.set_connection_for(Connection::Hanging, duration),
            Self::Reset => {
                faults.set_connection_for(Connection::Down, Duration::from_millis(1));
                rule(all, Effect::Drop);
            }
            Self::WatchesGone => {
                faults.set_connection_for(Connection::Down, Duration::from_millis(1));
                rule(watches, Effect::Fail(410));
            }
            Self::Throttled => rule(all, Effect::Throttle(5)),
            Self::ServerError => rule(all, Effect::Fail(500)),
            Self::ReadError => {
                let verbs = ["get", "list", "watch"].map(str::to_owned).to_vec();
                rule(RequestFilter { verbs, ..all }, Effect::Fail(500));
            }
            Self::TokenExpired => rule(all, Effect::Fail(401)),
        }
    }

    /// Returns whether the fault affects every request.
    fn is_total(self) -> bool {
        !matches!(self, Self::WatchesGone | Self::ReadError)
    }

    /// Returns whether the run should wait out the fault instead of failing.
    fn is_transient(self) -> bool {
        !matches!(self, Self::ServerError | Self::TokenExpired)
    }
}

async fn start_reboot(env: &TestEnv) -> Run {
    let mut backends = env.backends.clone();
    // A fault is injected while each step is waiting.
    backends.settings.confirm = pitstop::domain::run::config::ConfirmMode::Steps;
    let nodes = vec![NodeName::from(NODE)];
    let drain = DrainOptions::default();
    let request = Request { drain, ..Request::new(Kind::Reboot, nodes) };
    let confirmation = Confirmation::Typed(NODE.to_owned());
    User::new(&backends).confirming(confirmation).automatic(false).begin(&request).await.run
}

/// Returns whether a step of this kind needs a response from the API server to succeed.
fn needs_api(kind: StepKind) -> bool {
    matches!(
        kind,
        StepKind::Preflight
            | StepKind::Lock
            | StepKind::Cordon
            | StepKind::Drain
            | StepKind::Residual
            | StepKind::Recheck
            | StepKind::Reboot
            | StepKind::Back
            | StepKind::Verify
            | StepKind::Uncordon
            | StepKind::Unlock
    )
}

/// A reboot run with a fault injected at each step.
struct FaultTest {
    fault: ApiFault,
    env: TestEnv,
    run: Run,
    view: Option<RunView>,
    /// The steps at which the fault has been injected so far.
    faulted_steps: Vec<StepKind>,
    /// The start and end of the most recent fault.
    window: (Stamp, Stamp),
    /// When the current step started.
    step_started: Stamp,
    retries: usize,
}

impl FaultTest {
    /// Returns whether `time` is strictly inside the fault window. A step that started at the same instant
    /// may already have completed its reads.
    fn is_during_fault(&self, time: Stamp) -> bool {
        time.0 > self.window.0.0 && time.0 < self.window.1.0 - 1_000
    }

    /// Injects the fault, at most once per step.
    fn inject_once(&mut self, step: StepKind, from: Stamp) {
        if STEPS.contains(&step) && !self.faulted_steps.contains(&step) {
            self.faulted_steps.push(step);
            self.retries = 0;
            self.window = (from, now().plus(self.fault.duration()));
            self.fault.inject(self.env.sim.faults());
        }
    }

    async fn handle_event(&mut self, event: &RunEvent) {
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::from_first_event(event),
        }

        let snapshot = self.view.clone().expect("the plan is sent first");
        let fault = self.fault;
        match &event.change {
            RunChange::StepStarted { step, .. } => {
                self.step_started = event.at;
                // Covers the steps that start without waiting for confirmation.
                self.inject_once(snapshot.steps[*step].step.kind, now());
            }
            RunChange::StepEnded {
                step, outcome: Outcome::Done(message) | Outcome::Warned(message), ..
            } => {
                let kind = snapshot.steps[*step].step.kind;
                let is_during_fault =
                    self.is_during_fault(self.step_started) && self.is_during_fault(event.at);
                assert!(
                    !(fault.is_total() && needs_api(kind) && is_during_fault),
                    "{fault:?}: {kind:?} succeeded although all reads failed: {message}"
                );
            }
            RunChange::StepEnded { step, outcome: Outcome::Failed(failure), .. } => {
                let line = failure.to_line();
                let kind = snapshot.steps[*step].step.kind;
                assert!(line.len() > 30, "{fault:?}: no reason: {line}");

                // A check fails if its input cannot be read. Otherwise the run waits out a transient fault.
                let is_failed_check = failure.kind == FailureKind::Denied;
                assert!(
                    !fault.is_transient() || is_failed_check || kind == StepKind::Backup,
                    "{fault:?}: {kind:?} gave up: {line}"
                );

                if fault == ApiFault::TokenExpired {
                    assert!(
                        line.contains("401") || line.contains("Unauthorized"),
                        "{fault:?}: {kind:?}: {line}"
                    );
                }
            }
            RunChange::State { state: RunState::Failed, .. } => {
                self.retries += 1;
                assert!(self.retries < 4, "{fault:?}: the run makes no progress: {snapshot:#?}");
                tokio::time::sleep(fault.duration()).await;
                self.run.commands.send(RunCommand::Retry).await.expect("the run listens");
            }
            RunChange::State { state: RunState::Waiting, .. } => {
                let step = snapshot.current().expect("a step waits");
                self.inject_once(snapshot.steps[step].step.kind, Stamp(now().0 - 1));
                self.run.commands.send(RunCommand::Confirm(step)).await.expect("the run listens");
            }
            _ => {}
        }
    }

    /// Asserts that the node rebooted once, that no pod was evicted twice and that the run left nothing
    /// behind.
    fn assert_final_state(&self) {
        let name = format!("{:?}", self.fault);
        let view = self.view.as_ref().expect("a run");
        assert_eq!(self.faulted_steps, STEPS, "{name}: it did not fail at every step");
        assert_eq!(view.state, RunState::Done, "{name}: {view:#?}");

        // If the last fault outlasts the run, the run reports that it could not read the cluster at its end.
        let unknown = view.leftovers().iter().filter(|left| left.change.is_none()).count();
        assert_eq!(
            view.left.len(),
            unknown.min(self.is_during_fault(now()).into()),
            "{name}: {:?}",
            view.left
        );

        for machine in self.env.sim.machines() {
            assert_eq!(machine.reboots(), u32::from(machine.name() == NODE), "{name}: {}", machine.name());
        }

        let mut evicted: BTreeMap<String, usize> = BTreeMap::new();
        for entry in self.env.sim.store().audit_log().iter().filter(|entry| entry.path.ends_with("/eviction"))
        {
            if entry.code < 300 {
                *evicted.entry(entry.path.clone()).or_default() += 1;
            }
        }
        assert!(!evicted.is_empty() && evicted.values().all(|count| *count == 1), "{name}: {evicted:?}");

        let lease = self.env.sim.store().get(&LEASES, "kube-system", "pitstop");
        let holder = lease.as_ref().map(|lease| lease["spec"]["holderIdentity"].clone());
        assert!(holder.is_none_or(|holder| holder.is_null() || holder == json!("")), "{name}: {lease:?}");

        for node in self.env.nodes() {
            let is_cordoned = node["spec"]["unschedulable"] == json!(true);
            assert!(!is_cordoned && !node.to_string().contains("pitstop.dev/"), "{name}: {node}");
        }
    }
}

/// Runs a reboot to completion, injecting `fault` at each step.
async fn reboot_with_fault(fault: ApiFault) {
    let env = TestEnv::new("default");
    let run = start_reboot(&env).await;
    let mut test = FaultTest {
        fault,
        env,
        run,
        view: None,
        faulted_steps: Vec::new(),
        window: (Stamp(0), Stamp(0)),
        step_started: Stamp(0),
        retries: 0,
    };

    loop {
        let event = tokio::time::timeout(Duration::from_hours(2), test.run.events.recv()).await;
        let event = event.unwrap_or_else(|_| panic!("{fault:?}: the run hangs: {:#?}", test.view));
        let Some(event) = event else { break };
        test.handle_event(&event).await;
    }
    test.assert_final_state();
}

macro_rules! endures {
    ($($name:ident: $trouble:expr;)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            reboot_with_fault($trouble).await;
        }
    )*};
}

endures! {
    connections_are_refused: ApiFault::Refused;
    ten_seconds_of_silence: ApiFault::ShortHang;
    silence_for_longer_than_requests_wait: ApiFault::LongHang;
    connections_are_reset: ApiFault::Reset;
    watches_are_too_old: ApiFault::WatchesGone;
    requests_are_throttled: ApiFault::Throttled;
    the_server_breaks_down: ApiFault::ServerError;
    what_is_asked_fails: ApiFault::ReadError;
    the_token_is_refused: ApiFault::TokenExpired;
}

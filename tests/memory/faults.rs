//! Injects each kind of API server fault at each step of a control-plane reboot.
//!
//! The run must wait or fail with a reason, never treat a missing response as success, and finish once the server
//! recovers. The tests run in memory with a paused clock.

use crate::stage::Stage;
use pitstop::backend::clock::now;
use pitstop::domain::config::{DrainOptions, Policy};
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::ids::{NodeName, OpId};
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::report::FailureKind;
use pitstop::domain::run::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView};
use pitstop::domain::time::Stamp;
use pitstop::engine::{PlanInput, Run, plan, start};
use pitstop::sim::api::faults::{Connection, Effect, Faults, Matching, Rule};
use pitstop::sim::store::resources::LEASES;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const NODE: &str = "cp-1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Refused,
    /// Requests hang for ten seconds.
    Silent,
    /// Requests hang for longer than any request timeout.
    Mute,
    /// Open connections are reset and every response is dropped.
    Reset,
    /// Every watch fails with 410 Gone.
    WatchesGone,
    /// Every request fails with 429 and a `Retry-After` header.
    Throttled,
    /// Every request fails with 500.
    Broken,
    /// Only reads fail with 500.
    Unread,
    /// Every request fails with 401.
    TokenExpired,
}

/// The steps at which the fault is injected. Excludes those that only wait or that run before the first request.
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

impl Trouble {
    /// Returns how long the fault lasts.
    fn lasts(self) -> Duration {
        Duration::from_secs(if self == Self::Silent { 10 } else { 45 })
    }

    fn begin(self, faults: &Faults) {
        let lasts = self.lasts();
        let watches = Matching { verbs: vec!["watch".to_owned()], ..Matching::default() };
        let rule = |matching, effect| faults.add(Rule { matching, effect, times: None, lasts: Some(lasts) });
        let all = Matching::default();
        match self {
            Self::Refused => faults.set_connection_for(Connection::Down, lasts),
            Self::Silent | Self::Mute => faults.set_connection_for(Connection::Hanging, lasts),
            Self::Reset => {
                faults.set_connection_for(Connection::Down, Duration::from_millis(1));
                rule(all, Effect::Drop);
            }
            Self::WatchesGone => {
                faults.set_connection_for(Connection::Down, Duration::from_millis(1));
                rule(watches, Effect::Fail(410));
            }
            Self::Throttled => rule(all, Effect::Throttle(5)),
            Self::Broken => rule(all, Effect::Fail(500)),
            Self::Unread => {
                let verbs = ["get", "list", "watch"].map(str::to_owned).to_vec();
                rule(Matching { verbs, ..all }, Effect::Fail(500));
            }
            Self::TokenExpired => rule(all, Effect::Fail(401)),
        }
    }

    /// Returns whether the fault affects every request.
    fn is_total(self) -> bool {
        !matches!(self, Self::WatchesGone | Self::Unread)
    }

    /// Returns whether the run should wait out the fault instead of failing.
    fn passes(self) -> bool {
        !matches!(self, Self::Broken | Self::TokenExpired)
    }
}

async fn reboot(stage: &Stage) -> Run {
    let backends = stage.backends.clone();
    let facts = PlanInput::read(&backends).await.expect("facts");
    let nodes = vec![NodeName::from(NODE)];
    let drain = DrainOptions::default();
    let request = Request { drain, ..Request::new(Kind::Reboot, nodes) };
    let world = GuardInput::of(&facts.cluster);
    let given = Confirmation::Typed(NODE.to_owned());
    let permit = grant(&Policy::default(), &request, world, given).expect("a permit");
    start(backends, plan(&request, &facts), permit, OpId(1), false)
}

/// Returns whether a step of this kind needs a response from the API server to succeed.
fn reads(kind: StepKind) -> bool {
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
struct Ordeal {
    trouble: Trouble,
    stage: Stage,
    run: Run,
    view: Option<RunView>,
    /// The steps at which the fault has been injected so far.
    struck: Vec<StepKind>,
    /// The start and end of the most recent fault.
    span: (Stamp, Stamp),
    /// When the current step started.
    began: Stamp,
    retries: usize,
}

impl Ordeal {
    /// Returns whether `time` is strictly inside the fault window. A step that started at the same instant may already
    /// have completed its reads.
    fn is_within(&self, at: Stamp) -> bool {
        at.0 > self.span.0.0 && at.0 < self.span.1.0 - 1_000
    }

    /// Injects the fault, at most once per step.
    fn begin(&mut self, step: StepKind, from: Stamp) {
        if STEPS.contains(&step) && !self.struck.contains(&step) {
            self.struck.push(step);
            self.retries = 0;
            self.span = (from, now().plus(self.trouble.lasts()));
            self.trouble.begin(self.stage.sim.faults());
        }
    }

    async fn hear(&mut self, event: &RunEvent) {
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::begin(event),
        }
        let known = self.view.clone().expect("the plan is told first");
        let trouble = self.trouble;
        match &event.change {
            RunChange::StepStarted { step, .. } => {
                self.began = event.at;
                // Covers the steps that start without waiting for confirmation.
                self.begin(known.steps[*step].step.kind, now());
            }
            RunChange::StepEnded { step, outcome: Outcome::Done(words) | Outcome::Warned(words), .. } => {
                let kind = known.steps[*step].step.kind;
                let is_within = self.is_within(self.began) && self.is_within(event.at);
                assert!(
                    !(trouble.is_total() && reads(kind) && is_within),
                    "{trouble:?}: {kind:?} ended well while nothing could be read: {words}"
                );
            }
            RunChange::StepEnded { step, outcome: Outcome::Failed(report), .. } => {
                let line = report.line();
                let kind = known.steps[*step].step.kind;
                assert!(line.len() > 30, "{trouble:?}: no reason: {line}");
                // A check fails if its input cannot be read. Otherwise the run waits out a transient fault.
                let is_gate = report.kind == FailureKind::Denied;
                assert!(
                    !trouble.passes() || is_gate || kind == StepKind::Backup,
                    "{trouble:?}: {kind:?} gave up: {line}"
                );
                if trouble == Trouble::TokenExpired {
                    assert!(
                        line.contains("401") || line.contains("Unauthorized"),
                        "{trouble:?}: {kind:?}: {line}"
                    );
                }
            }
            RunChange::State { state: RunState::Failed, .. } => {
                self.retries += 1;
                assert!(self.retries < 4, "{trouble:?}: it does not go on: {known:#?}");
                tokio::time::sleep(trouble.lasts()).await;
                self.run.commands.send(RunCommand::Retry).await.expect("the run listens");
            }
            RunChange::State { state: RunState::Waiting, .. } => {
                let step = known.current().expect("a step waits");
                self.begin(known.steps[step].step.kind, Stamp(now().0 - 1));
                self.run.commands.send(RunCommand::Confirm(step)).await.expect("the run listens");
            }
            _ => {}
        }
    }

    /// Asserts that the node rebooted once, that no pod was evicted twice and that the run left nothing behind.
    fn judge(&self) {
        let name = format!("{:?}", self.trouble);
        let view = self.view.as_ref().expect("a run");
        assert_eq!(self.struck, STEPS, "{name}: it did not fail at every step");
        assert_eq!(view.state, RunState::Done, "{name}: {view:#?}");
        assert!(view.left.is_empty(), "{name}: {:?}", view.left);
        for machine in self.stage.sim.machines() {
            assert_eq!(machine.reboots(), u32::from(machine.name() == NODE), "{name}: {}", machine.name());
        }
        let mut evicted: BTreeMap<String, usize> = BTreeMap::new();
        for entry in self.stage.sim.store().history().iter().filter(|entry| entry.path.ends_with("/eviction"))
        {
            if entry.code < 300 {
                *evicted.entry(entry.path.clone()).or_default() += 1;
            }
        }
        assert!(!evicted.is_empty() && evicted.values().all(|times| *times == 1), "{name}: {evicted:?}");
        let lease = self.stage.sim.store().get(&LEASES, "kube-system", "pitstop");
        let holder = lease.as_ref().map(|lease| lease["spec"]["holderIdentity"].clone());
        assert!(holder.is_none_or(|holder| holder.is_null() || holder == json!("")), "{name}: {lease:?}");
        for node in self.stage.nodes() {
            let is_cordoned = node["spec"]["unschedulable"] == json!(true);
            assert!(!is_cordoned && !node.to_string().contains("pitstop.dev/"), "{name}: {node}");
        }
    }
}

/// Runs a reboot to completion, injecting `fault` at each step.
async fn endure(trouble: Trouble) {
    let stage = Stage::new("default");
    let run = reboot(&stage).await;
    let mut ordeal = Ordeal {
        trouble,
        stage,
        run,
        view: None,
        struck: Vec::new(),
        span: (Stamp(0), Stamp(0)),
        began: Stamp(0),
        retries: 0,
    };
    loop {
        let event = tokio::time::timeout(Duration::from_hours(2), ordeal.run.events.recv()).await;
        let event = event.unwrap_or_else(|_| panic!("{trouble:?}: the run hangs: {:#?}", ordeal.view));
        let Some(event) = event else { break };
        ordeal.hear(&event).await;
    }
    ordeal.judge();
}

macro_rules! endures {
    ($($name:ident: $trouble:expr;)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            endure($trouble).await;
        }
    )*};
}

endures! {
    connections_are_refused: Trouble::Refused;
    ten_seconds_of_silence: Trouble::Silent;
    silence_for_longer_than_requests_wait: Trouble::Mute;
    connections_are_reset: Trouble::Reset;
    watches_are_too_old: Trouble::WatchesGone;
    requests_are_throttled: Trouble::Throttled;
    the_server_breaks_down: Trouble::Broken;
    what_is_asked_fails: Trouble::Unread;
    the_token_is_refused: Trouble::TokenExpired;
}

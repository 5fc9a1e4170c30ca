//! Defragmentation runs against the simulator: full databases, disk space and the control plane.

use pitstop::domain::base::failure::{Failure, FailureKind};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{GuardInput, Request, required_level};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::leftover::LeftoverState;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState, RunView, StepState, text};
use pitstop::engine::journal::{self, Record};
use pitstop::engine::{PlanInput, Run, leftovers};
use pitstop::proto::AlarmType;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

/// All members are over their quota, and so is the data in use until the history is compacted.
pub(super) const FULL: &str =
    "[etcd]\nsize_kib = 1280\nused_kib = 512\nhistory_kib = 768\nquota_kib = 1024\n";
const ROOMY: &str = "[etcd]\nsize_kib = 768\nused_kib = 512\nquota_kib = 1024\n";

struct DefragRun {
    view: RunView,
    warnings: String,
}

impl DefragRun {
    fn outcomes(&self, kind: StepKind) -> Vec<String> {
        let steps = self.view.steps.iter().filter(|step| step.step.kind == kind);
        let outcome = |state: &StepState| match state {
            StepState::Ended(outcome, _) => text::describe_outcome(outcome),
            _ => "pending".to_owned(),
        };
        steps.map(|step| outcome(&step.state)).collect()
    }

    fn failure(&self) -> Option<(StepKind, &Failure)> {
        self.view.steps.iter().find_map(|step| match &step.state {
            StepState::Ended(Outcome::Failed(failure), _) => Some((step.step.kind, failure)),
            _ => None,
        })
    }

    #[track_caller]
    fn assert_done(&self) {
        assert_eq!(self.view.state, RunState::Done, "{:?}", self.failure());
    }

    /// Asserts that a step of `kind` failed with exit code 2, and that its report contains `text`.
    #[track_caller]
    fn assert_denied(&self, kind: StepKind, text: &str) {
        let (step, failure) = self.failure().expect("a failed step");
        assert_eq!((step, failure.kind), (kind, FailureKind::Denied), "{failure:?}");
        assert!(format!("{failure:?}").contains(text), "{failure:?}");
    }

    fn record(&self, stage: &TestEnv) -> Record {
        journal::find(&stage.backends.settings.state_dir, Some(self.view.id.as_str())).expect("a journal")
    }
}

/// Follows `run` to its end, and calls `on_step` with the kind and node of each step that starts.
async fn follow(run: Run, mut on_step: impl FnMut(StepKind, &str)) -> DefragRun {
    let Run { commands, mut events, .. } = run;
    drop(commands);

    let mut view: Option<RunView> = None;
    let mut warnings = String::new();
    while let Some(event) = events.recv().await {
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }
        match (&event.change, &view) {
            (RunChange::Noted { text, warn: true, .. }, _) => warnings.push_str(text),
            (RunChange::StepStarted { step, .. }, Some(view)) => {
                let step = &view.steps[*step].step;
                on_step(step.kind, step.node.as_ref().map_or("", NodeName::as_str));
            }
            _ => {}
        }
    }
    DefragRun { view: view.expect("a run"), warnings }
}

async fn defrag_with(stage: &TestEnv, nodes: &[&str], on_step: impl FnMut(StepKind, &str)) -> DefragRun {
    let request = Request::new(Kind::Defrag, nodes.iter().map(|node| NodeName::from(*node)).collect());
    follow(User::new(&stage.backends).begin(&request).await.run, on_step).await
}

async fn defrag(stage: &TestEnv, nodes: &[&str]) -> DefragRun {
    defrag_with(stage, nodes, |_, _| ()).await
}

async fn resumed(stage: &TestEnv, run: &DefragRun) -> DefragRun {
    let run = User::new(&stage.backends).resume(&run.record(stage)).await.map(|driver| driver.run);
    follow(run.expect("a resumable run"), |_, _| ()).await
}

fn has_alarm(stage: &TestEnv) -> bool {
    stage.sim.ensemble().has_alarm(AlarmType::Nospace)
}

fn fail_readiness(stage: &TestEnv, lasts: Option<Duration>) {
    let readyz = RequestFilter { path: Some("/readyz".to_owned()), ..RequestFilter::default() };
    stage.sim.faults().add(Rule { duration: lasts, ..Rule::always(readyz, Effect::Fail(500)) });
}

#[tokio::test(start_paused = true)]
async fn clears_the_alarm_on_every_member_with_the_operator_role() {
    let stage = TestEnv::with_user(FULL, Some("operator"));
    // The leases are stale, and the API servers are unready.
    sleep(Duration::from_mins(1)).await;
    fail_readiness(&stage, None);
    let run = defrag(&stage, &[]).await;
    run.assert_done();
    let expected = "done: 3 alarms disarmed; a test write succeeded and the alarm stayed off for 10s";
    assert_eq!(run.outcomes(StepKind::Disarm), [expected]);
    assert!(!has_alarm(&stage));
}

#[tokio::test(start_paused = true)]
async fn clears_an_alarm_raised_during_the_run_and_releases_the_lock() {
    let stage = TestEnv::with_user(ROOMY, Some("operator"));
    let run = defrag_with(&stage, &[], |kind, node| {
        if (kind, node) == (StepKind::Defragment, "cp-2") {
            stage.sim.ensemble().write(512, 768);
            // Waiting for the API servers outlasts the lock's lease.
            fail_readiness(&stage, None);
        }
    })
    .await;
    run.assert_done();
    assert!(run.warnings.contains("may not recover while etcd is full"), "{}", run.warnings);
    assert!(!has_alarm(&stage));
    assert_eq!(stage.backends.cluster.fetch_lease("kube-system").await.expect("the lease"), None);
}

#[tokio::test(start_paused = true)]
async fn refuses_if_the_live_data_exceeds_the_quota() {
    let stage = TestEnv::new("[etcd]\nsize_kib = 2048\nused_kib = 1536\nquota_kib = 1024\n");
    let run = defrag(&stage, &[]).await;
    run.assert_denied(StepKind::Preflight, "raise --quota-backend-bytes");
    assert_eq!(run.record(&stage).changes, []);
}

#[tokio::test(start_paused = true)]
async fn refuses_named_members_that_cannot_clear_the_alarm() {
    let run = defrag(&TestEnv::new(FULL), &["cp-1", "cp-3"]).await;
    run.assert_denied(StepKind::Preflight, "cp-2 is over its quota");
}

#[tokio::test(start_paused = true)]
async fn refuses_a_node_without_etcd() {
    let run = defrag(&TestEnv::new(ROOMY), &["worker-1"]).await;
    run.assert_denied(StepKind::Preflight, "worker-1 hosts no voting etcd member");
}

#[tokio::test(start_paused = true)]
async fn keeps_the_alarm_while_a_member_is_over_its_quota_and_resumes_after_a_deletion() {
    let stage = TestEnv::new(FULL);
    let run = defrag_with(&stage, &[], |kind, node| {
        if (kind, node) == (StepKind::Defragment, "cp-3") {
            stage.sim.ensemble().write(1100, 0);
        }
    })
    .await;

    run.assert_denied(StepKind::Disarm, "still over its quota");
    assert!(
        run.record(&stage)
            .changes
            .iter()
            .all(|one| one.change != pitstop::domain::run::undo::defrag::disarm())
    );

    stage.sim.ensemble().write(512, 588);
    resumed(&stage, &run).await.assert_done();
    assert!(!has_alarm(&stage));
}

#[tokio::test(start_paused = true)]
async fn fails_if_the_alarm_returns_and_later_reports_its_current_state() {
    let stage = TestEnv::new(FULL);
    let run = defrag_with(&stage, &[], |kind, _| {
        if kind == StepKind::Disarm {
            let etcd = stage.sim.ensemble().clone();
            tokio::spawn(async move {
                sleep(Duration::from_secs(5)).await;
                etcd.write(512, 768);
            });
        }
    })
    .await;
    run.assert_denied(StepKind::Disarm, "is full again");

    let states = async || {
        let left = leftovers::verify(&stage.backends, &run.record(&stage)).await;
        left.into_iter().map(|entry| entry.now).collect::<Vec<_>>()
    };
    assert_eq!(states().await, [Some(LeftoverState::Still)]);

    defrag(&stage, &[]).await.assert_done();
    assert_eq!(states().await, [Some(LeftoverState::PutBack)]);
}

#[tokio::test(start_paused = true)]
async fn keeps_the_alarm_while_a_member_is_unreachable() {
    let stage = TestEnv::new(&format!("[size]\ncontrol_planes = 5\n{FULL}"));
    stage.sim.ensemble().update_faults("cp-5", |faults| faults.stopped = true);
    defrag(&stage, &[]).await.assert_denied(StepKind::Disarm, "cp-5 is unreachable");
}

/// Returns the guard's answer to a request for a run of `kind`.
async fn check_guard(stage: &TestEnv, kind: Kind, nodes: &[&str]) -> Result<(), Failure> {
    let facts = PlanInput::fetch(&stage.backends).await.expect("facts");
    let request = Request::new(kind, nodes.iter().map(|node| NodeName::from(*node)).collect());
    required_level(&Policy::default(), &request, GuardInput::from_cluster(&facts.cluster)).map(drop)
}

async fn power_off(stage: &TestEnv, node: &str) {
    stage.sim.machine(node).expect("a machine").power_off();
    sleep(Duration::from_mins(2)).await;
}

async fn fill(stage: &TestEnv) {
    stage.sim.ensemble().write(512, 768);
    sleep(Duration::from_secs(5)).await;
}

/// Follows the steps that both refusals give while etcd is full and `cp-2` is lost.
async fn assert_recovers_without_cp_2(stage: &TestEnv) {
    let id = stage.sim.ensemble().member_id("cp-2").expect("a member");
    let refusals =
        [check_guard(stage, Kind::Defrag, &[]).await, check_guard(stage, Kind::Replace, &["cp-2"]).await];

    stage.sim.ensemble().remove(id).await.expect("a removal");
    sleep(Duration::from_secs(30)).await;
    assert_eq!(check_guard(stage, Kind::Defrag, &[]).await, Ok(()));
    defrag(stage, &[]).await.assert_done();
    assert!(!has_alarm(stage));
    sleep(Duration::from_mins(2)).await;
    assert_eq!(check_guard(stage, Kind::Replace, &["cp-2"]).await, Ok(()));

    for refusal in refusals {
        let line = refusal.expect_err("a refusal").to_line();
        assert!(line.contains(&format!("etcdctl member remove {id:x}")), "{line}");
        assert!(!line.contains("restore"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn recovers_from_an_alarm_after_the_loss_of_a_node() {
    let stage = TestEnv::new(ROOMY);
    power_off(&stage, "cp-2").await;
    fill(&stage).await;
    Box::pin(assert_recovers_without_cp_2(&stage)).await;
}

#[tokio::test(start_paused = true)]
async fn recovers_from_the_loss_of_a_node_during_an_alarm() {
    let stage = TestEnv::new(ROOMY);
    fill(&stage).await;
    power_off(&stage, "cp-2").await;
    Box::pin(assert_recovers_without_cp_2(&stage)).await;
}

#[tokio::test(start_paused = true)]
async fn replacing_a_node_without_a_lost_member_waits_for_defrag() {
    let stage = TestEnv::new(FULL);
    power_off(&stage, "worker-1").await;
    for node in ["worker-1", "cp-2"] {
        let line = check_guard(&stage, Kind::Replace, &[node]).await.expect_err("a refusal").to_line();
        assert!(line.contains("pitstop defrag") && !line.contains("member remove"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn refuses_without_disk_space() {
    let stage = TestEnv::new(ROOMY);
    stage.sim.ensemble().update_faults("cp-3", |faults| faults.disk_free_kib = Some(256));
    defrag(&stage, &[])
        .await
        .assert_denied(StepKind::Preflight, "cp-3 has only 256.0 KiB of free disk space");
}

#[tokio::test(start_paused = true)]
async fn history_does_not_count_against_disk_space() {
    let stage = TestEnv::new(FULL);
    stage.sim.ensemble().update_faults("cp-3", |faults| faults.disk_free_kib = Some(1100));
    defrag(&stage, &[]).await.assert_done();
}

#[tokio::test(start_paused = true)]
async fn reports_unchecked_disk_space_and_the_possible_leftover_without_ssh() {
    let stage = TestEnv::new(ROOMY);
    stage.sim.ensemble().update_faults("cp-1", |faults| faults.disk_free_kib = Some(256));
    stage.sim.host("cp-1").expect("a host").update_faults(|faults| faults.hang = true);
    let run = defrag(&stage, &[]).await;
    assert!(run.warnings.contains("could not check free disk space on cp-1"), "{}", run.warnings);
    let failure = run.failure().expect("a failure").1.to_line();
    assert!(failure.contains("may have left /var/lib/etcd/member/snap/db.tmp.*"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn names_the_leftover_file_after_a_failure() {
    let stage = TestEnv::new(ROOMY);
    let run = defrag_with(&stage, &[], |kind, node| {
        if (kind, node) == (StepKind::Defragment, "cp-2") {
            let etcd = stage.sim.ensemble().clone();
            tokio::spawn(async move {
                sleep(Duration::from_millis(800)).await;
                etcd.update_faults("cp-2", |faults| faults.disk_free_kib = Some(0));
            });
        }
    })
    .await;

    let failure = run.failure().expect("a failure").1.to_line();
    assert!(failure.contains("cp-2 is serving requests"), "{failure}");
    assert!(failure.contains("left /var/lib/etcd/member/snap/db.tmp.1873412905 on cp-2"), "{failure}");
    assert!(run.view.left.iter().any(|left| left.contains("db.tmp")), "{:?}", run.view.left);
}

#[tokio::test(start_paused = true)]
async fn skips_members_with_little_to_gain_unless_named_or_near_the_quota() {
    let compact =
        |quota| TestEnv::new(&format!("[etcd]\nsize_kib = 1024\nused_kib = 1000\nquota_kib = {quota}\n"));
    let stage = compact(4096);
    let outcomes = defrag(&stage, &[]).await.outcomes(StepKind::Defragment);
    assert_eq!(outcomes.iter().filter(|outcome| outcome.contains("has little space to reclaim")).count(), 3);
    let named = defrag(&stage, &["cp-2"]).await;
    assert_eq!(named.outcomes(StepKind::Defragment), ["done: cp-2: 1.0 MiB before, 1000.0 KiB now"]);
    let full = defrag(&compact(1024), &[]).await;
    full.assert_done();
    assert!(full.warnings.contains("still at 97% of its quota"), "{}", full.warnings);
}

#[tokio::test(start_paused = true)]
async fn stops_before_the_next_member_until_the_api_servers_are_ready() {
    let stage = TestEnv::new(ROOMY);
    let run = defrag_with(&stage, &[], |kind, node| {
        if (kind, node) == (StepKind::Defragment, "cp-1") {
            let faults = stage.sim.faults().clone();
            tokio::spawn(async move {
                sleep(Duration::from_millis(500)).await;
                let readyz = RequestFilter { path: Some("/readyz".to_owned()), ..RequestFilter::default() };
                faults.add(Rule::always(readyz, Effect::Fail(500)));
            });
        }
    })
    .await;
    run.assert_denied(StepKind::Defragment, "is not ready");

    let again = resumed(&stage, &run).await;
    again.assert_denied(StepKind::Defragment, "is not ready");
    assert_eq!(again.outcomes(StepKind::Defragment)[1..], ["pending", "pending"]);

    stage.sim.faults().clear();
    fail_readiness(&stage, Some(Duration::from_mins(1)));
    resumed(&stage, &run).await.assert_done();
}

#[tokio::test(start_paused = true)]
async fn warns_if_the_liveness_probe_may_kill_a_member() {
    let stage = TestEnv::new("[etcd]\nsize_kib = 6291456\nused_kib = 4194304\nquota_kib = 8388608\n");
    // Stop at the preflight, before the 6 GiB snapshot.
    stage.sim.ensemble().update_faults("cp-3", |faults| faults.disk_free_kib = Some(0));
    let run = defrag(&stage, &[]).await;
    assert!(
        run.warnings.contains("cp-1 has 4.0 GiB in use") && run.warnings.contains("liveness"),
        "{}",
        run.warnings
    );
}

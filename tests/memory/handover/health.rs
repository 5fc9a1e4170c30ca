//! Health checks and per-node hooks hold a run, also after it is resumed on a machine that does not configure
//! them.

use super::spec::{approved, command, follow, interrupted, request, roll, unconfigured};
use super::{bobs_backends, find_record, start_run, take_over};
use pitstop::domain::{Kind, Policy, Request, RollAction, RunChange, RunCommand, RunState, StepKind};
use pitstop::engine::plan::restore::review;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::setup::health_options::HealthCheck;
use pitstop::engine::{Backends, Caller, PlanInput, plan, prepare};
use pitstop::sim::store::resources::JOBS;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

const CLUSTER: &str = "[size]\ncontrol_planes = 1\nworkers = 3\n";

/// Returns a cluster with a check that runs `script` in the test's directory, and hooks that append to
/// `trace` there.
fn checked(script: &str) -> TestEnv {
    let mut env = TestEnv::new(CLUSTER);
    let dir = env.dir.path().display().to_string();
    let shell = |script: &str| command(&["sh", "-c", &format!("cd \"$0\"; {script}"), &dir]);
    let health = &mut env.backends.settings.service.health;
    let check = shell(script);
    health.checks = vec![HealthCheck {
        name: "data".to_owned(),
        args: check.argv,
        command_timeout: check.timeout,
        after_drain: true,
        ..HealthCheck::default()
    }];
    health.before_node = Some(shell("echo before {node} >>trace"));
    health.after_node = Some(shell("echo after {node} >>trace"));
    env
}

fn touch(env: &TestEnv, name: &str) {
    std::fs::write(env.dir.path().join(name), "").expect("a file");
}

fn trace(env: &TestEnv) -> String {
    std::fs::read_to_string(env.dir.path().join("trace")).unwrap_or_default().trim().replace('\n', ", ")
}

fn reboots(env: &TestEnv) -> [u32; 2] {
    ["worker-1", "worker-2"].map(|node| env.sim.machine(node).expect("a machine").reboots())
}

fn is_any_cordoned(env: &TestEnv) -> bool {
    env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true)
}

fn accepting(name: &str, request: Request) -> Request {
    Request { accept: [(name.to_owned(), "known".to_owned())].into(), ..request }
}

async fn run(env: &TestEnv, request: &Request) -> RunState {
    follow(env, start_run(&env.backends, request).await, |_| false).await.state
}

async fn continue_run(env: &TestEnv, backends: &Backends, id: &str, aborts: bool) -> RunState {
    let run = take_over(backends, &approved(backends, id, aborts).await, aborts).await.expect("a takeover");
    follow(env, run, |_| false).await.state
}

#[tokio::test(start_paused = true)]
async fn failing_check_holds_a_roll_across_resumes_until_it_passes() {
    let env = checked("! grep -qs after trace || test -e repaired");
    let request = roll(RollAction::Reboot, &["worker-1", "worker-2"]);
    let view = follow(&env, start_run(&env.backends, &request).await, |_| false).await;
    assert_eq!((view.state, reboots(&env), is_any_cordoned(&env)), (RunState::Failed, [1, 0], false));

    let id = view.id.as_str();
    let bob = unconfigured(bobs_backends(&env));
    let record = find_record(&bob, id).await.expect("a copy");
    let unapproved = review(&bob, &record, false).expect("a review").unapproved;
    assert!(unapproved.iter().any(|item| item.starts_with("health check data")), "{unapproved:?}");
    assert!(take_over(&bob, &record, false).await.is_err(), "a copy cannot supply a command");
    assert_eq!((continue_run(&env, &bob, id, false).await, reboots(&env)), (RunState::Failed, [1, 0]));

    touch(&env, "repaired");
    assert_eq!((continue_run(&env, &bob, id, false).await, reboots(&env)), (RunState::Done, [1, 1]));
    assert_eq!(trace(&env), "before worker-1, after worker-1, before worker-2, after worker-2");
}

#[tokio::test(start_paused = true)]
async fn checks_surround_every_disruption() {
    use StepKind::{DeleteNode, Drain, Health, HealthAfter, NodeRun, Power, Uncordon};

    let facts = PlanInput::fetch(&checked("true").backends).await.expect("facts");
    let one = &["worker-1"][..];
    let two = &["worker-1", "worker-2"][..];
    for (request, expected) in [
        (request(Kind::Drain, two), &[Health, Drain, HealthAfter, Health, Drain, HealthAfter][..]),
        (request(Kind::Reboot, one), &[Health, Drain, Uncordon, HealthAfter]),
        (request(Kind::PowerCycle, one), &[Health, Power, HealthAfter]),
        (request(Kind::PowerOff, one), &[Health, Power, HealthAfter]),
        (request(Kind::Replace, one), &[Health, DeleteNode, HealthAfter]),
        (roll(RollAction::DrainOnly, one), &[Health, NodeRun]),
        (request(Kind::Uncordon, one), &[Uncordon]),
    ] {
        let mut kinds: Vec<StepKind> = plan(&request, &facts).steps.iter().map(|step| step.kind).collect();
        kinds.retain(|kind| {
            matches!(kind, DeleteNode | Drain | Health | HealthAfter | NodeRun | Power | Uncordon)
        });
        assert_eq!(kinds, expected, "{}", request.kind);
    }
}

#[tokio::test(start_paused = true)]
async fn plan_and_run_agree_and_accept_by_name() {
    let env = checked("exit 1");
    for (name, readiness, state) in [
        ("health:other", Readiness::Stops, RunState::Failed),
        ("already-disrupted", Readiness::Stops, RunState::Failed),
        ("health:data", Readiness::Ready, RunState::Done),
    ] {
        let request = accepting(name, request(Kind::Drain, &["worker-1"]));
        let prepared =
            prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan");
        assert_eq!((prepared.readiness(), run(&env, &request).await), (readiness, state), "{name}");
        assert_eq!(is_any_cordoned(&env), state == RunState::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn check_is_retried_and_can_be_skipped_after_a_drain() {
    let mut env = checked("echo >>attempts; test $(wc -l <attempts) -ge 3");
    let check = &mut env.backends.settings.service.health.checks[0];
    check.timeout = Duration::from_hours(1000);
    check.after_drain = false;
    let (view, warnings) =
        start_run(&env.backends, &request(Kind::Drain, &["worker-1"])).await.finish().await;
    assert_eq!(view.state, RunState::Done);
    assert_eq!(warnings.iter().filter(|text| text.contains("health:data exited 1; retrying")).count(), 1);
    assert!(!view.steps.last().expect("a step").state.is_done(), "skipped");
}

#[tokio::test(start_paused = true)]
async fn outdated_pass_is_checked_again_before_the_cordon() {
    let env = checked("test ! -e broken");
    let mut run = start_run(&env.backends, &request(Kind::Reboot, &["worker-1"])).await;
    run.wait_for_step(StepKind::Health).await;
    run.run.commands.send(RunCommand::Pause).await.expect("a listener");
    let is_paused = |change: RunChange| matches!(change, RunChange::State { state: RunState::Paused, .. });
    while !is_paused(run.next_event().await.expect("an event").change) {}
    touch(&env, "broken");
    tokio::time::sleep(Duration::from_mins(5)).await;
    run.run.commands.send(RunCommand::Automatic).await.expect("a listener");
    assert_eq!((run.finish().await.0.state, is_any_cordoned(&env)), (RunState::Failed, false));
}

#[tokio::test(start_paused = true)]
async fn resume_after_the_drain_checks_again_and_abort_does_not() {
    let env = checked("test ! -e broken");
    let id = interrupted(&env, &request(Kind::Reboot, &["worker-1"]), StepKind::Recheck).await;
    touch(&env, "broken");
    assert_eq!(
        (continue_run(&env, &env.backends, &id, false).await, reboots(&env)),
        (RunState::Failed, [0, 0])
    );
    assert_eq!(continue_run(&env, &env.backends, &id, true).await, RunState::Aborted);
    assert_eq!((trace(&env).as_str(), is_any_cordoned(&env)), ("before worker-1, after worker-1", false));
}

#[tokio::test(start_paused = true)]
async fn accepting_a_drained_node_does_not_waive_later_checks() {
    let env = checked("test ! -e broken");
    let request = accepting("already-disrupted", roll(RollAction::Reboot, &["worker-1", "worker-2"]));
    let id = interrupted(&env, &request, StepKind::Recheck).await;
    touch(&env, "broken");
    assert_eq!(
        (continue_run(&env, &env.backends, &id, false).await, reboots(&env)),
        (RunState::Failed, [1, 0])
    );
}

#[tokio::test(start_paused = true)]
async fn node_is_not_disrupted_when_its_drain_repeats_the_checks() {
    let env = checked("test ! -e broken");
    let annotations = json!({"sim.pitstop.dev/runs": "3m", "karpenter.sh/do-not-disrupt": "true"});
    let pod = json!({"nodeName": "worker-1", "restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}]});
    let spec = json!({"template": {"metadata": {"annotations": annotations}, "spec": pod}});
    let job = json!({"metadata": {"name": "train", "namespace": "ci"}, "spec": spec});
    env.sim.store().create(&JOBS, job).expect("a Job");
    tokio::time::sleep(Duration::from_secs(20)).await;

    let request = accepting("already-disrupted", request(Kind::Drain, &["worker-1"]));
    let break_check = async {
        tokio::time::sleep(Duration::from_mins(1)).await;
        touch(&env, "broken");
    };
    let (state, ()) = tokio::join!(run(&env, &request), break_check);
    assert_eq!((state, trace(&env).as_str()), (RunState::Failed, ""));
}

//! Tests for `pitstop runner`: how the pods of a Job start, hand over and resume a run.

mod aborts;
mod approval;
mod attach;
mod if_needed;
mod job;
mod job_config;
mod observed;
mod own_node;
mod roles;
mod scheduled;
mod snapshots;
mod spares;
mod stops;
mod watchdog;
mod wrap_up;

use job::{TestJob, WAIT};
use pitstop::domain::run::guard::grant_for;
use pitstop::domain::{
    Confirmation, Exit, GuardInput, LeaseRow, Outcome, Permit, PermitPurpose, Policy, RunChange, RunEvent,
    RunState,
};
use pitstop::engine::remote_runs::{list_runs, prepare_takeover};
use pitstop::engine::{Record, journal};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{CONFIG_MAPS, JOBS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CLUSTER: &str = r#"
[size]
control_planes = 3
workers = 3

[[workload]]
kind = "Deployment"
namespace = "default"
name = "web"
replicas = 3
budget = { max_unavailable = 1 }
"#;

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
const ROLL_WORKERS: &str = "roll worker-1 worker-2 worker-3";

/// Returns the change of an event, or of the node run's event that it wraps.
fn change_of(event: &RunEvent) -> &RunChange {
    match &event.change {
        RunChange::Child { child, .. } => &child.change,
        change => change,
    }
}

fn is_reboot_accepted(event: &RunEvent) -> bool {
    matches!(
        change_of(event),
        RunChange::StepEnded { outcome: Outcome::Done(message), .. } if message.contains("(boot ID ") && message.contains("request")
    )
}

fn reboots<const N: usize>(env: &TestEnv, nodes: [&str; N]) -> [u32; N] {
    nodes.map(|node| env.sim.machine(node).expect("a machine").reboots())
}

async fn fetch_lock(env: &TestEnv) -> Option<LeaseRow> {
    env.backends.cluster.fetch_lease("kube-system").await.expect("readable")
}

async fn stored_runs(env: &TestEnv) -> Vec<Record> {
    list_runs(&env.backends).await.expect("readable").into_iter().map(Result::unwrap).collect()
}

/// Asserts that the lock is free, that no node is cordoned or tainted, and that no runner was evicted.
async fn assert_cluster_is_free(env: &TestEnv) {
    assert_eq!(fetch_lock(env).await, None);
    for row in env.backends.cluster.list_node_objects().await.expect("nodes") {
        assert!(!row.cordoned && !row.taints.iter().any(|taint| taint.starts_with("pitstop.dev")), "{row:?}");
    }
    let audit = env.sim.store().audit_log();
    assert!(!audit.iter().any(|line| line.path.contains("-runner-") && line.path.ends_with("/eviction")));
}

fn grant_permit(purpose: PermitPurpose, record: &Record) -> Permit {
    let request = record.request();
    let flag = Confirmation::Flag { context: None };
    let facts = GuardInput::default();
    grant_for(purpose, &Policy::default(), &request, facts, flag).expect("a permit")
}

/// Resumes or aborts the only stored run as a person, to its end.
async fn take_over_as_person(env: &TestEnv, aborts: bool) {
    let id = stored_runs(env).await[0].header.run.to_string();
    let local = journal::find(&env.backends.settings.state_dir, Some(&id));
    let record = prepare_takeover(&env.backends, &id, local, drop).await.expect("its copy");
    User::new(&env.backends).take_over(&record, aborts).await.unwrap().wait_for_end().await;
}

/// Runs a pod on cp-1 that receives SIGTERM when its first reboot has been accepted.
async fn terminate_after_first_reboot(job: &mut TestJob<'_>) {
    let pod = job.pod_on("cp-1").await;
    let terminate = pod.runner.terminate.clone();
    let ending = pod
        .run(|event| {
            if let RunChange::Noted { text, .. } = &event.change {
                assert!(!text.contains("runs resume"), "the Job's next pod resumes the run: {text}");
            }
            if is_reboot_accepted(event) {
                terminate.cancel();
            }
        })
        .await;
    assert_eq!((ending.exit, ending.exit.code()), (Exit::HandedOver, 75), "{}", ending.summary);

    // A reboot counts once the machine is back.
    sleep(Duration::from_mins(1)).await;
}

fn journal_writes() -> RequestFilter {
    let verbs = vec!["create".to_owned(), "patch".to_owned()];
    RequestFilter { verbs, resource: Some("configmaps".to_owned()), ..RequestFilter::default() }
}

#[tokio::test(start_paused = true)]
async fn sigterm_hands_over_and_successor_resumes_at_once() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::detached(&env, "roll-worker-9-1", ROLL_WORKERS);
    terminate_after_first_reboot(&mut job).await;
    assert_eq!(fetch_lock(&env).await.unwrap().holder, "job/default/detached");

    let pod = job.pod_on("cp-2").await;
    let started = Instant::now();
    let mut waited = None;
    let ending = pod.run(|_| waited = waited.or(Some(started.elapsed()))).await;
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert!(waited.unwrap() < Duration::from_secs(10), "{waited:?}");
    // A further pod finds the run complete.
    assert!(job.expect_on("cp-3", Exit::Done).await.contains("roll-worker-9-1 completed"));
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn runner_without_a_successor_reports_the_node_that_it_leaves() {
    for keeps_roles in [true, false] {
        let env = TestEnv::new(CLUSTER);
        let pod = TestJob::scheduled(&env, "nightly", ROLL_WORKERS).pod_on("cp-1").await;
        let denied = RequestFilter { resource: Some("leases".to_owned()), ..RequestFilter::default() };
        let ending = pod.run(|event| {
            if !is_reboot_accepted(event) {
                return;
            }
            if keeps_roles {
                env.sim.store().remove(&JOBS, "default", "nightly");
            } else {
                env.sim.faults().forbid(denied.clone());
            }
            pod.runner.terminate.cancel();
        });

        let ending = ending.await;
        assert_eq!(ending.exit, Exit::Findings, "{}", ending.summary);
        let has = |text| ending.summary.contains(text);
        assert!(has("worker-1 is cordoned") && has("pitstop runs resume"), "{}", ending.summary);
    }
}

#[tokio::test(start_paused = true)]
async fn force_deletion_after_reboot_request_repeats_no_reboot() {
    for (env, args) in
        [(TestEnv::new(CLUSTER), "reboot worker-1"), (TestEnv::new(CLUSTER).via_pod(), "roll worker-1")]
    {
        let mut job = TestJob::scheduled(&env, "nightly", args);
        let first = job.pod_on("cp-1").await;
        first.kill_at(is_reboot_accepted).await;

        let second = job.pod_on("cp-2").await;
        let started = Instant::now();
        let mut waited = None;
        let ending = second.run(|_| waited = waited.or(Some(started.elapsed()))).await;
        assert_eq!(ending.exit, Exit::Done, "{args}: {}", ending.summary);
        assert!(waited.unwrap() >= env.backends.settings.timing.lease, "{args}: took over after {waited:?}");

        // The first process was only cut off.
        first.network.resume();
        sleep(Duration::from_mins(10)).await;
        assert_eq!(reboots(&env, WORKERS), [1, 0, 0], "{args}");
        assert_eq!(stored_runs(&env).await[0].state(), RunState::Done, "{args}");
        assert_cluster_is_free(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn successor_waits_while_previous_pod_still_drives_the_run() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::scheduled(&env, "nightly", ROLL_WORKERS);
    let first = job.pod_on("cp-1").await;
    let second = job.pod_on("cp-2").await;
    let overlap = async {
        sleep(Duration::from_secs(40)).await;
        second.run(|event| panic!("took over: {event:?}")).await
    };
    let (first, second) = tokio::join!(first.run(|_| {}), overlap);
    assert_eq!((first.exit, second.exit), (Exit::Done, Exit::Done), "{first:?} {second:?}");
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn changes_nothing_if_journal_cannot_be_stored() {
    let env = TestEnv::new(CLUSTER);
    env.sim.faults().forbid(journal_writes());
    let summary = TestJob::scheduled(&env, "nightly", ROLL_WORKERS).expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("until its journal is stored"), "{summary}");
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn reboot_waits_until_its_intent_is_stored() {
    const OUTAGE: Duration = Duration::from_mins(6);

    let env = TestEnv::new(CLUSTER);
    let pod = TestJob::scheduled(&env, "nightly", "reboot worker-1").pod_on("cp-1").await;
    let started = Instant::now();

    let mut accepted_after = None;
    let mut has_rechecked = false;
    let ending = pod.run(|event| match change_of(event) {
        RunChange::RequestSent { .. } => {
            let rule = Rule::always(journal_writes(), Effect::Fail(503));
            env.sim.faults().add(Rule { duration: Some(OUTAGE), ..rule });
        }
        RunChange::Noted { text, .. } => has_rechecked |= text.contains("running them now"),
        _ if is_reboot_accepted(event) => accepted_after = Some(started.elapsed()),
        _ => {}
    });

    let ending = ending.await;
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert!(accepted_after.unwrap() > OUTAGE && has_rechecked, "{accepted_after:?}");
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn successor_waits_for_the_api_server() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::scheduled(&env, "nightly", "reboot worker-1");
    terminate_after_first_reboot(&mut job).await;
    env.sim.faults().set_connection_for(pitstop::sim::api::faults::Connection::Down, Duration::from_mins(4));
    job.expect_on("cp-2", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn run_that_a_person_ended_is_not_restarted() {
    for (aborts, expected) in [(true, [1, 0, 0]), (false, [1, 1, 1])] {
        let env = TestEnv::new(CLUSTER);
        let mut job = TestJob::scheduled(&env, "nightly", ROLL_WORKERS);
        terminate_after_first_reboot(&mut job).await;
        take_over_as_person(&env, aborts).await;
        let summary = job.expect_on("cp-2", Exit::Done).await;
        assert!(summary.contains("taken over by ann@desk"), "{summary}");
        assert_eq!(reboots(&env, WORKERS), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn handover_to_a_person_ends_the_job() {
    let env = TestEnv::new(CLUSTER);
    let pod = TestJob::scheduled(&env, "nightly", ROLL_WORKERS).pod_on("cp-1").await;
    let request = async {
        sleep(Duration::from_secs(40)).await;
        let record = stored_runs(&env).await.remove(0);
        let permit = grant_permit(PermitPurpose::Undo, &record);
        env.backends.cluster.request_handover(&record.header.run, "ann@desk", &permit).await.expect("sent");
    };
    let (ending, ()) = tokio::join!(pod.run(|_| {}), request);
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert!(ending.summary.contains("pitstop runs resume"), "{}", ending.summary);
}

#[tokio::test(start_paused = true)]
async fn journal_cannot_exceed_the_arguments_of_the_job() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::scheduled(&env, "nightly", "roll worker-1 worker-2 --force");
    terminate_after_first_reboot(&mut job).await;
    for (args, difference) in
        [("roll worker-1 worker-2", "options differ"), ("roll worker-1 --force", "worker-2 is not selected")]
    {
        job.args = args;
        let summary = job.expect_on("cp-2", Exit::Findings).await;
        assert!(summary.contains(difference) && summary.contains("worker-1 is cordoned"), "{summary}");
    }
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn missing_journal_does_not_restart_the_run() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::detached(&env, "roll-1", ROLL_WORKERS);
    terminate_after_first_reboot(&mut job).await;
    env.sim.store().remove(&CONFIG_MAPS, "kube-system", "pitstop");
    assert!(job.expect_on("cp-2", Exit::Findings).await.contains("journal is missing"));
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn stopped_run_keeps_the_lock_until_the_timeout_and_then_uncordons() {
    let blocked = CLUSTER.replace("max_unavailable = 1", "max_unavailable = 0");
    for args in [
        "reboot worker-1 --timeout 1m --accept drain-blocked=test",
        "roll worker-1 --timeout 1m --accept drain-blocked=test",
    ] {
        let env = TestEnv::new(&blocked);
        let pod = TestJob::scheduled(&env, "nightly", args).pod_on("cp-1").await;
        let look = async {
            sleep(WAIT).await;
            assert!(fetch_lock(&env).await.is_some_and(|lock| lock.failure_note.is_none()), "{args}");
            assert!(env.backends.cluster.fetch_node(&"worker-1".into()).await.unwrap().cordoned, "{args}");
        };
        let (ending, ()) = tokio::join!(pod.run(|_| {}), look);
        assert_eq!(ending.exit, Exit::Findings, "{args}: {}", ending.summary);
        assert!(ending.summary.contains("default/web"), "{}", ending.summary);
        assert_cluster_is_free(&env).await;
    }
}

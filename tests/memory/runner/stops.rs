//! A Job cannot tell whether it may act, or may not.

use super::job::TestJob;
use super::{is_reboot_accepted, reboots, stored_runs};
use crate::handover::tampering::{read_copy, write_copy};
use pitstop::domain::run::guard::grant_control;
use pitstop::domain::{Confirmation, Exit, FailureKind, Policy, RunChange, RunCommand, RunEvent};
use pitstop::engine::attach;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::engine::session::job::Resumption;
use pitstop::engine::session::job::watchdog::Watchdog;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::machine::RebootOutcome;
use pitstop::sim::store::resources::{CONFIG_MAPS, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const SMALL: &str = "size = { control_planes = 1, workers = 3 }\n";

fn fault(verb: &str, resource: &str, effect: Effect) -> Rule {
    Rule::always(
        RequestFilter {
            verbs: vec![verb.into()],
            resource: Some(resource.into()),
            ..RequestFilter::default()
        },
        effect,
    )
}

/// Lets the first reads of the lock pass, and rejects those that watch it.
async fn reject_lock_soon(env: &TestEnv) {
    sleep(Duration::from_secs(3)).await;
    env.sim.faults().add(fault("get", "leases", Effect::Fail(400)));
}

/// Runs a Job whose only pod is killed once a reboot has been accepted.
async fn kill_job<'a>(env: &'a TestEnv, args: &'static str) -> TestJob<'a> {
    let mut job = TestJob::scheduled(env, "monday", args);
    job.pod_on("cp-1").await.kill_at(is_reboot_accepted).await;
    job
}

#[tokio::test(start_paused = true)]
async fn job_does_not_start_while_the_holder_of_the_lock_cannot_be_read() {
    let env = TestEnv::new(SMALL);
    Box::pin(kill_job(&env, "reboot worker-1")).await;
    env.sim
        .faults()
        .add(Rule { duration: Some(Duration::from_mins(2)), ..fault("get", "jobs", Effect::Fail(503)) });
    TestJob::scheduled(&env, "tuesday", "reboot worker-2").expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, ["worker-2"]), [0]);
}

#[tokio::test(start_paused = true)]
async fn job_does_not_take_a_lock_that_it_cannot_watch() {
    let env = TestEnv::new(SMALL);
    Box::pin(kill_job(&env, "reboot worker-1")).await.fail();
    let pod = TestJob::scheduled(&env, "tuesday", "reboot worker-2").pod_on("cp-1").await;
    let (ending, ()) = tokio::join!(Box::pin(pod.run(|_| {})), reject_lock_soon(&env));
    assert!(ending.exit != Exit::Done && reboots(&env, ["worker-2"]) == [0], "{ending:?}");
}

#[tokio::test(start_paused = true)]
async fn watchdog_does_not_replace_a_runner_whose_lock_it_cannot_watch() {
    let env = TestEnv::new(SMALL);
    TestJob::scheduled(&env, "monday", "reboot worker-1")
        .pod_on("worker-2")
        .await
        .cut_off_at(is_reboot_accepted)
        .await;
    env.sim.machine("worker-2").expect("a machine").power_off();
    sleep(Duration::from_mins(4)).await;
    let watchdog = Watchdog { backends: &env.backends, policy: &Policy::default(), namespace: "default" };
    assert!(tokio::join!(Box::pin(watchdog.inspect()), reject_lock_soon(&env)).0.is_err());
    assert_ne!(
        env.sim.store().get(&PODS, "default", "monday-runner-1").expect("the pod")["status"]["phase"],
        "Failed"
    );
}

#[tokio::test(start_paused = true)]
async fn job_with_other_arguments_does_not_repeat_a_lost_reboot() {
    let env = TestEnv::new(SMALL);
    env.sim.machine("worker-1").expect("a machine").set_reboot_outcome(RebootOutcome::Ignored);
    let mut job = TestJob::scheduled(&env, "monday", "roll worker-1 --force");
    let is_sent = |event: &RunEvent| matches!(super::change_of(event), RunChange::RequestSent { .. });
    let pod = job.pod_on("cp-1").await;
    // The pod is killed once it has recorded its request, and before it has sent it.
    let has_recorded = || {
        env.nodes()
            .iter()
            .any(|node| node["metadata"]["annotations"].to_string().contains("reboot-requested"))
    };
    pod.kill_at(|event| is_sent(event) && has_recorded() || is_reboot_accepted(event)).await;
    job.fail();
    sleep(Duration::from_mins(20)).await;
    env.sim.machine("worker-1").expect("a machine").set_reboot_outcome(RebootOutcome::Normal);

    TestJob::scheduled(&env, "tuesday", "roll worker-2").expect_on("cp-1", Exit::Findings).await;
    assert_eq!(reboots(&env, ["worker-1", "worker-2"]), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn job_does_not_undo_an_edit_that_only_the_copy_records() {
    let env = TestEnv::new(SMALL);
    Box::pin(kill_job(&env, "reboot worker-1")).await.fail();
    sleep(Duration::from_mins(5)).await;
    let id = stored_runs(&env).await[0].header.run.to_string();
    let mut lines = read_copy(&env, &id);
    let owner = json!({"api_version": "apps/v1", "kind": "Deployment", "namespace": "kube-system", "name": "coredns", "uid": "u"});
    let memory = lines.iter_mut().rfind(|line| line["line"] == "memory").expect("a checkpoint");
    memory["memory"]["debts"] = json!([{"debt": "owner_scaled", "owner": owner, "before": 0, "ours": 2}]);
    write_copy(&env, &id, &lines);

    let summary =
        TestJob::scheduled(&env, "tuesday", "reboot worker-2").expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("a user must undo"), "{summary}");
    assert!(!env.sim.store().audit_log().iter().any(|entry| entry.path.ends_with("/scale")));
    assert_eq!(reboots(&env, ["worker-2"]), [0]);
}

#[tokio::test(start_paused = true)]
async fn job_reports_a_node_that_it_cannot_uncordon() {
    let env = TestEnv::new(SMALL);
    let mut job = TestJob::scheduled(&env, "monday", "reboot worker-1 --force");
    let is_cordoned = || env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true);
    job.pod_on("cp-1").await.kill_at(|_| is_cordoned()).await;
    job.args = "reboot worker-1";
    env.sim.faults().add(fault("patch", "nodes", Effect::Fail(400)));
    let summary = job.expect_on("cp-1", Exit::Findings).await;
    assert!(is_cordoned() && summary.contains("worker-1 is cordoned"), "{summary}");
}

#[tokio::test(start_paused = true)]
async fn command_that_no_runner_confirms_is_not_reported_as_accepted() {
    type Interfere = fn(&mut serde_json::Map<String, Value>);
    let claim: Interfere = |entries| {
        let id = entries.keys().find_map(|key| key.strip_prefix("command.")).map(str::to_owned);
        let reply = json!({"at": pitstop::backend::clock::now(), "answer": {"claimed": "pod"}});
        entries.extend(id.map(|id| (format!("reply.{id}"), json!(reply.to_string()))));
    };
    let lose: Interfere = |entries| entries.retain(|key, _| !key.starts_with("command."));
    let cases = [
        (Some(fault("*", "configmaps", Effect::Forbid)), lose, FailureKind::Forbidden),
        (Some(fault("*", "configmaps", Effect::Fail(503))), lose, FailureKind::Unreachable),
        (None, claim, FailureKind::Timeout),
        (None, lose, FailureKind::Timeout),
    ];
    let env = TestEnv::new(SMALL);
    Box::pin(kill_job(&env, "roll worker-1 worker-2")).await;
    let view = stored_runs(&env).await.remove(0).view.expect("a run");
    for (rule, interfere, expected) in cases {
        env.sim.faults().clear();
        if let Some(rule) = rule {
            env.sim.faults().add(rule);
        }
        let permit =
            grant_control(&Policy::default(), &RunCommand::Pause, Confirmation::Key).expect("a permit");
        let interference = async {
            sleep(Duration::from_secs(5)).await;
            let edit = |map: &mut Value| map["data"].as_object_mut().into_iter().for_each(interfere);
            env.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop-status", edit).expect("the status");
        };
        let (sent, ()) = tokio::join!(
            attach::send(&env.backends, &view.id, view.position(), RunCommand::Pause, &permit),
            interference
        );
        assert_eq!(sent.map_err(|it| it.kind), Err(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn silent_run_is_followed_while_its_job_cannot_be_read() {
    let env = TestEnv::new(SMALL);
    let job = Box::pin(kill_job(&env, "roll worker-1 worker-2")).await;
    let id = stored_runs(&env).await[0].header.run.clone();
    env.sim.faults().add(fault("get", "jobs", Effect::Fail(503)));
    let mut events = attach::connect(env.backends.clone(), id, pitstop::domain::OpId(7));
    let mut ends_within = async |minutes| {
        tokio::time::timeout(Duration::from_mins(minutes), async { while events.recv().await.is_some() {} })
            .await
            .is_ok()
    };
    job.fail();
    assert!(!ends_within(5).await);
    env.sim.faults().clear();
    assert!(ends_within(5).await);
}

#[tokio::test(start_paused = true)]
async fn job_does_not_resume_a_run_after_its_confirmation_has_expired() {
    let env = TestEnv::new(SMALL);
    Box::pin(kill_job(&env, "roll worker-1 worker-2")).await.fail();
    sleep(Duration::from_mins(2)).await;
    let record = stored_runs(&env).await.remove(0);
    let mut job = TestJob::detached(&env, record.header.run.as_str(), "roll worker-1 worker-2");
    let mut pod = job.pod_on("cp-1").await;
    pod.runner.job.resumption = Some(Resumption::new(&record, Vec::new(), pitstop::domain::Stamp(0)));
    let ending = pod.run(|_| {}).await;
    assert!(ending.exit == Exit::Findings && ending.summary.contains("expired"), "{ending:?}");
    assert_eq!(reboots(&env, ["worker-2"]), [0]);
}

#[tokio::test(start_paused = true)]
async fn remedy_changes_nothing_unless_the_detached_run_cordons_its_node() {
    use crate::resolve::fixture::{APP, Fixture, parse_key};
    use pitstop::domain::remedy::{Remedy, Targets};
    use pitstop::domain::{Outcome, Request, StepKind};

    for (may_notify, kind) in [(true, FailureKind::Denied), (false, FailureKind::Forbidden)] {
        let fixture = Fixture::with_app("kind = 'Deployment', replicas = 4, budget = { min_available = 4 }");
        let env = &fixture.env;
        let pod = TestJob::detached(env, "reboot-worker-1-1", "reboot worker-1 --accept drain-blocked=test")
            .pod_on("cp-1")
            .await;
        // The run stops at its cordon, whatever happens to the PDB.
        env.sim.faults().add(fault("patch", "nodes", Effect::Fail(400)));
        let user = async {
            sleep(Duration::from_secs(30)).await;
            let backends = env.restarted();
            let diagnosis =
                diagnose_budget(&backends.cluster, &parse_key(APP), &Targets::OnNode("worker-1".into()))
                    .await;
            let mut resolution = diagnosis.expect("a diagnosis").choose(Remedy::Surge);
            resolution.awaits_cordon = true;
            if !may_notify {
                env.sim.faults().add(fault("patch", "configmaps", Effect::Forbid));
            }
            User::new(&backends)
                .begin_despite_refusals(&Request::from_resolution(resolution))
                .await
                .finish()
                .await
                .0
        };
        let view = tokio::select! {
            view = Box::pin(user) => view,
            ending = Box::pin(pod.run(|_| {})) => panic!("{ending:?}"),
        };
        let outcome = crate::resolve::fixture::outcome(&view, StepKind::Remedy);
        assert!(matches!(outcome, Outcome::Failed(failure) if failure.kind == kind), "{outcome:?}");
        assert_eq!(fixture.replicas(APP), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn second_pod_yields_to_the_first_if_both_start_at_the_same_time() {
    let env = TestEnv::new(SMALL);
    let mut job = TestJob::detached(&env, "reboot-worker-1-1", "reboot worker-1");
    let (first, second) = (job.pod_on("cp-1").await, job.pod_on("worker-2").await);
    let is_first_pause = std::sync::atomic::AtomicBool::new(true);
    let pause_before_lock = |event: &RunEvent| {
        if matches!(event.change, RunChange::StepEnded { .. })
            && is_first_pause.swap(false, std::sync::atomic::Ordering::Relaxed)
        {
            second.network.suspend();
        }
    };
    let resume_second = async {
        while super::fetch_lock(&env).await.is_none() {
            sleep(Duration::from_millis(100)).await;
        }
        second.network.resume();
    };
    // Both begin at the same instant, so their copies look alike.
    let (_, ending, ()) =
        tokio::join!(Box::pin(second.run(pause_before_lock)), Box::pin(first.run(|_| {})), resume_second);
    assert_eq!((ending.exit, reboots(&env, ["worker-1"])), (Exit::Done, [1]), "{ending:?}");
}

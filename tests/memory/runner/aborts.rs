//! Tests that a run ends successfully only once those who could continue it can see that.

use super::job::TestJob;
use super::{
    CLUSTER, ROLL_WORKERS, WORKERS, journal_writes, reboots, stored_runs, terminate_after_first_reboot,
};
use pitstop::domain::run::result::Departure;
use pitstop::domain::{
    Attendance, Exit, FailureKind, Kind, Request, RunCommand, RunResult, RunState, RunView, StepKind,
};
use pitstop::engine::remote_runs::prepare_takeover;
use pitstop::engine::store::unfinished;
use pitstop::engine::{Backends, Record, journal};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const ID: &str = "roll-worker-9-1";

async fn find(backends: &Backends, id: &str) -> Record {
    prepare_takeover(backends, id, journal::find(&backends.settings.state_dir, Some(id)), drop).await.unwrap()
}

async fn take_over(env: &TestEnv, id: &str, aborts: bool) -> (Exit, RunView) {
    let running = User::new(&env.backends).take_over(&find(&env.backends, id).await, aborts).await.unwrap();
    let (view, _) = running.finish().await;
    (RunResult::of(&view).exit(Attendance::Flag, Departure::EndedAbort), view)
}

fn colleague(env: &TestEnv) -> Backends {
    let mut backends = env.backends.clone();
    backends.settings.holder = "bob@laptop".into();
    backends.settings.state_dir = env.dir.path().join("bob");
    backends
}

#[tokio::test(start_paused = true)]
async fn abort_that_the_copy_lacks_fails_stops_the_job_by_the_lock_and_can_be_repeated() {
    for effect in [Effect::Fail(500), Effect::Fail(503), Effect::Forbid] {
        let env = TestEnv::new(CLUSTER);
        let mut job = TestJob::detached(&env, ID, ROLL_WORKERS);
        terminate_after_first_reboot(&mut job).await;

        env.sim.faults().add(Rule::always(journal_writes(), effect.clone()));
        let (exit, view) = take_over(&env, ID, true).await;
        assert_eq!((exit, view.state), (Exit::Error, RunState::Aborted), "{effect:?}");
        let hint = view.goal_failure().and_then(|failure| failure.hint.as_ref()).unwrap();
        assert!(hint.contains("-n default delete job detached") && hint.contains("runs abort"), "{hint}");
        assert!(super::fetch_lock(&env).await.is_none(), "the undo has released the lock");
        assert_eq!(take_over(&env, ID, true).await.0, Exit::Error, "the copy still lacks it");
        env.sim.faults().clear();

        // The record outlasts the next holder of the lock.
        let other = Request::new(Kind::Drain, vec!["cp-3".into()]);
        let mut other = User::new(&colleague(&env)).begin_despite_refusals(&other).await;
        other.wait_for_step(StepKind::Predict).await;
        other.send(RunCommand::Abort).await;
        other.finish().await;

        job.expect_on("cp-2", Exit::Done).await;
        let bob = colleague(&env);
        let refusal = User::new(&bob).resume(&find(&bob, ID).await).await.unwrap_err();
        assert_eq!((refusal.kind, reboots(&env, WORKERS)), (FailureKind::Denied, [1, 0, 0]));

        let open = unfinished::list(&env.backends, unfinished::Reach::All).await;
        assert!(open.iter().any(|run| run.record.header.run.as_str() == ID));
        assert_eq!(take_over(&env, ID, true).await.0, Exit::Done);
        let copies = stored_runs(&env).await;
        assert!(
            copies.iter().any(|copy| copy.header.run.as_str() == ID && copy.state() == RunState::Aborted)
        );
        let lease = env.sim.store().get(&LEASES, "kube-system", "pitstop").unwrap();
        assert!(lease["metadata"]["annotations"]["pitstop.dev/aborted"].is_null(), "{lease}");
    }
}

#[tokio::test(start_paused = true)]
async fn resume_that_was_confirmed_before_the_abort_obeys_the_lock() {
    let env = TestEnv::new(CLUSTER);
    terminate_after_first_reboot(&mut TestJob::detached(&env, ID, ROLL_WORKERS)).await;
    let bob = colleague(&env);
    let record = find(&bob, ID).await;

    env.sim.faults().add(Rule::always(journal_writes(), Effect::Fail(500)));
    take_over(&env, ID, true).await;
    env.sim.faults().clear();
    let (view, _) = User::new(&bob).resume(&record).await.unwrap().finish().await;
    assert_eq!((view.state, reboots(&env, WORKERS)), (RunState::Failed, [1, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn abort_needs_its_record_only_if_the_cluster_may_have_a_copy() {
    let all = RequestFilter { verbs: Vec::new(), ..journal_writes() };
    let failing = |matching: &RequestFilter| Rule::always(matching.clone(), Effect::Fail(500));
    let (writes, forbidden) = (failing(&journal_writes()), Rule::always(all.clone(), Effect::Forbid));
    let once = Rule { times: Some(1), ..writes.clone() };
    // The run, whether it ends with a handover, the fault, whether that begins before the run, and the result.
    let cases = [
        (Kind::Reboot, false, &writes, false, Exit::Error),
        (Kind::Reboot, false, &failing(&all), false, Exit::Error),
        (Kind::Reboot, false, &once, false, Exit::Done),
        (Kind::Reboot, false, &writes, true, Exit::Done),
        (Kind::Reboot, false, &forbidden, true, Exit::Done),
        (Kind::Drain, false, &writes, false, Exit::Done),
        (Kind::Drain, false, &failing(&all), false, Exit::Done),
        (Kind::Drain, true, &writes, false, Exit::Error),
        (Kind::Drain, true, &failing(&all), false, Exit::Error),
    ];

    for (index, (kind, hands_over, fault, is_early, expected)) in cases.into_iter().enumerate() {
        let env = TestEnv::new(&format!("{CLUSTER}stop = '20s'\n"));
        if is_early {
            env.sim.faults().add(fault.clone());
        }
        let request = Request::new(kind, vec!["worker-1".into()]);
        let mut running = User::new(&env.backends).begin(&request).await;
        running.wait_for_step(StepKind::Drain).await;
        running.follow_for(Duration::from_secs(1)).await;
        running.run.cancel.cancel();
        let (view, _) = running.finish().await;
        if hands_over {
            let mut resumed =
                User::new(&env.backends).resume(&find(&env.backends, view.id.as_str()).await).await.unwrap();
            resumed.send(RunCommand::HandOver).await;
            assert_eq!(resumed.wait_for_end().await, RunState::Interrupted);
        }

        tokio::time::sleep(Duration::from_secs(1)).await;
        env.sim.faults().add(fault.clone());
        assert_eq!(take_over(&env, view.id.as_str(), true).await.0, expected, "case {index}");
        assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true), "case {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn completed_run_of_a_job_fails_while_the_job_could_repeat_it() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::detached(&env, ID, ROLL_WORKERS);
    terminate_after_first_reboot(&mut job).await;

    env.sim.faults().add(Rule::always(journal_writes(), Effect::Fail(500)));
    assert_eq!(take_over(&env, ID, false).await.0, Exit::Error);
    env.sim.faults().clear();
    assert_eq!(take_over(&env, ID, false).await.0, Exit::Done);
    job.expect_on("cp-2", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);
}

//! Whether a lock holder is alive is decided by watching its lock, and a handover succeeds only if the run
//! was seen to stop.

use super::network::Network;
use super::spec::{SMALL, request};
use super::{assert_final_state, bobs_backends, find_record, modify_journal_copies, start_run, take_over};
use pitstop::domain::base::failure::Failure;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::RunState;
use pitstop::engine::journal::{self, Record};
use pitstop::engine::{Backends, handover, remote_runs};
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

async fn hand_over(backends: &Backends, record: &Record) -> Result<(), Failure> {
    let given = Confirmation::Flag { context: None };
    let permit = grant(&Policy::default(), &request(Kind::Unlock, &[]), GuardInput::default(), given)?;
    handover::hand_over(backends, record, &permit, drop).await
}

async fn copy(backends: &Backends) -> Record {
    remote_runs::list_runs(backends).await.expect("readable").remove(0).expect("a copy")
}

fn set_renew_time(stage: &TestEnv, time: &str) {
    let edit = |lease: &mut serde_json::Value| lease["spec"]["renewTime"] = json!(time);
    stage.sim.store().modify(&LEASES, "kube-system", "pitstop", edit).expect("the lease");
}

#[tokio::test(start_paused = true)]
async fn liveness_does_not_depend_on_the_holders_clock() {
    let stage = TestEnv::new(SMALL);
    let network = Network::default();
    let holder = Backends { cluster: network.cluster(&stage.sim), ..stage.backends.clone() };
    let mut run = start_run(&holder, &request(Kind::Reboot, &["worker-1"])).await;
    run.wait_for_step(StepKind::Drain).await;
    network.suspend();
    sleep(Duration::from_secs(1)).await;
    let colleague = bobs_backends(&stage);

    // A holder whose clock is far behind keeps renewing, and never stops its run.
    set_renew_time(&stage, "2001-01-01T00:00:00.000000Z");
    let renewals = async {
        for minute in 1..30 {
            sleep(Duration::from_secs(20)).await;
            set_renew_time(&stage, &format!("2001-01-01T00:{minute:02}:00.000000Z"));
        }
    };
    let observations = async {
        let mut record = copy(&colleague).await;
        remote_runs::watch_holder(&colleague, &mut record, drop).await;
        assert!(record.is_alive && record.state() != RunState::Interrupted);
        assert!(timeout(Duration::from_mins(5), hand_over(&colleague, &record)).await.is_err());
    };
    tokio::join!(renewals, observations);

    // A holder whose clock was far ahead has died.
    set_renew_time(&stage, "2201-01-01T00:00:00.000000Z");
    let mut record = copy(&colleague).await;
    let handed_over = timeout(Duration::from_mins(2), hand_over(&colleague, &record)).await;
    assert_eq!(handed_over.expect("in time"), Ok(()));
    remote_runs::watch_holder(&colleague, &mut record, drop).await;
    assert_eq!(record.state(), RunState::Interrupted);

    modify_journal_copies(&stage, |map| map["binaryData"] = json!({}));
    let refused = hand_over(&colleague, &record).await.expect_err("there is nothing to resume from");
    assert!(refused.message.contains("no up-to-date copy"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn handover_waits_until_the_run_has_stopped() {
    let stage = TestEnv::new(SMALL);
    let mut run = start_run(&stage.backends, &request(Kind::Reboot, &["worker-1"])).await;
    run.wait_for_step(StepKind::Drain).await;
    let colleague = bobs_backends(&stage);
    let record = copy(&colleague).await;
    let handover = async {
        hand_over(&colleague, &record).await.expect("handed over");
        assert!(copy(&colleague).await.view.is_some_and(|view| view.ended.is_some()));
    };
    let ((), (view, _)) = tokio::join!(handover, run.finish());
    assert_eq!(view.state, RunState::Interrupted);
}

#[tokio::test(start_paused = true)]
async fn handover_fails_for_a_run_that_continues_without_a_lock() {
    let stage = TestEnv::new("default");
    let mut run = start_run(&stage.backends, &request(Kind::Drain, &["worker-1"])).await;
    run.wait_for_step(StepKind::Drain).await;
    let record = journal::find(&stage.backends.settings.state_dir, None).expect("a journal");
    let refused = hand_over(&stage.backends, &record).await.expect_err("it cannot be signaled");
    assert!(refused.message.contains("without the maintenance lock"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn resume_does_not_continue_a_run_that_was_aborted_since_it_read_the_journal() {
    // A run that stops before its cordon releases the lock.
    for kind in [StepKind::Predict, StepKind::Drain] {
        let stage = TestEnv::new(SMALL);
        let mut network = Network::default();
        network.latency = Some(Duration::from_millis(1));
        let holder = Backends { cluster: network.cluster(&stage.sim), ..stage.backends.clone() };
        let mut run = start_run(&holder, &request(Kind::Reboot, &["worker-1"])).await;
        run.wait_for_step(kind).await;
        run.run.cancel.cancel();
        let id = run.run.id.to_string();
        run.finish().await;

        let colleague = bobs_backends(&stage);
        let outdated = find_record(&colleague, &id).await.expect("a copy");
        let own = find_record(&holder, &id).await.expect("a journal");
        let (aborted, _) = take_over(&holder, &own, true).await.expect("an abort").finish().await;
        assert_eq!(aborted.state, RunState::Aborted);

        let (resumed, _) = take_over(&colleague, &outdated, false).await.expect("a resume").finish().await;
        assert_eq!(resumed.state, RunState::Failed, "{kind:?}");
        assert_final_state(&stage, "worker-1", 0, kind.label()).await;
        assert_eq!(copy(&colleague).await.state(), RunState::Aborted, "{kind:?}");
    }
}

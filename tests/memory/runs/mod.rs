//! Tests for controlling a run: confirmation, pause, retry, interruption, panics and the journal.

mod aborts;
mod confirmations;
mod migration;
mod replacement;

use pitstop::backend::dial::Dialer;
use pitstop::backend::host::{Hosts, SshOptions};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::health::gate::Verdict;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, RunView};
use pitstop::engine::{Backends, journal};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{LEASES, NODES};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::json;
use std::time::Duration;

async fn start(backends: &Backends, kind: Kind, node: &str, is_automatic: bool) -> RunDriver {
    let request = Request::new(kind, vec![NodeName::from(node)]);
    User::new(backends).automatic(is_automatic).begin(&request).await.confirming_undo()
}

#[tokio::test(start_paused = true)]
async fn ignores_confirmation_for_another_step() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", false).await;
    driver.wait_for_state(RunState::Waiting).await;
    driver.send(RunCommand::Confirm(1)).await;
    driver.send(RunCommand::Confirm(5)).await;
    let next = tokio::time::timeout(Duration::from_mins(5), driver.next_event()).await;
    assert!(next.is_err(), "nothing began: {next:?}");
    driver.send(RunCommand::Confirm(0)).await;
    driver.wait_for_step(StepKind::Preflight).await;
}

#[tokio::test(start_paused = true)]
async fn automatic_mode_stops_on_warning() {
    // The PDB is the only finding. It makes the forecast warn, not fail, because a remedy can resolve it.
    let env = TestEnv::new(
        r#"
        [[workload]]
        kind = "Deployment"
        namespace = "shop"
        name = "ledger"
        replicas = 3
        budget = { max_unavailable = 0 }
        "#,
    );
    let pods = env.backends.cluster.list_pods().await.expect("pods");
    let pod = pods.all().find(|pod| pod.key.name.starts_with("ledger")).expect("a blocked pod");
    let node = pod.node.clone().expect("placed");
    let mut driver = start(&env.backends, Kind::Reboot, node.as_str(), true).await;

    let stop = driver
        .wait_until(|change| {
            matches!(change, RunChange::State { state: RunState::Waiting | RunState::Failed, .. })
        })
        .await;
    assert_eq!(stop.change, RunChange::State { state: RunState::Waiting, automatic: false });
    assert!(matches!(driver.outcome(StepKind::Predict), Outcome::Warned(_)));

    driver.follow_for(Duration::from_mins(5)).await;
    assert_eq!(driver.view().state, RunState::Waiting);
    let stored = env.sim.store().get(&NODES, "", node.as_str()).expect("the node");
    assert_ne!(stored["spec"]["unschedulable"], true);
    assert!(env.sim.store().audit_log().iter().all(|line| !line.path.ends_with("/eviction")));
}

#[tokio::test(start_paused = true)]
async fn pause_takes_effect_after_current_step() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_step(StepKind::Lock).await;
    driver.send(RunCommand::Pause).await;
    driver.wait_for_state(RunState::Paused).await;
    assert!(matches!(driver.outcome(StepKind::Lock), Outcome::Done(_)));
    driver.send(RunCommand::Abort).await;
    assert_eq!(driver.wait_for_end().await, RunState::Aborted);
    assert!(driver.view().left.is_empty(), "{:?}", driver.view().left);
}

#[tokio::test(start_paused = true)]
async fn rejects_skipping_required_step() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", false).await;
    driver.wait_for_state(RunState::Waiting).await;
    driver.send(RunCommand::Skip).await;
    let refused = driver.wait_until(|change| matches!(change, RunChange::Noted { .. })).await;
    assert!(matches!(refused.change, RunChange::Noted { warn: true, .. }));
    assert_eq!(driver.current_step(), StepKind::Preflight);
}

#[tokio::test(start_paused = true)]
async fn retry_succeeds_after_cause_is_removed() {
    let env = TestEnv::new("default");
    let store = env.sim.store();
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": { "name": "pitstop", "namespace": "kube-system" },
        "spec": { "holderIdentity": "bob", "leaseDurationSeconds": 3600, "renewTime": store.now_micro() },
    });
    store.create(&LEASES, lease).expect("a lease");

    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut driver = User::new(&env.backends).begin_despite_refusals(&request).await;
    driver.wait_for_state(RunState::Failed).await;
    assert!(matches!(driver.outcome(StepKind::Preflight), Outcome::Failed(_)));

    store.remove(&LEASES, "kube-system", "pitstop");
    driver.send(RunCommand::Retry).await;
    driver.wait_for_state(RunState::Waiting).await;
    assert_eq!(driver.current_step(), StepKind::Lock);
    assert_eq!(driver.view().steps[0].attempts, 2);

    // After a failure the run is in step-by-step mode.
    driver.send(RunCommand::Automatic).await;
    assert_eq!(driver.wait_for_end().await, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn interrupted_drain_sends_no_more_evictions() {
    let env = TestEnv::new(
        "size = { control_planes = 1, workers = 2 }\n\
         workload = [{ kind = 'Deployment', namespace = 'shop', name = 'web', replicas = 6, budget = { max_unavailable = 1 } }]",
    );
    let evictions =
        || env.sim.store().audit_log().iter().filter(|line| line.path.ends_with("/eviction")).count();
    let mut driver = start(&env.backends, Kind::Drain, "worker-1", true).await;
    driver.wait_for_step(StepKind::Drain).await;
    driver.wait_until(|change| matches!(change, RunChange::Noted { .. })).await;
    // The requests of the first batch are already on their way.
    tokio::time::sleep(Duration::from_millis(1)).await;

    let start = tokio::time::Instant::now();
    driver.run.cancel.cancel();
    let at_cancel = evictions();
    assert_eq!(driver.wait_for_end().await, RunState::Interrupted);
    assert!(start.elapsed() < Duration::from_millis(100), "{:?}", start.elapsed());

    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(evictions(), at_cancel);
    assert!(crate::safety::goal::pods_on(&env, "worker-1") > 0);
    assert!(driver.view().left[0].contains("worker-1 is cordoned by this run"));
}

#[tokio::test(start_paused = true)]
async fn journal_matches_live_events() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_step(StepKind::Cordon).await;

    let records = journal::list(&env.backends.settings.state_dir);
    let active = records.first().expect("a journal").as_ref().expect("readable");
    assert!(active.is_alive && !active.is_unfinished());
    assert_eq!(driver.wait_for_end().await, RunState::Done);

    drop(driver.run.commands);
    tokio::time::sleep(Duration::from_secs(1)).await;

    let records = journal::list(&env.backends.settings.state_dir);
    let record = records.first().expect("a journal").as_ref().expect("readable");
    assert_eq!((record.state(), record.is_alive), (RunState::Done, false));
    assert!(record.unanswered.is_empty(), "{:?}", record.unanswered);
    assert!(record.describe_leftovers().is_empty());

    let step_states = |view: &RunView| view.steps.iter().map(|step| step.state.clone()).collect::<Vec<_>>();
    assert_eq!(
        step_states(record.view.as_ref().expect("a view")),
        step_states(driver.view.as_ref().expect("a view"))
    );
}

#[tokio::test(start_paused = true)]
async fn unwritable_journal_prevents_changes() {
    let env = TestEnv::new("default");
    let mut backends = env.backends.clone();
    backends.settings.state_dir = "/dev/null/nowhere".into();
    let mut driver = start(&backends, Kind::Cordon, "worker-1", true).await;
    assert_eq!(driver.wait_for_end().await, RunState::Failed);
    let Outcome::Failed(failure) = driver.outcome(StepKind::Cordon) else { panic!("{:?}", driver.view()) };
    assert!(failure.message.contains("journal"), "{failure}");
    let node = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node");
    assert!(!node.cordoned);
}

#[tokio::test(start_paused = true)]
async fn panicking_step_fails() {
    let env = TestEnv::new("default");
    let broken = Hosts::new(SshOptions::default(), Dialer::new(|_| panic!("a defect")));
    let backends = Backends { hosts: Some(broken), ..env.backends.clone() };
    let mut driver = start(&backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_state(RunState::Failed).await;
    let Outcome::Failed(failure) = driver.outcome(StepKind::Preflight) else { panic!("{:?}", driver.view()) };
    assert!(failure.to_line().contains("crashed: a defect"), "{failure}");
    driver.send(RunCommand::Abort).await;
    assert_eq!(driver.wait_for_end().await, RunState::Aborted);
}

#[tokio::test(start_paused = true)]
async fn retry_does_not_repeat_reboot_that_reported_failure() {
    let env = TestEnv::new("default");
    env.sim.host("worker-1").expect("a host").update_faults(|faults| faults.reboot_denied_in_vain = true);
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_state(RunState::Failed).await;
    assert_eq!(driver.current_step(), StepKind::Reboot);
    tokio::time::sleep(Duration::from_mins(5)).await;
    driver.send(RunCommand::Retry).await;
    driver.wait_for_state(RunState::Waiting).await;
    let Outcome::Done(message) = driver.outcome(StepKind::Reboot) else { panic!("{:?}", driver.view()) };
    assert!(message.contains("has already rebooted"), "{message}");
    driver.send(RunCommand::Automatic).await;
    assert_eq!(driver.wait_for_end().await, RunState::Done);
    assert_eq!(env.sim.machine("worker-1").expect("a machine").reboots(), 1);
}

#[tokio::test(start_paused = true)]
async fn treats_refused_logins_as_shutdown() {
    let env = TestEnv::new("default");
    let host = env.sim.host("worker-1").expect("a host");
    host.update_faults(|faults| faults.no_logins_while_stopping = true);
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    let is_login_refused = |change: &RunChange| matches!(change, RunChange::Progressed { progress, .. } if progress.text.contains("SSH login refused"));
    driver.wait_until(is_login_refused).await;
    assert_eq!(driver.wait_for_end().await, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn cordon_cancelled_during_read_sends_no_patch() {
    for abort in [false, true] {
        let env = TestEnv::new("default");
        let reads = RequestFilter {
            verbs: vec!["get".into()],
            resource: Some("nodes".into()),
            ..RequestFilter::default()
        };
        let slow = Rule::always(reads, Effect::DelayMs(400));

        let mut driver = start(&env.backends, Kind::Cordon, "worker-1", true).await;
        env.sim.faults().add(slow);
        driver.wait_for_step(StepKind::Cordon).await;
        // The step reads the node, and the cordon call then reads it again.
        tokio::time::sleep(Duration::from_millis(600)).await;

        if abort {
            driver.send(RunCommand::Abort).await;
        } else {
            driver.run.cancel.cancel();
        }
        driver.wait_for_end().await;
        tokio::time::sleep(Duration::from_mins(1)).await;

        let patches = env.sim.store().audit_log();
        let patches: Vec<_> = patches.iter().filter(|line| line.path.ends_with("/nodes/worker-1")).collect();
        assert!(patches.is_empty(), "{patches:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn preserves_concurrent_cordon_by_another_user() {
    let env = TestEnv::new("default");
    let patches = RequestFilter {
        verbs: vec!["patch".into()],
        resource: Some("nodes".into()),
        ..RequestFilter::default()
    };
    let throttle = Rule { times: Some(1), ..Rule::always(patches, Effect::Throttle(5)) };
    env.sim.faults().add(throttle);

    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_step(StepKind::Cordon).await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    let cordon = |node: &mut serde_json::Value| node["spec"]["unschedulable"] = json!(true);
    env.sim.store().modify(&NODES, "", "worker-1", cordon).expect("the node");
    assert_eq!(driver.wait_for_end().await, RunState::Done);

    let Outcome::Skipped(reason) = driver.outcome(StepKind::Cordon) else { panic!("{:?}", driver.view()) };
    let message = reason.message();
    assert!(message.contains("was just cordoned"), "{message}");
    let node = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node");
    assert!(node.cordoned && node.cordon.is_none_or(|note| note.run.is_none()));
}

#[tokio::test(start_paused = true)]
async fn reboot_interrupted_before_request_is_not_reported_as_requested() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", false).await;
    // Stall the step before it starts, or the request can get ahead of this task.
    driver.wait_for_state(RunState::Waiting).await;

    while driver.current_step() != StepKind::Reboot {
        driver.send(RunCommand::Confirm(driver.view().current().expect("a step"))).await;
        driver.wait_for_state(RunState::Waiting).await;
    }

    let reads = RequestFilter { resource: Some("nodes".into()), ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(reads, Effect::DelayMs(400)));
    driver.send(RunCommand::Confirm(driver.view().current().expect("a step"))).await;
    driver.wait_for_step(StepKind::Reboot).await;

    let machine = env.sim.machine("worker-1").expect("a machine");
    let boot = machine.boot_id();
    driver.run.cancel.cancel();
    assert_eq!(driver.wait_for_end().await, RunState::Interrupted);
    assert_eq!((machine.boot_id(), machine.reboots()), (boot, 0));
    assert!(driver.view().left.iter().all(|line| !line.contains("a reboot of")), "{:?}", driver.view().left);
}

#[tokio::test(start_paused = true)]
async fn second_abort_does_not_cancel_undo() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_step(StepKind::Drain).await;

    let reads = RequestFilter {
        verbs: vec!["get".into()],
        resource: Some("nodes".into()),
        ..RequestFilter::default()
    };
    env.sim.faults().add(Rule::always(reads, Effect::DelayMs(400)));

    for _ in 0..3 {
        driver.send(RunCommand::Abort).await;
    }
    driver.wait_until(|change| matches!(change, RunChange::Undoing { .. })).await;
    driver.wait_for_step(StepKind::Uncordon).await;
    driver.send(RunCommand::Abort).await;
    assert_eq!(driver.wait_for_end().await, RunState::Aborted);

    let node = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node");
    assert!(!node.cordoned, "{:?}", driver.view().left);
}

#[tokio::test(start_paused = true)]
async fn emits_waiting_state_after_each_command() {
    let env = TestEnv::new("default");
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", false).await;
    driver.wait_for_state(RunState::Waiting).await;
    driver.send(RunCommand::Skip).await;
    driver.wait_for_state(RunState::Waiting).await;
    let mut skipped = false;
    while !skipped {
        let index = driver.view().current().expect("a step");
        skipped = driver.view().steps[index].step.may_skip;
        driver.send(if skipped { RunCommand::Skip } else { RunCommand::Confirm(index) }).await;
        driver.wait_for_state(RunState::Waiting).await;
    }
}

#[tokio::test(start_paused = true)]
async fn new_run_adopts_leftovers_of_interrupted_run() {
    let env = TestEnv::new("default");
    let mut first = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    first.wait_for_step(StepKind::Recheck).await;
    first.run.cancel.cancel();
    assert_eq!(first.wait_for_end().await, RunState::Interrupted);
    let node = env.sim.store().get(&NODES, "", "worker-1").expect("a node");
    assert_eq!(node["spec"]["unschedulable"], json!(true));

    let mut second = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    assert_eq!(second.wait_for_end().await, RunState::Done);
    assert!(second.view().left.is_empty(), "{:?}", second.view().left);
    let node = env.sim.store().get(&NODES, "", "worker-1").expect("a node");
    assert_ne!(node["spec"]["unschedulable"], json!(true), "{}", node["metadata"]["annotations"]);
}

#[tokio::test(start_paused = true)]
async fn accepting_check_requires_reason_and_overridable_failure() {
    let env = TestEnv::new("default");
    // Deny a permission that this run never uses, because it creates the Lease instead of updating it.
    let updates = RequestFilter {
        verbs: vec!["update".into()],
        resource: Some("leases".into()),
        ..RequestFilter::default()
    };
    env.sim.faults().add(Rule::always(updates, Effect::Forbid));

    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let mut driver = User::new(&env.backends).begin_despite_refusals(&request).await;
    driver.wait_for_state(RunState::Failed).await;

    let accept = |gate: &str, reason: &str| RunCommand::Accept {
        step: 0,
        gate: gate.into(),
        reason: reason.to_owned(),
    };

    for (gate, reason) in
        [("permissions", " "), ("api", "it is open"), ("locks", "it passed"), ("host-identity", "sure")]
    {
        driver.send(accept(gate, reason)).await;
        let refused = driver.wait_until(|change| matches!(change, RunChange::Noted { .. })).await;
        assert!(matches!(refused.change, RunChange::Noted { warn: true, .. }));
    }
    driver.send(accept("permissions", "read the role")).await;

    let decided = driver.wait_until(|change| matches!(change, RunChange::Decided { .. })).await;
    let RunChange::Decided { command: RunCommand::Accept { reason, .. }, by, .. } = decided.change else {
        panic!("another decision");
    };

    assert_eq!((reason.as_str(), by), ("read the role", env.backends.settings.holder.clone()));
    driver.send(RunCommand::Retry).await;
    driver.wait_for_state(RunState::Waiting).await;

    let permissions_verdict = |driver: &RunDriver, step: usize| {
        let gates = &driver.view().steps[step].gates;
        gates.iter().find(|gate| gate.name == "permissions").map(|gate| gate.verdict.clone())
    };
    let accepted = Some(Verdict::Accepted("read the role".into()));
    assert_eq!(permissions_verdict(&driver, 0), accepted);

    driver.send(RunCommand::Automatic).await;
    assert_eq!(driver.wait_for_end().await, RunState::Done);
    let recheck = driver.view().steps.iter().position(|view| view.step.kind == StepKind::Recheck);
    assert_eq!(permissions_verdict(&driver, recheck.expect("a step")), accepted, "for the whole run");
}

#[tokio::test(start_paused = true)]
async fn settle_time_can_change_during_step() {
    let mut env = TestEnv::new("default");
    env.backends.settings.timing.settle = Duration::from_secs(15);
    let mut driver = start(&env.backends, Kind::Reboot, "worker-1", true).await;
    driver.wait_for_step(StepKind::Settle).await;
    let start = tokio::time::Instant::now();
    driver.send(RunCommand::Settle(Duration::from_hours(2))).await;
    driver.wait_until(|change| matches!(change, RunChange::Decided { .. })).await;
    tokio::time::sleep(Duration::from_mins(90)).await;
    driver.send(RunCommand::Settle(Duration::from_mins(100))).await;
    assert_eq!(driver.wait_for_end().await, RunState::Done);
    let elapsed = start.elapsed();
    assert!(elapsed >= Duration::from_mins(100) && elapsed < Duration::from_mins(103), "{elapsed:?}");
}

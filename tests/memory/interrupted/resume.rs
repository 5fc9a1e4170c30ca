//! Tests for resuming and aborting interrupted runs, in memory with a paused clock.

use pitstop::domain::base::failure::Failure;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::leftover::{LeftoverChange, LeftoverState};
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunEvent, RunState, RunView, StepState};
use pitstop::domain::run::state_diff::StateDiff;
use pitstop::engine::journal::{self, Record};
use pitstop::engine::report::{RunReport, render_markdown};
use pitstop::engine::{Backends, Run, change_status, remote_runs};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

const NODE: &str = "worker-1";

fn reboot_request() -> Request {
    Request::new(Kind::Reboot, vec![NODE.into()])
}

async fn start_reboot(backends: &Backends) -> Run {
    User::new(backends).begin(&reboot_request()).await.run
}

/// Collects the view and the warnings from a run's events.
#[derive(Default)]
struct RunLog {
    view: Option<RunView>,
    warnings: Vec<String>,
}

impl RunLog {
    fn apply(&mut self, event: &RunEvent) {
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::from_first_event(event),
        }
        if let RunChange::Noted { text, warn: true, .. } = &event.change {
            self.warnings.push(text.clone());
        }
    }

    fn view(&self) -> &RunView {
        self.view.as_ref().expect("a plan")
    }
}

/// Starts a reboot, cancels it when a step of this kind starts and returns its journal.
async fn interrupt_at(env: &TestEnv, kind: StepKind) -> Record {
    let mut run = start_reboot(&env.backends).await;
    let mut log = RunLog::default();
    while let Some(event) = run.events.recv().await {
        log.apply(&event);
        if let RunChange::StepStarted { step, .. } = event.change
            && log.view().steps[step].step.kind == kind
        {
            run.cancel.cancel();
        }
    }
    assert_eq!(log.view().state, RunState::Interrupted);
    wait_for_record(env).await
}

/// Waits for the run's task to release the journal, then returns it.
async fn wait_for_record(env: &TestEnv) -> Record {
    loop {
        let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
        if !record.is_alive {
            return record;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn resume_to_end(env: &TestEnv, record: &Record) -> Result<RunLog, Failure> {
    Ok(run_to_end(User::new(&env.backends).resume(record).await?.run).await)
}

/// Consumes a run's events with the command channel closed, so that a failure ends the run.
async fn run_to_end(run: Run) -> RunLog {
    let Run { commands, mut events, .. } = run;
    drop(commands);
    let mut log = RunLog::default();
    let limit = Duration::from_hours(1);
    while let Some(event) = tokio::time::timeout(limit, events.recv()).await.expect("the run hangs") {
        log.apply(&event);
    }
    log
}

async fn is_lock_free(env: &TestEnv) -> bool {
    let namespace = &env.backends.settings.lease_namespace;
    env.backends.cluster.fetch_lease(namespace).await.expect("readable").is_none()
}

#[tokio::test(start_paused = true)]
async fn interrupted_run_resumes_to_completion() {
    for kind in [StepKind::Cordon, StepKind::Drain, StepKind::Recheck, StepKind::Back, StepKind::Verify] {
        let env = TestEnv::new("default");
        let record = interrupt_at(&env, kind).await;
        let log = resume_to_end(&env, &record).await.expect("resumed");
        assert_eq!(log.view().state, RunState::Done, "{kind:?}: {:?}", log.view());
        assert!(log.view().left.is_empty() && is_lock_free(&env).await, "{kind:?}");
        assert_eq!(env.sim.machine(NODE).expect("a machine").reboots(), 1, "{kind:?}");

        let node = env.backends.cluster.fetch_node(&NODE.into()).await.expect("the node");
        assert!(!node.cordoned && node.cordon.is_none(), "{kind:?}");

        let record = wait_for_record(&env).await;
        assert!(
            !record.is_unsettled() && resume_error(&env, &record).await.contains("it is already complete")
        );
        assert!(render_markdown(&RunReport::new(&record)).contains("resumed by"));
    }
}

async fn resume_error(env: &TestEnv, record: &Record) -> String {
    match resume_to_end(env, record).await {
        Ok(log) => panic!("it was taken up: {:?}", log.view()),
        Err(failure) => failure.message,
    }
}

#[tokio::test(start_paused = true)]
async fn refuses_to_resume_live_run_or_run_of_other_context() {
    let env = TestEnv::new("default");
    let mut run = start_reboot(&env.backends).await;
    run.events.recv().await.expect("its plan");
    let live_record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    assert!(resume_error(&env, &live_record).await.contains("active in another process"));
    run.cancel.cancel();
    let record = wait_for_record(&env).await;
    let mut other = env.backends.clone();
    other.settings.context = "another".into();
    let failure = User::new(&other).resume(&record).await.expect_err("another context");
    assert!(failure.message.contains("belongs to context"), "{failure}");
}

/// kubeadm gives every cluster the same context name.
#[tokio::test(start_paused = true)]
async fn does_not_verify_or_resume_run_of_other_cluster() {
    let env = TestEnv::new("default");
    let Backends { cluster, settings, .. } = &env.backends;
    // One cluster can present two certificate authorities, so its nodes decide whether it is the same.
    let mut record = interrupt_at(&env, StepKind::Drain).await;
    record.header.cluster = "another authority".into();
    let leftovers = change_status::verify(cluster, &settings.lease_namespace, &record).await;
    assert!(leftovers.iter().any(|entry| entry.now == Some(LeftoverState::Still)), "{leftovers:?}");
    let run = record.header.run.clone();
    let take_over =
        async |record| remote_runs::prepare_takeover(&env.backends, run.as_str(), Ok(record), drop).await;
    take_over(record.clone()).await.expect("the same cluster");

    let found = record.checkpoint.found.as_mut().expect("the state before the run");
    found.cluster_uid.clear();
    found.nodes.values_mut().for_each(|node| node.uid = "of another cluster".into());
    let leftovers = change_status::verify(cluster, &settings.lease_namespace, &record).await;
    let is_unknown = |entry: &LeftoverChange| matches!(entry.now, None | Some(LeftoverState::Unknown(_)));
    assert!(leftovers.iter().all(is_unknown), "{leftovers:?}");
    let failure = take_over(record).await.expect_err("it is not its cluster");
    assert!(failure.message.contains("belongs to a different cluster"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn resume_fails_if_node_was_deleted_or_replaced() {
    for is_replaced in [false, true] {
        let env = TestEnv::new("default");
        let record = interrupt_at(&env, StepKind::Drain).await;
        let store = env.sim.store();
        let nodes = store.list(&NODES, None);
        let found = nodes.iter().find(|node| node["metadata"]["name"] == NODE).expect("the node");
        let mut fresh = (**found).clone();
        store.remove(&NODES, "", NODE);

        if is_replaced {
            let metadata = fresh["metadata"].as_object_mut().expect("metadata");
            for field in ["uid", "resourceVersion", "creationTimestamp"] {
                metadata.remove(field);
            }
            store.create(&NODES, fresh).expect("a new node of that name");
        }

        let resumed = User::new(&env.backends).resume(&record).await;
        if is_replaced {
            let (view, warnings) = resumed.expect("resumed").finish().await;
            assert!(
                warnings.iter().any(|text| text.contains("a new node with the same name")),
                "{warnings:?}"
            );
            assert_eq!(view.state, RunState::Failed);
        } else {
            assert_eq!(resumed.expect_err("refused").kind, pitstop::domain::FailureKind::NotFound);
        }
        assert_eq!(env.sim.machine(NODE).expect("a machine").reboots(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn resume_fails_once_if_node_was_uncordoned_externally() {
    let env = TestEnv::new("default");
    let record = interrupt_at(&env, StepKind::Drain).await;
    let uncordon = |node: &mut serde_json::Value| node["spec"]["unschedulable"] = json!(false);
    env.sim.store().modify(&NODES, "", NODE, uncordon).expect("the node");
    let log = resume_to_end(&env, &record).await.expect("resumed");
    let cordon = log.view().steps.iter().find(|view| view.step.kind == StepKind::Cordon).expect("a step");
    let StepState::Ended(Outcome::Failed(failure), _) = &cordon.state else { panic!("{cordon:?}") };
    assert!(failure.message.contains("uncordoned by another user or tool"), "{failure}");
    // Resuming a second time counts as the user's confirmation.
    let record = wait_for_record(&env).await;
    assert_eq!(resume_to_end(&env, &record).await.expect("resumed").view().state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn abort_reverts_leftovers_and_compares_with_original_state() {
    let env = TestEnv::new("default");
    let record = interrupt_at(&env, StepKind::Residual).await;
    assert!(record.describe_leftovers().iter().any(|message| message.contains("is cordoned by this run")));

    let run = User::new(&env.backends).abort(&record).await.expect("resumed").run;
    let log = run_to_end(run).await;
    assert_eq!(log.view().state, RunState::Aborted);
    assert!(is_lock_free(&env).await);

    let node = env.backends.cluster.fetch_node(&NODE.into()).await.expect("the node");
    assert!(!node.cordoned);

    let differing: Vec<&str> = log
        .view()
        .compared
        .iter()
        .filter(|entry| !entry.is_unchanged())
        .map(|entry: &StateDiff| entry.what.as_str())
        .collect();
    assert_eq!(differing, ["worker-1 pods"], "{:?}", log.view().compared);

    let record = wait_for_record(&env).await;
    assert!(resume_error(&env, &record).await.contains("it was aborted"));
}

async fn abort_to_end(env: &TestEnv, record: &Record) -> RunLog {
    let run = User::new(&env.backends).abort(record).await.map(|driver| driver.run);
    run_to_end(run.expect("resumed")).await
}

fn drain_request(nodes: &[&str], parallel: usize) -> Request {
    Request {
        kind: Kind::Drain,
        nodes: nodes.iter().map(|name| (*name).into()).collect(),
        drain: DrainOptions { parallel, ..DrainOptions::default() },
        ..reboot_request()
    }
}

/// Starts a drain and cancels it after `evictions` pods were evicted, to simulate a killed process.
async fn interrupt_after_evictions(env: &TestEnv, request: &Request, evictions: usize) -> Record {
    let mut run = User::new(&env.backends).begin(request).await.run;
    while run.events.recv().await.is_some() {
        if accepted_evictions(env).len() >= evictions {
            run.cancel.cancel();
        }
    }
    wait_for_record(env).await
}

/// Returns the request paths of the successful evictions, in order.
fn accepted_evictions(env: &TestEnv) -> Vec<String> {
    let history = env.sim.store().audit_log();
    let accepted = history.iter().filter(|line| line.path.ends_with("/eviction") && line.code < 300);
    accepted.map(|line| line.path.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn multi_node_drain_resumes_where_it_stopped() {
    for parallel in [1, 2] {
        for evictions in [1, 4, 7] {
            let env = TestEnv::new("default");
            let request = drain_request(&["worker-1", "worker-2"], parallel);
            let record = interrupt_after_evictions(&env, &request, evictions).await;
            let name = format!("parallel {parallel}, killed after {evictions}");
            assert_eq!(record.state(), RunState::Interrupted, "{name}");
            assert!(
                record
                    .describe_leftovers()
                    .iter()
                    .any(|remaining| remaining.contains("is cordoned by this run")),
                "{name}"
            );

            let run = User::new(&env.backends).resume(&record).await.expect("resumed").run;
            let log = run_to_end(run).await;
            assert_eq!(log.view().state, RunState::Done, "{name}: {:#?}", log.view());

            let evicted_paths = accepted_evictions(&env);
            let unique: std::collections::BTreeSet<&String> = evicted_paths.iter().collect();
            assert_eq!(
                unique.len(),
                evicted_paths.len(),
                "{name}: a pod was evicted twice: {evicted_paths:?}"
            );

            let moved = log.view().steps.iter().filter_map(|view| view.progress.as_ref()?.moved);
            assert_eq!(moved.sum::<u64>(), evicted_paths.len() as u64, "{name}: each counts once");

            for node in ["worker-1", "worker-2"] {
                let row = env.backends.cluster.fetch_node(&node.into()).await.expect("the node");
                assert!(row.cordoned, "{name}: {node}");
                let pods = env.backends.cluster.list_pods_on_node(&node.into()).await.expect("pods");
                let remaining: Vec<_> = pods
                    .iter()
                    .filter(|pod| pod.owner.as_ref().is_none_or(|owner| owner.kind != "DaemonSet"))
                    .collect();
                assert!(remaining.is_empty(), "{name}: left on {node}: {remaining:?}");
            }

            let cordons = env.sim.store().audit_log();
            let cordons = cordons.iter().filter(|line| line.body["spec"]["unschedulable"] == json!(true));
            assert_eq!(cordons.count(), 2, "{name}: each node is cordoned once");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn aborting_multi_node_drain_uncordons_all_nodes() {
    let env = TestEnv::new("default");
    let record = interrupt_after_evictions(&env, &drain_request(&["worker-1", "worker-2"], 1), 3).await;
    let log = abort_to_end(&env, &record).await;
    assert_eq!(log.view().state, RunState::Aborted, "{:#?}", log.view());
    for node in ["worker-1", "worker-2"] {
        let row = env.backends.cluster.fetch_node(&node.into()).await.expect("the node");
        assert!(!row.cordoned && row.cordon.is_none(), "{node}");
    }
    assert!(
        log.view().compared.iter().any(|entry| entry.what == "worker-2 scheduling" && entry.is_unchanged())
    );
}

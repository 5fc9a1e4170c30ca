//! Tests for resuming a run from another machine: the journal copy in the cluster, when a takeover is
//! allowed, and how the original process behaves when it wakes up.

mod fleet;
mod forged;
mod health;
mod host_pods;
mod if_needed;
mod large;
mod liveness;
pub mod network;
mod patch;
mod pending_reboot;
mod planted;
mod requested;
mod spec;
pub mod tampering;

use network::Network;
use pitstop::backend::kube::Cluster;
use pitstop::domain::base::failure::{Failure, FailureKind};
use pitstop::domain::run::change::Change;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::RunState;
use pitstop::engine::Backends;
use pitstop::engine::journal::{self, Record};
use pitstop::engine::remote_runs::{list_runs, prepare_takeover};
use pitstop::engine::report::{RunReport, render_markdown};
use pitstop::engine::reservations::Reservations;
use pitstop::sim::store::resources::CONFIG_MAPS;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User, sweep};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Returns the backends of a second user, with a separate state directory and a different context name for
/// the same cluster.
fn bobs_backends(env: &TestEnv) -> Backends {
    let mut backends = env.backends.clone();
    let sim = env.sim.clone();
    backends.cluster =
        Cluster::from_client_factory(move || kube::Client::new(sim.endpoint(), "default"), "prod");
    backends.reserved = Reservations::default();
    backends.settings.context = "prod".into();
    backends.settings.holder = "bob@laptop".into();
    backends.settings.state_dir = env.dir.path().join("bob");
    backends
}

async fn start_run(backends: &Backends, request: &Request) -> RunDriver {
    User::new(backends).begin(request).await
}

async fn find_record(backends: &Backends, id: &str) -> Result<Record, Failure> {
    let local_record = journal::find(&backends.settings.state_dir, Some(id));
    prepare_takeover(backends, id, local_record, drop).await
}

async fn take_over(backends: &Backends, record: &Record, aborts: bool) -> Result<RunDriver, Failure> {
    User::new(backends).take_over(record, aborts).await
}

/// Returns the successful evictions. Each includes the pod's UID, because StatefulSet pods reuse their names.
fn accepted_evictions(env: &TestEnv) -> Vec<String> {
    let history = env.sim.store().audit_log();
    let accepted = history.iter().filter(|line| line.path.ends_with("/eviction") && line.code < 300);
    accepted
        .map(|line| format!("{} {}", line.path, line.body["deleteOptions"]["preconditions"]["uid"]))
        .collect()
}

async fn assert_final_state(env: &TestEnv, node: &str, reboots: u32, name: &str) {
    assert_eq!(env.sim.machine(node).expect("a machine").reboots(), reboots, "{name}: reboots");
    let evictions = accepted_evictions(env);
    assert_eq!(
        evictions.iter().collect::<BTreeSet<_>>().len(),
        evictions.len(),
        "{name}: evicted twice: {evictions:?}"
    );
    let row = env.backends.cluster.fetch_node(&node.into()).await.expect("the node");
    assert!(!row.cordoned && row.cordon.is_none(), "{name}: {row:?}");
    let lock = env.backends.cluster.fetch_lease("kube-system").await.expect("readable");
    assert_eq!(lock, None, "{name}");
}

/// The steps at which the original process is suspended, and whether it wakes up while the resumed run is
/// still in progress.
const SUSPEND_POINTS: [(StepKind, bool); 13] = [
    (StepKind::Backup, false),
    (StepKind::Cordon, false),
    (StepKind::MoveLeader, false),
    (StepKind::Drain, true),
    (StepKind::Residual, false),
    (StepKind::Recheck, false),
    (StepKind::Reboot, true),
    (StepKind::Down, false),
    (StepKind::Back, true),
    (StepKind::Verify, false),
    (StepKind::Uncordon, true),
    (StepKind::Settle, false),
    (StepKind::Unlock, false),
];

#[tokio::test(start_paused = true)]
async fn resumes_reboot_elsewhere_from_every_step_and_fences_original_process() {
    for (index, (kind, wakes_early)) in sweep(3, SUSPEND_POINTS.into_iter().enumerate()) {
        let node = if index % 2 == 0 { "cp-2" } else { "worker-1" };
        let name = format!("{node} lost at {kind:?}");
        let mut env = TestEnv::new("default");
        env.backends.settings.timing.settle = Duration::from_secs(15);
        env.backends.settings.timing.settle_control_plane = Duration::from_secs(15);
        let mut network = Network::default();
        network.latency = Some(Duration::from_millis(1));
        let mut ann = env.backends.clone();
        ann.cluster = network.cluster(&env.sim);
        let mut first = start_run(&ann, &Request::new(Kind::Reboot, vec![node.into()])).await;
        first.wait_for_step(kind).await;
        network.suspend();
        let id = first.run.id.to_string();

        let bob = bobs_backends(&env);
        let record = find_record(&bob, &id).await.unwrap_or_else(|failure| panic!("{name}: {failure}"));
        let mut second = take_over(&bob, &record, false).await.expect("taken over");
        if wakes_early {
            second.wait_for_step(StepKind::Settle).await;
            network.resume();
            tokio::time::sleep(Duration::from_mins(1)).await;
        }
        let (view, warnings) = second.finish().await;
        assert_eq!(view.state, RunState::Done, "{name}: {warnings:?} {view:#?}");
        assert_final_state(&env, node, 1, &name).await;

        network.resume();
        let (view, warnings) = first.finish().await;
        assert_eq!(network.writes(), Vec::<String>::new(), "{name}: changed by the first process");
        assert_final_state(&env, node, 1, &name).await;
        // A process that only had to release the lock has completed the run.
        if kind != StepKind::Unlock {
            assert_ne!(view.state, RunState::Done, "{name}");
            assert!(warnings.iter().any(|text| text.contains("bob@laptop")), "{name}: {warnings:?}");
        }
        // A process that was taken over does not know what remains, and claims no change as its own.
        let expected = if view.state == RunState::Done { Vec::new() } else { vec![None] };
        assert_eq!(view.open, expected, "{name}: {:?}", view.left);
        // Both machines see the run as done.
        let done = find_record(&ann, &id).await.expect("its newest journal");
        assert_eq!(done.state(), RunState::Done, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn aborts_reboot_from_another_machine() {
    // If the process stops right after the cordon, the journal copy does not yet record that step.
    for is_cordoning in [true, false] {
        let env = TestEnv::new("default");
        let mut network = Network::default();
        network.suspend_after_write = is_cordoning.then_some("/nodes/");
        let mut ann = env.backends.clone();
        ann.cluster = network.cluster(&env.sim);

        let mut first = start_run(&ann, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
        first.wait_for_step(if is_cordoning { StepKind::Cordon } else { StepKind::Residual }).await;
        while !first.view().changes().is_confirmed(&Change::Cordon("worker-1".into())) {
            first.next_event().await.expect("it cordons");
        }
        network.suspend();

        let bob = bobs_backends(&env);
        let record = find_record(&bob, first.run.id.as_str()).await.expect("its copy");
        assert_eq!(
            record.view.as_ref().map(|view| view.has_completed(StepKind::Cordon)),
            Some(!is_cordoning)
        );

        let (view, warnings) = take_over(&bob, &record, true).await.expect("taken over").finish().await;
        assert_eq!(view.state, RunState::Aborted, "{warnings:?} {view:#?}");
        assert_final_state(&env, "worker-1", 0, "aborted").await;
        let record = journal::find(&bob.settings.state_dir, None).expect("a journal");
        assert!(render_markdown(&RunReport::new(&record)).contains("bob@laptop"));
    }
}

#[tokio::test(start_paused = true)]
async fn denies_takeover_of_live_run() {
    let env = TestEnv::new("default");
    let mut first = start_run(&env.backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    first.wait_for_step(StepKind::Drain).await;

    let id = first.run.id.to_string();
    let bob = bobs_backends(&env);
    let listed = list_runs(&bob).await.expect("readable");
    let [Ok(record)] = listed.as_slice() else { panic!("{listed:?}") };
    assert!(record.is_alive && record.header.context == "prod" && record.header.holder == "ann@desk");

    let completion = first.finish();
    let (failure, (view, _)) = tokio::join!(find_record(&bob, &id), completion);
    let failure = failure.expect_err("it lives");
    assert_eq!(failure.kind, FailureKind::Denied);
    assert!(failure.message.contains("is in progress: ann@desk"), "{failure}");
    assert_eq!(view.state, RunState::Done);
    assert!(journal::list(&bob.settings.state_dir).is_empty(), "nothing was installed");
}

#[tokio::test(start_paused = true)]
async fn warns_once_and_continues_without_configmap_permission() {
    let env = TestEnv::new("default");
    let mut network = Network::default();
    network.forbidden_path = Some("/configmaps");
    let mut ann = env.backends.clone();
    ann.cluster = network.cluster(&env.sim);
    let run = start_run(&ann, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    let (view, warnings) = run.finish().await;
    assert_eq!(view.state, RunState::Done, "{view:#?}");
    let matching = warnings.iter().filter(|text| text.contains("can be resumed only on this machine"));
    assert_eq!(matching.count(), 1, "{warnings:?}");
}

fn modify_journal_copies(env: &TestEnv, change: impl FnOnce(&mut Value)) {
    env.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop", change).expect("the copies");
}

#[tokio::test(start_paused = true)]
async fn reports_corrupt_and_newer_journal_copies() {
    let env = TestEnv::new("default");
    let run = start_run(&env.backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    let id = run.run.id.to_string();
    assert_eq!(run.finish().await.0.state, RunState::Done);

    let bob = bobs_backends(&env);
    let name = format!("{id}.v1.gz");
    let zeros = "H4sIAAAAAAAAA2NgGAWjYBSMVAAALiYPJAAEAAA=";
    for (bytes, expected) in [
        (json!("bm90IGd6aXA="), "cannot read "),
        (json!("H4sI"), "cannot read "),
        (json!(""), "cannot read "),
        (json!("%%%"), "cannot read "),
        (json!(zeros), "cannot read "),
    ] {
        modify_journal_copies(&env, |map| map["binaryData"][&name] = bytes.clone());
        let failure = find_record(&bob, &id).await.expect_err("it is damaged");
        assert!(failure.message.contains(expected), "{bytes}: {failure}");
    }

    modify_journal_copies(&env, |map| map["binaryData"] = json!({format!("{id}.v2.gz"): "AAAA"}));
    let failure = find_record(&bob, &id).await.expect_err("it is newer");
    assert!(failure.message.contains("has format 2, but this pitstop supports up to"), "{failure}");

    // The next run deletes unreadable copies but keeps those in a newer format.
    modify_journal_copies(&env, |map| map["binaryData"]["old.v1.gz"] = json!("AAAA"));
    let run = start_run(&env.backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    assert_eq!(run.finish().await.0.state, RunState::Done);

    let map = env.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop").expect("the copies");
    let names: Vec<&String> = map["binaryData"].as_object().expect("entries").keys().collect();
    assert!(names.len() == 2 && names.iter().any(|name| name.ends_with(".v2.gz")), "{names:?}");
}

//! Property: on a cluster with random faults, the plan predicts how the run starts.

use super::{Start, forget_host_key, plan, request, roll, run, upgrade};
use pitstop::backend::clock::now;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::roll::RollAction;
use pitstop::domain::run::window::{Window, Windows};
use pitstop::engine::Backends;
use pitstop::engine::prepare::Readiness;
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::sized;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const CASES: u64 = 120;
const NODES: [&str; 6] = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2", "worker-3"];
const NODE_FAULTS: [&str; 9] = [
    "lost = '7m'",
    "cordoned = true",
    "host = { sudo = 'password' }",
    "host = { sudo = 'reboot-only' }",
    "host = { reboot_inhibited = true }",
    "host = { nextroot = true }",
    "host = { upgrading = true }",
    "labels = { 'kubeone.io/upgrade-in-process' = '' }",
    "version = 'v1.34.3'",
];
const CONTROL_PLANE_FAULTS: [&str; 4] = [
    "without = ['kube-scheduler']",
    "etcd = { lag = 6000 }",
    "etcd = { stopped = true }",
    "etcd = { nospace = true }",
];
const WORKLOADS: [&str; 4] = [
    "kind = 'Deployment'\nreplicas = 3\nspread = true\nbudget = { min_available = 3 }",
    "kind = 'Deployment'\nreplicas = 3\nempty_dir = true",
    "kind = 'Job'\nbackoff_limit = 0",
    "kind = 'Deployment'\nreplicas = 4\nbudget = { max_unavailable = 1 }",
];
const RESOURCES: [&str; 3] = ["pods/eviction", "volumeattachments", "poddisruptionbudgets"];

fn random_scenario(rng: &mut StdRng) -> String {
    let mut scenario = "[size]\nworkers = 3\n".to_owned();
    for node in NODES {
        if rng.random_bool(0.12) {
            let is_control_plane = node.starts_with("cp") && rng.random_bool(0.4);
            let faults = if is_control_plane { &CONTROL_PLANE_FAULTS[..] } else { &NODE_FAULTS[..] };
            scenario += &format!("[[node]]\nname = '{node}'\n{}\n", faults.choose(rng).unwrap());
        }
    }

    if rng.random_bool(0.5) {
        scenario +=
            &format!("[[workload]]\nnamespace = 'shop'\nname = 'app'\n{}\n", WORKLOADS.choose(rng).unwrap());
    }

    if rng.random_bool(0.06) {
        let matching = format!("{{ resource = '{}' }}", RESOURCES.choose(rng).unwrap());
        scenario += &format!(
            "[[event]]\nat = '0s'\naction = {{ do = 'api-fault', effect = 'forbid', matching = {matching} }}\n"
        );
    }
    scenario
}

/// Applies at most one fault that a scenario cannot express.
fn random_setup(rng: &mut StdRng, stage: &TestEnv) -> Backends {
    let mut backends = stage.backends.clone();
    match rng.random_range(0..20) {
        0 => backends.hosts = None,
        1 => forget_host_key(stage, NODES.choose(rng).unwrap()),
        2 => std::fs::write(&backends.settings.snapshot_dir, "").unwrap(),
        3 => {
            let clock = |hours| {
                let at = jiff::Timestamp::from_millisecond(now().plus(Duration::from_hours(hours)).0);
                at.unwrap().strftime("%H:%M").to_string()
            };
            backends.settings.timing.windows =
                Windows(vec![Window::new(&[], &clock(2), &clock(3), "UTC").unwrap()]);
        }
        4 => {
            let time = stage.sim.store().now_micro();
            let spec =
                json!({ "holderIdentity": "bob@desk", "leaseDurationSeconds": 3600, "renewTime": time });
            let metadata = json!({ "name": "pitstop", "namespace": "kube-system" });
            let lease = json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec });
            stage.sim.store().create(&LEASES, lease).unwrap();
        }
        _ => {}
    }
    backends
}

fn random_request(rng: &mut StdRng) -> Request {
    let node = *NODES.choose(rng).unwrap();
    let mut request = match rng.random_range(0..11) {
        0..=3 => request(Kind::Reboot, &[node]),
        4 | 5 => request(Kind::Drain, &[node]),
        6 => roll(RollAction::Reboot, &NODES[rng.random_range(0..5)..]),
        7 => roll(RollAction::DrainOnly, &NODES[4..]),
        8 => upgrade(&NODES),
        9 => request(Kind::Defrag, &[]),
        _ => request(Kind::Replace, &[node]),
    };

    if rng.random_bool(0.2) {
        request.accept.insert(
            (*["drain-blocked", "job-fails", "host-access"].choose(rng).unwrap()).into(),
            "test".into(),
        );
    }
    request
}

/// Removes ages and counters, which change between the plan and the run.
fn without_numbers(message: &str) -> String {
    let is_measurement = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
    message.split(' ').filter(|word| !is_measurement(word)).collect::<Vec<_>>().join(" ")
}

async fn check_case(seed: u64) -> Readiness {
    let rng = &mut StdRng::seed_from_u64(seed);
    let scenario = random_scenario(rng);
    let stage = TestEnv::new(&scenario);
    // let the scenario's events take effect
    tokio::time::sleep(Duration::from_secs(1)).await;

    let backends = random_setup(rng, &stage);
    let request = random_request(rng);
    let prepared = plan(&backends, &request).await;
    let started = run(&backends, &request).await;
    let agrees = match (prepared.readiness(), &started) {
        (Readiness::Ready | Readiness::Unknown, Start::Passed) => true,
        (Readiness::Refused, Start::Refused(report)) => {
            without_numbers(&report.message) == without_numbers(&prepared.refusals[0].message)
        }
        (Readiness::Stops, Start::Warned(text)) => prepared
            .stops
            .iter()
            .any(|stop| text.contains(&stop.message) || text.starts_with("currently blocked")),
        _ => false,
    };

    let kind = request.kind;
    let nodes = &request.nodes;
    let refusals = &prepared.refusals;
    let stops = &prepared.stops;
    assert!(
        agrees,
        "seed {seed}: {kind} {nodes:?}\n{scenario}\nplan: {refusals:?} {stops:?}\nrun: {started:?}"
    );
    prepared.readiness()
}

#[test]
fn plan_predicts_whether_and_why_a_run_is_refused() {
    let divisor = sized(3, 1);
    let mut results = BTreeMap::<String, u64>::new();
    for seed in 0..CASES / divisor {
        *results
            .entry(format!("{:?}", pitstop_testkit::console::block_on_paused(check_case(seed))))
            .or_default() += 1;
    }
    for (result, least) in [("Ready", 25), ("Refused", 25), ("Stops", 3)] {
        assert!(results.get(result).is_some_and(|cases| *cases >= least / divisor), "{results:?}");
    }
}

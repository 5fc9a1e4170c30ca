//! Runs the documented commands for Ceph, Longhorn and CloudNativePG against a kubectl that prints sample
//! data.

use super::check;
use pitstop::domain::Verdict;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::recipes::recipe;
use pitstop_testkit::require;
use serde_json::{Value, json};

/// Asserts that the recipe passes on `healthy`, and fails with the given text after each edit or if kubectl
/// fails.
async fn assert_recipe(name: &str, healthy: Value, edits: &[(&str, Value, &str)]) {
    let mut env = TestEnv::new("minimal");
    let data = env.dir.path().join("data.json");
    let mut documented = recipe(name);
    let kubectl = format!("kubectl() {{ [ \"$1 $2\" = '--context sim' ] && cat {}; }}\n", data.display());
    documented.args[2].insert_str(0, &kubectl);
    env.backends.settings.service.health.checks = vec![documented];
    assert_eq!(check(&env.backends).await[0].verdict, Verdict::Failed, "{name} without data");

    std::fs::write(&data, healthy.to_string()).expect("a file");
    let gates = check(&env.backends).await;
    assert_eq!(gates[0].verdict, Verdict::Passed, "{gates:?}");

    for (pointer, value, evidence) in edits {
        let mut degraded = healthy.clone();
        *degraded.pointer_mut(pointer).expect("a field") = value.clone();
        std::fs::write(&data, degraded.to_string()).expect("a file");
        let gates = check(&env.backends).await;
        assert!(gates[0].verdict == Verdict::Failed && gates[0].evidence.contains(evidence), "{gates:?}");
    }
}

#[tokio::test]
async fn ceph_recipe_requires_clean_placement_groups() {
    require!("prometheus");
    let states = json!([
        {"state_name": "active+clean", "count": 30}, {"state_name": "active+clean+scrubbing+deep", "count": 2},
    ]);
    let healthy = json!({
        "health": {"status": "HEALTH_WARN", "checks": {"OSD_FLAGS": {}}},
        "quorum": [0, 1, 2], "monmap": {"num_mons": 3},
        "osdmap": {"num_osds": 4, "num_up_osds": 3, "num_in_osds": 3},
        "pgmap": {"num_pgs": 32, "pgs_by_state": states},
    });

    let state = "/pgmap/pgs_by_state/1/state_name";
    let edits = [
        (state, json!("active+undersized+degraded"), "2 PGs are active+undersized+degraded"),
        (state, json!("active+clean+scrubbing+deep+inconsistent"), "inconsistent"),
        (state, json!("stale+active+clean"), "stale"),
        ("/osdmap/num_up_osds", json!(2), "an OSD is down"),
        ("/quorum", json!([0, 1]), "out of quorum"),
        ("/health/status", json!("HEALTH_ERR"), "HEALTH_ERR"),
    ];
    assert_recipe("ceph", healthy, &edits).await;
}

#[tokio::test]
async fn longhorn_recipe_requires_healthy_volumes() {
    require!("prometheus");
    let healthy = json!({"items": [
        {"metadata": {"name": "books"}, "status": {"state": "attached", "robustness": "healthy"}},
        {"metadata": {"name": "spare"}, "status": {"state": "detached", "robustness": "unknown"}},
    ]});
    let edits = [
        ("/items/0/status/robustness", json!("degraded"), "books is degraded"),
        ("/items/0/status/robustness", json!("unknown"), "books is unknown"),
        ("/items/1/status/robustness", json!("faulted"), "spare is faulted"),
    ];
    assert_recipe("longhorn", healthy, &edits).await;
}

#[tokio::test]
async fn cnpg_recipe_requires_all_instances() {
    require!("prometheus");
    let status = json!({"phase": "Cluster in healthy state", "readyInstances": 3});
    let healthy = json!({"items": [
        {"metadata": {"name": "orders"}, "spec": {"instances": 3}, "status": status},
        {"metadata": {"name": "old", "annotations": {"cnpg.io/hibernation": "on"}}, "spec": {"instances": 3}},
    ]});
    let edits = [
        ("/items/0/status/readyInstances", json!(2), "orders has 2 of 3 instances Ready"),
        ("/items/0/status/phase", json!("Switchover in progress"), "Switchover"),
        ("/items/0/status", json!({}), "orders has 0 of 3"),
    ];
    assert_recipe("cnpg", healthy, &edits).await;
}

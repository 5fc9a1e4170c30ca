//! Runs a Job with only the permissions that the chart gives its service account.

use super::job::TestJob;
use super::{CLUSTER, reboots};
use pitstop::domain::Exit;
use pitstop::sim::store::resources::{CONFIG_MAPS, NAMESPACES};
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::collections::BTreeSet;

const MANIFESTS: &str = include_str!("../../../packaging/manifests.yaml");
/// The requests that need the optional role `pitstop-inspector`.
const INSPECTIONS: [&str; 3] = ["create pods", "get configmaps", "get secrets"];

/// Runs pods of a Job, each on the next of `nodes`, until one completes the run.
async fn run_job(args: &'static str, nodes: &[&str]) -> TestEnv {
    let mut env = TestEnv::with_user(CLUSTER, Some("operator")).via_pod();
    env.backends.settings.service.hosts.pod.namespace = "pitstop".to_owned();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "pitstop"}});
    env.sim.store().create(&NAMESPACES, namespace).expect("a namespace");
    // The simulator binds roles to users by name.
    let roles = MANIFESTS.lines().map(|line| {
        if line.starts_with("  name: pitstop-runner") { "  name: pitstop-operator" } else { line }
    });
    env.sim.faults().use_roles(&roles.collect::<Vec<_>>().join("\n")).expect("a manifest");
    env.sim.host("cp-1").expect("a host").update_faults(|host| host.reboot_required = true);
    env.sim.host("worker-1").expect("a host").update_faults(|host| host.reboot_required = true);

    let mut job = TestJob::scheduled(&env, "nightly", args);
    for (index, node) in nodes.iter().enumerate() {
        let mut pod = job.pod_on(node).await;
        pod.runner.backends.cluster = env.backends.cluster.clone();
        pod.runner.backends.apply_host_access();
        let ending = pod.run(|_| {}).await;
        let expected = if index + 1 == nodes.len() { Exit::Done } else { Exit::HandedOver };
        assert_eq!(ending.exit, expected, "{}", ending.summary);
    }
    let denied = env.sim.request_counts().into_iter().filter(|entry| entry.code == 403);
    let denied = denied.map(|entry| format!("{} {}", entry.verb, entry.resource));
    let denied: BTreeSet<String> =
        denied.filter(|request| !INSPECTIONS.contains(&request.as_str())).collect();
    assert_eq!(denied, BTreeSet::new());
    assert!(env.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop-status").is_some());
    env
}

#[tokio::test(start_paused = true)]
async fn chart_roles_cover_a_nightly_roll_with_a_handover() {
    let env = Box::pin(run_job(
        "roll --all --if-needed --no-canary --control-plane-interval 0",
        &["worker-1", "cp-2"],
    ))
    .await;
    assert_eq!(reboots(&env, ["cp-1", "cp-2", "worker-1", "worker-2"]), [1, 0, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn chart_roles_cover_an_upgrade() {
    let args = "upgrade cp-1 cp-2 cp-3 worker-1 --to v1.35.1 --no-canary --control-plane-interval 0";
    Box::pin(run_job(args, &["worker-3"])).await;
}

//! Tests that `pitstop check` reports exactly the objects that a scenario makes unhealthy.

use pitstop::domain::health::finding::collect_findings;
use pitstop::domain::health::gate::{Gate, Verdict};
use pitstop::engine::gate::{CheckPurpose, GateInput, evaluate_checks};
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

/// Lets the cluster run for `after`, then returns the sorted findings as `Kind title` and all evaluated
/// checks.
async fn run_checks(env: &TestEnv, after: Duration) -> (Vec<String>, Vec<Gate>) {
    tokio::time::sleep(after).await;
    let input = GateInput::fetch(&env.backends, None, CheckPurpose::Check).await;
    let gates = evaluate_checks(&input);
    let found = collect_findings(&gates, input.clock);
    let mut titles: Vec<String> = found
        .iter()
        .map(|finding| format!("{} {}", finding.offender.kind, finding.offender.title()))
        .collect();
    titles.sort();
    (titles, gates)
}

fn block_on_paused(future: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(future);
}

/// Asserts that the scenario produces exactly the `expected` findings and that no check has an unknown
/// verdict.
fn assert_findings(scenario: &str, after_secs: u64, expected: &[&str]) {
    block_on_paused(async {
        let env = TestEnv::new(scenario);
        let (titles, gates) = run_checks(&env, Duration::from_secs(after_secs)).await;
        assert_eq!(titles, expected, "{scenario}\n{gates:#?}");
        let unknown: Vec<&Gate> = gates.iter().filter(|gate| gate.verdict == Verdict::Unknown).collect();
        assert!(unknown.is_empty(), "{unknown:#?}");
    });
}

#[test]
fn healthy_clusters_have_no_findings() {
    for scenario in ["default", "minimal", "big:workers=10,pods=100"] {
        assert_findings(scenario, 60, &[]);
    }
}

#[test]
fn lost_control_plane_reports_node_and_etcd_member() {
    assert_findings("one-member-down", 60, &["EtcdMember cp-3", "Node cp-3"]);
}

#[test]
fn reports_permanently_blocking_pdbs() {
    let expected = [
        "Deployment search/ranker",
        "Deployment search/shards",
        "Deployment search/suggest",
        "PodDisruptionBudget billing/invoice-api",
        "PodDisruptionBudget billing/ledger",
        "PodDisruptionBudget billing/receipts",
        "PodDisruptionBudget billing/tax",
        "PodDisruptionBudget data/licences",
        "PodDisruptionBudget data/orders-primary",
        "PodDisruptionBudget default/proxy",
        "PodDisruptionBudget ingress-nginx/ingress-nginx-controller",
        "PodDisruptionBudget media/render",
        "PodDisruptionBudget search/all-backends",
        "PodDisruptionBudget search/ranker",
        "PodDisruptionBudget search/shards",
    ];
    assert_findings("tight-budgets", 60, &expected);
}

#[test]
fn reports_each_unhealthy_object() {
    let expected = [
        "EtcdMember cp-3",
        "Lease kube-system/kube-scheduler",
        "Node worker-1",
        "Node worker-2",
        "Node worker-3",
        "Node worker-4",
        "Pod kube-system/metrics-server-*",
        "PodDisruptionBudget billing/invoice-api",
        "StaticPod kube-scheduler",
    ];

    block_on_paused(async {
        let env = TestEnv::new("ailing");
        // By now worker-4 has recovered for the third time and has been Ready for a while.
        let (titles, gates) = run_checks(&env, Duration::from_secs(290)).await;
        let normalized: Vec<String> = titles
            .iter()
            .map(|name| match name.strip_prefix("Pod kube-system/metrics-server-") {
                Some(_) => "Pod kube-system/metrics-server-*".to_owned(),
                None => name.clone(),
            })
            .collect();
        assert_eq!(normalized, expected, "{gates:#?}");
    });
}

#[test]
fn reports_ready_node_with_stale_heartbeat() {
    let scenario = "[timings]\nnode_grace = \"10m\"\n[[event]]\nat = \"1s\"\n\
                action = { do = \"machine-off\", node = \"worker-1\" }";
    assert_findings(scenario, 60, &["Node worker-1"]);
}

#[test]
fn clock_skew_is_reported_only_for_affected_node() {
    assert_findings("[[node]]\nname = \"worker-1\"\nclock_ahead = \"5m\"", 60, &["Node worker-1"]);
}

#[test]
fn reports_corrupt_stopped_lagging_and_learner_members() {
    let scenario_with =
        |faults: &str| format!("[[node]]\nname = \"cp-3\"\ncontrol_plane = true\netcd = {{ {faults} }}");
    for faults in ["corrupt = true", "lag = 6000"] {
        assert_findings(&scenario_with(faults), 60, &["EtcdMember cp-3"]);
    }
    assert_findings(&scenario_with("stopped = true"), 60, &["EtcdMember cp-3", "Pod kube-system/etcd-cp-3"]);
    // Only two voters remain, so the cluster tolerates no failure.
    assert_findings(&scenario_with("learner = true"), 60, &["EtcdCluster etcd", "EtcdMember cp-3"]);
}

#[test]
fn only_active_markers_of_other_tools_count_as_locks() {
    for marker in [
        "labels = { \"kubeone.io/upgrade-in-progress\" = \"\" }",
        "labels = { \"kubeone.io/upgrade-in-process\" = \"\" }",
        "labels = { \"kubeone.io/upgrading-in-process\" = \"\" }",
        "annotations = { \"machineconfiguration.openshift.io/state\" = \"Working\" }",
        "taints = [\"kops.k8s.io/scheduled-for-update=:PreferNoSchedule\"]",
        "taints = [\"ToBeDeletedByClusterAutoscaler=1:PreferNoSchedule\"]",
        "taints = [\"karpenter.sh/disrupted=:PreferNoSchedule\"]",
    ] {
        assert_findings(&format!("[[node]]\nname = \"worker-1\"\n{marker}"), 10, &["Node worker-1"]);
    }

    let finished = "annotations = { \"machineconfiguration.openshift.io/state\" = \"Done\" }\n\
                labels = { \"plan.upgrade.cattle.io/k3s\" = \"0123\" }";
    // Both annotations only mean that the node is due for maintenance at some point.
    let pending = "annotations = { \"weave.works/kured-reboot-in-progress\" = \"2026-11-20T03:04:05Z\", \
                  \"kops.k8s.io/needs-update\" = \"\" }";
    for marker in [finished, pending] {
        assert_findings(&format!("[[node]]\nname = \"worker-1\"\n{marker}"), 10, &[]);
    }
}

#[test]
fn forbidden_read_yields_unknown_verdict() {
    block_on_paused(async {
        let scenario = "[[event]]\nat = \"0s\"\naction = { do = \"api-fault\", effect = \"forbid\", \
                    matching = { resource = \"poddisruptionbudgets\" } }";
        let env = TestEnv::new(scenario);
        let (titles, gates) = run_checks(&env, Duration::from_secs(10)).await;
        assert!(titles.is_empty(), "{titles:?}");
        let unknown: Vec<&str> = gates
            .iter()
            .filter(|gate| gate.verdict == Verdict::Unknown)
            .map(|gate| gate.name.as_str())
            .collect();
        assert_eq!(unknown, ["budgets"]);
    });
}

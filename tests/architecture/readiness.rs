//! Keeps a pod's raw readiness from answering whether the pod can take over, or can vouch for a revision.

use crate::source::Source;

const FIELD: &str = "has_ready_condition";

/// The files that may read the field. For those two questions, use `PodRow::is_spare` or `PodRow::is_serving`.
const READERS: &[&str] = &[
    // They parse the condition, or derive `Replica` and a pod's outlook from it.
    "crates/domain/src/cluster/pod.rs",
    "crates/domain/src/cluster/state/pods.rs",
    "crates/domain/src/cluster/workload/apps.rs",
    "crates/domain/src/cluster/workload/outlook.rs",
    "crates/domain/src/cluster/workload/replica.rs",
    "crates/domain/src/cluster/workload/rollout.rs",
    "crates/rows/src/pod/mod.rs",
    // They imitate PDBs and endpoints, or ask whether a pod's own eviction loses anything.
    "crates/backend/src/kube/read/hazards/webhooks.rs",
    "crates/backend/src/kube/read/pod_addresses.rs",
    "crates/domain/src/cluster/budget.rs",
    "crates/domain/src/forecast/drain/budgets.rs",
    "crates/domain/src/forecast/drain/facts.rs",
    "crates/domain/src/forecast/drain/hazards.rs",
    "crates/domain/src/forecast/drain/one_per_node.rs",
    "crates/domain/src/forecast/drain/permanent.rs",
    "crates/domain/src/forecast/drain/play.rs",
    "crates/domain/src/forecast/drain/recovery.rs",
    "crates/domain/src/forecast/drain/scheduling.rs",
    "crates/domain/src/forecast/drain/shortage.rs",
    "crates/domain/src/forecast/drain/simulation.rs",
    "crates/domain/src/forecast/drain/starting.rs",
    "crates/domain/src/forecast/drain/successors.rs",
    "crates/domain/src/forecast/drain/verdict.rs",
    "crates/domain/src/forecast/drain/warnings.rs",
    "crates/domain/src/forecast/eviction.rs",
    "crates/domain/src/forecast/last_pod.rs",
    "crates/domain/src/observe/watched_update/harm/load_balancers.rs",
    "crates/domain/src/observe/watched_update/prediction/homeless.rs",
    "crates/domain/src/observe/watched_update/prediction/node_forecasts.rs",
    "crates/domain/src/remedy/detect/evicted.rs",
    "crates/domain/src/remedy/detect/mod.rs",
    "crates/domain/src/remedy/facts.rs",
    "crates/domain/src/remedy/impact.rs",
    "crates/domain/src/remedy/later.rs",
    "crates/domain/src/remedy/mod.rs",
    "crates/domain/src/remedy/offer/mod.rs",
    "crates/domain/src/remedy/offer/relax.rs",
    "crates/domain/src/remedy/offer/repair/dead_end.rs",
    "crates/domain/src/remedy/offer/repair/mod.rs",
    "crates/domain/src/run/pod_holds/capacity.rs",
    "crates/domain/src/run/pod_holds/last_pod/mod.rs",
    "crates/engine/src/step/drain/eviction/ledger.rs",
    "crates/engine/src/step/drain/eviction/replacement.rs",
    "crates/engine/src/step/drain/eviction/safeguards.rs",
    "crates/engine/src/step/drain/eviction/selection.rs",
    "crates/engine/src/step/drain/predict.rs",
    "crates/engine/src/step/resolve/read.rs",
    "crates/engine/src/step/resolve/relax.rs",
    "crates/engine/src/step/resolve/wait.rs",
    // They observe whether a pod is up at this moment, or when that changed.
    "crates/backend/src/etcd/returns.rs",
    "crates/domain/src/cluster/etcd/presence.rs",
    "crates/domain/src/cluster/node/baseline.rs",
    "crates/domain/src/health/checklist.rs",
    "crates/domain/src/health/closing/survey.rs",
    "crates/domain/src/health/relapse.rs",
    "crates/domain/src/health/startup/mod.rs",
    "crates/domain/src/observe/impact/bystanders.rs",
    "crates/domain/src/observe/impact/period.rs",
    "crates/domain/src/observe/impact/replica.rs",
    "crates/domain/src/observe/impact/run.rs",
    "crates/domain/src/observe/impact/sample.rs",
    "crates/domain/src/observe/impact/shortfall.rs",
    "crates/domain/src/observe/impact/tracker.rs",
    "crates/domain/src/observe/watched_update/delays/tool_pod.rs",
    "crates/domain/src/observe/watched_update/extent/missed.rs",
    "crates/domain/src/observe/watched_update/harm/applications.rs",
    "crates/domain/src/observe/watched_update/harm/baseline.rs",
    "crates/domain/src/observe/watched_update/harm/blame.rs",
    "crates/domain/src/observe/watched_update/harm/components.rs",
    "crates/domain/src/observe/watched_update/harm/restarts.rs",
    "crates/domain/src/observe/watched_update/harm/workloads.rs",
    "crates/domain/src/observe/watched_update/nodes/deleted_nodes.rs",
    "crates/domain/src/observe/watched_update/observe.rs",
    "crates/engine/src/check/checklist.rs",
    "crates/engine/src/check/gate/apps.rs",
    "crates/engine/src/check/gate/cluster.rs",
    "crates/engine/src/check/gate/network.rs",
    "crates/engine/src/check/gate/node_state.rs",
    "crates/engine/src/check/gate/pods.rs",
    "crates/engine/src/check/owners.rs",
    "crates/engine/src/step/checks/workload_recovery/recovery.rs",
    "crates/engine/src/step/checks/workload_recovery/relapse.rs",
    // They display it.
    "crates/console/src/dialogs/pod_list/columns.rs",
    "crates/console/src/pages/budget.rs",
    "crates/console/src/pages/evidence.rs",
    "crates/console/src/pages/node.rs",
    "crates/console/src/status/cause.rs",
    "crates/console/src/update/demo.rs",
    "crates/console/src/update/problems.rs",
    "crates/domain/src/observe/watched_update/harm/pod_counts.rs",
    "src/commands/compare/inventory.rs",
];

fn reads_field(source: &Source) -> bool {
    let path = source.file.to_string_lossy();
    let is_test = ["tests.rs", "/tests/", "fixtures.rs"].iter().any(|part| path.contains(part));
    let code = source.text.split("\nmod tests {").next().unwrap_or_default();
    source.is_product() && !is_test && code.contains(FIELD)
}

#[test]
fn only_listed_files_read_the_raw_readiness() {
    crate::enforce(|source: &Source| {
        let is_listed = READERS.iter().any(|path| source.file.as_os_str() == *path);
        match (reads_field(source), is_listed) {
            (true, false) => vec![format!("1: reads {FIELD}; use Replica, or list the file in {}", file!())],
            (false, true) => vec![format!("1: no longer reads {FIELD}; remove it from {}", file!())],
            (true, true) | (false, false) => Vec::new(),
        }
    });
}

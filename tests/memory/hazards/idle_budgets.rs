//! A PDB is a finding only if it blocks a pod that a drain would evict.

use super::cluster_as;
use pitstop::domain::{GateId, Verdict};
use pitstop::engine::gate::{GateInput, evaluate_checks};

#[tokio::test(start_paused = true)]
async fn budget_over_pods_that_no_drain_evicts_is_no_finding() {
    let nowhere = "node_selector = { pool = 'none' }";
    for (kind, fields, expected) in [
        ("DaemonSet", "", Verdict::Passed),
        ("Deployment", nowhere, Verdict::Passed),
        ("Deployment", "", Verdict::Failed),
    ] {
        let workload = format!(
            "[[workload]]\nkind = '{kind}'\nnamespace = 'shop'\nname = 'app'\n\
             budget = {{ max_unavailable = 0 }}\n{fields}"
        );
        let env = cluster_as(None, &workload).await;
        let gates = evaluate_checks(&GateInput::fetch_for_check(&env.backends, None).await);
        let gate = gates.iter().find(|gate| gate.name == GateId::Budgets).unwrap();
        assert_eq!(gate.verdict, expected, "{kind} {fields}");
    }
}

//! Tests that a PDB hides neither what happens to a pod that cannot move, nor what its eviction has caused.

use super::surge::app;
use super::surge_ownership::finish;
use super::{cluster_as, plan};
use pitstop::domain::forecast::drain::WarningKind;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, Kind, Remedy, Replacement, Request};
use pitstop::engine::Caller;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::PODS;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

const DATABASE: &str =
    "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\nclaim = true\nlocal = true\n";

#[tokio::test(start_paused = true)]
async fn pinned_pod_has_one_outcome_also_behind_a_pdb() {
    for budget in ["", "budget = { min_available = 1 }"] {
        let env = cluster_as(None, &format!("{DATABASE}{budget}")).await;
        let forecast = plan(&env, &Caller::Plan).await.forecast.unwrap();
        let pod = forecast.pods().find(|pod| pod.pod.name == "db-0").unwrap();
        assert!(matches!(pod.replacement, Replacement::Nowhere { .. }), "{budget}: {pod:#?}");

        let is_single = pod.warnings_in_effect().any(|warning| warning.kind == WarningKind::Outage);
        assert!(!is_single, "it gets no replacement: {pod:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn diagnosis_names_the_evicted_pod_that_the_blocked_ones_may_need() {
    for is_evicted in [true, false] {
        let client = app("web", "replicas = 2\nbudget = { min_available = 1 }");
        let env = cluster_as(None, &format!("{DATABASE}{client}")).await;
        finish(&env, &Request::new(Kind::Cordon, vec!["worker-1".into()])).await;
        sleep(Duration::from_secs(2)).await;

        let store = env.sim.store();
        if is_evicted {
            store.delete(&PODS, "shop", "db-0", &DeleteOptions::default()).unwrap();
        }
        sleep(Duration::from_secs(20)).await;
        for pod in
            store.list(&PODS, Some("shop")).iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web")
        {
            let failed = store.modify(&PODS, "shop", pod["metadata"]["name"].as_str().unwrap(), |pod| {
                pod["metadata"]["annotations"]["sim.pitstop.dev/ready"] = "1000h".into();
                pod["status"]["containerStatuses"][0]["ready"] = false.into();
                pod["status"]["conditions"] =
                    json!([{"type": "Ready", "status": "False", "lastTransitionTime": store.now()}]);
            });
            failed.unwrap();
        }
        sleep(Duration::from_secs(30)).await;

        let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
        let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();
        let is_named =
            analysis.findings.iter().flat_map(|it| &it.evidence).any(|text| text.contains("shop/db-0"));
        assert_eq!(is_named, is_evicted, "{:#?}", analysis.findings);
        assert_ne!(analysis.recommendation().map(|it| it.remedy), Some(Remedy::Wait));
    }
}

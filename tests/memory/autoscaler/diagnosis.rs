//! A block that arises only after the first eviction has a diagnosis.

use super::*;
use pitstop::domain::remedy::{BlockClass, Targets};
use pitstop::domain::{BudgetKey, DrainVerdict, NodeName, Remedy};
use pitstop::engine::resolve::{diagnose_budget, list_blocks};
use pitstop::sim::store::resources::REPLICA_SETS;
use serde_json::json;

#[tokio::test(start_paused = true)]
async fn diagnosis_agrees_with_the_forecast() {
    let pinned = format!("{GUARDED}\nnode_selector = {{ 'kubernetes.io/hostname' = 'worker-1' }}");
    let cases = [
        (None, app("web", GUARDED), Some(BlockClass::NoCapacity)),
        (Some("max = 2"), app("web", GUARDED), Some(BlockClass::NoCapacity)),
        (Some(KINDS[0]), app("web", &pinned), Some(BlockClass::PinnedPod)),
        (Some(KINDS[0]), app("web", GUARDED), None),
        (None, app("web", GUARDED).replace("7Gi", "1Gi"), None),
    ];
    let node = NodeName::from("worker-1");
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    for (autoscaler, workload, class) in cases {
        let env = cluster(autoscaler, &workload).await;
        let cluster = &env.backends.cluster;
        assert_eq!(plan(&env, &drain()).await.forecast.unwrap().verdict().is_blocked(), class.is_some());

        let analysis = diagnose_budget(cluster, &budget, &Targets::OnNode(node.clone())).await.unwrap();
        assert_eq!(
            analysis.findings.first().map(|finding| finding.class),
            class,
            "{autoscaler:?} {workload}"
        );
        assert_eq!(analysis.is_blocked, class.is_some());
        assert_eq!(analysis.offer(Remedy::Capacity).is_some(), class.is_some());
        assert_eq!(list_blocks(cluster, Some(&node)).await.unwrap().len(), usize::from(class.is_some()));
    }
}

#[tokio::test(start_paused = true)]
async fn forecast_is_unclear_for_a_device_that_no_node_lists() {
    let env = cluster(None, &app("web", GUARDED)).await;
    let store = env.sim.store();
    let add_device = |spec: &mut Value| {
        for amounts in ["requests", "limits"] {
            spec["containers"][0]["resources"][amounts]["example.com/gpu"] = json!("1");
        }
    };
    for pod in store.list(&PODS, Some("shop")) {
        let name = pod["metadata"]["name"].as_str().unwrap();
        store.modify(&PODS, "shop", name, |pod| add_device(&mut pod["spec"])).unwrap();
    }
    for set in store.list(&REPLICA_SETS, Some("shop")) {
        let name = set["metadata"]["name"].as_str().unwrap();
        store
            .modify(&REPLICA_SETS, "shop", name, |set| add_device(&mut set["spec"]["template"]["spec"]))
            .unwrap();
    }

    let verdict = plan(&env, &drain()).await.forecast.unwrap().verdict();
    assert!(matches!(verdict, DrainVerdict::Unclear { .. }), "{verdict:?}");
}

#[tokio::test(start_paused = true)]
async fn block_that_needs_several_nodes_leads_to_no_diagnosis_of_one() {
    use pitstop::domain::run::summary::Topic;

    let env = cluster(None, &app("web", GUARDED).replace("7Gi", "1Gi")).await;
    let both = Request::new(Kind::Drain, vec!["worker-1".into(), "worker-2".into()]);
    let summary = plan(&env, &both).await.summary;
    let remedies = &summary.find(Topic::Remedies).expect("remedies").lines;
    assert!(matches!(&remedies[..], [only] if only.starts_with("add a node")), "{summary:?}");
}

#[tokio::test(start_paused = true)]
async fn surge_that_waits_for_a_node_in_vain_is_undone() {
    let strict = app("web", "budget = { min_available = 1 }");
    let env = cluster(Some(&format!("{}\n{FAILURE}", KINDS[0])), &strict).await;
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    env.sim.act(pitstop::sim::scenario::Action::Cordon { node: "worker-1".into() }).await;
    let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();
    let run = pitstop_testkit::User::new(&env.backends)
        .begin(&Request::from_resolution(analysis.choose(Remedy::Surge)))
        .await;
    let (view, _) = run.finish().await;
    assert_eq!(
        (view.state, view.temporary_changes.len(), count_ready(&env)["web"]),
        (pitstop::domain::RunState::Failed, 0, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn forecast_does_not_assume_a_new_node_while_volumes_cannot_be_listed() {
    use pitstop::sim::api::faults::{Effect, Rule};

    let env = cluster(Some(KINDS[0]), &app("web", &format!("{GUARDED}\nclaim = true"))).await;
    let volumes = RequestFilter { resource: Some("persistentvolumes".into()), ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(volumes.clone(), Effect::Fail(503)));
    env.sim.act(pitstop::sim::scenario::Action::Cordon { node: "worker-1".into() }).await;
    env.sim
        .act(pitstop::sim::scenario::Action::DeletePod { namespace: "shop".into(), name: "web*".into() })
        .await;
    sleep(Duration::from_secs(15)).await;
    assert!(list_blocks(&env.backends.cluster, None).await.is_err());

    // A role that may not list them still gets an answer.
    env.sim.faults().clear();
    env.sim.faults().forbid(volumes);
    assert!(list_blocks(&env.backends.cluster, None).await.is_ok());
}

//! A run waits for a node that is coming, and for no other.

use super::*;
use pitstop::domain::remedy::{Targets, Waiting};
use pitstop::domain::{BudgetKey, Remedy};
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::NODES;

#[tokio::test(start_paused = true)]
async fn last_replicas_serve_until_the_node_has_come() {
    for kind in [KINDS[0], KINDS[1], "status = 'text'", "status = 'none'"] {
        for is_older_role in [false, true] {
            let env = cluster(Some(kind), &app("web", "replicas = 3")).await;
            if is_older_role {
                use_older_role(&env);
            }
            let is_visible = !is_older_role && kind != "status = 'none'";
            let expected = if is_visible { (Exit::Done, 2) } else { (Exit::Findings, 3) };
            let seen = observe(&env, drain()).await;
            assert_eq!((seen.exit, seen.fewest_ready["web"]), expected, "{kind} {is_older_role}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn drain_keeps_the_replicas_and_stops_if_the_node_does_not_come() {
    for kind in KINDS {
        let env = cluster(Some(&format!("{kind}\n{FAILURE}")), &app("web", "replicas = 3")).await;
        let seen = observe(&env, drain()).await;
        assert_eq!((seen.exit, seen.fewest_ready["web"]), (Exit::Findings, 2), "{kind}");
        assert!(seen.took < Duration::from_mins(17), "{kind}: {seen:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn drain_does_not_wait_for_a_node_that_nobody_adds() {
    for (autoscaler, limit) in [(None, 60), (Some("max = 2"), 90), (Some("kind = 'karpenter'\nmax = 2"), 150)]
    {
        let env = cluster(autoscaler, &app("web", "replicas = 3")).await;
        assert_eq!(observe(&env, drain()).await.exit, Exit::Findings, "{autoscaler:?}");
        let seen = observe(&env, accepting("last-replica")).await;
        assert_eq!((seen.exit, seen.fewest_ready["web"]), (Exit::Done, 0), "{autoscaler:?}");
        assert!(seen.took < Duration::from_secs(limit), "{autoscaler:?}: {seen:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pods_with_local_volumes_do_not_wait_for_a_node() {
    let set = app("db", "replicas = 2\nclaim = true\nlocal = true").replace("Deployment", "StatefulSet");
    let env = cluster(Some(KINDS[0]), &set).await;
    let seen = observe(&env, drain()).await;
    assert!(seen.exit == Exit::Done && seen.took < Duration::from_mins(1), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn blocked_budget_is_told_to_wait_only_for_a_node_that_is_coming() {
    for (autoscaler, is_coming) in [(KINDS[0], true), (KINDS[1], true), ("max = 2", false)] {
        let env = cluster(Some(autoscaler), &app("web", GUARDED)).await;
        let store = env.sim.store();
        store.modify(&NODES, "", "worker-1", |node| node["spec"]["unschedulable"] = true.into()).unwrap();
        let first = store.list(&PODS, Some("shop")).remove(0);
        let name = first["metadata"]["name"].as_str().unwrap();
        store.delete(&PODS, "shop", name, &DeleteOptions::default()).unwrap();
        sleep(Duration::from_secs(90)).await;

        let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
        let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();
        assert_eq!(analysis.findings[0].waiting == Waiting::Helps, is_coming, "{autoscaler}: {analysis:#?}");
        let expected = if is_coming { Remedy::Wait } else { Remedy::Capacity };
        assert_eq!(analysis.recommendation().map(|it| it.remedy), Some(expected), "{autoscaler}");
    }
}

#[tokio::test(start_paused = true)]
async fn drain_ends_only_when_the_application_is_back_or_its_node_has_failed() {
    for (keys, exit, ready) in [("", Exit::Done, 1), (FAILURE, Exit::Findings, 0)] {
        let env = cluster(Some(keys), &app("solo", "")).await;
        let mut request = drain();
        request.drain.wait_for_replacements = true;
        assert_eq!((observe(&env, request).await.exit, count_ready(&env)["solo"]), (exit, ready), "{keys}");
    }
}

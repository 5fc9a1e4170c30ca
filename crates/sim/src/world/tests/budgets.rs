//! Tests for the PDB status that the simulated disruption controller computes.

use serde_json::json;

use super::*;
use crate::Action;
use crate::store::clock;
use crate::world::read::{condition, generation};

fn web_deployment(replicas: u32, budget: &str) -> String {
    format!(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\nreplicas = {replicas}\nbudget = {{ {budget} }}\n"
    )
}

#[tokio::test(start_paused = true)]
async fn computes_expected_desired_and_allowed_counts() {
    for (replicas, budget, expected, desired, allowed) in [
        (7, "max_unavailable = 2", 7, 5, 2),
        (7, "max_unavailable = 9", 7, 0, 7),
        (7, "max_unavailable = 0", 7, 7, 0),
        (7, "max_unavailable = \"30%\"", 7, 4, 3),
        (7, "max_unavailable = \"100%\"", 7, 0, 7),
        (7, "min_available = 2", 7, 2, 5),
        (7, "min_available = 9", 7, 9, 0),
        (7, "min_available = \"30%\"", 7, 3, 4),
        (7, "min_available = \"100%\"", 7, 7, 0),
        (1, "min_available = \"50%\"", 1, 1, 0),
        (7, "", 0, 0, 0),
    ] {
        let status = small_cluster(&web_deployment(replicas, budget)).budget("a", "web")["status"].clone();
        let actual = (&status["expectedPods"], &status["desiredHealthy"], &status["disruptionsAllowed"]);
        assert_eq!(actual, (&expected.into(), &desired.into(), &allowed.into()), "{budget} of {replicas}");
        assert_eq!(status["currentHealthy"], replicas);
        let (state, reason) =
            if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
        let condition = &status["conditions"][0];
        assert_eq!((&condition["status"], &condition["reason"]), (&state.into(), &reason.into()), "{budget}");
    }
}

#[tokio::test(start_paused = true)]
async fn terminating_pod_is_expected_but_not_healthy() {
    let harness = small_cluster(&web_deployment(2, "min_available = 1"));
    assert_eq!(harness.disruptions_allowed("a", "web"), 1);
    harness.delete_pod(&harness.pods("a", "web")[0].clone());
    let elapsed = harness.wait_until("none allowed", |h| h.disruptions_allowed("a", "web") == 0).await;
    assert_eq!(elapsed, Duration::from_millis(100));
    harness.wait_until("counted", |h| h.budget("a", "web")["status"]["expectedPods"] == 3).await;
    harness.wait_until("one allowed", |h| h.disruptions_allowed("a", "web") == 1).await;
    harness.wait_until("two again", |h| h.budget("a", "web")["status"]["expectedPods"] == 2).await;
}

#[tokio::test(start_paused = true)]
async fn unmanaged_pod_counts_as_healthy_and_records_warning() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"Pod\"\nnamespace = \"a\"\nname = \"lone\"\nbudget = { max_unavailable = 1 }\n",
    );
    let status = harness.budget("a", "lone")["status"].clone();
    assert_eq!((&status["expectedPods"], &status["currentHealthy"]), (&0.into(), &1.into()));
    assert_eq!(status["disruptionsAllowed"], 0);
    harness.wait_until("told", |h| !h.events("UnmanagedPods").is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn owner_without_scale_subresource_blocks_disruptions() {
    let harness = small_cluster(
        "[[budget]]\nnamespace = \"kube-system\"\nname = \"proxies\"\nselector = { app = \"kube-proxy\" }\nmax_unavailable = 1\n",
    );
    let budget = harness.budget("kube-system", "proxies");
    let state = condition(&budget, "DisruptionAllowed").unwrap();
    assert_eq!((&state["status"], &state["reason"]), (&"False".into(), &"SyncFailed".into()));
    assert_eq!(state["message"], "daemonsets.apps does not implement the scale subresource");
    assert_eq!(budget["status"]["disruptionsAllowed"], 0);
}

#[tokio::test(start_paused = true)]
async fn empty_selector_matches_all_pods_and_overlap_records_warning() {
    let text = format!(
        "{}[[budget]]\nnamespace = \"a\"\nname = \"all\"\nmin_available = 1\n",
        web_deployment(2, "max_unavailable = 1")
    );
    let harness = small_cluster(&text);
    assert_eq!(harness.budget("a", "all")["status"]["expectedPods"], 2);
    harness.wait_until("told", |h| !h.events("MultiplePodDisruptionBudgets").is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn disrupted_pod_entry_expires_after_two_minutes() {
    let harness = small_cluster(&web_deployment(3, "max_unavailable = 1"));
    let pod = super::name(&harness.pods("a", "web")[0]).to_owned();
    let now = clock::format_seconds(harness.store.clock().timestamp());
    harness.modify(&POD_DISRUPTION_BUDGETS, "a", "web", |budget| {
        budget["status"]["disruptionsAllowed"] = 0.into();
        budget["status"]["disruptedPods"] = json!({ pod.as_str(): now });
    });
    harness.sleep_secs(110).await;
    assert_eq!(
        (harness.disruptions_allowed("a", "web"), &harness.budget("a", "web")["status"]["currentHealthy"]),
        (0, &2.into())
    );

    let elapsed = harness.wait_until("forgotten", |h| h.disruptions_allowed("a", "web") == 1).await;
    assert!(elapsed.as_secs() <= 12, "{elapsed:?}");
    assert!(harness.budget("a", "web")["status"]["disruptedPods"].is_null());
    assert_eq!(harness.events("NotDeleted").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn resets_stale_disruption_target_after_two_minutes() {
    let harness = small_cluster(&web_deployment(2, "max_unavailable = 1"));
    let pod = super::name(&harness.pods("a", "web")[0]).to_owned();
    let now = clock::format_seconds(harness.store.clock().timestamp());
    harness.modify(&PODS, "a", &pod, |pod| {
        let state =
            json!({ "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI" });
        crate::world::read::set_condition(pod, state, &now);
    });
    let is_target =
        |h: &Harness| crate::world::read::has_condition(&h.get(&PODS, "a", &pod), "DisruptionTarget");
    harness.sleep_secs(110).await;
    assert!(is_target(&harness));
    harness.wait_until("reset", |h| !is_target(h)).await;
}

#[tokio::test(start_paused = true)]
async fn skips_write_when_status_is_unchanged() {
    let harness = small_cluster(&web_deployment(2, "max_unavailable = 1"));
    let before = harness.budget("a", "web")["metadata"]["resourceVersion"].clone();
    let pod = super::name(&harness.pods("a", "web")[0]).to_owned();
    harness.modify(&PODS, "a", &pod, |pod| pod["metadata"]["annotations"]["x"] = "y".into());
    harness.sleep_secs(10).await;
    assert_eq!(harness.budget("a", "web")["metadata"]["resourceVersion"], before);
}

#[tokio::test(start_paused = true)]
async fn stalled_controller_leaves_observed_generation_stale() {
    let harness = small_cluster(&web_deployment(2, "max_unavailable = 1"));
    harness.world.act(Action::StallDisruptionController { length: None }).await;
    harness.sleep_secs(1).await;
    harness.modify(&POD_DISRUPTION_BUDGETS, "a", "web", |budget| budget["spec"]["maxUnavailable"] = 2.into());

    harness
        .store
        .replace(&POD_DISRUPTION_BUDGETS, {
            let mut budget = (*harness.budget("a", "web")).clone();
            budget["spec"]["maxUnavailable"] = 0.into();
            budget
        })
        .unwrap();
    harness.sleep_secs(60).await;

    let budget = harness.budget("a", "web");
    assert!(budget["status"]["observedGeneration"].as_i64().unwrap() < generation(&budget));
}

#[tokio::test(start_paused = true)]
async fn processes_deferred_work_when_stall_ends() {
    let harness = small_cluster(&format!(
        "{}[[event]]\nat = \"1s\"\naction = {{ do = \"stall-disruption-controller\", for = \"30s\" }}\n",
        web_deployment(2, "max_unavailable = 1")
    ));
    harness.sleep_secs(2).await;
    harness.delete_pod(&harness.pods("a", "web")[0].clone());
    harness.sleep_secs(20).await;
    assert_eq!(harness.disruptions_allowed("a", "web"), 1, "stale");

    harness.world.act(Action::Scale { namespace: "a".into(), name: "web".into(), replicas: 4 }).await;
    harness.sleep_secs(8).await;
    assert_eq!(harness.budget("a", "web")["status"]["expectedPods"], 2, "stale");

    // The end of the stall alone must wake the controller, without any other write.
    let elapsed =
        harness.wait_until("computed", |h| h.budget("a", "web")["status"]["expectedPods"] == 4).await;
    assert!(elapsed.as_secs() <= 1, "{elapsed:?}");
}

//! `check` and `watch` state whether a node is coming for an unschedulable pod.

use super::*;
use crate::printed::printed;
use pitstop::commands::check::{HostDetail, check};
use pitstop::commands::watch::{Detail, watch};
use pitstop::domain::DrainVerdict;
use pitstop::domain::observe::watched_update::WatchArgs;
use pitstop::output::Format;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PRIORITY_CLASSES};

const COMING: &str = "a node is coming";
const REFUSED: &str = "no node is coming";
const CASES: [(Option<&str>, Option<&str>); 4] = [
    (Some(KINDS[0]), Some(COMING)),
    (Some(KINDS[1]), Some(COMING)),
    (Some("max = 2"), Some(REFUSED)),
    (None, None),
];

/// Returns the prospect that the lines state. A refusal in any of them counts.
fn prospect(lines: &[String]) -> Option<&'static str> {
    let has = |text: &str| lines.iter().any(|line| line.contains(text));
    if has(REFUSED) {
        Some(REFUSED)
    } else if has(COMING) || has("waits for a new node") {
        Some(COMING)
    } else {
        None
    }
}

#[tokio::test(start_paused = true)]
async fn check_states_the_prospect_of_a_missing_replica() {
    for (autoscaler, expected) in CASES {
        let env = cluster(autoscaler, &app("web", GUARDED)).await;
        let store = env.sim.store();
        store.modify(&NODES, "", "worker-1", |node| node["spec"]["unschedulable"] = true.into()).unwrap();
        let first = store.list(&PODS, Some("shop")).remove(0);
        let name = first["metadata"]["name"].as_str().unwrap();
        store.delete(&PODS, "shop", name, &DeleteOptions::default()).unwrap();
        sleep(Duration::from_mins(3)).await;

        let (exit, lines) = printed(check(&env.backends, HostDetail::None, Format::Text)).await;
        assert_eq!(
            (exit.unwrap(), prospect(&lines)),
            (Exit::Findings, expected),
            "{autoscaler:?}: {lines:#?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn watch_states_the_prospect_of_an_evicted_replica() {
    let actor = "[[actor]]\nkind = 'hand'\nat = '20s'\nnodes = ['worker-1']\n";
    for (autoscaler, expected) in CASES {
        let env = cluster(autoscaler, &(app("web", GUARDED) + actor)).await;
        let watching = watch(&env.backends, WatchArgs::default(), None, None, Detail::Timeline, None);
        let (ended, lines) = printed(timeout(Duration::from_secs(210), watching)).await;
        assert_eq!((ended.is_ok(), prospect(&lines)), (false, expected), "{autoscaler:?}: {lines:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn placeholder_pods_raise_no_alarm_and_delay_nothing() {
    for (name, is_placeholder) in [("overprovisioning", true), ("batch", false)] {
        let env = cluster(Some(KINDS[0]), &app(name, "replicas = 2\npriority_class = 'low'")).await;
        let store = env.sim.store();
        store.modify(&PRIORITY_CLASSES, "", "low", |class| class["value"] = (-1).into()).unwrap();
        for pod in store.list(&PODS, Some("shop")) {
            let name = pod["metadata"]["name"].as_str().unwrap();
            store.modify(&PODS, "shop", name, |pod| pod["spec"]["priority"] = (-1).into()).unwrap();
        }

        let verdict = plan(&env, &drain()).await.forecast.expect("a forecast").verdict();
        assert_eq!(verdict == DrainVerdict::Finishes, is_placeholder, "{verdict:?}");
        let seen = observe(&env, drain()).await;
        assert_eq!((seen.exit, seen.took < Duration::from_mins(3)), (Exit::Done, is_placeholder), "{seen:?}");
    }
}

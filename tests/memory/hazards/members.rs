//! The members of one system leave in turn, and that stops no drain.

use super::{cluster_as, drain, pods_on};
use crate::interrupted::repeated::with_yes;
use pitstop::domain::Exit;
use pitstop::sim::store::resources::{PODS, STATEFUL_SETS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Starts the StatefulSets `leader` and `follower`, each with one pod on `worker-1`. `owners` are their owners' UIDs.
async fn shard(leader: &str, follower: &str, owners: [&str; 2]) -> TestEnv {
    let set = |name: &str, fields: &str| {
        format!(
            "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = '{name}'\nready = '40s'\n{fields}\n"
        )
    };
    let resource = |name: &str| {
        format!(
            "[[object]]\nkind = 'example.org/v1 Cache'\nnamespace = 'shop'\nname = '{name}'\nstatus = {{ state = 'Ready' }}\n"
        )
    };
    let scenario =
        [set("leader", leader), set("follower", follower), resource("main"), resource("other")].concat();
    let mut env = cluster_as(None, &scenario).await;
    // The history would lack the command's confirmation.
    env.auditor = None;

    let store = env.sim.store();
    let caches = store.kinds().find_kind("example.org/v1", "Cache").unwrap();
    for (name, owner) in ["leader", "follower"].into_iter().zip(owners) {
        let uid = store.get(caches, "shop", owner).unwrap()["metadata"]["uid"].clone();
        let references = json!([{"apiVersion": "example.org/v1", "kind": "Cache", "name": owner, "uid": uid, "controller": true}]);
        store
            .modify(&STATEFUL_SETS, "shop", name, |set| set["metadata"]["ownerReferences"] = references)
            .unwrap();
    }
    env
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Drains `worker-1`, and returns the fewest Ready pods that `shop` had meanwhile.
async fn fewest_ready(env: &TestEnv) -> usize {
    let mut fewest = usize::MAX;
    let count = async {
        loop {
            let pods = env.sim.store().list(&PODS, Some("shop"));
            fewest = fewest.min(pods.iter().filter(|pod| is_ready(pod)).count());
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        exit = with_yes(&env.backends, drain()) => assert_eq!(exit, Exit::Done),
        () = count => {}
    }
    assert_eq!(pods_on(env, "shop", "worker-1"), 0);
    fewest
}

#[tokio::test(start_paused = true)]
async fn only_members_of_one_resource_with_volumes_wait_for_each_other() {
    for (fields, owners, expected) in [
        ("claim = true", ["main", "main"], 1),
        ("claim = true", ["main", "other"], 0),
        ("", ["main", "main"], 0),
        ("claim = true\nlocal = true", ["main", "main"], 0),
    ] {
        let env = shard(fields, fields, owners).await;
        assert_eq!(fewest_ready(&env).await, expected, "{fields} of {owners:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_does_not_return_delays_the_next_but_stops_nothing() {
    let env = shard("claim = true\nstart = '1h'", "claim = true\nstart = '1h'", ["main", "main"]).await;
    let began = Instant::now();
    assert_eq!(fewest_ready(&env).await, 0);
    assert!(began.elapsed() > Duration::from_mins(10), "{:?}", began.elapsed());
}

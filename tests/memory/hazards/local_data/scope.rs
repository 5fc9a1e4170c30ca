//! Tests that an acceptance reaches no further than its object, and lasts no longer than it is given.

use super::*;

fn annotate(env: &TestEnv, resource: &'static pitstop::sim::Resource, name: &str, value: &str) {
    let set = |it: &mut Value| it["metadata"]["annotations"][ACCEPT] = value.into();
    env.sim.store().modify(resource, "shop", name, set).unwrap();
}

#[tokio::test(start_paused = true)]
async fn annotation_of_a_pod_accepts_for_that_pod_only() {
    for (source, check) in [(empty_dir(), "emptydir"), (host("/srv/db"), "host-data")] {
        for first in ["db-0", "db-1"] {
            let env = with_db("StatefulSet", 2, mounting(source.clone(), "/data")).await;
            annotate(&env, &PODS, first, check);
            assert!(plan(&env, &Caller::Plan).await.summary.needs_decision());
            assert_stops(&env, drain()).await;

            annotate(&env, &PODS, "db-0", check);
            annotate(&env, &PODS, "db-1", check);
            let sources =
                assert_drains(&env, drain()).await.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
            assert_eq!(sources, ["db-0", "db-1"].map(|pod| format!("{ACCEPT} on Pod shop/{pod}")).into());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn annotation_that_is_withdrawn_during_the_drain_keeps_the_other_pods() {
    let annotated: [(&pitstop::sim::Resource, &[&str]); 2] =
        [(&STATEFUL_SETS, &["db"]), (&PODS, &["db-0", "db-1"])];
    for (resource, names) in annotated {
        for (value, expected, remaining) in [("", Exit::Findings, 1), ("emptydir, host-data", Exit::Done, 0)]
        {
            let env = with_db("StatefulSet", 2, mounting(empty_dir(), "/data")).await;
            for name in names {
                annotate(&env, resource, name, "emptydir");
            }

            let edit = async {
                while pods_on(&env, "shop", "worker-1") == 2 {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                for name in names {
                    annotate(&env, resource, name, value);
                }
            };
            let (exit, ()) = tokio::join!(with_yes(&env.backends, drain()), edit);
            assert_eq!((exit, pods_on(&env, "shop", "worker-1")), (expected, remaining), "{names:?} {value}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn wildcard_for_all_namespaces_covers_only_unknown_empty_dirs() {
    let env = with_db("Deployment", 1, mounting(empty_dir(), "/app")).await;
    assert_eq!(assert_drains(&env, accepting("emptydir:*")).await, [flag("emptydir:*")]);

    for pod in [mounting(empty_dir(), "/data"), mounting(host("/srv/app"), "/app")] {
        assert_stops(&with_db("Deployment", 1, pod).await, accepting("emptydir:*")).await;
    }
}

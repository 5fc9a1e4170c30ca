//! Tests that a drain lists all pods only once, and that the shared list is as current as a new one.

use super::surge::app;
use super::{cluster_as, pods_on};
use crate::interrupted::repeated::with_yes;
use pitstop::domain::{Exit, Kind, Request};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::link::{Delivered, Link};
use std::time::Duration;
use tokio::time::sleep;

const ROUND_TRIP: Duration = Duration::from_millis(80);

fn count_full_lists(link: &Link) -> usize {
    let is_full_list = |request: &&Delivered| {
        let query = request.uri.query().unwrap_or_default();
        let is_other = ["watch=", "Selector=", "continue="].iter().any(|part| query.contains(part));
        request.uri.path() == "/api/v1/pods" && !is_other
    };
    link.delivered().iter().filter(is_full_list).count()
}

/// Single replicas of two priorities, of which one has an `emptyDir` and one is slow to stop, and a pair.
fn workloads() -> String {
    let critical = "priority_class = 'system-cluster-critical'";
    let apps = [
        ("a", "empty_dirs = { work = '/work' }"),
        ("b", "stop = '28s'"),
        ("c", critical),
        ("d", "replicas = 2"),
    ];
    apps.map(|(name, fields)| app(name, fields)).concat()
}

#[tokio::test(start_paused = true)]
async fn drain_lists_all_pods_once() {
    for nodes in [vec!["worker-1"], vec!["worker-1", "worker-2"]] {
        let mut env = TestEnv::new(&format!("size = {{ control_planes = 1, workers = 3 }}\n{}", workloads()));
        // The history would lack the command's confirmation.
        env.auditor = None;
        let link = Link::new(ROUND_TRIP);
        let mut request = Request::new(Kind::Drain, nodes.iter().map(|node| (*node).into()).collect());
        request.drain.delete_emptydir_data = true;

        assert_eq!(with_yes(&link.connect(&env, "ann"), request).await, Exit::Done);
        assert_eq!((pods_on(&env, "shop", "worker-1"), count_full_lists(&link)), (0, 1), "{nodes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn shared_list_shows_what_its_watch_has_missed() {
    type Fault = fn(&TestEnv, &Link);
    fn watches() -> RequestFilter {
        RequestFilter { verbs: vec!["watch".into()], ..RequestFilter::default() }
    }
    fn disable_watches(env: &TestEnv, link: &Link, effect: Effect) {
        env.sim.faults().add(Rule::always(watches(), effect));
        link.silence_watches();
    }
    // The fault, whether the changes expire, and whether the pods must be listed again.
    let cases: [(&str, Fault, bool, bool); 6] = [
        ("none", |_, _| (), false, false),
        ("silence", |_, link| link.silence_watches(), false, false),
        ("reconnect", |_, link| link.reconnect(), false, false),
        ("410 Gone", |_, link| link.silence_watches(), true, true),
        ("forbidden", |env, link| disable_watches(env, link, Effect::Forbid), false, true),
        ("no response", |env, link| disable_watches(env, link, Effect::Hang), false, true),
    ];

    for (name, fault, expires, lists_again) in cases {
        let mut env = cluster_as(None, &workloads()).await;
        // The history cannot follow changes that expire.
        env.auditor = None;
        let link = Link::new(ROUND_TRIP);
        let mut cluster = link.connect(&env, "ann").cluster;
        let sharing = cluster.share_pods();
        sharing.set_enabled(true);
        let pod = cluster.list_pods().await.unwrap().in_namespace(&"shop".into()).next().unwrap().key.clone();
        sleep(Duration::from_secs(3)).await;

        fault(&env, &link);
        env.sim.store().remove(&PODS, "shop", &pod.name);
        if expires {
            env.sim.store().compact();
        }
        let has_pod = cluster.list_pods().await.unwrap().rows().contains_key(&pod);
        assert_eq!((has_pod, count_full_lists(&link) > 1), (false, lists_again), "{name}");
    }
}

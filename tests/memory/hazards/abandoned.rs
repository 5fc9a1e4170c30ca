//! Tests that a drain abandons neither marked work nor a single replica's `hostPath` data.

use super::*;
use crate::interrupted::repeated::with_yes;
use pitstop::domain::Exit;
use pitstop::domain::forecast::pod_wait::PodWait;
use pitstop::domain::run::roll::RollOptions;
use pitstop::sim::store::resources::NODES;

const MARK: &str = "'karpenter.sh/do-not-disrupt' = 'true'";

async fn with_job(mark: &str) -> TestEnv {
    let job = "[[workload]]\nkind = 'Job'\nnamespace = 'shop'\nname = 'train'";
    cluster_as(None, &format!("{job}\nannotations = {{ {mark} }}")).await
}

fn count_evictions_in_shop(env: &TestEnv) -> usize {
    let log = env.sim.store().audit_log();
    log.iter().filter(|entry| entry.path.contains("/shop/") && entry.path.ends_with("/eviction")).count()
}

#[tokio::test(start_paused = true)]
async fn waits_by_default_for_work_that_is_marked() {
    let unsafe_to_evict = "'cluster-autoscaler.kubernetes.io/safe-to-evict' = 'false'";
    let none = PodWait { selectors: vec!["none".to_owned()], timeout: Duration::from_hours(1) };
    let cases = [
        (MARK, None, true),
        (unsafe_to_evict, None, true),
        ("a = 'b'", None, false),
        (MARK, Some(none), false),
    ];
    for (mark, wait, is_awaited) in cases {
        let env = with_job(mark).await;
        let mut request = drain();
        request.drain.wait = wait;
        let finish = async {
            tokio::time::sleep(Duration::from_mins(40)).await;
            let evictions = count_evictions_in_shop(&env);
            let pod = env.sim.store().list(&PODS, Some("shop")).remove(0);
            let succeed = |pod: &mut Value| pod["status"]["phase"] = "Succeeded".into();
            env.sim
                .store()
                .modify(&PODS, "shop", pod["metadata"]["name"].as_str().unwrap(), succeed)
                .unwrap();
            evictions
        };
        let (exit, evictions) = tokio::join!(with_yes(&env.backends, request), finish);
        assert_eq!((exit, evictions), (Exit::Done, usize::from(!is_awaited)), "{mark}");
    }
}

#[tokio::test(start_paused = true)]
async fn unattended_roll_postpones_a_node_whose_work_does_not_finish() {
    let env = with_job(MARK).await;
    let roll = Some(Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    let mut request =
        Request { roll, ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()]) };
    request.drain.wait = Some(PodWait { selectors: Vec::new(), timeout: Duration::from_mins(2) });

    let meanwhile = async {
        while env.reboots("worker-2") == 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        env.sim.store().get(&NODES, "", "worker-1").unwrap()["spec"]["unschedulable"] == true
    };
    assert_eq!(tokio::join!(with_yes(&env.backends, request), meanwhile), (Exit::Findings, false));
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2"), count_evictions_in_shop(&env)), (0, 1, 0));
}

async fn with_host_path(replicas: usize, path: &str, is_read_only: bool, is_pinned: bool) -> TestEnv {
    let env = cluster_as(
        None,
        "[[workload]]\nkind = 'Pod'\nnamespace = 'shop'\nname = 'other'\n\
                                node_selector = { 'kubernetes.io/hostname' = 'worker-2' }",
    )
    .await;
    let store = env.sim.store();
    let cordon =
        |is_on: bool| store.modify(&NODES, "", "worker-2", |it| it["spec"]["unschedulable"] = is_on.into());
    let mount = json!({"name": "data", "mountPath": "/data", "readOnly": is_read_only});
    let pod = json!({
        "containers": [{"name": "main", "image": "i", "volumeMounts": [mount]}],
        "volumes": [{"name": "data", "hostPath": {"path": path}}],
        "nodeSelector": if is_pinned { json!({"kubernetes.io/hostname": "worker-1"}) } else { json!({}) },
    });
    let labels = json!({"app": "db"});
    let spec = json!({
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    });

    cordon(true).unwrap();
    let deployment = json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec});
    store.create(&pitstop::sim::store::resources::DEPLOYMENTS, deployment).unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    cordon(false).unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    env
}

#[tokio::test(start_paused = true)]
async fn single_replica_leaves_its_host_data_only_if_that_is_accepted() {
    let env = with_host_path(1, "/srv/db", false, false).await;
    assert_eq!(with_yes(&env.backends, drain()).await, Exit::Findings);
    assert_eq!(count_evictions_in_shop(&env), 0);
    assert_eq!(with_yes(&env.backends, accepting("host-data:shop/other")).await, Exit::Findings);
    assert_eq!(with_yes(&env.backends, accepting("host-data:shop/db")).await, Exit::Done);
    assert_eq!(pods_on(&env, "shop", "worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn other_host_paths_need_no_acceptance() {
    let cases = [
        (2, "/srv/db", false, false),
        (1, "/var/log/db", false, false),
        (1, "/srv/db", true, false),
        (1, "/srv/db", false, true),
    ];
    for case @ (replicas, path, is_read_only, is_pinned) in cases {
        let env = with_host_path(replicas, path, is_read_only, is_pinned).await;
        assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done, "{case:?}");
    }
}

//! Tests that conflicting evidence about a volume needs consent, and that consent follows the loss.

use super::*;

fn named(name: &str, mut pod: Value) -> Value {
    pod["volumes"][0]["name"] = name.into();
    pod["containers"][0]["volumeMounts"][0]["name"] = name.into();
    pod
}

pub(super) fn in_memory() -> Value {
    json!({"emptyDir": {"medium": "Memory"}})
}

pub(super) fn reboot_without_drain() -> Request {
    let mut request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    request.drain.skip = true;
    request
}

#[tokio::test(start_paused = true)]
async fn data_below_the_directories_of_sockets_and_logs_needs_consent() {
    for (name, path) in [("datadir", "/var/run/etcd"), ("buffer", "/var/log/buffers"), ("pid", "/run/app")] {
        let env = with_db("Deployment", 1, named(name, mounting(empty_dir(), path))).await;
        assert_stops(&env, drain()).await;
    }
    for (name, path) in [("sockets", "/var/run/db"), ("files", "/run")] {
        let env = with_db("Deployment", 1, named(name, mounting(empty_dir(), path))).await;
        assert_eq!(assert_drains(&env, drain()).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn claim_needs_consent_wherever_it_is_mounted_and_whichever_replica_stays() {
    for path in ["/var/log", "/tmp", "/run"] {
        let env = cluster_as(None, IDLE).await;
        add_db(&env, "Deployment", 1, mounting(add_host_claim(&env, "/mnt/files"), path)).await;
        assert_stops(&env, drain()).await;
    }

    let env = cluster_as(None, IDLE).await;
    add_db(&env, "Deployment", 1, mounting(add_host_claim(&env, "/mnt/files"), "/srv")).await;
    add_replica_on_other_worker(&env).await;
    assert_stops(&env, drain()).await;
}

async fn add_replica_on_other_worker(env: &TestEnv) {
    set_cordon(env, "worker-1", true);
    env.sim.store().modify(&DEPLOYMENTS, "shop", "db", |it| it["spec"]["replicas"] = 2.into()).unwrap();
    tokio::time::sleep(Duration::from_secs(40)).await;
    set_cordon(env, "worker-1", false);
    tokio::time::sleep(Duration::from_secs(5)).await;
}

#[tokio::test(start_paused = true)]
async fn replicas_need_consent_to_leave_a_directory_unless_one_stays_on_another_node() {
    let pod = || mounting(host("/srv/db"), "/data");
    let env = with_db("Deployment", 2, pod()).await;
    assert_stops(&env, drain()).await;
    assert!(!assert_drains(&env, accepting("host-data:shop/db")).await.is_empty());

    let env = with_db("Deployment", 1, pod()).await;
    add_replica_on_other_worker(&env).await;
    // The roll's first drain would put both replicas on the node of its second.
    let roll = Some(Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    let both = Request { roll, ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()]) };
    let prepared = prepare(&env.backends, &Policy::default(), &both, &Caller::Plan).await.unwrap();
    assert!(prepared.checks.iter().any(|gate| gate.name == "host-data:shop/db"));
    assert_eq!(assert_drains(&env, drain()).await, []);
}

#[tokio::test(start_paused = true)]
async fn reboot_without_a_drain_needs_consent_for_data_in_memory() {
    let env = with_db("Deployment", 1, mounting(in_memory(), "/data")).await;
    env.excuse("drained/pods"); // The run has --no-drain.
    let reboot =
        |request| async { run::run(env.backends.clone(), &Policy::default(), request, &yes()).await };
    assert_eq!(Box::pin(reboot(reboot_without_drain())).await.unwrap(), Exit::Findings);
    assert_eq!(env.reboots("worker-1"), 0);

    let request = Request { accept: accepting("emptydir:shop/db").accept, ..reboot_without_drain() };
    assert_eq!(Box::pin(reboot(request)).await.unwrap(), Exit::Done);
    assert_eq!(accepted_losses(&env, Kind::Reboot), [flag("emptydir:shop/db")]);
}

#[tokio::test(start_paused = true)]
async fn reboot_without_a_drain_keeps_a_disk_and_may_erase_scratch_space() {
    for pod in [mounting(empty_dir(), "/data"), mounting(in_memory(), "/dev/shm")] {
        let env = with_db("Deployment", 1, pod).await;
        env.excuse("drained/pods"); // The run has --no-drain.
        assert_eq!(with_yes(&env.backends, reboot_without_drain()).await, Exit::Done);
        assert_eq!(accepted_losses(&env, Kind::Reboot), []);
    }
}

#[tokio::test(start_paused = true)]
async fn final_check_finds_memory_whose_consent_is_withdrawn() {
    let env = with_db("Deployment", 1, mounting(in_memory(), "/data")).await;
    annotate_db(&env, "emptydir");
    assert!(run_with(&env, &reboot_without_drain(), || annotate_db(&env, "")).await.is_err());
    assert_eq!(env.reboots("worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn pod_that_a_selector_leaves_on_the_node_needs_consent_for_its_memory() {
    let env = with_db("Deployment", 1, mounting(in_memory(), "/data")).await;
    let mut request = Request { kind: Kind::Reboot, ..accepting("pods-left") };
    request.drain.pod_selector = "app!=db".to_owned();
    assert_stops(&env, request).await;
    assert_eq!(env.reboots("worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn power_cut_needs_consent_for_data_in_memory() {
    let env = with_db("Deployment", 1, mounting(in_memory(), "/data")).await;
    for kind in [Kind::PowerCycle, Kind::PowerOff] {
        for (request, needs_decision) in [(drain(), true), (accepting("emptydir:shop/db"), false)] {
            let request = Request { kind, ..request };
            let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.unwrap();
            assert_eq!(prepared.summary.needs_decision(), needs_decision, "{kind}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rook_keeps_state_only_in_its_monitors_and_in_the_directories_of_local_osds() {
    let cases = [
        (json!({"ceph_daemon_type": "mgr"}), empty_dir(), Exit::Done),
        (json!({"ceph_daemon_type": "mon"}), empty_dir(), Exit::Findings),
        (json!({"ceph_daemon_type": "osd", "portable": "true"}), host("/var/lib/rook/set"), Exit::Done),
        (json!({"ceph_daemon_type": "osd", "portable": "false"}), host("/var/lib/rook/set"), Exit::Findings),
    ];
    for (mut labels, source, expected) in cases {
        let env = cluster_as(None, IDLE).await;
        labels["rook_cluster"] = "shop".into();
        add_labeled_db(&env, "Deployment", 1, mounting(source, "/var/lib/ceph/daemon"), labels.clone()).await;
        assert_eq!(with_yes(&env.backends, drain()).await, expected, "{labels}");
    }
}

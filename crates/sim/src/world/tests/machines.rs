//! Tests for how nodes, pods, Leases and the control plane react when machines power off and on.

use super::*;
use crate::Action;
use crate::machine::{BOOT_DURATION, SHUTDOWN_DURATION};
use crate::store::resources::{ENDPOINT_SLICES, LEASES, VOLUME_ATTACHMENTS};
use crate::world::pods::restart_count;
use crate::world::read::{is_deleting, items, node_of, phase, uid};

const WEB: &str = "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\nreplicas = 2\n";

fn pod_on<'a>(pods: &'a [Object], node: &str) -> &'a Object {
    pods.iter().find(|pod| node_of(pod) == node).unwrap()
}

#[tokio::test(start_paused = true)]
async fn fast_reboot_changes_boot_id_without_not_ready() {
    let harness = small_cluster(WEB);
    let machine = harness.machine("worker-1").clone();
    let pods = harness.pods("a", "web");
    let before = machine.boot_id();
    let pod = pod_on(&pods, "worker-1").clone();
    let mut changes = harness.store.subscribe(None).unwrap();
    machine.reboot();

    let boot_id =
        |h: &Harness| h.node("worker-1")["status"]["nodeInfo"]["bootID"].as_str().unwrap().to_owned();
    let start = Instant::now();
    while boot_id(&harness) == before {
        let change = changes.next().await.unwrap();
        if *change.resource == NODES {
            assert_eq!(ready_status(&change.object), "True");
        }
    }

    assert_eq!(boot_id(&harness), machine.boot_id());
    assert_eq!(start.elapsed(), SHUTDOWN_DURATION + BOOT_DURATION + Duration::from_secs(4));
    assert_eq!(harness.events("Rebooted")[0]["involvedObject"]["name"], "worker-1");

    let restarted = harness.get(&PODS, "a", super::name(&pod));
    assert_eq!((restart_count(&restarted), is_ready(&restarted), phase(&restarted)), (1, false, "Running"));
    harness.wait_until("ready again", |h| is_ready(&h.get(&PODS, "a", super::name(&pod)))).await;
    assert_eq!(uid(&harness.get(&PODS, "a", super::name(&pod))), uid(&pod));
}

#[tokio::test(start_paused = true)]
async fn lost_node_becomes_unknown_and_its_pods_are_evicted() {
    let harness = small_cluster(WEB);
    harness.machine("worker-1").power_off();
    let elapsed = harness.wait_until("unknown", |h| ready_status(&h.node("worker-1")) == "Unknown").await;
    assert!(elapsed > Duration::from_secs(29) && elapsed <= Duration::from_secs(41), "{elapsed:?}");

    harness.wait_until("tainted", |h| items(&h.node("worker-1"), "/spec/taints").len() == 2).await;
    let pods = harness.pods("a", "web");
    assert!(!is_ready(pod_on(&pods, "worker-1")));

    let elapsed =
        harness.wait_until("evicted", |h| h.pods("a", "web").iter().any(|pod| is_deleting(pod))).await;
    assert!((295..=305).contains(&elapsed.as_secs()), "{elapsed:?}");

    harness.wait_until("replaced", |h| h.ready_count("a", "web") == 2).await;
    harness.sleep_secs(600).await;
    assert_eq!(harness.pods("a", "web").len(), 3, "the old one cannot end while its machine is off");

    harness.machine("worker-1").power_on();
    harness.wait_until("ready", |h| ready_status(&h.node("worker-1")) == "True").await;
    harness.wait_until("untainted", |h| items(&h.node("worker-1"), "/spec/taints").is_empty()).await;
    harness.wait_until("the old one has ended", |h| h.pods("a", "web").len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn speed_factor_scales_delays() {
    let text = format!("[size]\ncontrol_planes = 1\nworkers = 2\n{WEB}");
    let harness = start_cluster(&Scenario::parse(&text).unwrap(), 10.0);
    let boot = harness.machine("worker-1").boot_id();
    harness.machine("worker-1").reboot();
    let elapsed = harness
        .wait_until("rebooted", |h| h.node("worker-1")["status"]["nodeInfo"]["bootID"] != boot.as_str())
        .await;
    assert_eq!(elapsed.as_secs(), 3);
    harness.machine("worker-2").power_off();
    let elapsed = harness.wait_until("unknown", |h| ready_status(&h.node("worker-2")) == "Unknown").await;
    assert!(elapsed <= Duration::from_millis(4100), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn cordon_adds_taint_and_records_event() {
    let harness = small_cluster("");
    harness.world.act(Action::Cordon { node: "worker-1".into() }).await;
    harness
        .wait_until("tainted", |h| {
            items(&h.node("worker-1"), "/spec/taints")
                .iter()
                .any(|t| t["key"] == "node.kubernetes.io/unschedulable")
        })
        .await;
    assert_eq!(harness.events("NodeNotSchedulable").len(), 1);
    harness.world.act(Action::Uncordon { node: "worker-1".into() }).await;
    harness.wait_until("untainted", |h| items(&h.node("worker-1"), "/spec/taints").is_empty()).await;
    harness.wait_until("told", |h| h.events("NodeSchedulable").len() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn controllers_pause_without_quorum_and_resume() {
    let harness = small_cluster(WEB);
    harness.quorum.send(false).unwrap();
    harness.sleep_secs(1).await;
    let revision = harness.store.revision();
    harness.sleep_secs(300).await;
    assert_eq!(harness.store.revision(), revision);
    harness.quorum.send(true).unwrap();
    harness.sleep_secs(30).await;
    assert!(harness.store.revision() > revision);
    for node in harness.store.list(&NODES, None) {
        assert_eq!(ready_status(&node), "True", "an absence of the control plane is no fault of a node");
    }
}

#[tokio::test(start_paused = true)]
async fn controllers_pause_while_only_control_plane_is_down() {
    let harness = small_cluster(WEB);
    harness.machine("cp-1").power_off();
    harness.sleep_secs(1).await;

    let revision = harness.store.revision();
    harness.sleep_secs(120).await;
    assert_eq!(harness.store.revision(), revision);

    harness.machine("cp-1").power_on();
    harness
        .wait_until("it is back", |h| {
            h.node("cp-1")["status"]["nodeInfo"]["bootID"] == harness.machine("cp-1").boot_id().as_str()
        })
        .await;
    harness
        .wait_until("its pods too", |h| {
            let etcd = h.get(&PODS, "kube-system", "etcd-cp-1");
            is_ready(&etcd) && restart_count(&etcd) == 1
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn api_down_fault_ends_after_its_duration() {
    let harness = small_cluster("[[event]]\nat = \"30s\"\naction = { do = \"api-down\", for = \"20s\" }");
    let mut down = harness.world.api_down();
    let start = Instant::now();
    down.wait_for(|down| *down).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 30);
    down.wait_for(|down| !*down).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 50);
}

/// The end of the scripted outage must wake the controllers without any external input.
#[tokio::test(start_paused = true)]
async fn lease_renewals_resume_after_api_outage() {
    let outage = "[[event]]\nat = \"30s\"\naction = { do = \"api-down\", for = \"60s\" }\n";
    let harness = small_cluster(&format!("{WEB}{outage}"));
    harness.sleep_secs(100).await;
    for (namespace, name) in [("kube-node-lease", "worker-1"), ("kube-system", "kube-scheduler")] {
        let lease = harness.get(&LEASES, namespace, name);
        let renewed: jiff::Timestamp = text(&lease, "/spec/renewTime").parse().unwrap();
        let age = harness.store.clock().timestamp().duration_since(renewed).as_secs();
        assert!(age <= 10, "{name} was renewed {age} s ago");
    }
    assert_eq!(ready_status(&harness.node("worker-1")), "True");
}

#[tokio::test(start_paused = true)]
async fn leader_and_endpoints_fail_over_when_machine_is_lost() {
    let harness = start_cluster(&Scenario::built_in("default").unwrap(), 1.0);
    let holder = |h: &Harness, lease: &str| {
        let lease = h.get(&LEASES, "kube-system", lease);
        text(&lease, "/spec/holderIdentity").split('_').next().unwrap().to_owned()
    };
    let old = holder(&harness, "kube-controller-manager");
    harness.machine(&old).power_off();

    harness
        .wait_until("another address set", |h| {
            items(&h.get(&ENDPOINT_SLICES, "default", "kubernetes"), "/endpoints").len() == 2
        })
        .await;

    let elapsed = harness.wait_until("another leader", |h| holder(h, "kube-controller-manager") != old).await;
    assert!(elapsed.as_secs() <= 16 && elapsed.as_secs() >= 12, "{elapsed:?}");
    let lease = harness.get(&LEASES, "kube-system", "kube-controller-manager");
    assert_eq!(lease["spec"]["leaseTransitions"], 1);
}

#[tokio::test(start_paused = true)]
async fn detaches_volume_after_pod_is_deleted() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nclaim = true\n",
    );
    let attached = |h: &Harness| {
        let attachments = h.store.list(&VOLUME_ATTACHMENTS, None);
        attachments.iter().map(|a| text(a, "/spec/nodeName").to_owned()).collect::<Vec<_>>()
    };

    let pod = harness.get(&PODS, "a", "db-0");
    let node = node_of(&pod).to_owned();
    assert_eq!(attached(&harness), std::slice::from_ref(&node));
    harness.world.act(Action::Cordon { node: node.clone() }).await;
    harness.delete_pod(&pod);

    let time_to_delete = harness
        .wait_until("gone", |h| h.store.get(&PODS, "a", "db-0").is_none_or(|p| uid(&p) != uid(&pod)))
        .await;
    assert_eq!(time_to_delete.as_secs(), 3);
    assert!(attached(&harness).contains(&node));

    let elapsed = harness.wait_until("detached", |h| !attached(h).contains(&node)).await;
    assert_eq!(elapsed.as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn deleted_node_loses_its_pods_and_registers_again_on_boot() {
    let harness = small_cluster(WEB);
    harness.machine("worker-1").power_off();
    harness.world.act(Action::DeleteNode { node: "worker-1".into() }).await;
    harness
        .wait_until("no pod of it", |h| {
            h.store.list(&PODS, None).iter().all(|pod| node_of(pod) != "worker-1")
        })
        .await;

    harness.wait_until("replaced", |h| h.ready_count("a", "web") == 2).await;
    harness.machine("worker-1").power_on();
    harness
        .wait_until("registered", |h| {
            h.store.get(&NODES, "", "worker-1").is_some_and(|n| ready_status(&n) == "True")
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn crash_looping_pods_restart_and_never_become_ready() {
    let harness = small_cluster(&format!("{WEB}crash = true"));
    let count = |h: &Harness| restart_count(&h.pods("a", "web")[0]);
    let before = count(&harness);
    harness
        .wait_until("two restarts more", |h| {
            assert_eq!(h.ready_count("a", "web"), 0);
            count(h) >= before + 2
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn idle_large_cluster_only_renews_leases() {
    let harness = start_cluster(&Scenario::built_in("big:workers=40,pods=200").unwrap(), 1.0);
    harness.sleep_secs(5).await;
    let before = harness.store.revision();
    harness.sleep_secs(60).await;
    let writes = harness.store.revision() - before;
    // 43 kubelets renew every 10s and two leaders renew every 2s.
    assert!(writes <= 43 * 7 + 2 * 31, "{writes} writes a minute");
}

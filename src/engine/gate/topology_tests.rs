//! Tests for differences between clusters: API servers, leaders, static pods, managed control planes and clocks.

use super::tests::{NOW, back, before, fails, gone, only_closed, pod, scene, set, set_pods};
use super::*;
use crate::domain::actor::DaemonRow;
use crate::domain::baseline::Baseline;
use crate::domain::node::NodeRow;
use crate::domain::pod::{Owner, PodRow};
use crate::domain::time::Stamp;
use crate::engine::checkpoint::Checkpoint;
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn a_silent_api_server_that_nobody_vouches_for_is_named_and_not_passed() {
    let mut scene = scene();
    set_pods(&mut scene, Vec::clear);
    scene.endpoints.as_mut().unwrap()[1].1 = Err(gone());
    let (gate, verdict, evidence) = only_closed(&scene);
    assert_eq!((gate.as_str(), verdict), ("api", Verdict::Unknown));
    assert!(evidence.contains("no answer from 10.0.0.12:6443"), "{evidence}");
    // Behind a single load balancer, none of the servers is probed directly.
    scene.endpoints = Ok(vec![("lb:6443".into(), Ok(Duration::ZERO))]);
    assert!(only_closed(&scene).2.contains("10.0.0.11:6443, 10.0.0.12:6443, 10.0.0.13:6443"));
}

#[test]
fn the_service_kubernetes_names_every_control_plane_and_no_other() {
    let mut scene = scene();
    scene.listed.as_mut().unwrap().pop();
    fails(&scene, "api-endpoints", "cp-3 is not among the addresses");
    scene.listed.as_mut().unwrap().extend(["10.0.0.13:6443".to_owned(), "10.0.0.99:6443".to_owned()]);
    let gates = judge(&scene);
    let gate = gates.iter().find(|gate| gate.name == "api-endpoints").unwrap();
    assert!(gate.evidence.contains("10.0.0.99:6443 is an address"), "{}", gate.evidence);
}

#[test]
fn another_control_plane_of_the_same_roll_in_its_turn_closes_the_gates_before() {
    let mut scene = scene();
    scene.excused = ["worker-1".into()].into();
    assert!(closed(&judge(&scene)).is_empty(), "a worker does not");
    scene.excused.insert("cp-3".into());
    fails(&scene, "control-planes", "cp-3 is in its turn of the same roll");
    scene.purpose = back(before()).purpose;
    assert!(!judge(&scene).iter().any(|gate| gate.evidence.contains("in its turn")));
}

#[test]
fn a_leader_that_does_not_renew_is_none() {
    let mut scene = scene();
    scene.leaders.as_mut().unwrap()[1].renewed = Some(Stamp(NOW.0 - 15_000));
    assert!(closed(&judge(&scene)).is_empty());
    scene.leaders.as_mut().unwrap()[1].renewed = Some(Stamp(NOW.0 - 16_000));
    fails(&scene, "leaders", "kube-system/kube-scheduler was not renewed for 16s");
    // A lease that never existed is not a lost leader, since distributions elect leaders in different ways.
    scene.leaders.as_mut().unwrap().pop();
    let gates = judge(&scene);
    let gate = gates.iter().find(|gate| gate.name == "leaders").unwrap();
    assert_eq!(gate.verdict, Verdict::Passed);
    assert!(gate.evidence.contains("no namespace has a lease of kube-scheduler"), "{}", gate.evidence);
}

#[test]
fn what_does_not_apply_is_shown_as_such() {
    let mut scene = GateInput { node: None, purpose: ReadingPurpose::Check, etcd: None, ..scene() };
    scene.cluster.nodes.retain(|row| !row.is_control_plane());
    let gates = judge(&scene);
    let told: Vec<&str> = gates
        .iter()
        .filter(|gate| gate.verdict == Verdict::NotApplicable)
        .map(|gate| gate.name.as_str())
        .collect();
    let managed = [
        "api-endpoints",
        "leaders",
        "control-planes",
        "static-pods",
        "network",
        "etcd-quorum",
        "etcd-healthy",
    ];
    assert_eq!(told, managed);
    assert!(closed(&gates).is_empty(), "{gates:#?}");
}

#[test]
fn a_static_pod_that_others_have_is_missed() {
    let mut scene = scene();
    let scheduler = |on: &str| pod(&format!("kube-scheduler-{on}"), on, true);
    set_pods(&mut scene, |pods| pods.extend([scheduler("cp-1"), scheduler("cp-3")]));
    fails(&scene, "static-pods", "kube-scheduler is missing on cp-2");
    set_pods(&mut scene, |pods| pods.push(scheduler("cp-2")));
    assert!(closed(&judge(&scene)).is_empty());
}

#[test]
fn a_static_pod_that_restarts_or_changed_its_manifest_does_not_pass() {
    let checkpoint = Checkpoint {
        manifests: [("kube-system/kube-apiserver-cp-2".to_owned(), "aa".to_owned())].into(),
        ..before()
    };
    let mut scene = back(checkpoint);
    let steady = Steady::of(&scene);
    let at = scene.cluster.pods().all().position(|pod| pod.key.name == "kube-apiserver-cp-2").unwrap();
    let pod = |scene: &mut GateInput| set_pods(scene, |pods| pods[at].manifest = Some("aa".into()));
    pod(&mut scene);
    assert!(closed(&judge(&scene)).is_empty());
    if let ReadingPurpose::Return { steady: known, .. } = &mut scene.purpose {
        *known = Some(Box::new(steady));
    }
    assert!(closed(&judge(&scene)).is_empty());
    set_pods(&mut scene, |pods| pods[at].restarts = 1);
    fails(&scene, "static-pods", "restarted between two readings (0, then 1 times)");
    set_pods(&mut scene, |pods| pods[at].restarts = 0);
    set_pods(&mut scene, |pods| pods[at].manifest = Some("bb".into()));
    fails(&scene, "static-pods", "runs another manifest than before");
    pod(&mut scene);
    set(&mut scene, "cp-2", |row| row.ready_since = Some(NOW));
    fails(&scene, "node", "stopped being Ready between two readings");
}

/// Each kubelet minor version computes different hashes and publishes them late, so a run that waited for the old ones
/// would never finish.
#[test]
fn hashes_that_a_new_kubelet_makes_are_no_other_manifests() {
    let known = ["cp-2", "cp-3"].map(|on| (format!("kube-system/kube-apiserver-{on}"), "aa".to_owned()));
    let checkpoint = Checkpoint { manifests: known.into(), ..before() };
    let mut scene = back(checkpoint.clone());
    let change = |scene: &mut GateInput, on: &str, hash: &str| {
        set_pods(scene, |pods| {
            pods.iter_mut().find(|pod| pod.mirror && pod.node == Some(on.into())).unwrap().manifest =
                Some(hash.into());
        });
    };
    change(&mut scene, "cp-2", "aa");
    change(&mut scene, "cp-3", "bb");
    let gates = judge(&scene);
    assert!(closed(&gates).is_empty(), "{:#?}", closed(&gates));
    let gate = gates.iter().find(|gate| gate.name == "static-pods").unwrap();
    assert!(gate.evidence.contains("kube-apiserver-cp-3"), "it is told: {}", gate.evidence);
    // On the target node, a changed hash is ignored only if its kubelet version changed too.
    change(&mut scene, "cp-2", "bb");
    fails(&scene, "static-pods", "runs another manifest than before (its hash was aa, now it is bb)");
    let older = NodeRow { version: "v1.33.4".into(), ..scene.target().unwrap().clone() };
    let checkpoint = Box::new(Checkpoint { node: Some(older), ..checkpoint });
    scene.purpose =
        ReadingPurpose::Return { checkpoint, steady: None, beside: std::collections::BTreeSet::new() };
    assert!(closed(&judge(&scene)).is_empty());
}

#[test]
fn one_clock_that_is_ahead_speaks_only_of_its_own_node() {
    let mut scene = scene();
    set(&mut scene, "cp-3", |row| row.heartbeat = Some(NOW.plus(Duration::from_mins(5))));
    fails(&scene, "control-planes", "cp-3 has a clock that is 5m ahead");
}

#[test]
fn the_network_of_a_node_that_was_away_before_is_not_missed_at_the_end() {
    let mut scene = scene();
    let flannel = |on: &str, ready: bool| {
        let mut pod = PodRow { ready, ..pod(&format!("kube-flannel-{on}"), on, false) };
        pod.owner =
            pod.owner.map(|owner| Owner { name: "kube-flannel".into(), ..Owner::clone(&owner) }.into());
        pod
    };
    let all =
        [flannel("cp-1", true), flannel("cp-2", true), flannel("cp-3", true), flannel("worker-1", false)];
    set_pods(&mut scene, |pods| pods.extend(all));
    let daemon = DaemonRow {
        namespace: "kube-system".into(),
        name: "kube-flannel".into(),
        host_network: true,
        priority_class: String::new(),
        app: String::new(),
        desired: None,
    };
    scene.daemons = Ok(vec![daemon]);
    scene.node = None;
    let verdict =
        |scene: &GateInput| judge(scene).into_iter().find(|gate| gate.name == "network").unwrap().verdict;
    let end = |baseline: Baseline| {
        let baseline = Box::new(baseline);
        ReadingPurpose::Between { is_turn: false, baseline, steady: None, beside: BTreeSet::new() }
    };
    scene.purpose = end(Baseline::default());
    assert_eq!(verdict(&scene), Verdict::Failed);
    scene.purpose = end(Baseline { nodes: ["worker-1".into()].into(), ..Baseline::default() });
    assert_eq!(verdict(&scene), Verdict::Passed);
}

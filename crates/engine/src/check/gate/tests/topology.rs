//! Tests for differences between clusters: API servers, leaders, static pods, managed control planes and
//! clocks.

use super::{
    NOW, assert_fails, healthy_input, initial_checkpoint, only_failed_gate, pod, rebooted_input, set_node,
    set_pods, unreachable_failure,
};
use crate::check::gate::failed_gates;
use crate::check::gate::input::{CheckPurpose, GateInput};
use crate::check::gate::table::evaluate_checks;
use crate::context::run_state::StabilitySnapshot;
use crate::store::checkpoint::Checkpoint;
use pitstop_domain::cluster::actor::DaemonRow;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::{Baseline, NodeRow, PodRow, Stamp, Verdict};
use std::collections::BTreeSet;
use std::time::Duration;

#[test]
fn unreachable_api_server_without_ready_pod_is_unknown() {
    let mut input = healthy_input();
    set_pods(&mut input, Vec::clear);
    input.endpoints.as_mut().unwrap()[1].1 = Err(unreachable_failure());
    let (gate, verdict, evidence) = only_failed_gate(&input);
    assert_eq!((gate.as_str(), verdict), ("api", Verdict::Unknown));
    assert!(evidence.contains("API server 10.0.0.12:6443 is unreachable"), "{evidence}");
    // Behind a single load balancer, none of the servers is probed directly.
    input.endpoints = Ok(vec![("lb:6443".into(), Ok(Duration::ZERO))]);
    assert!(only_failed_gate(&input).2.contains("10.0.0.11:6443, 10.0.0.12:6443, 10.0.0.13:6443"));
}

#[test]
fn kubernetes_service_must_match_control_planes() {
    let mut input = healthy_input();
    input.service_addresses.as_mut().unwrap().pop();
    assert_fails(&input, "api-endpoints", "cp-3 is not an endpoint");
    input
        .service_addresses
        .as_mut()
        .unwrap()
        .extend(["10.0.0.13:6443".to_owned(), "10.0.0.99:6443".to_owned()]);
    let gates = evaluate_checks(&input);
    let gate = gates.iter().find(|gate| gate.name == "api-endpoints").unwrap();
    assert!(gate.evidence.contains("10.0.0.99:6443 is an endpoint"), "{}", gate.evidence);
}

#[test]
fn concurrent_control_plane_run_fails_preflight() {
    let mut input = healthy_input();
    input.sibling_nodes = ["worker-1".into()].into();
    assert!(failed_gates(&evaluate_checks(&input)).is_empty(), "a worker does not");
    input.sibling_nodes.insert("cp-3".into());
    assert_fails(&input, "control-planes", "cp-3 has a node run in progress in the same roll");
    input.purpose = rebooted_input(initial_checkpoint()).purpose;
    assert!(!evaluate_checks(&input).iter().any(|gate| gate.evidence.contains("node run in progress")));
}

#[test]
fn expired_leader_lease_fails_check() {
    let mut input = healthy_input();
    input.leaders.as_mut().unwrap()[1].renewed = Some(Stamp(NOW.0 - 15_000));
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());
    input.leaders.as_mut().unwrap()[1].renewed = Some(Stamp(NOW.0 - 16_000));
    assert_fails(&input, "leaders", "kube-system/kube-scheduler was not renewed for 16s");
    // A lease that never existed is not a lost leader, since distributions elect leaders in different ways.
    input.leaders.as_mut().unwrap().pop();
    let gates = evaluate_checks(&input);
    let gate = gates.iter().find(|gate| gate.name == "leaders").unwrap();
    assert_eq!(gate.verdict, Verdict::Passed);
    assert!(gate.evidence.contains("no lease for kube-scheduler"), "{}", gate.evidence);
}

#[test]
fn managed_control_plane_checks_are_not_applicable() {
    let mut input = GateInput { node: None, purpose: CheckPurpose::Check, etcd: None, ..healthy_input() };
    input.cluster.nodes.retain(|row| !row.is_control_plane());

    let gates = evaluate_checks(&input);
    let not_applicable: Vec<&str> = gates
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
        "claims",
        "etcd-quorum",
        "etcd-healthy",
    ];
    assert_eq!(not_applicable, managed);
    assert!(failed_gates(&gates).is_empty(), "{gates:#?}");
}

#[test]
fn detects_missing_static_pod() {
    let mut input = healthy_input();
    let scheduler = |node_name: &str| pod(&format!("kube-scheduler-{node_name}"), node_name, true);
    set_pods(&mut input, |pods| pods.extend([scheduler("cp-1"), scheduler("cp-3")]));
    assert_fails(&input, "static-pods", "kube-scheduler is missing on cp-2");
    set_pods(&mut input, |pods| pods.push(scheduler("cp-2")));
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());
}

#[test]
fn detects_static_pod_restart_and_manifest_change() {
    let checkpoint = Checkpoint {
        manifests: [("kube-system/kube-apiserver-cp-2".to_owned(), "aa".to_owned())].into(),
        ..initial_checkpoint()
    };
    let mut input = rebooted_input(checkpoint);
    let steady = StabilitySnapshot::capture(&input);
    let index = input.cluster.pods().all().position(|pod| pod.key.name == "kube-apiserver-cp-2").unwrap();
    let pod = |input: &mut GateInput| set_pods(input, |pods| pods[index].manifest = Some("aa".into()));
    pod(&mut input);
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());

    if let CheckPurpose::Return { steady: snapshot, .. } = &mut input.purpose {
        *snapshot = Some(Box::new(steady));
    }
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());

    set_pods(&mut input, |pods| pods[index].restarts = 1);
    assert_fails(&input, "static-pods", "restarted between two samples (restart count 0, now 1)");
    set_pods(&mut input, |pods| pods[index].restarts = 0);
    set_pods(&mut input, |pods| pods[index].manifest = Some("bb".into()));
    assert_fails(&input, "static-pods", "has a changed manifest");

    pod(&mut input);
    set_node(&mut input, "cp-2", |row| row.ready_since = Some(NOW));
    assert_fails(&input, "node", "became NotReady between two samples");
}

/// Each kubelet minor version computes different hashes and publishes them late, so a run that waited for the
/// old ones would never finish.
#[test]
fn ignores_hash_change_caused_by_new_kubelet() {
    let manifests = ["cp-2", "cp-3"]
        .map(|node_name| (format!("kube-system/kube-apiserver-{node_name}"), "aa".to_owned()));
    let checkpoint = Checkpoint { manifests: manifests.into(), ..initial_checkpoint() };
    let mut input = rebooted_input(checkpoint.clone());
    let change = |input: &mut GateInput, node_name: &str, hash: &str| {
        set_pods(input, |pods| {
            pods.iter_mut().find(|pod| pod.mirror && pod.node == Some(node_name.into())).unwrap().manifest =
                Some(hash.into());
        });
    };
    change(&mut input, "cp-2", "aa");
    change(&mut input, "cp-3", "bb");

    let gates = evaluate_checks(&input);
    assert!(failed_gates(&gates).is_empty(), "{:#?}", failed_gates(&gates));
    let gate = gates.iter().find(|gate| gate.name == "static-pods").unwrap();
    assert!(gate.evidence.contains("kube-apiserver-cp-3"), "the change is reported: {}", gate.evidence);

    // On the target node, a changed hash is ignored only if its kubelet version changed too.
    change(&mut input, "cp-2", "bb");
    assert_fails(&input, "static-pods", "has a changed manifest (hash was aa, now bb)");

    let older = NodeRow { version: "v1.33.4".into(), ..input.target().unwrap().clone() };
    let checkpoint = Box::new(Checkpoint { node: Some(older), ..checkpoint });
    input.purpose =
        CheckPurpose::Return { checkpoint, steady: None, concurrent: std::collections::BTreeSet::new() };
    assert!(failed_gates(&evaluate_checks(&input)).is_empty());
}

#[test]
fn clock_skew_affects_only_its_own_node() {
    let mut input = healthy_input();
    set_node(&mut input, "cp-3", |row| row.heartbeat = Some(NOW.plus(Duration::from_mins(5))));
    assert_fails(&input, "control-planes", "cp-3 has a clock that is 5m ahead");
}

#[test]
fn network_check_ignores_node_that_was_already_down() {
    let mut input = healthy_input();
    let flannel = |node_name: &str, ready: bool| {
        let mut pod = PodRow {
            has_ready_condition: ready,
            ..pod(&format!("kube-flannel-{node_name}"), node_name, false)
        };
        pod.owner =
            pod.owner.map(|owner| Owner { name: "kube-flannel".into(), ..Owner::clone(&owner) }.into());
        pod
    };

    let all =
        [flannel("cp-1", true), flannel("cp-2", true), flannel("cp-3", true), flannel("worker-1", false)];
    set_pods(&mut input, |pods| pods.extend(all));

    let daemon = DaemonRow {
        namespace: "kube-system".into(),
        name: "kube-flannel".into(),
        host_network: true,
        priority_class: String::new(),
        app: String::new(),
        desired: None,
        placement: pitstop_domain::cluster::workload::daemon_set::DaemonPlacement::default(),
    };
    input.daemons = Ok(vec![daemon]);
    input.node = None;

    let verdict = |input: &GateInput| {
        evaluate_checks(input).into_iter().find(|gate| gate.name == "network").unwrap().verdict
    };
    let end = |baseline: Baseline| {
        let baseline = Box::new(baseline);
        CheckPurpose::Between { is_node_run: false, baseline, steady: None, concurrent: BTreeSet::new() }
    };
    input.purpose = end(Baseline::default());
    assert_eq!(verdict(&input), Verdict::Failed);

    input.purpose = end(Baseline { nodes: ["worker-1".into()].into(), ..Baseline::default() });
    assert_eq!(verdict(&input), Verdict::Passed);
}

//! Tests that checks ignore pre-existing problems with pods, workers and flapping nodes, and nothing else.

use super::{
    NOW, at_final_check, initial_checkpoint, only_failed_gate, pod, rebooted_input, set_node, set_pods,
};
use crate::check::gate::baseline::build_baseline;
use crate::check::gate::failed_gates;
use crate::check::gate::input::{CheckPurpose, GateInput};
use crate::check::gate::table::evaluate_checks;
use crate::context::run_state::StabilitySnapshot;
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::kube::NotReadyCount;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::{Baseline, NodeRow, Offender, PodRow, Readiness, Stamp};
use std::collections::BTreeSet;

fn dns_pod(name: &str, ready: bool) -> PodRow {
    let owner = Owner {
        kind: "ReplicaSet".into(),
        name: "coredns-6f".into(),
        ..Owner::clone(&pod("x", "cp-1", false).owner.unwrap())
    };
    PodRow { owner: Some(owner.into()), has_ready_condition: ready, ..pod(name, "cp-1", false) }
}

fn proxy_pod(node: &str, ready: bool) -> PodRow {
    PodRow { has_ready_condition: ready, ..pod(&format!("proxy-{node}-{ready}"), node, false) }
}

fn with_pods(mut input: GateInput, pods: Vec<PodRow>) -> GateInput {
    set_pods(&mut input, |all| {
        all.retain(|pod| pod.mirror);
        all.extend(pods);
    });
    input
}

/// Builds the input for the return of cp-2, with `first` as the pods at the start of the run.
fn return_input(first: Vec<PodRow>, now: Vec<PodRow>) -> GateInput {
    let baseline = build_baseline(&with_pods(rebooted_input(initial_checkpoint()), first));
    with_pods(rebooted_input(Checkpoint { baseline, ..initial_checkpoint() }), now)
}

fn offender_titles(input: &GateInput) -> Vec<String> {
    let gates = evaluate_checks(input);
    failed_gates(&gates).iter().flat_map(|gate| &gate.offenders).map(Offender::title).collect()
}

#[test]
fn reports_only_new_pod_failures() {
    let first = || vec![dns_pod("dns-a", false), dns_pod("dns-b", true), proxy_pod("worker-1", false)];
    assert!(offender_titles(&return_input(first(), first())).is_empty(), "as before");

    // The failing pod was replaced by another failing pod, so there is still only one.
    let replaced = vec![dns_pod("dns-c", false), dns_pod("dns-b", true), proxy_pod("worker-1", false)];
    assert!(offender_titles(&return_input(first(), replaced)).is_empty());

    // A second failure in the same workload is new, as is the same DaemonSet failing on another node.
    let more = vec![
        dns_pod("dns-a", false),
        dns_pod("dns-b", false),
        proxy_pod("worker-1", false),
        proxy_pod("cp-3", false),
    ];

    assert_eq!(
        offender_titles(&return_input(first(), more)),
        ["kube-system/proxy-cp-3-false", "kube-system/dns-b"]
    );
}

#[test]
fn recovered_pod_does_not_excuse_another() {
    let first = vec![dns_pod("dns-a", false), dns_pod("dns-b", true)];
    let now = vec![dns_pod("dns-a", true), dns_pod("dns-b", false)];
    assert_eq!(offender_titles(&return_input(first, now)), ["kube-system/dns-b"]);
}

#[test]
fn offender_shows_owner_and_duration() {
    let pods = vec![PodRow { created: Some(Stamp(NOW.0 - 300_000)), ..dns_pod("dns-b", false) }];
    let gates = evaluate_checks(&return_input(Vec::new(), pods));
    let gate = failed_gates(&gates)[0];
    let line = gate.offenders[0].line(NOW);
    assert!(
        line.starts_with(
            "Pod kube-system/dns-b is not Ready | owner: ReplicaSet kube-system/coredns-6f | for 5m"
        ),
        "{line}"
    );
}

#[test]
fn ignores_only_workers_that_were_already_not_ready() {
    let make_not_ready = |row: &mut NodeRow| row.readiness = Readiness::NotReady;
    let mut first = rebooted_input(initial_checkpoint());
    set_node(&mut first, "worker-1", make_not_ready);
    let checkpoint = Checkpoint { baseline: build_baseline(&first), ..initial_checkpoint() };
    assert_eq!(checkpoint.baseline.describe(), ["worker-1 is not Ready"]);

    let mut preexisting = rebooted_input(checkpoint);
    set_node(&mut preexisting, "worker-1", make_not_ready);
    assert!(failed_gates(&evaluate_checks(&at_final_check(preexisting))).is_empty());

    let mut new = rebooted_input(initial_checkpoint());
    set_node(&mut new, "worker-1", make_not_ready);
    assert!(failed_gates(&evaluate_checks(&new)).is_empty(), "cp-2 returns to service");
    let (name, _, evidence) = only_failed_gate(&at_final_check(new.clone()));
    assert_eq!((name.as_str(), evidence.as_str()), ("workers", "worker-1 is not Ready"));

    // The same roll took this node down on purpose.
    let CheckPurpose::Return { checkpoint, .. } = new.purpose.clone() else { panic!("a return") };
    new.purpose =
        CheckPurpose::Return { checkpoint, steady: None, concurrent: BTreeSet::from(["worker-1".into()]) };
    assert!(failed_gates(&evaluate_checks(&at_final_check(new))).is_empty());
}

#[test]
fn detects_node_flap_between_healthy_readings() {
    let first = rebooted_input(initial_checkpoint());
    let steady = StabilitySnapshot::capture(&first);
    let mut second = rebooted_input(initial_checkpoint());
    let CheckPurpose::Return { checkpoint, .. } = second.purpose.clone() else { panic!("a return") };
    second.purpose =
        CheckPurpose::Return { checkpoint, steady: Some(Box::new(steady)), concurrent: BTreeSet::new() };
    assert!(failed_gates(&evaluate_checks(&second)).is_empty());
    set_node(&mut second, "worker-1", |row| row.ready_since = Some(NOW));
    assert!(failed_gates(&evaluate_checks(&second)).is_empty(), "a worker does not keep cp-2 cordoned");
    set_node(&mut second, "cp-3", |row| row.ready_since = Some(NOW));
    let (_, _, evidence) = only_failed_gate(&second);
    assert_eq!(evidence, "cp-3 became NotReady between two samples");
}

#[test]
fn detects_pod_restart_between_readings() {
    let pods = |restarts| vec![PodRow { restarts, ..dns_pod("dns-a", true) }];
    let steady = StabilitySnapshot::capture(&with_pods(rebooted_input(initial_checkpoint()), pods(3)));
    let mut second = with_pods(rebooted_input(initial_checkpoint()), pods(3));
    let CheckPurpose::Return { checkpoint, .. } = second.purpose.clone() else { panic!("a return") };
    second.purpose =
        CheckPurpose::Return { checkpoint, steady: Some(Box::new(steady)), concurrent: BTreeSet::new() };
    assert!(failed_gates(&evaluate_checks(&second)).is_empty());
    let second = with_pods(second, pods(4));
    let (name, _, evidence) = only_failed_gate(&second);
    assert_eq!(name, "critical-pods");
    assert!(evidence.contains("restarted between two samples (restart count 3, now 4)"), "{evidence}");
}

#[test]
fn counts_node_flaps_since_baseline() {
    let stops =
        |total, recent| Some(Ok([("worker-1".into(), NotReadyCount { total, recent, last: NOW })].into()));
    let with_flaps =
        |input, total, recent| GateInput { flaps: stops(total, recent), ..at_final_check(input) };
    let baseline = build_baseline(&with_flaps(rebooted_input(initial_checkpoint()), 5, 1));
    let now = |total| {
        with_flaps(
            rebooted_input(Checkpoint { baseline: baseline.clone(), ..initial_checkpoint() }),
            total,
            3,
        )
    };
    assert!(failed_gates(&evaluate_checks(&now(6))).is_empty(), "a single reboot is not flapping");

    let (name, _, evidence) = only_failed_gate(&now(7));
    assert_eq!(name, "steady");
    assert!(evidence.contains("is flapping: NotReady 2 times since the run started"), "{evidence}");

    // A node that has been Ready for two minutes passes.
    let last = Stamp(NOW.0 - 120_000);
    let recovered = [("worker-1".into(), NotReadyCount { total: 7, recent: 3, last })];
    assert!(
        failed_gates(&evaluate_checks(&GateInput { flaps: Some(Ok(recovered.into())), ..now(7) })).is_empty()
    );

    // A node that was already flapping is ignored.
    let unsteady = build_baseline(&with_flaps(rebooted_input(initial_checkpoint()), 5, 4));
    assert_eq!(unsteady.describe(), ["worker-1 is flapping"]);
    assert!(
        failed_gates(&evaluate_checks(&with_flaps(
            rebooted_input(Checkpoint { baseline: unsteady, ..initial_checkpoint() }),
            30,
            9
        )))
        .is_empty()
    );
}

#[test]
fn deserializes_legacy_baseline_format() {
    let old: Baseline = serde_json::from_str("[\"kube-system/ReplicaSet coredns-6f\"]").unwrap();
    let failing = [dns_pod("dns-a", false), dns_pod("dns-b", false), proxy_pod("cp-1", false)];
    let all: Vec<&PodRow> = failing.iter().collect();
    let names: Vec<&str> =
        crate::check::gate::baseline::new_failures(&old, &all, &failing.iter().cloned().collect())
            .iter()
            .map(|pod| pod.key.name.as_str())
            .collect();
    assert_eq!(names, ["proxy-cp-1-false"]);
    let new = Baseline { nodes: BTreeSet::from(["w".into()]), ..Baseline::default() };
    let text = serde_json::to_string(&new).unwrap();
    assert_eq!(serde_json::from_str::<Baseline>(&text).unwrap(), new);
}

#[test]
fn only_a_single_check_overlooks_a_new_pod_that_is_starting() {
    let new = PodRow {
        created: Some(Stamp(NOW.0 - 10_000)),
        restarts: 0,
        ready_changed: None,
        ..dns_pod("dns-a", false)
    };
    for (pod, is_single_reading, offenders) in [
        (new.clone(), true, 0),
        (new.clone(), false, 1),
        (PodRow { restarts: 1, ..new.clone() }, true, 1),
        (PodRow { waiting: Some("ErrImagePull".into()), ..new.clone() }, true, 1),
        (PodRow { created: Some(Stamp(NOW.0 - 40_000)), ..new }, true, 1),
    ] {
        let input = GateInput { is_single_reading, ..return_input(Vec::new(), vec![pod.clone()]) };
        assert_eq!(offender_titles(&input).len(), offenders, "{pod:?}");
    }
}

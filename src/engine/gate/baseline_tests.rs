//! Tests that checks ignore pre-existing problems with pods, workers and flapping nodes, and nothing else.

use super::tests::{NOW, back, before, only_closed, pod, set, set_pods};
use super::*;
use crate::backend::kube::NotReadyCount;
use crate::domain::baseline::Baseline;
use crate::domain::node::{NodeRow, Readiness};
use crate::domain::pod::{Owner, PodRow};
use crate::domain::time::Stamp;
use crate::engine::checkpoint::Checkpoint;
use std::collections::BTreeSet;

fn dns(name: &str, ready: bool) -> PodRow {
    let owner = Owner {
        kind: "ReplicaSet".into(),
        name: "coredns-6f".into(),
        ..Owner::clone(&pod("x", "cp-1", false).owner.unwrap())
    };
    PodRow { owner: Some(owner.into()), ready, ..pod(name, "cp-1", false) }
}

fn proxy(node: &str, ready: bool) -> PodRow {
    PodRow { ready, ..pod(&format!("proxy-{node}-{ready}"), node, false) }
}

fn with(mut scene: GateInput, pods: Vec<PodRow>) -> GateInput {
    set_pods(&mut scene, |all| {
        all.retain(|pod| pod.mirror);
        all.extend(pods);
    });
    scene
}

/// Builds the input for the return of cp-2, with `first` as the pods at the start of the run.
fn after(first: Vec<PodRow>, now: Vec<PodRow>) -> GateInput {
    let baseline = baseline_of(&with(back(before()), first));
    with(back(Checkpoint { baseline, ..before() }), now)
}

fn blamed(scene: &GateInput) -> Vec<String> {
    let gates = judge(scene);
    closed(&gates).iter().flat_map(|gate| &gate.offenders).map(Offender::title).collect()
}

#[test]
fn exactly_what_is_new_is_named() {
    let first = || vec![dns("dns-a", false), dns("dns-b", true), proxy("worker-1", false)];
    assert!(blamed(&after(first(), first())).is_empty(), "as before");
    // The failing pod was replaced by another failing pod, so there is still only one.
    let replaced = vec![dns("dns-c", false), dns("dns-b", true), proxy("worker-1", false)];
    assert!(blamed(&after(first(), replaced)).is_empty());
    // A second failure in the same workload is new, as is the same DaemonSet failing on another node.
    let more = vec![dns("dns-a", false), dns("dns-b", false), proxy("worker-1", false), proxy("cp-3", false)];
    assert_eq!(blamed(&after(first(), more)), ["kube-system/proxy-cp-3-false", "kube-system/dns-b"]);
}

#[test]
fn one_that_recovered_excuses_no_other() {
    let first = vec![dns("dns-a", false), dns("dns-b", true)];
    let now = vec![dns("dns-a", true), dns("dns-b", false)];
    assert_eq!(blamed(&after(first, now)), ["kube-system/dns-b"]);
}

#[test]
fn the_offender_says_whose_it_is_and_since_when() {
    let pods = vec![PodRow { created: Some(Stamp(NOW.0 - 300_000)), ..dns("dns-b", false) }];
    let gates = judge(&after(Vec::new(), pods));
    let gate = closed(&gates)[0];
    let line = gate.offenders[0].line(NOW);
    assert!(
        line.starts_with(
            "Pod kube-system/dns-b is not Ready | owner: ReplicaSet kube-system/coredns-6f | for 5m"
        ),
        "{line}"
    );
}

#[test]
fn workers_that_were_away_before_are_kept_apart_and_others_are_not() {
    let gone = |row: &mut NodeRow| row.readiness = Readiness::NotReady;
    let mut first = back(before());
    set(&mut first, "worker-1", gone);
    let checkpoint = Checkpoint { baseline: baseline_of(&first), ..before() };
    assert_eq!(checkpoint.baseline.words(), ["worker-1 is not Ready"]);
    let mut known = back(checkpoint);
    set(&mut known, "worker-1", gone);
    assert!(closed(&judge(&known)).is_empty());
    let mut new = back(before());
    set(&mut new, "worker-1", gone);
    let (name, _, words) = only_closed(&new);
    assert_eq!((name.as_str(), words.as_str()), ("workers", "worker-1 is not Ready"));
    // The same roll took this node down on purpose.
    let ReadingPurpose::Return { checkpoint, .. } = new.purpose.clone() else { panic!("a return") };
    new.purpose =
        ReadingPurpose::Return { checkpoint, steady: None, beside: BTreeSet::from(["worker-1".into()]) };
    assert!(closed(&judge(&new)).is_empty());
}

#[test]
fn a_node_that_comes_and_goes_is_told_although_both_readings_are_good() {
    let first = back(before());
    let steady = Steady::of(&first);
    let mut second = back(before());
    let ReadingPurpose::Return { checkpoint, .. } = second.purpose.clone() else { panic!("a return") };
    second.purpose =
        ReadingPurpose::Return { checkpoint, steady: Some(Box::new(steady)), beside: BTreeSet::new() };
    assert!(closed(&judge(&second)).is_empty());
    set(&mut second, "worker-1", |row| row.ready_since = Some(NOW));
    let (name, _, words) = only_closed(&second);
    assert_eq!(
        (name.as_str(), words.as_str()),
        ("workers", "worker-1 stopped being Ready between two readings")
    );
}

#[test]
fn a_pod_that_starts_again_between_two_readings_does_not_pass() {
    let pods = |restarts| vec![PodRow { restarts, ..dns("dns-a", true) }];
    let steady = Steady::of(&with(back(before()), pods(3)));
    let mut second = with(back(before()), pods(3));
    let ReadingPurpose::Return { checkpoint, .. } = second.purpose.clone() else { panic!("a return") };
    second.purpose =
        ReadingPurpose::Return { checkpoint, steady: Some(Box::new(steady)), beside: BTreeSet::new() };
    assert!(closed(&judge(&second)).is_empty());
    let second = with(second, pods(4));
    let (name, _, words) = only_closed(&second);
    assert_eq!(name, "critical-pods");
    assert!(words.contains("restarted between two readings (3, then 4 times)"), "{words}");
}

#[test]
fn how_often_a_node_went_is_counted_from_the_beginning() {
    let stops =
        |total, recent| Some(Ok([("worker-1".into(), NotReadyCount { total, recent, last: NOW })].into()));
    let at = |scene: GateInput, total, recent| GateInput { flaps: stops(total, recent), ..scene };
    let baseline = baseline_of(&at(back(before()), 5, 1));
    let now = |total| at(back(Checkpoint { baseline: baseline.clone(), ..before() }), total, 3);
    assert!(closed(&judge(&now(6))).is_empty(), "somebody rebooted it");
    let (name, _, words) = only_closed(&now(7));
    assert_eq!(name, "steady");
    assert!(words.contains("is unstable: it was not Ready 2 times since the beginning"), "{words}");
    // A node that has been Ready for two minutes passes.
    let last = Stamp(NOW.0 - 120_000);
    let calm = [("worker-1".into(), NotReadyCount { total: 7, recent: 3, last })];
    assert!(closed(&judge(&GateInput { flaps: Some(Ok(calm.into())), ..now(7) })).is_empty());
    // A node that was already flapping is ignored.
    let unsteady = baseline_of(&at(back(before()), 5, 4));
    assert_eq!(unsteady.words(), ["worker-1 is unstable"]);
    assert!(closed(&judge(&at(back(Checkpoint { baseline: unsteady, ..before() }), 30, 9))).is_empty());
}

#[test]
fn journals_of_before_are_still_read() {
    let old: Baseline = serde_json::from_str("[\"kube-system/ReplicaSet coredns-6f\"]").unwrap();
    let off = [dns("dns-a", false), dns("dns-b", false), proxy("cp-1", false)];
    let all: Vec<&PodRow> = off.iter().collect();
    let names: Vec<&str> = super::baseline::blamed(&old, &all, &off.iter().cloned().collect())
        .iter()
        .map(|pod| pod.key.name.as_str())
        .collect();
    assert_eq!(names, ["proxy-cp-1-false"]);
    let new = Baseline { nodes: BTreeSet::from(["w".into()]), ..Baseline::default() };
    let text = serde_json::to_string(&new).unwrap();
    assert_eq!(serde_json::from_str::<Baseline>(&text).unwrap(), new);
}

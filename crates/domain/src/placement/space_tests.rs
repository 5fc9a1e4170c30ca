//! Tests for the scheduling model, with cases for each scheduler filter.

use super::*;
use crate::node::{Readiness, sample as node_sample};
use crate::placement::{Amounts, NodeTerm, Rules, Toleration};
use crate::selector::{Requirement, Selector, SelectorOperator};

fn node(name: &str, zone: &str) -> NodeRow {
    let labels =
        [("kubernetes.io/hostname", name), ("zone", zone)].map(|(key, value)| (key.into(), value.into()));
    NodeRow {
        name: name.into(),
        labels: labels.into(),
        allocatable: Some(Amounts { cpu_milli: 1000, memory: 1000, others: None }),
        ..node_sample()
    }
}

fn pod(name: &str, on: &str, app: &str) -> PodRow {
    PodRow { node: Some(on.into()), ..crate::pod::sample_of("shop", app, name) }
}

fn with(rules: Rules) -> PodRow {
    PodRow { rules: Some(rules.into()), node: None, ..pod("new", "", "web") }
}

fn web() -> Selector {
    Selector { labels: BTreeMap::from([("app".into(), "web".into())]), ..Selector::default() }
}

fn cluster(nodes: &[NodeRow], pods: &[PodRow], volumes: &[VolumeRow]) -> ClusterState {
    let mut cluster = ClusterState::of(nodes.to_vec(), pods.to_vec(), []);
    cluster.volumes = volumes.iter().cloned().collect();
    cluster
}

fn homes(nodes: &[NodeRow], pods: &[PodRow], pod: &PodRow) -> (Vec<usize>, BTreeMap<Obstacle, usize>) {
    Space::around(&cluster(nodes, pods, &[]), [pod]).homes(pod)
}

/// Returns the obstacle that keeps `pod` off node `b`, given the other pods.
fn at_b(change: impl Fn(&mut NodeRow), others: &[PodRow], pod: &PodRow) -> Option<Obstacle> {
    let mut nodes = [node("a", "1"), node("b", "2")];
    change(&mut nodes[1]);
    let (homes, mut obstacles) = homes(&nodes, others, pod);
    obstacles.remove(&Obstacle::Selector);
    if homes.contains(&1) { None } else { obstacles.into_keys().next_back() }
}

#[test]
fn nodes_that_are_closed_to_a_pod() {
    let plain = pod("new", "", "web");
    let same = |_: &mut NodeRow| {};
    assert_eq!(at_b(same, &[], &plain), None);
    assert_eq!(at_b(|node| node.cordoned = true, &[], &plain), Some(Obstacle::Cordoned));
    let tolerant = PodRow { tolerates_cordon: true, ..plain.clone() };
    assert_eq!(at_b(|node| node.cordoned = true, &[], &tolerant), None);
    assert_eq!(at_b(|node| node.readiness = Readiness::Unknown, &[], &plain), Some(Obstacle::NotReady));
    let tainted = |node: &mut NodeRow| node.taints = vec!["gpu=yes:NoSchedule".into()];
    assert_eq!(at_b(tainted, &[], &plain), Some(Obstacle::Taint("gpu".into())));
    let toleration = Toleration { key: "gpu".into(), exists: true, ..Toleration::default() };
    assert_eq!(at_b(tainted, &[], &with(Rules { tolerations: vec![toleration], ..Rules::default() })), None);
    let soft = |node: &mut NodeRow| node.taints = vec!["gpu=yes:PreferNoSchedule".into()];
    assert_eq!(at_b(soft, &[], &plain), None);
    let selecting = PodRow { node_selector: BTreeMap::from([("zone".into(), "3".into())]).into(), ..plain };
    let nodes = [node("a", "1")];
    assert_eq!(homes(&nodes, &[], &selecting).1.keys().next(), Some(&Obstacle::Selector));
}

#[test]
fn nodes_that_have_too_little() {
    let asks = |cpu_milli, memory| PodRow {
        requests: Amounts { cpu_milli, memory, others: None },
        ..pod("new", "", "web")
    };
    let busy = [PodRow { key: pod("x", "b", "db").key, node: Some("b".into()), ..asks(600, 10) }];
    let full = |pods: &[PodRow], asks: &PodRow| {
        let nodes = [node("b", "2")];
        homes(&nodes, pods, asks).1.into_keys().next()
    };
    assert_eq!(full(&busy, &asks(400, 0)), None);
    assert_eq!(full(&busy, &asks(401, 0)), Some(Obstacle::Cpu));
    assert_eq!(full(&busy, &asks(0, 991)), Some(Obstacle::Memory));
    assert_eq!(full(&busy, &asks(0, 0)), None);
    let finished = [PodRow { phase: crate::pod::PodPhase::Succeeded, ..busy[0].clone() }];
    assert_eq!(full(&finished, &asks(1000, 1000)), None, "what has ended takes no room");
    assert_eq!(at_b(|node| node.pod_capacity = Some(0), &[], &asks(0, 0)), Some(Obstacle::Full));
    let gpu = Amounts { others: Some(Box::new(BTreeMap::from([("gpu".into(), 1)]))), ..Amounts::default() };
    assert_eq!(full(&[], &PodRow { requests: gpu, ..asks(0, 0) }), Some(Obstacle::Other("gpu".into())));
    let ports = with(Rules { ports: vec!["80/TCP".into()], ..Rules::default() });
    let taken = [PodRow { key: pod("x", "b", "db").key, node: Some("b".into()), ..ports.clone() }];
    assert_eq!(full(&taken, &ports), Some(Obstacle::Port));
    let at = |address: &str| with(Rules { ports: vec![format!("{address}:80/TCP")], ..Rules::default() });
    assert_eq!(full(&taken, &at("10.0.0.1")), Some(Obstacle::Port), "it is taken on every address");
    let taken = [PodRow { rules: at("10.0.0.1").rules, ..taken[0].clone() }];
    assert_eq!(full(&taken, &at("10.0.0.1")), Some(Obstacle::Port));
    assert_eq!(full(&taken, &ports), Some(Obstacle::Port));
    assert_eq!(full(&taken, &at("127.0.0.1")), None);
}

#[test]
fn pods_that_must_not_or_must_meet() {
    let term = |topology: &str| PodTerm { selector: web(), topology: topology.into(), ..PodTerm::default() };
    let apart = |topology: &str| Rules { apart: vec![term(topology)], ..Rules::default() };
    let here = [pod("x", "b", "web")];
    let off = |pods: &[PodRow], pod: &PodRow| {
        let nodes = [node("a", "1"), node("b", "1")];
        homes(&nodes, pods, pod).1
    };
    assert_eq!(off(&here, &with(apart("kubernetes.io/hostname"))), BTreeMap::from([(Obstacle::Apart, 1)]));
    assert_eq!(off(&here, &with(apart("zone"))), BTreeMap::from([(Obstacle::Apart, 2)]));
    // The anti-affinity of an existing pod applies too.
    let lonely = [PodRow { rules: with(apart("kubernetes.io/hostname")).rules, ..pod("x", "b", "db") }];
    assert_eq!(off(&lonely, &pod("new", "", "web")), BTreeMap::from([(Obstacle::Apart, 1)]));
    let near = with(Rules { near: vec![term("kubernetes.io/hostname")], ..Rules::default() });
    assert_eq!(off(&here, &near), BTreeMap::from([(Obstacle::Near, 1)]));
    assert_eq!(off(&[], &near), BTreeMap::new(), "the first of its kind may start anywhere");
    let other = PodRow { labels: BTreeMap::new().into(), ..near };
    assert_eq!(off(&[], &other), BTreeMap::from([(Obstacle::Near, 2)]));
    // With two terms, a single pod must match both.
    let of_db = PodTerm { selector: Selector::default(), namespaces: vec!["data".into()], ..term("zone") };
    let both = with(Rules { near: vec![term("kubernetes.io/hostname"), of_db], ..Rules::default() });
    assert_eq!(off(&here, &both), BTreeMap::from([(Obstacle::Near, 2)]));
}

#[test]
fn a_cordoned_place_still_counts_for_the_spread() {
    let spread = Spread {
        selector: web(),
        topology: "kubernetes.io/hostname".into(),
        skew: 1,
        least_places: 1,
        ..Spread::default()
    };
    let nodes = [NodeRow { cordoned: true, ..node("a", "1") }, node("b", "2")];
    let here = [pod("x", "b", "web")];
    let asks = |spread: Spread| with(Rules { spread: vec![spread], ..Rules::default() });
    let on = |pod: &PodRow| homes(&nodes, &here, pod);
    let (found, obstacles) = on(&asks(spread.clone()));
    assert!(found.is_empty() && obstacles.contains_key(&Obstacle::Spread), "{obstacles:?}");
    assert_eq!(on(&asks(Spread { honors_taints: true, ..spread.clone() })).0, [1]);
    assert_eq!(on(&asks(Spread { skew: 2, ..spread.clone() })).0, [1]);
    // A node that lacks the label of one hard constraint counts for none of them.
    let mut bare = node("c", "1");
    bare.labels.remove("zone");
    let nodes = [node("b", "2"), bare];
    let over = |topology: &str| Spread { topology: topology.into(), ..spread.clone() };
    let both = with(Rules { spread: vec![over("kubernetes.io/hostname"), over("zone")], ..Rules::default() });
    assert_eq!(homes(&nodes, &here, &both).0, [0]);
}

#[test]
fn a_selector_or_a_volume_may_tie_a_pod_to_a_node() {
    let nodes = [node("a", "1"), node("b", "2")];
    let named = |values: &[&str]| Requirement {
        key: "metadata.name".into(),
        operator: SelectorOperator::In,
        values: values.iter().map(|value| (*value).to_owned()).collect(),
    };
    let term = |values| NodeTerm { expressions: Vec::new(), fields: vec![named(values)] };
    let known = cluster(&nodes, &[], &[]);
    let space = Space::around(&known, []);
    let rules = |values| Rules { node_terms: Some(vec![term(values)]), ..Rules::default() };
    assert_eq!(space.tied_to(&with(rules(&["b"]))).map(NodeName::as_str), Some("b"));
    assert_eq!(space.tied_to(&with(rules(&["a", "b"]))), None);
    let volume = VolumeRow {
        name: "pv".into(),
        claim: Some(("shop".into(), "data".into())),
        terms: vec![term(&["a"])],
        driver: None,
    };
    let known = cluster(&nodes, &[], std::slice::from_ref(&volume));
    let space = Space::around(&known, []);
    let bound = PodRow { claims: vec!["data".into()], ..pod("new", "", "db") };
    assert_eq!(space.tied_to(&bound).map(NodeName::as_str), Some("a"));
    assert_eq!(space.homes(&bound).1, BTreeMap::from([(Obstacle::Volume, 1)]));
    let rules = Rules { ephemeral: vec!["scratch".into()], ..Rules::default() };
    let scratch = PodRow { claims: vec!["new-scratch".into()], ..with(rules) };
    let volume = VolumeRow { claim: Some(("shop".into(), "new-scratch".into())), ..volume };
    let known = cluster(&nodes, &[], &[volume]);
    let space = Space::around(&known, []);
    assert_eq!(
        (space.tied_to(&scratch), space.homes(&scratch).0.len()),
        (None, 2),
        "the next pod has a new one"
    );
}

//! Tests for the scheduling model, with cases for each scheduler filter.

use super::*;
use crate::base::labels::Labels;
use crate::base::selector::{Requirement, Selector, SelectorOperator};
use crate::cluster::node::{Readiness, sample as node_sample};
use crate::cluster::scheduling::{NodeTerm, ResourceAmounts, SchedulingRules, Toleration};
use crate::cluster::scheduling::{PodTerm, Spread};
use crate::forecast::placement::Obstacle;
use std::collections::BTreeMap;

fn node(name: &str, zone: &str) -> NodeRow {
    let labels = [("kubernetes.io/hostname", name), ("zone", zone)];
    NodeRow {
        name: name.into(),
        labels: labels.into(),
        allocatable: Some(ResourceAmounts { cpu_milli: 1000, memory: 1000, others: None }),
        ..node_sample()
    }
}

fn pod(name: &str, node_name: &str, app: &str) -> PodRow {
    PodRow { node: Some(node_name.into()), ..crate::cluster::pod::sample_of("shop", app, name) }
}

fn pod_with(rules: SchedulingRules) -> PodRow {
    PodRow { node: None, ..pod("new", "", "web") }.with_spec(|spec| spec.rules = Some(rules.into()))
}

fn web() -> Selector {
    Selector { labels: [("app", "web")].into(), ..Selector::default() }
}

fn cluster(nodes: &[NodeRow], pods: &[PodRow], volumes: &[VolumeRow]) -> ClusterState {
    let mut cluster = ClusterState::from_rows(nodes.to_vec(), pods.to_vec(), []);
    cluster.volumes = volumes.iter().cloned().collect();
    cluster
}

fn feasible(nodes: &[NodeRow], pods: &[PodRow], pod: &PodRow) -> (Vec<usize>, BTreeMap<Obstacle, usize>) {
    SchedulingModel::for_pods(&cluster(nodes, pods, &[]), [pod]).feasible_nodes(pod)
}

/// Returns the obstacle that keeps `pod` off node `b`, given the other pods.
fn obstacle_on_b(change: impl Fn(&mut NodeRow), others: &[PodRow], pod: &PodRow) -> Option<Obstacle> {
    let mut nodes = [node("a", "1"), node("b", "2")];
    change(&mut nodes[1]);
    let (fitting, mut obstacles) = feasible(&nodes, others, pod);
    obstacles.remove(&Obstacle::Selector);
    if fitting.contains(&1) { None } else { obstacles.into_keys().next_back() }
}

#[test]
fn filters_by_cordon_readiness_taint_and_selector() {
    let plain = pod("new", "", "web");
    let same = |_: &mut NodeRow| {};
    assert_eq!(obstacle_on_b(same, &[], &plain), None);
    assert_eq!(obstacle_on_b(|node| node.cordoned = true, &[], &plain), Some(Obstacle::Cordoned));

    let tolerant = plain.clone().with_spec(|spec| spec.tolerates_cordon = true);
    assert_eq!(obstacle_on_b(|node| node.cordoned = true, &[], &tolerant), None);
    assert_eq!(
        obstacle_on_b(|node| node.readiness = Readiness::Unknown, &[], &plain),
        Some(Obstacle::NotReady)
    );

    let tainted = |node: &mut NodeRow| node.taints = vec!["gpu=yes:NoSchedule".into()];
    assert_eq!(obstacle_on_b(tainted, &[], &plain), Some(Obstacle::Taint("gpu".into())));

    let toleration = Toleration { key: "gpu".into(), exists: true, ..Toleration::default() };
    assert_eq!(
        obstacle_on_b(
            tainted,
            &[],
            &pod_with(SchedulingRules { tolerations: vec![toleration], ..SchedulingRules::default() })
        ),
        None
    );

    let soft = |node: &mut NodeRow| node.taints = vec!["gpu=yes:PreferNoSchedule".into()];
    assert_eq!(obstacle_on_b(soft, &[], &plain), None);
    let selecting = plain.with_spec(|spec| spec.node_selector = Labels::from([("zone", "3")]).into());
    let nodes = [node("a", "1")];
    assert_eq!(feasible(&nodes, &[], &selecting).1.keys().next(), Some(&Obstacle::Selector));
}

#[test]
fn filters_by_resources_and_host_ports() {
    let requesting = |cpu_milli, memory| {
        pod("new", "", "web")
            .with_spec(|spec| spec.requests = ResourceAmounts { cpu_milli, memory, others: None })
    };
    let busy = [PodRow { key: pod("x", "b", "db").key, node: Some("b".into()), ..requesting(600, 10) }];
    let first_obstacle = |pods: &[PodRow], requesting: &PodRow| {
        let nodes = [node("b", "2")];
        feasible(&nodes, pods, requesting).1.into_keys().next()
    };
    assert_eq!(first_obstacle(&busy, &requesting(400, 0)), None);
    assert_eq!(first_obstacle(&busy, &requesting(401, 0)), Some(Obstacle::Cpu));
    assert_eq!(first_obstacle(&busy, &requesting(0, 991)), Some(Obstacle::Memory));
    assert_eq!(first_obstacle(&busy, &requesting(0, 0)), None);

    let finished = [PodRow { phase: crate::cluster::pod::PodPhase::Succeeded, ..busy[0].clone() }];
    assert_eq!(first_obstacle(&finished, &requesting(1000, 1000)), None, "finished pods use no capacity");
    assert_eq!(
        obstacle_on_b(|node| node.pod_capacity = Some(0), &[], &requesting(0, 0)),
        Some(Obstacle::TooManyPods)
    );

    let gpu = ResourceAmounts {
        others: Some(Box::new(BTreeMap::from([("gpu".into(), 1)]))),
        ..ResourceAmounts::default()
    };
    assert_eq!(
        first_obstacle(&[], &requesting(0, 0).with_spec(|spec| spec.requests = gpu)),
        Some(Obstacle::Other("gpu".into()))
    );

    let ports = pod_with(SchedulingRules { ports: vec!["80/TCP".into()], ..SchedulingRules::default() });
    let taken = [PodRow { key: pod("x", "b", "db").key, node: Some("b".into()), ..ports.clone() }];
    assert_eq!(first_obstacle(&taken, &ports), Some(Obstacle::Port));

    let bound_to = |address: &str| {
        pod_with(SchedulingRules { ports: vec![format!("{address}:80/TCP")], ..SchedulingRules::default() })
    };
    assert_eq!(
        first_obstacle(&taken, &bound_to("10.0.0.1")),
        Some(Obstacle::Port),
        "it is taken on every address"
    );

    let taken = [taken[0].clone().with_spec(|spec| spec.rules = bound_to("10.0.0.1").rules.clone())];
    assert_eq!(first_obstacle(&taken, &bound_to("10.0.0.1")), Some(Obstacle::Port));
    assert_eq!(first_obstacle(&taken, &ports), Some(Obstacle::Port));
    assert_eq!(first_obstacle(&taken, &bound_to("127.0.0.1")), None);
}

#[test]
fn filters_by_pod_affinity_and_anti_affinity() {
    let term = |topology: &str| PodTerm { selector: web(), topology: topology.into(), ..PodTerm::default() };
    let apart =
        |topology: &str| SchedulingRules { apart: vec![term(topology)], ..SchedulingRules::default() };
    let existing = [pod("x", "b", "web")];
    let obstacles_for = |pods: &[PodRow], pod: &PodRow| {
        let nodes = [node("a", "1"), node("b", "1")];
        feasible(&nodes, pods, pod).1
    };

    assert_eq!(
        obstacles_for(&existing, &pod_with(apart("kubernetes.io/hostname"))),
        BTreeMap::from([(Obstacle::PodAntiAffinity, 1)])
    );
    assert_eq!(
        obstacles_for(&existing, &pod_with(apart("zone"))),
        BTreeMap::from([(Obstacle::PodAntiAffinity, 2)])
    );

    // The anti-affinity of an existing pod applies too.
    let exclusive = [pod("x", "b", "db")
        .with_spec(|spec| spec.rules = pod_with(apart("kubernetes.io/hostname")).rules.clone())];
    assert_eq!(
        obstacles_for(&exclusive, &pod("new", "", "web")),
        BTreeMap::from([(Obstacle::PodAntiAffinity, 1)])
    );

    let near = pod_with(SchedulingRules {
        near: vec![term("kubernetes.io/hostname")],
        ..SchedulingRules::default()
    });
    assert_eq!(obstacles_for(&existing, &near), BTreeMap::from([(Obstacle::PodAffinity, 1)]));
    assert_eq!(obstacles_for(&[], &near), BTreeMap::new(), "the first of its kind may start anywhere");

    let other = PodRow { labels: Labels::default().into(), ..near };
    assert_eq!(obstacles_for(&[], &other), BTreeMap::from([(Obstacle::PodAffinity, 2)]));

    // With two terms, a single pod must match both.
    let of_db = PodTerm { selector: Selector::default(), namespaces: vec!["data".into()], ..term("zone") };
    let both = pod_with(SchedulingRules {
        near: vec![term("kubernetes.io/hostname"), of_db],
        ..SchedulingRules::default()
    });
    assert_eq!(obstacles_for(&existing, &both), BTreeMap::from([(Obstacle::PodAffinity, 2)]));
}

#[test]
fn cordoned_node_counts_for_topology_spread() {
    let spread = Spread {
        selector: web(),
        topology: "kubernetes.io/hostname".into(),
        skew: 1,
        least_places: 1,
        ..Spread::default()
    };

    let nodes = [NodeRow { cordoned: true, ..node("a", "1") }, node("b", "2")];
    let existing = [pod("x", "b", "web")];
    let with_spread =
        |spread: Spread| pod_with(SchedulingRules { spread: vec![spread], ..SchedulingRules::default() });
    let schedule = |pod: &PodRow| feasible(&nodes, &existing, pod);
    let (found, obstacles) = schedule(&with_spread(spread.clone()));
    assert!(found.is_empty() && obstacles.contains_key(&Obstacle::Spread), "{obstacles:?}");
    assert_eq!(schedule(&with_spread(Spread { honors_taints: true, ..spread.clone() })).0, [1]);
    assert_eq!(schedule(&with_spread(Spread { skew: 2, ..spread.clone() })).0, [1]);

    // A node that lacks the label of one hard constraint counts for none of them.
    let mut bare = node("c", "1");
    bare.labels.remove("zone");

    let nodes = [node("b", "2"), bare];
    let over = |topology: &str| Spread { topology: topology.into(), ..spread.clone() };
    let both = pod_with(SchedulingRules {
        spread: vec![over("kubernetes.io/hostname"), over("zone")],
        ..SchedulingRules::default()
    });
    assert_eq!(feasible(&nodes, &existing, &both).0, [0]);
}

#[test]
fn affinity_or_volume_pins_pod_to_node() {
    let nodes = [node("a", "1"), node("b", "2")];
    let named = |values: &[&str]| Requirement {
        key: "metadata.name".into(),
        operator: SelectorOperator::In,
        values: values.iter().map(|value| (*value).to_owned()).collect(),
    };
    let term = |values| NodeTerm { expressions: Vec::new(), fields: vec![named(values)] };

    let state = cluster(&nodes, &[], &[]);
    let rules =
        |values| SchedulingRules { node_terms: Some(vec![term(values)]), ..SchedulingRules::default() };
    let (pinned, free) = (pod_with(rules(&["b"])), pod_with(rules(&["a", "b"])));
    let model = SchedulingModel::for_pods(&state, []);
    assert_eq!(model.pinned_node(&pinned).map(NodeName::as_str), Some("b"));
    assert_eq!(model.pinned_node(&free), None);

    let volume = VolumeRow {
        name: "pv".into(),
        claim: Some(("shop".into(), "data".into())),
        terms: vec![term(&["a"])],
        ..VolumeRow::default()
    };

    let state = cluster(&nodes, &[], std::slice::from_ref(&volume));
    let bound = PodRow { claims: vec!["data".into()], ..pod("new", "", "db") };
    let mut model = SchedulingModel::for_pods(&state, []);
    assert_eq!(model.pinned_node(&bound).map(NodeName::as_str), Some("a"));
    assert_eq!(model.feasible_nodes(&bound).1, BTreeMap::from([(Obstacle::Volume, 1)]));

    let rules = SchedulingRules { ephemeral: vec!["scratch".into()], ..SchedulingRules::default() };
    let scratch = PodRow { claims: vec!["new-scratch".into()], ..pod_with(rules) };
    let volume = VolumeRow { claim: Some(("shop".into(), "new-scratch".into())), ..volume };
    let state = cluster(&nodes, &[], &[volume]);
    let mut model = SchedulingModel::for_pods(&state, []);
    assert_eq!(
        (model.pinned_node(&scratch), model.feasible_nodes(&scratch).0.len()),
        (None, 2),
        "the next pod has a new one"
    );
}

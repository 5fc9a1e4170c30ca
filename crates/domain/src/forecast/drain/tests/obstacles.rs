//! Tests for what stands in the way of one node's drain.

use super::*;
use crate::health::drain_obstacles::{DrainObstacles, ObstacleKind};

fn obstacles_on(nodes: &[NodeRow], pods: &[PodRow], budgets: &[BudgetRow]) -> DrainObstacles {
    let cluster = cluster(nodes, pods, budgets);
    DrainObstacles::of(
        &mut Forecaster::new(&forecast_input(&cluster)),
        &"worker-1".into(),
        &DrainOptions::default(),
    )
}

fn kinds(obstacles: &DrainObstacles) -> Vec<ObstacleKind> {
    obstacles.phrases().into_iter().map(|(kind, _)| kind).collect()
}

#[test]
fn blocked_pod_is_no_downtime_and_does_not_move() {
    let nodes = ["worker-1", "worker-2"].map(node);
    let found = obstacles_on(&nodes, &[pod("a", "web"), pod("b", "db")], &[budget("web", 0, 1, 1, 1)]);

    let subjects: Vec<_> = found.found.iter().map(|it| (it.kind, it.subject.as_str())).collect();
    assert_eq!(subjects, [(ObstacleKind::Budget, "shop/web"), (ObstacleKind::Downtime, "shop/db")]);
    assert_eq!((found.budgets.len(), found.moving.len()), (1, 1));
}

#[test]
fn replacement_without_a_node_lacks_capacity() {
    let nodes = [node("worker-1"), NodeRow { cordoned: true, ..node("worker-2") }];
    let found = obstacles_on(&nodes, &[pod("a", "web")], &[]);
    assert_eq!(kinds(&found), [ObstacleKind::LastReplica, ObstacleKind::Capacity]);
}

#[test]
fn refused_pod_is_not_stuck() {
    let mut cached = pod("a", "web");
    cached.empty_dirs.push("cache".into());
    let found = obstacles_on(&["worker-1", "worker-2"].map(node), &[cached], &[]);
    assert_eq!(kinds(&found), [ObstacleKind::Downtime, ObstacleKind::Refused]);
}

#[test]
fn missing_flag_does_not_hide_the_pdb_behind_it() {
    let mut cached = pod("a", "web");
    cached.empty_dirs.push("cache".into());
    let found = obstacles_on(&["worker-1", "worker-2"].map(node), &[cached], &[budget("web", 0, 1, 1, 1)]);
    assert_eq!(kinds(&found), [ObstacleKind::Budget, ObstacleKind::Refused]);
}

/// Returns a replica on each of `nodes`. They cannot share a node.
fn one_on_each(nodes: &[&str], rules: &SchedulingRules) -> Vec<PodRow> {
    let replica = |node: &&str| {
        let mut replica = PodRow { node: Some((*node).into()), ..pod(node, "api") };
        replica.rules = Some(rules.clone().into());
        replica
    };
    nodes.iter().map(replica).collect()
}

#[test]
fn replica_that_runs_once_per_node_is_no_lack_of_capacity() {
    let term = crate::cluster::scheduling::PodTerm {
        selector: crate::base::selector::parse("app=api").unwrap(),
        topology: "kubernetes.io/hostname".into(),
        ..Default::default()
    };
    let anti_affinity = SchedulingRules { apart: vec![term], ..SchedulingRules::default() };
    let host_port = SchedulingRules { ports: vec!["80/TCP".into()], ..SchedulingRules::default() };

    for rules in [anti_affinity, host_port] {
        let mut pods = one_on_each(&["worker-1", "worker-2"], &rules);
        let with_third = |third: NodeRow, pods: &[PodRow]| {
            obstacles_on(&[node("worker-1"), node("worker-2"), third], pods, &[])
        };
        let reserved = || NodeRow { taints: vec!["gpu=true:NoSchedule".into()], ..node("worker-3") };

        let by_design = with_third(reserved(), &pods);
        let summary: Vec<_> = by_design.summary().into_iter().map(|(kind, _)| kind).collect();
        assert_eq!(summary, [None, Some(ObstacleKind::OnePerNode)]);

        let cordoned = NodeRow { cordoned: true, ..node("worker-3") };
        assert_eq!(kinds(&with_third(cordoned, &pods)), [ObstacleKind::Capacity]);

        pods[0].empty_dirs.push("cache".into());
        assert_eq!(kinds(&with_third(reserved(), &pods)), [ObstacleKind::Refused, ObstacleKind::OnePerNode]);

        pods[1].has_ready_condition = false;
        assert!(with_third(reserved(), &pods).has(ObstacleKind::Capacity), "no other replica serves");
    }
}

#[test]
fn configured_surge_replaces_a_block_only_where_it_can_work() {
    let with_surge = |nodes: &[NodeRow], pod: PodRow| {
        let cluster = cluster(nodes, &[pod], &[budget("web", 0, 1, 1, 1)]);
        let options = DrainOptions { surge: true, ..DrainOptions::default() };
        DrainObstacles::of(&mut Forecaster::new(&forecast_input(&cluster)), &"worker-1".into(), &options)
    };
    let nodes = ["worker-1", "worker-2"].map(node);
    assert_eq!(kinds(&with_surge(&nodes, pod("a", "web"))), [ObstacleKind::Surge]);

    let with_volume = PodRow { claims: vec!["data".into()], ..pod("a", "web") };
    assert!(with_surge(&nodes, with_volume).is_blocked());
    let no_room = [node("worker-1"), NodeRow { cordoned: true, ..node("worker-2") }];
    assert!(with_surge(&no_room, pod("a", "web")).is_blocked());
}

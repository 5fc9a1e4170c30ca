//! Tests for what stands in the way of one node's drain.

use super::*;

fn obstacles_on(nodes: &[NodeRow], pods: &[PodRow], budgets: &[BudgetRow]) -> DrainObstacles {
    let cluster = cluster(nodes, pods, budgets);
    DrainObstacles::of(&forecast_input(&cluster), &"worker-1".into(), &DrainOptions::default())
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
    assert_eq!(kinds(&found), [ObstacleKind::Capacity, ObstacleKind::Downtime]);
}

#[test]
fn refused_pod_is_not_stuck() {
    let mut cached = pod("a", "web");
    cached.empty_dirs.push("cache".into());
    let found = obstacles_on(&["worker-1", "worker-2"].map(node), &[cached], &[]);
    assert_eq!(kinds(&found), [ObstacleKind::Refused]);
}

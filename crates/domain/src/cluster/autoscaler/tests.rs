//! Tests the prospects of an unschedulable pod, the end of a wait for its node, and the headroom of a cluster.

use super::NodeAutoscaler::{ClusterAutoscaler, Karpenter};
use super::NodeProspect::{Absent, Coming, Failed, Refused, Undecided};
use super::*;
use crate::cluster::node;
use crate::cluster::pod::{PodRow, sample};
use crate::cluster::scheduling::ResourceAmounts;
use crate::cluster::state::ClusterState;

const NOW: Stamp = Stamp(100_000_000);
const FULL: &str = "pod didn't trigger scale-up: 1 max node group size reached";

fn ago(seconds: i64) -> Stamp {
    Stamp(NOW.0 - seconds * 1000)
}

fn pending(age: i64) -> PodRow {
    let waiting = Some("Unschedulable: 0/3 nodes are available".to_owned());
    PodRow {
        node: None,
        has_ready_condition: false,
        waiting,
        created: Some(ago(age)),
        ..sample("shop", "web-1")
    }
}

fn status(age: i64, scale_up: ScaleUp) -> Autoscaling {
    let group = NodeGroup { name: "blue".into(), headroom: Some(0), is_unhealthy: false, scale_up };
    let status = ScalerStatus { updated: Some(ago(age)), groups: vec![group], ..ScalerStatus::default() };
    Autoscaling { status: Some(status), ..unpublished() }
}

fn unpublished() -> Autoscaling {
    Autoscaling { at: NOW, ..Autoscaling::default() }
}

impl Autoscaling {
    fn with(mut self, by: NodeAutoscaler, event: ScalingEvent, pod: &str, age: i64, text: &str) -> Self {
        let pod = (!pod.is_empty()).then(|| sample("shop", pod).key.uid);
        self.events.entry(by).or_default().add(event, pod, Statement { at: ago(age), text: text.into() });
        self
    }

    fn requested(self, by: NodeAutoscaler, pod: &str, age: i64) -> Self {
        self.with(by, ScalingEvent::Request(ago(age)), pod, age, "")
    }

    fn refused(self, age: i64) -> Self {
        self.with(ClusterAutoscaler, ScalingEvent::Refusal, "web-1", age, FULL)
    }

    fn failed(self, age: i64) -> Self {
        self.with(ClusterAutoscaler, ScalingEvent::Failure, "", age, "quota exceeded")
    }

    fn judge_with(self, node: NodeRow, pod: &PodRow) -> NodeProspect {
        let mut cluster = ClusterState::from_nodes([node]);
        cluster.autoscaling = Some(self.into());
        cluster.node_prospect(pod)
    }

    fn judge(self, age: i64) -> NodeProspect {
        self.judge_with(node::sample(), &pending(age))
    }
}

fn coming(seconds: u64) -> NodeProspect {
    Coming(Duration::from_secs(seconds))
}

#[test]
fn live_autoscaler_gets_a_minute_to_decide() {
    assert_eq!(unpublished().judge(5), Absent);
    assert_eq!(status(5, ScaleUp::Idle).judge(59), Undecided(ClusterAutoscaler));
    assert!(matches!(status(5, ScaleUp::Idle).judge(60), Refused(_)));
    let unread = Autoscaling { omits_decisions: true, ..status(5, ScaleUp::Idle) };
    assert_eq!(unread.judge(600), Undecided(ClusterAutoscaler));

    let labeled = NodeRow { labels: [(KARPENTER_LABEL, "default")].into(), ..node::sample() };
    assert_eq!(unpublished().judge_with(labeled.clone(), &pending(5)), Undecided(Karpenter));
    let without_pools = Autoscaling { pools: Some(Vec::new()), ..unpublished() };
    assert_eq!(without_pools.judge_with(labeled, &pending(5)), Absent);
}

#[test]
fn scale_up_counts_without_an_event_for_the_pod_unless_the_status_is_stale() {
    let growing = |age| status(age, ScaleUp::InProgress(Some(ago(200))));
    assert_eq!(growing(5).judge(100), coming(100));
    assert_eq!(growing(600).judge(100), Absent);
    assert_eq!(growing(600).requested(ClusterAutoscaler, "other", 610).judge(100), Absent);
    assert_eq!(unpublished().requested(ClusterAutoscaler, "other", 200).judge(100), coming(100));

    let expendable = pending(100).with_spec(|spec| spec.priority = -11);
    assert!(matches!(growing(5).judge_with(node::sample(), &expendable), Refused(_)));
}

#[test]
fn node_is_coming_until_shortly_after_it_is_ready() {
    let joined = |age| NodeRow { created: Some(ago(100)), ready_since: Some(ago(age)), ..node::sample() };
    assert_eq!(status(5, ScaleUp::Idle).judge_with(joined(30), &pending(200)), coming(100));
    assert!(matches!(status(5, ScaleUp::Idle).judge_with(joined(70), &pending(200)), Refused(_)));
    assert_eq!(unpublished().judge_with(joined(30), &pending(200)), Absent);
}

#[test]
fn refusal_is_quoted_and_outweighs_the_scale_up_of_another_pod() {
    let Refused(denial) = status(5, ScaleUp::InProgress(None)).refused(3).judge(10) else { panic!() };
    assert!(denial.reason.contains(FULL) && denial.advice.contains("blue"), "{denial:?}");
    assert_eq!(unpublished().refused(90).requested(ClusterAutoscaler, "web-1", 20).judge(100), coming(20));
    assert_eq!(unpublished().refused(3).requested(Karpenter, "web-1", 8).judge(10), coming(8));
}

#[test]
fn request_fails_unless_another_group_is_tried() {
    let requested = |scale_up| status(5, scale_up).requested(ClusterAutoscaler, "web-1", 200);
    assert_eq!(requested(ScaleUp::Idle).failed(300).judge(210), coming(200));
    assert_eq!(requested(ScaleUp::Idle).failed(10).judge(210), Undecided(ClusterAutoscaler));
    assert_eq!(requested(ScaleUp::InProgress(Some(ago(80)))).failed(90).judge(210), coming(200));
    assert!(matches!(requested(ScaleUp::Idle).failed(90).judge(210), Failed(_)));
    assert!(matches!(requested(ScaleUp::Backoff(String::new())).judge(210), Failed(_)));
    assert!(matches!(requested(ScaleUp::Idle).refused(5).judge(210), Failed(_)));
    assert!(matches!(unpublished().requested(Karpenter, "web-1", 901).judge(910), Failed(_)));
}

#[test]
fn pod_that_needs_one_host_never_waits() {
    let pinned = pending(5).with_spec(|spec| {
        spec.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    });
    assert_eq!(status(5, ScaleUp::InProgress(None)).judge_with(node::sample(), &pinned), Absent);
}

#[test]
fn refusal_ends_a_wait_in_vain_only_after_the_time_for_a_decision() {
    let refused = status(5, ScaleUp::Idle).refused(3).judge(10);
    for (waited, is_in_vain) in [(20, false), (200, true)] {
        let mut wait = NodeWait::default();
        assert_eq!(wait.update(None, "web", ago(waited)), NodeWaitState::Unread);
        assert!(wait.update(Some(&coming(1)), "web", ago(waited)).is_open());
        assert!(wait.update(Some(&coming(1)), "web", ago(1)).is_open());
        assert_eq!(matches!(wait.update(Some(&refused), "web", NOW), NodeWaitState::InVain(_)), is_in_vain);
    }

    let mut wait = NodeWait::default();
    wait.update(Some(&coming(1)), "web", ago(901));
    assert!(matches!(wait.update(Some(&coming(1)), "web", NOW), NodeWaitState::InVain(_)));
}

fn pool(grows_on_demand: bool, is_at_limit: bool) -> NodePool {
    NodePool { grows_on_demand, is_at_limit, ..NodePool::default() }
}

fn with_pools(pools: &[NodePool]) -> Autoscaling {
    Autoscaling { pools: Some(pools.to_vec()), ..unpublished() }
}

/// Returns a reading whose first node group is at its maximum, and whose second can add a node.
fn with_second_group(edit: fn(&mut NodeGroup)) -> Autoscaling {
    let mut group = NodeGroup { headroom: Some(1), ..NodeGroup::default() };
    edit(&mut group);
    let mut reading = status(5, ScaleUp::Idle);
    reading.status.as_mut().unwrap().groups.push(group);
    reading
}

fn growth(reading: &Autoscaling) -> Option<Growth> {
    Growth::according_to(reading, &ClusterState::from_nodes([node::sample()]))
}

#[test]
fn claim_is_a_coming_node_unless_it_is_stale_or_has_failed() {
    let claim = |age, failed: Option<i64>| NodeClaim {
        created: ago(age),
        failure: failed.map(|age| Statement { at: ago(age), text: "no capacity".into() }),
    };
    let judge = |claims| Autoscaling { claims: Some(claims), ..with_pools(&[pool(true, false)]) }.judge(100);

    assert_eq!(judge(vec![claim(900, None)]), coming(100));
    assert_eq!(judge(vec![claim(90, Some(80)), claim(70, None)]), coming(70));
    assert_eq!(judge(vec![claim(90, Some(59))]), Undecided(Karpenter));
    assert!(matches!(judge(vec![claim(90, Some(60))]), Failed(_)));
    assert!(matches!(judge(vec![claim(901, None)]), Refused(_)));
    assert!(matches!(judge(vec![claim(200, Some(101))]), Refused(_)), "it failed before the pod existed");
}

#[test]
fn new_node_is_not_coming_for_a_pod_that_it_will_not_take() {
    let judge = |node, age| status(5, ScaleUp::Idle).judge_with(node, &pending(age));
    let joined = NodeRow { created: Some(ago(100)), ready_since: Some(ago(30)), ..node::sample() };
    let booting =
        |age| NodeRow { created: Some(ago(age)), readiness: node::Readiness::NotReady, ..node::sample() };

    assert_eq!(judge(joined.clone(), 30), coming(30));
    assert_eq!(judge(joined.clone(), 29), Undecided(ClusterAutoscaler));
    assert!(matches!(judge(NodeRow { cordoned: true, ..joined }, 200), Refused(_)));
    assert_eq!(judge(booting(900), 200), coming(200));
    assert!(matches!(judge(booting(901), 200), Refused(_)));
}

#[test]
fn request_for_another_pod_counts_only_while_it_is_open() {
    let requested = |age| unpublished().requested(ClusterAutoscaler, "other", age);
    assert_eq!(requested(900).judge(100), coming(100));
    assert_eq!(requested(200).failed(300).judge(100), coming(100));
    assert!(matches!(requested(200).failed(90).judge(100), Failed(_)));
    assert!(matches!(requested(901).judge(100), Refused(_)));
    assert!(matches!(requested(3600).judge(100), Refused(_)));
    assert_eq!(requested(3601).judge(100), Absent);

    let joined = NodeRow { created: Some(ago(150)), ready_since: Some(ago(120)), ..node::sample() };
    let mut cluster = ClusterState::from_nodes([joined, NodeRow { name: "old".into(), ..node::sample() }]);
    cluster.autoscaling = Some(requested(200).into());
    assert!(matches!(cluster.node_prospect(&pending(100)), Refused(_)));
}

#[test]
fn terminating_or_scheduled_pod_never_waits() {
    for pod in [PodRow { deleting: Some(NOW), ..pending(5) }, PodRow { node: Some("w".into()), ..pending(5) }]
    {
        assert_eq!(status(5, ScaleUp::InProgress(None)).judge_with(node::sample(), &pod), Absent);
    }
}

#[test]
fn cluster_grows_if_one_working_group_or_pool_has_headroom() {
    let edited = |edit: fn(&mut ScalerStatus)| {
        let mut reading = with_second_group(|_| ());
        edit(reading.status.as_mut().unwrap());
        reading
    };

    // Whether the cluster can grow, and whether all groups or pools are at their maximum.
    let cases = [
        (with_second_group(|_| ()), (true, false)),
        (with_second_group(|it| it.headroom = Some(0)), (false, true)),
        (with_second_group(|it| it.headroom = None), (false, false)),
        (with_second_group(|it| it.is_unhealthy = true), (false, false)),
        (with_second_group(|it| it.scale_up = ScaleUp::Backoff(String::new())), (false, false)),
        (status(5, ScaleUp::InProgress(None)), (true, true)),
        (edited(|it| it.is_halted = true), (false, false)),
        (edited(|it| it.updated = Some(ago(120))), (true, false)),
        (edited(|it| it.updated = Some(ago(121))), (false, false)),
        (edited(|it| it.updated = None), (false, false)),
        (with_pools(&[]), (false, false)),
        (with_pools(&[pool(true, true), pool(true, false)]), (true, false)),
        (with_pools(&[pool(true, true), pool(false, false)]), (false, true)),
    ];
    for (reading, expected) in cases {
        let is_full = NodeAutoscaler::ALL.into_iter().any(|it| reading.is_full(it));
        assert_eq!((growth(&reading).is_some(), is_full), expected, "{reading:?}");
    }
}

#[test]
fn one_pool_must_leave_enough_of_each_resource() {
    let free = |cpu, memory| NodePool { free_cpu_milli: cpu, free_memory: memory, ..pool(true, false) };
    let cases = [
        (vec![free(None, None)], true),
        (vec![free(Some(2), Some(4))], true),
        (vec![free(Some(1), Some(4))], false),
        (vec![free(Some(2), Some(3))], false),
        (vec![free(Some(1), None), free(None, Some(3))], false),
        (vec![free(Some(1), None), free(None, Some(4))], true),
        (vec![free(Some(1), None), pool(false, false), pool(true, true)], false),
    ];
    let requests = ResourceAmounts { cpu_milli: 2, memory: 4, others: None };
    for (pools, expected) in cases {
        assert_eq!(growth(&with_pools(&pools)).unwrap().admits(&requests), expected, "{pools:?}");
    }
}

#[test]
fn wait_is_in_vain_if_the_autoscaler_vanishes_or_stays_unreadable() {
    let after = |first: Option<NodeProspect>, age, last: Option<NodeProspect>| {
        let mut wait = NodeWait::default();
        wait.update(first.as_ref(), "web", ago(age));
        wait.update(last.as_ref(), "web", NOW)
    };
    assert_eq!(after(Some(Undecided(Karpenter)), 5, Some(Absent)), NodeWaitState::Unaided(None));
    assert_eq!(after(None, 900, None), NodeWaitState::Unread);
    assert!(matches!(after(Some(coming(1)), 5, Some(Absent)), NodeWaitState::InVain(_)));
    assert!(matches!(after(None, 901, None), NodeWaitState::InVain(_)));
    assert!(matches!(after(None, 901, Some(Undecided(Karpenter))), NodeWaitState::InVain(_)));
}

#[test]
fn pool_of_a_fixed_size_does_not_make_the_cluster_full() {
    assert!(!with_pools(&[pool(false, true), pool(true, false)]).is_full(Karpenter));
}

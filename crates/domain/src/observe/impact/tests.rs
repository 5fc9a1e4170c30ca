//! Tests of what counts as impact, and of whose fault it is. The maintenance is that of worker-1.

use super::*;
use crate::cluster::feed::Delta;
use crate::cluster::pod::sample_of;

struct Case {
    tracker: RunImpactTracker,
    impact: Impact,
    seconds: i64,
    desired: usize,
    has_size: bool,
}

fn pod(name: &str, node: &str) -> PodRow {
    let app = name.split('-').next().unwrap();
    PodRow { node: Some(node.into()), ..sample_of("shop", app, name) }
}

fn unready(name: &str) -> PodRow {
    PodRow { has_ready_condition: false, ..pod(name, "worker-2") }
}

/// Returns each period as its start and, if it is over, its end.
fn spans(outages: &[AppOutage]) -> Vec<(i64, Option<i64>)> {
    outages.iter().map(|it| (it.from.0 / 1000, it.is_over.then_some(it.until.0 / 1000))).collect()
}

impl Case {
    fn new(pods: &[PodRow]) -> Self {
        Self::resume(Impact::default(), 0, pods)
    }

    fn resume(impact: Impact, seconds: i64, pods: &[PodRow]) -> Self {
        let nodes = vec!["worker-1".into()];
        let scope =
            super::RunScope { nodes, is_remedy: false, source: super::Source::Pods, has_bystanders: false };
        let tracker = RunImpactTracker::new(scope, &impact);
        let mut case = Self { tracker, impact, seconds, desired: pods.len(), has_size: true };
        case.apply(Delta::Reset(pods.to_vec()));
        case.wait(10);
        case
    }

    fn now(&self) -> Stamp {
        Stamp(self.seconds * 1000)
    }

    fn apply(&mut self, delta: Delta<PodRow>) {
        self.tracker.apply(None, delta, &mut self.impact);
        self.tracker.evaluate(self.now(), &mut self.impact);
    }

    fn wait(&mut self, seconds: i64) {
        for _ in 0..seconds {
            self.seconds += 1;
            for query in self.tracker.take_queries(self.now()) {
                self.tracker.apply_reading(&AppReading {
                    own_restart: std::collections::BTreeSet::new(),
                    query,
                    desired: self.has_size.then_some(self.desired),
                    failure: None,
                    event: None,
                });
            }
            self.tracker.evaluate(self.now(), &mut self.impact);
        }
    }

    /// Replaces the pod `old` with `new`, and waits 10s.
    fn replace(&mut self, old: &str, new: PodRow) {
        self.apply(Delta::Remove(unready(old)));
        self.set(new);
    }

    fn set(&mut self, pod: PodRow) {
        self.apply(Delta::Upsert(pod));
        self.wait(10);
    }
}

#[test]
fn outage_is_kept_if_a_kubelet_restores_an_old_ready_condition() {
    let steady = PodRow { ready_changed: Some(Stamp(0)), ..pod("web-2", "worker-2") };
    let mut case = Case::new(&[pod("web-1", "worker-1"), steady.clone()]);
    case.replace("web-1", unready("web-3"));
    case.set(PodRow { has_ready_condition: false, ready_changed: Some(case.now()), ..steady.clone() });
    case.set(steady);

    assert_eq!(spans(&case.impact.apps.outages), [(20, Some(30))]);
}

#[test]
fn outage_lasts_from_the_last_ready_pod_to_the_next() {
    let mut case = Case::new(&[pod("web-1", "worker-1"), pod("web-2", "worker-1")]);
    case.replace("web-1", unready("web-3"));
    case.replace("web-2", unready("web-4"));
    case.set(pod("web-3", "worker-2"));
    case.set(pod("web-4", "worker-2"));

    assert_eq!(spans(&case.impact.apps.outages), [(20, Some(30))]);
    assert_eq!(spans(&case.impact.apps.degraded), [(10, Some(20)), (30, Some(40))]);
    assert_eq!(case.impact.left.len(), 2);
}

#[test]
fn pod_that_stays_on_its_node_is_down_until_it_restarts() {
    let till = pod("till-1", "worker-1");
    let mut case = Case::new(std::slice::from_ref(&till));
    let now = case.now();
    case.tracker.node_went_down(now, &mut case.impact);
    case.set(till.clone());
    case.set(PodRow { started: Some(case.now()), ..till });

    assert_eq!(spans(&case.impact.apps.outages), [(10, Some(20))]);
}

#[test]
fn outage_on_a_node_that_was_not_drained_starts_with_its_reboot() {
    let till = pod("till-1", "worker-1");
    let mut case = Case::new(std::slice::from_ref(&till));
    case.wait(10);
    case.tracker.begin_service(case.now());
    case.wait(30);
    let now = case.now();
    case.tracker.node_went_down(now, &mut case.impact);
    case.set(till.clone());
    case.set(PodRow { started: Some(case.now()), ..till });

    assert_eq!(spans(&case.impact.apps.outages), [(20, Some(60))]);
}

#[test]
fn result_names_the_work_that_was_evicted_and_not_that_which_had_ended() {
    let work = |name: &str| PodRow { owner: None, may_exit: true, ..pod(name, "worker-1") };
    let mut case = Case::new(&[work("export"), work("import"), pod("web-1", "worker-1")]);
    case.set(PodRow {
        phase: crate::cluster::pod::PodPhase::Succeeded,
        has_ready_condition: false,
        ..work("import")
    });
    for name in ["export", "import", "web-1"] {
        case.apply(Delta::Remove(pod(name, "worker-1")));
    }

    let report = super::OutageReport::of(&case.impact).expect("a report");
    assert_eq!(report.evicted_work, ["shop/export".to_owned()].into());
    assert!(report.statements().iter().any(|line| line.ends_with("work of shop/export")));
}

#[test]
fn scale_down_is_no_outage_but_a_missing_replacement_is() {
    for (desired, expected) in [(0, vec![]), (1, vec![(10, None)])] {
        let mut case = Case::new(&[pod("web-1", "worker-1")]);
        case.desired = desired;
        case.apply(Delta::Remove(unready("web-1")));
        case.wait(30);

        assert_eq!(spans(&case.impact.apps.outages), expected);
        assert_eq!(case.impact.apps.surplus.len(), 1 - desired);
    }
}

#[test]
fn failure_elsewhere_neither_counts_nor_hides_a_stranded_pod() {
    let mut case = Case::new(&[pod("web-1", "worker-1"), pod("web-2", "worker-2"), pod("web-3", "worker-2")]);
    case.set(unready("web-2"));
    case.replace("web-1", unready("web-4"));
    case.set(pod("web-2", "worker-2"));

    assert_eq!(spans(&case.impact.apps.unrelated), [(10, Some(20))]);
    assert_eq!(spans(&case.impact.apps.degraded), [(20, None)]);
}

#[test]
fn crash_loop_is_no_news_however_long_its_pod_was_last_seen_ready() {
    for (last_run, is_earlier) in [(5, true), (3600, false)] {
        let crashed = |ran, restarted| {
            let ran = std::time::Duration::from_secs(ran);
            Some(Box::new(crate::cluster::workload::crash::Crash { ran, restarted, restarts: 9 }))
        };
        let ready = PodRow { crash: crashed(5, Some(Stamp(0))), ..pod("web-2", "worker-2") };
        let mut case = Case::new(&[pod("web-1", "worker-1"), ready]);
        case.wait(60);
        case.set(PodRow { crash: crashed(last_run, None), ..unready("web-2") });

        let outages: Vec<bool> = case.impact.apps.unrelated.iter().map(|it| it.is_earlier).collect();
        assert_eq!(outages, [is_earlier]);
    }
}

#[test]
fn successor_that_continues_a_crash_loop_is_not_blamed_on_the_run() {
    let crashed = |restarts, restarted| {
        let ran = std::time::Duration::from_secs(45);
        Some(Box::new(crate::cluster::workload::crash::Crash { ran, restarted, restarts }))
    };
    // One crash is no loop, and a loop in one of two pods says nothing about a successor.
    for (restarts, has_sibling, is_earlier) in [(2, false, true), (1, false, false), (2, true, false)] {
        let mut pods = vec![PodRow { crash: crashed(restarts, Some(Stamp(0))), ..pod("web-1", "worker-1") }];
        pods.extend(has_sibling.then(|| pod("web-9", "worker-2")));
        let mut case = Case::new(&pods);
        case.replace("web-1", pod("web-2", "worker-2"));
        case.set(PodRow { crash: crashed(0, None), ..unready("web-2") });

        assert_eq!(case.impact.apps.current().is_empty(), is_earlier, "{restarts} {has_sibling}");
        assert_eq!(case.impact.apps.unrelated.iter().any(|it| it.is_earlier), is_earlier);
    }
}

#[test]
fn application_that_is_as_broken_as_before_has_recovered() {
    let mut case = Case::new(&[pod("web-1", "worker-1"), unready("web-2")]);
    case.replace("web-1", unready("web-3"));
    case.set(pod("web-2", "worker-1"));

    assert!(case.impact.apps.current().is_empty());
    assert!(case.impact.apps.unrelated.iter().all(|outage| outage.is_earlier));
}

#[test]
fn run_is_blamed_only_for_a_successor_that_fails_soon() {
    for (healthy_for, caused) in [(0, 1), (600, 0)] {
        let mut case = Case::new(&[pod("web-1", "worker-1")]);
        case.replace("web-1", pod("web-2", "worker-2"));
        case.wait(healthy_for);
        case.set(unready("web-2"));

        assert_eq!(case.impact.apps.current().len(), caused);
        assert_eq!(case.impact.apps.current_unrelated().len(), 1 - caused);
    }
}

#[test]
fn bad_rollout_is_not_blamed_on_the_node() {
    let mut case = Case::new(&[pod("web-1", "worker-1")]);
    let mut next = unready("web-2");
    next.labels.insert("pod-template-hash".into(), "new".into());
    case.replace("web-1", next);

    assert_eq!(
        (spans(&case.impact.apps.outages), spans(&case.impact.apps.unrelated)),
        (vec![], vec![(10, None)])
    );
}

#[test]
fn victim_of_a_displaced_pod_counts() {
    let urgent = pod("api-1", "worker-1").with_spec(|spec| spec.priority = 100);
    let mut case = Case::new(&[urgent, pod("web-1", "worker-1"), pod("web-2", "worker-2")]);
    case.replace("api-1", unready("api-2"));
    case.set(PodRow { is_preempted: true, deleting: Some(case.now()), ..pod("web-2", "worker-2") });

    assert_eq!(case.impact.apps.degraded[0].node, Some("worker-1".into()));
}

#[test]
fn later_process_continues_an_outage_or_dates_its_end() {
    let mut case = Case::new(&[pod("web-1", "worker-1")]);
    case.replace("web-1", unready("web-2"));
    let recovered = PodRow { ready_changed: Some(Stamp(50_000)), ..pod("web-2", "worker-2") };

    for (found, end) in [(unready("web-2"), None), (recovered, Some(50))] {
        let stored = serde_json::to_string(&case.impact).unwrap();
        let later = Case::resume(serde_json::from_str(&stored).unwrap(), 100, &[found]);
        assert_eq!(spans(&later.impact.apps.outages), [(10, end)]);
    }
}

#[test]
fn member_that_recovers_is_not_the_replacement_of_another() {
    let member = |mut pod: PodRow| {
        pod.owner.as_mut().unwrap().kind = "StatefulSet".into();
        pod
    };
    let mut case = Case::new(&[member(pod("db-0", "worker-1")), member(unready("db-1"))]);
    case.replace("db-0", member(unready("db-0")));
    case.set(member(pod("db-1", "worker-2")));

    assert_eq!(case.impact.apps.current()[0].pod, Some(unready("db-0").key));
}

#[test]
fn moved_pod_that_keeps_failing_is_degraded_until_it_stays_ready() {
    let mut case = Case::new(&[pod("web-1", "worker-1")]);
    case.replace("web-1", pod("web-2", "worker-2"));
    for _ in 0..3 {
        case.set(unready("web-2"));
        case.set(pod("web-2", "worker-2"));
    }
    assert_eq!(case.impact.apps.current()[0].prospect, Prospect::Failing);

    case.wait(45);
    assert!(case.impact.apps.current().is_empty());
}

#[test]
fn pods_that_are_evicted_together_are_counted_together() {
    let mut case = Case::new(&[pod("web-1", "worker-1"), pod("web-2", "worker-1")]);
    case.replace("web-1", unready("web-3"));
    case.apply(Delta::Remove(unready("web-2")));
    assert_eq!(case.impact.apps.outages[0].desired, 2);
}

#[test]
fn application_that_is_deleted_after_its_pod_was_not_down() {
    let mut case = Case::new(&[pod("web-1", "worker-1")]);
    case.replace("web-1", pod("web-2", "worker-2"));
    case.apply(Delta::Remove(unready("web-2")));
    case.wait(7);
    assert_eq!(spans(&case.impact.apps.unrelated), [(20, None)]);

    case.desired = 0;
    case.wait(5);
    assert_eq!(spans(&case.impact.apps.unrelated), []);
}

#[test]
fn rollout_that_ends_as_the_application_grows_is_no_loss() {
    let mut case = Case::new(&[pod("web-1", "worker-1"), pod("web-2", "worker-2")]);
    case.set(unready("web-3"));

    case.desired = 4;
    case.tracker.apply(None, Delta::Upsert(pod("web-3", "worker-2")), &mut case.impact);
    case.replace("web-2", unready("web-4"));
    assert_eq!(spans(&case.impact.apps.unrelated), []);
}

#[test]
fn size_is_read_at_once_if_no_maintenance_explains_a_removal() {
    for (node, queries) in [("worker-2", 1), ("worker-1", 0)] {
        let mut case = Case::new(&[pod("web-1", node), pod("web-2", "worker-1")]);
        case.apply(Delta::Remove(unready("web-1")));
        assert_eq!(case.tracker.take_queries(case.now()).len(), queries, "{node}");
    }
}

#[test]
fn later_pod_does_not_replace_one_whose_successor_came_first() {
    let machine = |mut row: PodRow, seconds: i64| {
        let owner = row.owner.as_mut().unwrap();
        owner.kind = "Machine".into();
        owner.api_version = "example.net/v1".into();
        PodRow { created: Some(Stamp(seconds * 1000)), ready_changed: Some(Stamp(seconds * 1000)), ..row }
    };
    for (second_started, periods) in [(0, 0), (-600, 1)] {
        let first = machine(pod("db-1", "worker-1"), -900);
        let mut case = Case::new(&[first.clone(), machine(pod("db-2", "worker-2"), second_started)]);
        case.has_size = false;
        case.apply(Delta::Remove(first));
        case.wait(60);
        case.set(machine(unready("db-3"), 70));
        assert_eq!(case.impact.apps.degraded.len(), periods);
    }
}

#[test]
fn application_that_was_down_at_the_start_is_reported_if_it_recovers_and_fails_anew() {
    for (restarts, expected) in [(0, vec![(30, None)]), (9, vec![])] {
        let mut case = Case::new(&[PodRow { has_ready_condition: false, ..pod("web-1", "worker-1") }]);
        let successor = PodRow { restarts, ..pod("web-2", "worker-2") };
        case.replace("web-1", successor.clone());
        case.wait(10);
        case.set(PodRow { has_ready_condition: false, ..successor });

        let reported = OutageReport::of(&case.impact).unwrap_or_default();
        assert_eq!(spans(&reported.applications), expected, "{restarts} restarts");
    }
}

#[test]
fn late_pod_of_an_application_of_unknown_size_follows_a_scale_up() {
    let of_deployment = |mut row: PodRow| {
        row.labels.insert("pod-template-hash".into(), "abc".into());
        row.owner.as_mut().unwrap().name = "web-abc".into();
        row
    };
    let mut case = Case::new(&[of_deployment(pod("web-1", "worker-1"))]);
    case.apply(Delta::Upsert(of_deployment(pod("web-2", "worker-2"))));
    case.has_size = false;
    case.apply(Delta::Remove(unready("web-2")));
    case.wait(20);

    case.set(PodRow { created: Some(case.now()), ..of_deployment(unready("web-3")) });
    assert_eq!(spans(&case.impact.apps.unrelated), []);
}

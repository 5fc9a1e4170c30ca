//! Tests that the result compares the cluster before and after, and fails only for what the update touched.

use super::*;
use crate::base::failure::{Failure, FailureKind};
use crate::base::selector::{Requirement, SelectorOperator};
use crate::cluster::actor::DaemonRow;
use crate::cluster::feed::TableKind;
use crate::cluster::pod::{PodPhase, sample_of};
use crate::cluster::scheduling::{NodeTerm, SchedulingRules};
use crate::cluster::workload::daemon_set::DaemonPlacement;
use crate::cluster::workload::job::{CronRun, JobRow};
use serde_json::{Value, json};

pub(super) fn pod_of(kind: &str, app: &str, name: &str, node: &str) -> PodRow {
    let mut pod = PodRow { node: Some(node.into()), ..sample_of("data", app, name) };
    pod.owner.as_mut().unwrap().kind = kind.into();
    pod
}

pub(super) fn agent(node: &str) -> PodRow {
    pod_of("DaemonSet", "agent", &format!("agent-{node}"), node)
}

impl Simulation {
    /// Creates workers that each run a pod of the DaemonSet `agent`.
    pub(crate) fn with_agents(workers: usize) -> Self {
        let mut sim = Self::new(0, workers);
        for number in 1..=workers {
            sim.put(agent(&format!("worker-{number}")));
        }
        sim.advance(5);
        sim
    }

    fn delete(&mut self, pod: PodRow) {
        self.cluster.observe(Observation::Pods(vec![Delta::Remove(pod.into())]));
        self.observe();
    }

    /// Adds the node `new`, and then drains and deletes `old`.
    fn surge(&mut self, old: &str, new: &str, agent_of_new: Option<PodRow>) {
        self.add(new);
        self.set_ready(new);
        if let Some(pod) = agent_of_new {
            self.put(pod);
        }
        self.advance(5);
        self.cordon(old, "provider");
        self.drain_keeping_agents(old);
        self.remove(old);
        self.delete(agent(old));
    }

    fn drain_keeping_agents(&mut self, node: &str) {
        for key in self.pods_on(node) {
            let pod = self.cluster.pods().rows().get(&key).cloned().unwrap();
            if !pod.is_daemon() {
                self.delete(pod);
            }
        }
        self.advance(2);
    }

    /// Returns the pod of `agent` for a node that has no capacity for it.
    fn unschedulable_agent(&self, node: &str) -> PodRow {
        let name = Requirement {
            key: "metadata.name".into(),
            operator: SelectorOperator::In,
            values: vec![node.into()],
        };
        let term = NodeTerm { expressions: Vec::new(), fields: vec![name] };
        let rules = SchedulingRules { node_terms: Some(vec![term]), ..SchedulingRules::default() };
        let waiting = Some("Unschedulable: 0/2 nodes are available: 1 Insufficient cpu".to_owned());
        PodRow {
            node: None,
            has_ready_condition: false,
            phase: PodPhase::Pending,
            waiting,
            created: Some(self.now),
            ..agent(node)
        }
        .with_spec(|spec| spec.rules = Some(rules.into()))
    }

    /// A reboot takes all pods from its node, and this brings the agent back.
    fn restart_agent(&mut self, node: &str) {
        self.put(agent(node));
    }

    fn crash(&mut self, pod: &mut PodRow) {
        (pod.has_ready_condition, pod.ready_changed) = (false, Some(self.now));
        self.put(pod.clone());
        self.advance(5);

        (pod.has_ready_condition, pod.ready_changed) = (true, Some(self.now));
        pod.restarts += 1;
        pod.last_termination = Some("OOMKilled".into());
        self.put(pod.clone());
    }

    fn report_json(&self) -> Value {
        serde_json::to_value(self.rolling_update.final_report().expect("an ended update")).unwrap()
    }

    fn harmed(&self) -> Vec<String> {
        self.rolling_update.applications().current().iter().map(|outage| outage.app.path()).collect()
    }
}

#[test]
fn pod_is_lost_when_its_node_is_deleted() {
    for is_cordoned in [true, false] {
        let mut sim = Simulation::new(0, 2);
        // The first node's replacement shows that this is an update.
        sim.surge("worker-1", "new-1", None);

        // The second has its successor, but the PDB of `shop/web` keeps its pods until the node is deleted.
        sim.add("new-2");
        sim.set_ready("new-2");
        let (healthy, required, allowed) = (3, 3, 0);
        sim.set_budget(healthy, required, allowed);
        if is_cordoned {
            sim.cordon("worker-2", "provider");
        }
        sim.advance(20);

        sim.remove("worker-2");
        sim.advance(5);
        assert_eq!((sim.outcome(), sim.harmed()), (None, vec!["shop/web".to_owned()]));
        assert!(
            !sim.events("new-2").contains(&TimelineEvent::Unblocked),
            "overriding a PDB is no unblocking"
        );

        sim.advance(200);
        assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
        let deletion = &sim.report_json()["applications"]["forced_deletions"][0];
        assert_eq!((&deletion["pods"], &deletion["budgets"][0]["name"]), (&3.into(), &"web".into()));
    }
}

#[test]
fn daemon_set_fails_the_update_if_a_new_node_has_no_capacity_for_it() {
    // The agent loses its place at once, or long after its node has joined.
    for delay in [0, 5 * crate::observe::timing::POD_MOVE.as_secs()] {
        let mut sim = Simulation::with_agents(2);
        sim.surge("worker-1", "new-1", Some(agent("new-1")));
        sim.advance(delay);
        sim.delete(agent("new-1"));
        sim.put(sim.unschedulable_agent("new-1"));
        sim.surge("worker-2", "new-2", Some(agent("new-2")));

        sim.advance(300);
        assert_eq!((sim.outcome(), sim.harmed()), (Some(UpdateEnd::Failed), vec!["data/agent".to_owned()]));

        sim.put(agent("new-1"));
        sim.advance(20);
        assert_eq!(sim.outcome(), Some(UpdateEnd::Complete));
    }
}

#[test]
fn daemon_set_that_has_lost_the_pods_of_updated_nodes_passes_only_if_someone_has_changed_it() {
    let selecting = |labels: &[(&str, &str)]| {
        let placement =
            DaemonPlacement { node_selector: labels.iter().copied().collect(), ..Default::default() };
        let row = json!({"namespace": "data", "name": "agent", "host_network": false, "priority_class": "", "app": ""});
        Some(vec![DaemonRow { placement, ..serde_json::from_value(row).unwrap() }])
    };
    let edge = selecting(&[("edge", "true")]);
    for (before, after, end) in [
        (selecting(&[]), selecting(&[]), UpdateEnd::Failed),
        (edge.clone(), edge.clone(), UpdateEnd::Unknown),
        (edge.clone(), None, UpdateEnd::Unknown),
        (edge.clone(), selecting(&[("switched", "off")]), UpdateEnd::Complete),
        (edge, Some(Vec::new()), UpdateEnd::Complete),
    ] {
        for kept in [None, Some(agent("new-1"))] {
            let mut sim = Simulation::with_agents(2);
            sim.survey.daemon_sets.clone_from(&before);
            sim.surge("worker-1", "new-1", kept);
            sim.survey.daemon_sets.clone_from(&after);
            sim.surge("worker-2", "new-2", None);
            sim.advance(70);
            assert_eq!(sim.outcome(), Some(end), "{after:?}");
            assert_eq!(sim.report_json()["faults"][0]["app"]["name"], "agent");
        }
    }
}

#[test]
fn daemon_set_that_is_as_broken_as_before_holds_nothing() {
    for broken in [1, 2] {
        let crashing = |node: &str| PodRow {
            has_ready_condition: false,
            waiting: Some("CrashLoopBackOff".to_owned()),
            ..agent(node)
        };
        let mut sim = Simulation::with_agents(2);
        for number in 1..=broken {
            sim.put(crashing(&format!("worker-{number}")));
        }
        sim.advance(5);

        sim.surge("worker-2", "new-2", Some(if broken == 2 { crashing("new-2") } else { agent("new-2") }));
        sim.advance(90);
        sim.surge("worker-1", "new-1", Some(crashing("new-1")));
        sim.advance(90);
        assert_eq!(sim.outcome(), Some(UpdateEnd::Complete), "{broken}");
    }
}

#[test]
fn moved_pod_that_restarts_twice_fails_the_update_unless_its_predecessor_did() {
    for (earlier, crashes, end) in
        [(0, 2, UpdateEnd::Failed), (0, 1, UpdateEnd::Complete), (7, 2, UpdateEnd::Complete)]
    {
        let mut sim = Simulation::new(0, 3);
        sim.sizes.insert("jvm", 1);
        sim.put(PodRow { restarts: earlier, ..pod_of("ReplicaSet", "jvm", "jvm-1", "worker-2") });
        sim.advance(5);
        sim.reboot("worker-1", "kubectl");
        sim.reboot("worker-2", "kubectl");

        let mut moved = pod_of("ReplicaSet", "jvm", "jvm-2", "worker-1");
        sim.put(moved.clone());
        for _ in 0..crashes {
            sim.advance(180);
            sim.crash(&mut moved);
        }
        sim.reboot("worker-3", "kubectl");
        sim.advance(400);

        assert_eq!(sim.outcome(), Some(end), "{earlier} {crashes}");
        assert_eq!(sim.rolling_update.describe_outcome().contains("OOMKilled"), end == UpdateEnd::Failed);
    }
}

#[test]
fn restarts_count_only_after_the_update_of_their_node() {
    // The agent crashes on a node that was rebooted, or on one that is still to come.
    for (node, earlier_restarts, end) in
        [("worker-1", 3, UpdateEnd::Failed), ("worker-3", 0, UpdateEnd::Complete)]
    {
        let mut sim = Simulation::with_agents(3);
        sim.reboot("worker-1", "kubectl");
        sim.reboot("worker-2", "kubectl");
        sim.restart_agent("worker-1");
        sim.restart_agent("worker-2");

        // The earlier restarts are those of the reboot, and no crashes.
        let mut pod = PodRow { restarts: earlier_restarts, ..agent(node) };
        sim.put(pod.clone());
        for _ in 0..2 {
            sim.advance(100);
            sim.crash(&mut pod);
        }

        sim.reboot("worker-3", "kubectl");
        sim.restart_agent("worker-3");
        sim.advance(400);
        assert_eq!(sim.outcome(), Some(end), "{node}");
    }
}

#[test]
fn failed_run_of_a_cron_job_is_reported_and_fails_only_without_a_later_run() {
    for (next, end) in [("minutely", UpdateEnd::Complete), ("other", UpdateEnd::Failed)] {
        let run = |uid: &str, cron_job: &str, created| JobRow {
            uid: uid.into(),
            cron_run: Some(CronRun { cron_job: cron_job.into(), created }),
            ..JobRow::default()
        };
        let mut sim = Simulation::new(0, 2);
        let first = run("uid-sync", "minutely", sim.now);
        sim.cluster.observe(Observation::Jobs(Delta::Reset(vec![first.clone()])));
        sim.put(pod_of("Job", "sync", "sync-1", "worker-1"));
        sim.advance(5);
        sim.reboot("worker-1", "kubectl");

        let failure = Some("BackoffLimitExceeded".into());
        sim.cluster.observe(Observation::Jobs(Delta::Upsert(JobRow { failure, ..first })));
        sim.reboot("worker-2", "kubectl");
        sim.advance(20);
        sim.cluster.observe(Observation::Jobs(Delta::Upsert(run("uid-next", next, sim.now))));
        sim.advance(200);
        assert_eq!((sim.outcome(), sim.rolling_update.applications().failed_jobs.len()), (Some(end), 1));
    }
}

#[test]
fn result_lists_a_node_that_failed_beside_the_update() {
    let mut sim = Simulation::new(1, 2);
    sim.reboot("worker-1", "kubectl");
    sim.set_unreachable("cp-1");
    sim.advance(80);
    sim.set_ready("cp-1");
    sim.reboot("worker-2", "kubectl");

    assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
    let report_json = sim.report_json();
    let [outage] = &report_json["node_outages"].as_array().expect("a list")[..] else {
        panic!("{report_json}")
    };
    assert_eq!(outage["node"], "cp-1");
    assert_eq!(outage["until"].as_i64().unwrap() - outage["from"].as_i64().unwrap(), 80_000);
}

#[test]
fn result_lists_a_daemon_set_that_failed_beside_the_update() {
    let mut sim = Simulation::new(1, 2);
    sim.put(agent("cp-1"));
    sim.reboot("worker-1", "kubectl");
    sim.put(PodRow { has_ready_condition: false, ..agent("cp-1") });
    sim.advance(30);
    sim.put(agent("cp-1"));
    sim.reboot("worker-2", "kubectl");

    assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
    assert_eq!(sim.report_json()["applications"]["unrelated"][0]["app"]["name"], "agent");
}

#[test]
fn added_node_that_never_becomes_ready_fails_the_update() {
    let mut sim = Simulation::new(0, 2);
    sim.reboot("worker-1", "kubectl");
    sim.add("new-1");
    sim.reboot("worker-2", "kubectl");
    sim.advance(400);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
}

#[test]
fn static_pod_that_the_update_breaks_fails_it() {
    let mut sim = Simulation::new(2, 0);
    let scheduler = |node: &str| PodRow {
        mirror: true,
        node: Some(node.into()),
        owner: None,
        ..sample_of("kube-system", "scheduler", &format!("scheduler-{node}"))
    };
    sim.put(scheduler("cp-1"));
    sim.put(scheduler("cp-2"));
    sim.advance(5);

    sim.reboot("cp-1", "kubectl");
    sim.put(PodRow { has_ready_condition: false, ready_changed: Some(sim.now), ..scheduler("cp-1") });
    sim.reboot("cp-2", "kubectl");
    sim.put(scheduler("cp-2"));
    sim.advance(100);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
}

#[test]
fn unreadable_pods_make_the_result_unknown() {
    for is_from_start in [true, false] {
        let mut sim = Simulation::new(0, 2);
        let failure =
            Observation::TableFailure(TableKind::Pods, Some(Failure::new(FailureKind::Local, "403")));
        for node in ["worker-1", "worker-2"] {
            if is_from_start || node == "worker-2" {
                sim.cluster.observe(failure.clone());
            }
            sim.cordon(node, "kubectl");
            sim.change_boot_id(node);
            sim.advance(20);
            sim.uncordon(node);
        }

        // Without a baseline there is nothing to wait for. With one, the result waits for the pods to be readable.
        assert_eq!(sim.closed().is_some(), is_from_start);

        sim.advance(400);
        assert_eq!(sim.outcome(), Some(UpdateEnd::Unknown));
    }
}

#[test]
fn result_states_the_periods_that_were_not_observed() {
    for table in [TableKind::Nodes, TableKind::Pods] {
        let mut sim = Simulation::new(0, 2);
        sim.reboot("worker-1", "kubectl");
        sim.cluster.observe(Observation::TableFailure(table, Some(Failure::new(FailureKind::Local, "503"))));
        sim.advance(40);
        sim.cluster.observe(Observation::TableFailure(table, None));
        sim.advance(20);
        sim.reboot("worker-2", "kubectl");

        assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
        assert_eq!(sim.report_json()["unobserved"].as_array().map(Vec::len), Some(1), "{table:?}");
    }
}

#[test]
fn late_failure_of_a_moved_pod_counts_unless_it_belongs_to_a_later_release() {
    let of = |revision: &str, name: &str, node: &str| {
        let mut pod = pod_of("StatefulSet", "jvm", name, node);
        pod.labels.insert("controller-revision-hash".into(), revision.into());
        pod
    };
    // The revision that is evicted, and the one that fails later.
    for (evicted, failing, is_harmed) in [("a", "a", true), ("a", "b", false), ("b", "b", true)] {
        let mut sim = Simulation::new(0, 3);
        sim.sizes.insert("jvm", 1);
        sim.put(of("a", "jvm-0", "worker-2"));
        sim.advance(5);
        sim.reboot("worker-1", "kubectl");
        sim.put(of(evicted, "jvm-0", "worker-2"));
        sim.reboot("worker-2", "kubectl");

        sim.put(of(failing, "jvm-0", "worker-1"));
        sim.advance(120);
        let waiting = Some("CrashLoopBackOff".to_owned());
        sim.put(PodRow {
            has_ready_condition: false,
            ready_changed: Some(sim.now),
            waiting,
            ..of(failing, "jvm-0", "worker-1")
        });
        sim.advance(5);
        assert_eq!(sim.harmed().contains(&"data/jvm".to_owned()), is_harmed, "{evicted} {failing}");
    }
}

//! Tests that the result, the pace and the look-ahead state only what was observed.

use super::*;
use crate::cluster::detail::{ANNOTATIONS, ObjectDetail, ObjectEvent};
use crate::cluster::node::stated_config::StatedConfig;
use crate::cluster::pod::sample_of;
use crate::cluster::workload::job::JobRow;

#[test]
fn drain_without_a_change_is_no_reboot() {
    for (tool, has_succeeded) in [("kubectl", true), ("kured", false), ("kured@desk", true)] {
        let mut sim = Simulation::new(0, 2);
        for node in ["worker-1", "worker-2"] {
            sim.cordon(node, tool);
            sim.drain(node, 5);
            sim.uncordon(node);
        }
        sim.advance(60);
        assert!(sim.rolling_update.describe_outcome().contains("drained, not rebooted"));
        assert_eq!(sim.rolling_update.has_succeeded(), has_succeeded);
    }
}

#[test]
fn pause_is_no_stall_and_an_abandoned_update_no_success() {
    let mut sim = Simulation::new(0, 5);
    for node in ["worker-1", "worker-2", "worker-3"] {
        sim.reboot(node, "kubectl");
        sim.advance(5);
    }
    sim.advance(600);
    assert!(matches!(sim.rolling_update.pace(sim.now), UpdatePace::Quiet(_)));

    sim.advance(400);
    assert_eq!((sim.outcome(), sim.rolling_update.has_succeeded()), (Some(UpdateEnd::Stopped), false));
}

#[test]
fn update_that_is_abandoned_with_a_cordon_ends() {
    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "kubectl");
    sim.cordon("worker-2", "kubectl");
    for _ in 0..200 {
        sim.now = sim.now.plus(Duration::from_secs(30));
        sim.observe();
    }
    assert_eq!(sim.outcome(), Some(UpdateEnd::Stopped));
}

#[test]
fn failure_after_a_missed_start_is_unknown_unless_its_pod_is_older() {
    for (minutes, has_succeeded) in [(3, false), (600, true)] {
        let mut sim = Simulation::new(0, 2);
        let created = Some(Stamp(START.0 - minutes * 60_000));
        let waiting = Some("CrashLoopBackOff".to_owned());
        sim.put(PodRow {
            has_ready_condition: false,
            node: None,
            created,
            waiting,
            ..sample_of("data", "db", "db-0")
        });
        sim.cordon("worker-1", "kubectl");
        sim.rolling_update = WatchedUpdate::default();

        sim.reboot("worker-1", "kubectl");
        sim.reboot("worker-2", "kubectl");
        sim.advance(500);
        assert!(sim.outcome().is_some_and(|end| end != UpdateEnd::Failed));
        assert_eq!(sim.rolling_update.has_succeeded(), has_succeeded);
    }
}

#[test]
fn node_that_leaves_another_pool_does_not_add_that_pool() {
    let pooled = |number: usize| {
        let pool = if number <= 2 { "main" } else { "spot" };
        NodeRow {
            labels: [("eks.amazonaws.com/nodegroup", pool)].into(),
            ..node(&format!("worker-{number}"))
        }
    };
    let mut sim = Simulation::with_nodes((1..=4).map(pooled).collect(), WatchArgs::default());
    sim.reboot("worker-1", "kubectl");
    sim.cordon("worker-3", "handler");
    sim.drain("worker-3", 5);
    sim.remove("worker-3");
    sim.reboot("worker-2", "kubectl");

    sim.advance(400);
    assert!(sim.rolling_update.has_succeeded());
    assert!(!sim.events("worker-3").contains(&TimelineEvent::Stuck));
}

#[test]
fn expected_node_makes_room_for_the_next_drain() {
    let mut sim = Simulation::new(0, 2);
    sim.update_node("worker-2", |row| row.foreign_locks.push("kops: scheduled for update".into()));
    sim.cordon("worker-1", "kops");
    sim.drain("worker-1", 5);
    sim.remove("worker-1");
    sim.advance(30);
    assert_eq!(sim.rolling_update.expected_blocks(), []);
}

#[test]
fn first_manual_drain_forecasts_a_failing_job_and_last_replicas() {
    let mut sim = Simulation::new(0, 3);
    for (app, name, kind) in
        [("backup", "backup-1", "Job"), ("cart", "cart-1", "ReplicaSet"), ("cart", "cart-2", "ReplicaSet")]
    {
        let mut pod = PodRow { node: Some("worker-2".into()), ..sample_of("data", app, name) };
        pod.owner.as_mut().unwrap().kind = kind.into();
        sim.put(pod);
    }
    let job = JobRow { uid: "uid-backup".into(), ..JobRow::default() };
    sim.cluster.observe(Observation::Jobs(Delta::Reset(vec![job.clone()])));

    sim.reboot("worker-1", "kubectl");
    let apps: Vec<_> = sim.rolling_update.expected_losses().iter().map(|loss| loss.app.path()).collect();
    assert_eq!(apps, ["data/backup", "data/cart"]);

    sim.reboot("worker-2", "kubectl");
    let failure = Some("BackoffLimitExceeded".into());
    sim.cluster.observe(Observation::Jobs(Delta::Upsert(JobRow { failure, ..job })));
    sim.reboot("worker-3", "kubectl");
    sim.advance(60);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
    assert_eq!(sim.rolling_update.applications().failed_jobs[0].node.as_str(), "worker-2");
}

#[test]
fn stall_blames_only_a_pod_that_is_terminating() {
    for is_terminating in [false, true] {
        let mut sim = Simulation::new(0, 2);
        sim.cordon("worker-1", "kubectl");
        sim.drain("worker-1", 2);
        let deleting = is_terminating.then(|| sim.now.plus(Duration::from_hours(23)));
        sim.put(PodRow { deleting, ..web_pod("worker-1", 9) });
        sim.advance(320);
        assert_eq!(sim.rolling_update.stalls(sim.now)[0].why.contains("web-worker-1-9"), is_terminating);
    }
}

impl Simulation {
    /// Answers the request for nodes. Each has an annotation of its own, and `subject` has the Event.
    fn describe_nodes(&mut self, subject: &str, event: &str) {
        let nodes = self.rolling_update.take_due_nodes(self.now, &self.cluster).unwrap();
        let describe = |name: NodeName| {
            let event = ObjectEvent { at: Some(self.now), is_warning: false, text: event.to_owned() };
            let events = Ok(Vec::from_iter((name.as_str() == subject).then_some(event)));
            let fields = vec![(ANNOTATIONS.to_owned(), vec![format!("example.net/id={name}")])];
            (name, Ok(ObjectDetail { conditions: Vec::new(), events, fields }))
        };
        let details = nodes.into_iter().map(describe).collect();
        self.rolling_update.apply_node_details(&details, &self.cluster);
    }

    fn disrupt(&mut self, old: &str, new: &str) {
        self.cluster
            .observe(Observation::Nodes(Delta::Upsert(NodeRow { created: Some(self.now), ..node(new) })));
        self.update_node(old, |row| row.foreign_locks.push("Karpenter: disrupted".into()));
    }
}

#[test]
fn standstill_quotes_what_sets_the_new_node_apart_until_the_update_moves() {
    let mut sim = Simulation::new(0, 3);
    sim.disrupt("worker-1", "new-1");
    sim.update_node("new-1", |row| row.taints.push("example.net/agent-not-ready:NoSchedule".into()));
    sim.advance(40);
    sim.describe_nodes("new-1", "Waiting: on readiness");

    let [taint, event] = sim.rolling_update.quotes() else { panic!("{:?}", sim.rolling_update.quotes()) };
    assert!(taint.text.contains("agent-not-ready") && event.text.contains("on readiness"));
    sim.drain("worker-1", 2);
    assert_eq!(sim.rolling_update.quotes(), []);
}

#[test]
fn node_remains_if_an_event_names_the_pdb_that_holds_it() {
    for (message, end) in
        [("PDB shop/web prevents it", UpdateEnd::Stopped), ("it is nominated", UpdateEnd::Complete)]
    {
        let mut sim = Simulation::new(0, 3);
        for (old, new) in [("worker-1", "new-1"), ("worker-2", "new-2")] {
            sim.disrupt(old, new);
            sim.drain(old, 5);
            sim.remove(old);
            sim.advance(5);
        }
        sim.set_budget(3, 3, 0);
        sim.advance(35);
        sim.describe_nodes("worker-3", &format!("DisruptionBlocked: {message}"));

        sim.advance(1000);
        assert_eq!(sim.outcome(), Some(end));
    }
}

#[test]
fn stated_configurations_show_the_progress_of_a_missed_update() {
    let stated = |(name, current, desired): (&str, &str, &str)| {
        let config = StatedConfig { current: current.into(), desired: desired.into(), reason: None };
        NodeRow { config: Some(config.into()), ..node(name) }
    };
    let mut nodes = [("worker-1", "b", "b"), ("worker-2", "a", "b"), ("worker-3", "a", "a")].map(stated);
    nodes[1].foreign_locks.push("machine-config operator: degraded".into());

    let sim = Simulation::with_nodes(nodes.into(), WatchArgs::default());
    assert!(sim.rolling_update.is_recognized());
    assert_eq!((sim.rolling_update.progress(), sim.phase("worker-2")), ((1, 3), NodePhase::Failed));
}

#[test]
fn deleted_pod_without_a_controller_leads_the_result() {
    let mut sim = Simulation::new(0, 2);
    sim.put(PodRow { owner: None, node: Some("worker-1".into()), ..sample_of("legacy", "sftp", "sftp") });
    sim.advance(1);
    sim.reboot("worker-1", "kubectl");
    sim.reboot("worker-2", "kubectl");
    sim.advance(60);
    assert!(sim.rolling_update.describe_outcome().starts_with("finished: legacy/sftp deleted"));
}

#[test]
fn update_does_not_wait_for_a_node_without_its_agent() {
    for (agents, has_succeeded) in [(2, true), (3, false)] {
        let mut sim = Simulation::new(1, 2);
        sim.reboot("worker-1", "kured");
        sim.reboot("worker-2", "kured");
        for node in ["cp-1", "worker-1", "worker-2"].into_iter().skip(3 - agents) {
            let mut pod = PodRow { node: Some(node.into()), ..sample_of("system", "kured", node) };
            pod.owner.as_mut().unwrap().kind = "DaemonSet".into();
            sim.put(pod);
        }
        sim.advance(120);
        assert_eq!(sim.rolling_update.has_succeeded(), has_succeeded);
        assert_eq!(sim.rolling_update.skipped_nodes().count(), 3 - agents);
    }
}

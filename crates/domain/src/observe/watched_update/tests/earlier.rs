//! Tests for nodes that were cordoned or not Ready before the update, and for updates that stand still.

use super::*;
use crate::cluster::actor::Actor;
use crate::cluster::detail::{ANNOTATIONS, ObjectDetail};

const ANNOTATION: &str = "kured: reboot needed";

fn minutes_ago(minutes: i64) -> Stamp {
    Stamp(START.0 - minutes * 60_000)
}

fn to_old_version() -> WatchArgs {
    WatchArgs { to_version: Some(OLD_VERSION.into()), since: None }
}

impl Simulation {
    /// Reboots a node as kured does, which keeps an earlier cordon. It always holds its lock.
    fn kured(&mut self, name: &str, annotates: bool) {
        let was_cordoned = self.cluster.nodes.get(&NodeName::from(name)).unwrap().cordoned;
        self.cluster.actors = vec![Actor {
            tool: "kured".to_owned(),
            kind: "DaemonSet".to_owned(),
            namespace: "kube-system".to_owned(),
            name: "kured".to_owned(),
            node: Some(name.into()),
            what: String::new(),
            since: Some(self.now),
            clear: None,
        }];
        self.update_node(name, |row| row.foreign_locks.extend(annotates.then(|| ANNOTATION.into())));
        if !was_cordoned {
            self.cordon(name, "kured");
        }

        self.drain(name, 5);
        self.set_unreachable(name);
        self.advance(30);
        self.change_boot_id(name);
        self.set_ready(name);
        self.advance(5);
        assert_eq!(self.phase(name), NodePhase::Ready, "the tool has not let go");

        if !was_cordoned {
            self.uncordon(name);
        }
        self.cluster.actors.clear();
        self.update_node(name, |row| row.foreign_locks.clear());
        self.advance(10);
    }
}

#[test]
fn node_is_done_when_the_tool_leaves_its_earlier_cordon() {
    // The cordon is seen to be set, is recent at the start of the watch, or is old.
    for age in [None, Some(5), Some(600)] {
        for (cordoned, annotates) in [("worker-1", true), ("worker-1", false), ("worker-2", true)] {
            let mut sim = Simulation::new(0, 3);
            sim.cordon(cordoned, "ann");
            match age {
                None => sim.drain(cordoned, 5),
                Some(age) => {
                    sim.update_node(cordoned, |row| {
                        row.cordon.as_mut().unwrap().since = Some(minutes_ago(age));
                    });
                    sim.rolling_update = WatchedUpdate::default();
                }
            }
            sim.advance(20);

            let began = sim.now;
            for node in ["worker-1", "worker-2", "worker-3"] {
                sim.kured(node, annotates);
            }
            sim.advance(60);

            let update = &sim.rolling_update;
            let case = format!("{age:?} {cordoned} {annotates}");
            assert_eq!((sim.outcome(), update.progress()), (Some(UpdateEnd::Complete), (3, 3)), "{case}");
            assert_eq!(
                (update.began(), update.timings.concurrency(Role::Worker)),
                (Some(began), 1),
                "{case}"
            );
        }
    }
}

#[test]
fn cordon_of_a_finished_run_is_earlier_even_if_the_tool_was_there_first() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "ann@laptop");
    sim.update_node("worker-1", |row| row.cordon.as_mut().unwrap().run = Some(RunId("drain-1".into())));
    sim.drain("worker-1", 20);

    // The watch starts after the annotation, and never sees the lock.
    sim.update_node("worker-1", |row| row.foreign_locks.push(ANNOTATION.into()));
    sim.rolling_update = WatchedUpdate::default();
    let began = sim.now;
    sim.advance(3);
    sim.change_boot_id("worker-1");
    sim.update_node("worker-1", |row| row.foreign_locks.clear());
    sim.kured("worker-2", true);

    assert_eq!(sim.closed(), Some(UpdateEnd::Complete));
    assert!(sim.rolling_update.began() >= Some(began));
}

#[test]
fn earlier_drain_is_no_part_of_the_phases_of_a_node() {
    let mut sim = Simulation::new(0, 2);
    sim.cordon("worker-1", "ann@laptop");
    sim.advance(5);
    sim.drain("worker-1", 20);
    sim.advance(60);

    sim.update_node("worker-2", |row| row.foreign_locks.push(ANNOTATION.into()));
    sim.advance(1);
    let track = &sim.rolling_update.fleet.tracks[&NodeName::from("worker-1")];
    assert_eq!((track.phase, track.spent.len()), (NodePhase::Waiting, 0));
}

#[test]
fn cordon_that_the_tool_has_set_and_left_is_not_done() {
    let mut sim = Simulation::new(0, 2);
    sim.kured("worker-1", true);
    sim.update_node("worker-2", |row| row.foreign_locks.push(ANNOTATION.into()));
    sim.cordon("worker-2", "kured");
    sim.drain("worker-2", 20);
    sim.change_boot_id("worker-2");
    sim.update_node("worker-2", |row| row.foreign_locks.clear());
    sim.advance(300);
    assert_eq!((sim.phase("worker-2"), sim.outcome()), (NodePhase::Ready, None));
}

#[test]
fn tool_without_marks_may_keep_an_old_cordon() {
    let cordoned = NodeRow { cordoned: true, ..node("worker-2") };
    let mut sim = Simulation::with_nodes(vec![node("worker-1"), cordoned], WatchArgs::default());
    sim.reboot("worker-1", "ansible");
    sim.drain("worker-2", 5);
    sim.change_boot_id("worker-2");
    sim.advance(200);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Complete));
}

#[test]
fn evidence_omits_own_marks_and_nodes_outside_the_update() {
    let mut sim = Simulation::new(1, 3);
    sim.put(super::comparison::pod_of("DaemonSet", "kured", "kured-1", "worker-3"));
    sim.kured("worker-1", true);
    sim.cordon("worker-2", "kured");
    sim.drain("worker-2", 5);
    sim.advance(40);

    let nodes = sim.rolling_update.take_due_nodes(sim.now, &sim.cluster).unwrap();
    assert!(!nodes.contains(&"cp-1".into()), "{nodes:?}");

    let describe = |name: NodeName| {
        let guard = "karpenter.sh/do-not-disrupt";
        let own = vec![format!("{guard}=true"), format!("pitstop.dev/kept-from-autoscalers={guard}")];
        let fields =
            vec![(ANNOTATIONS.to_owned(), if name.as_str() == "worker-2" { own } else { Vec::new() })];
        (name, Ok(ObjectDetail { conditions: Vec::new(), events: Ok(Vec::new()), fields }))
    };
    sim.rolling_update.apply_node_details(&nodes.into_iter().map(describe).collect(), &sim.cluster);
    assert_eq!(sim.rolling_update.quotes(), []);
}

#[test]
fn node_that_is_cordoned_and_not_ready_is_not_done_even_at_the_start() {
    for minutes in [3, 6000] {
        let ready_since = Some(minutes_ago(minutes));
        let dead = NodeRow { cordoned: true, readiness: Readiness::Unknown, ready_since, ..node("worker-3") };
        let nodes = vec![node("worker-1"), node("worker-2"), dead];

        let mut sim = Simulation::with_nodes(nodes.clone(), to_old_version());
        assert_eq!((sim.rolling_update.progress(), sim.closed().is_none()), ((2, 3), minutes == 3));
        sim.advance(900);
        assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));

        let mut sim = Simulation::with_nodes(nodes, WatchArgs::default());
        sim.reboot("worker-1", "kubectl");
        sim.reboot("worker-2", "kubectl");
        sim.advance(900);
        assert_eq!(sim.outcome(), Some(UpdateEnd::Failed));
    }
}

#[test]
fn dead_node_without_the_target_version_is_not_done() {
    let dead = NodeRow { version: "v1.33.0".into(), readiness: Readiness::Unknown, ..node("worker-2") };
    let mut sim = Simulation::with_nodes(vec![node("worker-1"), dead], to_old_version());
    assert_eq!(sim.closed(), Some(UpdateEnd::Failed));
}

#[test]
fn watch_that_starts_after_the_last_node_still_has_a_result() {
    let recent = Some(minutes_ago(3));
    for (readiness, is_pod_broken, end) in [
        (Readiness::Ready, false, UpdateEnd::Complete),
        (Readiness::Ready, true, UpdateEnd::Unknown),
        (Readiness::NotReady, false, UpdateEnd::Unknown),
    ] {
        let last = NodeRow { readiness, ready_since: recent, ..node("worker-2") };
        let mut sim = Simulation::with_nodes(vec![node("worker-1"), last], WatchArgs::default());
        if is_pod_broken {
            let waiting = Some("CrashLoopBackOff".to_owned());
            sim.put(PodRow {
                has_ready_condition: false,
                created: recent,
                waiting,
                ..web_pod("worker-1", 7)
            });
        }

        sim.rolling_update = WatchedUpdate::new(to_old_version());
        sim.advance(900);
        assert_eq!(sim.outcome(), Some(end));
    }
}

#[test]
fn waiting_line_names_the_nodes_that_are_not_ready() {
    let mut sim = Simulation::new(0, 2);
    sim.add("new-1");
    sim.update_node("new-1", |row| row.ready_message = Some("cni plugin not initialized".into()));

    let line = sim.rolling_update.describe_idle();
    assert!(
        line.contains("no node has been drained") && line.contains("new-1") && line.contains("cni plugin"),
        "{line}"
    );
}

#[test]
fn drain_that_stands_still_gets_the_forecasts_reason() {
    for has_started in [false, true] {
        let mut sim = Simulation::new(0, 3);
        sim.put(web_pod("worker-2", 0).with_spec(|spec| spec.empty_dirs = vec!["cache".into()]));
        if has_started {
            sim.reboot("worker-1", "kubectl");
        }
        sim.cordon("worker-2", "kubectl");
        sim.advance(40);

        let text = match sim.rolling_update.pace(sim.now) {
            UpdatePace::Quiet(text) if has_started => text,
            _ => sim.rolling_update.describe_idle(),
        };
        assert!(text.contains("web-worker-2-0") && text.contains("--delete-emptydir-data"), "{text}");
    }
}

#[test]
fn update_that_stops_with_nodes_remaining_explains_the_selector() {
    let mut sim = Simulation::new(0, 3);
    sim.reboot("worker-1", "OpenAPI-Generator");
    sim.reboot("worker-2", "OpenAPI-Generator");
    sim.advance(1_000);
    assert_eq!(sim.outcome(), Some(UpdateEnd::Stopped));
    assert!(sim.rolling_update.describe_outcome().contains("watch -l"));
    assert_eq!(sim.rolling_update.driver(), Some("Ansible or a Python client"));
}

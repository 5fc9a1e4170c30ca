//! Tests the choice of a roll's next node.

use super::*;
use crate::run::progress::RunChange;
use crate::run::progress::fixtures::{done, roll, warned};
use crate::run::roll::{MaxUnavailable, RollOptions};
use RollGroup::{Canary, ControlPlane, Workers};
use std::time::Duration;

const THREE_WORKERS: [(&str, RollGroup); 3] = [("w0", Workers), ("w1", Workers), ("w2", Workers)];

/// A roll at the time 10, and what it reads from its cluster.
struct Situation {
    view: RunView,
    who: Attendance,
    active: Vec<usize>,
    rows: Vec<NodeRow>,
    deferrals: BTreeMap<usize, Deferral>,
    baseline: Baseline,
    own_node: Option<NodeName>,
}

impl Situation {
    fn new(nodes: &[(&str, RollGroup)], limit: &str) -> Self {
        let options = RollOptions {
            max_unavailable: limit.parse::<MaxUnavailable>().unwrap(),
            node_interval: Duration::from_millis(5),
            control_plane_interval: Some(Duration::from_millis(20)),
            canary_pause: Duration::from_millis(30),
            ..RollOptions::default()
        };

        Self {
            view: roll(options, nodes, Vec::new()),
            who: Attendance::Flag,
            active: Vec::new(),
            rows: nodes
                .iter()
                .map(|(name, _)| NodeRow { name: (*name).into(), ..crate::cluster::node::sample() })
                .collect(),
            deferrals: BTreeMap::new(),
            baseline: Baseline::default(),
            own_node: None,
        }
    }

    fn start(&mut self, step: usize) {
        self.view = self.view.clone().with(RunChange::StepStarted { step, attempt: 1 });
        self.active.push(step);
    }

    fn end(&mut self, at: i64, step: usize, outcome: crate::run::progress::Outcome) {
        self.view = self.view.clone().ran_at(at, step, outcome);
        self.active.retain(|active| *active != step);
    }

    fn next(&self) -> NextNode {
        let scheduler = Scheduler {
            view: &self.view,
            roll: self.view.roll.as_ref().unwrap(),
            who: self.who,
            now: Stamp(10),
            active: &self.active,
            is_past_canary: false,
            has_recovered: false,
        };

        let readings = Readings {
            cluster: &ClusterState::from_nodes(self.rows.clone()),
            etcd_error: Some("refused"),
            deferrals: &self.deferrals,
            baseline: &self.baseline,
            own_node: self.own_node.as_ref(),
            accepts_outage: false,
        };

        match scheduler.next_group() {
            ControlFlow::Continue(group) => scheduler.select(group, readings),
            ControlFlow::Break(decision) => decision,
        }
    }
}

#[test]
fn groups_follow_each_other_with_their_pauses() {
    let mut roll = Situation::new(&[("cp", ControlPlane), ("w1", Canary), ("w2", Workers)], "2");
    assert!(matches!(roll.next(), NextNode::Wait(Wait::External(_))), "etcd is unreadable");
    roll.start(0);
    assert_eq!(roll.next(), NextNode::Wait(Wait::Nodes));

    roll.end(0, 0, done());
    assert_eq!(roll.next(), NextNode::Wait(Wait::AfterControlPlane(Stamp(20))));
    roll.end(-10, 0, done());
    assert_eq!(roll.next(), NextNode::Start(1));

    roll.start(1);
    assert_eq!(roll.next(), NextNode::Wait(Wait::Nodes));
    roll.end(0, 1, done());
    assert_eq!(roll.next(), NextNode::Wait(Wait::AfterCanary { node: "w1".into(), until: Stamp(30) }));

    let canary = |is_clean| NextNode::ConfirmCanary(Hold::Canary { node: "w1".into(), is_clean }, 2);
    roll.end(-20, 1, warned());
    assert_eq!(roll.next(), canary(false));
    roll.end(-20, 1, done());
    assert_eq!(roll.next(), NextNode::Start(2));

    roll.who = Attendance::User;
    assert_eq!(roll.next(), canary(true));
    roll.end(0, 2, done());
    assert_eq!(roll.next(), NextNode::None);
}

#[test]
fn a_slot_is_taken_by_a_run_a_pause_or_any_unavailable_worker() {
    // Nothing in this cluster shows which nodes run the control plane.
    let mut roll = Situation::new(&THREE_WORKERS, "1");
    roll.start(0);
    assert!(matches!(roll.next(), NextNode::Wait(Wait::Slot { until: None, .. })));
    roll.end(8, 0, done());
    assert_eq!(roll.next(), NextNode::Wait(Wait::BetweenNodes(Stamp(13))));
    roll.end(0, 0, done());
    assert_eq!(roll.next(), NextNode::Start(1));
    roll.rows[0].is_reboot_pending = true;
    assert!(matches!(roll.next(), NextNode::Wait(Wait::External(_))));
    roll.baseline.nodes.insert("w0".into());
    assert_eq!(roll.next(), NextNode::Start(1));
}

#[test]
fn node_that_stays_drained_keeps_its_slot_only_for_its_pause() {
    let mut roll = Situation::new(&THREE_WORKERS, "1");
    roll.view.roll.as_mut().unwrap().options.action = RollAction::DrainOnly;
    roll.start(0);
    roll.rows[0].cordoned = true;

    roll.end(8, 0, done());
    assert_eq!(roll.next(), NextNode::Wait(Wait::BetweenNodes(Stamp(13))));
    roll.end(0, 0, done());
    assert_eq!(roll.next(), NextNode::Start(1));
}

#[test]
fn labeled_postponed_cordoned_and_own_nodes_go_last() {
    let mut roll = Situation::new(&THREE_WORKERS, "3");
    roll.own_node = Some("w0".into());
    assert_eq!(roll.next(), NextNode::Start(1));
    roll.rows[1].cordoned = true;
    assert_eq!(roll.next(), NextNode::Start(2));

    roll.start(2);
    roll.deferrals.insert(1, Deferral { until: Stamp(50), blocked_by: None });
    assert_eq!(roll.next(), NextNode::Wait(Wait::Nodes));
    roll.end(0, 2, done());
    assert_eq!(roll.next(), NextNode::Start(0));

    roll.rows[0].labels =
        [(crate::run::roll::brakes::EXCLUDE_LABEL.to_owned(), "true".to_owned())].into_iter().collect();
    assert_eq!(
        roll.next(),
        NextNode::Wait(Wait::Postponed { node: "w1".into(), until: Stamp(50), blocked_by: None })
    );

    roll.end(0, 1, done());
    assert_eq!(roll.next(), NextNode::Exclude(0, "w0".into()));
}

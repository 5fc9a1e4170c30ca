//! Tests [`decide`] with a row for each rule, and for each pair of rules.

use super::*;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::autoscaler::{Denial, NodeWaitState};
use crate::cluster::budget::{self, Amount, BudgetConstraint};
use crate::cluster::inspection::Hazard;
use crate::cluster::pod::{PodPhase, PodRow, sample_of};
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{AppBefore, AppPods};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::wave::Wave;
use crate::run::planned_harm::PlannedHarm;
use std::time::Duration;

const NOW: Stamp = Stamp(1_000_000_000);

/// What makes one rule apply to the pod `db-0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    SuccessorStarts,
    PdbLacksNode,
    OtherReplicasFirst,
    Pinned,
    CannotStart,
    IsAutoscaler,
    HasNoSpare,
    NeighborNeedsCapacity,
    MemberStarts,
    OldInspection,
}

/// The causes in order of precedence, each with its rule, and whether its hold awaits a read.
const ROWS: [(Cause, Rule, bool); RULES.len()] = [
    (Cause::SuccessorStarts, Rule::Successor, false),
    (Cause::PdbLacksNode, Rule::Pdb, false),
    (Cause::OtherReplicasFirst, Rule::Pacing, false),
    (Cause::Pinned, Rule::Pinned, false),
    (Cause::CannotStart, Rule::Hazard, false),
    (Cause::IsAutoscaler, Rule::Autoscaler, false),
    (Cause::HasNoSpare, Rule::LastPod, true),
    (Cause::NeighborNeedsCapacity, Rule::Capacity, true),
    (Cause::MemberStarts, Rule::Member, false),
    (Cause::OldInspection, Rule::Hazard, true),
];

fn pod(app: &str, name: &str, node: &str) -> PodRow {
    PodRow { node: Some(node.into()), ..sample_of("shop", app, name) }
}

fn unready(pod: PodRow) -> PodRow {
    PodRow { has_ready_condition: false, phase: PodPhase::Pending, created: Some(NOW), ..pod }
}

fn guarded(mut pod: PodRow) -> PodRow {
    pod.labels.insert("guarded".into(), "yes".into());
    pod
}

fn app_of(pod: &PodRow) -> Application {
    Application::owning(pod)
}

/// Returns the cluster in which `db-0` and `web-0` are to leave `worker-1`.
fn cluster_with(causes: &[Cause], db: &PodRow, web: &PodRow, unplaced: &PodRow) -> ClusterState {
    let mut pods = vec![db.clone(), web.clone()];
    let mut budgets = Vec::new();
    if !causes.contains(&Cause::HasNoSpare) {
        pods.push(pod("db", "db-1", "worker-2"));
    }
    if !causes.contains(&Cause::NeighborNeedsCapacity) {
        pods.push(pod("web", "web-1", "worker-2"));
    }
    if causes.contains(&Cause::MemberStarts) {
        pods.push(unready(pod("db", "db-2", "worker-2")));
    }
    if causes.contains(&Cause::PdbLacksNode) {
        pods.push(unplaced.clone());
        let mut budget = budget::sample(BudgetConstraint::MinAvailable(Amount::Pods(1)), 1, 1, 2);
        budget.selector.labels = [("guarded", "yes")].into();
        budgets.push(budget);
    }

    let mut cluster = ClusterState::default();
    cluster.set_pods(pods.into_iter().collect());
    cluster.set_budgets(budgets);
    cluster
}

fn target(row: &PodRow) -> Target<'_> {
    Target {
        row,
        class: &PodClass::Evict,
        wave: Wave::Priority(0),
        progress: Progress::Waiting,
        refusals: 0,
        refusal: None,
        is_bypassed: false,
        has_obstacle: false,
        is_node_down: false,
        gets_own_node: false,
        inspected: Some(Inspected { is_recent: true, hazard: None, webhook: None }),
        successor: None,
        hold: None,
    }
}

/// Returns the rule that holds `db-0`, and whether that awaits a read.
fn hold_with(causes: &[Cause]) -> Option<(Rule, bool)> {
    let has = |cause| causes.contains(&cause);
    let db = guarded(PodRow { claims: vec!["data-db-0".to_owned()], ..pod("db", "db-0", "worker-1") });
    let web = pod("web", "web-0", "worker-1");
    let waiting = Some("Unschedulable: 0/2 nodes are available".to_owned());
    let unplaced = guarded(PodRow { node: None, waiting, ..unready(pod("other", "other-0", "")) });
    let cluster = cluster_with(causes, &db, &web, &unplaced);

    let successor = if has(Cause::SuccessorStarts) {
        Some(Successor::Awaited("it starts".to_owned()))
    } else {
        has(Cause::OtherReplicasFirst).then_some(Successor::AfterReplicas)
    };
    let hazard = has(Cause::CannotStart).then(|| Hazard::CannotStart("no Secret".to_owned()));
    let earlier = has(Cause::HasNoSpare).then(|| Rule::LastPod.wait("it is the last"));
    let subject = Target {
        wave: if has(Cause::IsAutoscaler) { Wave::Autoscaler } else { Wave::Priority(0) },
        inspected: Some(Inspected {
            is_recent: !has(Cause::OldInspection),
            hazard: hazard.as_ref(),
            webhook: None,
        }),
        successor: successor.as_ref(),
        hold: earlier.as_ref(),
        ..target(&db)
    };

    let node = NodeName::from("worker-1");
    let mut planned = PlannedHarm::default();
    planned.pinned.extend(has(Cause::Pinned).then(|| app_of(&db)));
    let baseline = has(Cause::MemberStarts)
        .then(|| AppBefore { ready: 3, ..AppBefore::of(&app_of(&db), &AppPods::default()) });
    let denial =
        Denial { reason: "at its maximum".into(), advice: "raise it".into(), command: "true".into() };
    let (other, in_vain) = (app_of(&unplaced), NodeWaitState::InVain(denial));

    let view = DrainView {
        targets: vec![subject, target(&web)],
        evicted: BTreeSet::new(),
        nodes: vec![&node],
        siblings: BTreeSet::new(),
        other_runs: &BTreeMap::new(),
        renewed_for: BTreeMap::new(),
        renewal_error: None,
        cluster: &cluster,
        polled: &BTreeMap::new(),
        refuted: &BTreeMap::new(),
        parents: &BTreeMap::new(),
        node_waits: has(Cause::PdbLacksNode).then_some((&other, &in_vain)).into_iter().collect(),
        forecast: None,
        forecast_error: None,
        inspection_error: None,
        options: &DrainOptions::default(),
        is_accepted: &|_| false,
        is_downtime_confirmed: false,
        baseline: baseline.as_slice(),
        planned: &[(node.clone(), planned)].into(),
        reserved: BTreeSet::new(),
        node_requesters: &BTreeSet::new(),
        verification: Verification::Done,
        now: NOW,
        elapsed: Duration::ZERO,
    };
    let hold = decide(&view, Memory::default()).holds.remove(&db.key)?;
    Some((hold.rule, hold.awaits.is_some()))
}

#[test]
fn pod_without_a_cause_leaves() {
    assert_eq!(hold_with(&[]), None);
}

#[test]
fn each_cause_alone_holds_the_pod() {
    for (cause, rule, awaits_read) in ROWS {
        assert_eq!(hold_with(&[cause]), Some((rule, awaits_read)), "{cause:?}");
    }
}

#[test]
fn earlier_rule_precedes_each_later_one() {
    for (index, (first, rule, awaits_read)) in ROWS.into_iter().enumerate() {
        for (second, ..) in &ROWS[index + 1..] {
            assert_eq!(hold_with(&[first, *second]), Some((rule, awaits_read)), "{first:?} and {second:?}");
        }
    }
}

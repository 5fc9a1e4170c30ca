//! Advice considers what the drain has done so far, and how it would end.

use crate::cluster::budget::Amount::Pods;
use crate::cluster::budget::BudgetConstraint::{MaxUnavailable, MinAvailable};
use crate::cluster::feed::TableKind;
use crate::cluster::node::{CordonNote, NodeRow};
use crate::cluster::pod::{PodPhase, PodRow, sample_of};
use crate::cluster::state::ClusterState;
use crate::forecast::drain::permanent_block;
use crate::remedy::facts::BudgetFacts;
use crate::remedy::fixtures::{NOW, analyze, facts, key, make_unschedulable, node, recompute_allowed};
use crate::remedy::{BlockClass, Remedy};

fn recommended(facts: &BudgetFacts) -> Remedy {
    analyze(facts).recommendation().unwrap().remedy
}

/// Pins the first pods to the drained node, and runs the others elsewhere.
fn pin(mut facts: BudgetFacts, count: usize, kind: &str) -> BudgetFacts {
    for (index, pod) in facts.pods.iter_mut().enumerate() {
        let host = if index < count { "worker-1" } else { "worker-2" };
        pod.is_target = index < count;
        pod.row.node = Some(host.into());
        pod.row.node_selector.insert("kubernetes.io/hostname".into(), host.into());
        pod.row.owner.as_mut().unwrap().kind = kind.into();
    }
    facts
}

#[test]
fn copies_may_run_short_if_half_stay_ready_to_the_end() {
    for (on_node, kind, remedy) in [
        (4, "ReplicaSet", Remedy::Relax),
        (5, "ReplicaSet", Remedy::Capacity),
        (2, "StatefulSet", Remedy::Capacity),
    ] {
        let mut facts = pin(facts(MaxUnavailable(Pods(1)), 8), on_node, kind);
        make_unschedulable(&mut facts, 0);
        assert_eq!(recommended(&facts), remedy, "{on_node} of a {kind}");
    }
}

#[test]
fn operator_that_releases_the_whole_node_is_awaited_after_the_first_eviction() {
    let mut facts = pin(facts(MaxUnavailable(Pods(1)), 6), 2, "ReplicaSet");
    for pod in &mut facts.pods {
        pod.row.labels.insert("rook_cluster".into(), "shop".into());
    }
    make_unschedulable(&mut facts, 0);
    assert_eq!(recommended(&facts), Remedy::Wait);

    facts.pods[0].row.node_selector.insert("kubernetes.io/hostname".into(), "lost".into());
    assert_eq!(recommended(&facts), Remedy::Capacity);
}

#[test]
fn member_is_not_stopped_if_the_next_one_could_not_follow() {
    for (on_node, remedy) in [(1, Remedy::Relax), (2, Remedy::Capacity)] {
        assert_eq!(recommended(&pin(facts(MaxUnavailable(Pods(0)), 3), on_node, "StatefulSet")), remedy);
    }
}

#[test]
fn downtime_waits_for_another_pdb_that_holds_the_node() {
    for (is_ready, remedy) in [(true, Remedy::Relax), (false, Remedy::Capacity)] {
        let mut facts = pin(facts(MinAvailable(Pods(1)), 1), 1, "StatefulSet");
        let mut budget = facts.budget.clone();
        budget.key.name = "db".into();
        budget.selector.labels.insert("app".into(), "db".into());
        let mut here = sample_of("shop", "db", "db-0");
        here.owner.as_mut().unwrap().kind = "StatefulSet".into();
        let mut there = PodRow {
            node: Some("worker-2".into()),
            has_ready_condition: is_ready,
            restarts: 9,
            ..here.clone()
        };
        there.key.name = "db-1".into();

        let nodes = [node("worker-1", true), node("worker-2", false)];
        let pods = [PodRow::clone(&facts.pods[0].row), here, there];
        let mut cluster = ClusterState::from_rows(nodes, pods, [facts.budget.clone(), budget]);
        cluster.mark_listed(TableKind::Volumes);
        facts.cluster = Ok(cluster.into());
        assert_eq!(crate::remedy::analyze(&facts).recommendation().unwrap().remedy, remedy);
    }
}

#[test]
fn other_node_of_the_same_drain_stays_cordoned() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    let note = CordonNote {
        run: None,
        holder: "kubectl".into(),
        since: Some(NOW),
        reason: None,
        prior_cordoned: None,
    };
    let nodes =
        ["worker-1", "worker-2"].map(|name| NodeRow { cordon: Some(note.clone()), ..node(name, true) });
    facts.nodes = Ok(nodes.into_iter().collect());
    assert_eq!(analyze(&facts).recommendation().unwrap().commands, ["kubectl describe nodes"]);
}

#[test]
fn pod_that_cannot_be_created_is_the_only_cause() {
    let mut facts = facts(MinAvailable(Pods(1)), 2);
    facts.pods.pop();
    facts.budget.expected = 1;
    facts.budget.healthy = 1;
    recompute_allowed(&mut facts);
    let rollout = &mut facts.workloads.as_mut().unwrap()[0].rollout;
    rollout.updated = 1;
    rollout.progressing = Some((true, "NewReplicaSetAvailable".into()));
    rollout.failure = Some("failed calling webhook".into());

    let classes: Vec<_> = analyze(&facts).findings.iter().map(|finding| finding.class).collect();
    assert_eq!(classes, [BlockClass::NoCapacity]);
}

#[test]
fn step_of_a_workflow_lacks_no_members() {
    let mut facts = facts(MinAvailable(Pods(9999)), 1);
    facts.pods[0].row.owner = Some(key("argoproj.io/v1alpha1", "Workflow", "etl").as_owner().into());
    facts.pods[0].row.may_exit = true;
    facts.workloads = Ok(Vec::new());
    assert_eq!(analyze(&facts).offer(Remedy::DeleteHealthy).unwrap().needs.risks, []);
}

#[test]
fn pdb_is_not_broken_for_good_by_a_finished_pod_that_the_drain_removes() {
    for (host, is_permanent) in [("worker-1", false), ("worker-2", true)] {
        let mut budget = facts(MaxUnavailable(Pods(1)), 3).budget;
        budget.sync_failed = Some("jobs.batch does not implement the scale subresource".into());
        let pod = sample_of("shop", "web", "web-1");
        let mut job =
            PodRow { phase: PodPhase::Succeeded, node: Some(host.into()), ..sample_of("shop", "web", "job") };
        job.owner.as_mut().unwrap().kind = "Job".into();

        let cluster = ClusterState::from_rows([node("worker-1", true)], [pod.clone(), job], [budget]);
        assert_eq!(permanent_block(&cluster, &pod, crate::Stamp(0)).is_some(), is_permanent);
    }
}

#[test]
fn exporter_under_the_same_pdb_is_no_member() {
    let mut facts = pin(facts(MaxUnavailable(Pods(0)), 3), 1, "StatefulSet");
    let mut exporter = facts.pods[1].clone();
    exporter.row =
        PodRow { has_ready_condition: false, ..sample_of("shop", "exporter", "exporter-1") }.into();
    facts.pods.push(exporter);
    assert_eq!(analyze(&facts).offer(Remedy::DeleteHealthy).unwrap().needs.risks, []);
}

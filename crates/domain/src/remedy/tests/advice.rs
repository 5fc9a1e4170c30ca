//! The recommendation for blocks whose cause lies outside the PDB's numbers.

use crate::base::selector::Selector;
use crate::base::time::Stamp;
use crate::cluster::budget::Amount::Pods;
use crate::cluster::budget::BudgetConstraint::{MaxUnavailable, MinAvailable};
use crate::cluster::inspection::{Hazard, Quota};
use crate::cluster::node::{CordonNote, NodeRow, Readiness};
use crate::cluster::owner_status::{OwnerHealth, OwnerStatus};
use crate::cluster::pod::{PodPhase, PodRow, sample_of};
use crate::cluster::state::ClusterState;
use crate::remedy::ahead::PendingNodes;
use crate::remedy::facts::{BudgetFacts, Strategy};
use crate::remedy::fixtures::{NOW, analyze, crash_pod, facts, key, make_unschedulable, node};
use crate::remedy::managers::DeployTool;
use crate::remedy::{BlockClass, Remedy, Targets, Waiting};
use std::time::Duration;

#[track_caller]
fn assert_recommends(facts: &BudgetFacts, remedy: Remedy, command: &str) {
    let recommended = analyze(facts).recommendation().unwrap();
    assert_eq!(recommended.remedy, remedy, "{recommended:?}");
    assert!(recommended.commands.iter().any(|it| it.contains(command)), "{recommended:?}");
    assert_no_bypass_without_health(facts);
}

/// Repeats a case under an owner that is not known to be healthy, with each row of the operator table and none.
#[track_caller]
fn assert_no_bypass_without_health(case: &BudgetFacts) {
    for labels in crate::cluster::operators::sample_labels().chain([&[][..]]) {
        for health in [OwnerHealth::Unknown, OwnerHealth::Unhealthy] {
            let owner =
                OwnerStatus { key: key("example.net/v1", "Database", "orders"), health, text: String::new() };
            let mut facts = BudgetFacts { owner: Some(owner), ..case.clone() };
            for pod in facts.pods.iter_mut().map(|pod| &mut pod.row).chain(&mut facts.peers) {
                *pod.labels = labels.iter().copied().chain([("app", "web")]).collect();
            }

            let advice = analyze(&facts).recommendation().unwrap();
            assert!(!advice.remedy.moves_pods() || advice.remedy == Remedy::Surge, "{labels:?}: {advice:?}");
            if (health, advice.remedy) == (OwnerHealth::Unhealthy, Remedy::HandOver) {
                assert!(advice.commands.iter().all(|it| it.contains(" describe ")), "{labels:?}: {advice:?}");
            }
        }
    }
}

fn without_other_nodes(mut facts: BudgetFacts) -> BudgetFacts {
    facts.nodes = Ok([node("worker-1", true)].into_iter().collect());
    for pod in &mut facts.pods {
        pod.row.node = Some("worker-1".into());
        pod.is_target = true;
    }
    facts
}

#[test]
fn capacity_comes_before_an_outage_or_an_eviction_that_cannot_finish_the_drain() {
    for replicas in [1, 2] {
        let full = without_other_nodes(facts(MinAvailable(Pods(replicas)), replicas));
        assert_recommends(&full, Remedy::Capacity, "describe nodes");
    }
}

#[test]
fn finalizer_is_the_cause_whichever_member_it_holds() {
    for index in [0, 1] {
        let mut facts = facts(MaxUnavailable(Pods(1)), 3);
        facts.pods[index].row.deleting = Some(Stamp(NOW.0 - 600_000));
        facts.pods[index].row.finalizers = vec!["example.net/backup".into()];
        facts.pods[index].row.owner.as_mut().unwrap().kind = "StatefulSet".into();
        facts.budget.healthy = 2;
        facts.budget.allowed = 0;
        assert_eq!(analyze(&facts).findings[0].waiting, Waiting::MayHelp);
        assert_recommends(&facts, Remedy::Capacity, &format!("describe pod web-{}", index + 1));
    }
}

#[test]
fn terminating_neighbor_does_not_hide_the_blocked_pod() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[1].row.node = Some("worker-1".into());
    facts.pods[0].row.deleting = Some(Stamp(NOW.0 + 20_000));
    facts.budget.allowed = 0;
    facts.select(&Targets::OnNode("worker-1".into()));
    assert_eq!(analyze(&facts).findings[0].class, BlockClass::UsedElsewhere);
    assert_recommends(&facts, Remedy::Wait, "--remedy wait");
}

#[test]
fn stopped_controller_manager_must_be_repaired() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.controller_lease_age = Ok(Duration::from_mins(5));
    assert_recommends(&facts, Remedy::Capacity, "pitstop check");
}

#[test]
fn job_pods_are_excluded_from_a_pdb_that_they_break() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    let mut pod = PodRow { phase: PodPhase::Succeeded, ..sample_of("shop", "web", "migrate-1") };
    pod.owner.as_mut().unwrap().kind = "Job".into();
    pod.labels.insert("job-name".into(), "migrate".into());
    facts.finished_pods.push(pod.into());
    facts.budget.sync_failed = Some("jobs.batch does not implement the scale subresource".into());
    facts.budget.allowed = 0;
    assert_recommends(&facts, Remedy::Narrow, "DoesNotExist");
}

#[test]
fn switchover_names_the_standby_or_has_it_repaired() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.labels.extend([("cnpg.io/cluster", "orders"), ("cnpg.io/instanceRole", "primary")]);
    facts.workloads = Ok(Vec::new());
    let mut standby = facts.pods[0].row.clone();
    standby.key.name = "web-2".into();
    standby.node = Some("worker-2".into());
    facts.peers.push(standby);
    let commands = analyze(&facts).offer(Remedy::HandOver).unwrap().commands.clone();
    assert!(commands.iter().any(|it| it.contains("promote -n shop orders web-2")), "{commands:?}");

    facts.peers[0].has_ready_condition = false;
    facts.peers[0].restarts = 4;
    facts.peers[0].waiting = Some("CrashLoopBackOff".into());
    assert_recommends(&facts, Remedy::Capacity, "logs web-2");
}

#[test]
fn bypass_is_recommended_only_if_the_owner_is_healthy() {
    let mut facts = facts(MaxUnavailable(Pods(0)), 3);
    facts.workloads.as_mut().unwrap()[0].key.kind = "StatefulSet".into();
    for pod in &mut facts.pods {
        pod.row.owner.as_mut().unwrap().kind = "StatefulSet".into();
    }
    facts.ownership.controller = Some(key("example.net/v1", "Database", "orders").as_owner());
    assert!(analyze(&facts).offer(Remedy::DeleteHealthy).unwrap().harm().is_some());

    let status = |health| {
        Some(OwnerStatus { key: key("example.net/v1", "Database", "orders"), health, text: String::new() })
    };
    for health in [OwnerHealth::Unknown, OwnerHealth::Unhealthy, OwnerHealth::Gone] {
        facts.owner = status(health);
        assert_recommends(&facts, Remedy::HandOver, "describe database.example.net orders");
    }
    facts.owner = status(OwnerHealth::Healthy);
    assert_recommends(&facts, Remedy::DeleteHealthy, "delete-healthy");
}

#[test]
fn any_controller_that_manages_the_replicas_may_revert_a_surge() {
    for (manager, expected) in [
        ("argocd-controller", (Remedy::Restart, false)),
        ("fleetagent", (Remedy::Surge, true)),
        ("shop-operator", (Remedy::Surge, true)),
        ("kubectl-scale", (Remedy::Surge, false)),
        ("kube-controller-manager", (Remedy::Surge, false)),
    ] {
        let mut facts = facts(MinAvailable(Pods(1)), 1);
        let ownership = &mut facts.workloads.as_mut().unwrap()[0].ownership;
        ownership.managers.insert("spec.replicas".into(), vec![manager.into()]);
        let advice = analyze(&facts).recommendation().unwrap();
        assert_eq!((advice.remedy, advice.reason.contains("suspend")), expected, "{manager}");
    }
}

#[test]
fn gitops_is_suspended_if_nothing_else_avoids_downtime() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    let workload = &mut facts.workloads.as_mut().unwrap()[0];
    workload.strategy = Strategy::Rolling { surge: Pods(1), unavailable: Pods(1) };
    workload.ownership.managers.insert("spec.replicas".into(), vec!["argocd-controller".into()]);
    workload.ownership.trackers.insert(DeployTool::ArgoCd, "a; b".into());
    assert_recommends(&facts, Remedy::Surge, "argocd app set 'a; b' --self-heal=false");
    assert_recommends(&facts, Remedy::Surge, "argocd app set 'a; b' --self-heal  # only if it was on");

    facts.workloads.as_mut().unwrap()[0].ownership.trackers.insert(DeployTool::ArgoCd, "team-a_shop".into());
    assert_recommends(&facts, Remedy::Surge, "argocd app set team-a/shop --self-heal=false");

    let ownership = &mut facts.workloads.as_mut().unwrap()[0].ownership;
    ownership.managers.insert("spec.replicas".into(), vec!["helm-controller".into()]);
    ownership.trackers = [(DeployTool::Flux, "web".into())].into();
    ownership.flux_namespace = Some("flux".into());
    let commands = analyze(&facts).recommendation().unwrap().commands;
    assert_eq!(commands.first().unwrap(), "flux suspend helmrelease web -n flux");
    assert_eq!(commands.last().unwrap(), "flux resume helmrelease web -n flux");
}

#[test]
fn stateless_pod_of_a_dead_node_is_replaced_without_fencing() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    crash_pod(&mut facts, 1);
    facts
        .nodes
        .as_mut()
        .unwrap()
        .insert(NodeRow { readiness: Readiness::Unknown, ..node("worker-2", false) });
    assert_recommends(&facts, Remedy::Capacity, "delete pod web-2 --wait=false");

    facts.pods[1].row.claims.push("data".into());
    assert_recommends(&facts, Remedy::OutOfService, "--node worker-2");

    let taints = vec!["node.kubernetes.io/out-of-service=nodeshutdown:NoExecute".to_owned()];
    facts.nodes.as_mut().unwrap().insert(NodeRow {
        readiness: Readiness::Unknown,
        taints,
        ..node("worker-2", false)
    });
    assert_recommends(&facts, Remedy::Capacity, "describe pod web-2");
}

#[test]
fn only_a_hanging_copy_without_data_may_be_deleted() {
    let deletes = |change: fn(&mut PodRow)| {
        let mut facts = facts(MinAvailable(Pods(1)), 2);
        crash_pod(&mut facts, 1);
        let pod = &mut facts.pods[1].row;
        (pod.restarts, pod.waiting) = (0, None);
        pod.created = Some(Stamp(NOW.0 - 86_400_000));
        change(pod);

        let analysis = analyze(&facts);
        let mut commands = analysis.offer(Remedy::Capacity).into_iter().flat_map(|offer| &offer.commands);
        commands.any(|command| command.contains("delete pod web-2"))
    };

    assert!(deletes(|_| {}));
    assert!(!deletes(|pod| pod.created = Some(NOW)), "it is starting");
    assert!(!deletes(|pod| pod.restarts = 4), "a restart has not helped");
    assert!(!deletes(|pod| pod.waiting = Some("waiting for a readiness gate".into())));
    assert!(!deletes(|pod| pod.claims.push("data".into())));
    assert!(!deletes(|pod| pod.empty_dirs.push("queue".into())));
    assert!(!deletes(|pod| pod.owner = Some(key("apps/v1", "StatefulSet", "web").as_owner().into())));
}

#[test]
fn pod_that_runs_to_completion_is_awaited_whatever_its_owner() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.owner = Some(key("argoproj.io/v1alpha1", "Workflow", "etl").as_owner().into());
    facts.pods[0].row.may_exit = true;
    facts.workloads = Ok(Vec::new());
    assert_recommends(&facts, Remedy::Wait, "--remedy wait");
}

#[test]
fn overlap_costs_one_pod_if_each_pdb_allows_that() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.other_budgets.push(facts.budget.clone());
    facts.other_budgets[0].key.name = "old".into();
    assert_recommends(&facts, Remedy::DeleteHealthy, "pitstop resolve");

    facts.other_budgets[0].allowed = 0;
    assert_recommends(&facts, Remedy::Restart, "pitstop resolve");
}

#[test]
fn procedure_for_an_only_instance_restores_its_protection() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.labels.insert("cnpg.io/cluster".into(), "orders".into());
    assert_recommends(&facts, Remedy::HandOver, "maintenance unset");
}

#[test]
fn pod_that_has_just_got_a_node_is_starting_however_old_it_is() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[1].row.has_ready_condition = false;
    facts.budget.allowed = 0;
    assert_recommends(&facts, Remedy::Capacity, "describe pod web-2");

    facts.pods[1].row.started = Some(Stamp(NOW.0 - 7000));
    assert_recommends(&facts, Remedy::Wait, "--remedy wait");
}

#[test]
fn rollout_whose_pods_fail_is_not_recovering() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    crash_pod(&mut facts, 1);
    let rollout = &mut facts.workloads.as_mut().unwrap()[0].rollout;
    rollout.updated = 1;
    rollout.progressing = Some((true, "ReplicaSetUpdated".into()));
    let classes: Vec<_> = analyze(&facts).findings.iter().map(|finding| finding.class).collect();
    assert_eq!(classes, [BlockClass::AppUnhealthy]);
}

#[test]
fn operator_that_is_overdue_needs_the_manual_switchover() {
    for (minutes, remedy, command) in
        [(1, Remedy::Wait, "--remedy wait"), (40, Remedy::HandOver, "patronictl")]
    {
        let mut facts = facts(MinAvailable(Pods(1)), 1);
        let labels = [("application", "spilo"), ("cluster-name", "orders"), ("spilo-role", "master")];
        facts.pods[0].row.labels.extend(labels);
        let mut standby = facts.pods[0].row.clone();
        standby.key.name = "web-2".into();
        standby.node = Some("worker-2".into());
        facts.peers.push(standby);

        let since = Some(Stamp(NOW.0 - minutes * 60_000));
        let note =
            CordonNote { run: None, holder: "kubectl".into(), since, reason: None, prior_cordoned: None };
        facts.nodes.as_mut().unwrap().insert(NodeRow { cordon: Some(note), ..node("worker-1", true) });
        assert_recommends(&facts, remedy, command);
    }
}

#[test]
fn pdb_that_an_operator_keeps_per_member_depends_on_the_other_members() {
    for labels in [vec![], vec![("rook_cluster", "shop")]] {
        let mut facts = facts(MaxUnavailable(Pods(0)), 1);
        facts.ownership.controller = Some(key("example.net/v1", "Storage", "main").as_owner());
        let owner = key("example.net/v1", "Storage", "main");
        facts.owner = Some(OwnerStatus { key: owner, health: OwnerHealth::Unknown, text: String::new() });
        facts.workloads.as_mut().unwrap()[0].strategy = Strategy::Recreate;
        facts.pods[0].row.labels.extend(labels);
        facts.pods[0].row.claims.push("disk".into());
        facts.membership.owners.insert("uid-main".into());
        let mut other = facts.pods[0].row.clone();
        other.key.name = "web-2".into();
        other.node = Some("worker-2".into());
        other.owner = Some(key("apps/v1", "ReplicaSet", "second").as_owner().into());
        facts.peers.push(other);
        assert!(!analyze(&facts).recommendation().unwrap().remedy.moves_pods());

        facts.peers[0].has_ready_condition = false;
        facts.peers[0].waiting = Some("CrashLoopBackOff".into());
        assert_recommends(&facts, Remedy::Capacity, "describe pod web-2");
        assert!(!analyze(&facts).offer(Remedy::DeleteHealthy).unwrap().needs.risks.is_empty());
    }
}

#[test]
fn member_that_can_run_only_on_the_drained_node_needs_it_back() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    make_unschedulable(&mut facts, 1);
    facts.pods[1].row.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    assert_recommends(&facts, Remedy::Capacity, "kubectl uncordon worker-1");
}

#[test]
fn pdb_of_pending_pods_blocks_nothing() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    crash_pod(&mut facts, 0);
    facts.pods[0].row.phase = PodPhase::Pending;
    facts.select(&Targets::Inferred);
    assert!(!analyze(&facts).is_blocked);
}

#[test]
fn overdrawn_quota_is_raised_although_the_dry_run_has_failed() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    let pod = facts.pods[0].row.clone();
    let nodes = [node("worker-1", true), node("worker-2", false)];
    let mut cluster = ClusterState::from_rows(nodes, [pod.clone()], [facts.budget.clone()]);
    cluster.inspection.hazards.insert(pod.key.clone(), Hazard::CannotStart("exceeded quota".into()));
    cluster.inspection.quotas = Some(vec![Quota {
        namespace: "shop".into(),
        name: "team".into(),
        scopes: Selector::default(),
        free: [("pods".to_owned(), -1000)].into(),
        hard: [("pods".to_owned(), 2000)].into(),
    }]);
    facts.cluster = Ok(cluster.into());

    let commands = crate::remedy::analyze(&facts).recommendation().unwrap().commands;
    assert!(commands[0].contains(r#"{"pods":"4"}"#), "{commands:?}");
}

#[test]
fn operator_is_awaited_only_once_the_drain_has_begun() {
    let mut facts = facts(MinAvailable(Pods(2)), 2);
    facts.pods[0].row.labels.insert("rook_cluster".into(), "shop".into());
    assert_recommends(&facts, Remedy::Wait, "--remedy wait");

    facts.nodes.as_mut().unwrap().insert(node("worker-1", false));
    assert_recommends(&facts, Remedy::Wait, "pitstop drain worker-1");
}

#[test]
fn only_member_is_not_expected_to_replicate() {
    for (members, remedy) in [(1, Remedy::HandOver), (3, Remedy::Wait)] {
        let mut facts = facts(MinAvailable(Pods(members)), members);
        facts.pods[0].row.labels.insert("elasticsearch.k8s.elastic.co/cluster-name".into(), "logs".into());
        assert_eq!(analyze(&facts).recommendation().unwrap().remedy, remedy);
    }
}

#[test]
fn block_ahead_of_an_update_has_advice_even_if_no_surge_helps() {
    for (demand, expected) in
        [(MaxUnavailable(Pods(0)), Remedy::Wait), (MinAvailable(Pods(3)), Remedy::Surge)]
    {
        let mut facts = facts(demand, 3);
        facts.nodes.as_mut().unwrap().insert(node("worker-1", false));
        let mut analysis = analyze(&facts);
        let pending = PendingNodes::new([(&"worker-1".into(), "v1.34.2", "boot")].into_iter());
        analysis.adapt_to_pending_nodes(pending, false);

        assert_eq!(analysis.recommendation().map(|advice| advice.remedy), Some(expected), "{demand}");
    }
}

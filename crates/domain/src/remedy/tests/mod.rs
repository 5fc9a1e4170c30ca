//! Tests for the remedies offered in each situation.

mod advice;
mod safety;
mod whole_drain;

use super::facts::Strategy;
use super::fixtures::{analyze, autoscaler, crash_pod, facts, key, recompute_allowed};
use super::*;
use crate::cluster::budget::Amount::{self, Percent, Pods};
use crate::cluster::budget::BudgetConstraint::{MaxUnavailable, MinAvailable};
use crate::cluster::pod::Owner;
use crate::health::gate::GateId;

fn remedy_names(facts: &BudgetFacts) -> Vec<&'static str> {
    analyze(facts).offers.iter().map(|offer| offer.remedy.name()).collect()
}

fn offer(facts: &BudgetFacts, remedy: Remedy) -> Offer {
    let analysis = analyze(facts);
    analysis
        .offer(remedy)
        .cloned()
        .unwrap_or_else(|| panic!("{remedy} is not offered: {:?}", remedy_names(facts)))
}

fn unmet_condition(facts: &BudgetFacts, remedy: Remedy) -> String {
    offer(facts, remedy)
        .first_unmet()
        .map(|condition| format!("{}: {}", condition.what, condition.why))
        .unwrap_or_default()
}

#[test]
fn single_replica_offers_are_ordered_by_safety() {
    let single = facts(MinAvailable(Pods(1)), 1);
    assert_eq!(
        remedy_names(&single),
        [
            "wait",
            "surge",
            "restart",
            "relax",
            "skip-pod",
            "skip-node",
            "delete-healthy",
            "disable-eviction",
            "delete-budget"
        ]
    );

    let ranks: Vec<u8> = analyze(&single).offers.iter().map(|offer| offer.remedy.rank()).collect();
    assert!(ranks.is_sorted());
    assert!(unmet_condition(&single, Remedy::Wait).contains("will not help"));

    let surge = offer(&single, Remedy::Surge);
    assert!(surge.is_runnable() && !surge.is_uncertain(), "{:?}", surge.conditions);
    assert_eq!(surge.surge, Some(1));
    assert_eq!(surge.commands[0], "kubectl -n shop scale deployment/web --current-replicas=1 --replicas=2");
    assert_eq!(
        surge.commands.last().unwrap(),
        "kubectl -n shop scale deployment/web --current-replicas=2 --replicas=1"
    );
    assert!(!offer(&single, Remedy::DeleteBudget).is_runnable(), "explained only");
}

#[test]
fn surge_is_offered_only_if_small_and_effective() {
    let size =
        |demand, replicas| analyze(&facts(demand, replicas)).offer(Remedy::Surge).map(|offer| offer.surge);
    assert_eq!(size(MinAvailable(Percent(80)), 3), Some(Some(2)));
    for demand in [MinAvailable(Percent(90)), MinAvailable(Percent(100)), MaxUnavailable(Pods(0))] {
        assert_eq!(size(demand, 3), None, "{demand}");
    }
    let never = analyze(&facts(MaxUnavailable(Pods(0)), 3));
    assert!(never.notes.iter().any(|note| note.starts_with("scaling up will not help")), "{:?}", never.notes);
    let many = analyze(&facts(MinAvailable(Percent(90)), 3));
    assert!(many.notes.iter().any(|note| note.contains("7 more pods")), "{:?}", many.notes);
}

#[test]
fn surge_checks_preconditions() {
    let unmet_after = |change: &dyn Fn(&mut facts::Workload)| {
        let mut facts = facts(MinAvailable(Pods(1)), 1);
        change(&mut facts.workloads.as_mut().unwrap()[0]);
        unmet_condition(&facts, Remedy::Surge)
    };
    assert_eq!(unmet_after(&|_| {}), "");

    assert!(unmet_after(&|workload| workload.strategy = Strategy::Recreate).contains("not Recreate"));
    assert!(unmet_after(&|workload| workload.rollout.updated = 0).contains("rollout is complete"));
    assert!(
        unmet_after(&|workload| workload.autoscaler = Ok(Some(autoscaler(Some(1), 1)))).contains("at most 1")
    );
    let stateful = unmet_after(&|workload| {
        workload.key = key("apps/v1", "StatefulSet", "db");
        workload.is_scalable = false;
    });
    assert!(stateful.contains("new member"), "{stateful}");
    let mut full = facts(MinAvailable(Pods(1)), 1);
    full.pods[0].row.node_selector.insert("disk".into(), "ssd".into());
    assert!(unmet_condition(&full, Remedy::Surge).contains("not matching node selector"));
    let mut no_targets = facts(MinAvailable(Pods(1)), 1);
    no_targets.pods[0].is_target = false;
    assert!(unmet_condition(&no_targets, Remedy::Surge).contains("cordon the node or specify a pod"));
}

#[test]
fn unknown_precondition_is_not_treated_as_met() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.workloads.as_mut().unwrap()[0].has_probe = false;
    let surge = offer(&facts, Remedy::Surge);
    assert!(surge.is_runnable() && surge.is_uncertain());
    assert!(analyze(&facts).choose(Remedy::Surge).is_unsure);
    facts.workloads = Err("forbidden".into());
    let surge = offer(&facts, Remedy::Surge);
    assert!(surge.is_uncertain(), "{:?}", surge.conditions);
    assert!(analyze(&facts).notes.iter().any(|note| note.contains("forbidden")));
}

#[test]
fn surge_raises_autoscaler_minimum() {
    let mut facts = facts(MinAvailable(Pods(2)), 2);
    facts.workloads.as_mut().unwrap()[0].autoscaler = Ok(Some(autoscaler(None, 4)));
    let surge = offer(&facts, Remedy::Surge);
    assert!(surge.is_runnable());
    assert_eq!(
        surge.commands[0],
        "kubectl -n shop patch hpa web --type merge -p '{\"spec\":{\"minReplicas\":3}}'"
    );
    assert!(surge.commands.last().unwrap().contains("\"minReplicas\":null"));
    assert!(surge.undo().unwrap().starts_with("minReplicas"));
}

#[test]
fn warns_if_tool_manages_changed_field() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    let managers = |field: &str, manager: &str| {
        std::collections::BTreeMap::from([(field.to_owned(), vec![manager.to_owned()])])
    };
    facts.workloads.as_mut().unwrap()[0].ownership.managers = managers("spec.replicas", "argocd-controller");
    let surge = offer(&facts, Remedy::Surge);
    assert!(surge.is_uncertain() && surge.traps.iter().any(|warning| warning.contains("argocd app set")));
    assert!(!offer(&facts, Remedy::Restart).is_uncertain(), "it does not write the template's annotation");
    facts.workloads.as_mut().unwrap()[0].ownership.managers = managers("spec.replicas", "helm");
    assert!(!offer(&facts, Remedy::Surge).is_uncertain(), "Helm writes at a release only");
    facts.ownership.managers = managers("spec.minAvailable", "kustomize-controller");
    let relax = offer(&facts, Remedy::Relax);
    assert!(relax.is_uncertain() && relax.traps.iter().any(|warning| warning.contains("flux suspend")));
}

#[test]
fn restart_requires_surging_strategy() {
    let can_restart = |surge: Amount, unavailable: Amount, replicas: i32| {
        let mut facts = facts(MaxUnavailable(Pods(0)), replicas);
        facts.workloads.as_mut().unwrap()[0].strategy = Strategy::Rolling { surge, unavailable };
        offer(&facts, Remedy::Restart).is_runnable()
    };
    assert!(
        can_restart(Percent(25), Percent(25), 1) && can_restart(Percent(25), Percent(25), 3),
        "0.75 rounds down to 0"
    );
    assert!(!can_restart(Percent(25), Percent(25), 4), "one may be unavailable");
    assert!(!can_restart(Pods(0), Pods(1), 2) && can_restart(Pods(1), Pods(0), 3));
}

#[test]
fn relax_allows_exactly_one_eviction() {
    let relax_offer = |demand, replicas| offer(&facts(demand, replicas), Remedy::Relax);
    assert_eq!(relax_offer(MinAvailable(Pods(1)), 1).relaxed, Some(MinAvailable(Pods(0))));
    assert_eq!(relax_offer(MinAvailable(Percent(100)), 3).relaxed, Some(MinAvailable(Pods(2))));
    assert_eq!(relax_offer(MaxUnavailable(Pods(0)), 3).relaxed, Some(MaxUnavailable(Pods(1))));
    let three = relax_offer(MaxUnavailable(Percent(0)), 3);
    assert!(three.commands[0].ends_with("'{\"spec\":{\"maxUnavailable\":1}}'"), "{:?}", three.commands);
    assert!(three.commands.last().unwrap().ends_with("'{\"spec\":{\"maxUnavailable\":\"0%\"}}'"));
    let mut operated = facts(MinAvailable(Pods(1)), 1);
    operated.ownership.controller =
        Some(Owner { api_version: "x/v1".into(), kind: "App".into(), name: "a".into(), uid: "a".into() });
    assert!(unmet_condition(&operated, Remedy::Relax).contains("will overwrite changes"));
}

#[test]
fn unready_pods_get_less_disruptive_remedies() {
    let mut facts = facts(MinAvailable(Pods(1)), 2);
    crash_pod(&mut facts, 0);
    crash_pod(&mut facts, 1);
    facts.pods[0].resource_version = "41".into();
    let names = remedy_names(&facts);
    assert!(names.contains(&"allow-unhealthy") && names.contains(&"delete-unready"), "{names:?}");
    assert!(!names.contains(&"delete-healthy") && !names.contains(&"relax"), "{names:?}");
    let delete = offer(&facts, Remedy::DeleteUnready);
    assert!(delete.commands[0].contains("\"resourceVersion\":\"41\""), "{:?}", delete.commands);
    let analysis = analyze(&facts);
    assert_eq!(analysis.choose(Remedy::DeleteUnready).targets.len(), 1);
    facts.server_minor = Ok(26);
    assert!(unmet_condition(&facts, Remedy::AllowUnhealthy).contains("1.26"));
}

#[test]
fn overlap_rules_out_relax_and_surge() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    let mut other = facts.budget.clone();
    other.key.name = "all".into();
    facts.other_budgets.push(other);
    let names = remedy_names(&facts);
    assert!(names.contains(&"narrow") && names.contains(&"restart") && names.contains(&"delete-healthy"));
    assert!(!names.contains(&"relax") && !names.contains(&"surge"), "{names:?}");
    assert!(!Remedy::Narrow.is_automated());
}

#[test]
fn pinned_pod_gets_the_narrow_remedies_with_their_downtime() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    for narrow in [Remedy::Relax, Remedy::DeleteHealthy].map(|remedy| offer(&facts, remedy)) {
        assert!(narrow.is_runnable() && narrow.leaves_shortfall(), "{narrow:?}");
        assert_eq!(narrow.effect, "DOWNTIME until worker-1 is uncordoned");
    }
    assert!(!offer(&facts, Remedy::Restart).is_runnable() && !offer(&facts, Remedy::Surge).is_runnable());
}

#[test]
fn summarizes_block_in_one_line() {
    let line = |facts: &BudgetFacts| summary(facts, &detect(facts));
    assert_eq!(
        line(&facts(MinAvailable(Pods(1)), 1)),
        "the PDB requires all its pods: minAvailable 1 requires 1 of 1 pods; waiting will not help"
    );
    assert_eq!(line(&facts(MaxUnavailable(Pods(1)), 3)), "not blocking: 1 can be evicted");

    let mut used = facts(MaxUnavailable(Pods(1)), 3);
    used.budget.disrupted = vec!["web-2".into()];
    used.budget.healthy = 2;
    recompute_allowed(&mut used);
    assert_eq!(
        line(&used),
        "another pod is using the allowed disruption: web-2 is already being evicted; waiting will help"
    );
}

#[test]
fn remedy_names_round_trip() {
    for remedy in Remedy::ALL {
        assert_eq!(Remedy::from_name(remedy.name()), Some(remedy));
        assert_eq!(serde_json::to_value(remedy).unwrap(), remedy.name());
    }
}

#[test]
fn deleting_starting_pod_is_uncertain() {
    let mut young = facts(MinAvailable(Pods(2)), 2);
    young.pods[0].row.has_ready_condition = false;
    young.pods[0].row.created = Some(Stamp(young.now.0 - 20_000));
    young.budget.healthy = 1;
    recompute_allowed(&mut young);

    let delete = offer(&young, Remedy::DeleteUnready);
    assert!(delete.is_runnable() && delete.is_uncertain(), "{:?}", delete.conditions);
    assert!(analyze(&young).choose(Remedy::DeleteUnready).is_unsure, "the name is typed");

    let mut old = young.clone();
    old.pods[0].row.created = Some(Stamp(old.now.0 - 3_600_000));
    assert!(!offer(&old, Remedy::DeleteUnready).is_uncertain());

    let mut crashing = facts(MinAvailable(Pods(2)), 2);
    crash_pod(&mut crashing, 0);
    assert!(!offer(&crashing, Remedy::DeleteUnready).is_uncertain());
    assert_eq!(analyze(&crashing).choose(Remedy::DeleteUnready).healthy, Some(1));
}

#[test]
fn omits_scale_commands_for_unknown_or_managed_replicas() {
    type Change = fn(&mut facts::Workload);

    let cases: [Change; 4] = [
        // The replica count of an operator's custom resource is never read.
        |workload| {
            workload.key = key("example.net/v1", "BrokerPool", "events");
            workload.replicas = None;
            workload.is_scalable = false;
        },
        |workload| {
            workload.key = key("apps/v1", "StatefulSet", "db");
            workload.is_scalable = false;
        },
        |workload| workload.replicas = None,
        |workload| {
            let owner =
                Owner { api_version: "x/v1".into(), kind: "App".into(), name: "a".into(), uid: "a".into() };
            workload.ownership.controller = Some(owner);
        },
    ];

    for change in cases {
        let mut facts = facts(MinAvailable(Pods(1)), 1);
        change(&mut facts.workloads.as_mut().unwrap()[0]);
        for offer in analyze(&facts).offers {
            let scales = |command: &&String| command.contains(" scale ") || command.contains("minReplicas");
            assert_eq!(offer.commands.iter().find(scales), None, "{}", offer.remedy);
        }
    }
}

fn facts_with_label(label: (&str, &str)) -> BudgetFacts {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.labels.insert(label.0.into(), label.1.into());
    facts
}

#[test]
fn operator_gets_handover_and_data_pdb_is_not_bypassed() {
    for label in [("longhorn.io/component", "instance-manager"), ("rook_cluster", "rook-ceph")] {
        let facts = facts_with_label(label);
        assert!(offer(&facts, Remedy::Wait).is_runnable(), "it is released: {label:?}");

        let handover = offer(&facts, Remedy::HandOver);
        assert!(
            !handover.commands.is_empty()
                && !handover.commands.iter().any(|command| command.contains("cnpg")),
            "{handover:?}"
        );

        for remedy in [Remedy::Relax, Remedy::DeleteHealthy, Remedy::DisableEviction] {
            let bypass = offer(&facts, remedy);
            assert!(bypass.needs.risk(&GateId::OperatorBypass).is_some(), "{bypass:?}");
            assert!(!bypass.restores.contains("on another node"));
        }
    }

    let vm = facts_with_label(("kubevirt.io", "virt-launcher"));
    let delete = offer(&vm, Remedy::DeleteHealthy);
    assert!(delete.needs.risk(&GateId::OperatorBypass).is_some(), "{delete:?}");
}

/// Builds a PDB that cannot be computed because it selects a Job's pod as well as three Deployment pods.
fn facts_with_job_pod(has_ended: bool) -> BudgetFacts {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    for pod in &mut facts.pods {
        pod.row.labels.insert("tier".into(), "front".into());
    }

    let mut job = (*facts.pods[0].row).clone();
    job.key.name = "nightly-1".into();
    job.labels.remove("tier");

    let owner = Owner {
        api_version: "batch/v1".into(),
        kind: "Job".into(),
        name: "nightly".into(),
        uid: "job".into(),
    };
    job.owner = Some(owner.into());

    if has_ended {
        job.phase = crate::cluster::pod::PodPhase::Succeeded;
        facts.finished_pods.push(job.into());
    } else {
        let row = job.into();
        facts.pods.push(super::facts::CoveredPod {
            row,
            is_target: false,
            pins: Vec::new(),
            resource_version: String::new(),
        });
    }

    facts.budget.sync_failed = Some("jobs.batch does not implement the scale subresource".into());
    facts.budget.healthy = 0;
    facts.budget.allowed = 0;
    facts.budget.expected = 0;
    facts
}

#[test]
fn uncomputed_pdb_counts_pods_and_reports_cause() {
    let ended = facts_with_job_pod(true);
    assert_eq!(offer(&ended, Remedy::Relax).effect, "Briefly one fewer pod: 2 of 3 healthy");
    assert_eq!(analyze(&ended).healthy, 3);

    let evidence = analyze(&ended).findings[0].evidence.join("; ");
    assert!(
        evidence.contains("nightly-1 has finished and belongs to Job nightly, which has no replica count"),
        "{evidence}"
    );
    assert!(evidence.ends_with("3 of 3 matching pods are healthy"), "{evidence}");

    let narrow = offer(&ended, Remedy::Narrow);
    assert_eq!(narrow.first_unmet(), None);

    let label = r#"kubectl -n shop patch pdb web --type merge -p '{"spec":{"selector":{"matchLabels":{"tier":"front"}}}}'"#;
    assert_eq!(narrow.commands, [label]);
    assert_eq!(
        offer(&facts_with_job_pod(false), Remedy::Narrow).commands,
        [label],
        "a running Job is not deleted"
    );
}

#[test]
fn recommends_an_undo_only_if_the_failing_pod_has_a_new_revision() {
    for (revision, old_number, is_undone) in [("new", 1, true), ("old", 1, false), ("new", 3, false)] {
        let mut facts = facts(MaxUnavailable(Pods(1)), 3);
        crash_pod(&mut facts, 2);
        for (pod, hash) in facts.pods.iter_mut().zip(["old", "old", revision]) {
            pod.row.labels.insert("pod-template-hash".into(), hash.into());
            pod.row.owner.as_mut().unwrap().uid = hash.into();
        }
        let workload = &mut facts.workloads.as_mut().unwrap()[0];
        workload.uids.extend(["old".into(), "new".into()]);
        workload.rollout.updated = 1;
        workload.rollout.revisions = [("old".into(), old_number), ("new".into(), 2)].into();

        let recommended = analyze(&facts).recommendation().unwrap();
        assert_eq!(recommended.remedy, Remedy::Capacity);
        assert_eq!(recommended.commands[0].contains("undo"), is_undone);
        assert_eq!(recommended.commands[0].ends_with("deployment/web --to-revision 1"), is_undone);
    }
}

#[test]
fn narrow_is_not_offered_for_the_workloads_of_one_operator() {
    let mut facts = facts_with_label(("rook_cluster", "rook-ceph"));
    facts.workloads.as_mut().unwrap().push(fixtures::deployment(1));
    assert!(analyze(&facts).offer(Remedy::Narrow).is_none());
}

//! Tests for the detection of each block class.

use super::*;
use crate::base::time::Stamp;
use crate::cluster::pod::Owner;
use crate::remedy::fixtures::{NOW, crash_pod, facts, make_unschedulable, node, recompute_allowed};
use Amount::{Percent, Pods};
use BudgetConstraint::{MaxUnavailable, MinAvailable, Nothing};
use std::time::Duration;

fn classes(facts: &BudgetFacts) -> Vec<BlockClass> {
    detect(facts).into_iter().map(|finding| finding.class).collect()
}

fn evidence(facts: &BudgetFacts, class: BlockClass) -> String {
    let found = detect(facts).into_iter().find(|finding| finding.class == class);
    found.unwrap_or_else(|| panic!("{class:?} is not found")).evidence.join("; ")
}

fn waiting(facts: &BudgetFacts, class: BlockClass) -> Waiting {
    detect(facts).into_iter().find(|finding| finding.class == class).map(|finding| finding.waiting).unwrap()
}

#[test]
fn no_findings_when_disruptions_are_allowed() {
    let free = facts(MinAvailable(Pods(2)), 3);
    assert!(!is_blocking(&free) && classes(&free).is_empty());
    let mut empty = facts(MinAvailable(Pods(1)), 1);
    empty.pods.clear();
    assert!(!is_blocking(&empty), "a PDB that matches no pods is not blocking");
}

#[test]
fn game_servers_neither_finish_nor_make_a_selector_too_broad() {
    let mut facts = facts(MaxUnavailable(Pods(0)), 2);
    facts.workloads = Err("not read".into());
    for pod in &mut facts.pods {
        let name = pod.row.key.name.clone();
        let owner = pod.row.owner.as_mut().unwrap();
        owner.api_version = "agones.dev/v1".into();
        owner.kind = "GameServer".into();
        owner.name = name.as_str().into();
        pod.row.may_exit = true;
    }

    let classes = classes(&facts);
    assert!(!classes.contains(&BlockClass::RunningJob) && !classes.contains(&BlockClass::WideSelector));
    assert_ne!(waiting(&facts, classes[0]), Waiting::Helps);
}

#[test]
fn detects_structural_zero() {
    for (demand, replicas, expected) in [
        (MinAvailable(Pods(1)), 1, "minAvailable 1 requires 1 of 1 pods"),
        (MinAvailable(Percent(80)), 3, "minAvailable 80% requires 3 of 3 pods (percentages round up)"),
        (MinAvailable(Percent(100)), 3, "minAvailable 100% requires all pods"),
        (MaxUnavailable(Pods(0)), 3, "maxUnavailable 0 allows no evictions"),
        (Nothing, 3, "sets neither minAvailable nor maxUnavailable"),
    ] {
        let facts = facts(demand, replicas);
        assert_eq!(classes(&facts), [BlockClass::StructuralZero], "{demand}");
        assert_eq!(evidence(&facts, BlockClass::StructuralZero), expected);
        assert_eq!(waiting(&facts, BlockClass::StructuralZero), Waiting::Never);
    }
}

#[test]
fn detects_starting_pods_and_rollouts() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[2].row.has_ready_condition = false;
    facts.pods[2].row.created = Some(Stamp(NOW.0 - 12_000));
    facts.budget.healthy = 2;
    recompute_allowed(&mut facts);
    assert_eq!(classes(&facts), [BlockClass::Recovering]);
    assert_eq!(evidence(&facts, BlockClass::Recovering), "web-3 started 12s ago and is not Ready yet");
    assert_eq!(waiting(&facts, BlockClass::Recovering), Waiting::Helps);
    let workload = &mut facts.workloads.as_mut().unwrap()[0];
    workload.rollout.progressing = Some((true, "ReplicaSetUpdated".into()));
    workload.rollout.updated = 1;
    assert!(evidence(&facts, BlockClass::Recovering).contains("is rolling out (1/3 updated)"));
}

#[test]
fn detects_unhealthy_application() {
    let mut facts = facts(MinAvailable(Pods(1)), 2);
    crash_pod(&mut facts, 0);
    crash_pod(&mut facts, 1);
    assert_eq!(classes(&facts), [BlockClass::AppUnhealthy]);
    assert!(evidence(&facts, BlockClass::AppUnhealthy).starts_with("web-1: CrashLoopBackOff, 17 restarts"));
    facts.budget.unhealthy = UnhealthyPolicy::AlwaysAllow;
    assert!(!classes(&facts).contains(&BlockClass::AppUnhealthy), "AlwaysAllow permits the eviction");
    facts.pods[0].row.has_ready_condition = true;
    facts.budget.healthy = 1;
    recompute_allowed(&mut facts);
    assert!(classes(&facts).contains(&BlockClass::AppUnhealthy), "the unready pod blocks the Ready one");
}

#[test]
fn old_unready_pod_is_unhealthy_not_starting() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[2].row.has_ready_condition = false;
    facts.budget.healthy = 2;
    recompute_allowed(&mut facts);
    assert_eq!(classes(&facts), [BlockClass::AppUnhealthy]);
}

#[test]
fn detects_unschedulable_or_uncreatable_pod() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    make_unschedulable(&mut facts, 2);
    assert_eq!(classes(&facts), [BlockClass::NoCapacity]);
    assert_eq!(evidence(&facts, BlockClass::NoCapacity), "web-3 is unschedulable: 0/3 nodes are available");
    facts.pods.remove(2);
    facts.workloads.as_mut().unwrap()[0].rollout.failure = Some("exceeded quota".into());
    assert!(evidence(&facts, BlockClass::NoCapacity).contains("cannot create a pod: exceeded quota"));
}

#[test]
fn detects_overlap_even_with_disruptions_allowed() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    let mut other = facts.budget.clone();
    other.key.name = "all".into();
    facts.other_budgets.push(other);
    assert_eq!(classes(&facts), [BlockClass::Overlap]);
    assert!(evidence(&facts, BlockClass::Overlap).starts_with("web-1 also covered by all"));
    assert_eq!(waiting(&facts, BlockClass::Overlap), Waiting::Never);
}

#[test]
fn detects_uncomputed_status() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.budget.sync_failed = Some("no matches for kind".into());
    facts.budget.allowed = 0;
    assert_eq!(classes(&facts), [BlockClass::Uncomputed]);
    assert_eq!(waiting(&facts, BlockClass::Uncomputed), Waiting::Never);

    facts.budget.sync_failed = None;
    facts.budget.generation = 2;
    assert_eq!(waiting(&facts, BlockClass::Uncomputed), Waiting::MayHelp);

    facts.controller_lease_age = Ok(Duration::from_mins(3));
    assert_eq!(waiting(&facts, BlockClass::Uncomputed), Waiting::MayHelp);
    assert!(evidence(&facts, BlockClass::Uncomputed).starts_with("kube-controller-manager has not renewed"));

    let mut bare = super::super::fixtures::facts(MaxUnavailable(Pods(1)), 1);
    bare.pods[0].row.owner = None;
    bare.budget.expected = 0;
    bare.budget.allowed = 0;
    assert!(classes(&bare).contains(&BlockClass::Uncomputed));
}

#[test]
fn detects_operator_by_owner_or_label() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.ownership.controller = Some(Owner {
        api_version: "postgresql.cnpg.io/v1".into(),
        kind: "Cluster".into(),
        name: "orders".into(),
        uid: "c".into(),
    });
    facts.pods[0].row.labels.insert("cnpg.io/cluster".into(), "orders".into());

    facts.budget.selector.labels.insert("cnpg.io/instanceRole".into(), "primary".into());
    assert!(classes(&facts).contains(&BlockClass::OperatorOwned));
    assert_eq!(
        evidence(&facts, BlockClass::OperatorOwned),
        "a single instance cannot switch over; CloudNativePG allows the eviction after the cordon, once a replica on a \
         schedulable node is promoted to primary; the PDB is owned by Cluster orders; the PDB covers only the primary"
    );
}

#[test]
fn releasing_operator_outranks_structural_zero() {
    let diagnose = |label: Option<(&str, &str)>, owner: &str| {
        let mut facts = facts(MinAvailable(Pods(1)), 1);
        let row = &mut facts.pods[0].row;
        row.labels.extend(label.map(|(key, value)| (key.to_owned(), value.to_owned())));
        row.owner.as_mut().unwrap().api_version = owner.into();
        let first = detect(&facts).remove(0).class;
        (first, waiting(&facts, BlockClass::StructuralZero), super::super::summary(&facts, &detect(&facts)))
    };

    for label in [
        ("longhorn.io/component", "instance-manager"),
        ("elasticsearch.k8s.elastic.co/cluster-name", "logs"),
        ("kubevirt.io", "virt-launcher"),
    ] {
        let (first, waiting, message) = diagnose(Some(label), "apps/v1");
        assert_eq!((first, waiting), (BlockClass::OperatorOwned, Waiting::MayHelp), "{label:?}");
        assert!(message.contains("allows the eviction") && !message.contains("never"), "{message}");
    }

    let (first, waiting, message) = diagnose(None, "example.net/v1");
    assert_eq!(
        (first, waiting),
        (BlockClass::StructuralZero, Waiting::MayHelp),
        "unknown operator: {message}"
    );

    let (first, waiting, _) = diagnose(None, "apps/v1");
    assert_eq!(
        (first, waiting),
        (BlockClass::StructuralZero, Waiting::Never),
        "no operator allows the eviction"
    );
}

#[test]
fn detects_concurrent_eviction() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.budget.disrupted = vec!["web-3".into()];
    facts.budget.healthy = 2;
    recompute_allowed(&mut facts);
    assert_eq!(classes(&facts), [BlockClass::UsedElsewhere]);
    assert_eq!(waiting(&facts, BlockClass::UsedElsewhere), Waiting::Helps);
}

#[test]
fn detects_terminating_pod() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[0].row.deleting = Some(Stamp(NOW.0 + 20_000));
    assert_eq!(
        evidence(&facts, BlockClass::NotTheBudget),
        "web-1 is Terminating, 20s of its grace period left"
    );
    assert_eq!(waiting(&facts, BlockClass::NotTheBudget), Waiting::Helps);

    facts.pods[0].row.deleting = Some(Stamp(NOW.0 - 20_000));
    facts.pods[0].row.finalizers = vec!["example.net/flush".into()];
    assert!(evidence(&facts, BlockClass::NotTheBudget).contains("blocked by finalizer example.net/flush"));
    assert_eq!(waiting(&facts, BlockClass::NotTheBudget), Waiting::MayHelp);

    let mut not_ready = node("worker-1", true);
    not_ready.readiness = crate::cluster::node::Readiness::NotReady;
    facts.nodes.as_mut().unwrap().insert(not_ready);
    assert!(evidence(&facts, BlockClass::NotTheBudget).contains("its node worker-1 is not Ready"));
}

#[test]
fn detects_selector_spanning_workloads() {
    let mut facts = facts(MinAvailable(Pods(3)), 3);
    let mut other = super::super::fixtures::deployment(1);
    other.key.name = "api".into();
    other.key.uid = "uid-api".into();
    facts.workloads.as_mut().unwrap().push(other);
    assert_eq!(classes(&facts), [BlockClass::StructuralZero, BlockClass::WideSelector]);
    assert!(evidence(&facts, BlockClass::WideSelector).contains("deployment/web, deployment/api"));

    // Without the workloads, two ReplicaSets of one Deployment still count as one.
    facts.workloads = Err("not read".into());
    for (index, hash) in [(0, "aaa"), (1, "bbb"), (2, "bbb")] {
        let row = &mut facts.pods[index].row;
        row.labels.insert("pod-template-hash".into(), hash.into());
        row.owner.as_mut().unwrap().name = format!("web-{hash}").into();
    }

    assert!(!classes(&facts).contains(&BlockClass::WideSelector));
    facts.pods[2].row.owner.as_mut().unwrap().name = "api-bbb".into();
    assert!(evidence(&facts, BlockClass::WideSelector).contains("api, web"));
}

#[test]
fn detects_pinned_pod() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    assert_eq!(classes(&facts), [BlockClass::StructuralZero, BlockClass::PinnedPod]);
    facts.pods[0].row.node_selector.remove("kubernetes.io/hostname");
    facts.pods[0].pins.push("volume pv-1 is local to this node".into());
    assert_eq!(evidence(&facts, BlockClass::PinnedPod), "web-1: volume pv-1 is local to this node");
}

#[test]
fn detects_terminating_namespace() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.is_namespace_terminating = Ok(true);
    assert!(evidence(&facts, BlockClass::NotTheBudget).contains("the namespace is terminating"));
}

#[test]
fn scheduler_message_omits_preemption() {
    let cause = "Unschedulable: 0/2 nodes are available: 2 Insufficient cpu.";
    let message = format!("{cause} preemption: 0/2 nodes are available: 2 No preemption victims found.");
    let pod = crate::cluster::pod::PodRow {
        node: None,
        waiting: Some(message),
        ..crate::cluster::pod::sample_of("shop", "web", "web-1")
    };
    assert_eq!(pod.unschedulable_reason(), Some(cause));
}

//! Tests for the detection of each block class.

use super::*;
use crate::pod::Owner;
use crate::remedy::scene::{NOW, crash, facts, node, recount, unplace};
use crate::time::Stamp;
use Amount::{Percent, Pods};
use Demand::{MaxUnavailable, MinAvailable, Nothing};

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
fn a_budget_with_room_has_no_class() {
    let free = facts(MinAvailable(Pods(2)), 3);
    assert!(!blocks(&free) && classes(&free).is_empty());
    let mut empty = facts(MinAvailable(Pods(1)), 1);
    empty.pods.clear();
    assert!(!blocks(&empty), "what covers no pod blocks nothing");
}

#[test]
fn d2_every_pod_is_needed() {
    for (demand, replicas, words) in [
        (MinAvailable(Pods(1)), 1, "minAvailable 1 needs 1 of 1"),
        (MinAvailable(Percent(80)), 3, "minAvailable 80% needs 3 of 3 (shares round up)"),
        (MinAvailable(Percent(100)), 3, "minAvailable 100% needs every pod"),
        (MaxUnavailable(Pods(0)), 3, "maxUnavailable 0: no pod may be evicted"),
        (Nothing, 3, "sets neither minAvailable nor maxUnavailable"),
    ] {
        let facts = facts(demand, replicas);
        assert_eq!(classes(&facts), [BlockClass::StructuralZero], "{demand}");
        assert_eq!(evidence(&facts, BlockClass::StructuralZero), words);
        assert_eq!(waiting(&facts, BlockClass::StructuralZero), Waiting::Never);
    }
}

#[test]
fn d1_pods_that_have_just_started() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[2].row.ready = false;
    facts.pods[2].row.created = Some(Stamp(NOW.0 - 12_000));
    facts.budget.healthy = 2;
    recount(&mut facts);
    assert_eq!(classes(&facts), [BlockClass::Recovering]);
    assert_eq!(evidence(&facts, BlockClass::Recovering), "web-3 is 12s old and not Ready yet");
    assert_eq!(waiting(&facts, BlockClass::Recovering), Waiting::Helps);
    let workload = &mut facts.workloads.as_mut().unwrap()[0];
    workload.rollout.progressing = Some((true, "ReplicaSetUpdated".into()));
    workload.rollout.updated = 1;
    assert!(evidence(&facts, BlockClass::Recovering).contains("rolls out: 1 of 3 updated"));
}

#[test]
fn d3_an_application_that_is_not_healthy() {
    let mut facts = facts(MinAvailable(Pods(1)), 2);
    crash(&mut facts, 0);
    crash(&mut facts, 1);
    assert_eq!(classes(&facts), [BlockClass::AppUnhealthy]);
    assert!(evidence(&facts, BlockClass::AppUnhealthy).starts_with("web-1: CrashLoopBackOff, 17 restarts"));
    facts.budget.unhealthy = UnhealthyPolicy::AlwaysAllow;
    assert!(!classes(&facts).contains(&BlockClass::AppUnhealthy), "under AlwaysAllow it goes");
    facts.pods[0].row.ready = true;
    facts.budget.healthy = 1;
    recount(&mut facts);
    assert!(classes(&facts).contains(&BlockClass::AppUnhealthy), "a Ready one is held back by the other");
}

#[test]
fn a_pod_that_runs_long_and_is_not_ready_is_not_starting() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[2].row.ready = false;
    facts.budget.healthy = 2;
    recount(&mut facts);
    assert_eq!(classes(&facts), [BlockClass::AppUnhealthy]);
}

#[test]
fn d4_a_pod_that_is_placed_nowhere_or_not_created() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    unplace(&mut facts, 2);
    assert_eq!(classes(&facts), [BlockClass::NoCapacity]);
    assert_eq!(evidence(&facts, BlockClass::NoCapacity), "web-3 has no node: 0/3 nodes are available");
    facts.pods.remove(2);
    facts.workloads.as_mut().unwrap()[0].rollout.failure = Some("exceeded quota".into());
    assert!(evidence(&facts, BlockClass::NoCapacity).contains("cannot create a pod: exceeded quota"));
}

#[test]
fn d5_two_budgets_on_the_pod_even_with_room() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    let mut other = facts.budget.clone();
    other.key.name = "all".into();
    facts.others.push(other);
    assert_eq!(classes(&facts), [BlockClass::Overlap]);
    assert!(evidence(&facts, BlockClass::Overlap).starts_with("all covers web-1 too"));
    assert_eq!(waiting(&facts, BlockClass::Overlap), Waiting::Never);
}

#[test]
fn d6_a_budget_that_is_not_computed() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.budget.sync_failed = Some("no matches for kind".into());
    facts.budget.allowed = 0;
    assert_eq!(classes(&facts), [BlockClass::Uncomputed]);
    assert_eq!(waiting(&facts, BlockClass::Uncomputed), Waiting::Never);
    facts.budget.sync_failed = None;
    facts.budget.generation = 2;
    assert_eq!(waiting(&facts, BlockClass::Uncomputed), Waiting::MayHelp);
    facts.controller = Ok(Duration::from_mins(3));
    assert_eq!(waiting(&facts, BlockClass::Uncomputed), Waiting::Helps);
    assert!(
        evidence(&facts, BlockClass::Uncomputed).starts_with("the kube-controller-manager has not renewed")
    );
    let mut bare = super::super::scene::facts(MaxUnavailable(Pods(1)), 1);
    bare.pods[0].row.owner = None;
    bare.budget.expected = 0;
    bare.budget.allowed = 0;
    assert!(classes(&bare).contains(&BlockClass::Uncomputed));
}

#[test]
fn d7_an_operator_by_owner_or_label() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.keepers.controller = Some(Owner {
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
        "CloudNativePG allows the eviction after the cordon, when a replica on a schedulable node has become the primary; a single instance has nowhere to go; the budget belongs to Cluster orders; the budget is for the primary alone"
    );
}

#[test]
fn who_releases_a_budget_weighs_more_than_its_numbers() {
    let told = |label: Option<(&str, &str)>, owner: &str| {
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
        let (first, waiting, words) = told(Some(label), "apps/v1");
        assert_eq!((first, waiting), (BlockClass::OperatorOwned, Waiting::MayHelp), "{label:?}");
        assert!(words.contains("allows the eviction") && !words.contains("never"), "{words}");
    }
    let (first, waiting, words) = told(None, "example.net/v1");
    assert_eq!(
        (first, waiting),
        (BlockClass::StructuralZero, Waiting::MayHelp),
        "an operator that is unknown: {words}"
    );
    let (first, waiting, _) = told(None, "apps/v1");
    assert_eq!((first, waiting), (BlockClass::StructuralZero, Waiting::Never), "nobody releases it");
}

#[test]
fn d8_room_that_another_eviction_uses() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.budget.disrupted = vec!["web-3".into()];
    facts.budget.healthy = 2;
    recount(&mut facts);
    assert_eq!(classes(&facts), [BlockClass::UsedElsewhere]);
    assert_eq!(waiting(&facts, BlockClass::UsedElsewhere), Waiting::Helps);
    facts.budget.disrupted.clear();
    facts.pods[1].is_target = true;
    assert!(evidence(&facts, BlockClass::UsedElsewhere).contains("worker-1, worker-2"));
}

#[test]
fn d9_a_pod_that_was_let_go_and_stays() {
    let mut facts = facts(MaxUnavailable(Pods(1)), 3);
    facts.pods[0].row.deleting = Some(Stamp(NOW.0 + 20_000));
    assert_eq!(
        evidence(&facts, BlockClass::NotTheBudget),
        "web-1 is Terminating, 20s of its grace period left"
    );
    assert_eq!(waiting(&facts, BlockClass::NotTheBudget), Waiting::Helps);
    facts.pods[0].row.deleting = Some(Stamp(NOW.0 - 20_000));
    facts.pods[0].row.finalizers = vec!["example.net/flush".into()];
    assert!(evidence(&facts, BlockClass::NotTheBudget).contains("held by finalizer example.net/flush"));
    assert_eq!(waiting(&facts, BlockClass::NotTheBudget), Waiting::MayHelp);
    let mut gone = node("worker-1", true);
    gone.readiness = crate::node::Readiness::NotReady;
    facts.nodes.as_mut().unwrap().insert(gone);
    assert!(evidence(&facts, BlockClass::NotTheBudget).contains("its node worker-1 is not Ready"));
}

#[test]
fn d10_a_selector_over_two_workloads() {
    let mut facts = facts(MinAvailable(Pods(3)), 3);
    let mut other = super::super::scene::deployment(1);
    other.key.name = "api".into();
    other.key.uid = "uid-api".into();
    facts.workloads.as_mut().unwrap().push(other);
    assert_eq!(classes(&facts), [BlockClass::StructuralZero, BlockClass::WideSelector]);
    assert!(evidence(&facts, BlockClass::WideSelector).contains("deployment/web, deployment/api"));
    // Without the workloads, two ReplicaSets of one Deployment still count as one.
    facts.workloads = Err("not read".into());
    for (at, hash) in [(0, "aaa"), (1, "bbb"), (2, "bbb")] {
        let row = &mut facts.pods[at].row;
        row.labels.insert("pod-template-hash".into(), hash.into());
        row.owner.as_mut().unwrap().name = format!("web-{hash}").into();
    }
    assert!(!classes(&facts).contains(&BlockClass::WideSelector));
    facts.pods[2].row.owner.as_mut().unwrap().name = "api-bbb".into();
    assert!(evidence(&facts, BlockClass::WideSelector).contains("api, web"));
}

#[test]
fn d11_a_pod_that_fits_on_no_other_node() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.pods[0].row.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    assert_eq!(classes(&facts), [BlockClass::StructuralZero, BlockClass::PinnedPod]);
    facts.pods[0].row.node_selector.clear();
    facts.pods[0].pins.push("volume pv-1 is on this node only".into());
    assert_eq!(evidence(&facts, BlockClass::PinnedPod), "web-1: volume pv-1 is on this node only");
}

#[test]
fn a_terminating_namespace_is_told() {
    let mut facts = facts(MinAvailable(Pods(1)), 1);
    facts.ends = Ok(true);
    assert!(evidence(&facts, BlockClass::NotTheBudget).contains("being terminated"));
}

//! Tests for the descriptions, revert commands and serialization of temporary changes.

use super::*;
use super::{BudgetSpec, TemporaryChange};
use crate::base::command::tests::paste;
use crate::base::ids::BudgetKey;
use crate::cluster::budget::{Amount, BudgetConstraint};

fn spec(demand: BudgetConstraint, unhealthy: Option<UnhealthyPolicy>) -> BudgetSpec {
    BudgetSpec { demand, unhealthy }
}

fn relaxed(before: BudgetSpec, ours: BudgetSpec) -> TemporaryChange {
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    TemporaryChange::BudgetChanged {
        budget,
        uid: "u1".into(),
        before,
        ours,
        why: "one eviction".into(),
        trace: Box::default(),
    }
}

fn owner(kind: &str, api_version: &str) -> ObjectKey {
    ObjectKey {
        api_version: api_version.into(),
        kind: kind.into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u2".into(),
    }
}

#[test]
fn revert_command_restores_original_value() {
    let min = |count| spec(BudgetConstraint::MinAvailable(Amount::Pods(count)), None);
    let change = relaxed(min(3), min(2));
    assert_eq!(
        change.describe_with_command(),
        "PDB shop/web has minAvailable 2 instead of minAvailable 3: kubectl -n shop patch pdb web --type merge -p \
         '{\"spec\":{\"minAvailable\":3}}'"
    );

    let all_available = spec(BudgetConstraint::MinAvailable(Amount::Percent(100)), None);
    let one_unavailable = spec(BudgetConstraint::MaxUnavailable(Amount::Pods(1)), None);
    assert!(
        relaxed(all_available, one_unavailable)
            .revert_command()
            .ends_with(r#"'{"spec":{"maxUnavailable":null,"minAvailable":"100%"}}'"#),
        "{}",
        relaxed(all_available, one_unavailable).revert_command()
    );

    let always_allow = spec(all_available.demand, Some(UnhealthyPolicy::AlwaysAllow));
    assert!(
        relaxed(all_available, always_allow)
            .revert_command()
            .ends_with(r#"'{"spec":{"unhealthyPodEvictionPolicy":null}}'"#),
        "{}",
        relaxed(all_available, always_allow).revert_command()
    );

    let scaled = TemporaryChange::OwnerScaled {
        owner: owner("Deployment", "apps/v1"),
        before: 1,
        ours: 2,
        trace: Box::default(),
    };
    assert_eq!(
        scaled.describe_with_command(),
        "Deployment shop/web is scaled to 2 instead of 1: kubectl -n shop scale deployment/web \
         --current-replicas=2 --replicas=1"
    );

    let autoscaler = owner("HorizontalPodAutoscaler", "autoscaling/v2");
    let raised = TemporaryChange::HpaRaised { autoscaler, before: None, ours: 3, trace: Box::default() };
    assert!(
        raised.revert_command().ends_with(r#"patch hpa web --type merge -p '{"spec":{"minReplicas":null}}'"#)
    );
}

#[test]
fn temporary_changes_round_trip_through_json() {
    let spec = |count| {
        spec(BudgetConstraint::MinAvailable(Amount::Pods(count)), Some(UnhealthyPolicy::IfHealthyBudget))
    };
    let changes = [
        relaxed(spec(3), spec(2)),
        TemporaryChange::OwnerScaled {
            owner: owner("Deployment", "apps/v1"),
            before: 1,
            ours: 2,
            trace: Box::default(),
        },
        TemporaryChange::HpaRaised {
            autoscaler: owner("HorizontalPodAutoscaler", "autoscaling/v2"),
            before: Some(2),
            ours: 3,
            trace: Box::default(),
        },
    ];

    for (index, change) in changes.iter().enumerate() {
        let text = serde_json::to_string(change).unwrap();
        assert_eq!(&serde_json::from_str::<TemporaryChange>(&text).unwrap(), change, "{text}");
        for (other_index, other_change) in changes.iter().enumerate() {
            assert_eq!(change.has_same_target(other_change), index == other_index);
        }
    }
}

#[test]
fn json_patch_and_budget_name_survive_a_paste() {
    let name = "--all'; echo injected #";
    let spec = BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Pods(1)), unhealthy: None };
    let change = TemporaryChange::BudgetChanged {
        budget: BudgetKey { namespace: "shop".into(), name: name.into() },
        uid: String::new(),
        before: spec,
        ours: BudgetSpec { demand: BudgetConstraint::MinAvailable(Amount::Pods(0)), ..spec },
        why: String::new(),
        trace: Box::default(),
    };
    let pasted = paste(&change.revert_command());
    assert_eq!(pasted[..7], ["-n", "shop", "patch", "pdb", "--type", "merge", "-p"]);
    assert!(serde_json::from_str::<serde_json::Value>(&pasted[7]).is_ok(), "{pasted:?}");
    assert_eq!(pasted[8..], ["--", name]);
}

//! Tests for the descriptions, revert commands, serialization and records of temporary changes.

use super::*;
use super::{BudgetSpec, TemporaryChange};
use crate::base::command::tests::paste;
use crate::base::ids::BudgetKey;
use crate::base::time::Stamp;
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

fn trace_of(run: &str) -> Box<EditTrace> {
    let site = Some(RecordSite { node: "worker-1".into(), run: run.into() });
    Box::new(EditTrace { site, ..EditTrace::default() })
}

fn scaled(run: &str, name: &str, ours: i32) -> TemporaryChange {
    let owner = ObjectKey { name: name.into(), ..owner("Deployment", "apps/v1") };
    TemporaryChange::OwnerScaled { owner, before: 1, ours, trace: trace_of(run) }
}

fn raised(target_kind: &str, before: Option<i32>, ours: i32) -> TemporaryChange {
    let autoscaler = owner("HorizontalPodAutoscaler", "autoscaling/v2");
    let trace =
        Box::new(EditTrace { target: Some((owner(target_kind, "apps/v1"), 1)), ..*trace_of("other") });
    TemporaryChange::HpaRaised { autoscaler, before, ours, trace }
}

fn record(change: TemporaryChange, renewed: i64) -> SurgeRecord {
    SurgeRecord { change, holder: "ann@desk".into(), renewed: Stamp(renewed) }
}

#[test]
fn record_of_an_autoscaler_is_as_untrusted_as_that_of_a_count() {
    let parses = |change: TemporaryChange, key: Option<String>| {
        let key = key.or(change.record_key()).unwrap();
        SurgeRecord::parse("worker-1", &key, &serde_json::to_string(&record(change, 0)).unwrap()).is_some()
    };
    assert!(parses(raised("Deployment", None, 2), None));
    assert!(!parses(raised("StatefulSet", None, 2), None));
    assert!(!parses(raised("Deployment;", None, 2), None));
    assert!(!parses(raised("Deployment", None, 2), scaled("own", "web", 2).record_key()));
    assert!(!parses(scaled("--all", "web", 2), None));

    for (before, ours, expected) in
        [(None, 3, true), (None, 4, false), (Some(2), 4, true), (Some(0), 1, false)]
    {
        assert_eq!(
            record(raised("Deployment", before, ours), 0).is_within_a_surge(),
            expected,
            "{before:?} to {ours}"
        );
    }
}

#[test]
fn later_surge_is_a_newer_record_of_the_same_edit() {
    let own = record(scaled("own", "web", 2), 5);
    let cases = [
        (record(scaled("other", "web", 2), 6), true),
        (record(scaled("other", "web", 2), 4), false),
        (record(scaled("other", "web", 3), 6), false),
        (record(scaled("other", "cart", 2), 6), false),
        (record(raised("Deployment", None, 2), 6), false),
    ];
    for (other, is_later) in cases {
        assert_eq!(own.change.later_surge(&[&own, &other]).is_some(), is_later, "{other:?}");
    }
}

#[test]
fn same_value_is_a_later_decision_only_with_evidence() {
    let state = |managers: &[&str], declared: Option<&str>, generation| FieldState {
        value: Some("2".into()),
        owners: managers
            .iter()
            .map(|name| FieldOwner { manager: (*name).into(), ..FieldOwner::default() })
            .collect(),
        declared: declared.map(str::to_owned),
        generation: Some(generation),
    };

    // What the manifest declared before, the field now, and the result without and after an interruption.
    let cases = [
        (None, state(&["pitstop"], None, 9), [false, false]),
        (None, state(&["helm"], None, 2), [true, true]),
        (None, state(&["pitstop", "helm"], None, 2), [true, true]),
        (Some("1"), state(&["pitstop"], Some("2"), 2), [true, true]),
        (Some("1"), state(&["pitstop"], Some("3"), 2), [false, false]),
        (Some("2"), state(&["pitstop"], Some("2"), 2), [false, false]),
        (None, state(&[], None, 3), [false, false]),
        (None, state(&[], None, 4), [false, true]),
    ];
    for (declared, now, expected) in cases {
        for change in [scaled("own", "web", 2), raised("Deployment", None, 2)] {
            let change = change.with_found(FieldState { value: Some("1".into()), ..state(&[], declared, 1) });
            let found = [Witness::Continuous, Witness::Later]
                .map(|witness| change.later_decision(&now, witness).is_some());
            assert_eq!(found, expected, "{declared:?} {now:?}");
        }
    }
}

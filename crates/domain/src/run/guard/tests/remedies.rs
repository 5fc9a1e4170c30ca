//! Tests for the confirmation levels and permits of remedies.

use super::*;

fn remedy_request(remedy: Remedy, is_unsure: bool) -> Request {
    let pod = crate::base::ids::PodKey { namespace: "shop".into(), name: "web-1".into(), uid: "u".into() };
    let target = crate::remedy::PodToMove { pod, node: "worker-1".into(), is_ready: true };
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    Request::from_resolution(Resolution {
        reconciler: None,
        ready_while_cordoned: None,
        awaits_cordon: false,
        is_unreplaced: false,
        causes_downtime: false,
        budget,
        remedy,
        targets: vec![target],
        is_unsure,
        healthy: None,
        pending: crate::remedy::PendingNodes::default(),
    })
}

#[test]
fn remedy_level_depends_on_risk() {
    let rows = nodes([node("cp-1", true, true), node("worker-1", false, true)]);
    let input = GuardInput { cluster: Some(&cluster_state(&rows, &EtcdView::default())), lock: None };
    let level_for =
        |remedy, is_unsure| required_level(&Policy::default(), &remedy_request(remedy, is_unsure), input);
    let typed = |name: &str| Ok(ConfirmLevel::TypeName(name.into()));

    for remedy in [Remedy::Wait, Remedy::SkipPod, Remedy::SkipNode, Remedy::Surge, Remedy::Restart] {
        assert_eq!(level_for(remedy, false), Ok(ConfirmLevel::Key), "{remedy}");
    }
    assert_eq!(level_for(Remedy::Surge, true), typed("web"), "uncertainty requires stronger confirmation");
    assert_eq!(level_for(Remedy::Relax, false), typed("web"));
    assert_eq!(level_for(Remedy::AllowUnhealthy, false), typed("web"));
    assert_eq!(level_for(Remedy::DeleteHealthy, false), typed("web-1"));
    assert_eq!(level_for(Remedy::DisableEviction, false), typed("worker-1"));

    for remedy in [Remedy::DeleteBudget, Remedy::Narrow, Remedy::ForceDelete] {
        assert!(level_for(remedy, false).is_err(), "{remedy} is explained only");
    }

    let read_only = Policy { read_only: true, ..Policy::default() };
    assert!(required_level(&read_only, &remedy_request(Remedy::Relax, false), input).is_err());
    let protected = Policy { protected: vec!["prod*".into()], context: "prod-1".into(), read_only: false };
    let result = required_level(&protected, &remedy_request(Remedy::Relax, false), input);
    assert_eq!(result, Ok(ConfirmLevel::TypeContext("prod-1".into())));

    let locked = GuardInput { lock: Some("bob@desk"), ..input };
    assert!(required_level(&Policy::default(), &remedy_request(Remedy::Relax, false), locked).is_err());
    assert!(required_level(&Policy::default(), &remedy_request(Remedy::Wait, false), locked).is_ok());
}

#[test]
fn remedy_permit_covers_only_that_remedy() {
    let input = GuardInput::default();
    let given = Confirmation::Flag { context: None };
    let permit = grant(&Policy::default(), &remedy_request(Remedy::Relax, false), input, given).unwrap();
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    let other = BudgetKey { namespace: "shop".into(), name: "api".into() };
    assert!(permit.covers(&relax(&budget)) && !permit.covers(&relax(&other)));

    let owner = ObjectKey {
        api_version: "apps/v1".into(),
        kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
    };

    let scaled = TemporaryChange::OwnerScaled { owner, before: 1, ours: 2, trace: Box::default() };
    assert!(!permit.covers(&Change::Borrow(scaled.clone())));
    assert!(permit.covers(&evict(&"worker-1".into())));
    assert!(!permit.covers(&evict(&"worker-2".into())));
    assert!(permit.covers(&Change::Return(scaled)) && !permit.covers(&Change::Uncordon("worker-1".into())));
}

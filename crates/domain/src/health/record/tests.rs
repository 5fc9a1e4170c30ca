//! Tests for comparing two records of health.

use super::*;
use Reading::{Absent, Known, Unreadable};

fn web() -> Application {
    Application { namespace: "shop".into(), kind: "Deployment".into(), name: "web".into() }
}

fn pods(ready: usize, desired: usize) -> WorkloadHealth {
    WorkloadHealth { ready, desired: Some(desired), restarts: Some(0), is_per_node: false }
}

fn record(reading: Reading<WorkloadHealth>) -> HealthRecord {
    let mut record = HealthRecord::default();
    record.workloads.insert(web(), reading);
    record
}

fn trend_of(before: Reading<WorkloadHealth>, after: Reading<WorkloadHealth>) -> Trend {
    let mut changes = compare(&record(before), &record(after));
    assert_eq!(changes.len(), 1);
    changes.remove(0).trend
}

#[test]
fn only_a_loss_or_a_lost_reading_holds() {
    let failed = || Unreadable("503".to_owned());
    assert_eq!(trend_of(Known(pods(3, 3)), Known(pods(3, 3))), Trend::HEALTHY);
    assert!(matches!(trend_of(Known(pods(3, 3)), Known(pods(2, 3))), Trend::Worse(_)));
    assert_eq!(trend_of(Known(pods(3, 3)), failed()), Trend::Unknown("503".to_owned()));
    assert_eq!(trend_of(Known(pods(3, 3)), Absent), Trend::Deleted);
    assert_eq!(trend_of(failed(), Known(pods(0, 3))), Trend::NotChecked("503".to_owned()));
    assert!(!trend_of(Absent, Known(pods(0, 3))).is_worse_or_unknown(), "a release");
}

#[test]
fn earlier_fault_passes_and_is_stated() {
    let trend = trend_of(Known(pods(2, 3)), Known(pods(2, 3)));
    assert!(matches!(trend, Trend::NoWorse { earlier_fault: Some(_) }), "{trend:?}");
}

#[test]
fn subject_that_the_second_record_omits_is_unknown() {
    let changes = compare(&record(Known(pods(3, 3))), &HealthRecord::default());
    assert!(matches!(changes[..], [HealthChange { trend: Trend::Unknown(_), .. }]), "{changes:?}");
}

#[test]
fn scaling_is_no_loss_but_a_new_node_needs_its_daemon() {
    assert_eq!(trend_of(Known(pods(3, 3)), Known(pods(0, 0))), Trend::HEALTHY);
    assert_eq!(trend_of(Known(pods(3, 3)), Known(pods(3, 5))), Trend::HEALTHY);

    let daemons = |ready, desired| Known(WorkloadHealth { is_per_node: true, ..pods(ready, desired) });
    assert!(trend_of(daemons(3, 3), daemons(3, 4)).is_worse_or_unknown());
    assert!(!trend_of(daemons(2, 3), daemons(1, 2)).is_worse_or_unknown(), "a healthy node was removed");
}

#[test]
fn restarts_count_only_if_they_are_new() {
    let restarted = |restarts| Known(WorkloadHealth { restarts: Some(restarts), ..pods(1, 1) });
    assert!(matches!(trend_of(restarted(0), restarted(2)), Trend::Unstable(_)));
    assert_eq!(trend_of(restarted(0), restarted(1)), Trend::HEALTHY);
    assert_eq!(trend_of(restarted(40), restarted(45)), Trend::HEALTHY, "it has always crashed");
}

#[test]
fn added_node_must_become_ready() {
    let nodes = |list: &[(&str, bool)]| HealthRecord {
        nodes: Readings::complete(
            list.iter()
                .map(|(name, is_ready)| ((*name).into(), NodeHealth { is_ready: *is_ready, message: None })),
        ),
        ..HealthRecord::default()
    };
    let changes =
        compare(&nodes(&[("dead", false), ("old", true)]), &nodes(&[("dead", false), ("new", false)]));
    let trends: Vec<&Trend> = changes.iter().map(|change| &change.trend).collect();
    assert!(
        matches!(trends[..], [Trend::NoWorse { earlier_fault: Some(_) }, Trend::Deleted, Trend::Worse(_)]),
        "{changes:?}"
    );
}

#[test]
fn record_survives_json() {
    let record = record(Known(pods(2, 3)));
    let text = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<HealthRecord>(&text).unwrap(), record);
}

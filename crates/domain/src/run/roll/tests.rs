//! Tests for node ordering and the unavailability limit.

use super::excluded::excluded_nodes;
use super::quota::{QuotaDecision, next_worker, unavailable_workers};
use super::{MaxUnavailable, Roll, RollAction, RollGroup, RollNode, RollOptions, order_nodes};
use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::cluster::node::{NodeRow, ZONE_LABEL, sample};
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use std::collections::BTreeSet;

fn row(name: &str, zone: &str) -> NodeRow {
    let mut row = sample();
    row.name = name.into();
    row.roles = if name.starts_with("cp") { vec!["control-plane".to_owned()] } else { Vec::new() };
    if !zone.is_empty() {
        row.labels.insert(ZONE_LABEL.to_owned(), zone.to_owned());
    }
    row
}

fn ordered_nodes(rows: &Table<NodeRow>, canary: bool) -> Vec<RollNode> {
    let nodes: Vec<NodeName> = rows.keys().cloned().collect();
    let cluster = ClusterState::from_rows(rows.shared_values().cloned(), Vec::<PodRow>::new(), Vec::new());
    order_nodes(&nodes, &cluster, canary)
}

#[test]
fn orders_control_plane_first_and_workers_across_zones() {
    let rows: Table<NodeRow> = [
        row("worker-10", "a"),
        row("worker-2", "a"),
        row("worker-3", "b"),
        row("worker-1", "a"),
        row("worker-4", "c"),
        row("cp-2", "b"),
        row("cp-1", "a"),
    ]
    .into_iter()
    .collect();

    let ordered = ordered_nodes(&rows, true);
    let names: Vec<&str> = ordered.iter().map(|entry| entry.node.as_str()).collect();
    assert_eq!(names, ["cp-1", "cp-2", "worker-1", "worker-3", "worker-4", "worker-2", "worker-10"]);
    assert_eq!(ordered[2].group, RollGroup::Canary);
    assert!(ordered[3..].iter().all(|entry| entry.group == RollGroup::Workers));
    assert!(ordered[..2].iter().all(|entry| entry.group == RollGroup::ControlPlane));
}

#[test]
fn parses_options_and_rounds_percentage_down() {
    assert_eq!(MaxUnavailable::Percent(10).resolve(47), 4);
    assert_eq!(MaxUnavailable::Percent(1).resolve(47), 1);
    assert_eq!(MaxUnavailable::Nodes(5).resolve(2), 5);
    for invalid in ["0", "0%", "101%", "-1", "x", "%", ""] {
        assert!(invalid.parse::<MaxUnavailable>().is_err(), "{invalid}");
    }
    assert_eq!("25%".parse(), Ok(MaxUnavailable::Percent(25)));
    assert_eq!("command:".parse::<RollAction>().ok(), None);
    assert_eq!("command:kubeadm".parse(), Ok(RollAction::Command("kubeadm".to_owned())));
    for text in ["upgrade:v1.36.3", "upgrade-reboot:v1.36.3"] {
        assert_eq!(text.parse::<RollAction>().map(|action| action.to_string()), Ok(text.to_owned()));
    }
}

#[test]
fn next_worker_respects_limit_and_zone_share() {
    let mut rows: Table<NodeRow> =
        [row("worker-1", "a"), row("worker-2", "a"), row("worker-3", "b"), row("worker-4", "c")]
            .into_iter()
            .collect();
    let all = ordered_nodes(&rows, false);
    let all: Vec<&RollNode> = all.iter().collect();
    let none = BTreeSet::new();
    let quota = MaxUnavailable::Nodes(3);
    let unavailable = unavailable_workers(&rows, |_| false, &none, &none);
    assert!(unavailable.is_empty());
    assert_eq!(next_worker(&all, (&unavailable, &none), quota, &all), QuotaDecision::Next(0));

    // A node in zone a is in progress, so the next comes from another zone even though the limit allows more.
    let in_progress: BTreeSet<NodeName> = ["worker-1".into()].into();
    let unavailable = unavailable_workers(&rows, |_| false, &in_progress, &none);
    let waiting = [all[3], all[1]];
    assert_eq!(waiting[0].zone.as_deref(), Some("a"));
    assert_eq!(next_worker(&waiting, (&unavailable, &in_progress), quota, &all), QuotaDecision::Next(1));
    assert!(
        matches!(next_worker(&waiting[..1], (&unavailable, &in_progress), quota, &all), QuotaDecision::Full(reason) if reason.contains("zone"))
    );

    // A node cordoned by someone else counts against the limit but can still be serviced itself.
    rows.get_mut(&NodeName::from("worker-3")).unwrap().cordoned = true;
    let unavailable = unavailable_workers(&rows, |_| false, &none, &none);
    assert_eq!(
        next_worker(&all[..1], (&unavailable, &none), MaxUnavailable::Nodes(1), &all),
        QuotaDecision::Full("worker-3 unavailable (limit 1 at a time)".to_owned())
    );
    let cordoned_index = all.iter().position(|entry| entry.node.as_str() == "worker-3").unwrap();
    assert_eq!(
        next_worker(&all, (&unavailable, &none), MaxUnavailable::Nodes(1), &all),
        QuotaDecision::Next(cordoned_index)
    );
    let ignored: BTreeSet<NodeName> = ["worker-3".into()].into();
    assert!(unavailable_workers(&rows, |_| false, &none, &ignored).is_empty());
}

#[test]
fn excludes_machine_deployment_workers_from_upgrade() {
    let mut rows = ["cp-1", "worker-1", "worker-2"].map(|name| row(name, ""));
    rows[2].labels.insert("machine-controller/owned-by".into(), "uid".into());
    let cluster = ClusterState::from_nodes(rows);
    let excluded = |action: &str, nodes: &[&str]| {
        let nodes: Vec<NodeName> = nodes.iter().map(|name| (*name).into()).collect();
        excluded_nodes(&action.parse().expect("an action"), &nodes, &cluster)
    };
    let found = excluded("upgrade:v1.35.1", &["cp-1", "worker-1", "worker-2"]);
    assert_eq!((found.len(), found[0].node.as_str()), (1, "worker-2"));
    let patch = r#"'{"spec":{"template":{"spec":{"versions":{"kubelet":"1.35.1"}}}}}'"#;
    assert!(found[0].why.ends_with(patch), "{}", found[0].why);
    assert_eq!(excluded("upgrade:v1.35.1", &["worker-2"]).len(), 1, "even if it is the only node requested");
    assert!(excluded("reboot", &["worker-1", "worker-2"]).is_empty());
}

#[test]
fn expands_position_placeholders_in_command() {
    let rows: Table<NodeRow> =
        ["cp-1", "cp-2", "worker-1", "worker-2"].map(|name| row(name, "")).into_iter().collect();
    let roll = Roll {
        options: RollOptions::default(),
        nodes: ordered_nodes(&rows, false),
        left_alone: Vec::new(),
        place: None,
    };

    let expand = |node: &str| {
        let argv = ["up", "{role}", "{turn}", "first={first}"].map(str::to_owned);
        roll.position_of(&node.into()).expect("it is of the roll").expand_placeholders(&argv)[1..].join(" ")
    };
    assert_eq!(expand("cp-1"), "control-plane 1 first=true");
    assert_eq!(expand("cp-2"), "control-plane 2 first=false");
    assert_eq!(expand("worker-1"), "worker 3 first=true");
}

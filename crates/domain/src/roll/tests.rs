//! Tests for node ordering and the unavailability limit.

use super::*;
use crate::node::sample;
use crate::pod::PodRow;
use crate::table::Table;
use std::collections::BTreeSet;

fn row(name: &str, zone: &str) -> NodeRow {
    let mut row = sample();
    row.name = name.into();
    row.roles = if name.starts_with("cp") { vec!["control-plane".to_owned()] } else { Vec::new() };
    if !zone.is_empty() {
        row.labels.insert(ZONE.to_owned(), zone.to_owned());
    }
    row
}

fn turns(rows: &Table<NodeRow>, canary: bool) -> Vec<Turn> {
    let nodes: Vec<NodeName> = rows.keys().cloned().collect();
    let cluster = ClusterState::of(rows.shared_values().cloned(), Vec::<PodRow>::new(), Vec::new());
    sequence(&nodes, &cluster, canary)
}

#[test]
fn the_control_plane_is_first_and_workers_go_round_the_zones() {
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
    let turns = turns(&rows, true);
    let names: Vec<&str> = turns.iter().map(|turn| turn.node.as_str()).collect();
    assert_eq!(names, ["cp-1", "cp-2", "worker-1", "worker-3", "worker-4", "worker-2", "worker-10"]);
    assert_eq!(turns[2].group, RollGroup::Canary);
    assert!(turns[3..].iter().all(|turn| turn.group == RollGroup::Workers));
    assert!(turns[..2].iter().all(|turn| turn.group == RollGroup::ControlPlane));
}

#[test]
fn a_share_is_rounded_down_and_never_none() {
    assert_eq!(Quota::Percent(10).of(47), 4);
    assert_eq!(Quota::Percent(1).of(47), 1);
    assert_eq!(Quota::Nodes(5).of(2), 5);
    for wrong in ["0", "0%", "101%", "-1", "x", "%", ""] {
        assert!(wrong.parse::<Quota>().is_err(), "{wrong}");
    }
    assert_eq!("25%".parse(), Ok(Quota::Percent(25)));
    assert_eq!("command:".parse::<RollAction>().ok(), None);
    assert_eq!("command:kubeadm".parse(), Ok(RollAction::Command("kubeadm".to_owned())));
    for text in ["upgrade:v1.36.3", "upgrade-reboot:v1.36.3"] {
        assert_eq!(text.parse::<RollAction>().map(|action| action.to_string()), Ok(text.to_owned()));
    }
}

#[test]
fn room_counts_whoever_is_away_and_keeps_each_zone() {
    let mut rows: Table<NodeRow> =
        [row("worker-1", "a"), row("worker-2", "a"), row("worker-3", "b"), row("worker-4", "c")]
            .into_iter()
            .collect();
    let all = turns(&rows, false);
    let all: Vec<&Turn> = all.iter().collect();
    let none = BTreeSet::new();
    let quota = Quota::Nodes(3);
    let away = unavailable(&rows, |_| false, &none, &none);
    assert!(away.is_empty());
    assert_eq!(room(&all, (&away, &none), quota, &all), QuotaRoom::Next(0));

    // A node in zone a is in progress, so the next comes from another zone even though the limit allows more.
    let ours: BTreeSet<NodeName> = ["worker-1".into()].into();
    let away = unavailable(&rows, |_| false, &ours, &none);
    let waiting = [all[3], all[1]];
    assert_eq!(waiting[0].zone.as_deref(), Some("a"));
    assert_eq!(room(&waiting, (&away, &ours), quota, &all), QuotaRoom::Next(1));
    assert!(
        matches!(room(&waiting[..1], (&away, &ours), quota, &all), QuotaRoom::Full(why) if why.contains("zone"))
    );

    // A node cordoned by someone else counts against the limit but can still be serviced itself.
    rows.get_mut(&NodeName::from("worker-3")).unwrap().cordoned = true;
    let away = unavailable(&rows, |_| false, &none, &none);
    assert_eq!(
        room(&all[..1], (&away, &none), Quota::Nodes(1), &all),
        QuotaRoom::Full("worker-3 away: no more than 1 at a time".to_owned())
    );
    let its_own = all.iter().position(|turn| turn.node.as_str() == "worker-3").unwrap();
    assert_eq!(room(&all, (&away, &none), Quota::Nodes(1), &all), QuotaRoom::Next(its_own));
    let meant: BTreeSet<NodeName> = ["worker-3".into()].into();
    assert!(unavailable(&rows, |_| false, &none, &meant).is_empty());
}

#[test]
fn workers_that_a_machine_deployment_makes_are_not_upgraded_in_place() {
    let mut rows = ["cp-1", "worker-1", "worker-2"].map(|name| row(name, ""));
    rows[2].labels.insert("machine-controller/owned-by".into(), "uid".into());
    let cluster = ClusterState::of_nodes(rows);
    let alone = |action: &str, nodes: &[&str]| {
        let nodes: Vec<NodeName> = nodes.iter().map(|name| (*name).into()).collect();
        left_alone(&action.parse().expect("an action"), &nodes, &cluster)
    };
    let found = alone("upgrade:v1.35.1", &["cp-1", "worker-1", "worker-2"]);
    assert_eq!((found.len(), found[0].node.as_str()), (1, "worker-2"));
    let patch = r#"'{"spec":{"template":{"spec":{"versions":{"kubelet":"1.35.1"}}}}}'"#;
    assert!(found[0].why.ends_with(patch), "{}", found[0].why);
    assert_eq!(alone("upgrade:v1.35.1", &["worker-2"]).len(), 1, "also when nothing else is asked for");
    assert!(alone("reboot", &["worker-1", "worker-2"]).is_empty());
}

#[test]
fn a_command_can_tell_the_first_of_a_role_from_the_others() {
    let rows: Table<NodeRow> =
        ["cp-1", "cp-2", "worker-1", "worker-2"].map(|name| row(name, "")).into_iter().collect();
    let roll = Roll {
        options: RollOptions::default(),
        turns: turns(&rows, false),
        left_alone: Vec::new(),
        place: None,
    };
    let words = |node: &str| {
        let argv = ["up", "{role}", "{turn}", "first={first}"].map(str::to_owned);
        roll.place_of(&node.into()).expect("it is of the roll").fill(&argv)[1..].join(" ")
    };
    assert_eq!(words("cp-1"), "control-plane 1 first=true");
    assert_eq!(words("cp-2"), "control-plane 2 first=false");
    assert_eq!(words("worker-1"), "worker 3 first=true");
}

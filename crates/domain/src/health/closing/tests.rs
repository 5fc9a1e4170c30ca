//! Tests how the closing check links a fault to the update, which has updated `u` and not `x`.

use super::*;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::actor::DaemonRow;
use crate::cluster::node::{self, NodeRow, Readiness};
use crate::cluster::pod::{PodRow, sample};
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{Application, group_by_app};
use crate::cluster::workload::crash::Crash;
use crate::cluster::workload::daemon_set::DaemonPlacement;
use crate::health::record::{ServiceKey, WorkloadHealth};
use std::time::Duration;

const NOW: Stamp = Stamp(1_000_000);

fn node(name: &str, pressure: &[&str]) -> NodeRow {
    let pressure = pressure.iter().map(|kind| (*kind).to_owned()).collect();
    NodeRow { name: name.into(), pressure, ..node::sample() }
}

fn cluster() -> ClusterState {
    let down = NodeRow { readiness: Readiness::Unknown, ..node("down", &[]) };
    ClusterState::from_nodes([node("u", &[]), node("x", &[]), down])
}

fn pod(kind: &str, node: &str, ready: bool) -> PodRow {
    let mut pod = PodRow { node: Some(node.into()), has_ready_condition: ready, ..sample("shop", node) };
    pod.owner.as_mut().unwrap().kind = kind.into();
    pod
}

/// Compares a workload that had a Ready pod on each of the nodes `before`.
fn compare(
    kind: &str,
    before: &[&str],
    now: &[PodRow],
    surveys: &Surveys,
    rule: impl FnOnce(&WorkloadCheck<'_>, Workload<'_>) -> Option<Fault>,
) -> Option<Link> {
    let name = NodeName::from("u");
    let updated = [(&name, UpdatedNode { name: &name, is_made_to_fit: false })].into();
    let check = WorkloadCheck { cluster: &cluster(), updated, surveys, now: NOW };

    let app = Application::from_pod(&pod(kind, "u", true)).unwrap();
    let nodes = before.iter().map(|node| NodeName::from(*node)).collect();
    let before =
        WorkloadHealth { is_per_node: kind == "DaemonSet", ..WorkloadHealth::with_ready(before.len()) };
    let pods = group_by_app(now, crate::base::time::Stamp(0)).remove(&app).unwrap_or_default();
    let workload = Workload { app: &app, before, nodes: Some(&nodes), pods, is_released: false };
    rule(&check, workload).map(|fault| fault.link)
}

#[test]
fn workload_is_worse_unless_only_a_down_node_explains_it() {
    let web = |node, ready| pod("ReplicaSet", node, ready);
    let crash = Crash { ran: Duration::from_mins(3), restarted: Some(NOW), restarts: 5 };
    // The nodes of its two pods before, and what has become of the second pod.
    let cases = [
        (["x", "u"], web("u", true), None),
        (["x", "u"], web("u", false), Some(Link::Unexplained)),
        (["x", "u"], web("x", false), Some(Link::Unexplained)),
        (["x", "u"], PodRow { node: None, ..web("u", false) }, Some(Link::Unexplained)),
        (["x", "u"], PodRow { deleting: Some(NOW), ..web("u", true) }, Some(Link::Unexplained)),
        (["x", "u"], PodRow { crash: Some(Box::new(crash)), ..web("u", true) }, Some(Link::Unexplained)),
        (["x", "u"], web("down", false), None),
        (["x", "down"], web("x", false), Some(Link::Unrelated)),
    ];
    for (index, (before, second, expected)) in cases.into_iter().enumerate() {
        let link = compare(
            "ReplicaSet",
            &before,
            &[web("x", true), second],
            &Surveys::default(),
            |check, workload| Some(check.check_readiness(workload, 2)?.fault),
        );
        assert_eq!(link, expected, "{index}");
    }
}

#[test]
fn daemon_set_is_touched_only_by_a_broken_pod_on_an_updated_node() {
    let cases =
        [(false, false, Link::Unexplained), (false, true, Link::Unexplained), (true, false, Link::Unrelated)];
    for (on_updated, on_other, expected) in cases {
        let pods = [pod("DaemonSet", "u", on_updated), pod("DaemonSet", "x", on_other)];
        let link = compare("DaemonSet", &["u", "x"], &pods, &Surveys::default(), |check, workload| {
            Some(check.check_readiness(workload, 2)?.fault)
        });
        assert_eq!(link, Some(expected), "{on_updated} {on_other}");
    }
}

/// Returns a survey whose DaemonSets are named `web`. Each has a namespace, and selects all nodes or none.
fn survey(at: Stamp, is_closing: bool, sets: &[(&str, bool)]) -> Survey {
    let row = |(namespace, selects_all): &(&str, bool)| {
        let mut placement = DaemonPlacement::default();
        if !selects_all {
            placement.node_selector = [("gpu", "true")].into();
        }
        DaemonRow {
            namespace: (*namespace).to_owned(),
            name: "web".to_owned(),
            host_network: false,
            priority_class: String::new(),
            app: String::new(),
            desired: None,
            placement,
        }
    };
    let daemon_sets = Some(sets.iter().map(row).collect());
    Survey { request: SurveyRequest { at, is_closing }, daemon_sets, ..Survey::default() }
}

#[test]
fn missing_pod_of_a_daemon_set_is_judged_by_its_own_placement() {
    let cases = [
        (true, vec![("other", false), ("shop", true)], Link::Update),
        (true, vec![("other", true), ("shop", false)], Link::Released),
        (false, vec![("shop", false)], Link::Unexplained),
        (true, vec![("other", true)], Link::Unrelated),
    ];
    for (selected_all, sets, expected) in cases {
        let mut surveys = Surveys::default();
        surveys.apply(survey(Stamp(0), false, &[("shop", selected_all)]), &cluster());
        surveys.close(NOW, &cluster());
        surveys.apply(survey(NOW, true, &sets), &cluster());

        let size = |before: &[&str]| {
            let pods = [pod("DaemonSet", "x", true)];
            compare("DaemonSet", before, &pods, &surveys, |check, workload| check.check_size(&workload))
        };
        assert_eq!((size(&["u", "x"]), size(&["deleted", "x"])), (Some(expected), None), "{sets:?}");
    }
}

#[test]
fn only_a_survey_from_after_the_end_closes_an_update() {
    let cluster = cluster();
    let mut surveys = Surveys::default();
    assert!(!surveys.close(NOW, &cluster));
    for useless in [survey(Stamp(NOW.0 - 1), true, &[]), survey(NOW, false, &[])] {
        surveys.apply(useless, &cluster);
        assert!(!surveys.close(NOW, &cluster));
    }
    surveys.apply(survey(NOW, true, &[]), &cluster);
    assert!(surveys.close(NOW, &cluster));

    surveys.reopen();
    assert!(!surveys.close(NOW, &cluster));
    assert!(surveys.close(NOW.plus(Duration::from_mins(5)), &cluster));
    assert!(surveys.reject_doubtful(NOW.plus(Duration::from_mins(5))));
}

#[test]
fn watched_state_is_outdated_unless_the_missing_change_is_recent() {
    let web = pod("ReplicaSet", "u", true);
    let watched = ClusterState::from_rows([node("u", &[])], [web.clone()], []);
    let ago = |seconds: i64| Some(Stamp(NOW.0 - seconds * 1000));
    for (listed, expected) in [
        (web.clone(), false),
        (PodRow { has_ready_condition: false, ready_changed: ago(2), ..web.clone() }, false),
        (PodRow { has_ready_condition: false, ready_changed: ago(30), ..web.clone() }, true),
        (PodRow { restarts: 3, ready_changed: ago(2), ..web.clone() }, true),
        (PodRow { created: ago(2), ..pod("ReplicaSet", "x", false) }, false),
        (PodRow { created: ago(30), ..pod("ReplicaSet", "x", false) }, true),
    ] {
        let pods = [listed.clone()].into_iter().collect();
        assert_eq!(is_outdated(&watched, &[node("u", &[])], &pods, NOW), expected, "{listed:?}");
    }

    let down = NodeRow { readiness: Readiness::Unknown, ready_since: ago(30), ..node("u", &[]) };
    assert!(is_outdated(&watched, &[down], watched.pods(), NOW));
}

#[test]
fn earlier_problem_excuses_only_the_same_one_of_the_same_node() {
    let (sick, healthy) = (NodeName::from("sick"), NodeName::from("healthy"));
    let before = ProblemsBefore::record([node("sick", &["Disk"]), node("healthy", &[])].iter());
    let cases = [
        ("new", NodeStanding::Updated(Some(&sick)), [Link::Earlier, Link::Update]),
        ("new", NodeStanding::Updated(Some(&healthy)), [Link::Update, Link::Update]),
        ("new", NodeStanding::Updated(None), [Link::Earlier, Link::Update]),
        ("sick", NodeStanding::Untouched, [Link::Earlier, Link::Unrelated]),
        ("healthy", NodeStanding::Untouched, [Link::Unrelated, Link::Unrelated]),
        ("sick", NodeStanding::Unobserved, [Link::Suspected, Link::Suspected]),
    ];
    for (name, standing, expected) in cases {
        let faults = before.compare([(&node(name, &["Disk", "Memory"]), standing)].into_iter());
        assert_eq!(
            faults.iter().map(|fault| fault.link).collect::<Vec<_>>(),
            expected,
            "{name} {standing:?}"
        );
    }
}

#[test]
fn empty_service_is_lost_only_if_it_has_served_and_its_workload_still_runs() {
    let web = pod("ReplicaSet", "u", false);
    let endpoints =
        |path| ServiceEndpoints { service: ServiceKey::parse(path).unwrap(), is_empty: true, pod: None };
    let after =
        Survey { services: Some(vec![endpoints("shop/idle"), endpoints("shop/web")]), ..Survey::default() };
    let serving = [(ServiceKey::parse("shop/web").unwrap(), Application::from_pod(&web).unwrap())].into();

    let cases =
        [(web.clone(), 1), (PodRow { deleting: Some(NOW), ..web }, 0), (pod("StatefulSet", "u", true), 0)];
    for (remaining, lost) in cases {
        let cluster = ClusterState::from_rows([node("u", &[])], [remaining.clone()], []);
        assert_eq!(after.emptied(&serving, &cluster).len(), lost, "{remaining:?}");
    }
}

//! Tests for the pod indexes and for control-plane detection across distributions.

use super::*;
use crate::budget::{Amount, Demand};
use crate::ids::{BudgetKey, PodKey};
use crate::node::{Readiness, sample as node};
use crate::pod::sample as pod;
use proptest::prelude::*;

fn named(name: &str, roles: &[&str]) -> NodeRow {
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    NodeRow { name: name.into(), address: Some(format!("127.0.0.{}", name.len())), roles, ..node() }
}

fn budget(name: &str, app: &str) -> BudgetRow {
    let key = BudgetKey { namespace: "shop".into(), name: name.into() };
    BudgetRow {
        key,
        ..crate::budget::sample_of("shop", app, Demand::MaxUnavailable(Amount::Pods(1)), [3, 2, 3])
    }
}

fn web(name: &str, on: Option<&str>, app: &str) -> Shared<PodRow> {
    PodRow { node: on.map(Into::into), ..crate::pod::sample_of("shop", app, name) }.into()
}

/// One update to a small test cluster.
#[derive(Debug, Clone)]
enum ClusterStep {
    Put(u8, Option<u8>, u8),
    Take(u8),
    List(Vec<(u8, Option<u8>, u8)>, usize),
    Cover(u8, u8),
    Uncover(u8),
}

fn step() -> impl Strategy<Value = ClusterStep> {
    let place = || (0..9_u8, prop::option::of(0..3_u8), 0..3_u8);
    prop_oneof![
        4 => place().prop_map(|(pod, on, app)| ClusterStep::Put(pod, on, app)),
        2 => (0..9_u8).prop_map(ClusterStep::Take),
        1 => (prop::collection::vec(place(), 0..9), 0..4_usize).prop_map(|(all, parts)| ClusterStep::List(all, parts)),
        2 => (0..3_u8, 0..3_u8).prop_map(|(name, app)| ClusterStep::Cover(name, app)),
        1 => (0..3_u8).prop_map(ClusterStep::Uncover),
    ]
}

fn row((name, on, app): (u8, Option<u8>, u8)) -> Shared<PodRow> {
    web(&format!("p{name}"), on.map(|on| format!("w{on}")).as_deref(), &format!("a{app}"))
}

proptest! {
    #[test]
    fn indexes_tell_what_a_look_at_every_pod_would(steps in prop::collection::vec(step(), 0..40)) {
        let mut state = ClusterState::default();
        for step in steps {
            match step {
                ClusterStep::Put(name, on, app) => {
                    state.see(Observation::Pods(vec![Delta::Upsert(row((name, on, app)))]));
                }
                ClusterStep::Take(name) => {
                    state.see(Observation::Pods(vec![Delta::Remove(row((name, None, 0)))]));
                }
                ClusterStep::List(all, parts) => {
                    let mut rows: Vec<_> = all.into_iter().map(row).collect();
                    for _ in 0..parts.min(rows.len()) {
                        let last = rows.pop().expect("a row");
                        state.see(Observation::PodsArriving(vec![last]));
                    }
                    state.see(Observation::Pods(vec![Delta::Reset(rows)]));
                }
                ClusterStep::Cover(name, app) => {
                    let row = budget(&format!("b{name}"), &format!("a{app}"));
                    state.see(Observation::Budgets(Delta::Upsert(row)));
                }
                ClusterStep::Uncover(name) => {
                    state.see(Observation::Budgets(Delta::Remove(budget(&format!("b{name}"), ""))));
                }
            }
            let all: Vec<&PodRow> = state.pods().rows().values().collect();
            let keys = |rows: &[Shared<PodRow>]| rows.iter().map(|row| row.key.clone()).collect::<Vec<PodKey>>();
            let those = |is: &dyn Fn(&PodRow) -> bool| {
                all.iter().filter(|row| is(row)).map(|row| row.key.clone()).collect::<Vec<PodKey>>()
            };
            for on in ["w0", "w1", "w2"].map(NodeName::from) {
                prop_assert_eq!(keys(state.pods().on(&on)), those(&|row| row.node.as_ref() == Some(&on)));
            }
            prop_assert_eq!(keys(state.pods().unbound()), those(&|row| row.node.is_none()));
            for budget in state.budgets().values() {
                prop_assert_eq!(keys(state.pods().covered(&budget.key)), those(&|row| budget.covers(row)));
            }
        }
    }
}

#[test]
fn a_list_that_is_not_complete_changes_nothing_yet() {
    let mut state = ClusterState::of([named("w", &[])], [web("a", Some("w"), "web")], []);
    state.see(Observation::PodsArriving(vec![web("b", Some("w"), "web")]));
    let names = |state: &ClusterState| -> Vec<String> {
        state.pods().on(&"w".into()).iter().map(|pod| pod.key.name.to_string()).collect()
    };
    assert_eq!(names(&state), ["a"]);
    state.see(Observation::Pods(vec![Delta::Reset(vec![web("c", Some("w"), "web")])]));
    assert_eq!(names(&state), ["b", "c"]);
}

#[test]
fn control_planes_are_known_whatever_their_labels() {
    let is = |state: &ClusterState, name: &str| state.runs_control_plane(&name.into());
    let plain = [named("m", &[]), named("worker", &[])];
    // By any spelling of the role label.
    for role in ["control-plane", "master", "controlplane"] {
        let state = ClusterState::of_nodes([named("m", &[role]), named("worker", &[])]);
        assert_eq!((is(&state, "m"), is(&state, "worker")), (Some(true), Some(false)), "{role}");
    }
    // Without evidence, the result is unknown.
    let mut state = ClusterState::of_nodes(plain.clone());
    assert_eq!((is(&state, "m"), is(&state, "gone")), (None, None));
    assert!(state.hosts_control_plane_or_etcd(&"m".into()), "what is unknown counts as one");
    // By API server address, as when the control plane is one process with no pod or role label.
    state.served_at(vec!["127.0.0.1:16443".into()]);
    assert_eq!((is(&state, "m"), is(&state, "worker")), (Some(true), Some(false)));
    assert!(state.nodes.get(&"m".into()).unwrap().is_control_plane(), "the row alone tells it too");
    // The inferred role survives a node update.
    state.see(Observation::Nodes(Delta::Upsert(named("m", &[]))));
    assert!(state.nodes.get(&"m".into()).unwrap().is_control_plane());
    // By static pods.
    let server = PodRow { mirror: true, node: Some("m".into()), ..pod("kube-system", "kube-apiserver-m") };
    let proxy =
        PodRow { mirror: true, node: Some("worker".into()), ..pod("kube-system", "kube-proxy-worker") };
    let state = ClusterState::of(plain, [server, proxy], []);
    assert_eq!((is(&state, "m"), is(&state, "worker")), (Some(true), Some(false)));
}

#[test]
fn who_is_away_is_found_without_a_role() {
    let mut away = named("mm", &[]);
    away.readiness = Readiness::Unknown;
    let mut state = ClusterState::of_nodes([named("m", &[]), away, named("worker", &[])]);
    state.served_at(vec!["127.0.0.1:16443".into(), "127.0.0.2:16443".into()]);
    assert_eq!(state.control_plane_away(&"m".into()).map(|row| row.name.as_str()), Some("mm"));
    assert_eq!(state.control_plane_away(&"mm".into()).map(|row| row.name.as_str()), None);
}

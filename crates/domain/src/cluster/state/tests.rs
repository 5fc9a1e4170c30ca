//! Tests for the pod indexes and for control-plane detection across distributions.

use super::*;
use crate::base::answer::Answer;
use crate::base::ids::{BudgetKey, PodKey};
use crate::cluster::budget::{Amount, BudgetConstraint};
use crate::cluster::node::{Readiness, sample as node};
use crate::cluster::pod::sample as pod;
use proptest::prelude::*;

fn node_with_roles(name: &str, roles: &[&str]) -> NodeRow {
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    NodeRow { name: name.into(), address: Some(format!("127.0.0.{}", name.len())), roles, ..node() }
}

fn budget(name: &str, app: &str) -> BudgetRow {
    let key = BudgetKey { namespace: "shop".into(), name: name.into() };
    BudgetRow {
        key,
        ..crate::cluster::budget::sample_of(
            "shop",
            app,
            BudgetConstraint::MaxUnavailable(Amount::Pods(1)),
            [3, 2, 3],
        )
    }
}

fn app_pod(name: &str, node_id: Option<&str>, app: &str) -> Shared<PodRow> {
    PodRow { node: node_id.map(Into::into), ..crate::cluster::pod::sample_of("shop", app, name) }.into()
}

/// One update to a small test cluster.
#[derive(Debug, Clone)]
enum Operation {
    UpsertPod(u8, Option<u8>, u8),
    RemovePod(u8),
    ListPods(Vec<(u8, Option<u8>, u8)>, usize),
    UpsertBudget(u8, u8),
    RemoveBudget(u8),
}

fn operation_strategy() -> impl Strategy<Value = Operation> {
    let pod_spec = || (0..9_u8, prop::option::of(0..3_u8), 0..3_u8);
    prop_oneof![
        4 => pod_spec().prop_map(|(pod, node_id, app)| Operation::UpsertPod(pod, node_id, app)),
        2 => (0..9_u8).prop_map(Operation::RemovePod),
        1 => (prop::collection::vec(pod_spec(), 0..9), 0..4_usize).prop_map(|(all, parts)| Operation::ListPods(all, parts)),
        2 => (0..3_u8, 0..3_u8).prop_map(|(name, app)| Operation::UpsertBudget(name, app)),
        1 => (0..3_u8).prop_map(Operation::RemoveBudget),
    ]
}

fn row((name, node_id, app): (u8, Option<u8>, u8)) -> Shared<PodRow> {
    app_pod(&format!("p{name}"), node_id.map(|node_id| format!("w{node_id}")).as_deref(), &format!("a{app}"))
}

proptest! {
    #[test]
    fn indexes_match_a_full_scan(steps in prop::collection::vec(operation_strategy(), 0..40)) {
        let mut state = ClusterState::default();
        for step in steps {
            match step {
                Operation::UpsertPod(name, on, app) => {
                    state.observe(Observation::Pods(vec![Delta::Upsert(row((name, on, app)))]));
                }
                Operation::RemovePod(name) => {
                    state.observe(Observation::Pods(vec![Delta::Remove(row((name, None, 0)))]));
                }
                Operation::ListPods(all, parts) => {
                    let mut rows: Vec<_> = all.into_iter().map(row).collect();
                    for _ in 0..parts.min(rows.len()) {
                        let last = rows.pop().expect("a row");
                        state.observe(Observation::PodsArriving(vec![last]));
                    }
                    state.observe(Observation::Pods(vec![Delta::Reset(rows)]));
                }
                Operation::UpsertBudget(name, app) => {
                    let row = budget(&format!("b{name}"), &format!("a{app}"));
                    state.observe(Observation::Budgets(Delta::Upsert(row)));
                }
                Operation::RemoveBudget(name) => {
                    state.observe(Observation::Budgets(Delta::Remove(budget(&format!("b{name}"), ""))));
                }
            }
            let all: Vec<&PodRow> = state.pods().rows().values().collect();
            let keys = |rows: &[Shared<PodRow>]| rows.iter().map(|row| row.key.clone()).collect::<Vec<PodKey>>();
            let those = |is: &dyn Fn(&PodRow) -> bool| {
                all.iter().filter(|row| is(row)).map(|row| row.key.clone()).collect::<Vec<PodKey>>()
            };
            for on in ["w0", "w1", "w2"].map(NodeName::from) {
                prop_assert_eq!(keys(state.pods().on_node(&on)), those(&|row| row.node.as_ref() == Some(&on)));
            }
            prop_assert_eq!(keys(state.pods().unbound()), those(&|row| row.node.is_none()));
            for budget in state.budgets().values() {
                prop_assert_eq!(keys(state.pods().covered_by(&budget.key)), those(&|row| budget.covers(row)));
            }
        }
    }
}

#[test]
fn incomplete_list_leaves_pods_unchanged() {
    let mut state =
        ClusterState::from_rows([node_with_roles("w", &[])], [app_pod("a", Some("w"), "web")], []);
    state.observe(Observation::PodsArriving(vec![app_pod("b", Some("w"), "web")]));
    let names = |state: &ClusterState| -> Vec<String> {
        state.pods().on_node(&"w".into()).iter().map(|pod| pod.key.name.to_string()).collect()
    };
    assert_eq!(names(&state), ["a"]);
    state.observe(Observation::Pods(vec![Delta::Reset(vec![app_pod("c", Some("w"), "web")])]));
    assert_eq!(names(&state), ["b", "c"]);
}

#[test]
fn detects_control_planes_regardless_of_labels() {
    let runs_control_plane = |state: &ClusterState, name: &str| state.runs_control_plane(&name.into());
    let plain = [node_with_roles("m", &[]), node_with_roles("worker", &[])];

    // By any spelling of the role label.
    for role in ["control-plane", "master", "controlplane"] {
        let state = ClusterState::from_nodes([node_with_roles("m", &[role]), node_with_roles("worker", &[])]);
        assert_eq!(
            (runs_control_plane(&state, "m"), runs_control_plane(&state, "worker")),
            (Answer::Yes, Answer::No),
            "{role}"
        );
    }

    // Without evidence, the result is unknown.
    let mut state = ClusterState::from_nodes(plain.clone());
    assert_eq!(
        (runs_control_plane(&state, "m"), runs_control_plane(&state, "gone")),
        (Answer::Unknown, Answer::Unknown)
    );
    assert!(state.hosts_control_plane_or_etcd(&"m".into()), "what is unknown counts as one");

    // By API server address, as when the control plane is one process with no pod or role label.
    state.set_api_servers(vec!["127.0.0.1:16443".into()]);
    assert_eq!(
        (runs_control_plane(&state, "m"), runs_control_plane(&state, "worker")),
        (Answer::Yes, Answer::No)
    );
    assert!(state.nodes.get(&"m".into()).unwrap().is_control_plane(), "the row alone is sufficient");

    // The inferred role survives a node update.
    state.observe(Observation::Nodes(Delta::Upsert(node_with_roles("m", &[]))));
    assert!(state.nodes.get(&"m".into()).unwrap().is_control_plane());

    // By static pods.
    let server = PodRow { mirror: true, node: Some("m".into()), ..pod("kube-system", "kube-apiserver-m") };
    let proxy =
        PodRow { mirror: true, node: Some("worker".into()), ..pod("kube-system", "kube-proxy-worker") };
    let state = ClusterState::from_rows(plain, [server, proxy], []);
    assert_eq!(
        (runs_control_plane(&state, "m"), runs_control_plane(&state, "worker")),
        (Answer::Yes, Answer::No)
    );
}

#[test]
fn finds_unready_control_plane_without_role_label() {
    let mut down = node_with_roles("mm", &[]);
    down.readiness = Readiness::Unknown;
    let mut state =
        ClusterState::from_nodes([node_with_roles("m", &[]), down, node_with_roles("worker", &[])]);
    state.set_api_servers(vec!["127.0.0.1:16443".into(), "127.0.0.2:16443".into()]);
    assert_eq!(state.unready_control_plane(&"m".into()).map(|row| row.name.as_str()), Some("mm"));
    assert_eq!(state.unready_control_plane(&"mm".into()).map(|row| row.name.as_str()), None);
}

#[test]
fn status_report_is_a_heartbeat_only_if_nothing_else_changed() {
    let state = ClusterState::from_nodes([node()]);
    let is_heartbeat = |row| state.is_heartbeat(&Observation::Nodes(Delta::Upsert(row)));
    let reported = NodeRow { heartbeat: Some(crate::base::time::Stamp(99_000)), ..node() };
    assert!(is_heartbeat(reported.clone()));
    assert!(!is_heartbeat(NodeRow { boot_id: "new".into(), ..reported.clone() }));
    assert!(!is_heartbeat(NodeRow { name: "new".into(), ..reported }));
}

//! Tests for drain forecasts: eviction rules by example and against a reference model, and the scheduling of
//! replacements.

use super::*;
use crate::budget::{Amount, BudgetRow, Demand, UnhealthyPolicy};
use crate::feed::{Delta, Observation};
use crate::job::JobRow;
use crate::node::{NodeRow, Readiness};
use crate::placement::{Amounts, Rules, SlotRow, VolumeRow};
use crate::pod::{Owner, PodPhase};
use crate::selector::Selector;
use proptest::prelude::*;
use std::collections::BTreeMap;

#[path = "operated_tests.rs"]
mod operated;
#[path = "owners_tests.rs"]
mod owners;

const NOW: Stamp = Stamp(10_000_000);

fn budget(name: &str, allowed: i32, healthy: i32, desired: i32, expected: i32) -> BudgetRow {
    let demand = Demand::MinAvailable(Amount::Pods(desired));
    BudgetRow { allowed, ..crate::budget::sample_of("shop", name, demand, [healthy, desired, expected]) }
}

fn pod(name: &str, app: &str) -> PodRow {
    crate::pod::sample_of("shop", app, name)
}

fn homeless(told: &NodeForecast) -> usize {
    told.pods.iter().filter(|pod| matches!(pod.replacement, Replacement::Nowhere { .. })).count()
}

fn node(name: &str) -> NodeRow {
    let labels = BTreeMap::from([("kubernetes.io/hostname".to_owned(), name.to_owned())]);
    NodeRow { name: name.into(), labels, pod_capacity: Some(10), ..crate::node::sample() }
}

/// Builds a cluster with all tables listed and no volume pinned to a node.
fn cluster(nodes: &[NodeRow], pods: &[PodRow], budgets: &[BudgetRow]) -> ClusterState {
    let mut cluster = ClusterState::of(nodes.to_vec(), pods.to_vec(), budgets.to_vec());
    cluster.see(Observation::Volumes(Delta::Reset(Vec::new())));
    cluster.see(Observation::Slots(Delta::Reset(Vec::new())));
    cluster.see(Observation::Jobs(Delta::Reset(Vec::new())));
    cluster
}

fn scene(cluster: &ClusterState) -> ForecastInput<'_> {
    ForecastInput { cluster, lost_daemonsets: BTreeSet::new(), admission: Admission::default(), now: NOW }
}

/// Forecasts the drain of `worker-1` in a cluster with an empty `worker-2`.
fn forecast_for(pods: &[PodRow], budgets: &[BudgetRow], options: &DrainOptions) -> Vec<Forecast> {
    let nodes = [node("worker-1"), node("worker-2")];
    one(forecast(&scene(&cluster(&nodes, pods, budgets)), &["worker-1".into()], options)).pods
}

fn one(mut list: Vec<NodeForecast>) -> NodeForecast {
    assert_eq!(list.len(), 1);
    list.remove(0)
}

#[test]
fn budget_rules_of_the_server() {
    let shut = budget("web", 0, 2, 2, 3);
    let unready = PodRow { ready: false, ..pod("a", "web") };
    let expect = |pod: &PodRow, budget: &BudgetRow| {
        forecast_for(std::slice::from_ref(pod), std::slice::from_ref(budget), &DrainOptions::default())[0]
            .expectation
            .clone()
    };
    let is_held = |answer| {
        matches!(
            answer,
            Expectation::Waits { .. } | Expectation::Blocked { .. } | Expectation::Unclear { .. }
        )
    };
    assert!(is_held(expect(&pod("a", "web"), &shut)));
    assert_eq!(expect(&PodRow { phase: PodPhase::Pending, ..pod("a", "web") }, &shut), Expectation::Moves);
    assert_eq!(expect(&PodRow { phase: PodPhase::Failed, ..pod("a", "web") }, &shut), Expectation::Moves);
    assert_eq!(expect(&unready, &shut), Expectation::Moves, "the budget is met");
    let unmet = BudgetRow { healthy: 1, ..shut.clone() };
    assert!(is_held(expect(&unready, &unmet)));
    let always = BudgetRow { unhealthy: UnhealthyPolicy::AlwaysAllow, ..unmet };
    assert_eq!(expect(&unready, &always), Expectation::Moves);
    assert!(is_held(expect(&pod("a", "web"), &always)));
    let idle = budget("web", 0, 0, 0, 1);
    assert!(is_held(expect(&unready, &idle)), "desiredHealthy 0 does not count as met");
    let stale = BudgetRow { generation: 2, ..budget("web", 1, 3, 2, 3) };
    assert!(is_held(expect(&pod("a", "web"), &stale)));
    let single = budget("web", 0, 1, 1, 1);
    assert!(matches!(
        expect(&pod("a", "web"), &single),
        Expectation::Blocked { budget: Some(_), helps: None, .. }
    ));
    let bypass = DrainOptions { disable_eviction: true, ..DrainOptions::default() };
    assert_eq!(forecast_for(&[pod("a", "web")], &[single], &bypass)[0].expectation, Expectation::Moves);
}

#[test]
fn two_budgets_block_even_with_room() {
    let mut wide = budget("wide", 5, 9, 4, 9);
    wide.selector = Selector::default().into();
    let told = forecast_for(&[pod("a", "web")], &[budget("web", 5, 9, 4, 9), wide], &DrainOptions::default());
    let Expectation::Blocked { why, helps: None, .. } = &told[0].expectation else { panic!("{told:?}") };
    assert!(why.contains("web, wide"), "{why}");
}

#[test]
fn warnings_name_what_is_lost() {
    let mut pinned = PodRow { empty_dirs: vec!["cache".into()], ..pod("a", "web") };
    pinned.node_selector.insert("kubernetes.io/hostname".into(), "worker-1".into());
    let options = DrainOptions { delete_emptydir_data: true, force: true, ..DrainOptions::default() };
    let bare = PodRow { owner: None, ..pod("b", "web") };
    let told = forecast_for(&[pinned, bare], &[], &options);
    assert_eq!(told[0].warnings.len(), 3, "{:?}", told[0].warnings);
    assert_eq!(told[1].warnings, ["it will not come back"]);
    let twins = forecast_for(&[pod("a", "web"), pod("b", "web")], &[], &options);
    assert!(twins.iter().all(|one| one.warnings.is_empty()));
}

#[test]
fn a_deletion_names_the_budgets_that_it_bypasses() {
    let row = budget("web", 0, 1, 1, 1);
    let options = DrainOptions { disable_eviction: true, ..DrainOptions::default() };
    let told = forecast_for(&[pod("a", "web"), pod("b", "db")], &[row], &options);
    assert!(told[0].warnings.iter().any(|words| words.starts_with("bypasses budget")), "{told:?}");
    assert!(!told[1].warnings.iter().any(|words| words.contains("budget")), "{told:?}");
}

/// An independent model of the API server's PDB accounting, used as the oracle for the property test.
fn server(pods: &[PodRow], budgets: &[BudgetRow]) -> Vec<bool> {
    let mut allowed: Vec<i32> = budgets.iter().map(|budget| budget.allowed).collect();
    let mut order: Vec<&PodRow> = pods.iter().collect();
    order.sort_by_key(|pod| pod.key.name.clone());
    order
        .into_iter()
        .map(|pod| {
            if pod.deleting.is_some()
                || matches!(pod.phase, PodPhase::Pending | PodPhase::Succeeded | PodPhase::Failed)
            {
                return true;
            }
            let mine: Vec<usize> = (0..budgets.len())
                .filter(|i| pod.labels["app"] == budgets[*i].selector.labels["app"])
                .collect();
            match mine[..] {
                [] => true,
                [i] => {
                    let b = &budgets[i];
                    let free = !pod.ready
                        && (b.unhealthy == UnhealthyPolicy::AlwaysAllow
                            || (b.healthy >= b.desired && b.desired > 0));
                    if free {
                        return true;
                    }
                    if b.observed < b.generation || allowed[i] < 1 {
                        return false;
                    }
                    allowed[i] -= 1;
                    true
                }
                _ => false,
            }
        })
        .collect()
}

proptest! {
    #[test]
    fn foretells_what_the_server_would_answer(
        pods in prop::collection::vec((0..3_u8, 0..5_u8, any::<bool>(), any::<bool>()), 0..12),
        budgets in prop::collection::vec((0..3_u8, 0..4_i32, 0..5_i32, 0..6_i32, any::<bool>(), 0..5_u8), 0..4),
    ) {
        let pods: Vec<PodRow> = pods.iter().enumerate().map(|(i, &(app, phase, ready, deleting))| {
            let phase = [PodPhase::Running, PodPhase::Running, PodPhase::Pending, PodPhase::Succeeded, PodPhase::Unknown][usize::from(phase)];
            let deleting = (deleting && i % 4 == 0).then_some(NOW);
            PodRow { phase, ready, deleting, ..pod(&format!("p{i:02}"), &app.to_string()) }
        }).collect();
        let budgets: Vec<BudgetRow> = budgets.iter().enumerate().map(|(i, &(app, desired, healthy, expected, always, lag))| {
            let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
            let mut row = budget(&app.to_string(), allowed, healthy, desired, expected);
            row.key.name = format!("b{i}").into();
            row.generation = 1 + i64::from(lag == 0);
            if always { row.unhealthy = UnhealthyPolicy::AlwaysAllow; }
            row
        }).collect();
        let told = forecast_for(&pods, &budgets, &DrainOptions::default());
        let moves: Vec<bool> = told.iter().map(|one| one.expectation == Expectation::Moves).collect();
        prop_assert_eq!(moves, server(&pods, &budgets));
    }

    #[test]
    fn a_budget_is_never_overspent(count in 0..20_usize, allowed in 0..6_i32) {
        let pods: Vec<PodRow> = (0..count).map(|i| pod(&format!("p{i:02}"), "web")).collect();
        let total = i32::try_from(count).unwrap();
        let row = budget("web", allowed.min(total), total, (total - allowed).max(0), total);
        let told = forecast_for(&pods, &[row], &DrainOptions::default());
        let moved = told.iter().filter(|one| one.expectation == Expectation::Moves).count();
        prop_assert_eq!(moved, count.min(usize::try_from(allowed).unwrap()));
    }
}

/// Builds Ready pods with one owner and the label `app` on the given node.
fn fleet(app: &str, on: &str, names: &[&str]) -> Vec<PodRow> {
    let one = |name: &&str| PodRow {
        node: Some(on.into()),
        owner: pod("x", app)
            .owner
            .map(|owner| Owner { uid: app.into(), name: app.into(), ..Owner::clone(&owner) }.into()),
        ..pod(name, app)
    };
    names.iter().map(one).collect()
}

fn drained(nodes: &[NodeRow], pods: &[PodRow], budgets: &[BudgetRow]) -> NodeForecast {
    one(forecast(&scene(&cluster(nodes, pods, budgets)), &["worker-1".into()], &DrainOptions::default()))
}

fn tight(name: &str, cpu: u64) -> NodeRow {
    NodeRow { allocatable: Some(Amounts { cpu_milli: cpu, ..Amounts::default() }), ..node(name) }
}

fn asking(pods: Vec<PodRow>, cpu: u64) -> Vec<PodRow> {
    let requests = Amounts { cpu_milli: cpu, ..Amounts::default() };
    pods.into_iter().map(|pod| PodRow { requests: requests.clone(), ..pod }).collect()
}

#[test]
fn room_that_comes_back_is_waited_for() {
    let pods = fleet("web", "worker-1", &["a", "b", "c"]);
    let told = drained(&[node("worker-1"), node("worker-2")], &pods, &[budget("web", 1, 3, 2, 3)]);
    assert_eq!(told.verdict, DrainVerdict::Waits { on: vec![budget("web", 0, 0, 0, 0).key] });
    assert_eq!(told.pods[0].expectation, Expectation::Moves);
    assert!(matches!(&told.pods[1].expectation, Expectation::Waits { why, .. } if why.contains("needs 2")));
    assert!(told.pods.iter().all(|pod| pod.replacement == Replacement::Elsewhere));
}

#[test]
fn a_replacement_without_a_place_gives_no_room_back() {
    let pods = asking(fleet("web", "worker-1", &["a", "b", "c"]), 600);
    let nodes = [tight("worker-1", 2000), tight("worker-2", 500)];
    let told = drained(&nodes, &pods, &[budget("web", 1, 3, 2, 3)]);
    let DrainVerdict::Blocked { by } = &told.verdict else { panic!("{told:?}") };
    assert_eq!(by.len(), 2, "{by:?}");
    assert!(
        DrainBlock::lines(by)[0].contains("1 short of CPU")
            && DrainBlock::lines(by)[0].contains("1 cordoned"),
        "{}",
        DrainBlock::lines(by)[0]
    );
    assert!(by[0].helps.is_some(), "a node with room would help");
    assert_eq!(homeless(&told), 1);
    let free = drained(&nodes, &pods, &[]);
    assert_eq!(
        (free.verdict, free.pods.len()),
        (DrainVerdict::Finishes, 3),
        "without a budget nothing waits for a place"
    );
}

#[test]
fn where_the_order_of_placement_decides_it_cannot_be_told() {
    // Whether both pods fit depends on which node the small one is scheduled on.
    let mut pods = asking(fleet("a", "worker-1", &["a"]), 300);
    pods.extend(asking(fleet("b", "worker-1", &["b"]), 800));
    pods.extend(asking(fleet("b", "worker-4", &["b2"]), 100));
    let nodes =
        [tight("worker-1", 4000), tight("worker-2", 900), tight("worker-3", 400), tight("worker-4", 100)];
    let told = drained(&nodes, &pods, &[]);
    assert!(
        matches!(told.pods[1].replacement, Replacement::Unclear { .. } | Replacement::Elsewhere),
        "{told:?}"
    );
}

#[test]
fn pods_that_never_get_ready_give_no_room_back() {
    let mut pods = fleet("web", "worker-1", &["a"]);
    let crash =
        PodRow { ready: false, restarts: 9, waiting: Some("CrashLoopBackOff".into()), ..pod("z", "web") };
    pods.push(PodRow { node: Some("worker-2".into()), ..crash.clone() });
    let nodes = [node("worker-1"), node("worker-2")];
    let told = drained(&nodes, &pods, &[budget("web", 0, 1, 1, 2)]);
    let DrainVerdict::Blocked { by } = &told.verdict else { panic!("{told:?}") };
    let line = &DrainBlock::lines(by)[0];
    assert!(line.contains("needs 1 healthy, has 1") && line.contains("CrashLoopBackOff"), "{line}");
    assert!(line.contains("waiting helps only if it becomes Ready"), "{line}");
    // A pod that is only starting does not block the drain.
    pods[1] = PodRow { ready: false, ..pods[1].clone() };
    pods[1].waiting = Some("ContainerCreating".into());
    pods[1].restarts = 0;
    let told = drained(&nodes, &pods, &[budget("web", 0, 1, 1, 2)]);
    assert!(matches!(told.verdict, DrainVerdict::Waits { .. }), "{told:?}");
    pods[1].restarts = 1;
    let told = drained(&nodes, &pods, &[budget("web", 0, 1, 1, 2)]);
    assert!(matches!(told.verdict, DrainVerdict::Unclear { .. }), "{told:?}");
}

#[test]
fn pods_that_come_back_are_left_alone_and_pods_that_stay_keep_a_drain_from_finishing() {
    let nodes = [node("worker-1"), node("worker-2")];
    let mut kruise = fleet("agent", "worker-1", &["a"]);
    if let Some(owner) = kruise[0].owner.as_mut() {
        owner.kind = "DaemonSet".into();
        owner.api_version = "apps.kruise.io/v1alpha1".into();
    }
    let says = |told: NodeForecast| {
        assert_eq!(told.verdict, DrainVerdict::Finishes, "{told:?}");
        assert!(told.pods[0].warnings.iter().any(|words| words.starts_with("may come back")), "{told:?}");
    };
    says(drained(&nodes, &kruise, &[]));
    let mut tolerant = fleet("proxy", "worker-1", &["a"]);
    tolerant[0].tolerates_cordon = true;
    says(drained(&nodes[..1], &tolerant, &[]));
    let mut held = fleet("web", "worker-1", &["a"]);
    held[0].finalizers = vec!["example.net/hold".into()];
    assert!(matches!(drained(&nodes, &held, &[]).verdict, DrainVerdict::Unclear { .. }));
    held[0].deleting = Some(Stamp(NOW.0 - 120_000));
    assert!(drained(&nodes, &held, &[]).verdict.is_blocked());
    held[0].finalizers = vec!["batch.kubernetes.io/job-tracking".into()];
    held[0].deleting = None;
    let told = drained(&nodes, &held, &[]);
    assert_eq!(told.verdict, DrainVerdict::Finishes);
    assert!(!told.pods[0].warnings.iter().any(|words| words.contains("finalizer")), "{told:?}");
    held[0].grace_secs = 6 * 3600;
    let told = drained(&nodes, &held, &[]);
    assert!(told.pods[0].warnings[0].starts_with("may take up to 6h to stop"), "{told:?}");
    let dead = [NodeRow { readiness: Readiness::Unknown, ..node("worker-1") }, node("worker-2")];
    let told = drained(&dead, &fleet("web", "worker-1", &["a"]), &[]);
    assert!(told.verdict.is_blocked() && told.verdict.words().contains("its node is down"), "{told:?}");
}

#[test]
fn a_volume_may_tie_a_pod_to_its_node() {
    let mut pods = fleet("db", "worker-1", &["db-0"]);
    pods[0].claims = vec!["data-db-0".into()];
    let nodes = [node("worker-1"), node("worker-2")];
    let volume = VolumeRow {
        name: "pv".into(),
        claim: Some(("shop".into(), "data-db-0".into())),
        terms: vec![crate::placement::NodeTerm {
            expressions: vec![crate::selector::Requirement {
                key: "kubernetes.io/hostname".into(),
                operator: crate::selector::SelectorOperator::In,
                values: vec!["worker-1".into()],
            }],
            fields: Vec::new(),
        }],
        driver: None,
    };
    let forecast_with = |volume: Option<VolumeRow>| {
        let mut cluster = ClusterState::of(nodes.to_vec(), pods.clone(), []);
        if let Some(volume) = volume {
            cluster.see(Observation::Volumes(Delta::Reset(vec![volume])));
        }
        one(forecast(&scene(&cluster), &["worker-1".into()], &DrainOptions::default()))
    };
    let told = forecast_with(Some(volume));
    assert!(
        matches!(&told.pods[0].replacement, Replacement::Nowhere { tied_to: Some(node), .. } if node.as_str() == "worker-1"),
        "{told:?}"
    );
    assert!(told.pods[0].warnings.iter().any(|words| words.starts_with("pinned to worker-1")), "{told:?}");
    assert!(matches!(forecast_with(None).pods[0].replacement, Replacement::Unclear { .. }));
}

#[test]
fn a_node_takes_only_so_many_volumes() {
    let disk = |at: &str| VolumeRow {
        name: format!("pv-{at}"),
        claim: Some(("shop".into(), format!("data-{at}"))),
        driver: Some("disk.test".into()),
        ..VolumeRow::default()
    };
    let on = |place: &str, name: &str, claim: &str| PodRow {
        claims: vec![format!("data-{claim}")],
        ..fleet("db", place, &[name]).remove(0)
    };
    let nodes = [node("worker-1"), node("worker-2")];
    let slots =
        |most| SlotRow { node: "worker-2".into(), most: BTreeMap::from([("disk.test".into(), most)]) };
    let told = |pods: &[PodRow], slots: Option<SlotRow>| {
        let mut cluster = ClusterState::of(nodes.to_vec(), pods.to_vec(), []);
        cluster.see(Observation::Volumes(Delta::Reset(["a", "b", "c"].map(disk).to_vec())));
        if let Some(slots) = slots {
            cluster.see(Observation::Slots(Delta::Reset(vec![slots])));
        }
        let told = one(forecast(&scene(&cluster), &["worker-1".into()], &DrainOptions::default()));
        told.pods.into_iter().map(|pod| pod.replacement).collect::<Vec<_>>()
    };
    let three = [on("worker-1", "a", "a"), on("worker-1", "b", "b"), on("worker-2", "c", "c")];
    assert_eq!(told(&three, Some(slots(3))), [Replacement::Elsewhere, Replacement::Elsewhere]);
    let short = told(&three, Some(slots(2)));
    let homeless = short.iter().find_map(|end| match end {
        Replacement::Nowhere { why, .. } => Some(why.as_str()),
        _ => None,
    });
    assert_eq!(homeless, Some("none of 2 nodes takes it: 1 cordoned, 1 without a free volume slot"));
    assert!(short.contains(&Replacement::Elsewhere), "one of the two finds the last slot");
    let shared = [on("worker-1", "a", "c"), on("worker-2", "c", "c")];
    assert_eq!(told(&shared, Some(slots(1))), [Replacement::Elsewhere], "the volume is there already");
    assert!(matches!(told(&three, None)[0], Replacement::Unclear { .. }));
    let mut claims_device = fleet("ai", "worker-1", &["a"]).remove(0);
    let rules = Rules { devices: vec!["gpu".into()], ..Rules::default() };
    claims_device.rules = Some(rules.into());
    assert!(matches!(told(&[claims_device], Some(slots(1)))[0], Replacement::Unclear { .. }));
}

#[test]
fn several_nodes_share_budgets_and_room() {
    let on = |place: &str, name: &str| asking(fleet("web", place, &[name]), 100).remove(0);
    let nodes = [tight("worker-1", 1000), tight("worker-2", 1000), tight("worker-3", 100)];
    let both = ["worker-1".into(), "worker-2".into()];
    let told = |pods: &[PodRow], budget: BudgetRow| {
        forecast(&scene(&cluster(&nodes, pods, &[budget])), &both, &DrainOptions::default())
    };
    // Only one of the two pods fits on `worker-3`.
    let two = told(&[on("worker-1", "a"), on("worker-2", "b")], budget("web", 1, 2, 1, 2));
    assert!(two.iter().all(|node| node.verdict == DrainVerdict::Finishes), "{two:?}");
    assert_eq!((homeless(&two[0]), homeless(&two[1])), (0, 1), "{two:?}");
    // `worker-3` is full, so the first pod moves to `worker-2`, where one of the two then becomes unschedulable.
    let three = [on("worker-1", "a"), on("worker-2", "b"), on("worker-3", "c")];
    let three = told(&three, budget("web", 1, 3, 2, 3));
    assert_eq!(three[0].verdict, DrainVerdict::Finishes, "{three:?}");
    assert!(three[1].verdict.is_blocked(), "{three:?}");
}

#[test]
fn a_later_wave_finds_what_the_earlier_ones_have_left() {
    let on = |place: &str, name: &str| asking(fleet("web", place, &[name]), 100).remove(0);
    let waves: [Vec<NodeName>; 2] = [vec!["worker-1".into()], vec!["worker-2".into()]];
    let told = |pods: &[PodRow], options: &DrainOptions| {
        // Each node has capacity only for its own pod.
        let nodes = [tight("worker-1", 100), tight("worker-2", 100)];
        forecast_in_waves(&scene(&cluster(&nodes, pods, &[budget("web", 1, 2, 1, 2)])), &waves, options)
    };
    // The first node returns and runs its pod again before the second is drained.
    let both = [on("worker-1", "a"), on("worker-2", "b")];
    let back = told(&both, &DrainOptions::default());
    assert!(back.iter().all(|node| node.verdict == DrainVerdict::Finishes), "{back:?}");
    // Evicting a bare pod uses up the allowed disruption permanently.
    let bare = [PodRow { owner: None, ..on("worker-1", "a") }, on("worker-2", "b")];
    let gone = told(&bare, &DrainOptions { force: true, ..DrainOptions::default() });
    assert_eq!(gone[0].verdict, DrainVerdict::Finishes, "{gone:?}");
    assert!(gone[1].verdict.is_blocked(), "{gone:?}");
}

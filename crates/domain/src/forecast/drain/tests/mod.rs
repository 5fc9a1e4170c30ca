//! Tests for drain forecasts: eviction rules by example and against a reference model, and the scheduling of
//! replacements.

use super::*;
use crate::base::selector::Selector;
use crate::cluster::budget::{Amount, BudgetConstraint, BudgetRow, UnhealthyPolicy};
use crate::cluster::feed::{Delta, Observation};
use crate::cluster::node::{NodeRow, Readiness};
use crate::cluster::pod::{Owner, PodPhase};
use crate::cluster::scheduling::{ResourceAmounts, SchedulingRules, SlotRow, VolumeRow};
use proptest::prelude::*;
use std::collections::BTreeMap;

mod obstacles;
mod operated;
mod shortage;

const NOW: Stamp = Stamp(10_000_000);

fn budget(name: &str, allowed: i32, healthy: i32, desired: i32, expected: i32) -> BudgetRow {
    let demand = BudgetConstraint::MinAvailable(Amount::Pods(desired));
    BudgetRow {
        allowed,
        ..crate::cluster::budget::sample_of("shop", name, demand, [healthy, desired, expected])
    }
}

pub(crate) fn pod(name: &str, app: &str) -> PodRow {
    crate::cluster::pod::sample_of("shop", app, name)
}

fn count_unschedulable(result: &NodeForecast) -> usize {
    result.pods.iter().filter(|pod| matches!(pod.replacement, Replacement::Nowhere { .. })).count()
}

pub(crate) fn node(name: &str) -> NodeRow {
    let labels = [("kubernetes.io/hostname", name)].into();
    NodeRow { name: name.into(), labels, pod_capacity: Some(10), ..crate::cluster::node::sample() }
}

/// Builds a cluster with all tables listed and no volume pinned to a node.
pub(crate) fn cluster(nodes: &[NodeRow], pods: &[PodRow], budgets: &[BudgetRow]) -> ClusterState {
    let mut cluster = ClusterState::from_rows(nodes.to_vec(), pods.to_vec(), budgets.to_vec());
    cluster.observe(Observation::Volumes(Delta::Reset(Vec::new())));
    cluster.observe(Observation::Slots(Delta::Reset(Vec::new())));
    cluster.observe(Observation::Jobs(Delta::Reset(Vec::new())));
    cluster
}

pub(crate) fn forecast_input(cluster: &ClusterState) -> ForecastInput<'_> {
    ForecastInput {
        is_paced: true,
        just_evicted: None,
        cluster,
        missing_daemonsets: BTreeSet::new(),
        admission: WebhookBackends::default(),
        inspection: Inspection::default(),
        now: NOW,
    }
}

/// Forecasts the drain of `worker-1` in a cluster with an empty `worker-2`.
pub(crate) fn forecast_for(pods: &[PodRow], budgets: &[BudgetRow], options: &DrainOptions) -> Vec<Forecast> {
    let nodes = [node("worker-1"), node("worker-2")];
    single(forecast(&forecast_input(&cluster(&nodes, pods, budgets)), &["worker-1".into()], options)).pods
}

pub(crate) fn single(mut list: Vec<NodeForecast>) -> NodeForecast {
    assert_eq!(list.len(), 1);
    list.remove(0)
}

#[test]
fn waiting_helps_if_the_status_of_a_budget_lags_behind_its_pods() {
    let elsewhere = |name: &str| PodRow { node: Some("worker-2".into()), ..pod(name, "web") };
    let pods = [pod("a", "web"), elsewhere("b"), elsewhere("c")];
    let forecast = forecast_for(&pods, &[budget("web", 0, 2, 2, 3)], &DrainOptions::default());
    assert!(matches!(forecast[0].expectation, Expectation::Blocked { helps: Some(_), .. }), "{forecast:?}");
}

#[test]
fn follows_api_server_budget_rules() {
    let exhausted = budget("web", 0, 2, 2, 3);
    let unready = PodRow { has_ready_condition: false, ..pod("a", "web") };
    let expect = |pod: &PodRow, budget: &BudgetRow| {
        forecast_for(std::slice::from_ref(pod), std::slice::from_ref(budget), &DrainOptions::default())[0]
            .expectation
            .clone()
    };

    let is_refused = |expectation| {
        matches!(
            expectation,
            Expectation::Waits { .. } | Expectation::Blocked { .. } | Expectation::Unclear { .. }
        )
    };

    assert!(is_refused(expect(&pod("a", "web"), &exhausted)));
    assert_eq!(
        expect(&PodRow { phase: PodPhase::Pending, ..pod("a", "web") }, &exhausted),
        Expectation::Moves
    );
    assert_eq!(
        expect(&PodRow { phase: PodPhase::Failed, ..pod("a", "web") }, &exhausted),
        Expectation::Moves
    );
    assert_eq!(expect(&unready, &exhausted), Expectation::Moves, "the PDB is satisfied");

    let unmet = BudgetRow { healthy: 1, ..exhausted.clone() };
    assert!(is_refused(expect(&unready, &unmet)));
    let always = BudgetRow { unhealthy: UnhealthyPolicy::AlwaysAllow, ..unmet };
    assert_eq!(expect(&unready, &always), Expectation::Moves);
    assert!(is_refused(expect(&pod("a", "web"), &always)));

    let idle = budget("web", 0, 0, 0, 1);
    assert!(is_refused(expect(&unready, &idle)), "desiredHealthy 0 does not count as met");
    let stale = BudgetRow { generation: 2, ..budget("web", 1, 3, 2, 3) };
    assert!(is_refused(expect(&pod("a", "web"), &stale)));

    let single_replica = budget("web", 0, 1, 1, 1);
    assert!(matches!(
        expect(&pod("a", "web"), &single_replica),
        Expectation::Blocked { budget: Some(_), helps: None, .. }
    ));

    let bypass = DrainOptions { disable_eviction: true, ..DrainOptions::default() };
    assert_eq!(
        forecast_for(&[pod("a", "web")], &[single_replica], &bypass)[0].expectation,
        Expectation::Moves
    );
}

#[test]
fn overlapping_budgets_block_eviction() {
    let mut wide = budget("wide", 5, 9, 4, 9);
    wide.selector = Selector::default().into();
    let result =
        forecast_for(&[pod("a", "web")], &[budget("web", 5, 9, 4, 9), wide], &DrainOptions::default());
    let Expectation::Blocked { why, helps: None, .. } = &result[0].expectation else { panic!("{result:?}") };
    assert!(why.contains("web, wide"), "{why}");
}

#[test]
fn disable_eviction_warns_about_bypassed_budgets() {
    let row = budget("web", 0, 1, 1, 1);
    let options = DrainOptions { disable_eviction: true, ..DrainOptions::default() };
    let result = forecast_for(&[pod("a", "web"), pod("b", "db")], &[row], &options);
    assert!(result[0].warnings.iter().any(|warning| warning.text.starts_with("bypasses PDB")), "{result:?}");
    assert!(!result[1].warnings.iter().any(|warning| warning.text.contains("PDB")), "{result:?}");
}

/// An independent model of the API server's PDB accounting, used as the oracle for the property test.
fn reference_evictions(pods: &[PodRow], budgets: &[BudgetRow]) -> Vec<bool> {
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

            let covering: Vec<usize> = (0..budgets.len())
                .filter(|i| pod.labels.get("app") == budgets[*i].selector.labels.get("app"))
                .collect();
            match covering[..] {
                [] => true,
                [i] => {
                    let b = &budgets[i];
                    let free = !pod.has_ready_condition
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
    fn forecast_matches_the_eviction_api(
        pods in prop::collection::vec((0..3_u8, 0..5_u8, any::<bool>(), any::<bool>()), 0..12),
        budgets in prop::collection::vec((0..3_u8, 0..4_i32, 0..5_i32, 0..6_i32, any::<bool>(), 0..5_u8), 0..4),
    ) {
        let pods: Vec<PodRow> = pods.iter().enumerate().map(|(i, &(app, phase, ready, deleting))| {
            let phase = [PodPhase::Running, PodPhase::Running, PodPhase::Pending, PodPhase::Succeeded, PodPhase::Unknown][usize::from(phase)];
            let deleting = (deleting && i % 4 == 0).then_some(NOW);
            PodRow { phase, has_ready_condition: ready, deleting, ..pod(&format!("p{i:02}"), &app.to_string()) }
        }).collect();
        let budgets: Vec<BudgetRow> = budgets.iter().enumerate().map(|(i, &(app, desired, healthy, expected, always, lag))| {
            let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
            let mut row = budget(&app.to_string(), allowed, healthy, desired, expected);
            row.key.name = format!("b{i}").into();
            row.generation = 1 + i64::from(lag == 0);
            if always { row.unhealthy = UnhealthyPolicy::AlwaysAllow; }
            row
        }).collect();
        let cluster = cluster(&[node("worker-1"), node("worker-2")], &pods, &budgets);
        let input = ForecastInput { is_paced: false, ..forecast_input(&cluster) };
        let told = single(forecast(&input, &["worker-1".into()], &DrainOptions::default())).pods;
        let moves: Vec<bool> = told.iter().map(|one| one.expectation == Expectation::Moves).collect();
        prop_assert_eq!(moves, reference_evictions(&pods, &budgets));
    }

    #[test]
    fn forecast_never_exceeds_allowed_disruptions(count in 0..20_usize, allowed in 0..6_i32) {
        let pods: Vec<PodRow> = (0..count).map(|i| pod(&format!("p{i:02}"), "web")).collect();
        let total = i32::try_from(count).unwrap();
        let row = budget("web", allowed.min(total), total, (total - allowed).max(0), total);
        let told = forecast_for(&pods, &[row], &DrainOptions::default());
        let moved = told.iter().filter(|one| one.expectation == Expectation::Moves).count();
        prop_assert_eq!(moved, count.min(usize::try_from(allowed).unwrap()));
    }
}

/// Builds Ready pods with one owner and the label `app` on the given node.
pub(crate) fn replicas_on(app: &str, node_name: &str, names: &[&str]) -> Vec<PodRow> {
    let replica = |name: &&str| PodRow {
        node: Some(node_name.into()),
        owner: pod("x", app)
            .owner
            .map(|owner| Owner { uid: app.into(), name: app.into(), ..Owner::clone(&owner) }.into()),
        ..pod(name, app)
    };
    names.iter().map(replica).collect()
}

fn forecast_worker_1(nodes: &[NodeRow], pods: &[PodRow], budgets: &[BudgetRow]) -> NodeForecast {
    single(forecast(
        &forecast_input(&cluster(nodes, pods, budgets)),
        &["worker-1".into()],
        &DrainOptions::default(),
    ))
}

fn node_with_cpu(name: &str, cpu: u64) -> NodeRow {
    NodeRow {
        allocatable: Some(ResourceAmounts { cpu_milli: cpu, ..ResourceAmounts::default() }),
        ..node(name)
    }
}

fn with_cpu_requests(pods: Vec<PodRow>, cpu: u64) -> Vec<PodRow> {
    let requests = ResourceAmounts { cpu_milli: cpu, ..ResourceAmounts::default() };
    pods.into_iter().map(|pod| pod.with_spec(|spec| spec.requests = requests.clone())).collect()
}

#[test]
fn waits_for_budget_to_recover() {
    let pods = replicas_on("web", "worker-1", &["a", "b", "c"]);
    let result =
        forecast_worker_1(&[node("worker-1"), node("worker-2")], &pods, &[budget("web", 1, 3, 2, 3)]);
    assert_eq!(
        result.verdict,
        DrainVerdict::Waits { on: vec![budget("web", 0, 0, 0, 0).key], new_node: false }
    );
    assert_eq!(result.pods[0].expectation, Expectation::Moves);
    assert!(
        matches!(&result.pods[1].expectation, Expectation::Waits { why, .. } if why.contains("requires 2"))
    );
    assert!(result.pods.iter().all(|pod| pod.replacement == Replacement::Elsewhere));
}

#[test]
fn unschedulable_replacement_blocks_further_evictions() {
    let pods = with_cpu_requests(replicas_on("web", "worker-1", &["a", "b", "c"]), 600);
    let nodes = [node_with_cpu("worker-1", 2000), node_with_cpu("worker-2", 500)];
    let result = forecast_worker_1(&nodes, &pods, &[budget("web", 1, 3, 2, 3)]);
    let DrainVerdict::Blocked { by } = &result.verdict else { panic!("{result:?}") };

    assert_eq!(by.len(), 2, "{by:?}");
    assert!(
        DrainBlock::lines(by)[0].contains("1 with insufficient CPU")
            && DrainBlock::lines(by)[0].contains("1 cordoned"),
        "{}",
        DrainBlock::lines(by)[0]
    );
    assert!(by[0].helps.is_some(), "a node with capacity would help");
    assert_eq!(count_unschedulable(&result), 1);

    let free = forecast_worker_1(&nodes, &pods, &[]);
    let kept = free.pods.iter().filter(|pod| pod.avoided_outage().is_some());
    assert_eq!((free.verdict.is_blocked(), kept.count()), (true, 1), "without a PDB, the last pod stays");
}

#[test]
fn placement_order_can_make_forecast_unclear() {
    // Whether both pods fit depends on which node the small one is scheduled on.
    let mut pods = with_cpu_requests(replicas_on("a", "worker-1", &["a"]), 300);
    pods.extend(with_cpu_requests(replicas_on("b", "worker-1", &["b"]), 800));
    pods.extend(with_cpu_requests(replicas_on("b", "worker-4", &["b2"]), 100));

    let nodes = [
        node_with_cpu("worker-1", 4000),
        node_with_cpu("worker-2", 900),
        node_with_cpu("worker-3", 400),
        node_with_cpu("worker-4", 100),
    ];

    let result = forecast_worker_1(&nodes, &pods, &[]);
    assert!(
        matches!(result.pods[1].replacement, Replacement::Unclear { .. } | Replacement::Elsewhere),
        "{result:?}"
    );
}

#[test]
fn stuck_pod_keeps_budget_exhausted() {
    let mut pods = replicas_on("web", "worker-1", &["a"]);
    let crash = PodRow {
        has_ready_condition: false,
        restarts: 9,
        waiting: Some("CrashLoopBackOff".into()),
        ..pod("z", "web")
    };
    pods.push(PodRow { node: Some("worker-2".into()), ..crash.clone() });

    let nodes = [node("worker-1"), node("worker-2")];
    let result = forecast_worker_1(&nodes, &pods, &[budget("web", 0, 1, 1, 2)]);
    let DrainVerdict::Blocked { by } = &result.verdict else { panic!("{result:?}") };
    let line = &DrainBlock::lines(by)[0];
    assert!(line.contains("1 healthy, 1 required") && line.contains("CrashLoopBackOff"), "{line}");
    assert!(line.contains("waiting helps only if it becomes Ready"), "{line}");

    // A pod that is only starting does not block the drain.
    pods[1] = PodRow { has_ready_condition: false, ..pods[1].clone() };
    pods[1].waiting = Some("ContainerCreating".into());
    pods[1].restarts = 0;

    let result = forecast_worker_1(&nodes, &pods, &[budget("web", 0, 1, 1, 2)]);
    assert!(matches!(result.verdict, DrainVerdict::Waits { .. }), "{result:?}");
    pods[1].restarts = 1;
    let result = forecast_worker_1(&nodes, &pods, &[budget("web", 0, 1, 1, 2)]);
    assert!(matches!(result.verdict, DrainVerdict::Unclear { .. }), "{result:?}");
}

#[test]
fn returning_pods_warn_and_lingering_pods_block() {
    let nodes = [node("worker-1"), node("worker-2")];
    let mut kruise = replicas_on("agent", "worker-1", &["a"]);
    if let Some(owner) = kruise[0].owner.as_mut() {
        owner.kind = "DaemonSet".into();
        owner.api_version = "apps.kruise.io/v1alpha1".into();
    }

    let assert_may_return = |result: NodeForecast| {
        assert_eq!(result.verdict, DrainVerdict::Finishes, "{result:?}");
        assert!(
            result.pods[0]
                .warnings
                .iter()
                .any(|warning| warning.text.starts_with("may be rescheduled to this node")),
            "{result:?}"
        );
    };
    assert_may_return(forecast_worker_1(&nodes, &kruise, &[]));

    let mut tolerant = replicas_on("proxy", "worker-1", &["a"]);
    tolerant[0].tolerates_cordon = true;
    assert_may_return(forecast_worker_1(&nodes[..1], &tolerant, &[]));

    let mut finalized = replicas_on("web", "worker-1", &["a"]);
    finalized[0].finalizers = vec!["example.net/hold".into()];
    assert!(matches!(forecast_worker_1(&nodes, &finalized, &[]).verdict, DrainVerdict::Unclear { .. }));

    finalized[0].deleting = Some(Stamp(NOW.0 - 120_000));
    assert!(forecast_worker_1(&nodes, &finalized, &[]).verdict.is_blocked());
    finalized[0].finalizers = vec!["batch.kubernetes.io/job-tracking".into()];
    finalized[0].deleting = None;

    let result = forecast_worker_1(&nodes, &finalized, &[]);
    assert_eq!(result.verdict, DrainVerdict::Finishes);
    assert!(!result.pods[0].warnings.iter().any(|warning| warning.text.contains("finalizer")), "{result:?}");

    finalized[0].grace_secs = 6 * 3600;
    let result = forecast_worker_1(&nodes, &finalized, &[]);
    assert!(result.pods[0].warnings[0].text.starts_with("may take up to 6h to terminate"), "{result:?}");

    let dead = [NodeRow { readiness: Readiness::Unknown, ..node("worker-1") }, node("worker-2")];
    let result = forecast_worker_1(&dead, &replicas_on("web", "worker-1", &["a"]), &[]);
    assert!(
        result.verdict.is_blocked() && result.verdict.describe().contains("its node is down"),
        "{result:?}"
    );
}

#[test]
fn volume_affinity_pins_pod_to_node() {
    let mut pods = replicas_on("db", "worker-1", &["db-0"]);
    pods[0].claims = vec!["data-db-0".into()];

    let nodes = [node("worker-1"), node("worker-2")];
    let volume = VolumeRow {
        name: "pv".into(),
        claim: Some(("shop".into(), "data-db-0".into())),
        terms: vec![crate::cluster::scheduling::NodeTerm {
            expressions: vec![crate::base::selector::Requirement {
                key: "kubernetes.io/hostname".into(),
                operator: crate::base::selector::SelectorOperator::In,
                values: vec!["worker-1".into()],
            }],
            fields: Vec::new(),
        }],
        ..VolumeRow::default()
    };

    let forecast_with = |volume: Option<VolumeRow>| {
        let mut cluster = ClusterState::from_rows(nodes.to_vec(), pods.clone(), []);
        if let Some(volume) = volume {
            cluster.observe(Observation::Volumes(Delta::Reset(vec![volume])));
        }
        single(forecast(&forecast_input(&cluster), &["worker-1".into()], &DrainOptions::default()))
    };

    let result = forecast_with(Some(volume));
    assert!(
        matches!(&result.pods[0].replacement, Replacement::Nowhere { tied_to: Some(node), .. } if node.as_str() == "worker-1"),
        "{result:?}"
    );
    assert!(
        result.pods[0].warnings.iter().any(|warning| warning.text.starts_with("pinned to worker-1")),
        "{result:?}"
    );
    assert!(matches!(forecast_with(None).pods[0].replacement, Replacement::Unclear { .. }));
}

#[test]
fn respects_node_volume_limits() {
    let disk = |suffix: &str| VolumeRow {
        name: format!("pv-{suffix}"),
        claim: Some(("shop".into(), format!("data-{suffix}"))),
        driver: Some("disk.test".into()),
        ..VolumeRow::default()
    };

    let pod_on = |node_name: &str, name: &str, claim: &str| PodRow {
        claims: vec![format!("data-{claim}")],
        ..replicas_on("db", node_name, &[name]).remove(0)
    };

    let nodes = [node("worker-1"), node("worker-2")];
    let slots =
        |most| SlotRow { node: "worker-2".into(), most: BTreeMap::from([("disk.test".into(), most)]) };
    let predict = |pods: &[PodRow], slots: Option<SlotRow>| {
        let mut cluster = ClusterState::from_rows(nodes.to_vec(), pods.to_vec(), []);
        cluster.observe(Observation::Volumes(Delta::Reset(["a", "b", "c"].map(disk).to_vec())));
        if let Some(slots) = slots {
            cluster.observe(Observation::Slots(Delta::Reset(vec![slots])));
        }
        let predict =
            single(forecast(&forecast_input(&cluster), &["worker-1".into()], &DrainOptions::default()));
        predict.pods.into_iter().map(|pod| pod.replacement).collect::<Vec<_>>()
    };
    let three = [pod_on("worker-1", "a", "a"), pod_on("worker-1", "b", "b"), pod_on("worker-2", "c", "c")];
    assert_eq!(predict(&three, Some(slots(3))), [Replacement::Elsewhere, Replacement::Elsewhere]);

    let short = predict(&three, Some(slots(2)));
    let reason = short.iter().find_map(|replacement| match replacement {
        Replacement::Nowhere { why, .. } => Some(why.as_str()),
        _ => None,
    });
    assert_eq!(reason, Some("0/2 nodes available: 1 cordoned, 1 at the volume limit"));
    assert!(short.contains(&Replacement::Elsewhere), "one of the two finds the last slot");

    let shared = [pod_on("worker-1", "a", "c"), pod_on("worker-2", "c", "c")];
    assert_eq!(predict(&shared, Some(slots(1))), [Replacement::Elsewhere], "the volume is already attached");
    assert!(matches!(predict(&three, None)[0], Replacement::Unclear { .. }));

    let mut claims_device = replicas_on("ai", "worker-1", &["a"]).remove(0);
    let rules = SchedulingRules { devices: vec!["gpu".into()], ..SchedulingRules::default() };
    claims_device.rules = Some(rules.into());
    assert!(matches!(predict(&[claims_device], Some(slots(1)))[0], Replacement::Unclear { .. }));
}

#[test]
fn drained_nodes_share_budgets_and_capacity() {
    let pod_on = |node_name: &str, name: &str| {
        with_cpu_requests(replicas_on("web", node_name, &[name]), 100).remove(0)
    };
    let nodes =
        [node_with_cpu("worker-1", 1000), node_with_cpu("worker-2", 1000), node_with_cpu("worker-3", 100)];
    let both = ["worker-1".into(), "worker-2".into()];
    let predict = |pods: &[PodRow], budget: BudgetRow| {
        forecast(&forecast_input(&cluster(&nodes, pods, &[budget])), &both, &DrainOptions::default())
    };

    // Only one of the two pods fits on `worker-3`.
    let two = predict(&[pod_on("worker-1", "a"), pod_on("worker-2", "b")], budget("web", 1, 2, 1, 2));
    assert!(two.iter().all(|node| node.verdict == DrainVerdict::Finishes), "{two:?}");
    assert_eq!((count_unschedulable(&two[0]), count_unschedulable(&two[1])), (0, 1), "{two:?}");

    // `worker-3` is full, so the first pod moves to `worker-2`, where one of the two then becomes
    // unschedulable.
    let three = [pod_on("worker-1", "a"), pod_on("worker-2", "b"), pod_on("worker-3", "c")];
    let three = predict(&three, budget("web", 1, 3, 2, 3));
    assert_eq!(three[0].verdict, DrainVerdict::Finishes, "{three:?}");
    assert!(three[1].verdict.is_blocked(), "{three:?}");
}

#[test]
fn later_wave_starts_from_earlier_results() {
    let pod_on = |node_name: &str, name: &str| {
        with_cpu_requests(replicas_on("web", node_name, &[name]), 100).remove(0)
    };
    let waves: [Vec<NodeName>; 2] = [vec!["worker-1".into()], vec!["worker-2".into()]];
    let predict = |pods: &[PodRow], options: &DrainOptions| {
        // Each node has capacity only for its own pod.
        let nodes = [node_with_cpu("worker-1", 100), node_with_cpu("worker-2", 100)];
        let cluster = cluster(&nodes, pods, &[budget("web", 1, 2, 1, 2)]);
        Forecaster::new(&forecast_input(&cluster)).forecast_in_waves(&waves, options)
    };

    // The first node returns and runs its pod again before the second is drained.
    let both = [pod_on("worker-1", "a"), pod_on("worker-2", "b")];
    let back = predict(&both, &DrainOptions::default());
    assert!(back.iter().all(|node| node.verdict == DrainVerdict::Finishes), "{back:?}");

    // Evicting a bare pod uses up the allowed disruption permanently.
    let bare = [PodRow { owner: None, ..pod_on("worker-1", "a") }, pod_on("worker-2", "b")];
    let gone = predict(&bare, &DrainOptions { force: true, ..DrainOptions::default() });
    assert_eq!(gone[0].verdict, DrainVerdict::Finishes, "{gone:?}");
    assert!(gone[1].verdict.is_blocked(), "{gone:?}");
}

#[test]
fn majority_counts_every_member_that_leaves_with_the_node() {
    let member = |ordinal: usize, node: &str| {
        let mut member = PodRow { node: Some(node.into()), ..pod(&format!("db-{ordinal}"), "db") };
        member.has_ready_condition = ordinal != 4;
        member.owner.as_mut().unwrap().kind = "StatefulSet".into();
        member
    };
    let is_warned = |leaving: usize| {
        let pods: Vec<PodRow> = (0..5)
            .map(|ordinal| member(ordinal, if ordinal < leaving { "worker-1" } else { "worker-2" }))
            .collect();
        let forecast = forecast_for(&pods, &[], &DrainOptions::default());
        forecast.iter().any(|pod| pod.warning(WarningKind::Dependents).is_some())
    };
    assert_eq!([1, 2].map(is_warned), [false, true]);
}

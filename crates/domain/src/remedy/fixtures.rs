//! Test fixtures: a healthy Deployment under a PDB, and helpers that degrade it.

use super::facts::{Autoscaler, BudgetFacts, CoveredPod, Rollout, Strategy, Workload};
use super::managers::Ownership;
use crate::base::time::Stamp;
use crate::cluster::budget::{Amount, BudgetConstraint, BudgetRow};
use crate::cluster::node::NodeRow;
use crate::cluster::pod::{PodPhase, sample};
use crate::cluster::temporary_change::{BudgetSpec, ObjectKey};
use crate::forecast::size;
use std::time::Duration;

/// The current time in all fixtures.
pub const NOW: Stamp = Stamp(1_000_000_000);

/// Builds a worker node.
pub fn node(name: &str, cordoned: bool) -> NodeRow {
    NodeRow {
        name: name.into(),
        uid: format!("uid-{name}"),
        roles: vec!["worker".into()],
        labels: [("kubernetes.io/hostname", name)].into(),
        cordoned,
        pod_capacity: None,
        ..crate::cluster::node::sample()
    }
}

/// Builds an object key in the `shop` namespace.
pub fn key(api_version: &str, kind: &str, name: &str) -> ObjectKey {
    ObjectKey {
        api_version: api_version.into(),
        kind: kind.into(),
        namespace: "shop".into(),
        name: name.into(),
        uid: format!("uid-{name}"),
    }
}

/// Builds the fully rolled out Deployment `web`.
pub fn deployment(replicas: i32) -> Workload {
    let quarter = Amount::Percent(25);
    Workload {
        key: key("apps/v1", "Deployment", "web"),
        ownership: Ownership::default(),
        replicas: Some(replicas),
        is_scalable: true,
        strategy: Strategy::Rolling { surge: quarter, unavailable: quarter },
        rollout: Rollout {
            generation: 1,
            observed: 1,
            replicas,
            updated: replicas,
            available: replicas,
            ..Rollout::default()
        },
        has_probe: true,
        min_ready: Duration::ZERO,
        restarted_at: None,
        release: String::new(),
        lasting_volume: None,
        is_opted_out: false,
        version: String::new(),
        autoscaler: Ok(None),
        uids: vec!["rs".into()],
    }
}

/// Builds an autoscaler for `web`.
pub fn autoscaler(min: Option<i32>, max: i32) -> Autoscaler {
    let key = key("autoscaling/v2", "HorizontalPodAutoscaler", "web");
    Autoscaler { key, min, max, ownership: Ownership::default() }
}

/// Builds a Deployment with `replicas` healthy pods under a PDB. The first pod runs on `worker-1`, which is
/// cordoned.
pub fn facts(demand: BudgetConstraint, replicas: i32) -> BudgetFacts {
    let desired = size::desired_healthy(demand, replicas);
    let nodes = (1..=3).map(|number| node(&format!("worker-{number}"), number == 1)).collect();
    let pods = (1..=replicas).map(|number| {
        let mut row = sample("shop", &format!("web-{number}"));
        row.labels.insert("app".into(), "web".into());
        row.node = Some(format!("worker-{number}").as_str().into());
        row.created = Some(Stamp(NOW.0 - 3_600_000));
        CoveredPod::new(row.into(), &nodes)
    });

    let budget = crate::cluster::budget::sample(demand, replicas, desired, replicas);
    let budget = BudgetRow { uid: "uid-budget".into(), ..budget };
    BudgetFacts {
        now: NOW,
        spec: BudgetSpec { demand, unhealthy: None },
        ownership: Ownership::default(),
        pods: pods.collect(),
        node_choice: super::NodeChoice::Preview,
        finished_pods: Vec::new(),
        other_budgets: Vec::new(),
        workloads: Ok(vec![deployment(replicas)]),
        owner: None,
        membership: crate::cluster::workload::member::Membership::default(),
        evictions: crate::cluster::inspection::EvictionAnswers::default(),
        unready_report: None,
        nodes: Ok(nodes),
        controller_lease_age: Ok(Duration::from_secs(2)),
        is_namespace_terminating: Ok(false),
        server_minor: Ok(34),
        cluster: Err("not built".into()),
        is_confined: false,
        lone_inspection: crate::base::shared::Shared::default(),
        peers: Vec::new(),
        prospects: std::collections::BTreeMap::new(),
        budget,
    }
}

/// Puts the pod at `index` into `CrashLoopBackOff`.
pub fn crash_pod(facts: &mut BudgetFacts, index: usize) {
    let row = &mut facts.pods[index].row;
    row.has_ready_condition = false;
    row.restarts = 17;
    row.waiting = Some("CrashLoopBackOff".into());
    facts.budget.healthy -= 1;
    recompute_allowed(facts);
}

/// Makes the pod at `index` pending and unschedulable.
pub fn make_unschedulable(facts: &mut BudgetFacts, index: usize) {
    let row = &mut facts.pods[index].row;
    row.has_ready_condition = false;
    row.node = None;
    row.phase = PodPhase::Pending;
    row.waiting = Some("Unschedulable: 0/3 nodes are available".into());
    facts.pods[index].is_target = false;
    facts.budget.healthy -= 1;
    recompute_allowed(facts);
}

/// Recomputes the allowed disruptions from the healthy and desired counts.
pub fn recompute_allowed(facts: &mut BudgetFacts) {
    facts.budget.allowed = (facts.budget.healthy - facts.budget.desired).max(0);
}

/// Analyzes `facts` in a cluster that consists of their nodes, pods and PDB.
pub fn analyze(facts: &BudgetFacts) -> super::Analysis {
    let nodes = facts.nodes.iter().flat_map(crate::base::table::Table::values).cloned();
    let mut cluster = crate::cluster::state::ClusterState::from_rows(
        nodes,
        facts.pods.iter().map(|pod| pod.row.clone()),
        [facts.budget.clone()],
    );
    cluster.mark_listed(crate::cluster::feed::TableKind::Volumes);
    cluster.inspection.quotas = Some(Vec::new());
    super::analyze(&BudgetFacts { cluster: Ok(cluster.into()), ..facts.clone() })
}

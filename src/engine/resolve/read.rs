//! Reads what a diagnosis needs. Only the budget and its pods must be readable; whatever else is not is told as unknown.

use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::kube::{BudgetDetail, Cluster};
use crate::domain::budget::{Amount, BudgetRow, Demand, UnhealthyPolicy};
use crate::domain::change::BudgetSpec;
use crate::domain::cluster::ClusterState;
use crate::domain::feed::KeptTable;
use crate::domain::ids::BudgetKey;
use crate::domain::node::Readiness;
use crate::domain::remedy::facts::{BudgetFacts, CoveredPod, Learned, Workload};
use crate::domain::remedy::impact::NodeImpact;
use crate::domain::remedy::keepers::Keepers;
use crate::domain::remedy::room::{pins, room};
use crate::domain::report::FailureKind;
use crate::domain::shared::Shared;

/// What an error is about that says of itself what was not found.
pub(super) const LOOKUP: &str = "look it up";

/// The facts about a budget, or about the pods of an application that no budget covers. Those that are to move are the ones on
/// cordoned or dead nodes, or the ones named.
pub async fn read(cluster: &Cluster, key: &BudgetKey, named: &[String]) -> Result<BudgetFacts, Error> {
    let detail = match cluster.budget(key).await {
        Err(error) if error.kind == FailureKind::NotFound => unprotected(key),
        detail => detail?,
    };
    let (state, has_all_pods) = state(cluster, key).await?;
    let (version, controller, ends) =
        futures::join!(cluster.version(), cluster.controller_age(), cluster.namespace_ends(&key.namespace));
    let mut facts = BudgetFacts {
        spec: detail.spec,
        keepers: detail.keepers,
        controller: controller.map_err(words),
        ends: ends.map_err(words),
        minor: version.map_err(words).and_then(|text| minor(&text)),
        ..BudgetFacts::from_state(&detail.row, &state, now())
    };
    if facts.is_unprotected() {
        let over = facts.others.iter().find(|other| facts.pods.iter().any(|pod| other.covers(&pod.row)));
        check_bare(key, over, facts.pods.is_empty())?;
    }
    check_named(key, named, &facts.pods)?;
    for pod in &mut facts.pods {
        mark(pod, named, &state);
    }
    facts.workloads = workloads(cluster, key, &facts.pods).await.map_err(words);
    let knows_all = facts.nodes.as_ref().map_err(Clone::clone).and(has_all_pods);
    let sample = facts.pods.iter().find(|pod| pod.is_target).or(facts.pods.first());
    // The same choice of node as in the offer, which skips pods that are already terminating.
    let target = facts.targets().find(|pod| pod.row.deleting.is_none());
    let node = target.into_iter().chain(&facts.pods).find_map(|pod| pod.row.node.as_ref());
    let impact =
        knows_all.clone().map(|()| node.map(|node| NodeImpact::of(node, &state)).unwrap_or_default());
    facts.room = match sample {
        Some(sample) => knows_all.map(|()| room(&sample.row, &state)),
        None => Ok(Vec::new()),
    };
    facts.node_impact = impact;
    seen_versions(cluster, &mut facts).await?;
    Ok(facts)
}

/// The cluster, and whether it has the pods of all namespaces: who may not read those gets the ones beside the budget.
async fn state(cluster: &Cluster, key: &BudgetKey) -> Result<(ClusterState, Learned<()>), Error> {
    let (nodes, pods, budgets) = futures::join!(cluster.nodes(), cluster.pods(), cluster.budgets());
    let (volumes, slots) = futures::join!(cluster.volumes(), cluster.slots());
    let mut state = ClusterState::default();
    state.read(KeptTable::Nodes, nodes, |state, rows| state.nodes = rows.into_iter().collect());
    state.volumes = volumes.unwrap_or_default().into_iter().collect();
    state.slots = slots.unwrap_or_default().into_iter().collect();
    state.put_budgets(budgets?);
    let has_all_pods = pods.as_ref().map(drop).map_err(ToString::to_string);
    state.put_pods(match pods {
        Ok(pods) => pods,
        Err(_) => cluster.pods_in(&key.namespace).await?.into_iter().collect(),
    });
    Ok((state, has_all_pods))
}

/// Notes whether a pod is to move, and what keeps it where it is.
fn mark(pod: &mut CoveredPod, named: &[String], state: &ClusterState) {
    let node = pod.row.node.as_ref().and_then(|node| state.nodes.get(node));
    let is_dead = node.is_some_and(|node| node.readiness == Readiness::Unknown);
    let is_named = named.iter().any(|name| pod.row.key.name == *name);
    pod.is_target = if named.is_empty() { pod.is_target || is_dead } else { is_named };
    pod.pins = pins(&pod.row, state);
}

/// A pod that is not Ready may be deleted as it was seen: in that very version.
async fn seen_versions(cluster: &Cluster, facts: &mut BudgetFacts) -> Result<(), Error> {
    for pod in facts.pods.iter_mut().filter(|pod| pod.is_target && !pod.row.ready) {
        if let Some((row, version)) = cluster.pod_as_is(&pod.row.key).await? {
            pod.row = row.into();
            pod.version = version;
        }
    }
    Ok(())
}

fn words(error: Error) -> String {
    error.to_string()
}

/// What stands for the budget of pods that have none: it allows everything.
fn unprotected(key: &BudgetKey) -> BudgetDetail {
    let demand = Demand::MaxUnavailable(Amount::Percent(100));
    let row = BudgetRow {
        key: key.clone(),
        uid: String::new(),
        demand,
        selector: Shared::default(),
        unhealthy: UnhealthyPolicy::AlwaysAllow,
        allowed: i32::MAX,
        healthy: 0,
        desired: 0,
        expected: 0,
        generation: 0,
        observed: 0,
        disrupted: Vec::new(),
        sync_failed: None,
    };
    let spec = BudgetSpec { demand, unhealthy: None };
    BudgetDetail { row, spec, keepers: Keepers::default(), version: String::new() }
}

fn check_bare(key: &BudgetKey, over: Option<&BudgetRow>, is_empty: bool) -> Result<(), Error> {
    let words = match over {
        Some(budget) => format!("there is no disruption budget {key}: its pods are under {}", budget.key),
        None if is_empty => format!("there is no disruption budget {key}, and no application of that name"),
        None => return Ok(()),
    };
    Err(Error::new(FailureKind::NotFound, LOOKUP, "", words))
}

fn check_named(key: &BudgetKey, named: &[String], pods: &[CoveredPod]) -> Result<(), Error> {
    let missing = named.iter().find(|name| !pods.iter().any(|pod| pod.row.key.name == **name));
    match missing {
        None => Ok(()),
        Some(name) => {
            let words = format!("{}/{name} is no pod that budget {key} covers", key.namespace);
            Err(Error::new(FailureKind::NotFound, LOOKUP, "", words))
        }
    }
}

async fn workloads(cluster: &Cluster, key: &BudgetKey, pods: &[CoveredPod]) -> Result<Vec<Workload>, Error> {
    let mut found: Vec<Workload> = Vec::new();
    for owner in pods.iter().filter_map(|pod| pod.row.owner.as_ref()) {
        if found.iter().any(|workload| workload.uids.contains(&owner.uid)) {
            continue;
        }
        let workload = match cluster.workload(&key.namespace, owner).await {
            Ok(workload) => workload,
            // an owner that is gone: its pods are orphans until they are collected
            Err(error) if error.kind == FailureKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        match found.iter_mut().find(|known| known.key == workload.key) {
            Some(known) => known.uids.extend(workload.uids),
            None => found.push(workload),
        }
    }
    Ok(found)
}

/// `v1.34.2` → 34.
fn minor(version: &str) -> Learned<u32> {
    version
        .trim_start_matches('v')
        .split('.')
        .nth(1)
        .and_then(|text| text.trim_end_matches(|ch: char| !ch.is_ascii_digit()).parse().ok())
        .ok_or_else(|| format!("the server's version {version} cannot be read"))
}

//! Fetches the cluster state needed to diagnose a PDB.
//!
//! Only the PDB and its pods must be readable. Anything else that cannot be read is recorded as unknown.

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

/// Operation name for not-found errors whose message is complete without further context.
pub(super) const LOOKUP: &str = "look it up";

/// Fetches the facts about a PDB, or about an application whose pods have no PDB.
///
/// The targets are the pods listed in `pod_names` or, if it is empty, those on cordoned or dead nodes.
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

/// Fetches the cluster state and reports whether it includes the pods of all namespaces.
///
/// Falls back to the PDB's namespace if pods cannot be listed cluster-wide.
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

/// Records whether `pod` is a target and what pins it to its node.
fn mark(pod: &mut CoveredPod, named: &[String], state: &ClusterState) {
    let node = pod.row.node.as_ref().and_then(|node| state.nodes.get(node));
    let is_dead = node.is_some_and(|node| node.readiness == Readiness::Unknown);
    let is_named = named.iter().any(|name| pod.row.key.name == *name);
    pod.is_target = if named.is_empty() { pod.is_target || is_dead } else { is_named };
    pod.pins = pins(&pod.row, state);
}

/// Refreshes the unready targets and records their resource versions for use as deletion preconditions.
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

/// Returns a placeholder PDB that allows every eviction, for pods that have none.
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

/// Fails unless `key` refers to an application that has pods and is not covered by a PDB.
fn check_bare(key: &BudgetKey, over: Option<&BudgetRow>, is_empty: bool) -> Result<(), Error> {
    let words = match over {
        Some(budget) => format!("there is no disruption budget {key}: its pods are under {}", budget.key),
        None if is_empty => format!("there is no disruption budget {key}, and no application of that name"),
        None => return Ok(()),
    };
    Err(Error::new(FailureKind::NotFound, LOOKUP, "", words))
}

/// Fails if any of the given pod names is not covered by the PDB.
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

/// Fetches the distinct workloads that own `pods`.
async fn workloads(cluster: &Cluster, key: &BudgetKey, pods: &[CoveredPod]) -> Result<Vec<Workload>, Error> {
    let mut found: Vec<Workload> = Vec::new();
    for owner in pods.iter().filter_map(|pod| pod.row.owner.as_ref()) {
        if found.iter().any(|workload| workload.uids.contains(&owner.uid)) {
            continue;
        }
        let workload = match cluster.workload(&key.namespace, owner).await {
            Ok(workload) => workload,
            // The owner was deleted, so its pods are orphans until they are garbage-collected.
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

/// Parses the minor version, for example 34 from `v1.34.2`.
fn minor(version: &str) -> Learned<u32> {
    version
        .trim_start_matches('v')
        .split('.')
        .nth(1)
        .and_then(|text| text.trim_end_matches(|ch: char| !ch.is_ascii_digit()).parse().ok())
        .ok_or_else(|| format!("the server's version {version} cannot be read"))
}

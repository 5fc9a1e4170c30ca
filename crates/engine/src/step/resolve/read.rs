//! Fetches the cluster state needed to diagnose a PDB.
//!
//! Only the PDB and its pods must be readable. Anything else that cannot be read is recorded as unknown.

use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::kube::BudgetDetail;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::PodRow;
use pitstop_domain::cluster::node::unknown::unknown_node;
use pitstop_domain::cluster::owner_status::OwnerReport;
use pitstop_domain::remedy::facts::{BudgetFacts, CoveredPod, Fetched, Workload};
use pitstop_domain::remedy::managers::Ownership;
use pitstop_domain::remedy::placement::pinning_volumes;
use pitstop_domain::remedy::{Block, Targets, find_blocks, find_possible_blocks};
use pitstop_domain::{
    Amount, BudgetConstraint, BudgetKey, BudgetRow, BudgetSpec, ClusterState, Delta, Failure, FailureKind,
    NodeName, Observation, Shared, TableKind, UnhealthyPolicy,
};
use std::collections::BTreeSet;

/// Operation name for not-found errors whose message is complete without further context.
pub(super) const LOOKUP_OP: &str = "look it up";

/// Fetches the facts about a PDB, or about an application whose pods have no PDB.
pub async fn fetch_budget_facts(
    cluster: &Cluster,
    key: &BudgetKey,
    targets: &Targets,
) -> Result<BudgetFacts, Error> {
    Box::pin(fetch_facts_with(cluster, key, targets, fetch_state(cluster, &key.namespace).boxed())).await
}

/// The cluster's state, and whether it includes the nodes and the pods of all namespaces.
pub(super) type SightedState = (ClusterState, Result<(), Error>);

/// Like [`fetch_budget_facts`], with a `state` that several diagnoses can share.
pub(super) async fn fetch_facts_with(
    cluster: &Cluster,
    key: &BudgetKey,
    targets: &Targets,
    state: futures::future::BoxFuture<'_, Result<SightedState, Error>>,
) -> Result<BudgetFacts, Error> {
    let (detail, state, version, controller, terminating) = futures::join!(
        cluster.fetch_budget(key).boxed(),
        state,
        cluster.version().boxed(),
        cluster.controller_lease_age().boxed(),
        cluster.is_namespace_terminating(&key.namespace).boxed()
    );
    let detail = match detail {
        Err(error) if error.kind == FailureKind::NotFound => permissive_budget(key),
        detail => detail?,
    };
    let (state, sight) = state?;

    let mut facts = BudgetFacts {
        is_confined: sight.as_ref().is_err_and(|error| error.kind == FailureKind::Forbidden),
        spec: detail.spec,
        ownership: detail.keepers,
        controller_lease_age: controller.map_err(error_message),
        is_namespace_terminating: terminating.map_err(error_message),
        server_minor: version.map_err(error_message).and_then(|text| parse_minor_version(&text)),
        ..BudgetFacts::from_state(&detail.row, &state, now())
    };

    if facts.is_unprotected() {
        let covering =
            facts.other_budgets.iter().find(|other| facts.pods.iter().any(|pod| other.covers(&pod.row)));
        ensure_unprotected(key, covering, facts.pods.is_empty())?;
    }

    match (targets, &facts.nodes) {
        (Targets::Named(names), _) => ensure_pods_covered(key, names, &facts.pods)?,
        (Targets::OnNode(node), Ok(nodes)) if !nodes.contains_key(node) => {
            return Err(unknown_node(node, nodes).into());
        }
        _ => {}
    }

    facts.select(targets);
    Box::pin(try_evictions(cluster, &mut facts, targets)).await?;
    for pod in &mut facts.pods {
        pod.pins = pinning_volumes(&pod.row, &state);
    }
    facts.workloads = fetch_workloads(cluster, key, &facts.pods).await.map_err(error_message);
    facts.cluster = match sight {
        Ok(()) => Ok(state.into()),
        Err(_) if facts.is_confined => Err("other nodes are not visible".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    fetch_resource_versions(cluster, &mut facts).await?;
    Ok(facts)
}

/// Adds what webhooks respond to the evictions, which can make another node the blocked one.
async fn try_evictions(cluster: &Cluster, facts: &mut BudgetFacts, targets: &Targets) -> Result<(), Error> {
    let is_candidate = |pod: &&CoveredPod| {
        let is_cordoned = facts.node_of(&pod.row).is_some_and(|node| node.cordoned);
        // Without a named node or pod, only a cordon shows which node is next.
        let may_leave = if *targets == Targets::Inferred { is_cordoned } else { pod.is_target };
        may_leave && pod.row.is_active() && facts.dead_node_of(&pod.row).is_none()
    };
    let pods: Vec<_> = facts.pods.iter().filter(is_candidate).map(|pod| pod.row.key.clone()).collect();

    facts.evictions = cluster.try_evictions(&pods).await?;
    facts.select(targets);
    Ok(())
}

/// Lists the PDBs that block `node`, or else any cordoned or dead node.
pub async fn list_blocks(cluster: &Cluster, node: Option<&NodeName>) -> Result<Vec<Block>, Failure> {
    let (nodes, pods, budgets) =
        futures::try_join!(cluster.list_nodes(), cluster.list_pods(), cluster.list_budgets())?;
    let mut state = ClusterState::default();
    state.nodes = nodes.into_iter().collect();
    state.set_budgets(budgets);
    state.set_pods(pods);
    if let Some(node) = node.filter(|node| !state.nodes.contains_key(*node)) {
        return Err(unknown_node(node, &state.nodes));
    }

    let drained = state.nodes.values().filter(|row| node.map_or(row.cordoned, |node| row.name == *node));
    let left = drained.flat_map(|row| state.pods().on_node(&row.name));
    let left: Vec<_> =
        left.filter(|pod| pod.needs_eviction() && pod.is_active()).map(|pod| pod.key.clone()).collect();
    state.inspection.evictions = Box::pin(cluster.try_evictions(&left)).await?;
    crate::check::autoscaling::add_decisions(cluster, &mut state).await?;

    let mut blocks = find_blocks(&state, node, now());
    if let Some(node) = node {
        Box::pin(super::later::add_blocks(cluster, node, &mut blocks)).await?;
    }
    Ok(blocks)
}

/// Lists the PDBs of `namespace` that would block a drain, for a user who cannot see which nodes are cordoned.
pub async fn list_possible_blocks(
    cluster: &Cluster,
    namespace: &str,
    node: Option<&NodeName>,
) -> Result<Vec<Block>, Failure> {
    let (pods, budgets) = futures::try_join!(
        cluster.list_pods_in_namespace(namespace),
        cluster.list_budgets_in_namespace(namespace)
    )?;
    let mut state = ClusterState::default();
    state.set_budgets(budgets);
    state.set_pods(pods.into_iter().collect());
    Ok(find_possible_blocks(&state, node, now()))
}

/// Reads the status of the custom resource behind the pods to move. Of several, the least healthy counts.
async fn inspect_owner(cluster: &Cluster, facts: &mut BudgetFacts) -> Result<(), Error> {
    let has_targets = facts.targets().next().is_some();
    let pods = facts.pods.iter().filter(|pod| (pod.is_target || !has_targets) && pod.row.may_hold_data());
    let mut owners: Vec<_> = pods.filter_map(|pod| pod.row.owner.as_deref().cloned()).collect();
    owners.extend(facts.ownership.operator().cloned());
    owners.sort();
    owners.dedup();

    let mut reports = Vec::new();
    for owner in &owners {
        reports.extend(cluster.find_owner(&facts.budget.key.namespace, owner).await?);
    }
    facts.owner = OwnerReport::deciding(reports);
    if let Some(owner) = &facts.owner {
        // The resource that reports the health may be above the one that owns the workloads.
        let workloads = facts.workloads.iter().flatten().map(|workload| &workload.ownership);
        let direct = workloads.chain([&facts.ownership]).filter_map(|it| Some(it.operator()?.uid.clone()));
        facts.membership.owners = direct.chain([owner.key.uid.as_str().into()]).collect();
        facts.membership.parents = cluster.list_workload_parents(&owner.key.namespace).await?;
    }
    Ok(())
}

/// Reads what the offers need to know about the owner and the replacements of the PDB's pods.
pub(super) async fn inspect_replacements(cluster: &Cluster, facts: &mut BudgetFacts) -> Result<(), Error> {
    Box::pin(inspect_owner(cluster, facts)).await?;

    let pods: Vec<PodRow> = facts.pods.iter().map(|pod| PodRow::clone(&pod.row)).collect();
    let runs_unready = |pod: &&PodRow| {
        !pod.has_ready_condition && pod.is_active() && pod.node.is_some() && pod.container_error().is_none()
    };
    if let Some(pod) = pods.iter().find(runs_unready) {
        let report = Box::pin(cluster.explain_unready(&pod.key, None)).await;
        facts.unready_report = report.map(|text| format!("{} is not Ready: {text}", pod.key.name));
    }

    let mut nodes: BTreeSet<NodeName> = facts.targets().filter_map(|pod| pod.row.node.clone()).collect();
    nodes.extend(facts.dead_node().map(|node| node.name.clone()));
    let sizes = cluster.measure_volumes(facts.targets().map(|pod| &*pod.row));
    if let Ok(state) = &mut facts.cluster {
        let mut inspection = cluster.inspect_for_forecast(&pods, state.pods()).await?;
        // Some remedies remove all pods of a node.
        let residents = nodes.iter().flat_map(|node| state.pods().on_node(node)).map(|pod| &**pod);
        let mut removable: Vec<&PodRow> =
            pods.iter().chain(residents).filter(|pod| pod.needs_eviction()).collect();
        removable.retain(|pod| pod.has_local_volumes(state.volumes.values()));
        inspection.kept_answers = Box::pin(cluster.read_acceptances(&removable)).await?;
        inspection.volume_sizes = sizes.await;
        state.inspection = inspection.into();
        if pods.iter().any(|pod| pod.owner_kind() == "Job") {
            match cluster.list_jobs().await {
                Ok(jobs) => {
                    state.observe(Observation::Jobs(Delta::Reset(jobs)));
                }
                Err(error) if error.kind.is_transient() => return Err(error),
                // The forecast then reports that it could not check the Job.
                Err(_) => {}
            }
        }
    } else {
        let own = pods.iter().cloned().collect();
        let mut inspection = cluster.inspect_for_forecast(&pods, &own).await?;
        let removable: Vec<&PodRow> = pods.iter().filter(|pod| pod.has_local_volumes([])).collect();
        inspection.kept_answers = Box::pin(cluster.read_acceptances(&removable)).await?;
        inspection.volume_sizes = sizes.await;
        facts.lone_inspection = inspection.into();
    }
    Ok(())
}

/// Fetches the cluster state. What cannot be listed in the whole cluster is listed in `namespace`.
pub(super) async fn fetch_state(cluster: &Cluster, namespace: &str) -> Result<SightedState, Error> {
    let (nodes, pods, budgets, volumes, slots) = futures::join!(
        cluster.list_nodes().boxed(),
        cluster.list_pods().boxed(),
        cluster.list_budgets().boxed(),
        cluster.list_volumes().boxed(),
        cluster.list_csi_nodes().boxed()
    );
    let sight = nodes.as_ref().and(pods.as_ref()).map(drop).map_err(Clone::clone);
    let mut state = ClusterState::default();
    state.store_result(TableKind::Nodes, nodes, |state, rows| state.nodes = rows.into_iter().collect());
    state.store_result(TableKind::Volumes, volumes, |state, rows| state.volumes = rows.into_iter().collect());
    state.store_result(TableKind::Slots, slots, |state, rows| state.slots = rows.into_iter().collect());
    state.set_budgets(match budgets {
        Err(error) if error.kind == FailureKind::Forbidden => {
            cluster.list_budgets_in_namespace(namespace).await?
        }
        budgets => budgets?,
    });

    state.set_pods(match pods {
        Ok(pods) => pods,
        Err(_) => cluster.list_pods_in_namespace(namespace).await?.into_iter().collect(),
    });
    crate::check::autoscaling::add_limits_and_decisions(cluster, &mut state).await?;
    Ok((state, sight))
}

/// Refreshes the unready targets and records their resource versions for use as deletion preconditions.
async fn fetch_resource_versions(cluster: &Cluster, facts: &mut BudgetFacts) -> Result<(), Error> {
    for pod in facts.pods.iter_mut().filter(|pod| pod.is_target && !pod.row.has_ready_condition) {
        if let Some((row, version)) = cluster.fetch_pod_by_uid(&pod.row.key).await? {
            pod.row = row.into();
            pod.resource_version = version;
        }
    }
    Ok(())
}

fn error_message(error: Error) -> String {
    error.to_string()
}

/// Returns a placeholder PDB that allows every eviction, for pods that have none.
fn permissive_budget(key: &BudgetKey) -> BudgetDetail {
    let demand = BudgetConstraint::MaxUnavailable(Amount::Percent(100));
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
    BudgetDetail { row, spec, keepers: Ownership::default(), resource_version: String::new() }
}

/// Fails unless `key` refers to an application that has pods and is not covered by a PDB.
fn ensure_unprotected(key: &BudgetKey, covering: Option<&BudgetRow>, is_empty: bool) -> Result<(), Error> {
    let message = match covering {
        Some(budget) => format!(
            "PodDisruptionBudget {key} not found; that application's pods are covered by {}",
            budget.key
        ),
        None if is_empty => format!("no PodDisruptionBudget or application named {key} found"),
        None => return Ok(()),
    };
    Err(Error::new(FailureKind::NotFound, LOOKUP_OP, "", message))
}

/// Fails if any of the given pod names is not covered by the PDB.
fn ensure_pods_covered(key: &BudgetKey, pod_names: &[String], pods: &[CoveredPod]) -> Result<(), Error> {
    let missing = pod_names.iter().find(|name| !pods.iter().any(|pod| pod.row.key.name == **name));
    let Some(name) = missing else { return Ok(()) };
    let message = format!("{}/{name} is not a pod covered by PDB {key}", key.namespace);
    Err(Error::new(FailureKind::NotFound, LOOKUP_OP, "", message))
}

/// Fetches the distinct workloads that own `pods`.
async fn fetch_workloads(
    cluster: &Cluster,
    key: &BudgetKey,
    pods: &[CoveredPod],
) -> Result<Vec<Workload>, Error> {
    let mut workloads: Vec<Workload> = Vec::new();
    for owner in pods.iter().filter_map(|pod| pod.row.owner.as_ref()) {
        if workloads.iter().any(|workload| workload.uids.contains(&owner.uid)) {
            continue;
        }

        let workload = match cluster.fetch_workload(&key.namespace, owner).await {
            Ok(workload) => workload,
            // The owner was deleted, so its pods are orphans until they are garbage-collected.
            Err(error) if error.kind == FailureKind::NotFound => continue,
            Err(error) => return Err(error),
        };

        match workloads.iter_mut().find(|existing| existing.key == workload.key) {
            Some(existing) => {
                existing.uids.extend(workload.uids);
                existing.rollout.revisions.extend(workload.rollout.revisions);
            }
            None => workloads.push(workload),
        }
    }
    Ok(workloads)
}

/// Parses the minor version, for example 34 from `v1.34.2`.
fn parse_minor_version(version: &str) -> Fetched<u32> {
    let minor = version.split('.').nth(1).map(|text| text.trim_end_matches(|ch: char| !ch.is_ascii_digit()));
    minor.and_then(|text| text.parse().ok()).ok_or_else(|| format!("cannot parse server version {version}"))
}

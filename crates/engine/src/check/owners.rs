//! Finds the custom resources that pods belong to, and reads their status.
//!
//! Such a resource is a *system*, like a database cluster, and its stateful pods are its *members*. A survey
//! follows the owners of each pod's controller and PDBs up to that resource.

use futures::FutureExt;
use futures::future::try_join_all;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::owner_status::OwnerReport;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::workload::apps::{Application, group_by_app};
use pitstop_domain::health::owners::{MemberKind, OwnedSystem, OwnerSurvey};
use pitstop_domain::{BudgetRow, ClusterState, NodeName, Plan, PodRow, RollAction, TableKind, Text};
use std::collections::{BTreeMap, BTreeSet};

/// More workloads than a node usually runs. A roll reads those of each node again before its cordon.
const MAX_WORKLOADS: usize = 128;
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// For more nodes, one list of all pods is cheaper.
const MAX_LISTED_NODES: usize = 5;

/// The pods of one controller.
struct Workload<'a> {
    namespace: &'a Text,
    controller: &'a Owner,
    pods: Vec<&'a PodRow>,
}

impl Workload<'_> {
    fn kind(&self) -> MemberKind {
        if !self.pods.iter().any(|pod| pod.may_hold_data()) {
            MemberKind::Stateless
        } else if self.pods.iter().all(|pod| pod.runs_to_completion()) {
            MemberKind::RunsToCompletion
        } else {
            MemberKind::Data
        }
    }
}

/// The PDBs that have an owner, by namespace.
type BudgetOwners<'a> = BTreeMap<&'a Text, Vec<(BudgetRow, Owner)>>;

/// Returns whether `plan` stops for an owner's failure. Only one that reboots does; a drain reports it.
pub(crate) fn protects_members(plan: &Plan) -> bool {
    plan.kind.rules().reboots && plan.roll_action() != Some(&RollAction::DrainOnly)
}

fn may_be_member(pod: &PodRow) -> bool {
    pod.needs_eviction() && pod.may_hold_data()
}

/// Surveys the stateful pods of a whole cluster. A failed read is noted in the survey's `gap`.
pub async fn of_cluster(cluster: &Cluster, state: &ClusterState) -> OwnerSurvey {
    let pods = state.pods().all().filter(|pod| may_be_member(pod));
    survey(cluster, pods.collect(), Some(state)).boxed().await.unwrap_or_else(unread)
}

/// Surveys the pods that leave `nodes`, taken from `state` if that has pods. A failed read is noted in `gap`.
pub(crate) async fn of_nodes(
    cluster: &Cluster,
    nodes: &[NodeName],
    state: Option<&ClusterState>,
) -> OwnerSurvey {
    let Some(state) = state.filter(|state| state.was_listed(TableKind::Pods)) else {
        // This finds only members. The owners that it omits stop nothing, and are not worth listing all PDBs.
        return list_and_survey(cluster, nodes).boxed().await.unwrap_or_else(unread);
    };

    // `pitstop resolve` shows the owner of a PDB even if its pods are stateless, so a plan shows it too.
    let is_relevant = |pod: &&PodRow| {
        pod.needs_eviction() && (pod.may_hold_data() || state.budgets_covering(pod).next().is_some())
    };
    let pods = nodes.iter().flat_map(|node| state.pods().on_node(node)).map(|pod| &**pod).filter(is_relevant);
    survey(cluster, pods.collect(), Some(state)).boxed().await.unwrap_or_else(unread)
}

fn unread(error: Error) -> OwnerSurvey {
    OwnerSurvey {
        gap: Some(format!("not checked: the operators' status ({error})")),
        ..OwnerSurvey::default()
    }
}

/// Lists the stateful pods on `nodes`, and surveys them.
pub(crate) async fn list_and_survey(cluster: &Cluster, nodes: &[NodeName]) -> Result<OwnerSurvey, Error> {
    let mut pods: Vec<PodRow> = Vec::new();
    if nodes.len() > MAX_LISTED_NODES {
        let all = cluster.list_pods().await?;
        let on_nodes = nodes.iter().flat_map(|node| all.on_node(node)).map(|pod| &**pod);
        pods.extend(on_nodes.filter(|pod| may_be_member(pod)).cloned());
    } else {
        for node in nodes {
            pods.extend(cluster.list_pods_on_node(node).await?.into_iter().filter(may_be_member));
        }
    }
    survey(cluster, pods.iter().collect(), None).boxed().await
}

async fn survey(
    cluster: &Cluster,
    pods: Vec<&PodRow>,
    state: Option<&ClusterState>,
) -> Result<OwnerSurvey, Error> {
    let mut survey = find_systems(cluster, pods, state).boxed().await?;
    for system in survey.systems.iter_mut().filter(|system| system.is_at_risk()) {
        system.is_single = !has_several_members(cluster, system).boxed().await?;
    }
    Ok(survey)
}

async fn find_systems(
    cluster: &Cluster,
    pods: Vec<&PodRow>,
    state: Option<&ClusterState>,
) -> Result<OwnerSurvey, Error> {
    let mut survey = OwnerSurvey::default();
    let mut workloads = group_by_controller(pods);
    let omitted = workloads.split_off(MAX_WORKLOADS.min(workloads.len()));
    let omitted_stateful = omitted.iter().filter(|workload| workload.kind() != MemberKind::Stateless).count();
    if omitted_stateful > 0 {
        let count = pluralize(omitted_stateful, "more stateful workload");
        survey.gap = Some(format!("not checked until a reboot of their nodes: the operators of {count}"));
    }

    let budgets = list_budget_owners(cluster, &workloads, state).boxed().await?;
    for batch in workloads.chunks(MAX_CONCURRENT_REQUESTS) {
        let reads: Vec<_> =
            batch.iter().map(|workload| read_owner_reports(cluster, workload, &budgets).boxed()).collect();
        for (workload, reports) in batch.iter().zip(try_join_all(reads).await?) {
            // The plan names these, because a user could assume that a roll waits for them.
            let first = workload.pods[0];
            let looks_operated = first.owner_kind() == "StatefulSet" || first.operator().is_some();
            if reports.is_empty() && looks_operated {
                survey.unowned.extend(Application::from_pod(first));
            }
            for report in reports {
                add_to_system(&mut survey.systems, report, workload);
            }
        }
    }
    Ok(survey)
}

/// Keeps the order of appearance, except that stateless workloads come last, so that a limit cuts those first.
fn group_by_controller(pods: Vec<&PodRow>) -> Vec<Workload<'_>> {
    let mut workloads: Vec<Workload<'_>> = Vec::new();
    let mut positions: BTreeMap<&Text, usize> = BTreeMap::new();
    for pod in pods {
        let Some(controller) = pod.owner.as_deref() else { continue };
        if let Some(&position) = positions.get(&controller.uid) {
            workloads[position].pods.push(pod);
        } else {
            positions.insert(&controller.uid, workloads.len());
            workloads.push(Workload { namespace: &pod.key.namespace, controller, pods: vec![pod] });
        }
    }
    workloads.sort_by_cached_key(|workload| workload.kind() == MemberKind::Stateless);
    workloads
}

async fn list_budget_owners<'a>(
    cluster: &Cluster,
    workloads: &[Workload<'a>],
    state: Option<&ClusterState>,
) -> Result<BudgetOwners<'a>, Error> {
    let known = state.filter(|state| state.was_listed(TableKind::Budgets));
    let may_have_budget = |workload: &&Workload<'a>| {
        let Some(state) = known else { return true };
        workload.pods.iter().any(|pod| state.budgets_covering(pod).next().is_some())
    };
    let namespaces: BTreeSet<&Text> =
        workloads.iter().filter(may_have_budget).map(|it| it.namespace).collect();

    let mut owners = BudgetOwners::new();
    for batch in Vec::from_iter(namespaces).chunks(MAX_CONCURRENT_REQUESTS) {
        let lists: Vec<_> =
            batch.iter().map(|namespace| cluster.list_budget_owners(namespace).boxed()).collect();
        let lists = try_join_all(lists).await?;
        owners.extend(batch.iter().copied().zip(lists));
    }
    Ok(owners)
}

/// Reads the resources above a controller, and above the PDBs of its pods.
async fn read_owner_reports(
    cluster: &Cluster,
    workload: &Workload<'_>,
    budgets: &BudgetOwners<'_>,
) -> Result<Vec<OwnerReport>, Error> {
    let mut owners = Vec::new();
    if workload.kind() != MemberKind::Stateless {
        owners.push(workload.controller);
    }
    for (budget, owner) in budgets.get(workload.namespace).into_iter().flatten() {
        if workload.pods.iter().any(|pod| budget.covers(pod)) {
            owners.push(owner);
        }
    }

    let mut reports = Vec::new();
    for owner in owners {
        reports.extend(cluster.find_owner(workload.namespace, owner).boxed().await?);
    }

    // A resource without a status, such as a node pool, would show as unknown beside the one that reports the
    // system's health. Without such a one it stays, so that the plan can name it.
    let has_readable_statements =
        |report: &OwnerReport| !report.is_blank() && report.reading().known().is_some();
    if reports.iter().any(has_readable_statements) {
        reports.retain(|report| !report.is_blank());
    }
    Ok(reports)
}

/// Adds the pods of `workload` to the system that `report` is about, which may be a new one.
fn add_to_system(systems: &mut Vec<OwnedSystem>, report: OwnerReport, workload: &Workload<'_>) {
    let kind = workload.kind();
    let position = systems.iter().position(|known| known.status().key == report.status.key);
    let position = position.unwrap_or_else(|| {
        systems.push(OwnedSystem {
            report,
            kind,
            controllers: Vec::new(),
            nodes: BTreeSet::new(),
            ready_on: BTreeSet::new(),
            is_single: false,
        });
        systems.len() - 1
    });

    // Stateless pods are no members. Their owner's status is shown, but stops nothing.
    if kind == MemberKind::Stateless {
        return;
    }

    let system = &mut systems[position];
    system.kind = system.kind.max(kind);
    if !system.controllers.contains(&workload.controller.uid) {
        system.controllers.push(workload.controller.uid.clone());
    }
    for pod in &workload.pods {
        system.nodes.extend(pod.node.clone());
        if kind == MemberKind::Data && pod.has_ready_condition && pod.is_active() {
            system.ready_on.extend(pod.node.clone());
        }
    }
}

/// Returns whether `system` has redundancy to protect. If that is unknown, it is assumed.
async fn has_several_members(cluster: &Cluster, system: &OwnedSystem) -> Result<bool, Error> {
    let key = &system.status().key;
    let pods = cluster.list_pods_in_namespace(&key.namespace).await?;
    let stateful = pods.iter().filter(|pod| may_be_member(pod));
    let is_member = |pod: &&PodRow| pod.owner.as_ref().is_some_and(|it| system.controllers.contains(&it.uid));
    let (members, other_pods): (Vec<&PodRow>, Vec<&PodRow>) = stateful.partition(is_member);
    if members.len() > 1 || wants_several_pods(cluster, &members).await {
        return Ok(true);
    }

    // Some operators give each member a controller of its own, so the other pods may lead to this system too.
    let other_survey = find_systems(cluster, other_pods, None).boxed().await?;
    let is_same = |other: &OwnedSystem| other.status().key == *key && other.kind == MemberKind::Data;
    Ok(other_survey.gap.is_some() || other_survey.systems.iter().any(is_same))
}

/// Returns whether a controller is meant to have more than one pod, which shows members that it failed to create.
async fn wants_several_pods(cluster: &Cluster, members: &[&PodRow]) -> bool {
    for (app, pods) in group_by_app(members.iter().copied(), pitstop_backend::clock::now()) {
        match cluster.fetch_app_size(&app, pods.custom_api_version().as_deref()).boxed().await {
            Ok(Some(size)) if size.desired > 1 => return true,
            Ok(_) => {}
            Err(_) => return true,
        }
    }
    false
}

//! Records the applications on a node before the run disrupts it.

use super::relapse::{self, Judge};
use super::{dependents, endpoints};
use crate::context::StepContext;
use pitstop_domain::base::selector;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::workload::apps::{AppBefore, AppPods, Application, group_by_app};
use pitstop_domain::health::endpoints::ServiceBefore;
use pitstop_domain::{Failure, Kind, NodeName, Plan, PodRow, Stamp, StepKind, Text};
use std::collections::{BTreeMap, BTreeSet};

/// The applications that have a pod on a node.
struct NodeApps<'a> {
    /// With their pods on that node.
    local: BTreeMap<Application, AppPods<'a>>,
    /// All applications of their namespaces, with all their pods.
    all: BTreeMap<Application, AppPods<'a>>,
}

impl<'a> NodeApps<'a> {
    fn new(plan: &Plan, node: &NodeName, pods: impl Iterator<Item = &'a PodRow> + Clone, now: Stamp) -> Self {
        let is_touched = |pod: &&PodRow| pod.node.as_ref() == Some(node) && is_disrupted(plan, pod);
        let local = group_workloads(pods.clone().filter(is_touched), now);
        let namespaces: BTreeSet<&Text> = local.keys().map(|app| &app.namespace).collect();
        let all = group_workloads(pods.filter(|pod| namespaces.contains(&pod.key.namespace)), now);
        Self { local, all }
    }

    /// Returns the run's Services, with those of these applications if it waits for them.
    async fn services(&self, ctx: &StepContext, node: &NodeName) -> Vec<ServiceBefore> {
        let mut services = ctx.checkpoint().recovery.services;
        if ctx.shared.plan.steps.iter().any(|step| step.kind == StepKind::WorkloadRecovery) {
            Box::pin(endpoints::record(ctx, node, &self.local, &self.all, &mut services)).await;
        }
        services
    }
}

/// Records only the Services of the applications on `node`, for a run that has its own baseline of pods.
pub(crate) async fn record_service_baseline(ctx: &StepContext, node: &NodeName) -> Result<(), Failure> {
    let pods = ctx.retry("listing pods", || ctx.cluster().list_pods()).await?;
    let now = ctx.server_now().await;
    let apps = NodeApps::new(&ctx.shared.plan, node, pods.all(), now);
    let services = apps.services(ctx, node).await;
    ctx.save(|checkpoint| checkpoint.recovery.services = services)
}

/// Records the Ready pods and the endpoints of the applications on `node` before it is changed. `pods` must
/// include the pods on all nodes.
pub(crate) async fn record_app_baseline<'a>(
    ctx: &StepContext,
    node: &NodeName,
    pods: impl Iterator<Item = &'a PodRow> + Clone,
) -> Result<(), Failure> {
    Box::pin(relapse::check_in_advance(ctx, pods.clone().collect())).await;
    let now = ctx.server_now().await;
    let apps = NodeApps::new(&ctx.shared.plan, node, pods, now);
    let services = apps.services(ctx, node).await;
    let NodeApps { local: local_apps, all } = apps;

    let mut baseline = ctx.checkpoint().recovery.apps;
    let affected = || all.iter().filter(|(app, _)| local_apps.contains_key(app));
    let nodes = Judge::new(ctx).nodes;
    for (app, pods) in affected() {
        if baseline.iter().any(|before| before.app == *app) {
            continue;
        }
        let refresh = |known: &mut AppBefore| known.refresh(pods, &nodes, now);
        baseline.push(match ctx.shared.roll.as_ref().and_then(|roll| roll.refresh_app(app, refresh)) {
            Some(known) => AppBefore { ready: known.ready, origin: known.origin, ..AppBefore::of(app, pods) },
            None => AppBefore::of(app, pods).first(pods, now),
        });
    }

    if let Some(roll) = &ctx.shared.roll {
        let on_node = local_apps.iter().map(|(app, pods)| (app.clone(), pods.ready.len()));
        roll.record_node_pods(node, on_node, &mut baseline);
    }

    // An application that lost Ready pods during this run is not excused.
    let is_excused = |app: &Application, pods: &AppPods<'_>| {
        !pods.unready.is_empty()
            && baseline.iter().any(|entry| entry.app == *app && entry.ready <= pods.ready.len())
    };
    let degraded = affected().filter(|(app, pods)| is_excused(app, pods)).map(|(app, pods)| {
        format!("{app} ({}/{} Ready)", pods.ready.len(), pods.ready.len() + pods.unready.len())
    });
    let degraded = join(degraded, ", ");
    if !degraded.is_empty() {
        ctx.note(format!("ignoring applications that are already under-replicated: {degraded}")).await;
    }

    // A repeated forecast may come after the database has left.
    let mut dependents = ctx.checkpoint().recovery.dependents;
    if dependents.is_empty() && ctx.shared.plan.kind == Kind::Reboot {
        dependents = dependents::find(&local_apps, &all, now);
    }
    ctx.save(|checkpoint| {
        (checkpoint.recovery.apps, checkpoint.recovery.services, checkpoint.recovery.dependents) =
            (baseline, services, dependents);
    })
}

/// Groups pods by application. A placeholder serves nothing.
fn group_workloads<'a>(
    pods: impl Iterator<Item = &'a PodRow>,
    now: Stamp,
) -> BTreeMap<Application, AppPods<'a>> {
    group_by_app(pods.filter(|pod| !pod.is_placeholder()), now)
}

/// Returns whether the run evicts or restarts a pod on its node. A drain leaves some pods running.
fn is_disrupted(plan: &Plan, pod: &PodRow) -> bool {
    if plan.kind != Kind::Drain {
        return true;
    }
    let is_excluded =
        selector::parse(&plan.drain.pod_selector).is_ok_and(|selector| !selector.matches(&pod.labels));
    !pod.is_daemon() && !is_excluded
}

/// Adds the applications whose pods the run's moved pods have preempted, for as long as they lack them.
pub(super) fn with_preempted(ctx: &StepContext, mut apps: Vec<AppBefore>) -> Vec<AppBefore> {
    // The offer of a remedy states what it costs, and its result is measured against that.
    if ctx.shared.plan.resolve.is_some() {
        return apps;
    }

    ctx.shared.with_impact(|impact| {
        for outage in impact.apps.current() {
            if apps.iter().all(|known| known.app != outage.app) {
                let ready = outage.ready + outage.displaced;
                apps.push(AppBefore { ready, ..AppBefore::of(&outage.app, &AppPods::default()) });
            }
        }
    });
    apps
}

//! Finds the custom resources that a node's stateful pods belong to.

use crate::context::StepContext;
use futures::FutureExt;
use pitstop_domain::cluster::owner_status::OwnerReport;
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::{Failure, PodRow, Text};
use std::collections::BTreeMap;

/// A custom resource with members on the node.
pub(super) struct Membership {
    pub report: OwnerReport,
    /// The UIDs of the controllers of those members.
    pub controllers: Vec<Text>,
    /// Whether every such member runs to completion.
    pub may_be_work: bool,
    /// Whether only a PDB leads to the resource.
    pub is_indirect: bool,
}

pub(super) async fn find(ctx: &StepContext) -> Result<Vec<Membership>, Failure> {
    let node = ctx.node()?;
    let pods = ctx.retry("listing pods", || ctx.cluster().list_pods_on_node(node)).await?;

    let mut by_namespace: BTreeMap<&str, BTreeMap<&Owner, Vec<&PodRow>>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.needs_eviction() && pod.may_hold_data()) {
        let Some(controller) = pod.owner.as_deref() else { continue };
        by_namespace.entry(&pod.key.namespace).or_default().entry(controller).or_default().push(pod);
    }

    let mut found: Vec<Membership> = Vec::new();
    for (namespace, by_controller) in by_namespace {
        let budgets =
            ctx.retry("listing PDBs", || ctx.cluster().list_budget_owners(namespace).boxed()).await?;
        for (controller, members) in by_controller {
            let covering = budgets.iter().filter(|(budget, _)| members.iter().any(|pod| budget.covers(pod)));
            let budget_owners: Vec<&Owner> = covering.map(|(_, owner)| owner).collect();

            let may_be_work = members.iter().all(|pod| pod.runs_to_completion());
            for (report, is_indirect) in read_chains(ctx, namespace, controller, &budget_owners).await? {
                let controllers = vec![controller.uid.clone()];
                add(&mut found, Membership { report, controllers, may_be_work, is_indirect });
            }
        }
    }
    Ok(found)
}

/// Reads the resources above a controller and above the PDBs of its pods, and flags the latter.
async fn read_chains(
    ctx: &StepContext,
    namespace: &str,
    controller: &Owner,
    budget_owners: &[&Owner],
) -> Result<Vec<(OwnerReport, bool)>, Failure> {
    let mut reports = Vec::new();
    for owner in std::iter::once(controller).chain(budget_owners.iter().copied()) {
        let find = || ctx.cluster().find_owner(namespace, owner).boxed();
        if let Some(report) = ctx.retry("reading a pod's owner", find).await? {
            reports.push((report, owner != controller));
        }
    }

    // A resource without statements yields to one that has some.
    if reports.iter().any(|(report, _)| !report.is_blank() && report.reading().known().is_some()) {
        reports.retain(|(report, _)| !report.is_blank());
    }
    Ok(reports)
}

fn add(found: &mut Vec<Membership>, new: Membership) {
    let Some(known) = found.iter_mut().find(|known| known.report.status.key == new.report.status.key) else {
        found.push(new);
        return;
    };

    known.may_be_work &= new.may_be_work;
    known.is_indirect &= new.is_indirect;
    known.controllers.extend(new.controllers);
    known.controllers.dedup();
}

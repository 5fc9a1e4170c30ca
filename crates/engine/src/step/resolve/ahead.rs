//! Resolves a PDB before a rolling update reaches it, with a surge that lasts until the update has passed its
//! pods.

use super::access::analyze_for_user;
use super::{load_facts, planned_resolution};
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::step::edit::temporary::ensure_intact;
use pitstop_backend::Cluster;
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::remedy::{NodeChoice, PendingNodes, Targets};
use pitstop_domain::{
    Analysis, BudgetKey, Failure, FailureKind, NodeName, NodeRow, Outcome, TemporaryChange,
};
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A surge ends if the update has finished no node for this long. kured, the slowest tool, waits an hour by
/// default.
const IDLE_TIMEOUT: Duration = Duration::from_mins(90);
const MAX_LISTED_NODES: usize = 4;

/// Diagnoses a PDB that will block some of the `pending` nodes. Read-only.
pub async fn diagnose_ahead(
    cluster: &Cluster,
    budget: &BudgetKey,
    targets: &Targets,
    pending: PendingNodes,
) -> Result<Analysis, Failure> {
    let mut facts = load_facts(cluster, budget, targets).await?;
    let is_waiting = facts.node_choice != NodeChoice::Preview && facts.targets().next().is_some();
    if !is_waiting {
        let nodes =
            facts.pods.iter().filter_map(|pod| pod.row.node.as_ref()).filter(|node| pending.contains(node));
        let first = nodes.min_by(|a, b| pitstop_domain::base::text::natural_cmp(a.as_str(), b.as_str()));
        facts.select(&first.cloned().map_or(Targets::Exact(Vec::new()), Targets::OnNode));
    }
    let mut analysis = analyze_for_user(cluster, &facts).await;
    analysis.adapt_to_pending_nodes(pending, is_waiting);
    Ok(analysis)
}

/// Waits until none of the PDB's pods is on a node that the update has yet to drain.
pub(super) async fn keep_surge(ctx: &StepContext, surge: &TemporaryChange) -> StepResult {
    let resolution = planned_resolution(ctx)?;
    let mut update = UpdateProgress { pending: &resolution.pending, cordoned: BTreeSet::new() };
    let mut last_count = update.count_unchanged(ctx).await?;
    // The step's timeout does not apply to the pace of another tool.
    let mut wait = ctx.wait(Limit::Extra(IDLE_TIMEOUT)).every(POLL_INTERVAL);
    loop {
        let status = match update.read_remaining(ctx, &resolution.budget).await {
            Ok(nodes) if nodes.is_empty() => {
                return Ok(Outcome::Done(format!("the update has passed the pods of {}", resolution.budget)));
            }
            Ok(nodes) => {
                let nodes = abbreviate(nodes, MAX_LISTED_NODES);
                ensure_intact(ctx, surge).await?;
                format!("keeping the extra pods until the update has drained {nodes}")
            }
            // The update may be replacing an API server.
            Err(failure) if failure.kind.is_transient() => failure.to_line(),
            Err(failure) => return Err(failure),
        };

        if wait.is_over() {
            let count = update.count_unchanged(ctx).await?;
            if count == last_count {
                let idle = format_duration(IDLE_TIMEOUT);
                let budget = &resolution.budget;
                return Ok(Outcome::Warned(format!(
                    "no node was updated for {idle}; {budget} blocks again without the surge"
                )));
            }
            last_count = count;
            wait.restart();
        }
        wait.pause(status).await?;
    }
}

/// Follows the nodes that run the PDB's pods.
struct UpdateProgress<'a> {
    pending: &'a PendingNodes,
    /// The nodes that were seen cordoned. One that is schedulable again is done, even if nothing about it has
    /// changed.
    cordoned: BTreeSet<NodeName>,
}

impl UpdateProgress<'_> {
    async fn count_unchanged(&self, ctx: &StepContext) -> Result<usize, Failure> {
        let nodes = ctx.retry("listing nodes", || ctx.cluster().list_node_objects()).await?;
        Ok(nodes.iter().filter(|row| self.pending.is_unchanged(row)).count())
    }

    /// Returns the nodes with pods of `budget` that the update has yet to drain.
    async fn read_remaining(
        &mut self,
        ctx: &StepContext,
        budget: &BudgetKey,
    ) -> Result<Vec<NodeName>, Failure> {
        let cluster = ctx.cluster();
        let budget = cluster.fetch_budget(budget).await?.row;
        let pods = cluster.list_pods_in_namespace(&budget.key.namespace).await?;
        let hosts = pods
            .iter()
            .filter(|pod| budget.covers(pod) && pod.is_active())
            .filter_map(|pod| pod.node.as_ref());

        let mut remaining = Vec::new();
        for node in hosts.filter(|node| self.pending.contains(node)).collect::<BTreeSet<_>>() {
            match cluster.fetch_node_object(node).await {
                Ok(row) if self.awaits_drain(&row) => remaining.push(row.name),
                Err(error) if error.kind != FailureKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(remaining)
    }

    fn awaits_drain(&mut self, row: &NodeRow) -> bool {
        if row.cordoned {
            self.cordoned.insert(row.name.clone());
        }
        self.pending.is_unchanged(row) && (row.cordoned || !self.cordoned.contains(&row.name))
    }
}

//! Prints the pods and PDBs of the nodes to drain while a plan waits for the pods of a large cluster.

use super::text::{width, wrap_labeled};
use super::{Format, print_line};
use crate::backend::Cluster;
use crate::domain::base::text::pluralize;
use crate::domain::{BudgetRow, Failure, Kind, NodeName, PodRow, Request};
use futures::future::try_join_all;
use std::time::Duration;

/// How long a small cluster may take to list its pods before the preview is printed.
const DELAY: Duration = Duration::from_secs(2);
/// The most nodes to preview, because each needs a request.
const MAX_NODES: usize = 5;
/// The most namespaces whose PDBs are listed at a time.
const MAX_CONCURRENT_LISTS: usize = 8;

/// Awaits `plan`. If it has to wait for a long or slow pod list, prints the preview in the meantime.
pub(crate) async fn while_waiting<T>(
    cluster: &Cluster,
    request: &Request,
    format: Format,
    mut plan: impl Future<Output = Result<T, Failure>> + Unpin,
) -> Result<T, Failure> {
    let drains = request.kind.rules().drains && !request.drain.skip && request.kind != Kind::Roll;
    if format == Format::Text && drains && request.nodes.len() <= MAX_NODES {
        tokio::select! {
            biased;
            result = &mut plan => return result,
            Some(text) = fetch(cluster, &request.nodes) => print_line(&text)?,
        }
    }
    plan.await
}

/// Returns the preview, or `None` if it is not needed. Errors are left for the plan to report.
async fn fetch(cluster: &Cluster, nodes: &[NodeName]) -> Option<String> {
    let _ = tokio::time::timeout(DELAY, cluster.wait_for_long_list()).await;
    if cluster.last_pod_count().is_some() {
        return None;
    }

    let pods = try_join_all(nodes.iter().map(|node| cluster.list_pods_on_node(node)));
    let pods = pods.await.ok()?;
    // A node that does not exist has no pods either.
    if pods.iter().all(Vec::is_empty) {
        return None;
    }

    let budgets = fetch_budgets(cluster, &pods).await?;
    let mut lines =
        wrap_labeled("preview: ", "no result yet; still reading the rest of the cluster", width());
    lines.extend(nodes.iter().zip(&pods).flat_map(|(node, pods)| format_node(node, pods, &budgets)));
    Some(lines.join("\n") + "\n")
}

/// Lists the PDBs in the namespaces of the pods to evict. The plan itself is already listing all of them.
async fn fetch_budgets(cluster: &Cluster, pods: &[Vec<PodRow>]) -> Option<Vec<BudgetRow>> {
    let mut namespaces: Vec<&str> = pods
        .iter()
        .flatten()
        .filter(|pod| pod.needs_eviction())
        .map(|pod| pod.key.namespace.as_str())
        .collect();
    namespaces.sort_unstable();
    namespaces.dedup();

    let mut budgets = Vec::new();
    for batch in namespaces.chunks(MAX_CONCURRENT_LISTS) {
        let lists = try_join_all(batch.iter().map(|namespace| cluster.list_budgets_in_namespace(namespace)));
        budgets.extend(lists.await.ok()?.into_iter().flatten());
    }
    Some(budgets)
}

/// Formats a node's pods, grouped by PDB. The PDBs that allow the fewest disruptions come first.
fn format_node(node: &NodeName, pods: &[PodRow], budgets: &[BudgetRow]) -> Vec<String> {
    let (evicted, others): (Vec<&PodRow>, Vec<&PodRow>) = pods.iter().partition(|pod| pod.needs_eviction());
    let mut budgets: Vec<&BudgetRow> =
        budgets.iter().filter(|budget| evicted.iter().any(|pod| budget.covers(pod))).collect();
    budgets.sort_by_key(|budget| (budget.has_valid_status(), budget.allowed));

    let mut lines = vec![format!("{node} has {}", pluralize(pods.len(), "pod"))];
    let mut add_group = |label: &str, pods: &[&PodRow], is_member: &dyn Fn(&PodRow) -> bool| {
        let names: Vec<String> =
            pods.iter().filter(|pod| is_member(pod)).map(|pod| pod.key.to_string()).collect();
        if !names.is_empty() {
            lines.extend(wrap_labeled(&format!("  {label}: "), &names.join(", "), width()));
        }
    };

    for budget in &budgets {
        let status = if budget.has_valid_status() {
            format!("{} allowed", pluralize(usize::try_from(budget.allowed).unwrap_or(0), "disruption"))
        } else {
            "status unknown".to_owned()
        };
        add_group(&format!("PDB {} ({status})", budget.key), &evicted, &|pod| budget.covers(pod));
    }

    add_group("no PDB", &evicted, &|pod| !budgets.iter().any(|budget| budget.covers(pod)));
    add_group("DaemonSet, static or finished", &others, &|_| true);
    lines
}

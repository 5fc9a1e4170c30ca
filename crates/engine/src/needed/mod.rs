//! Rolls only the nodes that need a reboot (`--if-needed`).
//!
//! Such a roll has two phases under one run ID. The first queries the hosts, which may need host pods and is therefore a
//! run with a journal. The driver then replaces it with an ordinary roll of the selected nodes, so the checks, the
//! forecast, the snapshot and a resume never see the other nodes.

mod after;
mod steps;

pub(crate) use after::{plan_query_after, query_after};
pub(crate) use steps::{SelectionState, plan_query, plan_select, query, select};

use crate::{Backends, Caller, Prepared, prepare};
use futures::{FutureExt as _, StreamExt as _};
use pitstop_backend::clock::now;
use pitstop_backend::{Cluster, Hosts};
use pitstop_domain::host::{RebootNeed, RebootRequirement};
use pitstop_domain::roll::Selection;
use pitstop_domain::{Failure, GateId, NodeName, NodeRow, Policy, Request};
use std::collections::BTreeMap;

/// Maximum number of hosts that are queried at the same time.
const CONCURRENCY: usize = 5;

/// What a plan states in place of the nodes that need a reboot.
pub const UNDETERMINED: &str = "the nodes that need a reboot are determined when the run starts; only those are checked, drained and rebooted";

/// Checks whether a reachable host needs a reboot, and whether its last one already failed to help. Any error makes the
/// result unknown.
pub async fn query_host(cluster: &Cluster, hosts: &Hosts, row: &NodeRow) -> RebootNeed {
    if let Some(platform) = row.platform() {
        return RebootNeed::new(now(), RebootRequirement::Unknown(platform.limit()));
    }
    let query = async {
        let mut need = hosts.check_reboot_required(row).await?;
        if need.is_due() {
            let recorded = cluster.fetch_persistent_need(&row.name).await?;
            need.is_persistent = recorded.is_some_and(|recorded| need.is_recorded_in(&recorded));
        }
        Ok::<_, Failure>(need)
    };
    let need = query.boxed().await.unwrap_or_else(|failure| unknown(&failure));
    hosts.mark_displayed(&row.name);
    need
}

fn unknown(failure: &Failure) -> RebootNeed {
    RebootNeed::new(now(), RebootRequirement::Unknown(failure.to_line()))
}

/// Like [`prepare()`], but first limits a roll with `--if-needed` to the nodes that need a reboot, if that takes no
/// change and someone is going to read the result. The plan has no steps if there are no such nodes.
pub async fn prepare_selected(
    backends: &Backends,
    policy: &Policy,
    request: &Request,
    caller: &Caller,
) -> Result<Prepared, Failure> {
    let mut prepared = prepare(backends, policy, request, caller).boxed().await?;
    let can_select = prepared.plan.awaits_selection() && matches!(caller, Caller::Plan | Caller::Prompt);
    let Some(hosts) = backends.ssh_hosts().filter(|_| can_select) else { return Ok(prepared) };
    let rows = prepared.plan.nodes.iter().filter_map(|node| prepared.facts.cluster.nodes.get(node));
    let queries: Vec<_> = rows
        .map(|row| async move { (row.name.clone(), query_host(&backends.cluster, hosts, row).await) }.boxed())
        .collect();
    let results: BTreeMap<NodeName, RebootNeed> =
        futures::stream::iter(queries).buffer_unordered(CONCURRENCY).collect().boxed().await;
    let selection = Selection::new(&results);
    if let Err(failure) = selection.ensure_conclusive()
        && selection.unknown.len() == results.len()
        && is_locked_out(backends, hosts, &prepared).boxed().await
    {
        prepared.refuse_caller(failure);
        prepared.unchecked.push(GateId::HostAccess);
        return Ok(prepared);
    }
    let excluded = prepared.plan.roll.take().map(|roll| roll.left_alone).unwrap_or_default();
    if selection.needed.is_empty() {
        prepared.refusals.extend(selection.ensure_conclusive().err());
        prepared.request.nodes.clear();
        prepared.plan.nodes.clear();
        prepared.plan.steps.clear();
    } else {
        prepared = prepare(backends, policy, &selection.narrow(request), caller).boxed().await?;
    }
    if let Some(roll) = &mut prepared.plan.roll {
        roll.left_alone.extend(selection.unknown.iter().cloned());
    }
    let reasons = selection.needed.iter().filter_map(|node| Some(results.get(node)?.describe(node)));
    let excluded = excluded.iter().map(|entry| entry.describe());
    prepared.selection = std::iter::once(selection.summary()).chain(reasons).chain(excluded).collect();
    Ok(prepared)
}

/// Returns whether the caller cannot log in to the first host of the plan.
async fn is_locked_out(backends: &Backends, hosts: &Hosts, prepared: &Prepared) -> bool {
    let mut rows = prepared.plan.nodes.iter().filter_map(|node| prepared.facts.cluster.nodes.get(node));
    let Some(row) = rows.find(|row| row.platform().is_none()) else { return false };
    hosts.fetch_facts(row).await.is_err_and(|error| prepared.is_locked_out(backends, &error.into()))
}

impl Prepared {
    /// Returns whether [`prepare_selected`] found that no node needs a reboot.
    pub fn has_nothing_to_do(&self) -> bool {
        !self.selection.is_empty() && self.plan.steps.is_empty() && self.refusals.is_empty()
    }
}

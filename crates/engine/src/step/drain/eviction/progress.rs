//! Builds a drain's progress report: pod counts, a time estimate, one line per remaining pod, and the state
//! of replacements.

use super::estimate::{TimeLeft, estimate_remaining};
use super::ledger::Ledger;
use super::node_drain::NodeDrain;
use super::pod_drain::{EvictionState, PodDrain, truncate_to_secs};
use super::replacement::{ReplacementLine, Replacements};
use pitstop_backend::clock::now as wall;
use pitstop_domain::Progress;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::progress::{BudgetWait, EvictionStatus, PodProgress};
use tokio::time::Instant;

/// Maximum number of successfully replaced pods to list.
const MAX_SETTLED_LINES: usize = 12;

/// Drain-wide state that is shown in the progress line.
#[derive(Debug, Default)]
pub(super) struct DrainSummary<'a> {
    /// The error of a source that is unavailable.
    pub(super) source_error: Option<&'a str>,
    /// No requests are sent until this time, because the API server is shedding load.
    pub(super) paused_until: Option<Instant>,
    /// The finished and total node counts, if several nodes are drained.
    pub(super) nodes: Option<(usize, usize)>,
    pub(super) is_listing: bool,
    /// Describes the wait for a new node.
    pub(super) node_wait: Option<&'a str>,
}

/// Builds the progress report for all nodes of a drain.
pub(super) fn build_progress(
    drains: &[NodeDrain],
    ledger: &Ledger,
    replacements: &Replacements,
    summary: &DrainSummary<'_>,
    now: Instant,
) -> Progress {
    let wall_now = wall();
    let is_multi_node = drains.len() > 1;
    let mut items = Vec::new();
    let mut waits = Vec::new();
    let mut pods = Vec::new();
    let mut gone = 0;
    let mut terminating = 0;

    let mut waiting = 0;
    let mut time_left = TimeLeft::About(std::time::Duration::ZERO);
    for drain in drains {
        gone += drain.removed_count();
        for (key, entry) in drain.targets() {
            match entry.state {
                EvictionState::Terminating(_) => terminating += 1,
                _ => waiting += 1,
            }
            let prefix = if is_multi_node { format!("{} ", drain.node) } else { String::new() };
            let line = format!("{prefix}{key}: {}", entry.describe(&drain.host, now, wall_now));
            items.push((entry.rank(&drain.host, wall_now), line));
            waits.extend(budget_wait(drain, entry));
            pods.push(pod_progress(drain, entry, ledger, now));
        }
        time_left = time_left.merge(estimate_remaining(drain, ledger, now));
    }

    items.sort();
    let removed = replacement_lines(drains, ledger, replacements);
    pods.extend(removed.iter().map(|line| line.progress.clone()));
    pods.sort_by_key(|pod| pod.status);

    let total = gone + terminating + waiting;
    let pod_count = pluralize(total, "pod");
    let mut text = format!("{gone} of {pod_count} removed, {terminating} terminating, {waiting} waiting");
    if let Some(wait) = summary.node_wait {
        text = format!("{wait}; {text}");
    } else if total > gone {
        text.push_str(&time_left.describe());
    }
    if summary.is_listing {
        "listing pods and PDBs".clone_into(&mut text);
    }

    if let Some((ended, node_count)) = summary.nodes {
        text = format!("{ended} of {} finished; {text}", pluralize(node_count, "node"));
    }
    if let Some(until) = summary.paused_until.filter(|until| *until > now) {
        let wait = format_duration(truncate_to_secs(until - now) + std::time::Duration::from_secs(1));
        text.push_str(&format!("; API server overloaded, pausing for {wait}"));
    }
    if let Some(error) = summary.source_error {
        text.push_str(&format!("; API server unreachable, waiting to resume: {error}"));
    }

    Progress {
        text,
        done: u64::try_from(gone).ok(),
        total: u64::try_from(total).ok(),
        moved: None,
        deadline: None,
        items: items.into_iter().map(|(_, line)| line).collect(),
        ended: format_removed_pods(removed),
        waits,
        pods,
        is_host_up: false,
        host_log: None,
    }
}

fn pod_progress(drain: &NodeDrain, entry: &PodDrain, ledger: &Ledger, now: Instant) -> PodProgress {
    let host = &drain.host;
    let budget = entry.wait().and_then(|wait| wait.budget.clone());
    let stuck = entry.stuck_reason(host, wall());
    let status = match &entry.state {
        _ if stuck.is_some() => EvictionStatus::Stuck,
        EvictionState::Waiting(wait) | EvictionState::Backoff(_, wait) if wait.is_blocked() => {
            EvictionStatus::Blocked
        }
        EvictionState::Waiting(_) | EvictionState::Backoff(..) => EvictionStatus::Waiting,
        EvictionState::Sent => EvictionStatus::Evicting,
        EvictionState::Terminating(_) if host.unknown_since.is_some() => EvictionStatus::Unknown,
        EvictionState::Terminating(_) => EvictionStatus::Terminating,
    };

    let row = budget.as_ref().and_then(|key| ledger.cluster.budgets().get(key));
    let exhausted =
        row.filter(|row| row.has_valid_status() && row.allowed <= 0 && row.healthy <= row.desired);
    let exhausted =
        exhausted.map(|row| format!("0 disruptions allowed ({}/{} required)", row.healthy, row.desired));
    let reason = stuck.or(exhausted).unwrap_or_else(|| entry.describe(host, now, wall()));
    PodProgress { pod: entry.row.key.clone(), status, budget, reason }
}

fn budget_wait(drain: &NodeDrain, entry: &PodDrain) -> Option<BudgetWait> {
    let wait = entry.wait()?;
    Some(BudgetWait {
        node: drain.node.clone(),
        pod: entry.row.key.clone(),
        budget: wait.budget.clone()?,
        why: wait.reason.clone(),
        waiting: wait.waiting,
    })
}

/// Lists the pods that still lack a replacement, followed by the most recent of the others.
fn format_removed_pods(lines: Vec<ReplacementLine>) -> Vec<String> {
    let (settled, pending): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| line.is_settled);
    let more = settled.len().saturating_sub(MAX_SETTLED_LINES);
    let mut texts: Vec<String> = pending.into_iter().map(|line| line.text).collect();
    texts.extend(settled.into_iter().rev().take(MAX_SETTLED_LINES).map(|line| line.text));
    if more > 0 {
        texts.push(format!("and {more} more removed and replaced"));
    }
    texts
}

/// Describes each removed pod and its replacement.
pub(super) fn replacement_lines(
    drains: &[NodeDrain],
    ledger: &Ledger,
    replacements: &Replacements,
) -> Vec<ReplacementLine> {
    replacements.lines(&ledger.cluster, &drains.iter().flat_map(|drain| &drain.removed).collect::<Vec<_>>())
}

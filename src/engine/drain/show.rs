//! Builds a drain's progress report: pod counts, a time estimate, one line per remaining pod, and the state of
//! replacements.

use super::estimate::{TimeLeft, rest};
use super::ledger::Ledger;
use super::node_drain::NodeDrain;
use super::pod_drain::{EvictionState, PodDrain, whole};
use super::successor::{SuccessorLine, Successors};
use crate::backend::clock::now as wall;
use crate::domain::run::{BudgetWait, Progress};
use crate::domain::text::count;
use crate::domain::time::brief;
use tokio::time::Instant;

/// Maximum number of successfully replaced pods to list.
const SETTLED: usize = 12;

/// Drain-wide state that is shown in the progress line.
#[derive(Debug, Default)]
pub(super) struct DrainSummary<'a> {
    /// The error of a source that is unavailable.
    pub(super) trouble: Option<&'a str>,
    /// No requests are sent until this time, because the API server is shedding load.
    pub(super) quiet: Option<Instant>,
    /// The finished and total node counts, if several nodes are drained.
    pub(super) nodes: Option<(usize, usize)>,
    pub(super) is_listing: bool,
}

/// Builds the progress report for all nodes of a drain.
pub(super) fn progress(
    drains: &[NodeDrain],
    ledger: &Ledger,
    elsewhere: &Successors,
    over: &DrainSummary<'_>,
    now: Instant,
) -> Progress {
    let at = wall();
    let is_fleet = drains.len() > 1;
    let (mut items, mut waits) = (Vec::new(), Vec::new());
    let (mut gone, mut going, mut waiting) = (0, 0, 0);
    let mut left = TimeLeft::About(std::time::Duration::ZERO);
    for drain in drains {
        gone += drain.gone();
        for (key, entry) in drain.targets() {
            match entry.state {
                EvictionState::Going(_) => going += 1,
                _ => waiting += 1,
            }
            let on = if is_fleet { format!("{} ", drain.node) } else { String::new() };
            let words = format!("{on}{key}: {}", entry.words(&drain.host, now, at));
            items.push((entry.rank(&drain.host, at), words));
            waits.extend(budget_wait(drain, entry));
        }
        left = left.with(rest(drain, ledger, now));
    }
    items.sort();
    let total = gone + going + waiting;
    let mut text = format!("{gone} of {} gone, {going} terminating, {waiting} waiting", count(total, "pod"));
    if total > gone {
        text.push_str(&left.words());
    }
    if over.is_listing {
        "listing the pods and the budgets".clone_into(&mut text);
    }
    if let Some((ended, all)) = over.nodes {
        text = format!("{ended} of {} ended; {text}", count(all, "node"));
    }
    if let Some(until) = over.quiet.filter(|until| *until > now) {
        let wait = brief(whole(until - now) + std::time::Duration::from_secs(1));
        text.push_str(&format!("; the API server is overloaded, pausing for {wait}"));
    }
    if let Some(trouble) = over.trouble {
        text.push_str(&format!("; the API does not answer, going on when it does: {trouble}"));
    }
    Progress {
        text,
        done: u64::try_from(gone).ok(),
        total: u64::try_from(total).ok(),
        moved: None,
        deadline: None,
        items: items.into_iter().map(|(_, words)| words).collect(),
        ended: ended(successors(drains, ledger, elsewhere)),
        waits,
    }
}

fn budget_wait(drain: &NodeDrain, entry: &PodDrain) -> Option<BudgetWait> {
    let wait = entry.wait()?;
    Some(BudgetWait {
        node: drain.node.clone(),
        pod: entry.row.key.clone(),
        budget: wait.budget.clone()?,
        why: wait.why.clone(),
        waiting: wait.waiting,
    })
}

/// Lists the pods that still lack a replacement, followed by the most recent of the others.
fn ended(lines: Vec<SuccessorLine>) -> Vec<String> {
    let (settled, open): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| line.is_settled);
    let more = settled.len().saturating_sub(SETTLED);
    let mut words: Vec<String> = open.into_iter().map(|line| line.text).collect();
    words.extend(settled.into_iter().rev().take(SETTLED).map(|line| line.text));
    if more > 0 {
        words.push(format!("and {more} more gone, their places taken"));
    }
    words
}

fn successors(drains: &[NodeDrain], ledger: &Ledger, elsewhere: &Successors) -> Vec<SuccessorLine> {
    elsewhere.lines(&ledger.cluster, &drains.iter().flat_map(|drain| &drain.gone).collect::<Vec<_>>())
}

/// Describes the evicted pods that have no Ready replacement yet.
pub(super) fn open_places(drains: &[NodeDrain], ledger: &Ledger, elsewhere: &Successors) -> Vec<String> {
    let lines = successors(drains, ledger, elsewhere);
    lines.into_iter().filter(|line| !line.is_settled).map(|line| line.text).collect()
}

//! The drain: evictions as fast as budgets allow, driven by what is seen and not by a clock.
//!
//! One watch on pods, one on budgets, one on each node. At most one eviction per budget is on its way over all nodes of
//! the run (and over all runs of the process, see [`Reserved`](crate::engine::reserved::Reserved)), and up to [`IN_FLIGHT`] over all; each is for one very
//! pod (uid). Pods go in waves: ordinary ones first, then by priority, cluster DNS last. A pod is done when that uid is
//! gone. The API going away stops nothing: the watches come back, and so do the evictions.
//!
//! The files: `nodes` (the loop over all nodes), `feeds` (what it listens to), `node_drain` and `pod_drain` (the pods of a
//! node), `ledger` (the budgets), `answer` (what a refusal means), `successor` (where pods run afterwards), `estimate` and
//! `show` (how far it is).

mod answer;
mod estimate;
mod feeds;
mod freshness;
mod ledger;
mod manifest;
mod node_drain;
mod nodes;
mod pod_drain;
mod services;
mod show;
mod stops;
mod successor;
#[cfg(test)]
mod tests;

use super::job::{Job, StepEnding};
use std::time::Duration;

pub const IN_FLIGHT: usize = 16;

/// What a drain that did not end says, whichever budget it was.
pub const WAYS_OUT: crate::domain::command::LazyText = crate::domain::command::LazyText(|| {
    format!(
        "does a budget hold a pod: {} shows the ways out",
        crate::cmd!("pitstop plan resolve NAMESPACE/BUDGET")
    )
});

const TICK: Duration = Duration::from_secs(1);

/// Drains the node of the job's step, or all nodes of the plan when the step names none; the step's deadline is enforced
/// from outside.
pub async fn run(job: &Job) -> StepEnding {
    let nodes = match &job.step.node {
        Some(node) => vec![node.clone()],
        None => job.shared.plan.nodes.clone(),
    };
    let before = services::look(&job.backends().cluster, &nodes).await;
    if let Ok(ready) = &before {
        services::remember(job, &nodes, ready)?;
    }
    let ending = nodes::Drain::new(job, nodes).drive().await;
    if ending.is_ok() {
        services::compare(job, before).await;
    }
    ending
}

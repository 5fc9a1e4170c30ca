//! `--surge`: keeps each pod that its workload cannot spare until a successor serves.
//!
//! `holds` is the part that runs in the drain's loop. For each such workload it starts a `task`, which raises
//! the count, waits and restores it, or has a `rollout` replace the pods, while the drain and the other tasks run.
//! `wait` limits their waits. `restore` lowers whatever a task
//! could not, and `inherited` what a stopped run has left.

mod holds;
mod inherited;
mod maturity;
mod restore;
mod rollout;
mod task;
mod wait;

pub(super) use holds::Surges;
pub(super) use inherited::InheritedSurges;
pub(crate) use inherited::note_recorded_surges;
pub(crate) use restore::restore_counts;

use super::feeds::Feeds;
use super::nodes::Drain;
use crate::check::forecast::DrainForecast;
use crate::context::{StepContext, StepResult};
use crate::step::edit::record::renewing;
use crate::store::checkpoint::{Checkpoint, Unsurged};
use crate::store::checkpoint::{EditState, SurgeState};
use futures::{FutureExt, StreamExt};
use pitstop_backend::clock::now;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::temporary_change::describe_kept_fields;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::drain::SurgeSummary;
use pitstop_domain::forecast::surge::Surge;
use pitstop_domain::{Failure, GateId, NodeName, Outcome, Verdict};
use task::Stage;

/// Saves the workloads on `node` whose successor could not start, so that the drain follows the forecast and does
/// not try.
pub(crate) async fn record_unsurged(
    ctx: &StepContext,
    node: &NodeName,
    forecast: &DrainForecast,
) -> Result<(), Failure> {
    let earlier = ctx.checkpoint().surge.unsurged;
    let mut unsurged = earlier.clone();
    unsurged.retain(|entry| entry.node != *node);
    for pod in forecast.pods() {
        let app = forecast.cluster.pods().rows().get(&pod.pod).and_then(Application::from_pod);
        if let (Some(app), Some(Surge::Excluded { why, is_foreseen: true })) = (app, &pod.surge) {
            let entry = Unsurged { app, node: node.clone(), why: why.clone() };
            if !unsurged.contains(&entry) {
                ctx.warn(entry.describe()).await;
                unsurged.push(entry);
            }
        }
    }

    if unsurged == earlier {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.surge.unsurged = unsurged)
}

/// Runs `drain` with surges. No count stays raised, unless the result says so.
pub(super) async fn run(ctx: &StepContext, drain: Drain<'_>, feeds: Feeds) -> StepResult {
    // Each change records the original value, so a second one on top could not be reverted.
    restore_counts(ctx).await?;

    let earlier = ctx.checkpoint().surge.successors;
    let (surges, tasks) = Surges::new(ctx);
    let tasks = tasks.buffer_unordered(usize::MAX).collect::<Vec<_>>().boxed();
    let work = futures::future::join(Box::pin(drain.run(feeds, Some(surges))), tasks);
    let (result, stages) = renewing(ctx, work).await;
    let outcome = match (result, restore_counts(ctx).await) {
        (result, Ok(())) => result?,
        (Ok(_), Err(unrestored)) => return Err(unrestored),
        (Err(failure), Err(unrestored)) => return Err(failure.with_cause(unrestored.to_line())),
    };

    let mut summary = SurgeSummary::default();
    // The pods of these workloads may have left in an earlier attempt. Any that have not, have a stage now.
    let has_stage = |app: &Application| stages.iter().any(|(other, _)| other == app);
    summary.covered.extend(earlier.iter().filter(|(app, _)| !has_stage(app)).map(|(app, _)| app.path()));
    for (app, stage) in stages {
        match stage {
            Stage::Serving => drop(summary.covered.insert(app.path())),
            Stage::Restarted => drop(summary.restarted.insert(app.path())),
            Stage::Excluded(why) | Stage::Failed(why) => drop(summary.excluded.insert(app.path(), why)),
            Stage::Idle | Stage::Waiting(_) => {}
        }
    }

    let Checkpoint { edits: EditState { kept_fields, .. }, surge: SurgeState { extra_pods, .. }, .. } =
        ctx.checkpoint();
    summary.remarks.extend(extra_pods);
    if !kept_fields.is_empty() {
        summary.remarks.push(describe_kept_fields(&join(kept_fields, ", ")));
    }

    // A later drain of the run has its own summary.
    ctx.save(|checkpoint| {
        checkpoint.surge.successors.clear();
        checkpoint.edits.kept_fields.clear();
        checkpoint.surge.extra_pods.clear();
    })?;

    let Some(text) = summary.describe_result() else { return Ok(outcome) };
    ctx.emit_gate(GateId::Successor.gate(Verdict::Passed, &text, now())).await;
    Ok(match outcome {
        Outcome::Done(message) => Outcome::Done(format!("{message}; {text}")),
        Outcome::Warned(message) => Outcome::Warned(format!("{message}; {text}")),
        other => other,
    })
}

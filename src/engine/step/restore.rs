//! Reverts a run's temporary changes. A value is restored only if it is still the one that the run set.

use crate::domain::change::TemporaryChange;
use crate::domain::report::Report;
use crate::domain::run::Outcome;
use crate::engine::job::{Job, StepEnding};
use crate::engine::resolve;

/// Reverts the step's own change or, if it has none, all of the run's temporary changes in reverse order.
pub(super) async fn restore(job: &Job) -> StepEnding {
    let borrowed = match &job.step.puts_back {
        Some(change) => vec![TemporaryChange::clone(change)],
        None => job.checkpoint().borrowed,
    };
    let mut words = Vec::new();
    for change in borrowed.iter().rev() {
        words.push(put_back(job, change).await?);
    }
    if words.is_empty() {
        return Ok(Outcome::needless("nothing to restore"));
    }
    Ok(Outcome::Done(words.join("; ")))
}

async fn put_back(job: &Job, change: &TemporaryChange) -> Result<String, Report> {
    let TemporaryChange::NodesMarked { nodes } = change else { return resolve::put_back(job, change).await };
    let words = job.patiently("taking marks away", || super::marks::take_marks(job, nodes)).await?;
    job.returned(change).await?;
    Ok(words)
}

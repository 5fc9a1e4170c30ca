//! Waits for a PDB to allow a disruption, and for its pods to recover after a remedy.

use super::super::job::{Job, StepEnding};
use super::{PATIENCE, chosen, facts};
use crate::domain::budget::{Amount, BudgetRow, Demand};
use crate::domain::feed::Delta;
use crate::domain::ids::BudgetKey;
use crate::domain::pod::PodRow;
use crate::domain::remedy::{Remedy, Resolution, Waiting, analyse};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress};
use futures::StreamExt;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Polling interval for state that the PDB watch does not cover, such as owners and pod status reasons.
const LOOK: Duration = Duration::from_secs(5);
/// How long the pods have to become Ready again before a warning is reported.
const RECOVERY: Duration = Duration::from_mins(5);

/// How long a PDB may match no pods before it is assumed that no replacement will be created.
const NOBODY: Duration = Duration::from_mins(1);

/// The result of evaluating a wait condition against a PDB.
pub(super) enum BudgetCheck {
    Enough,
    /// The condition does not hold yet. Carries the progress message.
    NotYet(String),
}

/// Watches a PDB until `evaluate` is satisfied.
///
/// Also calls `check` periodically and stops if it fails. Fails on timeout, on cancellation or if the PDB is deleted.
pub(super) async fn until<Fut>(
    job: &Job,
    key: &BudgetKey,
    limit: Duration,
    judge: impl Fn(&BudgetRow) -> BudgetCheck,
    mut check: impl FnMut() -> Fut,
) -> Result<BudgetRow, Report>
where
    Fut: Future<Output = Result<(), Report>>,
{
    // Start a new watch because an earlier listing may predate the last change.
    let mut feed = job.backends().cluster.watch_budgets_anew();
    let end = Instant::now() + limit;
    let mut last = String::new();
    let mut next = Instant::now() + LOOK;
    loop {
        let row = tokio::select! {
            biased;
            () = job.cancel.cancelled() => {
                return Err(Report::new(FailureKind::Cancelled, "stopped while waiting"));
            }
            change = feed.next() => match change {
                Some(Ok(Delta::Reset(rows))) => Some(rows.into_iter().find(|row| row.key == *key)),
                Some(Ok(Delta::Upsert(row))) if row.key == *key => Some(Some(row)),
                Some(Ok(Delta::Remove(row))) if row.key == *key => Some(None),
                Some(Err(error)) if matches!(error.kind, FailureKind::Forbidden | FailureKind::Unauthorized) => {
                    return Err(error.into());
                }
                _ => None,
            },
            () = tokio::time::sleep_until(next) => {
                next = Instant::now() + LOOK;
                check().await?;
                None
            }
            () = tokio::time::sleep_until(end) => {
                let what = format!("budget {key} had no room within {}", crate::domain::time::brief(limit));
                return Err(Report::new(FailureKind::Timeout, what).because(last));
            }
        };
        match row {
            None => {}
            Some(None) => {
                return Err(Report::new(FailureKind::NotFound, format!("budget {key} is gone")));
            }
            Some(Some(row)) => match judge(&row) {
                BudgetCheck::Enough => return Ok(row),
                BudgetCheck::NotYet(words) => {
                    if words != last {
                        job.say(words.clone());
                    }
                    last = words;
                }
            },
        }
    }
}

/// Checks whether the PDB allows at least one disruption.
pub(super) fn room(row: &BudgetRow) -> BudgetCheck {
    if row.has_room() {
        return BudgetCheck::Enough;
    }
    BudgetCheck::NotYet(format!("budget {} needs {} and has {} healthy", row.key, row.desired, row.healthy))
}

/// Runs the wait remedy, which ends once the PDB allows a disruption.
pub(super) async fn wait(job: &Job) -> StepEnding {
    let key = &chosen(job)?.budget;
    // Time out before the driver does, whose failure message would lack the details.
    let limit = PATIENCE.saturating_sub(Duration::from_secs(10));
    let row = until(job, key, limit, room, || still_helps(job)).await?;
    Ok(Outcome::Done(format!("{key} lets {} go now", row.allowed)))
}

/// Repeats the diagnosis and reports it as progress. Fails if waiting can no longer unblock the PDB.
async fn still_helps(job: &Job) -> Result<(), Report> {
    let facts = facts(job).await?;
    let analysis = analyse(&facts);
    let items: Vec<String> = analysis
        .findings
        .iter()
        .flat_map(|finding| {
            finding.evidence.iter().map(move |words| format!("{words} ({})", finding.class.code()))
        })
        .collect();
    job.progress(Progress { text: analysis.summary.clone(), items, ..Progress::default() });
    let never = analysis.findings.iter().find(|finding| finding.waiting == Waiting::Never);
    match never.filter(|_| analysis.is_blocked) {
        Some(finding) => Err(Report::new(
            FailureKind::Denied,
            format!("waiting will never resolve it: {}", finding.line()),
        )
        .hint(crate::cmd!("pitstop plan resolve {}", analysis.budget))),
        None => Ok(()),
    }
}

/// Waits for the PDB's pods to become healthy after a remedy. Returns a warning if they do not.
pub(super) async fn aftermath(job: &Job) -> StepEnding {
    let chosen = chosen(job)?;
    let key = &chosen.budget;
    if matches!(facts(job).await, Ok(facts) if facts.is_unprotected()) {
        return unprotected(job).await;
    }
    let empty = Mutex::new(None);
    let judge = |row: &BudgetRow| {
        // The PDB status will not be updated, so count the pods directly.
        if row.sync_failed.is_some() {
            return BudgetCheck::Enough;
        }
        let mut since = empty.lock();
        if row.is_current() && row.expected == 0 {
            since.get_or_insert_with(Instant::now);
            return BudgetCheck::NotYet(format!("{key} covers no pod: nothing has made another one yet"));
        }
        *since = None;
        if row.is_current() && row.disrupted.is_empty() && row.healthy >= needed(chosen, row) {
            return BudgetCheck::Enough;
        }
        BudgetCheck::NotYet(format!("{} of {} pods of {key} are Ready", row.healthy, row.expected))
    };
    let end = Instant::now() + RECOVERY;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        let is_made_anew = || async {
            let since = *empty.lock();
            if since.is_none_or(|since| since.elapsed() < NOBODY) {
                return Ok(());
            }
            let words = format!("{key} covers no pod any more: nothing has made another one");
            Err(Report::new(FailureKind::NotFound, words))
        };
        let row = match until(job, key, left, &judge, is_made_anew).await {
            Ok(row) => row,
            Err(report) if matches!(report.kind, FailureKind::Timeout | FailureKind::NotFound) => {
                return Ok(Outcome::Warned(report.causes.first().cloned().unwrap_or(report.message)));
            }
            Err(report) => return Err(report),
        };
        // The PDB status may not reflect the remedy yet.
        let (ready, all) = ready(job, &row).await?;
        let (wanted, expected) = if row.is_counted() {
            (needed(chosen, &row), row.expected)
        } else {
            (healthy_before(chosen).unwrap_or(all), all)
        };
        let words = format!("{ready} of {expected} pods of {key} are Ready");
        if ready >= wanted {
            return Ok(Outcome::Done(format!("{words}; it asks for {}", row.demand)));
        }
        if Instant::now() >= end {
            return Ok(Outcome::Warned(words));
        }
        job.say(words);
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// How many pods were healthy when the remedy was chosen. The pods of a dead node were not, but must become so.
fn healthy_before(chosen: &Resolution) -> Option<i32> {
    chosen.healthy.filter(|_| chosen.remedy != Remedy::OutOfService)
}

/// How many pods must be healthy for the application to count as recovered.
fn needed(chosen: &Resolution, row: &BudgetRow) -> i32 {
    match (healthy_before(chosen), row.demand) {
        // With an integer minAvailable, `expected` counts existing pods, so it drops when a replacement is missing.
        (Some(before), Demand::MinAvailable(Amount::Pods(_))) => before,
        (Some(before), _) => before.min(row.expected),
        (None, _) => row.expected.max(row.desired),
    }
}

/// Waits for an application without a PDB to have its desired number of Ready pods.
async fn unprotected(job: &Job) -> StepEnding {
    let (key, end) = (&chosen(job)?.budget, Instant::now() + RECOVERY);
    loop {
        let pods = facts(job).await.map(|facts| facts.pods).unwrap_or_default();
        let ready = pods.iter().filter(|pod| pod.row.ready).count();
        let sizes = job.backends().cluster.app_sizes(Some(&key.namespace)).await.unwrap_or_default();
        let size = sizes.iter().find(|size| size.app.name == key.name);
        let wants = size.map_or(pods.len().max(1), |size| size.wants);
        let words = format!("{ready} of {wants} pods of {key} are Ready");
        if ready >= wants {
            return Ok(Outcome::Done(words));
        }
        if Instant::now() >= end {
            return Ok(Outcome::Warned(words));
        }
        job.say(words);
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// Returns the number of healthy pods from the PDB status, or from the pods if the status is unusable.
pub(super) async fn healthy(job: &Job, budget: &BudgetRow) -> Result<i32, Report> {
    if budget.is_counted() { Ok(budget.healthy) } else { Ok(ready(job, budget).await?.0) }
}

/// Lists the PDB's pods and returns how many are Ready and how many have not finished.
async fn ready(job: &Job, budget: &BudgetRow) -> Result<(i32, i32), Report> {
    let cluster = &job.backends().cluster;
    let pods = job.patiently("reading the pods", || cluster.pods_in(&budget.key.namespace)).await?;
    let count = |test: &dyn Fn(&PodRow) -> bool| {
        i32::try_from(pods.iter().filter(|pod| test(pod)).count()).unwrap_or(i32::MAX)
    };
    Ok((count(&|pod| budget.counts(pod)), count(&|pod| budget.covers(pod) && !pod.is_finished())))
}

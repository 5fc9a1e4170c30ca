//! Reruns all checks just before a host is rebooted or anything is removed.

use super::gates::{PATIENCE_AFTER, beside, open_gates, pass};
use crate::backend::clock::now;
use crate::domain::boot::ContainerStarts;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::{Stamp, brief};
use crate::engine::gate::GateInput;
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Timing;
use std::time::Duration;
use tokio::time::Instant;

/// Plans the recheck step for `node`.
pub(in crate::engine) fn plan(node: &NodeName, is_master: bool, timing: &Timing) -> Step {
    let first = super::preflight::plan(node, is_master, timing);
    Step { kind: StepKind::Recheck, what: format!("check every gate again before {node} reboots"), ..first }
}

/// How long check results remain valid.
const FRESH: Duration = Duration::from_secs(15);

/// How far in the future a timestamp may be before the clock is assumed to have been set back.
const JITTER: Duration = Duration::from_secs(1);

/// Reruns the checks, verifies the node's cordon, the snapshot's age and etcd leadership, and records when the checks
/// ran.
pub(super) async fn recheck(job: &Job) -> StepEnding {
    job.say("reading every gate again");
    let end = Instant::now() + PATIENCE_AFTER;
    let (began, scene, gates) = loop {
        let read = pass(job).await?;
        match has_room(job, &read.1) {
            Ok(()) => break read,
            Err(report) if Instant::now() >= end => return Err(report),
            // A kubelet may have lost contact with its API server only briefly.
            Err(report) => job.say(report.message),
        }
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    };
    match scene.target() {
        // A lost node was never cordoned.
        Some(row) if job.shared.plan.kind == Kind::Replace => super::node_check::same(job, row)?,
        Some(row) => super::node_check::check(job, row).await?,
        None => {}
    }
    super::backup::still_recent(job)?;
    let view = scene.etcd.as_ref().and_then(|samples| samples.second.as_ref().ok());
    let leads = super::leader::still_elsewhere(job, view).await?;
    let containers = scene.target().and_then(|row| ContainerStarts::record(row, scene.cluster.pods().all()));
    job.save(|checkpoint| (checkpoint.rechecked, checkpoint.containers_before) = (Some(began), containers))?;
    let passed = open_gates(&gates, " again");
    Ok(Outcome::Done(leads.into_iter().fold(passed, |words, more| words + "; " + &more)))
}

/// In a roll, fails if workers have become NotReady since it started and servicing this node would exceed the
/// max-unavailable quota.
fn has_room(job: &Job, scene: &GateInput) -> Result<(), Report> {
    let plan = &job.shared.plan;
    let (Some(roll), Ok(nodes), false) =
        (&plan.roll, scene.nodes(), scene.is_master || plan.parent.is_none())
    else {
        return Ok(());
    };
    let (node, beside, before) = (job.node()?, beside(job), job.checkpoint().baseline.nodes);
    let workers = || nodes.values().filter(|row| !row.is_control_plane());
    let is_known =
        |row: &NodeRow| row.name == *node || beside.contains(&row.name) || before.contains(&row.name);
    let mut gone = workers().filter(|row| !row.is_ready() && !is_known(row));
    let most = roll.options.max_unavailable.of(workers().count());
    let Some(first) = gone.next().filter(|_| beside.len() + 2 + gone.count() > most) else { return Ok(()) };
    let words = format!(
        "{} has gone since the run began: with {node} more than {most} at a time would be away",
        first.name
    );
    Err(Report::new(FailureKind::Denied, words).hint(format!("bring {} back, then retry", first.name)))
}

fn is_fresh(read: Option<Stamp>, now: Stamp) -> bool {
    read.is_some_and(|at| at.since(now) <= JITTER && now.since(at) <= FRESH)
}

/// Reruns the checks if their results have expired, for example while the user was deciding whether to reboot.
pub(super) async fn still_open(job: &Job) -> Result<(), Report> {
    let (read, now) = (job.checkpoint().rechecked, now());
    if is_fresh(read, now) {
        return Ok(());
    }
    let words = match read {
        Some(at) if at <= now => format!("were read {} ago", brief(now.since(at))),
        Some(_) => "were read before the clock was set back".to_owned(),
        None => "were not read".to_owned(),
    };
    job.note(format!("the gates {words}: reading them once more")).await;
    Box::pin(recheck(job)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_fresh_for_a_while_and_not_from_the_future() {
        let now = Stamp(100_000);
        assert!(is_fresh(Some(Stamp(85_000)), now));
        assert!(!is_fresh(Some(Stamp(84_999)), now));
        assert!(is_fresh(Some(Stamp(101_000)), now), "read on a busy machine");
        assert!(!is_fresh(Some(Stamp(101_001)), now), "the clock was set back");
        assert!(!is_fresh(None, now));
    }
}
